# For minikube: its kube-proxy stays, and one machine needs one controller.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../announcer
replicas:
- name: ferrolb-controller
  count: 1
