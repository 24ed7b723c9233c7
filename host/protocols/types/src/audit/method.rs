//! The protocol method of an audit event.

use crate::{AdminOperation, InferenceApi, NucleusOperation};

crate::open_enum! {
    /// The `action.method` of an audit event. A notice has the name of its source instead.
    pub enum Method {
        /// A2A: sends a message.
        SendMessage = "SendMessage",
        /// A2A: sends a message, and streams the response.
        SendStreamingMessage = "SendStreamingMessage",
        /// A2A: reads a task.
        GetTask = "GetTask",
        /// A2A: cancels a task.
        CancelTask = "CancelTask",
        /// A2A: streams a task's updates.
        SubscribeToTask = "SubscribeToTask",
        /// A2A: lists tasks.
        ListTasks = "ListTasks",
        /// A2A: adds a push notification config.
        CreatePushConfig = "CreateTaskPushNotificationConfig",
        /// A2A: reads a push notification config.
        GetPushConfig = "GetTaskPushNotificationConfig",
        /// A2A: lists a task's push notification configs.
        ListPushConfigs = "ListTaskPushNotificationConfigs",
        /// A2A: deletes a push notification config.
        DeletePushConfig = "DeleteTaskPushNotificationConfig",
        /// A2A: reads the card for authenticated callers.
        GetExtendedAgentCard = "GetExtendedAgentCard",
        /// Reads a public card.
        GetAgentCard = "GetAgentCard",
        /// Reads the AI Catalog.
        GetCatalog = "GetCatalog",
        /// Delivers an agent's push notification.
        Notify = "Notify",
        /// Reads the keys that sign cards.
        GetCardKeys = "GetCardKeys",
        /// Reads the keys that sign push notifications.
        GetNotificationKeys = "GetNotificationKeys",
        /// Reads the keys that sign tokens.
        GetSvidKeys = "GetSvidKeys",
        /// Reads the OpenAPI document.
        GetOpenApi = "GetOpenApi",
        /// Lists what the caller may do.
        ListRights = "ListRights",
        /// MCP: describes the server.
        McpServerDiscover = "server/discover",
        /// MCP: lists tools.
        McpToolsList = "tools/list",
        /// MCP: calls a tool.
        McpToolsCall = "tools/call",
        /// MCP: lists resources.
        McpResourcesList = "resources/list",
        /// MCP: lists resource templates.
        McpResourcesTemplatesList = "resources/templates/list",
        /// MCP: reads a resource.
        McpResourcesRead = "resources/read",
        /// MCP: lists the resources in a directory.
        McpResourcesDirectoryRead = "resources/directory/read",
        /// MCP: lists skills.
        McpSkillsList = "skills/list",
        /// MCP: reads a skill's entry.
        McpSkillsGet = "skills/get",
        /// MCP: lists prompts.
        McpPromptsList = "prompts/list",
        /// MCP: reads a prompt.
        McpPromptsGet = "prompts/get",
        /// MCP: completes an argument.
        McpCompletionComplete = "completion/complete",
        /// MCP: streams notifications.
        McpSubscriptionsListen = "subscriptions/listen",
        /// MCP: reads a task.
        McpTasksGet = "tasks/get",
        /// MCP: answers a task.
        McpTasksUpdate = "tasks/update",
        /// MCP: cancels a task.
        McpTasksCancel = "tasks/cancel",
        /// MCP: any other method.
        McpOther = "mcp/other",
        /// Notice about a sidecar or a connection.
        Sidecar = "Sidecar",
        /// Notice about the federation.
        Federation = "Federation",
        /// Notice about the retention of the log.
        Retention = "Retention",
        /// Notice about an erasure.
        Compliance = "Compliance",
        /// Notice about a restart or a restore.
        Recovery = "Recovery",
        /// Notice about a proposal.
        Proposal = "Proposal",
        /// Notice about the gateway's key.
        GatewayKey = "GatewayKey",
        /// Notice about an MCP server's tools.
        ToolChange = "ToolChange",
        /// Notice about the policies.
        PolicyChange = "PolicyChange",
        /// Notice about the deciders.
        DeciderChange = "DeciderChange",
        /// Notice about a removed agent's name or access.
        AgentRemoval = "AgentRemoval",
        /// Notice about an expired approval.
        ExpireApproval = "ExpireApproval",
        /// An operation without a name.
        Unknown = "Unknown",
        ;
        /// A model API.
        Inference(InferenceApi) by InferenceApi::name,
        /// An operation of the REST API on agents, pheromones, feedback or reflexes.
        Nucleus(NucleusOperation) by |operation: NucleusOperation| operation.route().name,
        /// Any other operation of the REST API.
        Admin(AdminOperation) by |operation: AdminOperation| operation.route().name,
    }
}
