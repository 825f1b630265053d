{{- $name := include "dunlin.name" . }}
{{- range $kind, $ingress := .Values.ingress }}
{{- if $ingress.enabled }}
{{- $is_dashboard := eq $kind "dashboard" }}
{{- $path := ternary "/" ($ingress.path | default "/mqtt") $is_dashboard }}
{{- if not $ingress.hosts }}
{{- fail (printf "ingress.%s.hosts: needs at least one host name" $kind) }}
{{- end }}
{{- if not $is_dashboard }}
{{- if not $.Values.ports.ws }}
{{- fail "ingress.websocket: needs the port ws; set ports.ws" }}
{{- end }}
{{- range $ingress.hosts }}
{{- $dashboard := $.Values.ingress.dashboard | default dict }}
{{- if and $dashboard.enabled (has . ($dashboard.hosts | default list)) (has $path (list "/" "/mqtt")) }}
{{- fail (printf "ingress.websocket: the dashboard also uses %s%s; use another host, or set ingress.websocket.path=/ws" . $path) }}
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}-{{ $kind }}
  labels:
    {{- include "dunlin.labels" $ | nindent 4 }}
  {{- $annotations := deepCopy ($ingress.annotations | default dict) }}
  {{- if and $is_dashboard $.Values.tls.admin }}
  {{- $annotations = merge $annotations (dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS") }}
  {{- end }}
  {{- with $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with $ingress.tls }}
  tls:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    {{- range $ingress.hosts }}
    - host: {{ . | quote }}
      http:
        paths:
          - path: {{ $path | quote }}
            pathType: Prefix
            backend: { service: { name: {{ $name }}, port: { name: {{ ternary "admin" "ws" $is_dashboard }} } } }
    {{- end }}
{{- end }}
{{- end }}
