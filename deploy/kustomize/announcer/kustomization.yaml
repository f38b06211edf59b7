# Announces VIPs while another service proxy, such as kube-proxy or Cilium, forwards the traffic.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../base
patches:
- target:
    kind: DaemonSet
    name: ferrolb-node
  patch: |
    - op: add
      path: /spec/template/spec/containers/0/args/-
      value: --proxy=none
    # MetalLB's port for metrics.
    - op: add
      path: /spec/template/spec/containers/0/args/-
      value: --metrics-bind-address=[::]:7472
