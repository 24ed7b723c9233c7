//! The names of alerts and of agents' states. A cluster of a newer release may send others.

kgents_types::open_enum! {
    /// The name of an alert. Each has a Prometheus rule and a runbook entry.
    pub enum AlertName {
        /// An agent's calls keep failing.
        AgentCallsFailing = "AgentCallsFailing",
        /// An agent fails its probes.
        AgentsFailed = "AgentsFailed",
        /// The last hour had unusual access, or a tool changed.
        Anomalies = "Anomalies",
        /// The audit log cannot be written.
        AuditFailing = "AuditFailing",
        /// A budget is used up.
        BudgetExceeded = "BudgetExceeded",
        /// A budget is nearly used up.
        BudgetNearLimit = "BudgetNearLimit",
        /// A budget will run out today.
        BudgetProjectedOver = "BudgetProjectedOver",
        /// Another cluster is not live.
        ClusterUnreachable = "ClusterUnreachable",
        /// A replica's mesh folder has a problem.
        ConfigurationDiffers = "ConfigurationDiffers",
        /// An API key or a certificate expires soon.
        CredentialsExpiring = "CredentialsExpiring",
        /// The database can lose acknowledged writes.
        DatabaseNotDurable = "DatabaseNotDurable",
        /// The database does not answer.
        DatabaseUnreachable = "DatabaseUnreachable",
        /// A remote decider is down, or a replacement fails.
        DecidersUnreachable = "DecidersUnreachable",
        /// The disk, or `audit.capacity`, is nearly full.
        DiskFilling = "DiskFilling",
        /// The embeddings endpoint or the installed model fails.
        EncoderFailing = "EncoderFailing",
        /// A request reached a loop limit.
        LoopDetected = "LoopDetected",
        /// No replica can take over from the leader.
        NoStandby = "NoStandby",
        /// The latest policies do not load.
        PoliciesInvalid = "PoliciesInvalid",
        /// Many proposals wait for review.
        ProposalBacklog = "ProposalBacklog",
        /// A reflex lacks a permission, or cannot run.
        ReflexesNotInForce = "ReflexesNotInForce",
        /// Archiving or expiry fails.
        RetentionFailing = "RetentionFailing",
        /// A sidecar was refused for its join token.
        SidecarNotJoined = "SidecarNotJoined",
        /// The audit trail is still being read or is damaged, or the `agents` decider fails.
        StatusStale = "StatusStale",
        /// Model calls used something that has no price.
        UsageUnpriced = "UsageUnpriced",
    }
}

kgents_types::open_enum! {
    /// An agent's health, unless it is paused.
    pub enum AgentState {
        /// It passes its probes.
        Healthy = "healthy",
        /// Some of its probes or calls fail.
        Degraded = "degraded",
        /// It fails its probes.
        Failed = "failed",
        /// It has not been probed yet.
        Unknown = "unknown",
        /// An operator has paused it.
        Paused = "paused",
    }
}
