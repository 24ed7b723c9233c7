//! The action types of audit events.

crate::open_enum! {
    /// The `action.type` of an audit event.
    pub enum ActionType {
        /// A message or a tool call.
        Invoke = "INVOKE",
        /// A model call.
        Infer = "INFER",
        /// A call that waits for approval.
        HoldCall = "HOLD_CALL",
        /// A read of a task.
        GetTask = "GET_TASK",
        /// A cancellation of a task.
        CancelTask = "CANCEL_TASK",
        /// A subscription to a task.
        Subscribe = "SUBSCRIBE",
        /// A list of tasks.
        ListTasks = "LIST_TASKS",
        /// An operation on a push notification config.
        PushConfig = "PUSH_CONFIG",
        /// An agent's push notification.
        Notify = "NOTIFY",
        /// A read of a card or a public document.
        Card = "CARD",
        /// A routing decision without a call.
        Route = "ROUTE",
        /// A description of an agent, or an MCP request that calls no tool.
        Describe = "DESCRIBE",
        /// A list of agents, rights or models.
        List = "LIST",
        /// A registration of an agent.
        Register = "REGISTER",
        /// A removal of an agent or a reflex.
        Remove = "REMOVE",
        /// An emission of a pheromone.
        Emit = "EMIT",
        /// A withdrawal of a pheromone.
        Withdraw = "WITHDRAW",
        /// A read of pheromones.
        Sense = "SENSE",
        /// An operation on routing feedback.
        Teach = "TEACH",
        /// A read of the mesh's state.
        Observe = "OBSERVE",
        /// A read of the audit trail, or of what is derived from it.
        Audit = "AUDIT",
        /// A read or a trial of the policies.
        Explain = "EXPLAIN",
        /// A decision about a held call or a proposal.
        Approve = "APPROVE",
        /// A new proposal.
        Propose = "PROPOSE",
        /// A new grant.
        Grant = "GRANT",
        /// A revocation of a grant.
        RevokeGrant = "REVOKE_GRANT",
        /// The end of the hold on a removed agent's access.
        ResumeAccess = "RESUME_ACCESS",
        /// A new API key.
        CreateKey = "CREATE_KEY",
        /// A revocation of an API key, of a sidecar's identity or of the CA.
        RevokeKey = "REVOKE_KEY",
        /// A removal of a user.
        RemoveUser = "REMOVE_USER",
        /// The end of a user's removal.
        ReadmitUser = "READMIT_USER",
        /// A user's login at an MCP server.
        ConnectAccount = "CONNECT_ACCOUNT",
        /// The end of such a login.
        DisconnectAccount = "DISCONNECT_ACCOUNT",
        /// A pause of an agent.
        PauseAgent = "PAUSE_AGENT",
        /// The end of an agent's pause.
        ResumeAgent = "RESUME_AGENT",
        /// A restart of an MCP server's program.
        RestartAgent = "RESTART_AGENT",
        /// A stop of a request and the calls that it caused.
        StopRequest = "STOP_REQUEST",
        /// A call that asks for an erasure.
        Erase = "ERASE",
        /// A legal hold, or its release.
        Hold = "HOLD",
        /// A change of the log level.
        SetLogLevel = "SET_LOG_LEVEL",
        /// A connection that was refused or ended before a call.
        Connect = "CONNECT",
        /// A sidecar's use of a join token.
        Join = "JOIN",
        /// A sidecar's start or stop, or a record of it that was rejected.
        Sidecar = "SIDECAR",
        /// The settlement of a sidecar's lease.
        Lease = "LEASE",
        /// A change of the federation's members.
        Federation = "FEDERATION",
        /// Records that are missing from the trail.
        Gap = "GAP",
        /// Calls that a crash left without an outcome.
        Recover = "RECOVER",
        /// Task owners that were read again after a restore.
        RestoreOwners = "RESTORE_OWNERS",
        /// The start of a new segment of the log.
        Seal = "SEAL",
        /// The deletion of records that are past their retention.
        Expire = "EXPIRE",
        /// A new signing key of the log.
        RotateAuditKey = "ROTATE_AUDIT_KEY",
        /// An erasure that was accepted.
        ErasureRequest = "ERASURE_REQUEST",
        /// An erasure that was carried out.
        ErasureDone = "ERASURE_DONE",
        /// Another cluster's confirmation of an erasure.
        ErasureReceipt = "ERASURE_RECEIPT",
        /// A held call that nobody decided in time.
        ExpireApproval = "EXPIRE_APPROVAL",
        /// A change of a proposal's state.
        Proposal = "PROPOSAL",
        /// A change of the policies.
        PolicyChange = "POLICY_CHANGE",
        /// A change of the deciders in force.
        DeciderChange = "DECIDER_CHANGE",
        /// A change of an MCP server's tools or instructions.
        ToolChange = "TOOL_CHANGE",
    }
}

impl ActionType {
    /// Whether a call can have this type. The others are notices that a process records by itself.
    #[must_use]
    pub fn is_call(&self) -> bool {
        !matches!(
            self,
            Self::Connect
                | Self::Join
                | Self::Sidecar
                | Self::Lease
                | Self::Federation
                | Self::Gap
                | Self::Recover
                | Self::RestoreOwners
                | Self::Seal
                | Self::Expire
                | Self::RotateAuditKey
                | Self::ErasureRequest
                | Self::ErasureDone
                | Self::ErasureReceipt
                | Self::ExpireApproval
                | Self::Proposal
                | Self::PolicyChange
                | Self::DeciderChange
                | Self::ToolChange
                | Self::Other(_)
        )
    }
}
