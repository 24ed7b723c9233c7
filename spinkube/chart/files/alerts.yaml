# docs/reference/alerts.md is generated from these rules and their annotations.
# A rule with the label `subject` fires once for each subject, or once without that label if the mesh names none.
groups:
  - name: kgents
    rules:
      - alert: KgentsAgentCallsFailing
        expr: >-
          max by (mesh_cluster, agent) (kgents_status_agent_calls_failing) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="AgentCallsFailing"}) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Calls to {{ or $labels.agent `agents` }} fail"
          description: >-
            An agent keeps failing the calls or tasks of several callers, although it may pass its health probes. The
            label `agent` names it.
          action: >-
            Look at the agent's last failure and its audit event. Fix the agent, or pause it with `kgents agents pause
            NAME` so that questions go to another agent.
          command: kgents agents show NAME
      # Only 1,000 agents have series. One further alert, without the label `agent`, stands for the others.
      - alert: KgentsAgentsFailed
        expr: >-
          max by (mesh_cluster, agent) (kgents_status_agent_state{state="failed"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="AgentsFailed"}) == 1
          or max by (mesh_cluster) (kgents_status_agents{health="failed"})
          > count by (mesh_cluster) (max by (mesh_cluster, agent) (kgents_status_agent_state{state="failed"}))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.agent }}{{ . }} fails its probes{{ else }}Agents fail their probes{{ end }}"
          description: >-
            An agent does not answer its health probes. The alert fires once for each such agent, and names it in the
            label `agent`. Only 1,000 agents have metrics, so one alert without that label stands for any others.
          action: >-
            Read why the probe failed. Then restart the agent, or correct its address.
          command: kgents agents show NAME
      - alert: KgentsAnomalies
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="Anomalies"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="Anomalies"}) == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "Unusual access or a tool change in the last hour{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            In the last hour, the audit log showed unusual access, such as a burst of denials, or an MCP server changed
            the definition of a tool.
          action: >-
            The status names the caller or tool. Allowing a blocked caller, deciding on a pinned tool, or removing the key,
            user or agent ends the alert. For the caller `unknown`, it ends two minutes after the last such request.
          command: kgents status
      - alert: KgentsAuditFailing
        expr: max by (mesh_cluster) (kgents_status_alert{alert="AuditFailing"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The audit log cannot be written, so calls are refused"
          description: >-
            The mesh cannot write its audit log, so it refuses all calls. That includes the requests of `kgents status`
            and the web console.
          action: >-
            Free space on the data folder's disk. If someone moved the folder `audit/` out of the data folder, put it
            back. With PostgreSQL, check the database.
          command: kgents check
      - alert: KgentsBudgetExceeded
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="BudgetExceeded"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="BudgetExceeded"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A budget is used up{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            A budget has used up its tokens or its money. This includes each user's default budget, and budgets that
            only warn.
          action: >-
            See who spent most with `kgents budget show ACCOUNT`. Raise the budget, or stop that
            caller.
          command: kgents budget list
      - alert: KgentsBudgetNearLimit
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="BudgetNearLimit"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="BudgetNearLimit"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "At least 80% of a budget is used{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            A budget has used at least 80 % of its tokens or its money, and has some left. This includes each user's
            default budget, and budgets that only warn.
          action: >-
            See who spent most with `kgents budget show ACCOUNT`. Raise the budget, or stop that
            caller.
          command: kgents budget list
      - alert: KgentsBudgetProjectedOver
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="BudgetProjectedOver"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="BudgetProjectedOver"}) == 1
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "A budget will run out today{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            At the current rate of spending, a budget will run out of tokens today.
          action: >-
            See who spends most with `kgents budget show ACCOUNT`. Raise the budget, or stop that
            caller.
          command: kgents budget list
      - alert: KgentsClusterUnreachable
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="ClusterUnreachable"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="ClusterUnreachable"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Another cluster is not live{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            Another cluster of the federation does not answer.
          action: >-
            See which cluster it is, and when it last answered. Check that its mesh is running, and that this cluster
            can reach its federation address.
          command: kgents federation status
      - alert: KgentsConfigurationDiffers
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="ConfigurationDiffers"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="ConfigurationDiffers"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A replica's mesh folder differs or is invalid{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            A replica's mesh folder is invalid, or differs from the configuration that is stored in the database.
          action: >-
            Finish rolling out your change to all replicas, or copy the stored files
            into the replica's folder.
          command: kgents status
      - alert: KgentsCredentialsExpiring
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="CredentialsExpiring"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="CredentialsExpiring"}) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "An API key in use or a certificate is about to expire{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            An API key that is in use, or a certificate, expires soon.
          action: >-
            Replace the key or the certificate file. Then revoke a replaced key with `kgents keys revoke
            ID`, which ends the alert.
          command: kgents check
      - alert: KgentsDatabaseNotDurable
        expr: max by (mesh_cluster) (kgents_status_alert{alert="DatabaseNotDurable"}) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The database can lose acknowledged calls"
          description: >-
            PostgreSQL has no synchronous standby, or has `fsync` turned off. A database failure can then lose the
            records of calls that the mesh has already answered.
          action: >-
            Add a synchronous standby, and turn `fsync` on. If a managed service replicates the database's storage,
            silence this alert.
          command: kgents check
      - alert: KgentsDatabaseUnreachable
        expr: max by (mesh_cluster) (kgents_status_alert{alert="DatabaseUnreachable"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The database does not answer, so calls are refused"
          description: >-
            PostgreSQL has not answered for 10 seconds, so the mesh refuses calls.
          action: >-
            Read the cause in the mesh's log. Check that the database is running, and that the mesh can reach it.
          command: kubectl -n kgents logs -l app.kubernetes.io/component=nucleus --tail 100
      - alert: KgentsDecidersUnreachable
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="DecidersUnreachable"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="DecidersUnreachable"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A decider is down{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            A decider (a component that makes routing, policy or other decisions) is remote and does not answer,
            or is a replacement that fails.
          action: >-
            The status names the decider and the cause. Restart the decider's application, or correct its entry under
            `deciders` in mesh.yaml.
          command: kgents status
      - alert: KgentsDiskFilling
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="DiskFilling"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="DiskFilling"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The data folder's disk is nearly full{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            The data folder's disk has less than 15 % and less than 10 GiB free. If you set `audit.capacity`, the same
            thresholds apply to that figure. When the disk is full, the mesh refuses calls.
          action: >-
            Free or add disk space, or shorten `audit.retention` in mesh.yaml and restart the mesh.
          command: kgents check
      - alert: KgentsEncoderFailing
        expr: max by (mesh_cluster) (kgents_status_alert{alert="EncoderFailing"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Questions are routed by keywords only"
          description: >-
            The embeddings endpoint fails, or the sentence encoder's file was overwritten. The mesh routes
            questions by keywords only, which is less accurate.
          action: >-
            Repair the endpoint, or run `kgents encoder install`. The alert ends once the encoder has embedded another
            question.
          command: kgents check
      - alert: KgentsLoopDetected
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="LoopDetected"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="LoopDetected"}) == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "A request reached a loop limit in the last hour{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            In the last hour, agents called each other so deeply or so often for one request that the mesh refused
            further calls.
          action: >-
            The status names the audit event of the latest loop, and `kgents audit tree EVENT` shows its calls. Today's
            compliance report lists all loops. Fix the agents, or raise the limit under `delegation` in mesh.yaml.
          command: kgents status
      - alert: KgentsNoStandby
        expr: max by (mesh_cluster) (kgents_status_alert{alert="NoStandby"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "No replica can take over from the leader"
          description: >-
            The mesh keeps its state in PostgreSQL, but no standby is running and ready to lead. If the leader stops, calls
            wait or fail.
          action: >-
            Start another replica. With the Helm chart, set `nucleus.replicas` to 2 or more, and check that the pods are
            ready. `kgents status` says why a standby is not.
          command: kubectl -n kgents get pods
      - alert: KgentsPoliciesInvalid
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="PoliciesInvalid"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="PoliciesInvalid"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The latest policies did not load{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            A policy file or resource has an error, or was emptied. The mesh keeps its last valid version, if it has
            one.
          action: >-
            Correct the policy. In Kubernetes, `kubectl get policies.policy.kgents.io -A` shows
            which Policy is invalid.
          command: kgents policy check
      - alert: KgentsProposalBacklog
        expr: max by (mesh_cluster) (kgents_status_alert{alert="ProposalBacklog"}) == 1
        for: 30m
        labels: { severity: info }
        annotations:
          summary: "More than five proposals wait for review"
          description: >-
            More than five proposed changes are waiting for review.
          action: >-
            Read each proposal with `kgents proposals show ID`, and approve or reject it.
          command: kgents proposals list
      - alert: KgentsReflexesNotInForce
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="ReflexesNotInForce"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="ReflexesNotInForce"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A reflex lacks a permission or cannot run{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            A reflex (a rule of your own) is not active. It may lack a permission, fail to load, run in a Spin
            application that is down, or be a deny rule that the mesh has suspended.
          action: >-
            Find the reflex and the cause. Grant a missing permission with `kgents access grant --reflex NAME`. In
            Kubernetes, also run `kubectl get reflexes -A`.
          command: kgents check
      - alert: KgentsRetentionFailing
        expr: max by (mesh_cluster) (kgents_status_alert{alert="RetentionFailing"}) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Archiving or expiry of the audit log fails"
          description: >-
            The mesh cannot archive or delete old audit events, so the audit log keeps growing.
          action: >-
            Read the cause in the mesh's log. Check the bucket in `audit.archive`, and the credentials in the `AWS_*`
            variables.
          command: kubectl -n kgents logs -l app.kubernetes.io/component=nucleus --tail 100
      - alert: KgentsSidecarNotJoined
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="SidecarNotJoined"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="SidecarNotJoined"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A sidecar needs a new join token{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            In the last six minutes, a sidecar tried to join the mesh without a valid join token. This can happen after
            you restore a backup.
          action: >-
            Create a new join token for the sidecar's agent, and restart the sidecar with `--join TOKEN`.
          command: kgents identity join AGENT
      - alert: KgentsStatusStale
        expr: max by (mesh_cluster) (kgents_status_alert{alert="StatusStale"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The status lacks rates or alerts"
          description: >-
            The status has no rates while the audit log is still being read, or is damaged. Some alerts are missing
            while the decider `agents` fails.
          action: >-
            After a start, wait. Otherwise the status names the cause: run `kgents audit verify` for a damaged log,
            correct a failing decider, or give the server more CPU if reading is slow.
          command: kgents status
      - alert: KgentsUsageUnpriced
        expr: >-
          max by (mesh_cluster, subject) (kgents_status_alert_subject{alert="UsageUnpriced"}) == 1
          or on (mesh_cluster) max by (mesh_cluster) (kgents_status_alert{alert="UsageUnpriced"}) == 1
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "A price is missing{{ with $labels.subject }}: {{ . }}{{ end }}"
          description: >-
            In the last day, model calls used something without a price, so budgets may count too little.
          action: >-
            Add it to the provider's `prices` or `features` in mesh.yaml, and restart.
          command: kgents status
      - alert: KgentsDown
        expr: >-
          up{job="kgents"} == 0 unless (max_over_time(up{job="kgents"}[3m]) == 1
          and ignoring (instance, pod) max without (instance, pod) (up{job="kgents"}) == 1)
          or absent(up{job="kgents"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The nucleus cannot be scraped{{ with $labels.instance }}: {{ . }}{{ end }}"
          description: >-
            Prometheus cannot scrape a replica of the mesh's server process, or has no target in the job `kgents`.
            While another replica answers, the alert waits three more minutes. A replica that drains beside another
            still serves its metrics.
          action: >-
            Check that the replica is running, and read its log. In Kubernetes, also check that the Helm value
            `networkPolicy.monitoring` admits Prometheus.
          command: kubectl -n kgents logs -l app.kubernetes.io/component=nucleus --tail 100
      - alert: KgentsLeaderFailed
        expr: time() - max without (instance, pod) (kgents_failover_timestamp_seconds > 0) < 120
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "A leader of the nucleus has failed, and a replica has taken over"
          description: >-
            In the last two minutes, the leader crashed, was killed or lost the database. The calls that it was serving
            were cut off. A planned stop does not fire this alert.
          action: >-
            Read the log of the replica that failed. If Kubernetes killed it for lack of memory, raise its limit.
          command: kubectl -n kgents logs -l app.kubernetes.io/component=nucleus --prefix --previous --ignore-errors --tail 100
      - alert: KgentsNoLeader
        expr: sum without (instance, pod) (kgents_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No replica of the nucleus is the leader"
          description: >-
            Every replica that Prometheus can scrape is a standby, so the mesh has no leader.
          action: >-
            Read the replicas' logs, and check that they can reach the database.
          command: kubectl -n kgents logs -l app.kubernetes.io/component=nucleus --tail 100
      - alert: KgentsSpansDropped
        expr: rate(kgents_spans_dropped_total[5m]) > 0
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "Spans do not reach the collector{{ with $labels.instance }}: {{ . }}{{ end }}"
          description: >-
            The mesh drops trace spans, because the OpenTelemetry collector is slow or down. Calls are not affected.
          action: >-
            Check the collector and the mesh's log. To send fewer spans, set
            `OTEL_TRACES_SAMPLER=parentbased_traceidratio` and `OTEL_TRACES_SAMPLER_ARG=0.1` for the mesh.
          command: kubectl -n kgents logs -l app.kubernetes.io/component=nucleus --tail 100
