//! The table of admin operations. Routes, permissions, the OpenAPI document and the client's calls
//! are derived from it. Each macro passes its rows to the macro that the caller names.
//!
//! | Part of a row | Meaning |
//! |---|---|
//! | `Name: "GET" "/path" ("…")` | the `operationId`, the route, and the meaning of its parameter |
//! | `query Type` or `body Type` | the request; query types are in [`super::queries`] |
//! | `-> Type` | the response |
//! | `Kind` | the [`ActionType`](crate::audit::ActionType) in audit events |
//! | `needs "action"` | the Cedar action on the mesh; without it, the handler authorizes |
//! | `fails [Kind]` | failures that OpenAPI lists besides the usual ones |
//!
//! Body types are plain names here, so this crate does not depend on the crates that define them.
//! `kgents_admin::api` imports them.

/// The rows of [`crate::AdminOperation`]. New operations belong here.
#[macro_export]
macro_rules! admin_operations {
    ($derive:ident) => { $derive! { AdminOperation;
        /// Get the status of this cluster, of another, or of `all`
        GetStatus: "GET" "/v1/status" query ClusterQuery -> MeshStatus, Observe needs "observe";
        /// Get the log level
        GetLogLevel: "GET" "/v1/log-level" -> LogSettings, Observe needs "observe";
        /// Set the log level of the nucleus, its standbys and its sidecars; for administrators
        SetLogLevel: "POST" "/v1/log-level" body LogSettings -> LogSettings, SetLogLevel;
        /// List the budgets whose balance the caller may read
        ListBudgets: "GET" "/v1/budgets" query BudgetQuery -> BudgetList, Observe;
        /// Sum up calls, tokens and cost over time; only your own without the `audit` permission
        GetStats: "GET" "/v1/stats" query StatsQuery -> Stats, Observe;
        /// Discard the stored statistics, and count the audit trail again
        RebuildStats: "POST" "/v1/stats/rebuild" body Empty -> Empty, Audit needs "audit";
        /// List calls, newest first; only your own without the `audit` permission
        ListCalls: "GET" "/v1/calls" query CallQuery -> CallList, Observe;
        /// Pause an agent: refuse new calls to it, and route questions elsewhere
        PauseAgent: "POST" "/v1/agents/{id}/pause" ("The agent's name in this mesh")
            body Empty -> AgentState, PauseAgent fails [UnknownAgent, Refused];
        /// End an agent's pause, and forget its failed calls
        ResumeAgent: "POST" "/v1/agents/{id}/resume" ("The agent's name in this mesh")
            body Empty -> AgentState, ResumeAgent fails [UnknownAgent, Refused];
        /// Restart an MCP server that the mesh runs as a program
        RestartAgent: "POST" "/v1/agents/{id}/restart" ("The agent's name in this mesh")
            body Empty -> AgentState, RestartAgent fails [UnknownAgent, Refused, Unreachable];
        /// Remove an agent or release its reserved name, and choose what happens to its access
        RetireAgent: "POST" "/v1/agents/{id}/retire" ("The agent's name in this mesh")
            body Retirement -> EndedAccess, Remove fails [UnknownAgent, Refused];
        /// Find the latest audit events
        SearchEvents: "GET" "/v1/audit/events" query EventQuery -> EventList, Audit needs "audit";
        /// Get the calls of the request that an event is part of, as a tree
        GetRequestTree: "GET" "/v1/audit/events/{id}/tree" ("The event's name")
            -> RequestTree, Audit needs "audit";
        /// Explain how a request ended and why; only your own without the `audit` permission
        ExplainRequest: "GET" "/v1/why" query WhyQuery -> Why, Observe fails [Refused];
        /// For other clusters: list the records of some calls, and of the calls that they caused
        ListCallRecords: "GET" "/v1/audit/calls"
            query CallRecordQuery -> CallRecords, Audit needs "audit";
        /// Refuse all further calls of the request that an event is part of, and cancel its tasks
        StopRequest: "POST" "/v1/requests/{id}/stop" ("The event's name")
            body Empty -> StoppedRequest, StopRequest;
        /// List the files of the audit trail
        ListTrailFiles: "GET" "/v1/audit/files"
            query ClusterQuery -> TrailFileList, Audit needs "audit";
        /// Read a part of a file of the audit trail
        ReadTrailFile: "GET" "/v1/audit/files/{id}" ("The file's name")
            query TrailFileQuery -> TrailChunk, Audit needs "audit";
        /// Compute a signed compliance report
        GetReport: "GET" "/v1/compliance/report" query ReportQuery -> Report, Audit needs "audit";
        /// Erase a data subject on all clusters
        EraseSubject: "POST" "/v1/compliance/erasures"
            body ErasureRequest -> ErasureResponse, Erase needs "erase";
        /// List the legal holds
        ListHolds: "GET" "/v1/compliance/holds" -> HoldList, Audit needs "audit";
        /// Place a legal hold, which suspends retention
        PlaceHold: "POST" "/v1/compliance/holds" body NewHold -> HoldList, Hold needs "hold";
        /// Release a legal hold
        ReleaseHold: "DELETE" "/v1/compliance/holds/{id}" ("The hold's name")
            -> HoldList, Hold needs "hold";
        /// List the active policies, and any errors in loading them
        ListPolicies: "GET" "/v1/policies" -> PolicyList, Explain needs "explain";
        /// Evaluate the policies for a request, without making it
        ExplainPolicy: "POST" "/v1/policies/explain"
            body PolicyQuestion -> PolicyExplanation, Explain needs "explain";
        /// Check policies for common mistakes, and suggest corrections
        CheckPolicies: "POST" "/v1/policies/check"
            body PolicyCheck -> PolicyWarnings, Explain needs "explain";
        /// List the recorded decisions that other policies would change
        ReplayPolicies: "POST" "/v1/policies/replay"
            body ReplayRequest -> Replayed, Audit needs "audit";
        /// List who can use which agents, tools and models, and by which policy
        ExplainAccess: "POST" "/v1/access/explain"
            body AccessQuestion -> AccessReport, Explain needs "explain";
        /// Grant access to an agent, to some of its tools or to models
        CreateGrant: "POST" "/v1/access/grants" body NewGrant -> GrantChange, Grant;
        /// Revoke a grant
        RevokeGrant: "DELETE" "/v1/access/grants/{id}" ("The grant's id")
            -> GrantChange, RevokeGrant;
        /// Resume API keys and grants that a restore suspended
        ResumeAccess: "POST" "/v1/access/resume"
            body ResumeRequest -> ResumedAccess, ResumeAccess fails [Refused];
        /// Remove a user: refuse their logins, and revoke their keys, tokens and grants
        RemoveUser: "POST" "/v1/access/remove-user" body UserToRemove -> RemovedUser, RemoveUser;
        /// Let a removed user log in again
        ReadmitUser: "POST" "/v1/access/readmit-user" body UserToReadmit
            -> ReadmittedUser, ReadmitUser;
        /// List proposals, newest first
        ListProposals: "GET" "/v1/proposals" -> ProposalList, Observe;
        /// Propose a change
        CreateProposal: "POST" "/v1/proposals" body ProposalDraft -> Proposal, Propose;
        /// Get a proposal, with its diff, checks and risk
        GetProposal: "GET" "/v1/proposals/{id}" ("The proposal's id") -> Proposal, Observe;
        /// Approve a proposal
        ApproveProposal: "POST" "/v1/proposals/{id}/approve" ("The proposal's id")
            body ProposalComment -> Proposal, Approve;
        /// Reject a proposal, or withdraw your own
        RejectProposal: "POST" "/v1/proposals/{id}/reject" ("The proposal's id")
            body ProposalComment -> Proposal, Approve;
        /// List the calls and tool changes that need or needed approval, newest first
        ListApprovals: "GET" "/v1/approvals" query ApprovalQuery -> ApprovalList, Observe;
        /// Get an approval, with its arguments or diff
        GetApproval: "GET" "/v1/approvals/{id}" ("The approval's id") -> Approval, Observe;
        /// Approve a call or a tool change
        GrantApproval: "POST" "/v1/approvals/{id}/approve" ("The approval's id")
            body ApprovalDecision -> Approval, Approve;
        /// Deny a call or a tool change, or withdraw your own call
        DenyApproval: "POST" "/v1/approvals/{id}/deny" ("The approval's id")
            body ApprovalDecision -> Approval, Approve;
        /// List API keys, newest first: all for an administrator, otherwise your own
        ListKeys: "GET" "/v1/keys" -> KeyList, Observe;
        /// Create an API key
        CreateKey: "POST" "/v1/keys" body NewKey -> CreatedKey, CreateKey;
        /// Revoke an API key
        RevokeKey: "DELETE" "/v1/keys/{id}" ("The key's id") -> ApiKey, RevokeKey;
        /// Get the caller's name, agents, tools, spending and waiting calls
        GetMember: "GET" "/v1/me" -> Member, Observe;
        /// List the MCP servers that need the caller's own login, with the state of each login
        ListConnections: "GET" "/v1/connections" -> ConnectionList, Observe;
        /// Begin the caller's login at an MCP server, and get the URL to open in a browser
        BeginConnection: "POST" "/v1/connections/{id}/begin" ("The server's name")
            body ConnectionRequest -> LoginPage, ConnectAccount
            fails [UnknownAgent, Refused, Unreachable];
        /// Complete the caller's login at an MCP server, with the parameters of the OAuth redirect
        CompleteConnection: "POST" "/v1/connections/{id}/complete" ("The server's name")
            body LoginRedirect -> Connection, ConnectAccount fails [Refused, Unreachable];
        /// Delete the caller's tokens for an MCP server, and have them revoked
        DeleteConnection: "DELETE" "/v1/connections/{id}" ("The server's name")
            -> Disconnected, DisconnectAccount fails [Refused];
        /// Withdraw a pheromone: your own, or one about an agent that you may remove
        WithdrawPheromone: "DELETE" "/v1/pheromones/{id}" ("The pheromone's id")
            -> WithdrawnPheromone, Withdraw fails [Refused];
    } };
}

