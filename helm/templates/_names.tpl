{{- /* Returns the name of most objects. Its length is limited, because Kubernetes derives labels from the name of a
       StatefulSet. */}}
{{- define "dunlin.name" -}}
{{- $name := ternary .Release.Name (printf "%s-dunlin" .Release.Name) (contains "dunlin" .Release.Name) }}
{{- .Values.fullnameOverride | default $name | trunc 42 | trimSuffix "-" }}
{{- end }}

{{- /* Returns the labels that select the pods. They must never change, because the selector of a StatefulSet cannot. */}}
{{- define "dunlin.selector" -}}
app.kubernetes.io/name: dunlin
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- /* Returns the labels of all objects except pods. They take precedence over commonLabels. */}}
{{- define "dunlin.labels" -}}
{{- merge (include "dunlin.own-labels" . | fromYaml) (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{- define "dunlin.own-labels" -}}
{{ include "dunlin.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service | quote }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | quote }}
{{- end }}

{{- define "dunlin.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- /* Returns the pods that an upgrade removes, in descending order. Returns none if templates are rendered without
       access to existing objects. */}}
{{- define "dunlin.leaving" -}}
{{- $existing := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "dunlin.name" .) }}
{{- $pods := list }}
{{- range untilStep (int .Values.replicas) (dig "spec" "replicas" 0 $existing | int) 1 }}
{{- $pods = prepend $pods (printf "%s-%d" (include "dunlin.name" $) .) }}
{{- end }}
{{- $pods | toJson }}
{{- end }}

{{- /* Returns the Secret with the admin tokens. */}}
{{- define "dunlin.admin" -}}
{{- .Values.secrets.admin | default (printf "%s-admin" (include "dunlin.name" .)) }}
{{- end }}

{{- /* Returns extraManifests as a JSON list, with their templates rendered. */}}
{{- define "dunlin.extra" -}}
{{- $objects := list }}
{{- range $index, $manifest := .Values.extraManifests }}
{{- $object := tpl (ternary $manifest (toYaml $manifest) (kindIs "string" $manifest)) $ | fromYaml }}
{{- if not (and $object.kind (dig "metadata" "name" "" $object)) }}
{{- fail (printf "extraManifests[%d]: %s" $index ($object.Error | default "needs kind and metadata.name")) }}
{{- end }}
{{- $objects = append $objects $object }}
{{- end }}
{{- $objects | toJson }}
{{- end }}
