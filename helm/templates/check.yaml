{{- /* Runs `dunlin check` with the files and variables of the new pods, before Helm changes anything.

       Hooks run before the objects of a release exist, so the job gets copies of the ConfigMaps and Secrets that the chart
       renders. All others are optional, because cert-manager or a parent chart may create them later. While one is missing,
       `dunlin check` only checks values. */}}
{{- if ne (toString (.Values.configCheck).enabled) "false" }}
{{- $name := include "dunlin.name" . }}
{{- $check := printf "%s-check" $name }}

{{- /* The job does not need the real tokens. Placeholders apply until their Secrets exist. */}}
{{- $placeholders := dict }}
{{- range include "dunlin.own-env" . | fromYamlArray }}
{{- if (.valueFrom).secretKeyRef }}{{ $_ := set $placeholders .name (sha256sum .name) }}{{ end }}
{{- end }}
{{- $objects := list
  (dict "kind" "ConfigMap" "name" $check "fields" (dict "data" (include "dunlin.config-files" . | printf "%s\n" | fromYaml)))
  (dict "kind" "ConfigMap" "name" (printf "%s-env" $check) "fields" (dict "data" $placeholders)) }}
{{- if not .Values.secrets.users }}
{{- $users := include "dunlin.users" . | trim | default (htpasswd "dunlin" (randAlphaNum 24)) }}
{{- $objects = append $objects (dict "kind" "Secret" "name" $check "fields" (dict "stringData" (dict "users" $users))) }}
{{- end }}

{{- /* Variables of the broker. The check must fail instead of using the last accepted configuration. */}}
{{- $env := list }}
{{- range include "dunlin.env" . | fromYamlArray }}
{{- if and (hasKey $placeholders .name) (.valueFrom).secretKeyRef }}{{ $_ := set .valueFrom.secretKeyRef "optional" true }}{{ end }}
{{- if ne .name "DUNLIN_FALLBACK_CONFIG" }}{{ $env = append $env . }}{{ end }}
{{- end }}
{{- $broker := dict "env" $env "envFrom" (deepCopy (.Values.envFrom | default list)) }}
{{- $init := include "dunlin.extra-containers" (list $ (.Values.initContainers | default list)) | fromYamlArray }}
{{- $resources := (include "dunlin.job-container" . | fromYaml).resources }}
{{- $init = concat (include "dunlin.plugin-containers" (list $ $resources) | fromYamlArray) $init }}

{{- /* Claims and CSI volumes cannot be optional. They are replaced with an empty directory unless the nodes use them. */}}
{{- $mounts := include "dunlin.mounts" . | fromYamlArray }}
{{- $awaited := list }}
{{- $volumes := list }}
{{- $existing := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $in_use := dict }}
{{- range dig "spec" "template" "spec" "volumes" list $existing }}{{ $_ := set $in_use .name . }}{{ end }}
{{- $has_claims := false }}
{{- range include "dunlin.other-volumes" . | fromYamlArray }}
{{- $used := get $in_use .name | default dict }}
{{- $is_new_claim := ne (toString (.persistentVolumeClaim).claimName) (toString ($used.persistentVolumeClaim).claimName) }}
{{- if or (and .persistentVolumeClaim $is_new_claim) (and .csi (not $used.csi)) }}
{{- $volumes = append $volumes (dict "name" .name "emptyDir" dict) }}
{{- if hasPrefix "files-" .name }}{{ $awaited = append $awaited (printf "/etc/dunlin/%s" (trimPrefix "files-" .name)) }}{{ end }}
{{- else }}
{{- $volumes = append $volumes . }}
{{- $has_claims = or $has_claims .persistentVolumeClaim }}
{{- end }}
{{- end }}
{{- $items := list (dict "key" "users" "path" "users") }}
{{- with .Values.secrets.users }}
{{- $volumes = append $volumes (dict "name" "users" "secret" (dict "secretName" . "items" $items)) }}
{{- end }}

{{- /* References to ConfigMaps and Secrets, each as its kind and the map with its name. */}}
{{- $references := list }}
{{- range $volumes }}
{{- range append ((.projected).sources | default list) . }}
{{- $references = concat $references (list (list "Secret" .secret) (list "ConfigMap" .configMap)) }}
{{- end }}
{{- end }}
{{- range append $init $broker }}
{{- range .env }}
{{- $references = concat $references (list (list "Secret" (.valueFrom).secretKeyRef) (list "ConfigMap" (.valueFrom).configMapKeyRef)) }}
{{- end }}
{{- range .envFrom }}
{{- $references = concat $references (list (list "Secret" .secretRef) (list "ConfigMap" .configMapRef)) }}
{{- end }}
{{- end }}

