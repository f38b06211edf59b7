{{/*
Applies the chart's values to a workload from the kustomize base.
  object: the Deployment or DaemonSet; changed in place
  values: .Values.controller or .Values.node
  root: the chart's own scope
*/}}
{{- define "ferrolb.workload" -}}
{{- $image := .root.Values.image }}
{{- $pod := .object.spec.template.spec }}
{{- $container := first $pod.containers }}
{{- $_ := set $container "image" (include "ferrolb.image" .root) }}
{{- $_ := set $pod "serviceAccountName" (include "ferrolb.name" (dict "name" $pod.serviceAccountName "root" .root)) }}
{{- if $image.pullPolicy }}{{ $_ := set $container "imagePullPolicy" $image.pullPolicy }}{{ end }}
{{- if .root.Values.kubeProxyConfig }}
{{- $option := eq .object.kind "DaemonSet" | ternary "--config=/var/lib/kube-proxy/config.conf" "--kubeconfig=/var/lib/kube-proxy/kubeconfig.conf" }}
{{- $_ := set $container "args" (append $container.args $option) }}
{{- $mount := dict "name" "kube-proxy" "mountPath" "/var/lib/kube-proxy" "readOnly" true }}
{{- $_ := set $container "volumeMounts" (append ($container.volumeMounts | default list) $mount) }}
{{- $volume := dict "name" "kube-proxy" "configMap" (dict "name" "kube-proxy") }}
{{- $_ := set $pod "volumes" (append ($pod.volumes | default list) $volume) }}
{{- end }}
{{- range .values.args }}
{{- if hasPrefix "--lb-class" . }}
{{- fail "set `loadBalancerClass` instead of the argument --lb-class: nodes, controllers and their rights all depend on it" }}
{{- end }}
{{- if hasPrefix "--namespace" . }}
{{- fail "set `poolNamespace` instead of the argument --namespace: nodes, controllers and their rights all depend on it" }}
{{- end }}
{{- end }}
{{- with .root.Values.poolNamespace }}
{{- $_ := set $container "args" (append $container.args (printf "--namespace=%s" .)) }}
{{- end }}
{{- with .root.Values.logLevel }}
{{- $_ := set $container "env" (append $container.env (dict "name" "FERROLB_LOG" "value" .)) }}
{{- end }}
{{- $_ := set $container "env" (concat $container.env (.values.env | default list)) }}
{{- with .root.Values.loadBalancerClass }}
{{- $_ := set $container "args" (append $container.args (printf "--lb-class=%s" .)) }}
{{- end }}
{{- $_ := set $container "args" (concat $container.args (.values.args | default list)) }}
{{- with .root.Values.imagePullSecrets }}{{ $_ := set $pod "imagePullSecrets" . }}{{ end }}
{{- /* Pods read the API server URL only at startup, so a new URL must trigger a rollout. */}}
{{- $annotations := deepCopy (.values.podAnnotations | default dict) }}
{{- with include "ferrolb.server" .root }}{{ $_ := set $annotations "ferrolb.io/server" . }}{{ end }}
{{- with $annotations }}{{ $_ := set $.object.spec.template.metadata "annotations" . }}{{ end }}
{{- with .values.resources }}{{ $_ := mergeOverwrite $container.resources . }}{{ end }}
{{- range $field, $value := pick .values "nodeSelector" "affinity" "priorityClassName" }}
{{- if $value }}{{ $_ := mergeOverwrite $pod (dict $field $value) }}{{ end }}
{{- end }}
{{- $_ := mergeOverwrite $container (.values.container | default dict) }}
{{- /* A probe allows one handler. An httpGet from the values wins, and defaults to the controller's path and port. */}}
{{- range $name, $path := dict "livenessProbe" "/healthz" "readinessProbe" "/readyz" }}
{{- $probe := get $container $name | default dict }}
{{- if and $probe.exec $probe.httpGet }}
{{- $_ := merge (unset $probe "exec").httpGet (dict "path" $path "port" 7949) }}
{{- end }}
{{- end }}
{{- $_ := mergeOverwrite $pod (.values.pod | default dict) }}
{{- end }}

{{/* Not empty unless inheritKubeProxyConfig is false. `helm upgrade --reuse-values` omits the defaults of new values. */}}
{{- define "ferrolb.inherits" -}}
{{- if ne (toString .Values.inheritKubeProxyConfig) "false" }}true{{ end }}
{{- end }}

{{- define "ferrolb.image" -}}
{{- printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
{{- end }}

{{- define "ferrolb.poolNamespace" -}}
{{- .Values.poolNamespace | default "metallb-system" }}
{{- end }}

{{/*
The name of a ServiceAccount, or of a Role for the pools. In a namespace that has the pools too, the usual names are taken: by MetalLB's
ServiceAccount `controller`, and by the Roles for the namespace of the workloads.
  name: the usual one
  root: the chart's own scope
*/}}
{{- define "ferrolb.name" -}}
{{- if ne .root.Release.Namespace (include "ferrolb.poolNamespace" .root) }}{{ .name }}
{{- else if hasPrefix "ferrolb-" .name }}{{ .name }}-pools
{{- else }}ferrolb-{{ .name }}
{{- end }}
{{- end }}
