{{- $name := include "dunlin.name" . }}
{{- $ports := include "dunlin.ports" . | fromJsonArray }}
# Provides host names for the nodes. Includes nodes that are not ready, because they need each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels:
    {{- include "dunlin.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "dunlin.selector" . | nindent 4 }}
  ports:
    - { name: peers, port: 7883, protocol: UDP }
    # Failover instances, which serve the sessions of a node that is down.
    {{- range untilStep 7983 7999 1 }}
    - { name: failover-{{ . }}, port: {{ . }}, protocol: UDP }
    {{- end }}
---
# Service for clients and the admin API.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "dunlin.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "dunlin.selector" . | nindent 4 }}
  ports:
    {{- range $ports }}
    - { name: {{ .name }}, port: {{ .port }}, targetPort: {{ .name }}{{ if .quic }}, protocol: UDP{{ end }} }
    {{- end }}
    - { name: admin, port: 9883, targetPort: admin{{ if .Values.tls.admin }}, appProtocol: https{{ end }} }
{{- if .Values.external.enabled }}
{{- $outside := list }}
{{- range $ports }}
{{- if has .name $.Values.external.ports }}{{ $outside = append $outside . }}{{ end }}
{{- end }}
{{- if not $outside }}
{{- fail (printf "external: none of the ports %s is enabled; set tls.secret or tls.issuer, or use external.ports: [mqtt] without TLS" (join ", " .Values.external.ports)) }}
{{- end }}
{{- $external := .Values.external }}
{{- $type := $external.type | default "LoadBalancer" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-external
  labels:
    {{- merge (include "dunlin.labels" . | fromYaml) ($external.labels | default dict) | toYaml | nindent 4 }}
  {{- with $external.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $type }}
  # Local preserves the addresses of clients.
  externalTrafficPolicy: {{ $external.externalTrafficPolicy | default "Local" }}
  {{- range $value, $field := dict "allowFrom" "loadBalancerSourceRanges" "loadBalancerClass" "loadBalancerClass" "loadBalancerIP" "loadBalancerIP" }}
  {{- with get $external $value }}
  {{- if ne $type "LoadBalancer" }}
  {{- fail (printf "external.%s only works with external.type=LoadBalancer" $value) }}
  {{- end }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "dunlin.selector" . | nindent 4 }}
  ports:
    {{- range $outside }}
    - name: {{ .name }}
      port: {{ get ($external.servicePorts | default dict) .name | default .port }}
      targetPort: {{ .name }}
      {{- if .quic }}
      protocol: UDP
      {{- end }}
      {{- with get ($external.nodePorts | default dict) .name }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
{{- end }}
