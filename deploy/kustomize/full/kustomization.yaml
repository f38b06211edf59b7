# Replaces MetalLB and kube-proxy. The workloads stay on standby until `ferrolb migrate apply` stops both.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../base
