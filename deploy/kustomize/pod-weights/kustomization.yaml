# Follows the annotation ferrolb.io/weight of Pods. The nodes may then read all Pods.
# To use the cluster's KubeProxyConfiguration too, write ../kube-proxy-config instead of ../base.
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
