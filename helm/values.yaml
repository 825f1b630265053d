# Common values come first, the others below the line. The manual explains them: operate/kubernetes.md.

replicas: 3 # number of nodes: 1, or at least 3 to tolerate the failure of a node
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 1Gi } # determines the limits of the broker
storage:
  size: 10Gi # per node; determines limits.disk, the space for queues and streams
  class: "" # storage class; empty for the default of the cluster

access:
  users: {} # passwords or hashes by user name; if empty, the user dunlin is created with a random password
  firstUser: true # false removes the generated user dunlin, which otherwise remains when you add others
  acl: "" # text of an ACL file; without it, clients may publish and subscribe to all topics
  anonymous: false # true accepts clients without a user name

tls:
  secret: "" # Secret with tls.crt and tls.key; opens the ports with TLS
  issuer: "" # alternatively, a ClusterIssuer of cert-manager that creates the certificate
  hosts: [] # host names for the certificate from the issuer
  admin: false # true serves dashboard, API, metrics and probes over HTTPS, with the same certificate

external: # load balancer for clients outside the Kubernetes cluster
  enabled: false
  ports: [mqtts, wss]
  annotations: {}
  allowFrom: [] # allowed networks, such as 192.0.2.0/24; all if empty

monitoring: # objects for the Prometheus operator and the Grafana sidecar
  podMonitor: false
  rules: false
  dashboard: false
  labels: {}
  disabledRules: [] # names of alerts and kinds of alarms to leave out, such as DunlinRestarts or cluster_machine

backup: # scheduled backups of the whole cluster; see operate/backup.md
  interval: "" # such as 1d; none if empty
  keep: null # number of backups that a node keeps; 7 by default
  existingClaim: "" # volume claim that all nodes can mount (ReadWriteMany); if empty, backups stay on the nodes' disks

# Changes of these lists apply without a restart. Entries have the keys of [[queues]] and [[streams]] in dunlin.toml.
queues: [] # work queues, such as [{ name: jobs, topics: ["jobs/#"], max_bytes: 1 GiB }]
streams: [] # stored history, such as [{ name: history, topics: ["sensors/#"], max_age: 7d }]

# Your own plugins, as images from `dunlin plugin package`. Each needs an entry with its name in config.plugins or
# config.connectors, without `path`. See operate/kubernetes-settings.md#plugins.
pluginImages: {} # such as { auth: "registry.example/auth@sha256:DIGEST" }

config: {} # keys from `dunlin config reference`, such as { limits: { packet_size: 256 KiB } }

# ------------------------------------------------------------------------------------------------

image:
  repository: dunlin
  tag: "" # defaults to the appVersion of the chart
  pullPolicy: IfNotPresent

ports: # ports of the service; 0 disables a port; mqtts, wss and quic require tls
  mqtt: 1883
  ws: 8080
  mqtts: 8883
  wss: 8443
  quic: 0 # UDP; usually 14567
listeners: {} # additional settings for the listener of a port, such as { mqtts: { proxy_protocol: true } }

tlsClientCertificates: "" # "optional" or "required": request client certificates signed by ca.crt in the TLS Secret

secrets: # names of existing Secrets that replace the generated ones; required for tools like Argo CD
  cluster: "" # key `secret`: at least 32 random characters
  admin: "" # keys `token` (full access) and `read` (read-only access): at least 16 characters each
  metrics: "" # key `token`, for Prometheus; if missing, Prometheus uses the key `read` of `admin`
  users: "" # key `users`: a password file from `dunlin passwd`

files: {} # volumes to mount at /etc/dunlin/NAME, such as { keys: { secret: { secretName: jwt-keys } } }

scaleDown:
  loseSessions: 0 # if equal to `replicas`, nodes are removed even if sessions get lost

drainSeconds: 30 # time in which a stopping node redirects its clients and prepares the handover of its sessions
networkPolicy: true # restricts the port for connections between nodes to the nodes
preStopSeconds: auto # time for load balancers to notice that a node stops; auto is 30 with external.enabled, or else 5
podAntiAffinityPreset: hard # each node needs its own machine; soft lets nodes share one, as for a test
pod: {} # affinity, annotations, imagePullSecrets, labels, nodeSelector, priorityClassName, tolerations, ...

persistence:
  enabled: true # false stores data in an emptyDir of storage.size, which is lost with the pod

configCheck: # runs `dunlin check` before each installation and upgrade
  enabled: true
  podAnnotations: {}
  allowRestart: "" # lets one change restart the pods while a node is down; the error of the check names the value

# More keys of `external`, with their defaults:
#   type: LoadBalancer # or NodePort
#   loadBalancerClass: ""
#   loadBalancerIP: ""
#   externalTrafficPolicy: Local # or Cluster, which hides the addresses of clients
#   servicePorts: {} # port numbers that differ from `ports`, such as { wss: 443 }
#   nodePorts: {} # such as { mqtts: 30883 }; Kubernetes chooses the others
#   labels: {}

ingress:
  dashboard: # dashboard and HTTP API, which require a token
    enabled: false
    className: ""
    annotations: {}
    hosts: [] # such as [dunlin.example.org]
    tls: [] # as in an Ingress, such as [{ secretName: dunlin-web, hosts: [dunlin.example.org] }]
    from: [] # sources outside of pods that the NetworkPolicy admits, such as [{ ipBlock: { cidr: 10.0.0.0/16 } }]; all if empty
  websocket: # MQTT over WebSocket, to the port ws
    enabled: false
    className: ""
    annotations: {}
    hosts: []
    tls: []
    path: /mqtt # one of listeners.ws.websocket.paths, by default /, /mqtt or /ws

openshift: false # true leaves out user and group IDs, so that OpenShift can assign them
podSecurityContext: {} # overrides fields of the default: user and group 65532, seccomp profile RuntimeDefault
securityContext: {} # overrides fields of the default for containers: no capabilities, read-only root file system

fullnameOverride: "" # name of the objects instead of RELEASE-dunlin; cannot be changed later
commonLabels: {} # labels for all objects and pods

env: [] # as in a container, such as [{ name: API_KEY, valueFrom: { secretKeyRef: { name: app, key: key } } }]
envFrom: [] # such as [{ secretRef: { name: app } }]
initContainers: [] # containers that run before the broker
sidecars: [] # containers that run next to the broker
extraVolumes: [] # volumes for initContainers and sidecars; use `files` for the broker
extraManifests: [] # additional objects, as YAML or text; may contain templates
