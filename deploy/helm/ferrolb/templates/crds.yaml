{{- /*
Installs the CRDs and the pool namespace if they are missing. Helm 4 would apply a crds/ directory over MetalLB's CRDs, so this is a
template. Helm and Argo CD keep these objects, because deleting them would delete the pools.
*/}}
{{- $namespace := include "ferrolb.poolNamespace" . }}
{{- $hasLookup := lookup "v1" "Namespace" "" "kube-system" }}
{{- /* Argo CD does not support `lookup`, but provides the cluster's API kinds. */}}
{{- $kinds := .Capabilities.APIVersions }}
{{- $objects := list }}
{{- if ne $namespace .Release.Namespace }}
{{- $objects = list (dict "apiVersion" "v1" "kind" "Namespace" "metadata" (dict "name" $namespace)) }}
{{- end }}
{{- range .Files.Get "files/crds.yaml" | replace "\r" "" | splitList "\n---\n" }}{{ $objects = append $objects (fromYaml .) }}{{ end }}
{{- if or (eq (toString .Values.crds) "false") (include "ferrolb-crds.isInRelease" .) }}{{ $objects = list }}{{ end }}
{{- range $object := $objects }}
{{- $isOurs := eq (toString $.Values.crds) "true" }}
{{- if $hasLookup }}
{{- $present := lookup $object.apiVersion $object.kind "" $object.metadata.name }}
{{- $isOurs = or (not $present) (include "ferrolb.owns" (list $present $)) }}
{{- else if and (not $isOurs) ($kinds.Has "v1/Service") }}
{{- $kind := dig "spec" "names" "kind" "IPAddressPool" $object }}
{{- $isOurs = not (or ($kinds.Has (print "metallb.io/v1beta1/" $kind)) ($kinds.Has (print "metallb.io/v1beta2/" $kind))) }}
{{- end }}
{{- if $isOurs }}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" "argocd.argoproj.io/compare-options" "IgnoreExtraneous" }}
{{- $_ := set $object.metadata "annotations" $keep }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
