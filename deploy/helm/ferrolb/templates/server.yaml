{{- $server := include "ferrolb.server" . }}
{{- $present := lookup "v1" "ConfigMap" .Release.Namespace "ferrolb" }}
{{- if and $server (or .Values.server (not $present) (include "ferrolb.owns" (list $present .))) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: ferrolb
  namespace: {{ .Release.Namespace | quote }}
data:
  server: {{ $server | quote }}
{{- end }}
