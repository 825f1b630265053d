# Alerts for a Prometheus that scrapes one broker or cluster as the job "dunlin". Add this file to its `rule_files`.
# templates/monitoring.yaml replaces the job with the pods of a release, and the number of targets with `replicas`.
groups:
  - name: dunlin
    rules:
      - alert: DunlinNodesMissing
        expr: (sum(up{job="dunlin"}) or vector(0)) < (count(up{job="dunlin"}) or vector(1))
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Nodes are missing, only {{ $value }} are reachable"
          description: >-
            The cluster keeps working while a majority of the nodes is up. Messages for sessions on the others are queued.
            Run `kubectl get pods` to see the cause.
      - alert: DunlinDiskFull
        expr: dunlin_short_of_storage{job="dunlin"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: >-
            The node rejects messages above QoS 0 until there is space. See "Enlarge disks" in the manual
            (operate/kubernetes-changes.md).
      - alert: DunlinDiskStalled
        expr: dunlin_disk_stalled{job="dunlin"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is stalled"
          description: >-
            Writes or syncs keep taking more than a second. Check the volume and its I/O limits. See "Slow disks" in the
            manual (operate/storage.md#slow-disks).
      - alert: DunlinFilesDamaged
        expr: dunlin_scrub_damaged_files{job="dunlin"} > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has damaged files that are not repaired"
          description: >-
            Start all nodes that are down, and run `dunlin store scrub`. See "Scrubbing" in the manual (operate/damage.md#scrubbing).
      - alert: DunlinDiskUnreliable
        expr: >-
          increase(dunlin_scrub_repaired_files_total{job="dunlin"}[1h]) > 0
          or increase(dunlin_backlog_repaired_files_total{job="dunlin"}[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has damaged files in the last hour"
          description: >-
            The files were repaired or replaced. Replace the disk if this happens again.
      - alert: DunlinMemoryFull
        expr: dunlin_short_of_memory{job="dunlin"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} exceeds limits.memory"
          description: >-
            The node drops the largest queues and refuses new sessions. Raise resources.limits.memory, or find clients with
            long queues: GET /api/v1/clients.
      - alert: DunlinMemoryShort
        expr: dunlin_memory_pressure{job="dunlin"} == 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is low on memory and refuses new sessions and retained topics"
          description: >-
            Clients with a session are not affected. Raise resources.limits.memory, or delete unused sessions and retained
            messages.
      - alert: DunlinMessagesDropped
        expr: >-
          increase(dunlin_messages_dropped_queue_full_total{job="dunlin"}[10m])
          + increase(dunlin_messages_dropped_memory_total{job="dunlin"}[10m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops messages for slow or offline clients"
          description: >-
            {{ $value | humanize }} messages in ten minutes. The log names the clients. limits.disk,
            limits.queued_messages and limits.queued_bytes set the maximum length of a queue.
      - alert: DunlinMessagesRefused
        expr: increase(dunlin_publishes_queue_full_total{job="dunlin"}[10m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses messages because a queue is full"
          description: >-
            {{ $value | humanize }} messages in ten minutes. `dunlin drops` names the queue or tenant, and how to free it.
      - alert: DunlinQueueSpaceLow
        expr: >-
          dunlin_backlog_bytes{job="dunlin"} / dunlin_backlog_limit_bytes{job="dunlin"} > 0.75
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Queues on {{ $labels.instance }} use {{ $value | humanizePercentage }} of their disk space"
          description: >-
            The largest queue is full from 95 % of limits.disk, and the dashboard names it. Enlarge the volume, repair the
            consumer, or purge the queue.
      - alert: DunlinClientsRefused
        expr: >-
          increase(dunlin_connections_over_limit_total{job="dunlin"}[10m])
          + increase(dunlin_sessions_over_limit_total{job="dunlin"}[10m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has reached a limit and refuses clients"
          description: >-
            limits.connections and limits.sessions depend on resources.limits.memory. Raise it, or add nodes.
      - alert: DunlinLoginsFail
        expr: >-
          sum(increase(dunlin_authentications_denied_total{job="dunlin"}[10m]))
          > 20 + sum(increase(dunlin_connections_opened_total{job="dunlin"}[10m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "More logins fail than succeed"
          description: >-
            {{ $value | humanize }} failures in ten minutes. Clients may have outdated passwords, or an attacker guesses
            passwords. The log contains user names and addresses.
      - alert: DunlinDiskSlow
        expr: increase(dunlin_disk_waits_total{job="dunlin"}[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Clients of {{ $labels.instance }} wait for its disk"
          description: >-
            Acknowledgements are delayed until the data is on disk. Use a faster storage.class.
      - alert: DunlinRestarts
        expr: resets(dunlin_uptime_seconds{job="dunlin"}[1h]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in an hour"
          description: "Run `kubectl logs --previous {{ $labels.instance }}` to see the cause."
      - alert: DunlinVersionsDiffer
        expr: count(count by (version) (dunlin_build_info{job="dunlin"})) > 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The nodes run different versions"
          description: "An update may be stuck. Run `kubectl rollout status` to see its progress."
      - alert: DunlinDeliverySlow
        expr: >-
          histogram_quantile(0.99, sum by (instance, le) (rate(dunlin_delivery_seconds_bucket{job="dunlin"}[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} delivers messages slowly"
          description: >-
            The 99th percentile is {{ $value | humanizeDuration }}. The CPU may be overloaded, or subscribers may read slowly.
            GET /api/v1/overview lists slow clients.
      - alert: DunlinLimitNear
        expr: dunlin_limit_used_ratio{limit!="memory",job="dunlin"} > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is near limits.{{ $labels.limit }}"
          description: >-
            {{ $value | humanizePercentage }} are in use. New clients, sessions or retained messages are refused at the limit.
      - alert: DunlinCertificateEnds
        expr: >-
          {__name__=~"dunlin_(cluster_)?certificate_expiry_timestamp_seconds",job="dunlin"} - time() < 7 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            {{ with $labels.listener }}Replace the certificate of listener {{ . }}. The broker loads it without
            a restart.{{ else }}Nodes renew their own certificates. See the log for the error.{{ end }}
      - alert: DunlinNoLeader
        expr: dunlin_cluster_has_leader{job="dunlin"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no cluster leader"
          description: >-
            A node accepts no clients while it can't reach a majority of the voters. It recovers automatically. Check
            connections between the nodes on UDP port 7883.
      - alert: DunlinMemberMissing
        expr: max(dunlin_cluster_members{state="down",job="dunlin"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} members of the cluster are down"
          description: >-
            `dunlin cluster status` lists them. Other nodes queue messages for their sessions. Remove nodes that are lost
            permanently with `dunlin cluster remove`.
      - alert: DunlinSecondCopyMissing
        expr: dunlin_cluster_copies{job="dunlin"} == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The data of {{ $labels.instance }} has no replica"
          description: >-
            Acknowledgements wait, or with fewer than three nodes, sessions are lost if this disk fails. The log contains the
            node that failed to replicate, and the error. If you set `cluster.copies = 1`, disable this alert.
      - alert: DunlinMessagesWaitForNode
        expr: dunlin_cluster_queue_age_seconds{job="dunlin"} > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has queued messages for {{ $labels.node }} for {{ $value | humanizeDuration }}"
          description: >-
            These messages are for persistent sessions on an unreachable node. New ones are dropped at limits.queued_messages.
      - alert: DunlinConfigurationRejected
        expr: dunlin_configuration_rejected{job="dunlin"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has rejected its configuration"
          description: >-
            The node keeps its previous configuration, but nodes with a new disk cannot start. `dunlin cluster status`
            shows the error. Correct the values, or run `helm rollback`.
      - alert: DunlinConfigurationFallback
        expr: dunlin_config_fallback{job="dunlin"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has started with its last accepted configuration"
          description: >-
            The current configuration is invalid, so none of its changes apply. `dunlin cluster status` shows the error.
            Correct the values, or run `helm rollback`.
      - alert: DunlinVotersLost
        expr: max(dunlin_cluster_troubles{kind="voters",job="dunlin"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} voters are unreachable"
          description: >-
            The cluster tolerates fewer failures, and refuses clients without a majority of its voters.
            `dunlin cluster status` names them.
      - alert: DunlinSessionsUnavailable
        expr: max(dunlin_cluster_troubles{kind="sessions",job="dunlin"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Persistent sessions are unavailable, because neither their node nor a replica is reachable"
          description: >-
            Their clients are refused. `dunlin cluster status` names the nodes to start.
      - alert: DunlinNoMemoryForFailover
        expr: max(dunlin_cluster_troubles{kind="memory",job="dunlin"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} nodes lack the memory to take over the sessions whose replicas they keep"
          description: >-
            After a failure, these nodes would refuse new sessions. `dunlin cluster status` names them and the memory that
            they need. Raise the memory of the pods, or add nodes.
      - alert: DunlinReplicaOnSameMachine
        expr: max(dunlin_cluster_troubles{kind="machine",job="dunlin"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} nodes have their replica on their own machine"
          description: >-
            Their sessions are lost with this machine. Check `kubectl get pods -o wide`, and delete one of the pods so
            that it starts on another machine. Disable this alert if Kubernetes has only one machine.
      # Only the node with the messages exports the metrics of a queue or stream. Alerts leave out the pod, so that they
      # continue after a failover.
      - alert: DunlinQueueFull
        expr: max by (queue) (dunlin_queue_full{job="dunlin"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The queue {{ $labels.queue }} is full"
          description: >-
            It refuses new messages or drops messages, as its when_full says. Add workers, delete dead letters, or raise
            its max_bytes or limits.disk.
      - alert: DunlinQueueDeadLetters
        expr: max by (queue) (dunlin_queue_dead_letters{job="dunlin"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The queue {{ $labels.queue }} has {{ $value }} dead letters"
          description: >-
            Workers failed to process these messages max_deliveries times. The dashboard shows the reasons. Repair the
            cause, then send the dead letters again or delete them.
      - alert: DunlinQueueWithoutWorkers
        expr: >-
          max by (queue) (dunlin_queue_oldest_message_age_seconds{job="dunlin"}) > 600
          and max by (queue) (dunlin_queue_workers{job="dunlin"}) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The queue {{ $labels.queue }} has no workers, and messages have waited for {{ $value | humanizeDuration }}"
          description: >-
            Start the workers, and check that they may subscribe to the queue. Messages are kept until the queue is full
            or they reach its max_age.
      - alert: DunlinQueueBlocked
        expr: max by (queue) (dunlin_queue_blocked{job="dunlin"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The queue {{ $labels.queue }} is blocked although workers are idle"
          description: >-
            Too many older messages wait for their key, for a retry or for a worker with a matching filter. The dashboard
            shows the workers with their filters and overdue messages.
      - alert: DunlinStreamReadersLoseMessages
        expr: sum by (stream) (increase(dunlin_stream_skipped_total{job="dunlin"}[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Readers of the stream {{ $labels.stream }} have missed messages"
          description: >-
            {{ $value | humanize }} messages in ten minutes were deleted or damaged before a reader got to them. Raise the
            stream's max_age and max_bytes, or speed up the readers. The dashboard shows the lag of each.
      # The metrics of bridges include webhooks and connectors.
      - alert: DunlinBridgeFailing
        expr: max by (bridge) (dunlin_bridge_failing{job="dunlin"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The bridge, webhook or connector {{ $labels.bridge }} is failing"
          description: "The broker keeps retrying. `dunlin bridges` shows the error and the queue."
      - alert: DunlinBridgeLagging
        expr: max by (bridge) (dunlin_bridge_queue_age_seconds{job="dunlin"}) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Messages have waited for {{ $labels.bridge }} for {{ $value | humanizeDuration }}"
          description: "The remote system is down or too slow. `dunlin bridges` shows when the queue will be full."
      - alert: DunlinBridgeLosesMessages
        expr: >-
          sum by (bridge) (increase(dunlin_bridge_queue_dropped_total{job="dunlin"}[10m])) > 0
          or sum by (bridge) (increase(dunlin_bridge_skipped_total{job="dunlin"}[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "The bridge, webhook or connector {{ $labels.bridge }} drops or skips messages"
          description: "Its queue is full, or their destination rejects them. `dunlin bridges` shows the cause and the dead letters."
      - alert: DunlinPluginPaused
        # The gauge is 0 between two pauses.
        expr: max by (plugin) (max_over_time(dunlin_plugin_breaker_open{job="dunlin"}[2m])) == 1
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "The plugin {{ $labels.plugin }} is paused after repeated faults"
          description: "By default, the requests that it decides are refused. The log contains the errors."
      - alert: DunlinPluginFaults
        expr: sum by (plugin) (increase(dunlin_plugin_faults_total{job="dunlin"}[5m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Calls of the plugin {{ $labels.plugin }} keep failing"
          description: "{{ $value | humanize }} faults in five minutes. The log contains the errors."
      - alert: DunlinTenantStorageLow
        expr: >-
          (sum by (tenant) (dunlin_tenant_queued_bytes{job="dunlin"}) + max by (tenant) (dunlin_tenant_retained_bytes{job="dunlin"}))
          / max by (tenant) (dunlin_tenant_max_stored_bytes{job="dunlin"}) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of max_stored_bytes"
          description: >-
            At the quota, its retained messages and those above QoS 0 are refused. Purge long queues, or raise the quota.
      - alert: DunlinTenantRefused
        expr: >-
          sum by (tenant) (increase(dunlin_tenant_messages_refused_total{job="dunlin"}[10m])) > 0
          or sum by (tenant) (increase(dunlin_tenant_connections_refused_total{job="dunlin"}[10m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A quota refuses messages or clients of the tenant {{ $labels.tenant }}"
          description: "The page Tenants of the dashboard shows its quotas and their use."
      - alert: DunlinScrubFailing
        expr: dunlin_alarms_active{kind="scrub_failing",job="dunlin"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot check or repair its files"
          description: "Damage may go unnoticed. `dunlin alarms` shows the error."
      - alert: DunlinNodesDiffer
        expr: max(dunlin_cluster_troubles{kind="files",job="dunlin"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The nodes have different settings or files"
          description: "A client's access may depend on its node. `dunlin cluster status` names the differences."
      - alert: DunlinSettingsFailed
        expr: dunlin_alarms_active{kind="settings_failed",job="dunlin"} > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot apply the managed settings"
          description: "`dunlin alarms` shows the error. Correct it, or run `dunlin config rollback`."
      - alert: DunlinAuditTrailFailing
        expr: increase(dunlin_audit_write_failures_total{job="dunlin"}[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit trail"
          description: "New entries wait in memory, and may be lost. The log contains the error."
      - alert: DunlinBackupFailed
        expr: increase(dunlin_backup_failures_total{job="dunlin"}[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A scheduled backup has failed on {{ $labels.instance }}"
          description: "The backup is retried, also on other nodes. The log contains the error."
      - alert: DunlinBackupOverdue
        expr: max(dunlin_backup_overdue_seconds{job="dunlin"}) > 7200
        labels: { severity: critical }
        annotations:
          summary: "A backup has been due for {{ $value | humanizeDuration }}"
          description: "No node has completed it. `dunlin alarms` shows the errors."
