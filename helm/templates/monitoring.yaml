{{- $name := include "dunlin.name" . }}
{{- $labels := merge (deepCopy .Values.monitoring.labels) (include "dunlin.labels" . | fromYaml) | toYaml }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "dunlin.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 15s
      {{- if .Values.tls.admin }}
      scheme: https
      tlsConfig:
        ca: { secret: { name: {{ include "dunlin.tls" . | quote }}, key: tls.crt } }
        # Prometheus connects to the IP address of a pod, for which the certificate is not valid.
        serverName: {{ first (.Values.tls.hosts | default list) | default (printf "%s.%s.svc" $name .Release.Namespace) | replace "*" $name | quote }}
      {{- end }}
      authorization:
        {{- $metrics := include "dunlin.metrics" . }}
        credentials: { name: {{ $metrics | default (include "dunlin.admin" .) }}, key: {{ ternary "token" "read" (not (empty $metrics)) }} }
{{- end }}
{{- if .Values.monitoring.rules }}
{{- $pods := printf "namespace=%q,pod=~%q" .Release.Namespace (printf "%s-[0-9]+" $name) }}
{{- $disabled := .Values.monitoring.disabledRules }}
{{- $rules := .Files.Get "files/alerts.yaml" }}
{{- with $disabled }}
{{- $rules = $rules | replace `dunlin_alarm{job=` (printf "dunlin_alarm{kind!~%q,job=" (join "|" .)) }}
{{- end }}
{{- $rules = $rules | replace `job="dunlin"` $pods | replace "$labels.instance" "$labels.pod" | replace "on (instance)" "on (pod)" | fromYaml }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  groups:
    {{- range $rules.groups }}
    - name: {{ .name }}
      interval: {{ .interval }}
      rules:
        {{- range .rules }}
        {{- if not (has .alert $disabled) }}
        - {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- end }}
        {{- if not (has "DunlinNodesMissing" $disabled) }}
        {{- /* A pod that has never run is no target of Prometheus, and no member of the cluster. */}}
        - alert: DunlinNodesMissing
          expr: >-
            count by (namespace, job) (up{ {{- $pods -}} }) < {{ $.Values.replicas }}
            unless on () dunlin_alarm{kind=~"node_unreachable|cluster_sessions|majority_lost",{{ $pods }}}
            and on () dunlin_uptime_seconds{ {{- $pods -}} }
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: "Only {{ `{{ $value }}` }} of {{ $.Values.replicas }} pods are running"
            description: "Run `kubectl get pods` to see the cause."
            runbook_url: {{ (last .rules).annotations.runbook_url | quote }}
        {{- end }}
    {{- end }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels:
    {{- $labels | nindent 4 }}
    grafana_dashboard: "1"
data:
  {{ $name }}.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
