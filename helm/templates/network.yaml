{{- if .Values.networkPolicy }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "dunlin.name" . }}
  labels:
    {{- include "dunlin.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "dunlin.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        {{- range include "dunlin.ports" . | fromJsonArray }}
        - { port: {{ .name }}{{ if .quic }}, protocol: UDP{{ end }} }
        {{- end }}
    # Metrics and the HTTP API, which require a token, are available to all pods.
    - ports: [{ port: admin }]
      from: [{ namespaceSelector: {} }]
    {{- if ((.Values.ingress).dashboard).enabled }}
    # Ingress controllers may run in the network of their machine, or outside the Kubernetes cluster.
    - ports: [{ port: admin }]
      {{- with .Values.ingress.dashboard.from }}
      from: {{ toJson . }}
      {{- end }}
    {{- end }}
    # Connections between nodes. Failover instances use the ports 7983 to 7998.
    - ports: [{ port: peers, protocol: UDP }, { port: 7983, endPort: 7998, protocol: UDP }]
      from:
        - podSelector:
            matchLabels:
              {{- include "dunlin.selector" . | nindent 14 }}
{{- end }}
