rule_files: [../../spinkube/chart/files/alerts.yaml]
tests:
  - name: an alert fires after its delay, and ends with its cause
    interval: 1m
    input_series:
      - { series: 'kgents_status_alert{alert="AgentsFailed",mesh_cluster="eu"}', values: 1x10 0x5 }
      - { series: 'kgents_status_alert{alert="AgentsFailed",mesh_cluster="us"}', values: 0x15 }
    alert_rule_test:
      - { alertname: KgentsAgentsFailed, eval_time: 4m }
      - alertname: KgentsAgentsFailed
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, mesh_cluster: eu }
            exp_annotations:
              summary: Agents fail their probes
              description: &description >-
                An agent does not answer its health probes. The alert fires once for each such agent, and names it in
                the label `agent`. Only 1,000 agents have metrics, so one alert without that label stands for any
                others.
              action: &action >-
                Read why the probe failed. Then restart the agent, or correct its address.
              command: &command kgents agents show NAME
      - { alertname: KgentsAgentsFailed, eval_time: 12m }
  - name: the alerts about agents name them, and also fire for agents without series
    interval: 1m
    input_series:
      - { series: 'kgents_status_alert{alert="AgentsFailed",mesh_cluster="eu"}', values: 1x10 }
      - { series: 'kgents_status_agents{health="failed",mesh_cluster="eu"}', values: 1x10 }
      - { series: 'kgents_status_agent_state{agent="planner",state="failed",mesh_cluster="eu"}', values: 1x10 }
      - { series: 'kgents_status_agent_state{agent="files",state="paused",mesh_cluster="eu"}', values: 1x10 }
      - { series: 'kgents_status_alert{alert="AgentsFailed",mesh_cluster="us"}', values: 1x10 }
      - { series: 'kgents_status_agents{health="failed",mesh_cluster="us"}', values: 2x10 }
      - { series: 'kgents_status_agent_state{agent="clerk",state="failed",mesh_cluster="us"}', values: 1x10 }
      - { series: 'kgents_status_alert{alert="AgentCallsFailing",mesh_cluster="eu"}', values: 1x10 }
      - { series: 'kgents_status_agent_calls_failing{agent="calc",mesh_cluster="eu"}', values: 1x10 }
    alert_rule_test:
      - alertname: KgentsAgentsFailed
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, mesh_cluster: eu, agent: planner }
            exp_annotations: { summary: planner fails its probes, description: *description, action: *action, command: *command }
          - exp_labels: { severity: warning, mesh_cluster: us, agent: clerk }
            exp_annotations: { summary: clerk fails its probes, description: *description, action: *action, command: *command }
          - exp_labels: { severity: warning, mesh_cluster: us }
            exp_annotations: { summary: Agents fail their probes, description: *description, action: *action, command: *command }
      - alertname: KgentsAgentCallsFailing
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, mesh_cluster: eu, agent: calc }
            exp_annotations:
              summary: Calls to calc fail
              description: >-
                An agent keeps failing the calls or tasks of several callers, although it may pass its health probes.
                The label `agent` names it.
              action: >-
                Look at the agent's last failure and its audit event. Fix the agent, or pause it with `kgents agents
                pause NAME` so that questions go to another agent.
              command: kgents agents show NAME
  - name: an alert fires once for each subject, and ends for the one whose cause has gone
    interval: 1m
    input_series:
      - { series: 'kgents_status_alert{alert="BudgetExceeded",mesh_cluster="eu"}', values: 1x10 }
      - { series: 'kgents_status_alert_subject{alert="BudgetExceeded",subject="sales",mesh_cluster="eu"}', values: 1x10 }
      - { series: 'kgents_status_alert_subject{alert="BudgetExceeded",subject="ops",mesh_cluster="eu"}', values: 1x3 stale }
    promql_expr_test:
      - expr: count by (subject) (ALERTS{alertname="KgentsBudgetExceeded",alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{subject="ops"}', value: 1 }, { labels: '{subject="sales"}', value: 1 }]
      - expr: count by (subject) (ALERTS{alertname="KgentsBudgetExceeded",alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{subject="sales"}', value: 1 }]
  - name: every alert of the status fires
    interval: 1m
    input_series:
      - { series: 'kgents_status_alert{alert="AgentCallsFailing",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="AgentsFailed",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="Anomalies",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="AuditFailing",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="BudgetExceeded",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="BudgetNearLimit",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="BudgetProjectedOver",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="ClusterUnreachable",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="ConfigurationDiffers",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="CredentialsExpiring",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="DatabaseNotDurable",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="DatabaseUnreachable",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="DecidersUnreachable",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="DiskFilling",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="EncoderFailing",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="LoopDetected",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="NoStandby",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="PoliciesInvalid",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="ProposalBacklog",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="ReflexesNotInForce",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="RetentionFailing",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="SidecarNotJoined",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="StatusStale",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'kgents_status_alert{alert="UsageUnpriced",mesh_cluster="eu"}', values: 1x40 }
      - { series: 'up{job="kgents"}', values: 1x40 }
      - { series: kgents_spans_dropped_total, values: 0x40 }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 35m, exp_samples: [{ value: 24 }] }
  - name: a missing nucleus and lost spans fire
    interval: 1m
    input_series:
      - { series: kgents_spans_dropped_total, values: 0+5x30 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="KgentsDown"}', value: 1 }
          - { labels: '{alertname="KgentsSpansDropped"}', value: 1 }
  - name: a replica that drains beside another does not fire, unless it stays down
    interval: 1m
    input_series:
      - { series: 'up{job="kgents",namespace="mesh",instance="leader"}', values: 1x10 }
      - { series: 'up{job="kgents",namespace="mesh",instance="former"}', values: 1 0x9 }
      - { series: 'up{job="kgents",namespace="other",instance="alone"}', values: 1 0x9 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="KgentsDown",alertstate="firing"})
        eval_time: 4m
        exp_samples: [{ labels: '{instance="alone"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="KgentsDown",alertstate="firing"})
        eval_time: 7m
        exp_samples: [{ labels: '{instance="alone"}', value: 1 }, { labels: '{instance="former"}', value: 1 }]
  - name: a failover fires for two minutes, and a planned handover does not
    interval: 1m
    input_series:
      - { series: 'kgents_failover_timestamp_seconds{job="kgents",instance="a"}', values: 0x4 stale }
      - { series: 'kgents_failover_timestamp_seconds{job="kgents",instance="b"}', values: _x5 290x5 }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertname="KgentsLeaderFailed"})', eval_time: 1m }
      - expr: count(ALERTS{alertname="KgentsLeaderFailed",alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: "{}", value: 1 }]
      - { expr: 'count(ALERTS{alertname="KgentsLeaderFailed"})', eval_time: 7m }
  - name: a cluster that is cut off for two minutes fires
    interval: 1m
    input_series:
      - { series: 'kgents_status_alert{alert="ClusterUnreachable",mesh_cluster="eu"}', values: 0 1 1 0 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="KgentsClusterUnreachable",alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: replicas without a leader fire
    interval: 1m
    input_series:
      - { series: 'kgents_leader{job="kgents",instance="a",pod="a"}', values: 1x5 0x5 }
      - { series: 'kgents_leader{job="kgents",instance="b",pod="b"}', values: 0x11 }
    alert_rule_test:
      - { alertname: KgentsNoLeader, eval_time: 5m }
      - alertname: KgentsNoLeader
        eval_time: 9m
        exp_alerts:
          - exp_labels: { severity: critical, job: kgents }
            exp_annotations:
              summary: No replica of the nucleus is the leader
              description: >-
                Every replica that Prometheus can scrape is a standby, so the mesh has no leader.
              action: >-
                Read the replicas' logs, and check that they can reach the database.
              command: kubectl -n kgents logs -l app.kubernetes.io/component=nucleus --tail 100
