{{- /* Returns the template for the pods of the nodes. */}}
{{- define "dunlin.node-pod" -}}
{{- $name := include "dunlin.name" . }}
{{- $is_persistent := ne (toString (.Values.persistence).enabled) "false" }}
{{- $pre_stop := ternary 30 5 .Values.external.enabled }}
{{- if regexMatch "^[0-9]+$" (toString .Values.preStopSeconds) }}{{ $pre_stop = int .Values.preStopSeconds }}{{ end }}
{{- $scheme := ternary ", scheme: HTTPS" "" (.Values.tls.admin | default false) }}
metadata:
  labels:
    {{- merge (include "dunlin.selector" . | fromYaml) (.Values.pod.labels | default dict) (.Values.commonLabels | default dict) | toYaml | nindent 4 }}
  annotations:
    checksum/static-config: {{ include "dunlin.static" . | sha256sum }}
    {{- with .Values.pod.annotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  # Time for preStop, for the drain, and for the handover of sessions and the last write to disk.
  terminationGracePeriodSeconds: {{ add $pre_stop .Values.drainSeconds 20 }}
  securityContext:
    {{- include "dunlin.pod-security" . | nindent 4 }}
  {{- include "dunlin.placement" . | nindent 2 }}
  {{- /* The check is last, because other init containers may create files that the configuration needs. */}}
  {{- with concat
    (include "dunlin.plugin-containers" (list . .Values.resources) | fromYamlArray)
    (include "dunlin.extra-containers" (list . (.Values.initContainers | default list)) | fromYamlArray)
    (include "dunlin.plugin-check" . | fromYamlArray) }}
  initContainers:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: dunlin
      image: {{ include "dunlin.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [serve]
      env:
        {{- include "dunlin.env" . | nindent 8 }}
      {{- with .Values.envFrom }}
      envFrom:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      ports:
        {{- range include "dunlin.ports" . | fromJsonArray }}
        - { name: {{ .name }}, containerPort: {{ .pod }}{{ if .quic }}, protocol: UDP{{ end }} }
        {{- end }}
        - { name: admin, containerPort: 9883 }
        - { name: peers, containerPort: 7883, protocol: UDP }
      # Allows an hour, because loading a large store or compiling a large plugin takes minutes, and a new cluster
      # waits for all seed nodes.
      startupProbe:
        httpGet: { path: /startupz, port: admin{{ $scheme }} }
        initialDelaySeconds: 3
        periodSeconds: 2
        failureThreshold: 1800
      readinessProbe:
        httpGet: { path: /readyz, port: admin{{ $scheme }} }
        periodSeconds: 5
        timeoutSeconds: 3
        failureThreshold: 2
      livenessProbe:
        httpGet: { path: /livez, port: admin{{ $scheme }} }
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      {{- if $pre_stop }}
      lifecycle:
        # Lets services and load balancers stop routing new clients to this node before its listeners close.
        preStop: { sleep: { seconds: {{ $pre_stop }} } }
      {{- end }}
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      securityContext:
        {{- include "dunlin.container-security" . | nindent 8 }}
      volumeMounts:
        {{- include "dunlin.mounts" . | nindent 8 }}
        {{- if (.Values.backup).existingClaim }}
        - { name: backups, mountPath: /backups }
        {{- end }}
    {{- with .Values.sidecars }}
    {{- include "dunlin.extra-containers" (list $ .) | nindent 4 }}
    {{- end }}
  # Mounts whole directories, because Kubernetes does not update single files in running pods.
  volumes:
    - name: config
      configMap: { name: {{ $name }} }
    - name: users
      {{- with .Values.secrets.users }}
      secret: { secretName: {{ . | quote }}, items: [{ key: users, path: users }] }
      {{- else }}
      # The last existing source provides the file, so access.users can be added and removed without a restart.
      projected:
        sources:
          - secret: { name: {{ $name }}-first-user, optional: true, items: [{ key: users, path: users }] }
          - secret: { name: {{ $name }}-users, optional: true, items: [{ key: users, path: users }] }
      {{- end }}
    {{- with include "dunlin.other-volumes" . | trim }}
    {{- . | nindent 4 }}
    {{- end }}
    {{- with (.Values.backup).existingClaim }}
    - name: backups
      persistentVolumeClaim: { claimName: {{ . | quote }} }
    {{- end }}
    {{- if not $is_persistent }}
    - name: data
      emptyDir: { sizeLimit: {{ .Values.storage.size | quote }} }
    {{- end }}
{{- end }}

{{- /* Returns a name for this version of the pods. It has a prefix, because `--set` would take digits for a number. */}}
{{- define "dunlin.pods-checksum" -}}
pods-{{ include "dunlin.node-pod" . | fromYaml | toJson | sha256sum | trunc 8 }}
{{- end }}
