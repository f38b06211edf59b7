{{- range $text := .Files.Get "files/node.yaml" | replace "\r" "" | splitList "\n---\n" }}
{{- $object := fromYaml $text }}
{{- $_ := set $object.metadata "namespace" $.Release.Namespace }}
{{- if eq $object.kind "DaemonSet" }}
{{- $container := first $object.spec.template.spec.containers }}
{{- if eq $.Values.proxy "none" }}
{{- /* The other proxy keeps its ports, and MetalLB's port is used for metrics. */}}
{{- $_ := set $container "args" (concat $container.args (list "--proxy=none" "--metrics-bind-address=[::]:7472")) }}
{{- else if ($.Values.podMonitor).enabled }}
{{- $_ := set $container "args" (append $container.args "--metrics-bind-address=[::]:10249") }}
{{- end }}
{{- if has $.Values.proxy (list "nftables" "auto") }}
{{- $_ := set $container "args" (append $container.args (printf "--proxy=%s" $.Values.proxy)) }}
{{- end }}
{{- if not (include "ferrolb.inherits" $) }}
{{- range $container.env }}{{ if eq .name "FERROLB_INHERIT_KUBE_PROXY_CONFIG" }}{{ $_ := set . "value" "false" }}{{ end }}{{ end }}
{{- end }}
{{- if include "ferrolb.ignoresExclusion" $ }}
{{- $_ := set $container "args" (append $container.args "--ignore-exclude-lb") }}
{{- end }}
{{- if eq ($.Values.forwarding | default "nat") "direct" }}
{{- $_ := set $container "args" (append $container.args "--forwarding=direct") }}
{{- end }}
{{- /* The value is missing after `helm upgrade --reuse-values` from an earlier chart. */}}
{{- if eq (toString $.Values.handBack) "false" }}
{{- $_ := set $container "args" (append $container.args "--no-hand-back") }}
{{- if eq $.Values.proxy "none" }}
{{- $capabilities := $container.securityContext.capabilities }}
{{- $_ := set $capabilities "add" (without $capabilities.add "NET_ADMIN") }}
{{- end }}
{{- end }}
{{- with $.Values.arpRateLimit }}
{{- $_ := set $container "args" (append $container.args (printf "--arp-rate-limit=%d" (int .))) }}
{{- end }}
{{- with $.Values.bgpRestartTime }}
{{- $_ := set $container "args" (append $container.args (printf "--bgp-restart-time=%d" (int .))) }}
{{- end }}
{{- with $.Values.node.tolerations }}{{ $_ := set $object.spec.template.spec "tolerations" . }}{{ end }}
{{- if ne $.Release.Namespace "ferrolb-system" }}
{{- $_ := set $container "args" (append $container.args (printf "--agents-service=%s/ferrolb-node" $.Release.Namespace)) }}
{{- end }}
{{- if $.Values.podWeights.enabled }}
{{- $_ := set $container "args" (append $container.args (printf "--pod-weights=%s" $.Values.podWeights.selector)) }}
{{- end }}
{{- /* The readiness probe uses the port of the last --healthz-bind-address. */}}
{{- range regexFindAll "--healthz-bind-address[= ][^ ]*:[1-9][0-9]*" (join " " $.Values.node.args) -1 }}
{{- $_ := set $container.readinessProbe.httpGet "port" (splitList ":" . | last | int) }}
{{- end }}
{{- include "ferrolb.workload" (dict "object" $object "values" $.Values.node "root" $) }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
