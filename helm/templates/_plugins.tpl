{{- /* Plugins from OCI images. Init containers copy their files to an emptyDir; see decision 103 in the manual. */}}

{{- /* Returns pluginImages as JSON, without the entries that were removed with null. */}}
{{- define "dunlin.plugin-images" -}}
{{- $images := dict }}
{{- range $name, $image := .Values.pluginImages }}
{{- if not (kindIs "invalid" $image) }}
{{- if not (regexMatch `^[^@\s]+@sha256:[0-9a-f]{64}$` $image) }}
{{- fail (printf "pluginImages.%s: %q has no complete digest, so nodes could get different versions; use REPOSITORY@sha256:DIGEST, which `dunlin plugin package` prints" $name $image) }}
{{- end }}
{{- $_ := set $images $name $image }}
{{- end }}
{{- end }}
{{- toJson $images }}
{{- end }}

{{- /* Takes the root context and a copy of `config`. Adds the files of the images to its plugins and connectors.

       The paths are the same for all versions, because running pods load a changed configuration at once. */}}
{{- define "dunlin.add-plugin-files" -}}
{{- $config := last . }}
{{- $entries := concat ($config.plugins | default list) ($config.connectors | default list) }}
{{- range $name, $_ := include "dunlin.plugin-images" (first .) | fromJson }}
{{- $is_used := false }}
{{- range $entries }}
{{- if eq (toString .name) $name }}
{{- $is_used = true }}
{{- if or .path .cases }}
{{- fail (printf "pluginImages.%s: the image provides the files of this plugin; remove `path` and `cases` from its entry in config" $name) }}
{{- end }}
{{- $_ := set . "path" (printf "/plugin-images/%s/plugin.wasm" $name) }}
{{- /* An empty text turns the test cases off. */}}
{{- if kindIs "invalid" .cases }}{{ $_ := set . "cases" (printf "/plugin-images/%s/cases.jsonl" $name) }}{{ end }}
{{- end }}
{{- end }}
{{- if not $is_used }}
{{- fail (printf "pluginImages.%s: no plugin has this name; add { name: %s } to config.plugins or config.connectors, or set pluginImages.%s=null" $name $name $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Takes the root context and the resources of a container. Returns the init containers that copy the plugins. */}}
{{- define "dunlin.plugin-containers" -}}
{{- $root := first . }}
{{- $common := dict "resources" (last .) "terminationMessagePolicy" "FallbackToLogsOnError"
  "securityContext" (include "dunlin.container-security" $root | fromYaml) }}
{{- with $images := include "dunlin.plugin-images" $root | fromJson }}
# The images of plugins have no program, so their containers run a copy of the broker's.
- name: plugins-prepare
  image: {{ include "dunlin.image" $root | quote }}
  imagePullPolicy: {{ $root.Values.image.pullPolicy }}
  args: [plugin, pod, copy-program, /plugin-copier]
  volumeMounts:
    - { name: plugin-copier, mountPath: /plugin-copier }
  {{- toYaml $common | nindent 2 }}
{{- range $index, $name := keys $images | sortAlpha }}
# The number keeps shortened names unique.
- name: {{ printf "plugin-%d-%s" $index $name | trunc 63 | trimAll "-" }}
  image: {{ get $images $name | quote }}
  imagePullPolicy: IfNotPresent
  command: [/lib/dunlin]
  args: [plugin, pod, unpack, /, /plugin-images/{{ $name }}]
  volumeMounts:
    # A dynamically linked program finds its loader and libraries in these directories.
    - { name: plugin-copier, mountPath: /lib, readOnly: true }
    - { name: plugin-copier, mountPath: /lib64, readOnly: true }
    - { name: plugin-images, mountPath: /plugin-images }
  {{- toYaml $common | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Returns the init container that stops a node with a broken new plugin. The broker itself would fall back to its last
       configuration, with the previous plugin, and the rollout would go on. */}}
{{- define "dunlin.plugin-check" -}}
{{- if include "dunlin.plugin-images" . | fromJson }}
- name: plugins-check
  image: {{ include "dunlin.image" . | quote }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  args: [plugin, pod, check, /plugin-images]
  env:
    {{- include "dunlin.env" . | nindent 4 }}
  {{- with .Values.envFrom }}
  envFrom:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  terminationMessagePolicy: FallbackToLogsOnError
  resources:
    {{- toYaml .Values.resources | nindent 4 }}
  securityContext:
    {{- include "dunlin.container-security" . | nindent 4 }}
  volumeMounts:
    {{- include "dunlin.mounts" . | nindent 4 }}
{{- end }}
{{- end }}

{{- /* Returns the volumes for the plugins. They are on the disk, so they don't count as memory of the pod. Their limits are
       well above what the broker can load, because Kubernetes evicts a pod that exceeds one. */}}
{{- define "dunlin.plugin-volumes" -}}
{{- with include "dunlin.plugin-images" . | fromJson }}
- name: plugin-copier
  emptyDir: { sizeLimit: 1Gi }
- name: plugin-images
  emptyDir: { sizeLimit: {{ len . | mul 256 }}Mi }
{{- end }}
{{- end }}
