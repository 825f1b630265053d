apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dunlin.name" . }}
  labels:
    {{- include "dunlin.labels" . | nindent 4 }}
data:
  {{- include "dunlin.config-files" . | nindent 2 }}
