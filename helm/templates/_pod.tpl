{{- /* Parts of pods that nodes, jobs and tests share.

       `helm upgrade --reuse-values` ignores the defaults in values.yaml, so values that an earlier chart did not have may
       be missing. Templates therefore contain their own defaults for them. */}}

{{- define "dunlin.pod-security" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not .Values.openshift }}
{{- $context = merge $context (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) }}
{{- end }}
{{- include "dunlin.override" (list $context .Values.podSecurityContext) }}
{{- end }}

{{- define "dunlin.container-security" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- include "dunlin.override" (list $context .Values.securityContext) }}
{{- end }}

{{- /* Returns the first of two maps as YAML, with the fields of the second one. Null removes a field. Unlike `merge`, it
       also applies false and 0. */}}
{{- define "dunlin.override" -}}
{{- $fields := first . }}
{{- range $key, $value := last . }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $fields $key }}{{ else }}{{ $_ := set $fields $key $value }}{{ end }}
{{- end }}
{{- toYaml $fields }}
{{- end }}

{{- /* Takes the root context and initContainers or sidecars. Returns the containers with the default security context. */}}
{{- define "dunlin.extra-containers" -}}
{{- $containers := deepCopy (last .) }}
{{- range $containers }}
{{- $default := include "dunlin.container-security" (first $) | fromYaml }}
{{- $_ := set . "securityContext" (include "dunlin.override" (list $default .securityContext) | fromYaml) }}
{{- end }}
{{- toYaml $containers }}
{{- end }}

{{- /* Returns the fields of `pod` for the specification of a node's pod, and the rules that spread the nodes. */}}
{{- define "dunlin.placement" -}}
{{- $nodes := dict "matchLabels" (include "dunlin.selector" . | fromYaml) }}
{{- $spread := dict "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" $nodes }}
{{- $zones := merge (dict "topologyKey" "topology.kubernetes.io/zone") $spread }}
{{- $hosts := merge (dict "topologyKey" "kubernetes.io/hostname") $spread }}
{{- $pod := merge (deepCopy .Values.pod) (dict "topologySpreadConstraints" (list $zones $hosts)) }}
{{- /* Independent of `replicas`, because a rule that came or went would restart all nodes during scaling. */}}
{{- if ne (toString .Values.podAntiAffinityPreset) "soft" }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $terms := append (dig "affinity" "podAntiAffinity" $required list $pod) (pick $hosts "topologyKey" "labelSelector") }}
{{- $pod = mergeOverwrite $pod (dict "affinity" (dict "podAntiAffinity" (dict $required $terms))) }}
{{- end }}
{{- omit $pod "labels" "annotations" | toYaml }}
{{- end }}

{{- /* Returns the variables that the chart sets for the broker. */}}
{{- define "dunlin.own-env" -}}
{{- $name := include "dunlin.name" . }}
{{- $admin := include "dunlin.admin" . | quote }}
# Set as a variable, so that commands in the pod use the same configuration.
- { name: DUNLIN_CONFIG, value: /etc/dunlin/config/dunlin.toml }
# Equivalent to --fallback-config.
- { name: DUNLIN_FALLBACK_CONFIG, value: "true" }
- name: DUNLIN__CLUSTER__NAME
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
- name: DUNLIN__CLUSTER__ADVERTISE
  value: $(DUNLIN__CLUSTER__NAME).{{ $name }}-peers.{{ .Release.Namespace }}.svc:7883
# Lets a node join again if its pod was created after the node had been removed from the cluster.
- name: DUNLIN__CLUSTER__INSTANCE
  valueFrom: { fieldRef: { fieldPath: metadata.uid } }
{{- if not (.Values.config.cluster).zone }}
# Empty before Kubernetes 1.35.
- name: DUNLIN__CLUSTER__ZONE
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
{{- end }}
- name: DUNLIN__CLUSTER__SECRET
  valueFrom: { secretKeyRef: { name: {{ .Values.secrets.cluster | default (printf "%s-cluster" $name) | quote }}, key: secret } }
