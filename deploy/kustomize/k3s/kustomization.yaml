# For k3s, whose kube-proxy is part of its own program. Start its servers with --disable=servicelb.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../announcer
