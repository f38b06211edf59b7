# Serves the web UI from the controllers, and grants them read access to everything that `ferrolb status` shows.
# To run alongside another proxy, replace ../base with ../announcer.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../base
- rbac.yaml
patches:
- target:
    kind: Deployment
    name: ferrolb-controller
  patch: |
    - op: add
      path: /spec/template/spec/containers/0/args/-
      value: --ui-port=7950
