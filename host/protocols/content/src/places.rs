//! The table of what each member of each protocol object holds. A member that is not listed is
//! scanned. Sources: A2A 1.0.1, MCP 2026-07-28, and the APIs of OpenAI and Anthropic.

use crate::Role;
use crate::json::Node;

/// How a value is read. An array's elements are read as the array is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// Protocol structure, which is not scanned.
    Skip,
    /// A word of the protocol. A text with spaces is scanned, and so are an object's unknown members.
    Setting,
    /// Token probabilities. They spell the text, and are removed if it changes.
    Logprobs,
    /// Every string is prose.
    Prose,
    /// Every string is scanned.
    Other,
    /// User data: every string, number and key is scanned.
    Data,
    /// User data that comes after the rest.
    Metadata,
    /// User data, or a string that holds it as JSON.
    Arguments,
    /// User data with which the provider logs in at a server of a tool.
    Login,
    /// Base64, whose media type is a member of the same object.
    Base64,
    /// A URL, which may be a `data:` URL.
    Url,
    // Protocol objects. A string in their place is prose.
    A2a,
    A2aConfiguration,
    A2aPart,
    McpRequest,
    Mcp,
    /// An object whose keys are ids, and whose values are `Mcp`.
    McpById,
    McpBlock,
    McpMeta,
    /// A model's request, response or stream event.
    Model,
    /// A message, choice, item, block or delta.
    ModelItem,
    ModelAudio,
    Definition,
}

use Place::{
    A2a, A2aConfiguration, A2aPart, Arguments, Base64, Data, Definition, Login, Logprobs, Mcp,
    McpBlock, McpById, McpMeta, McpRequest, Metadata, Model, ModelAudio, ModelItem, Other, Prose,
    Setting, Skip, Url,
};

/// An object whose members are being read.
pub(crate) struct Object<'a> {
    pub place: Place,
    /// Its `type`.
    pub kind: &'a str,
    /// Its `role`.
    pub role: &'a str,
    /// Whether it is the result of an MCP elicitation, whose `content` is a form's values.
    pub has_action: bool,
}

