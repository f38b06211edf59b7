{{/* Defaults detected from the cluster. With `helm template`, `lookup` returns nothing. */}}

{{/*
The API server's direct URL, as kubeadm has recorded it. With that URL, an agent can start before any service proxy works, and then becomes
the proxy. Cilium may still be starting in a new cluster, so its clusters get no URL.
*/}}
{{- define "ferrolb.server" -}}
{{- if or .Values.server .Values.kubeProxyConfig }}{{ .Values.server }}
{{- else }}
{{- $kubeconfig := "" }}
{{- $before := lookup "v1" "ConfigMap" .Release.Namespace "ferrolb" | dig "data" "server" "" }}
{{- if not (lookup "apps/v1" "DaemonSet" "kube-system" "cilium") }}
{{- $kubeconfig = lookup "v1" "ConfigMap" "kube-system" "kube-proxy" | dig "data" "kubeconfig.conf" "" }}
{{- if not (or $kubeconfig $before) }}
{{- $kubeconfig = lookup "v1" "ConfigMap" "kube-public" "cluster-info" | dig "data" "kubeconfig" "" }}
{{- end }}
{{- end }}
{{- (fromYaml $kubeconfig).clusters | default (list dict) | first | dig "cluster" "server" $before }}
{{- end }}
{{- end }}

{{/* Not empty if the agents get --ignore-exclude-lb. */}}
{{- define "ferrolb.ignoresExclusion" -}}
{{- if eq (toString .Values.ignoreExcludeLB) "auto" }}
{{- $excluded := list }}
{{- range (lookup "v1" "Node" "" "").items }}
{{- $excluded = hasKey (.metadata.labels | default dict) "node.kubernetes.io/exclude-from-external-load-balancers" | append $excluded }}
{{- end }}
{{- if and $excluded (not (has false $excluded)) }}true{{ end }}
{{- range (lookup "apps/v1" "DaemonSet" (include "ferrolb.poolNamespace" .) "").items }}
{{- if and (ne .metadata.name "ferrolb-node") (toJson .spec.template.spec.containers | regexMatch "-ignore-exclude-lb(=true)?\"") }}true{{ end }}
{{- end }}
{{- else if .Values.ignoreExcludeLB }}true
{{- end }}
{{- end }}

{{/* Not empty if an object that `lookup` has found belongs to this release. Takes the object and the chart's own scope. */}}
{{- define "ferrolb.owns" -}}
{{- $annotations := first . | dig "metadata" "annotations" dict }}
{{- $release := (last .).Release }}
{{- if and (eq (get $annotations "meta.helm.sh/release-name") $release.Name) (eq (get $annotations "meta.helm.sh/release-namespace") $release.Namespace) }}true{{ end }}
{{- end }}

{{/* The chart ferrolb-crds defines this too, and an empty definition never replaces another. */}}
{{- define "ferrolb-crds.isInRelease" }}{{ end }}
