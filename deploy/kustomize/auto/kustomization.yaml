# Uses IPVS on nodes that support it, and nftables on the others (docs/datapaths.md).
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
      value: --proxy=auto