/// The rows of [`crate::NucleusOperation`]. Gateways, sidecars and other clusters send each as a
/// variant of [`crate::Operation`], so this list does not grow.
#[macro_export]
macro_rules! nucleus_operations {
    ($derive:ident) => { $derive! { NucleusOperation;
        /// Route a question without calling the agent
        Route: "POST" "/v1/route" body Question -> ShownDecision<'static>, Route fails [Denied];
        /// List the agents visible to the caller
        ListAgents: "GET" "/v1/agents" -> AgentList<'static>, List;
        /// Register an agent, or replace its card
        RegisterAgent: "POST" "/v1/agents" body Registration -> RegisteredAgent<'static>,
            Register fails [Denied, Refused, Unreachable];
        /// Get an agent
        DescribeAgent: "GET" "/v1/agents/{name}" ("The agent's name in this mesh")
            -> ShownAgent<'static>, Describe fails [UnknownAgent];
        /// Remove an agent
        RemoveAgent: "DELETE" "/v1/agents/{name}" ("The agent's name in this mesh")
            -> RemovedAgent<'static>, Remove fails [UnknownAgent, Denied, Refused];
        /// Get an agent's original card, with its signatures
        GetOriginalCard: "GET" "/v1/agents/{name}/card" ("The agent's name in this mesh")
            -> AgentCard, Card fails [UnknownAgent, UnknownMethod];
        /// List the active pheromones visible to the caller
        SensePheromones: "GET" "/v1/pheromones"
            -> PheromoneList<'static>, Sense fails [InvalidParams, Denied];
        /// Emit a pheromone: a decaying signal to other agents
        EmitPheromone: "POST" "/v1/pheromones"
            body PheromoneDraft -> ShownPheromone<'static>, Emit fails [Denied, UnknownAgent];
        /// List routing feedback about agents visible to the caller
        ListFeedback: "GET" "/v1/router/feedback"
            -> FeedbackList, Teach needs "teach" fails [Denied];
        /// Mark a routing decision as right or wrong, and name the correct agent
        GiveFeedback: "POST" "/v1/router/feedback"
            body FeedbackDraft -> FeedbackEntry, Teach needs "teach" fails [Denied, UnknownAgent, Refused];
        /// Delete routing feedback
        UndoFeedback: "DELETE" "/v1/router/feedback/{id}" ("The `id` of the feedback")
            -> FeedbackEntry, Teach needs "teach" fails [InvalidParams, Denied];
        /// List reflexes and their status
        ListReflexes: "GET" "/v1/reflexes" -> ReflexList, Observe needs "observe" fails [Denied];
        /// Get a reflex, with its recent runs and why it is idle
        DescribeReflex: "GET" "/v1/reflexes/{name}" ("The reflex's name")
            -> ReflexDetail, Observe needs "observe" fails [InvalidParams, Denied];
        /// Clear a reflex's stored state
        ForgetReflex: "DELETE" "/v1/reflexes/{name}/memory"
            ("The reflex's name; the reflex may already have been removed")
            -> ForgottenReflex, Remove fails [InvalidParams, Denied];
    } };
}
