//! Authorizes the tool, prompt or resource that a request asks of an MCP server.
//!
//! Every path to a tool ends here, after the server itself is authorized. Requests pass unchanged
//! unless the server is pinned or a policy in scope reads the call.

use super::Exchange;
use super::authorize::{denied, denied_caller};
use super::interaction::Interaction;
use crate::tools::arguments::{canonical, misspelt_field};
use crate::tools::{Tool, Tools};
use kgents_directory::Agent;
use kgents_mcp::exchange_adapter::{REFUSED_ITEM, REFUSED_TOOL};
use kgents_mcp::{Object, message_to_tool_call};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Annotations, DependsOn, Item, PolicyRequest};
use kgents_types::json::clip;
use kgents_types::{Call, Failure, FailureKind, McpCall, Message, Operation, Payload, Target};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a call waits for a server's list of tools.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
/// The length of a name or URI in audit events and errors.
const NAME_CHARS_MAX: usize = 256;
/// Methods that use no particular tool, prompt or resource.
const ITEMLESS: [&str; 9] = [
    "ping",
    "server/discover",
    "tools/list",
    "prompts/list",
    "resources/list",
    "resources/templates/list",
    "tasks/get",
    "tasks/update",
    "tasks/cancel",
];

/// The result of a check that did not refuse the request.
pub(super) enum Checked {
    /// It may be forwarded. An approval may still be needed, except to read a list or task.
    Permitted {
        tool: Option<Arc<Tool>>,
        is_exempt: bool,
    },
    /// The mesh does not know the tool's definition, which the check needs.
    UnknownTool(Failure),
}

impl Exchange {
    /// The known tools of a server; `None` until they have been listed.
    pub(super) fn tools(&self, server: &Agent) -> Option<Arc<Tools>> {
        let exists = |name: &str| self.catalog.directory().agent(name).is_some();
        Some(
            self.0
                .tools
                .of(&server.name, self.upstream.offer(server)?, exists),
        )
    }

    fn tool(&self, server: &Agent, name: &str) -> Option<Arc<Tool>> {
        self.tools(server)?.get(name).cloned()
    }

    /// Lists a server's tools again, since the wanted one may be new.
    async fn refresh_tools(&self, server: &Agent) -> Result<(), Failure> {
        let is_known = self.tools(server).is_some();
        if is_known && !self.0.tools.may_refresh(&server.name, Instant::now()) {
            return Ok(());
        }
        match tokio::time::timeout(REFRESH_TIMEOUT, self.upstream.read_offer(server)).await {
            Ok(Err(failure)) if !is_known && failure.kind == FailureKind::Unreachable => {
                Err(failure.undelivered())
            }
            _ => Ok(()),
        }
    }

    /// Names the item of an MCP request in the audit event, also if the request is refused later.
    pub(super) fn note_item(interaction: &mut Interaction, request: &McpCall) {
        let text =
            |name| serde_json::from_slice::<String>(request.params.member(name)?.as_bytes()).ok();
        let action = &mut interaction.action;
        match request.method.as_str() {
            "tools/call" => action.tool = text("name").map(|name| recorded(&name)),
            "prompts/get" => action.prompt = text("name").map(|name| recorded(&name)),
            "resources/read" => {
                action.resource = text("uri").map(|uri| recorded(&without_secrets(&uri)))
            }
            _ => {}
        }
    }

