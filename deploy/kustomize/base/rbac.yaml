# The permissions of the daemons: what they watch, and the few things that they write. A test compares them with what they request.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: controller
  namespace: ferrolb-system
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: node
  namespace: ferrolb-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ferrolb-controller
rules:
- apiGroups: [""]
  resources: [services]
  verbs: [list, watch]
# No Service gets an address of a node or of its pods. Pools select namespaces by their labels.
- apiGroups: [""]
  resources: [nodes, namespaces]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [servicecidrs]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
# Objects in the wrong namespace have no effect, and the controller says so.
- apiGroups: [metallb.io]
  resources: [ipaddresspools, l2advertisements, bgppeers, bgpadvertisements]
  verbs: [list]
# Addresses and their annotation are one patch of the status; the rest of a Service cannot be changed with this.
- apiGroups: [""]
  resources: [services/status]
  verbs: [patch]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ferrolb-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ferrolb-controller
subjects:
- kind: ServiceAccount
  name: controller
  namespace: ferrolb-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ferrolb-controller
  namespace: metallb-system
rules:
- apiGroups: [metallb.io]
  resources: [ipaddresspools, l2advertisements, bgppeers, bgpadvertisements, bfdprofiles, communities]
  verbs: [list, watch]
# How many addresses are assigned and available.
- apiGroups: [metallb.io]
  resources: [ipaddresspools/status]
  verbs: [patch]
# Which addresses a controller can have given, so that a start believes no other.
- apiGroups: [metallb.io]
  resources: [configurationstates]
  resourceNames: [controller]
  verbs: [get]
# Whether the pools are valid.
- apiGroups: [metallb.io]
  resources: [configurationstates]
  verbs: [create]
- apiGroups: [metallb.io]
  resources: [configurationstates/status]
  verbs: [patch]
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [config]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ferrolb-controller
  namespace: metallb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ferrolb-controller
subjects:
- kind: ServiceAccount
  name: controller
  namespace: ferrolb-system
---
# The key that the nodes share: created if it does not exist, never changed. RBAC cannot limit `create` to a name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ferrolb-controller
  namespace: ferrolb-system
rules:
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
# It creates the same key again if somebody deletes it, so it must be able to read it.
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [ferrolb-members]
  verbs: [get]
# The Leases of the nodes name the addresses that belong to hosts on the network.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [list, create]
# Of several controllers, the one that holds this Lease writes. With --lb-class CLASS its name is ferrolb-controller-CLASS.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [ferrolb-controller]
  verbs: [get, update]
# The API servers' endpoints, for pods that start without a service proxy.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [ferrolb-api-servers]
  verbs: [patch]
# In a large cluster, this Lease tells the agents which Nodes changed.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [ferrolb-node-digest]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ferrolb-controller
  namespace: ferrolb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ferrolb-controller
subjects:
- kind: ServiceAccount
  name: controller
  namespace: ferrolb-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ferrolb-node
rules:
- apiGroups: [""]
  resources: [services, nodes, namespaces]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [servicecidrs]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ferrolb-node
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ferrolb-node
subjects:
- kind: ServiceAccount
  name: node
  namespace: ferrolb-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ferrolb-node
  namespace: metallb-system
rules:
- apiGroups: [metallb.io]
  resources: [ipaddresspools, l2advertisements, bgppeers, bgpadvertisements, bfdprofiles, communities]
  verbs: [list, watch]
# Which addresses a controller can have given, so that a start believes no other.
- apiGroups: [metallb.io]
  resources: [configurationstates]
  resourceNames: [controller]
  verbs: [get]
# The passwords of BGP peers. RBAC cannot limit this to the Secrets that peers name.
- apiGroups: [""]
  resources: [secrets]
  verbs: [list, watch]
# Who announces what. On layer 2, the announcer replaces its predecessor's object.
- apiGroups: [metallb.io]
  resources: [servicel2statuses, servicebgpstatuses]
  verbs: [list, create, delete]
- apiGroups: [metallb.io]
  resources: [servicel2statuses/status, servicebgpstatuses/status]
  verbs: [patch]
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [config]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ferrolb-node
  namespace: metallb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ferrolb-node
subjects:
- kind: ServiceAccount
  name: node
  namespace: ferrolb-system
---
# Read-only access for users: what `ferrolb status --kubeconfig` needs. It is bound to nobody.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ferrolb-view
rules:
- apiGroups: [""]
  resources: [services, nodes, namespaces]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [servicecidrs]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [metallb.io]
  resources: [ipaddresspools, l2advertisements, bgppeers, bgpadvertisements, bfdprofiles, communities]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [config]
  verbs: [list, watch]
- apiGroups: [metallb.io]
  resources: [servicel2statuses, servicebgpstatuses]
  verbs: [list]
- apiGroups: [""]
  resources: [events]
  verbs: [list]
# When the agent of each node was last heard.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [list]
---
# Each node renews a Lease, which `ferrolb status --kubeconfig` shows.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ferrolb-node
  namespace: ferrolb-system
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create, patch]
# In a large cluster, an agent watches this Lease instead of all Nodes.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [ferrolb-node-digest]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ferrolb-node
  namespace: ferrolb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ferrolb-node
subjects:
- kind: ServiceAccount
  name: node
  namespace: ferrolb-system
