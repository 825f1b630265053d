{{- /* Removes nodes from the cluster, one after another, before Kubernetes deletes their pods. The upgrade fails without
       changes if the remaining nodes would have no majority, or if sessions would get lost. */}}
{{- $name := include "dunlin.name" . }}
{{- with include "dunlin.leaving" . | fromJsonArray }}
{{- /* The job connects to the existing pods, so their TLS settings apply instead of the new values. */}}
{{- $pod := (lookup "apps/v1" "StatefulSet" $.Release.Namespace $name).spec.template.spec }}
{{- $tls := "" }}
{{- if eq (dig "readinessProbe" "httpGet" "scheme" "" (first $pod.containers)) "HTTPS" }}
{{- range $pod.volumes }}{{ if eq .name "tls" }}{{ $tls = .secret.secretName }}{{ end }}{{ end }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-scale-down
  labels:
    {{- include "dunlin.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ include "dunlin.job-labels" $ }}
    spec:
      {{- include "dunlin.job-spec" $ | nindent 6 }}
      containers:
        - name: scale-down
          {{- include "dunlin.job-container" $ | nindent 10 }}
          args:
            - cluster
            - remove
            - --if-member
            - --admin={{ $name }}-0.{{ $name }}-peers.{{ $.Release.Namespace }}.svc:9883
            {{- if $tls }}
            - --admin-cafile=/etc/dunlin/tls/tls.crt
            {{- end }}
            {{- if eq (int $.Values.scaleDown.loseSessions) (int $.Values.replicas) }}
            - --with-sessions
            {{- end }}
            {{- range . }}
            - {{ . }}
            {{- end }}
          env:
            - name: DUNLIN__ADMIN__TOKEN
              valueFrom: { secretKeyRef: { name: {{ include "dunlin.admin" $ | quote }}, key: token } }
      {{- with $tls }}
          volumeMounts: [{ name: tls, mountPath: /etc/dunlin/tls, readOnly: true }]
      {{- include "dunlin.trust-volumes" . | nindent 6 }}
      {{- end }}
{{- end }}