    /// Authorizes the items of an MCP request.
    pub(super) async fn check_request(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        server: &Agent,
        request: &McpCall,
    ) -> Result<Checked, Failure> {
        let is_governed = is_governed(interaction, server);
        if ITEMLESS.contains(&request.method.as_str()) {
            return Ok(Checked::Permitted {
                tool: None,
                is_exempt: true,
            });
        }
        let invalid = |message: String| Failure::new(FailureKind::InvalidParams, message);
        let params: Object = serde_json::from_slice(request.params.as_bytes())
            .map_err(|error| invalid(format!("`params`: {error}")))?;
        if let Some(key) = misspelt_field(&params).filter(|_| is_governed) {
            return Err(invalid(format!(
                "`params` has the unknown field `{key:.64}`"
            )));
        }
        let arguments = params
            .get("arguments")
            .map(|raw| raw.get())
            .filter(|text| *text != "null");
        let arguments = arguments.unwrap_or("{}");
        if request.acts() {
            let name = params.text("name").unwrap_or_default();
            return self
                .check_tool(interaction, principal, server, &name, Some(arguments))
                .await;
        }
        // These may name several items, and nobody could wait for their approval.
        let is_passive = request.listens() || request.method == "completion/complete";
        for mut item in items(request, &params) {
            if is_governed {
                self.authorize_item(interaction, principal, server, &item)?;
            }
            if let Item::Prompt {
                arguments: checked, ..
            } = &mut item
                && !is_passive
                && depends_on(interaction) == DependsOn::Arguments
            {
                *checked = Some(
                    object(arguments)
                        .map_err(|why| invalid(format!("invalid arguments: {why}")))?,
                );
                self.authorize_item(interaction, principal, server, &item)?;
            }
            if is_passive && needs_approval(interaction) {
                let message = "this needs approval, so it cannot be watched or completed";
                return Err(Failure::new(FailureKind::Denied, message).fact(REFUSED_ITEM, ""));
            }
            interaction.items.push(Arc::new(item));
        }
        Ok(Checked::Permitted {
            tool: None,
            is_exempt: is_passive,
        })
    }

    /// Authorizes a tool, and then its arguments if they are given.
    async fn check_tool(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        server: &Agent,
        name: &str,
        arguments: Option<&str>,
    ) -> Result<Checked, Failure> {
        let mut tool = self.tool(server, name);
        if !is_governed(interaction, server) {
            // A policy that is added while the call runs still needs its item.
            let unknown = || Item::Tool {
                name: name.to_owned(),
                annotations: Annotations::default(),
                arguments: None,
            };
            interaction.items = vec![Arc::new(tool.as_deref().map_or_else(unknown, Tool::item))];
            return Ok(Checked::Permitted {
                tool,
                is_exempt: false,
            });
        }
        if tool.is_none() {
            self.refresh_tools(server).await?;
            tool = self.tool(server, name);
        }
        // A lenient server might take an unknown name for that of a forbidden tool.
        let Some(tool) = tool else {
            return Ok(Checked::UnknownTool(self.unknown_tool(server, name)));
        };
        let mut item = tool.item();
        self.authorize_item(interaction, principal, server, &item)?;
        if let Some(given) = arguments.filter(|_| depends_on(interaction) == DependsOn::Arguments) {
            let checked = checked_arguments(&tool, given)?;
            if let Item::Tool { arguments, .. } = &mut item {
                *arguments = Some(checked);
            }
            self.authorize_item(interaction, principal, server, &item)?;
        }
        interaction.items = vec![Arc::new(item)];
        Ok(Checked::Permitted {
            tool: Some(tool),
            is_exempt: false,
        })
    }

    pub(super) fn unknown_tool(&self, server: &Agent, name: &str) -> Failure {
        if self.tools(server).is_none() {
            let message = format!("the tools of `{}` are not known yet", server.name);
            return Failure::new(FailureKind::Unavailable, message)
                .hint("try again shortly")
                .undelivered();
        }
        let failure = Failure::new(
            FailureKind::InvalidParams,
            format!("unknown tool `{}`", recorded(name)),
        );
        match server.card.is_pinned() {
            true => failure.hint(
                "a new or changed tool of this server needs approval: kgents approvals list --all",
            ),
            false => failure,
        }
    }

