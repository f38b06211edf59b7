# For minikube: keeps kube-proxy, runs one controller, and ignores the kubeadm label that excludes the node from load balancers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../announcer
replicas:
- name: ferrolb-controller
  count: 1
patches:
- target:
    kind: DaemonSet
    name: ferrolb-node
  patch: |
    - op: add
      path: /spec/template/spec/containers/0/args/-
      value: --ignore-exclude-lb
