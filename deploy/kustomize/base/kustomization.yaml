# The workloads and their RBAC permissions. Apply ../crds first, for the CRDs and the pool namespace.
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