    fn authorize_item(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        server: &Agent,
        item: &Item,
    ) -> Result<(), Failure> {
        if self.judge(
            interaction,
            principal,
            PolicyRequest::for_item(server, item),
        )? {
            return Ok(());
        }
        let decision = interaction.judgement.as_ref();
        let mut failure = denied(principal, Action::Invoke, &server.name, decision);
        let (what, fact, name) = match item {
            Item::Tool { name, .. } => ("call the tool", REFUSED_TOOL, recorded(name)),
            Item::Prompt { name, .. } => ("get the prompt", REFUSED_ITEM, recorded(name)),
            Item::Resource { uri } => ("read the resource", REFUSED_ITEM, recorded(uri)),
            Item::Other => (
                "use the method",
                REFUSED_ITEM,
                interaction.method.to_owned(),
            ),
        };
        let how = match item {
            Item::Tool {
                arguments: Some(_), ..
            }
            | Item::Prompt {
                arguments: Some(_), ..
            } => " with these arguments",
            _ => "",
        };
        failure.message = format!(
            "{} may not {what} `{name}` of `{}`{how}",
            denied_caller(principal, decision),
            server.name
        );
        if decision.is_some_and(|decision| &*decision.policy == "policy-error") {
            failure = failure.hint("a policy reads an argument that is missing or has another type; the mesh's log names it");
        } else if decision.is_some_and(|decision| !decision.is_forbidden()) {
            failure = failure.hint("no policy permits it");
        }
        Err(failure.fact(fact, name))
    }

    /// Authorizes the tool that an A2A message selects. Also returns the call to forward instead,
    /// which names the checked tool and arguments, so that no later hop chooses again.
    pub(super) async fn check_message(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        server: &Agent,
        call: &Call,
        message: &Message,
    ) -> Result<(Checked, Option<Call>), Failure> {
        let selected = self.with_nearest_tool(server, message);
        let message = selected.as_ref().unwrap_or(message);
        let rewritten = |message| Call {
            operation: match call.operation.streams() {
                true => Operation::StreamMessage(message),
                false => Operation::SendMessage(message),
            },
            ..call.clone()
        };
        let only = || match server.card.skills.as_slice() {
            [only] => Some(only.id.clone()),
            _ => None,
        };
        let name = message_to_tool_call::named_tool(message).or_else(only);
        interaction.action.tool = name.as_deref().map(recorded);
        if !is_governed(interaction, server) {
            return Ok((
                Checked::Permitted {
                    tool: None,
                    is_exempt: false,
                },
                selected.map(rewritten),
            ));
        }
        let Some(name) = name else {
            let permitted = self.permitted_tools(principal, server)?;
            let fields: Vec<Object> = permitted.iter().map(|tool| tool.fields()).collect();
            let name = message_to_tool_call::select(&fields, message)?.text("name");
            let message = Message {
                skill: name,
                ..message.clone()
            };
            return Box::pin(self.check_message(interaction, principal, server, call, &message))
                .await;
        };
        let tool = match self
            .check_tool(interaction, principal, server, &name, None)
            .await?
        {
            Checked::Permitted {
                tool: Some(tool), ..
            } => tool,
            unknown => return Ok((unknown, None)),
        };
        if let Some(data) = &message.data {
            canonical(data.as_bytes()).map_err(|why| invalid_arguments(&tool, &why))?;
        }
        let is_routed = call.target == Target::Mesh;
        let arguments =
            message_to_tool_call::arguments_for(&tool.fields(), message, &server.name, is_routed)?;
        let arguments = Payload::of(&arguments);
        let text = String::from_utf8_lossy(arguments.as_bytes()).into_owned();
        let checked = self
            .check_tool(interaction, principal, server, &name, Some(&text))
            .await?;
        let data = Payload::of(&json!({ "tool": name })).amended(&[("arguments", Some(arguments))]);
        Ok((checked, Some(rewritten(with_only_data(message, data)))))
    }

    /// Names the best matching tool in a plain-text message. Returns `None` for a message that names
    /// its tool or carries data.
    pub(super) fn with_nearest_tool(&self, server: &Agent, message: &Message) -> Option<Message> {
        if message.skill.is_some() || message.data.is_some() {
            return None;
        }
        let skill = self
            .catalog
            .directory()
            .nearest_skill(server, &message.text, None)?;
        Some(Message {
            skill: Some(skill),
            ..message.clone()
        })
    }
}

