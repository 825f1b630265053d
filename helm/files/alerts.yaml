# Alerts for Prometheus 2.42 or later, which scrapes one broker or cluster as the job "dunlin", every 15 s. Add this file to its `rule_files`.
# templates/monitoring.yaml replaces the job with the pods of a release. Releases turn each `runbook_url` into a full address.
groups:
  - name: dunlin
    interval: 5s
    rules:
      # The broker decides what is wrong, how urgent it is, and which alarms are only consequences. Several nodes can have the
      # same alarm, with different texts during an upgrade.
      - alert: DunlinAlarm
        expr: >-
          topk by (namespace, job, kind, subject) (1,
          max by (namespace, job, kind, subject, severity, summary, remedy) (dunlin_alarm{job="dunlin"}))
        # Longer than one scrape, so that a consequence doesn't fire if it is noticed before its cause.
        for: 20s
        # One failed scrape must not resolve the alert.
        keep_firing_for: 30s
        # Empty values remove these labels.
        labels: { summary: "", remedy: "" }
        annotations:
          summary: "{{ $labels.summary }}{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: "{{ $labels.remedy }}"
          runbook_url: "broker/docs/reference/alarms.md#{{ $labels.kind }}"
      # A starting node answers scrapes, but has no uptime and no alarms yet.
      - alert: DunlinDown
        expr: >-
          (count by (namespace, job) (up{job="dunlin"}) or on () absent(up{job="dunlin"}))
          unless on () dunlin_uptime_seconds{job="dunlin"}
        for: 40s
        labels: { severity: critical }
        annotations:
          summary: "No node of the broker answers and has started"
          description: "Start the nodes, and read their logs. If they are running, check the address and the token of the scrape."
          runbook_url: "broker/docs/operate/monitoring.md#alerts"
      # The name that a silent target had last tells whether a link or an alarm of another node is about it. A restarted node
      # has links before it answers, so it gets the 5 minutes of a planned stop.
      - alert: DunlinNodeSilent
        expr: >-
          up{job="dunlin"} == 0 and on (instance) (
          label_replace(last_over_time(dunlin_node_info{failover_for="",job="dunlin"}[1d]), "subject", "$1", "node", "(.*)")
          and on (node) dunlin_cluster_link_up{job="dunlin"} == 1
          unless on (node) min_over_time(dunlin_cluster_link_up{job="dunlin"}[5m]) == 0
          unless on (subject) dunlin_alarm{kind=~"node_unreachable|cluster_sessions",job="dunlin"})
        for: 40s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} doesn't answer, although other nodes have links to it"
          description: "Its alarms are missing. If `/livez` fails too, restart the node. Otherwise, check the address and the token of the scrape."
          runbook_url: "broker/docs/operate/monitoring.md#alerts"
      - alert: DunlinScrapeFails
        expr: >-
          up{job="dunlin"} unless on (instance) dunlin_uptime_seconds{job="dunlin"}
          unless on (instance) (
          label_replace(last_over_time(dunlin_node_info{failover_for="",job="dunlin"}[1d]), "subject", "$1", "node", "(.*)")
          and on (subject) dunlin_alarm{kind=~"node_unreachable|cluster_sessions",job="dunlin"})
          unless on (instance) ALERTS{alertname="DunlinNodeSilent",alertstate="firing",job="dunlin"}
          unless on () dunlin_alarm{kind="majority_lost",job="dunlin"}
          and on () dunlin_uptime_seconds{job="dunlin"}
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} doesn't answer or is still starting"
          description: "Its alarms are missing. Read the log of the node, and check the address and the token of the scrape."
          runbook_url: "broker/docs/operate/monitoring.md#alerts"
      - alert: DunlinRestarts
        expr: resets(dunlin_uptime_seconds{failover_for="",job="dunlin"}[1h]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in an hour"
          description: "The log of its previous run has the cause. If it ends without one, check whether the system ran out of memory."
          runbook_url: "broker/docs/operate/monitoring.md#alerts"
