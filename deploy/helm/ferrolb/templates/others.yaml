{{- /* ferrolb detects MetalLB only in the pool namespace, and would conflict with an installation elsewhere. */}}
{{- if and .Release.IsInstall (not .Values.loadBalancerClass) (not .Values.poolNamespace) }}
{{- range (lookup "apps/v1" "DaemonSet" "" "").items }}
{{- $containers := toJson .spec.template.spec.containers }}
{{- $isSpeaker := regexMatch "\"image\":\"[^\"]*metallb[^\"]*speaker" $containers }}
{{- if and $isSpeaker (dig "status" "desiredNumberScheduled" 0 .) (ne .metadata.namespace "metallb-system") (not (contains "-lb-class" $containers)) }}
{{- fail (printf "MetalLB runs in the namespace %s, and has its pools there: add --set poolNamespace=%[1]s" .metadata.namespace) }}
{{- end }}
{{- end }}
{{- end }}
