{{- range $text := .Files.Get "files/controller.yaml" | replace "\r" "" | splitList "\n---\n" }}
{{- $object := fromYaml $text }}
{{- $_ := set $object.metadata "namespace" $.Release.Namespace }}
{{- if eq $object.kind "Deployment" }}
{{- $_ := set $object.spec "replicas" $.Values.controller.replicas }}
{{- $container := first $object.spec.template.spec.containers }}
{{- if $.Values.nodeIPs }}
{{- $_ := set $container "args" (append $container.args "--node-ips") }}
{{- end }}
{{- if $.Values.controller.ui }}
{{- $_ := set $container "args" (append $container.args "--ui-port=7950") }}
{{- end }}
{{- $pod := $object.spec.template.spec }}
{{- /* `--set pools.NAME=null` removes a pool. */}}
{{- $pools := dict }}
{{- range $name, $ranges := $.Values.pools }}{{ with $ranges }}{{ $_ := set $pools $name . }}{{ end }}{{ end }}
{{- range (first $pod.containers).env }}
{{- if eq .name "FERROLB_POOLS" }}{{ $_ := set . "value" (toJson $pools) }}{{ end }}
{{- end }}
{{- $_ := set $pod "tolerations" (concat $pod.tolerations ($.Values.controller.tolerations | default list)) }}
{{- include "ferrolb.workload" (dict "object" $object "values" $.Values.controller "root" $) }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
