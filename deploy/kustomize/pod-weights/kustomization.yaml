# Applies the Pod annotation ferrolb.io/weight, and grants the agents read access to all Pods.
# To use the cluster's KubeProxyConfiguration too, replace ../base with ../kube-proxy-config.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../base
- rbac.yaml
patches:
- target:
    kind: DaemonSet
    name: ferrolb-node
  patch: |
    - op: add
      path: /spec/template/spec/containers/0/args/-
      value: --pod-weights=