{{- $extra := dict }}
{{- range include "dunlin.extra" . | fromJsonArray }}{{ $_ := set $extra (printf "%s/%s" .kind .metadata.name) . }}{{ end }}
{{- $copied := dict }}
{{- range $references }}
{{- $kind := first . }}
{{- with last . }}
{{- $field := ternary "secretName" "name" (hasKey . "secretName") }}
{{- $id := printf "%s/%s" $kind (get . $field) }}
{{- if hasKey $extra $id }}
{{- $copy := printf "%s-extra-%s" $check (get . $field) }}
{{- $_ := set $copied $id (dict "kind" $kind "name" $copy "fields" (pick (get $extra $id) "data" "stringData" "binaryData")) }}
{{- $_ := set . $field $copy }}
{{- else if not .optional }}
{{- /* An additional mount shows whether the object exists. */}}
{{- $path := printf "/awaited/%s" $id }}
{{- if not (has $path $awaited) }}
{{- $volume := printf "awaited-%d" (len $awaited) }}
{{- $source := ternary (dict "secret" (dict "secretName" (get . $field) "optional" true)) (dict "configMap" (dict "name" (get . $field) "optional" true)) (eq $kind "Secret") }}
{{- $volumes = append $volumes (set $source "name" $volume) }}
{{- $mounts = append $mounts (dict "name" $volume "mountPath" $path "readOnly" true) }}
{{- $awaited = append $awaited $path }}
{{- end }}
{{- $_ := set . "optional" true }}
{{- end }}
{{- end }}
{{- end }}
{{- range $copied }}{{ $objects = append $objects . }}{{ end }}

{{- $env = append $env (dict "name" "DUNLIN_CHECK_AWAITED_DIRS" "value" (join ":" $awaited)) }}

{{- /* Kubernetes restarts pods from the last one, even if an earlier one is down. So the nodes that stay must be ready,
       unless their pods don't change. */}}
{{- $pods := include "dunlin.pods-checksum" . }}
{{- if not (has $pods (list (dig "metadata" "annotations" "checksum/pods" "" $existing) (.Values.configCheck).allowRestart)) }}
{{- $nodes := list }}
{{- range until (int .Values.replicas) }}
{{- $nodes = append $nodes (printf "%s-%d.%s-peers.%s.svc:9883" $name . $name $.Release.Namespace) }}
{{- end }}
{{- $env = append $env (dict "name" "DUNLIN_CHECK_NODES" "value" (join " " $nodes)) }}
{{- $env = append $env (dict "name" "DUNLIN_CHECK_NODES_OVERRIDE" "value" (printf "configCheck.allowRestart=%s" $pods)) }}
{{- /* The running pods may have another certificate than the new ones. */}}
{{- with dig "tls" "secret" "secretName" (include "dunlin.tls" .) $in_use }}
{{- $volumes = append $volumes (set (first (include "dunlin.trust-volumes" . | fromYaml).volumes) "name" "nodes-tls") }}
{{- $mounts = append $mounts (dict "name" "nodes-tls" "mountPath" "/nodes-tls" "readOnly" true) }}
{{- $env = append $env (dict "name" "DUNLIN_CHECK_NODES_CAFILE" "value" "/nodes-tls/tls.crt") }}
{{- end }}
{{- end }}

{{- range $objects }}
---
apiVersion: v1
kind: {{ .kind }}
metadata:
  name: {{ .name }}
  labels:
    {{- include "dunlin.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- with .fields }}
{{ toYaml . }}
{{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $check }}
  labels:
    {{- include "dunlin.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    # Runs before the job that removes nodes.
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Argo CD would wait forever for a pod that cannot start.
  activeDeadlineSeconds: 900
  template:
    metadata:
      labels: {{ include "dunlin.job-labels" . }}
      {{- /* The proxy of a service mesh would keep the job running. */}}
      {{- $no_mesh := dict "sidecar.istio.io/inject" "false" "linkerd.io/inject" "disabled" }}
      annotations:
        {{- include "dunlin.override" (list $no_mesh (.Values.configCheck).podAnnotations) | nindent 8 }}
    spec:
      {{- $spec := include "dunlin.job-spec" . | fromYaml }}
      {{- if $has_claims }}
      {{- /* A claim with the mode ReadWriteOnce is only available on the machine that already uses it. */}}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "dunlin.selector" . | fromYaml)) }}
      {{- $near := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
      {{- $spec = merge $spec (dict "affinity" (dict "podAffinity" $near)) }}
      {{- end }}
      {{- toYaml $spec | nindent 6 }}
      {{- with $init }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: dunlin
          {{- include "dunlin.job-container" . | nindent 10 }}
          args: [check]
          env:
            {{- toYaml $env | nindent 12 }}
          envFrom:
            {{- append $broker.envFrom (dict "configMapRef" (dict "name" (printf "%s-env" $check))) | toYaml | nindent 12 }}
          volumeMounts:
            {{- toYaml $mounts | nindent 12 }}
      volumes:
        - { name: data, emptyDir: {} }
        - { name: config, configMap: { name: {{ $check }} } }
        {{- if not .Values.secrets.users }}
        - { name: users, secret: { secretName: {{ $check }} } }
        {{- end }}
        {{- with $volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
