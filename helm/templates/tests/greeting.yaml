{{- /* Pod for `helm test`. It checks that each node is ready, publishes a retained message on the first node, receives it
       on each node and clears it. These steps use the admin token, because the chart does not know the passwords of users.
       If the generated user or anonymous clients can log in, it also connects to the port mqtt through the service. */}}
{{- $name := include "dunlin.name" . }}
{{- $node := printf "%s-%%d.%s-peers.%s.svc:9883" $name $name .Release.Namespace }}
{{- $url := printf "--url=ws://%s/mqtt" $node }}
{{- $options := list "-u" "helm-test" "-q" "1" "-t" "dunlin-helm-test/$(POD_UID)" }}
{{- $ready := list "ready" "--wait=60" }}
{{- if .Values.tls.admin }}
{{- $url = replace "ws://" "wss://" $url }}
{{- $ready = append $ready "--admin-cafile=/etc/dunlin/tls/tls.crt" }}
{{- /* The certificate lacks the host names of the pods. With --insecure, its issuer is still verified. */}}
{{- $options = concat $options (list "--capath=/etc/dunlin/tls/" "--insecure") }}
{{- end }}
{{- $token := dict "name" (include "dunlin.admin" .) "key" "token" }}
{{- $steps := list }}
{{- range until (int .Values.replicas) }}
{{- $steps = append $steps (dict "name" (printf "ready-%d" .) "args" (append $ready (printf "--admin=%s" (printf $node .)))) }}
{{- end }}
{{- $expiry := list "-D" "publish" "message-expiry-interval" "3600" }}
{{- $steps = append $steps (dict "name" "publish" "password" $token "args" (concat (list "pub" (printf $url 0) "-r" "-m" "hello") $options $expiry)) }}
{{- range until (int .Values.replicas) }}
{{- $steps = append $steps (dict "name" (printf "receive-%d" .) "password" $token "args" (concat (list "sub" (printf $url .) "-C" "1" "-W" "30") $options)) }}
{{- end }}
{{- $steps = append $steps (dict "name" "clear" "password" $token "args" (concat (list "pub" (printf $url 0) "-r" "-n") $options)) }}
{{- /* Settings of the listener, such as the PROXY protocol, may prevent this login. */}}
{{- if and .Values.ports.mqtt (not (pick (.Values.listeners.mqtt | default dict) "proxy_protocol" "tls" "access")) }}
{{- $login := list "pub" (printf "--url=mqtt://%s.%s.svc:%d/dunlin-helm-test" $name .Release.Namespace (int .Values.ports.mqtt)) "-n" }}
{{- if include "dunlin.has-first-user" . }}
{{- $steps = append $steps (dict "name" "login" "args" (concat $login (list "-u" "dunlin")) "password" (dict "name" (printf "%s-first-user" $name) "key" "password")) }}
{{- else if .Values.access.anonymous }}
{{- $steps = append $steps (dict "name" "login" "args" $login) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  labels: {{ include "dunlin.job-labels" . }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- include "dunlin.job-spec" . | nindent 2 }}
  {{- if .Values.tls.admin }}
  {{- include "dunlin.trust-volumes" (include "dunlin.tls" .) | nindent 2 }}
  {{- end }}
  initContainers:
  {{- range $index, $step := $steps }}
  {{- if eq (add1 $index) (len $steps) }}
  containers:
  {{- end }}
    - name: {{ .name }}
      {{- include "dunlin.job-container" $ | nindent 6 }}
      args: {{ toJson .args }}
      {{- if $.Values.tls.admin }}
      volumeMounts: [{ name: tls, mountPath: /etc/dunlin/tls, readOnly: true }]
      {{- end }}
      env:
        - name: POD_UID
          valueFrom: { fieldRef: { fieldPath: metadata.uid } }
        {{- with .password }}
        - name: MQTT_PASSWORD
          valueFrom: { secretKeyRef: {{ toJson . }} }
        {{- end }}
  {{- end }}
