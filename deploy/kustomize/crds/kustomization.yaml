# The CRDs and the pool namespace. They are separate from the workloads, because deleting either also deletes the pools.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- namespace.yaml
- crds.yaml