fn depends_on(interaction: &Interaction) -> DependsOn {
    interaction
        .judgement
        .as_ref()
        .map(|decision| decision.depends_on)
        .unwrap_or_default()
}

/// Whether the latest policy decision holds the call for approval.
pub(super) fn needs_approval(interaction: &Interaction) -> bool {
    interaction
        .judgement
        .as_ref()
        .is_some_and(|decision| decision.approval.is_some())
}

/// Whether the request's item must be checked. The server's own authorization must precede this.
pub(super) fn is_governed(interaction: &Interaction, server: &Agent) -> bool {
    depends_on(interaction) != DependsOn::Agent || server.card.is_pinned()
}

/// The items of a request other than a tool call.
fn items(request: &McpCall, params: &Object) -> Vec<Item> {
    let prompt = |of: &Object| Item::Prompt {
        name: of.text("name").unwrap_or_default(),
        arguments: None,
    };
    let resource = |of: &Object| Item::Resource {
        uri: of.text("uri").unwrap_or_default(),
    };
    match request.method.as_str() {
        "prompts/get" => vec![prompt(params)],
        "resources/read" => vec![resource(params)],
        "completion/complete" => {
            let reference = params.object("ref");
            let named = reference.has("name").then(|| prompt(&reference));
            let is_resource = named.is_none() || reference.has("uri");
            named
                .into_iter()
                .chain(is_resource.then(|| resource(&reference)))
                .collect()
        }
        _ if request.listens() => {
            let uris: Vec<serde_json::Value> = params
                .object("notifications")
                .read("resourceSubscriptions")
                .unwrap_or_default();
            let uris = uris
                .iter()
                .map(|uri| uri.as_str().unwrap_or_default().to_owned());
            uris.map(|uri| Item::Resource { uri }).collect()
        }
        _ => vec![Item::Other],
    }
}

pub(super) fn object(arguments: &str) -> Result<String, String> {
    match arguments.starts_with('{') {
        true => canonical(arguments.as_bytes()),
        false => Err("they are not an object".to_owned()),
    }
}

pub(super) fn checked_arguments(tool: &Tool, given: &str) -> Result<String, Failure> {
    let schema = tool.schema().map_err(|why| {
        let message = format!("the input schema of `{}` is invalid: {why}", tool.name);
        Failure::new(FailureKind::InvalidAgentResponse, message)
            .hint("policies read arguments, so they must be checked; correct the server")
    })?;
    let checked = object(given).and_then(|arguments| schema.check(&arguments));
    checked.map_err(|why| invalid_arguments(tool, &why))
}

fn invalid_arguments(tool: &Tool, why: &str) -> Failure {
    Failure::new(
        FailureKind::InvalidParams,
        format!("invalid arguments for `{}`: {why}", tool.name),
    )
    .hint("follow the tool's input schema")
    .fact(REFUSED_TOOL, recorded(&tool.name))
}

fn with_only_data(message: &Message, data: Payload) -> Message {
    let parts = Payload::of(&[Payload::EMPTY.amended(&[("data", Some(data.clone()))])]);
    let inner = message.params.member("message").unwrap_or(Payload::EMPTY);
    Message {
        params: message
            .params
            .amended(&[("message", Some(inner.amended(&[("parts", Some(parts))])))]),
        data: Some(data),
        ..message.clone()
    }
}

/// A name from the caller, on one line and of bounded length.
fn recorded(name: &str) -> String {
    clip(name, NAME_CHARS_MAX)
}

/// A URI without its credentials, query and fragment.
fn without_secrets(uri: &str) -> String {
    let uri = uri.split(['?', '#']).next().unwrap_or_default();
    let Some((scheme, rest)) = uri.split_once("://") else {
        return uri.to_owned();
    };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    format!(
        "{scheme}://{}{path}",
        authority.rsplit('@').next().unwrap_or_default()
    )
}
