//! The table of what each member of each protocol object holds. A member that is not listed is
//! scanned. Sources: A2A 1.0.1, MCP 2026-07-28, and the APIs of OpenAI and Anthropic.

use crate::Role;
use crate::json::Node;

/// How a value is read. An array's elements are read as the array is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// Protocol structure, which is not scanned.
    Skip,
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
    A2a, A2aConfiguration, A2aPart, Arguments, Base64, Data, Definition, Logprobs, Mcp, McpBlock,
    McpById, McpMeta, McpRequest, Metadata, Model, ModelAudio, ModelItem, Other, Prose, Skip, Url,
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
            Definition => match key {
                "type" | "name" | "cache_control" | "verbosity" => Skip,
                "function" | "custom" | "format" | "json_schema" => Definition,
                "description" => Prose,
                _ => Data,
            },
            Url if key == "detail" => Skip,
            Base64 | Url | Logprobs | Skip => Url,
            Arguments => Data,
            Prose | Other | Data | Metadata => self.place,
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

    fn a2a(&self, key: &str) -> Place {
        match (self.place, key) {
            (A2a, "id" | "taskId" | "contextId" | "messageId" | "artifactId") => Skip,
            (A2a, "task_id" | "context_id" | "message_id" | "artifact_id") => Skip,
            (A2a, "referenceTaskIds" | "reference_task_ids" | "nextPageToken") => Skip,
            (A2a, "role" | "kind" | "state" | "timestamp" | "extensions" | "tenant") => Skip,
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
            (McpRequest, "name" | "ref" | "notifications") => Skip,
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
            "id" | "object" | "type" | "role" | "model" | "status" | "usage" | "provider" => Skip,
            "item_id" | "response_id" | "previous_response_id" | "first_id" | "last_id" => Skip,
            "conversation" | "container" | "system_fingerprint" | "obfuscation" => Skip,
            "service_tier" | "stream_options" | "include" | "modalities" | "audio" => Skip,
            "tool_choice" | "function_call" | "name" | "stop_reason" | "truncation" => Skip,
            "reasoning" | "reasoning_effort" | "thinking" | "verbosity" => Skip,
            "encoding_format" | "cache_control" | "prompt_cache_retention" => Skip,
            "partial_image_b64" => Skip,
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
            "id" | "object" | "type" | "role" | "model" | "status" | "usage" | "phase" => Skip,
            "call_id" | "tool_call_id" | "tool_use_id" | "file_id" | "container_id" => Skip,
            "approval_request_id" | "server_label" | "server_name" | "version" => Skip,
            "finish_reason" | "native_finish_reason" | "stop_reason" | "cache_control" => Skip,
            "signature" | "thought_signature" | "encrypted_content" | "encrypted_index" => Skip,
            "media_type" | "format" | "detail" | "embedding" => Skip,
            // Elsewhere it names a participant, and not a tool.
            "name" if matches!(self.role, "" | "tool" | "function") => Skip,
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
            "url" | "image_url" | "file_url" => Url,
            "file_data" => Base64,
            "arguments" | "partial_json" => Arguments,
            "variables" | "error" => Data,
            "metadata" => Metadata,
            "tools" => Definition,
            _ => Other,
        }
    }
}
