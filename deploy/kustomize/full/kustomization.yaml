# The workloads in place of MetalLB and kube-proxy. Stop both first (docs/install.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../base
