{{- /* Secrets that are generated once and then reused. They are immutable: if templates are rendered without access to
       existing objects, the update fails instead of replacing all passwords and tokens. */}}
{{- $name := include "dunlin.name" . }}
{{- $made := dict }}
{{- if not .Values.secrets.cluster }}
{{- $_ := set $made "cluster" (dict "secret" (randAlphaNum 64)) }}
{{- end }}
{{- if not .Values.secrets.admin }}
{{- $_ := set $made "admin" (dict "token" (randAlphaNum 32) "read" (randAlphaNum 32)) }}
{{- end }}
{{- if and (include "dunlin.metrics" .) (not .Values.secrets.metrics) }}
{{- $_ := set $made "metrics" (dict "token" (randAlphaNum 32)) }}
{{- end }}
{{- if and (not .Values.secrets.users) (not .Values.access.users) }}
{{- $password := randAlphaNum 24 }}
{{- $_ := set $made "first-user" (dict "username" "dunlin" "password" $password "users" (htpasswd "dunlin" $password)) }}
{{- end }}
{{- range $kind := list "admin" "cluster" "first-user" "metrics" }}
{{- $existing := lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s" $name $kind) }}
{{- $data := get $made $kind }}
{{- /* Generated Secrets stay in the release when they are no longer used. Helm 3 cannot roll back to a revision with an
       object that exists but is missing from the current one. */}}
{{- $annotations := dig "metadata" "annotations" dict $existing }}
{{- $is_own := and (eq (get $annotations "meta.helm.sh/release-name") $.Release.Name) (eq (get $annotations "helm.sh/resource-policy") "keep") }}
{{- if and (not $data) $is_own (eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $existing) "dunlin") }}
{{- $data = $existing.data }}
{{- end }}
{{- if $data }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-{{ $kind }}
  labels:
    {{- include "dunlin.labels" $ | nindent 4 }}
  annotations:
    # Like the disks, the Secrets remain after the release is uninstalled.
    helm.sh/resource-policy: keep
immutable: true
data:
  {{- range $key, $value := $data }}
  {{ $key }}: {{ dig "data" $key ($value | b64enc) $existing }}
  {{- end }}
{{- end }}
{{- end }}
{{- if and .Values.access.users (not .Values.secrets.users) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-users
  labels:
    {{- include "dunlin.labels" . | nindent 4 }}
{{- $users := include "dunlin.users" . | trim }}
{{- $checksums := list }}
{{- range $line := splitList "\n" $users }}
{{- with get $.Values.access.users (splitList ":" $line | first) }}
{{- $checksums = append $checksums (include "dunlin.user-checksum" (list $line .)) }}
{{- end }}
{{- end }}
stringData:
  users: |
    {{- $users | nindent 4 }}
  # The pods don't mount this key, because it is easier to crack than the hashes.
  checksums: {{ join " " $checksums | quote }}
{{- end }}
