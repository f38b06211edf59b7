# RBAC permissions for the controller and the agents. A test compares these rules with the actual API requests.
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
# Node IPs and pod CIDRs are excluded from allocation. Pools select namespaces by label.
- apiGroups: [""]
  resources: [nodes, namespaces]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [servicecidrs]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
# The controller reports objects that have no effect because they are in the wrong namespace.
- apiGroups: [metallb.io]
  resources: [ipaddresspools, l2advertisements, bgppeers, bgpadvertisements]
  verbs: [list]
# One status patch sets the load-balancer IPs and their annotation. This rule cannot change a Service's spec.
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
# A pool's status counts its assigned and available IPs.
- apiGroups: [metallb.io]
  resources: [ipaddresspools/status]
  verbs: [patch]
# Records which IPs a controller may have assigned, so that no other IPs are trusted at startup.
- apiGroups: [metallb.io]
  resources: [configurationstates]
  resourceNames: [controller]
  verbs: [get]
# The controller reports whether the pools are valid.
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
# The controller creates the agents' shared key if it is missing, and never changes it. RBAC cannot limit `create` to a name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ferrolb-controller
  namespace: ferrolb-system
rules:
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
# The controller reads the key so that it can restore a deleted Secret.
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [ferrolb-members]
  verbs: [get]
# The agents' Leases list IPs that other hosts on the network use.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [list, create]
# The leader election Lease. With --lb-class CLASS, its name is ferrolb-controller-CLASS.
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
# Agents read which IPs a controller may have assigned, and trust no other IPs at startup.
- apiGroups: [metallb.io]
  resources: [configurationstates]
  resourceNames: [controller]
  verbs: [get]
# BGP peer passwords. RBAC cannot limit this rule to the Secrets that peers reference.
- apiGroups: [""]
  resources: [secrets]
  verbs: [list, watch]
# Agents publish the VIPs that they announce. On layer 2, a new owner replaces the previous owner's object.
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
# Read-only access for users of `ferrolb status --kubeconfig`. The role has no binding by default.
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
# The Leases hold each agent's last heartbeat.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [list]
---
# Each agent renews a Lease, which `ferrolb status --kubeconfig` shows.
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
