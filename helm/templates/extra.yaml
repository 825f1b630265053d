{{- range include "dunlin.extra" . | fromJsonArray }}
{{- $_ := set .metadata "labels" (merge (.metadata.labels | default dict) (include "dunlin.labels" $ | fromYaml)) }}
---
{{ toYaml . }}
{{- end }}
