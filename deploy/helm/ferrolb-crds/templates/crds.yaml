{{- /* Helm keeps these objects on uninstall, because deleting them would delete the cluster's pools. */}}
{{- $objects := list }}
{{- /* The release namespace already exists, and Helm would refuse to adopt it. */}}
{{- if and .Values.poolNamespace (ne (toString .Values.poolNamespace) .Release.Namespace) }}
{{- $objects = list (dict "apiVersion" "v1" "kind" "Namespace" "metadata" (dict "name" .Values.poolNamespace)) }}
{{- end }}
{{- range .Files.Get "files/crds.yaml" | replace "\r" "" | splitList "\n---\n" }}{{ $objects = append $objects (fromYaml .) }}{{ end }}
{{- range $object := $objects }}
{{- /* Helm refuses to adopt objects that this release did not create. */}}
{{- $present := lookup $object.apiVersion $object.kind "" $object.metadata.name }}
{{- if or (not $present) (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $present) $.Release.Name) }}
{{- $_ := set $object.metadata "annotations" (merge (dict "helm.sh/resource-policy" "keep") ($object.metadata.annotations | default dict)) }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
{{- /* Stops the ferrolb chart from also rendering these objects when both charts are in one release. */}}
{{- define "ferrolb-crds.isInRelease" }}true{{ end }}
