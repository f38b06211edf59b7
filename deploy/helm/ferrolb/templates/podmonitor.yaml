{{- /*
The pods declare no ports: with hostNetwork they would be host ports, and a new controller could not start alongside an old one. Each
PodMonitor therefore builds its target from the pod IP and the port in the pod's arguments.
*/}}
{{- if (.Values.podMonitor).enabled }}
{{- range $component, $port := dict "controller" "7949" "node" (eq .Values.proxy "none" | ternary "7472" "10249") }}
{{- range (get $.Values $component).args }}
{{- if hasPrefix "--metrics-bind-address" . }}
{{- $port = regexFind ":[0-9]+$" . | trimPrefix ":" | required "with podMonitor.enabled, write the argument as --metrics-bind-address=IP:PORT" }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: ferrolb-{{ $component }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ merge (dict "app.kubernetes.io/name" "ferrolb") ($.Values.podMonitor.labels | default dict) | toJson }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: ferrolb
      app.kubernetes.io/component: {{ $component }}
  podMetricsEndpoints:
  - path: /metrics
    # The label `namespace` of a Service's metrics is that of the Service, not of this pod.
    honorLabels: true
    {{- with $.Values.podMonitor.interval }}
    interval: {{ . }}
    {{- end }}
    relabelings:
    - {action: replace, sourceLabels: [__meta_kubernetes_pod_ip], regex: "([^:]+)", targetLabel: __address__, replacement: "${1}:{{ $port }}"}
    - {action: replace, sourceLabels: [__meta_kubernetes_pod_ip], regex: "(.*:.*)", targetLabel: __address__, replacement: "[${1}]:{{ $port }}"}
{{- end }}
{{- end }}
