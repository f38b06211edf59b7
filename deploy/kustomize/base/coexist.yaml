# An agent does not become the proxy on a node that kube-proxy's DaemonSet selects.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ferrolb-kube-proxy
  namespace: kube-system
rules:
- apiGroups: [apps]
  resources: [daemonsets]
  resourceNames: [kube-proxy]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ferrolb-kube-proxy
  namespace: kube-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ferrolb-kube-proxy
subjects:
- kind: ServiceAccount
  name: node
  namespace: ferrolb-system
---
# Agents check whether MetalLB's speakers are running before they announce VIPs.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ferrolb-speakers
  namespace: metallb-system
rules:
- apiGroups: [apps]
  resources: [daemonsets]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ferrolb-speakers
  namespace: metallb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ferrolb-speakers
subjects:
- kind: ServiceAccount
  name: node
  namespace: ferrolb-system
---
# The controller waits for MetalLB's controller to stop, and then creates the pools in FERROLB_POOLS.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ferrolb-allocator
  namespace: metallb-system
rules:
- apiGroups: [apps]
  resources: [deployments]
  verbs: [list, watch]
- apiGroups: [metallb.io]
  resources: [ipaddresspools, l2advertisements]
  verbs: [create, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ferrolb-allocator
  namespace: metallb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ferrolb-allocator
subjects:
- kind: ServiceAccount
  name: controller
  namespace: ferrolb-system
---
# Both daemons follow the roles record. Without a recorded role, the Leases show whether the cluster has another proxy.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ferrolb-roles
  namespace: ferrolb-system
rules:
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [ferrolb-roles]
  verbs: [list, watch]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ferrolb-roles
  namespace: ferrolb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ferrolb-roles
subjects:
- kind: ServiceAccount
  name: controller
  namespace: ferrolb-system
- kind: ServiceAccount
  name: node
  namespace: ferrolb-system
