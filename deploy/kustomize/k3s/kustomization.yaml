# For k3s, which embeds kube-proxy in its binary. Start the k3s servers with --disable=servicelb.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../announcer