- name: DUNLIN__ADMIN__TOKEN
  valueFrom: { secretKeyRef: { name: {{ $admin }}, key: token } }
{{- if .Values.tls.admin }}
{{- if not (include "dunlin.tls" .) }}{{ fail "tls.admin: needs a certificate; set tls.secret or tls.issuer" }}{{ end }}
# Not in dunlin.toml, which running pods would load while their probes still use HTTP.
- { name: DUNLIN__ADMIN__TLS__CERTIFICATE, value: /etc/dunlin/tls/tls.crt }
- { name: DUNLIN__ADMIN__TLS__KEY, value: /etc/dunlin/tls/tls.key }
{{- end }}
{{- $next := (.Values.config.admin).tokens | default list | len }}
- { name: DUNLIN__ADMIN__TOKENS__{{ $next }}__NAME, value: prometheus }
- name: DUNLIN__ADMIN__TOKENS__{{ $next }}__TOKEN
  valueFrom: { secretKeyRef: { name: {{ $admin }}, key: read } }
{{- with include "dunlin.metrics" . }}
- { name: DUNLIN__ADMIN__TOKENS__{{ add1 $next }}__NAME, value: prometheus-metrics }
- { name: DUNLIN__ADMIN__TOKENS__{{ add1 $next }}__ROLE, value: metrics }
- name: DUNLIN__ADMIN__TOKENS__{{ add1 $next }}__TOKEN
  valueFrom: { secretKeyRef: { name: {{ . | quote }}, key: token } }
{{- end }}
{{- end }}

{{- /* Returns all variables of the broker. Those in `env` replace variables of the chart in place, because names must be
       unique and variables may refer to earlier ones. */}}
{{- define "dunlin.env" -}}
{{- $names := list }}
{{- $by_name := dict }}
{{- range concat (include "dunlin.own-env" . | fromYamlArray) (.Values.env | default list) }}
{{- $names = append $names .name }}
{{- $_ := set $by_name .name . }}
{{- end }}
{{- $variables := list }}
{{- range uniq $names }}{{ $variables = append $variables (get $by_name .) }}{{ end }}
{{- toYaml $variables }}
{{- end }}

{{- /* Returns the volume mounts of the broker. */}}
{{- define "dunlin.mounts" -}}
- { name: data, mountPath: /data }
- { name: config, mountPath: /etc/dunlin/config, readOnly: true }
- { name: users, mountPath: /etc/dunlin/users, readOnly: true }
{{- if include "dunlin.tls" . }}
- { name: tls, mountPath: /etc/dunlin/tls, readOnly: true }
{{- end }}
{{- range $file, $_ := .Values.files }}
- { name: files-{{ $file }}, mountPath: /etc/dunlin/{{ $file }}, readOnly: true }
{{- end }}
{{- if include "dunlin.plugin-images" . | fromJson }}
- { name: plugin-images, mountPath: /plugin-images, readOnly: true }
{{- end }}
{{- end }}

{{- /* Returns the volumes of a node except data, config and users. */}}
{{- define "dunlin.other-volumes" -}}
{{- with include "dunlin.tls" . }}
- name: tls
  secret: { secretName: {{ . | quote }} }
{{- end }}
{{- range $file, $source := .Values.files }}
- name: files-{{ $file }}
  {{- toYaml $source | nindent 2 }}
{{- end }}
{{- include "dunlin.plugin-volumes" . }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- /* Returns the labels for pods of jobs and tests as JSON. They omit the selector, because services and network policies
       would treat the pods as nodes. */}}
{{- define "dunlin.job-labels" -}}
{{- omit (.Values.commonLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" | toJson }}
{{- end }}

{{- /* Returns the common fields for pods of jobs and tests. */}}
{{- define "dunlin.job-spec" -}}
restartPolicy: Never
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  {{- include "dunlin.pod-security" . | nindent 2 }}
{{- with pick .Values.pod "dnsConfig" "hostAliases" "imagePullSecrets" "nodeSelector" "runtimeClassName" "tolerations" }}
{{ toYaml . }}
{{- end }}
{{- with (.Values.pod.affinity).nodeAffinity }}
affinity: { nodeAffinity: {{ toJson . }} }
{{- end }}
{{- /* Hooks run before Helm creates the objects of a release, and pods with a missing service account never start. */}}
{{- with .Values.pod.serviceAccountName }}
{{- if lookup "v1" "ServiceAccount" $.Release.Namespace . }}
serviceAccountName: {{ . | quote }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Returns the common fields for containers of jobs and tests. Namespaces with a quota require resources. */}}
{{- define "dunlin.job-container" -}}
image: {{ include "dunlin.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  requests: { cpu: 10m, memory: 32Mi }
  limits: {{ pick (.Values.resources.limits | default dict) "cpu" "memory" | toJson }}
securityContext:
  {{- include "dunlin.container-security" . | nindent 2 }}
{{- end }}

{{- /* Takes the name of a TLS Secret. Returns the volumes of a job that needs its certificates, but not its key. */}}
{{- define "dunlin.trust-volumes" -}}
volumes:
  - name: tls
    # Optional, because not every Secret has ca.crt.
    secret: { secretName: {{ . | quote }}, optional: true, items: [{ key: tls.crt, path: tls.crt }, { key: ca.crt, path: ca.crt }] }
{{- end }}
