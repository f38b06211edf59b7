{{- /*
An upgrade leaves the entries alone that the chart does not set. Both ConfigMaps survive an uninstall: `ferrolb migrate undo` needs the roles
and the image, and a reinstall needs the API servers.
*/}}
{{- range $text := .Files.Get "files/records.yaml" | replace "\r" "" | splitList "\n---\n" }}
{{- $object := fromYaml $text }}
{{- $_ := set $object.metadata "namespace" $.Release.Namespace }}
{{- $annotations := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Delete=false" }}
{{- if eq $object.metadata.name "ferrolb-roles" }}
{{- $_ := set $annotations "ferrolb.io/image" (include "ferrolb.image" $) }}
{{- range $key, $value := $.Values.roles }}{{ with $value }}{{ $_ := set $object.data $key . }}{{ end }}{{ end }}
{{- end }}
{{- $_ := set $object.metadata "annotations" $annotations }}
{{- $present := lookup "v1" "ConfigMap" $.Release.Namespace $object.metadata.name }}
{{- if or $object.data (not $present) (include "ferrolb.owns" (list $present $)) }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
