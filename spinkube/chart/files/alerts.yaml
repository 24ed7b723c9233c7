# Each alert has an entry in the runbook of docs/reference/observability.md.
groups:
  - name: kgents
    rules:
      - alert: KgentsAgentCallsFailing
        expr: >-
          max by (mesh_cluster, agent) (kgents_status_agent_calls_failing) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="AgentCallsFailing"}) == 1
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "Calls to {{ or $labels.agent `agents` }} fail" }
      # Only 1,000 agents have series. One further alert, without the label `agent`, stands for the others.
      - alert: KgentsAgentsFailed
        expr: >-
          max by (mesh_cluster, agent) (kgents_status_agent_state{state="failed"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="AgentsFailed"}) == 1
          or max by (mesh_cluster) (kgents_status_agents{health="failed"})
          > count by (mesh_cluster) (max by (mesh_cluster, agent) (kgents_status_agent_state{state="failed"}))
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "{{ with $labels.agent }}{{ . }} fails its probes{{ else }}Agents fail their probes{{ end }}" }
      - alert: KgentsAnomalies
        expr: max by (mesh_cluster) (kgents_status_alert{alert="Anomalies"}) == 1
        for: 0m
        labels: { severity: warning }
        annotations: { summary: "Unusual access in the last hour" }
      - alert: KgentsAuditFailing
        expr: max by (mesh_cluster) (kgents_status_alert{alert="AuditFailing"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "The audit log cannot be written, so calls are refused" }
      - alert: KgentsBudgetExceeded
        expr: max by (mesh_cluster) (kgents_status_alert{alert="BudgetExceeded"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "A budget is used up" }
      - alert: KgentsBudgetNearLimit
        expr: max by (mesh_cluster) (kgents_status_alert{alert="BudgetNearLimit"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "At least 80% of a budget is used; kgents budget list names it" }
      - alert: KgentsBudgetProjectedOver
        expr: max by (mesh_cluster) (kgents_status_alert{alert="BudgetProjectedOver"}) == 1
        for: 15m
        labels: { severity: info }
        annotations: { summary: "A budget will run out today" }
      - alert: KgentsClusterUnreachable
        expr: max by (mesh_cluster) (kgents_status_alert{alert="ClusterUnreachable"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "Another cluster is not live" }
      - alert: KgentsConfigurationDiffers
        expr: max by (mesh_cluster) (kgents_status_alert{alert="ConfigurationDiffers"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "A replica's mesh folder differs or is invalid; kgents status names it" }
      - alert: KgentsCredentialsExpiring
        expr: max by (mesh_cluster) (kgents_status_alert{alert="CredentialsExpiring"}) == 1
        for: 30m
        labels: { severity: warning }
        annotations: { summary: "An API key in use or a certificate is about to expire; kgents check names it" }
      - alert: KgentsDatabaseNotDurable
        expr: max by (mesh_cluster) (kgents_status_alert{alert="DatabaseNotDurable"}) == 1
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "The database can lose acknowledged calls" }
      - alert: KgentsDatabaseUnreachable
        expr: max by (mesh_cluster) (kgents_status_alert{alert="DatabaseUnreachable"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "The database does not answer, so calls are refused" }
      - alert: KgentsDecidersUnreachable
        expr: max by (mesh_cluster) (kgents_status_alert{alert="DecidersUnreachable"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "A remote decider is down; kgents status names it" }
      - alert: KgentsDiskFilling
        expr: max by (mesh_cluster) (kgents_status_alert{alert="DiskFilling"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "The data folder's disk is nearly full" }
      - alert: KgentsLoopDetected
        expr: max by (mesh_cluster) (kgents_status_alert{alert="LoopDetected"}) == 1
        for: 0m
        labels: { severity: warning }
        annotations: { summary: "A request reached a loop limit in the last hour; kgents status names it" }
      - alert: KgentsNoStandby
        expr: max by (mesh_cluster) (kgents_status_alert{alert="NoStandby"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "No replica can take over from the leader" }
      - alert: KgentsPoliciesInvalid
        expr: max by (mesh_cluster) (kgents_status_alert{alert="PoliciesInvalid"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "The latest policies are not in force" }
      - alert: KgentsProposalBacklog
        expr: max by (mesh_cluster) (kgents_status_alert{alert="ProposalBacklog"}) == 1
        for: 30m
        labels: { severity: info }
        annotations: { summary: "More than five proposals wait for review" }
      - alert: KgentsReflexesNotInForce
        expr: max by (mesh_cluster) (kgents_status_alert{alert="ReflexesNotInForce"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "A reflex lacks a permission or cannot run" }
      - alert: KgentsRetentionFailing
        expr: max by (mesh_cluster) (kgents_status_alert{alert="RetentionFailing"}) == 1
        for: 30m
        labels: { severity: warning }
        annotations: { summary: "Archiving or expiry of the audit trail fails" }
      - alert: KgentsSidecarNotJoined
        expr: max by (mesh_cluster) (kgents_status_alert{alert="SidecarNotJoined"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "A sidecar needs a new join token" }
      - alert: KgentsStatusStale
        expr: max by (mesh_cluster) (kgents_status_alert{alert="StatusStale"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "Rates are missing, since the audit trail is still being read" }
      - alert: KgentsDown
        expr: up{job="kgents"} == 0 or absent(up{job="kgents"})
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "The nucleus cannot be scraped" }
      - alert: KgentsNoLeader
        expr: sum without (instance, pod) (kgents_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "No replica of the nucleus is the leader" }
      - alert: KgentsSpansDropped
        expr: rate(kgents_spans_dropped_total[5m]) > 0
        for: 15m
        labels: { severity: info }
        annotations: { summary: "Spans do not reach the collector" }
