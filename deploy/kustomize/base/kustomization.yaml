# The workloads and their rights. The definitions and the namespace of the pools are in ../crds: apply those first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- namespace.yaml
- rbac.yaml
- inherit.yaml
- coexist.yaml
- records.yaml
- controller.yaml
- node.yaml
