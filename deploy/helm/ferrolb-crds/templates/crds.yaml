{{- /* Deleting these objects would delete the pools of the cluster. So Helm keeps them when the chart is uninstalled. */}}
{{- $objects := list }}
{{- /* The namespace of the release exists already, and Helm would refuse to take it over. */}}
{{- if and .Values.poolNamespace (ne (toString .Values.poolNamespace) .Release.Namespace) }}
{{- $objects = list (dict "apiVersion" "v1" "kind" "Namespace" "metadata" (dict "name" .Values.poolNamespace)) }}
{{- end }}
{{- range .Files.Get "files/crds.yaml" | replace "\r" "" | splitList "\n---\n" }}{{ $objects = append $objects (fromYaml .) }}{{ end }}
{{- range $object := $objects }}
{{- $_ := set $object.metadata "annotations" (merge (dict "helm.sh/resource-policy" "keep") ($object.metadata.annotations | default dict)) }}
---
{{ toYaml $object }}
{{- end }}
