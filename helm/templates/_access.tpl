{{- /* Returns the line of the generated user for the password file with access.users. Returns nothing if that user does
       not exist yet, is replaced, or was removed with access.firstUser=false. A removed user does not return. */}}
{{- define "dunlin.first-user" -}}
{{- $name := include "dunlin.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $line := dig "data" "users" "" (lookup "v1" "Secret" $namespace (printf "%s-first-user" $name)) | b64dec | trim }}
{{- $users := lookup "v1" "Secret" $namespace (printf "%s-users" $name) }}
{{- $is_removed := and $users (not (contains $line (dig "data" "users" "" $users | b64dec))) }}
{{- $is_replaced := or .Values.secrets.users (hasKey .Values.access.users "dunlin") }}
{{- $is_wanted := ne (toString .Values.access.firstUser) "false" }}
{{- /* The Secret may be left from an uninstalled release. The ConfigMap is not, and remains while disks are enlarged. */}}
{{- if and $is_wanted (not $is_removed) (not $is_replaced) (lookup "v1" "ConfigMap" $namespace $name) }}
{{- $line }}
{{- end }}
{{- end }}

{{- /* Returns "true" if the generated user can log in, or else nothing. */}}
{{- define "dunlin.has-first-user" -}}
{{- if and (not .Values.secrets.users) (or (not .Values.access.users) (include "dunlin.first-user" .)) }}true{{ end }}
{{- end }}

{{- /* Returns the Secret with the token for /metrics. Returns nothing if secrets.admin is set but secrets.metrics is not:
       then Prometheus uses the key `read` of the admin Secret. */}}
{{- define "dunlin.metrics" -}}
{{- $made := ternary "" (printf "%s-metrics" (include "dunlin.name" .)) (not (empty .Values.secrets.admin)) }}
{{- .Values.secrets.metrics | default $made }}
{{- end }}

{{- /* Returns the password file with access.users. A new hash would disconnect the user's clients, so an unchanged
       password keeps its line. Helm can't verify a hash, and recognizes the line by "dunlin.user-checksum". */}}
{{- define "dunlin.users" -}}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (printf "%s-users" (include "dunlin.name" .)) }}
{{- $lines := dig "data" "users" "" $existing | b64dec | splitList "\n" }}
{{- $checksums := dig "data" "checksums" "" $existing | b64dec }}
{{- with include "dunlin.first-user" . }}
{{ . }}
{{- end }}
{{- range $user, $password := .Values.access.users }}
{{- if and (gt (len $password) 72) (not (hasPrefix "$" $password)) }}
{{- fail (printf "access.users.%s: Helm can only hash passwords of up to 72 bytes, but this one has %d; use a hash from `dunlin passwd`" $user (len $password)) }}
{{- end }}
{{- $kept := "" }}
{{- range $line := $lines }}
{{- if and (hasPrefix (printf "%s:" $user) $line) (contains (include "dunlin.user-checksum" (list $line $password)) $checksums) }}
{{- $kept = $line }}
{{- end }}
{{- end }}
{{ $kept | default (ternary (printf "%s:%s" $user $password) (htpasswd $user $password) (hasPrefix "$" $password)) }}
{{- end }}
{{- end }}

{{- /* Returns the checksum of a list with a line of the password file and the password from which it was made. */}}
{{- define "dunlin.user-checksum" -}}
{{- join ":" . | sha256sum }}
{{- end }}
