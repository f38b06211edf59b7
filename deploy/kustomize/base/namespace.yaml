apiVersion: v1
kind: Namespace
metadata:
  name: ferrolb-system
  labels:
    app.kubernetes.io/name: ferrolb
    # The agents configure the host's kernel.
    pod-security.kubernetes.io/enforce: privileged
    pod-security.kubernetes.io/audit: privileged
    pod-security.kubernetes.io/warn: privileged
