{{- .Files.Get "files/rbac.yaml" | replace "namespace: ferrolb-system" (printf "namespace: %s" .Release.Namespace) }}
{{- if .Values.podWeights.enabled }}
---
{{ .Files.Get "files/pod-weights.yaml" | replace "namespace: ferrolb-system" (printf "namespace: %s" .Release.Namespace) }}
{{- end }}
