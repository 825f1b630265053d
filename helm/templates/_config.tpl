{{- /* Returns the enabled ports as JSON, with their name, number in the service and pod, and use of TLS, WebSocket and QUIC. */}}
{{- define "dunlin.ports" -}}
{{- $all := list
  (dict "name" "mqtt" "pod" 1883 "tls" false "ws" false)
  (dict "name" "ws" "pod" 8080 "tls" false "ws" true)
  (dict "name" "mqtts" "pod" 8883 "tls" true "ws" false)
  (dict "name" "wss" "pod" 8443 "tls" true "ws" true)
  (dict "name" "quic" "pod" 14567 "tls" true "ws" false "quic" true) }}
{{- $open := list }}
{{- range $all }}
{{- $port := get $.Values.ports .name | int }}
{{- if and $port (or (not .tls) (include "dunlin.tls" $)) }}
{{- $open = append $open (set . "port" $port) }}
{{- end }}
{{- end }}
{{- $open | toJson }}
{{- end }}

{{- /* Returns the Secret with the TLS certificate, or nothing if TLS is disabled. */}}
{{- define "dunlin.tls" -}}
{{- .Values.tls.secret | default (and .Values.tls.issuer (printf "%s-tls" (include "dunlin.name" .))) | default "" }}
{{- end }}

{{- /* Returns the seed nodes. They create the cluster together, and new nodes join through them. At most three, so that
       scaling does not change the configuration. */}}
{{- define "dunlin.seeds" -}}
{{- $name := include "dunlin.name" . }}
{{- $seeds := list }}
{{- range until (min .Values.replicas 3 | int) }}
{{- $seeds = append $seeds (printf "%s-%d.%s-peers.%s.svc:7883" $name . $name $.Release.Namespace) }}
{{- end }}
{{- $seeds | toJson }}
{{- end }}

{{- /* Returns the text of dunlin.toml. */}}
{{- define "dunlin.config" -}}
{{- include "dunlin.reject-own-keys" . }}
{{- $listeners := list }}
{{- range include "dunlin.ports" . | fromJsonArray }}
{{- $listener := dict "name" .name "address" (printf "[::]:%v" .pod) }}
{{- if .ws }}{{ $_ := set $listener "protocol" "websockets" }}{{ end }}
{{- if .quic }}{{ $_ := set $listener "protocol" "quic" }}{{ end }}
{{- if .tls }}
{{- $tls := dict "certificate" "/etc/dunlin/tls/tls.crt" "key" "/etc/dunlin/tls/tls.key" }}
{{- with $.Values.tlsClientCertificates }}
{{- $_ := set $tls "client_ca" (list "/etc/dunlin/tls/ca.crt") }}
{{- $_ := set $tls "require_client_certificate" (eq . "required") }}
{{- end }}
{{- $_ := set $listener "tls" $tls }}
{{- end }}
{{- $more := get $.Values.listeners .name | default dict }}
{{- $listeners = append $listeners (mergeOverwrite $listener (deepCopy $more)) }}
{{- end }}
{{- $chart := dict
  "data_dir" "/data/dunlin"
  "drain_timeout" (printf "%vs" .Values.drainSeconds)
  "listeners" $listeners
  "admin" (dict "address" "[::]:9883")
  "cluster" (dict "address" "[::]:7883" "join" (include "dunlin.seeds" . | fromJsonArray))
  "access" (dict "allow_anonymous" .Values.access.anonymous "password_file" "/etc/dunlin/users/users") }}
{{- if .Values.access.acl }}{{ $_ := set $chart.access "acl_file" "/etc/dunlin/config/acl" }}{{ end }}
{{- range $key := list "queues" "streams" }}
{{- with get $.Values $key }}{{ $_ := set $chart $key (concat . (get $.Values.config $key | default list)) }}{{ end }}
{{- end }}
{{- /* An upgrade adds no budget, because the disks may already hold more. */}}
{{- $installed := dig "data" "dunlin.toml" "" (lookup "v1" "ConfigMap" .Release.Namespace (include "dunlin.name" .)) }}
{{- $has_no_budget := and $installed (not (regexMatch `(?m)^limits\.disk = ` $installed)) }}
{{- if not (or $has_no_budget (.Values.config.limits).disk) }}
{{- $_ := set $chart "limits" (dict "disk" (include "dunlin.disk-budget" .)) }}
{{- end }}
{{- $_ := set $chart "backup" (include "dunlin.backup" . | fromJson) }}
{{- $config := deepCopy .Values.config }}
{{- include "dunlin.add-plugin-files" (list . $config) }}
{{- include "dunlin.toml" (dict "path" "" "table" (mergeOverwrite $config $chart)) }}
{{- end }}