impl Object<'_> {
    /// The author of its texts, if it names one.
    pub fn author(&self) -> Option<Role> {
        let is_tool = ["tool_", "_call", "input_json"].map(|word| self.kind.contains(word));
        match self.role {
            _ if self.place == Definition => Some(Role::Definition),
            "system" | "developer" => Some(Role::System),
            "user" | "ROLE_USER" => Some(Role::User),
            "assistant" | "ROLE_AGENT" => Some(Role::Assistant),
            "tool" | "function" => Some(Role::Tool),
            _ => is_tool.contains(&true).then_some(Role::Tool),
        }
    }

    /// The place of a member, and its author if that differs from the object's.
    pub fn member(&self, key: &str, value: Node<'_>) -> (Place, Option<Role>) {
        let place = match self.place {
            A2a | A2aConfiguration | A2aPart => self.a2a(key),
            McpRequest | Mcp | McpById | McpBlock | McpMeta => self.mcp(key),
            Model => self.model(key, value),
            ModelItem => self.model_item(key, value),
            ModelAudio if matches!(key, "id" | "data" | "format") => Skip,
            ModelAudio => Prose,
            Definition => Self::definition(key),
            Setting => Self::setting(key),
            Url if key == "detail" => Skip,
            Base64 | Url | Logprobs | Skip => Url,
            Arguments => Data,
            Prose | Other | Data | Metadata | Login => self.place,
        };
        let role = match (self.place, key) {
            _ if place == Definition => Some(Role::Definition),
            (Model, "system" | "instructions") | (Mcp, "systemPrompt") => Some(Role::System),
            (ModelItem, "tool_calls" | "function_call") => Some(Role::Tool),
            (A2aPart, "data") if value.get("tool").is_some() => Some(Role::Tool),
            _ => None,
        };
        (place, role)
    }

    fn definition(key: &str) -> Place {
        match key {
            "type" | "name" | "cache_control" | "verbosity" => Setting,
            "function" | "custom" | "format" | "json_schema" | "definition" | "tools" => Definition,
            "add" | "replace" | "container" | "environment" | "network_policy" => Definition,
            "authorization" | "authorization_token" | "headers" | "domain_secrets" => Login,
            "url" | "server_url" => Login,
            "description" => Prose,
            _ => Data,
        }
    }

    fn setting(key: &str) -> Place {
        match key {
            "type" | "id" | "name" | "mode" | "namespace" | "server_label" | "ttl" => Setting,
            "effort" | "summary" | "generate_summary" | "context" | "display" => Setting,
            "function" | "custom" | "allowed_tools" | "voice" | "format" => Setting,
            "skills" | "skill_id" | "version" | "expires_at" => Setting,
            "order" | "only" | "ignore" | "sort" | "data_collection" | "quantizations" => Setting,
            "tools" => Definition,
            "metadata" => Metadata,
            _ => Other,
        }
    }

    fn a2a(&self, key: &str) -> Place {
        match (self.place, key) {
            (A2a, "id" | "taskId" | "contextId" | "messageId" | "artifactId") => Skip,
            (A2a, "task_id" | "context_id" | "message_id" | "artifact_id") => Skip,
            (A2a, "referenceTaskIds" | "reference_task_ids" | "nextPageToken") => Skip,
            (A2a, "role" | "kind" | "state" | "timestamp" | "extensions" | "tenant") => Skip,
            (A2a, "historyLength" | "history_length") => Skip,
            (A2a, "message" | "task" | "tasks" | "status" | "history") => A2a,
            (A2a, "artifact" | "artifacts" | "statusUpdate" | "artifactUpdate") => A2a,
            (A2a, "parts") => A2aPart,
            (A2a, "configuration") => A2aConfiguration,
            (A2aConfiguration, "acceptedOutputModes" | "accepted_output_modes") => Skip,
            (A2aConfiguration, "taskPushNotificationConfig" | "pushNotificationConfig") => Skip,
            (A2aConfiguration, "task_push_notification_config") => Skip,
            (A2aPart, "kind" | "mediaType" | "media_type") => Skip,
            (A2aPart, "text") => Prose,
            (A2aPart, "data") => Data,
            (A2aPart, "raw") => Base64,
            (A2aPart, "url") => Url,
            (_, "metadata") => Metadata,
            _ => Other,
        }
    }

    fn mcp(&self, key: &str) -> Place {
        match (self.place, key) {
            (McpById, _) => Mcp,
            (McpMeta, "progressToken" | "traceparent") => Skip,
            (McpMeta, _) if key.starts_with("io.modelcontextprotocol/") => Skip,
            (McpMeta, _) => Metadata,
            (_, "_meta") => McpMeta,
            (_, "structuredContent") => Data,
            (McpBlock, "type" | "mimeType" | "id" | "toolUseId" | "annotations") => Skip,
            (McpBlock, "name") if self.kind == "tool_use" => Skip,
            (McpBlock, "text") => Prose,
            (McpBlock, "data" | "blob") => Base64,
            (McpBlock, "uri") => Url,
            (McpBlock, "resource" | "content") => McpBlock,
            (McpBlock, "input") => Data,
            (McpBlock, _) => Other,
            (McpRequest, "name") => Skip,
            (McpRequest, "ref") => Setting,
            (_, "method" | "requestState" | "progressToken" | "resultType" | "cacheScope") => Skip,
            (_, "taskId" | "status" | "createdAt" | "lastUpdatedAt" | "elicitationId") => Skip,
            (_, "cursor" | "nextCursor" | "level" | "mode" | "action" | "role" | "model") => Skip,
            (_, "stopReason" | "includeContext" | "toolChoice" | "modelPreferences") => Skip,
            (_, "params" | "result" | "task" | "messages") => Mcp,
            (_, "inputRequests" | "inputResponses") => McpById,
            (_, "content") if self.has_action => Data,
            (_, "content" | "contents") => McpBlock,
            (_, "arguments" | "argument" | "context" | "data" | "error") => Data,
            (_, "message" | "statusMessage" | "systemPrompt") => Prose,
            (_, "tools" | "requestedSchema") => Definition,
            (_, "metadata") => Metadata,
            _ => Other,
        }
    }

    fn model(&self, key: &str, value: Node<'_>) -> Place {
        match key {
            "id" | "object" | "type" | "role" | "model" | "usage" => Skip,
            "item_id" | "response_id" | "previous_response_id" | "first_id" | "last_id" => Skip,
            "system_fingerprint" | "obfuscation" | "partial_image_b64" => Skip,
            // The provider's own tokens.
            "fallback_credit_token" | "resumption" => Skip,
            "status" | "provider" | "conversation" | "container" | "service_tier" => Setting,
            "stream_options" | "include" | "modalities" | "audio" | "truncation" => Setting,
            "tool_choice" | "function_call" | "name" | "stop_reason" => Setting,
            "reasoning" | "reasoning_effort" | "thinking" | "verbosity" => Setting,
            "encoding_format" | "cache_control" | "prompt_cache_retention" => Setting,
            "delta" if self.kind == "response.audio.delta" => Skip,
            "logprobs" | "prompt_logprobs" => Logprobs,
            "chunk" | "response" => Model,
            "tools" | "functions" | "mcp_servers" => Definition,
            "response_format" | "output_format" | "output_config" => Definition,
            "text" if value.is_object() => Definition,
            "messages" | "input" | "system" | "instructions" | "prompt" | "prediction" => ModelItem,
            "choices" | "output" | "content" | "data" | "message" | "item" | "part" => ModelItem,
            "delta" | "content_block" | "annotation" | "text" | "refusal" => ModelItem,
            "arguments" => Arguments,
            "metadata" => Metadata,
            "error" => Data,
            _ => Other,
        }
    }

    fn model_item(&self, key: &str, value: Node<'_>) -> Place {
        match key {
            "id" | "object" | "type" | "role" | "model" | "usage" | "embedding" => Skip,
            "call_id" | "tool_call_id" | "tool_use_id" | "file_id" | "container_id" => Skip,
            "signature" | "thought_signature" | "fingerprint" | "approval_request_id" => Skip,
            _ if key.starts_with("encrypted_") => Skip,
            "status" | "phase" | "server_label" | "server_name" | "version" => Setting,
            "finish_reason" | "native_finish_reason" | "stop_reason" | "cache_control" => Setting,
            "media_type" | "format" | "detail" => Setting,
            // Elsewhere it names a participant or a document, and not a tool.
            "name" if self.names_tool() => Setting,
            "result" if self.kind == "image_generation_call" => Skip,
            "data" => match self.kind {
                "redacted_thinking" | "reasoning.encrypted" => Skip,
                "base64" => Base64,
                "text" => Prose,
                _ => Data,
            },
            "logprobs" | "token_ids" => Logprobs,
            "input" | "output" if value.is_object() && self.kind != "computer_call_output" => Data,
            "message" | "delta" | "content" | "text" | "refusal" | "input" | "output" => ModelItem,
            "thinking" | "thinking_blocks" | "summary" | "source" | "file" | "action" => ModelItem,
            "reasoning" | "reasoning_content" | "reasoning_details" => ModelItem,
            "tool_calls" | "function" | "function_call" | "custom" => ModelItem,
            "annotations" | "citations" | "citation" | "extra_content" | "google" => ModelItem,
            "audio" | "input_audio" => ModelAudio,
            "url" | "image_url" | "file_url" | "audio_url" => Url,
            "file_data" => Base64,
            "arguments" | "partial_json" => Arguments,
            "variables" | "error" | "env" => Data,
            "metadata" | "attributes" => Metadata,
            "results" if self.kind == "file_search_call" => ModelItem,
            "tools" => Definition,
            _ => Other,
        }
    }

    fn names_tool(&self) -> bool {
        let words = ["tool", "call", "function", "custom", "mcp"];
        let is_tool = self.kind.is_empty() || words.iter().any(|word| self.kind.contains(word));
        is_tool && matches!(self.role, "" | "tool" | "function")
    }
}
