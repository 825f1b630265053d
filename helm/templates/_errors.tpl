{{- /* Fails if `config` contains a key that the chart sets itself. The schema cannot name the value to use instead. */}}
{{- define "dunlin.reject-own-keys" -}}
{{- $advice := dict
  "data_dir" "use storage and persistence"
  "drain_timeout" "use drainSeconds"
  "pid_file" "pods need none"
  "listeners" "use ports and listeners"
  "admin.address" "use ingress.dashboard for access from outside"
  "admin.token" "use secrets.admin"
  "admin.tls.certificate" "use tls.admin"
  "admin.tls.key" "use tls.admin"
  "access.allow_anonymous" "use access.anonymous"
  "access.password_file" "use access.users or secrets.users"
  "access.acl_file" "use access.acl"
  "cluster.address" "nodes always use UDP port 7883; use networkPolicy to restrict it"
  "cluster.advertise" "nodes advertise the host name of their pod; use fullnameOverride to change it"
  "cluster.name" "nodes are named after their pod; use fullnameOverride to change the names"
  "cluster.join" "use replicas"
  "cluster.instance" "it is the UID of the pod; use replicas to add and remove nodes"
  "cluster.secret" "use secrets.cluster"
  "cluster.token" "use secrets.cluster, which replaces join tokens"
  "cluster.token_file" "use secrets.cluster, which replaces join tokens" }}
{{- range $key, $text := $advice }}
{{- $value := $.Values.config }}
{{- range splitList "." $key }}{{ $value = index ($value | default dict) . }}{{ end }}
{{- if not (kindIs "invalid" $value) }}
{{- fail (printf "config.%s is managed by the chart: %s" $key $text) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Fails if an upgrade changes the disks of the StatefulSet, which Kubernetes refuses only after Helm has changed other
       objects, or its name, which would replace the cluster with an empty one. */}}
{{- define "dunlin.reject-immutable-changes" -}}
{{- $name := include "dunlin.name" . }}
{{- $existing := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if $existing }}
{{- $claim := first ($existing.spec.volumeClaimTemplates | default list) }}
{{- $is_persistent := ne (toString (.Values.persistence).enabled) "false" }}
{{- if ne $is_persistent (not (empty $claim)) }}
{{- fail (printf "persistence.enabled: cannot be changed in an existing release; keep %t, or install a new release" (not $is_persistent)) }}
{{- end }}
{{- with $claim }}
{{- $size := .spec.resources.requests.storage }}
{{- if ne (include "dunlin.bytes" $size) (include "dunlin.bytes" $.Values.storage.size) }}
{{- fail (printf "storage.size: Kubernetes cannot change the disks of a StatefulSet from %v to %v; keep %v, or follow \"Enlarge disks\" in the manual (operate/kubernetes-changes.md)" $size $.Values.storage.size $size) }}
{{- end }}
{{- $class := .spec.storageClassName | default "" }}
{{- if ne $class ($.Values.storage.class | default "") }}
{{- fail (printf "storage.class: Kubernetes cannot change the disks of a StatefulSet; keep %q, or install a new release" $class) }}
{{- end }}
{{- end }}
{{- else if .Release.IsUpgrade }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- if deepEqual .spec.selector.matchLabels (include "dunlin.selector" $ | fromYaml) }}
{{- fail (printf "fullnameOverride: renaming %s to %s would replace the cluster with an empty one; set fullnameOverride=%s, or install a new release" .metadata.name $name .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Converts a quantity to bytes. Kubernetes rewrites quantities, for example 1.5Gi as 1536Mi. */}}
{{- define "dunlin.bytes" -}}
{{- $factors := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18
  "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- mulf (trimSuffix $unit (toString .)) (get $factors $unit | default 1) | printf "%.0f" }}
{{- end }}