{{- /* Returns the limits.disk that the broker would choose on a disk of storage.size. The broker cannot measure this size on
       volumes that share a file system, such as emptyDir and local-path. */}}
{{- define "dunlin.disk-budget" -}}
{{- $mebibytes := div (include "dunlin.bytes" .Values.storage.size) 1048576 }}
{{- $default_reserve := 64 }}
{{- $copies := (.Values.config.cluster).copies | default 3 }}
{{- div (sub $mebibytes $default_reserve) (mul 2 $copies) | max 8 }} MiB
{{- end }}

{{- /* Returns the table `backup` as JSON. Keys without a value are left out, so that `dunlin config set` can manage them. */}}
{{- define "dunlin.backup" -}}
{{- $values := .Values.backup | default dict }}
{{- $table := dict }}
{{- range $key := list "interval" "keep" }}
{{- with get $values $key }}{{ $_ := set $table $key . }}{{ end }}
{{- end }}
{{- if $values.existingClaim }}
{{- $_ := set $table "directory" (printf "/backups/%s" (include "dunlin.name" .)) }}
{{- else if and $values.interval (eq (toString (.Values.persistence).enabled) "false") }}
{{- fail "backup.interval: without persistence, backups would be lost with their pod; set backup.existingClaim" }}
{{- end }}
{{- toJson $table }}
{{- end }}

{{- /* Returns the data of the ConfigMap. */}}
{{- define "dunlin.config-files" -}}
dunlin.toml: |
  {{- include "dunlin.config" . | trim | nindent 2 }}
{{- with .Values.access.acl }}
acl: {{ . | quote }}
{{- end }}
{{- end }}

{{- /* Formats a table as TOML, with the full path of each key. */}}
{{- define "dunlin.toml" }}
{{- range $key, $value := .table }}
{{- if kindIs "map" $value }}
{{- include "dunlin.toml" (dict "path" (printf "%s%s." $.path $key) "table" $value) }}
{{- else if and (kindIs "slice" $value) (kindIs "map" (first $value)) }}
{{ $.path }}{{ $key }} = [
{{- range $value }}
  {{ include "dunlin.value" . }},
{{- end }}
]
{{- else if not (kindIs "invalid" $value) }}
{{ $.path }}{{ $key }} = {{ include "dunlin.value" $value }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Formats a TOML value on a single line. Scalars have the same format in JSON. */}}
{{- define "dunlin.value" -}}
{{- $parts := list }}
{{- if kindIs "map" . }}
{{- range $key, $value := . }}
{{- $bare := regexMatch "^[A-Za-z0-9_-]+$" $key }}
{{- if not (kindIs "invalid" $value) }}
{{- $parts = append $parts (printf "%s = %s" (ternary $key (toJson $key) $bare) (include "dunlin.value" $value)) }}
{{- end }}
{{- end -}}
{ {{ join ", " $parts }} }
{{- else if kindIs "slice" . }}
{{- range . }}{{ $parts = append $parts (include "dunlin.value" .) }}{{ end -}}
[{{ join ", " $parts }}]
{{- else }}
{{- toJson . }}
{{- end }}
{{- end }}

{{- /* Returns the lines with keys that are only read at startup. Pods restart if they change. */}}
{{- define "dunlin.static" -}}
{{- $limits := "queued_messages|queued_bytes|backpressure_timeout|default_message_expiry|max_message_expiry|retained_messages|retained_bytes|sessions|disk|disk_reserve|when_full|subscriptions|tcp_keepalive" }}
{{- $keys := list "workers" "store" "durability" "auto_repair" "clock_grace"
  `cluster\.(zone|lease|machine|copies|min_copies|rebuild_after|takeover|move_after)`
  (printf `limits\.(%s)` $limits) `sessions\.(queue_qos0|shared_strategy|upgrade_outgoing_qos)` `logging\.(format|destination|timestamps)`
  `opentelemetry\.[^=\n]+` }}
{{- regexFindAll (printf `(?m)^(%s) = .*$` (join "|" $keys)) (include "dunlin.config" .) -1 | join "\n" }}
{{- end }}
