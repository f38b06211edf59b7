# What ferrolb is responsible for. `ferrolb migrate` writes the entries, and applying this file again keeps them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ferrolb-roles
  namespace: ferrolb-system
data: {}
---
# The controller stores the API servers' endpoints here. The kubelet passes them to each pod, so a pod can start without a service proxy.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ferrolb-api-servers
  namespace: ferrolb-system
data: {}
