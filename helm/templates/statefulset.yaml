{{- $name := include "dunlin.name" . }}
{{- $secrets := .Values.secrets }}
{{- $admin := $secrets.admin | default (printf "%s-admin" $name) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "dunlin.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # Starts all pods at once, because nodes need each other to become ready. Updates still restart one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  selector:
    matchLabels:
      {{- include "dunlin.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "dunlin.selector" . | nindent 8 }}
        {{- with .Values.pod.labels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/static-config: {{ include "dunlin.static" . | sha256sum }}
        {{- with .Values.pod.annotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Time for preStop, for the drain, and for the handover of sessions and the last write to disk.
      terminationGracePeriodSeconds: {{ add 5 .Values.drainSeconds 20 }}
      securityContext:
        {{- include "dunlin.nobody" . | nindent 8 }}
      {{- $spread := dict "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" (dict "matchLabels" (include "dunlin.selector" . | fromYaml)) }}
      {{- $zones := merge (dict "topologyKey" "topology.kubernetes.io/zone") $spread }}
      {{- $hosts := merge (dict "topologyKey" "kubernetes.io/hostname") $spread }}
      {{- $defaults := dict "topologySpreadConstraints" (list $zones $hosts) }}
      {{- omit (merge (deepCopy .Values.pod) $defaults) "labels" "annotations" | toYaml | nindent 6 }}
      containers:
        - name: dunlin
          image: {{ include "dunlin.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve]
          env:
            # Set as a variable, so that commands in the pod use the same configuration.
            - { name: DUNLIN_CONFIG, value: /etc/dunlin/config/dunlin.toml }
            - name: DUNLIN__CLUSTER__NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: DUNLIN__CLUSTER__ADVERTISE
              value: $(DUNLIN__CLUSTER__NAME).{{ $name }}-peers.{{ .Release.Namespace }}.svc:7883
            # Lets a node join again if its pod was created after the node had been removed from the cluster.
            - name: DUNLIN__CLUSTER__INSTANCE
              valueFrom: { fieldRef: { fieldPath: metadata.uid } }
            # Empty before Kubernetes 1.35.
            - name: DUNLIN__CLUSTER__ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - name: DUNLIN__CLUSTER__SECRET
              valueFrom: { secretKeyRef: { name: {{ $secrets.cluster | default (printf "%s-cluster" $name) }}, key: secret } }
            - name: DUNLIN__ADMIN__TOKEN
              valueFrom: { secretKeyRef: { name: {{ $admin }}, key: token } }
            {{- $next := dig "admin" "tokens" list .Values.config | len }}
            - { name: DUNLIN__ADMIN__TOKENS__{{ $next }}__NAME, value: prometheus }
            - name: DUNLIN__ADMIN__TOKENS__{{ $next }}__TOKEN
              valueFrom: { secretKeyRef: { name: {{ $admin }}, key: read } }
            {{- with include "dunlin.metrics" . }}
            - { name: DUNLIN__ADMIN__TOKENS__{{ add1 $next }}__NAME, value: prometheus-metrics }
            - { name: DUNLIN__ADMIN__TOKENS__{{ add1 $next }}__ROLE, value: metrics }
            - name: DUNLIN__ADMIN__TOKENS__{{ add1 $next }}__TOKEN
              valueFrom: { secretKeyRef: { name: {{ . }}, key: token } }
            {{- end }}
          ports:
            {{- range include "dunlin.ports" . | fromJsonArray }}
            - { name: {{ .name }}, containerPort: {{ .pod }} }
            {{- end }}
            - { name: admin, containerPort: 9883 }
            - { name: peers, containerPort: 7883, protocol: UDP }
          # Allows an hour, because loading a large store takes minutes and a new cluster waits for all seed nodes.
          startupProbe:
            httpGet: { path: /startupz, port: admin }
            periodSeconds: 2
            failureThreshold: 1800
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # Lets the service stop routing new clients to this node before its listeners close.
            preStop: { sleep: { seconds: 5 } }
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "dunlin.confined" . | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/dunlin/config, readOnly: true }
            - { name: users, mountPath: /etc/dunlin/users, readOnly: true }
            {{- if include "dunlin.tls" . }}
            - { name: tls, mountPath: /etc/dunlin/tls, readOnly: true }
            {{- end }}
            {{- range $file, $_ := .Values.files }}
            - { name: files-{{ $file }}, mountPath: /etc/dunlin/{{ $file }}, readOnly: true }
            {{- end }}
      # Mounts whole directories, because Kubernetes does not update single files in running pods.
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        - name: users
          {{- if $secrets.users }}
          secret: { secretName: {{ $secrets.users }}, items: [{ key: users, path: users }] }
          {{- else }}
          # The last existing source provides the file, so access.users can be added and removed without a restart.
          projected:
            sources:
              - secret: { name: {{ $name }}-first-user, optional: true, items: [{ key: users, path: users }] }
              - secret: { name: {{ $name }}-users, optional: true }
          {{- end }}
        {{- with include "dunlin.tls" . }}
        - name: tls
          secret: { secretName: {{ . }} }
        {{- end }}
        {{- range $file, $source := .Values.files }}
        - name: files-{{ $file }}
          {{- toYaml $source | nindent 10 }}
        {{- end }}
  # Without labels, because volume claim templates cannot be changed.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.storage.size | quote }} } }
