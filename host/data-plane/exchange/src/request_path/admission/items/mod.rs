//! Authorizes the tool, prompt or resource that a request asks of an MCP server.
//!
//! Every path to a tool ends here, after the server itself is authorized. Requests pass unchanged
//! unless the server is pinned or a policy in scope reads the call.

mod checked_item;
pub(crate) mod lists;
mod message;
mod params;

use super::policy::{ASK_WHY, Authorizer, denied, denied_caller};
use crate::request_path::operation_facts::message_of;
use crate::request_path::{AuditContext, Refusal};
use crate::tools::arguments::misspelt_field;
use crate::tools::{Tool, ToolCache, Tools};
use kgents_directory::Agent;
use kgents_mcp::Object;
use kgents_mcp::exchange_adapter::{REFUSED_ITEM, REFUSED_TOOL};
use kgents_ports::principal::Principal;
use kgents_ports::{
    Action, Annotations, Catalog, DependsOn, Item, PolicyDecision, PolicyRequest, Upstream, bug,
};
use kgents_types::spelling::similar;
use kgents_types::{Call, Failure, FailureKind, McpCall, Operation, Payload};
use params::{
    checked_arguments, checked_prompt_arguments, has_relative_path, items, recorded,
    without_secrets,
};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a call waits for a server's list of tools.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
/// Methods that use no particular tool, prompt or resource.
const ITEMLESS: [&str; 10] = [
    "ping",
    "server/discover",
    "tools/list",
    "prompts/list",
    "resources/list",
    "resources/templates/list",
    "skills/list",
    "tasks/get",
    "tasks/update",
    "tasks/cancel",
];

/// The inputs of the items step.
#[derive(Clone, Copy)]
pub(crate) struct Items<'a> {
    pub authorizer: Authorizer<'a>,
    pub catalog: &'a dyn Catalog,
    /// Lists a server's tools.
    pub upstream: &'a dyn Upstream,
    pub cache: &'a ToolCache,
    /// How long a server that is a program may take to start and list its tools.
    pub start_timeout: Duration,
}

/// The result of a check that did not refuse the request.
#[derive(Default)]
pub(crate) struct Checked {
    /// The tool that it calls, if the mesh knows its definition.
    pub tool: Option<Arc<Tool>>,
    /// The tools, prompts or resources that were authorized.
    pub items: Vec<Arc<Item>>,
    /// Whether it only reads or watches, and so never waits for approval.
    pub is_passive: bool,
    /// Set if the check needs the tool's definition, and this process does not know it.
    pub unknown_tool: Option<Box<Failure>>,
}

impl Items<'_> {
    /// Authorizes what a call asks of `agent`. Also returns the call to forward instead, if any.
    pub(super) async fn check(
        &self,
        context: &mut AuditContext,
        principal: &Principal,
        agent: &Agent,
        call: &Call,
    ) -> Result<(Checked, Option<Call>), Refusal> {
        // Boxed, so that they do not enlarge the future of every message.
        let checked = match (&call.operation, message_of(call)) {
            (Operation::Mcp(request), _) => {
                let checking = self.check_request(context, principal, agent, request);
                Box::pin(checking).await.map(|checked| (checked, None))
            }
            (_, Some(message)) if agent.card.is_server() => {
                Box::pin(self.check_message(context, principal, agent, call, message)).await
            }
            (_, Some(message)) => {
                let is_on_card =
                    |id: &String| agent.card.skills.iter().any(|skill| skill.id == *id);
                context.action.skill = message.skill.clone().filter(is_on_card);
                Ok((Checked::default(), None))
            }
            _ => Err(bug()),
        };
        checked.map_err(|failure| Refusal::not_forwarded(context.refusal(failure)))
    }

    /// The known tools of a server; `None` until they have been listed.
    pub(crate) fn tools(&self, server: &Agent) -> Option<Arc<Tools>> {
        Some(self.parsed(server, self.upstream.offer(server)?))
    }

    fn parsed(&self, server: &Agent, offer: Payload) -> Arc<Tools> {
        let exists = |name: &str| self.catalog.directory().agent(name).is_some();
        self.cache.of(&server.name, offer, exists)
    }

    /// The tools of a server that this caller may know of, before policies.
    fn tools_for(&self, principal: &Principal, server: &Agent) -> Arc<Tools> {
        let offer = self.upstream.offer_for(server, principal);
        offer.map_or_else(Arc::default, |offer| self.parsed(server, offer))
    }

    /// The definition by which a call is judged. It is the shared one while the caller's own list
    /// cannot be read, so that she gets the server's reason.
    fn tool(&self, principal: &Principal, server: &Agent, name: &str) -> Option<Arc<Tool>> {
        let offer = self.upstream.offer_for(server, principal);
        let offer = offer.or_else(|| self.upstream.offer(server))?;
        // An agent may list its tools before any user calls it.
        let listed_to = |caller: &Principal| self.cache.own(&server.name, caller.svid(), name);
        let own = || listed_to(principal.origin()).or_else(|| listed_to(principal));
        let shared = self.parsed(server, offer).get(name).cloned();
        // A pinned server has only the tools that were approved.
        shared.or_else(|| own().filter(|_| !server.card.is_pinned()))
    }

    /// Notes the tools in a caller's `tools/list` result that the mesh's own list lacks, so that
    /// policies can judge her calls of them.
    pub(crate) fn note_own_tools(&self, principal: &Principal, server: &Agent, result: &Payload) {
        let known = self.tools_for(principal, server);
        let listed = result.member("tools").map(|tools| tools.elements());
        let listed = listed.into_iter().flatten().filter_map(Tool::parse);
        let own: Vec<Tool> = listed
            .filter(|tool| !known.contains_key(&tool.name))
            .collect();
        if !own.is_empty() {
            self.cache
                .add_own(&server.name, principal.origin().svid(), own, Instant::now());
        }
    }

    /// Lists a server's tools again, since the wanted one may be new.
    async fn refresh_tools(&self, principal: &Principal, server: &Agent) -> Result<(), Failure> {
        if self.upstream.has_own_offer(server, principal) {
            self.upstream
                .refresh_own_offer(server, principal, true)
                .await;
            return Ok(());
        }
        let is_known = self.tools(server).is_some();
        if is_known && !self.cache.may_refresh(&server.name, Instant::now()) {
            return Ok(());
        }
        // Each new leader starts the program again, which can take long.
        let timeout = if !is_known && server.card.program.is_some() {
            self.start_timeout
        } else {
            REFRESH_TIMEOUT
        };
        match tokio::time::timeout(timeout, self.upstream.read_offer(server)).await {
            Ok(Err(failure)) if !is_known && failure.kind == FailureKind::Unreachable => {
                Err(failure.undelivered())
            }
            _ => Ok(()),
        }
    }

    /// Authorizes the items of an MCP request.
    async fn check_request(
        &self,
        context: &mut AuditContext,
        principal: &Principal,
        server: &Agent,
        request: &McpCall,
    ) -> Result<Checked, Failure> {
        let is_governed = is_governed(context, server);
        if ITEMLESS.contains(&request.method.as_str()) {
            return Ok(Checked {
                is_passive: true,
                ..Checked::default()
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
                .check_tool(context, principal, server, &name, Some(arguments))
                .await;
        }
        // These may name several items, and nobody could wait for their approval.
        let is_passive = request.listens() || request.method == "completion/complete";
        let mut permitted = Vec::new();
        for mut item in items(request, &params) {
            if is_governed {
                self.authorize_item(context, principal, server, &item)?;
            }
            if let Item::Prompt {
                arguments: checked, ..
            } = &mut item
                && !is_passive
                && depends_on(context) == DependsOn::Arguments
            {
                let on_name = context.decision.judgement.as_ref();
                *checked = Some(checked_prompt_arguments(arguments, on_name)?);
                self.authorize_item(context, principal, server, &item)?;
            }
            if is_passive && needs_approval(context) {
                let message = "this needs approval, so it cannot be watched or completed";
                return Err(Failure::new(FailureKind::Denied, message).fact(REFUSED_ITEM, ""));
            }
            permitted.push(Arc::new(item));
        }
        Ok(Checked {
            items: permitted,
            is_passive,
            ..Checked::default()
        })
    }

    /// Authorizes a tool, and then its arguments if they are given.
    async fn check_tool(
        &self,
        context: &mut AuditContext,
        principal: &Principal,
        server: &Agent,
        name: &str,
        arguments: Option<&str>,
    ) -> Result<Checked, Failure> {
        let is_governed = is_governed(context, server);
        if is_governed && server.card.user_login().is_some() {
            // Nothing reads a user's own list in the background.
            self.upstream
                .refresh_own_offer(server, principal, false)
                .await;
        }
        let mut tool = self.tool(principal, server, name);
        if !is_governed {
            // A policy that is added while the call runs still needs its item.
            let unknown = || Item::Tool {
                name: name.to_owned(),
                annotations: Annotations::default(),
                arguments: None,
            };
            let items = vec![Arc::new(tool.as_deref().map_or_else(unknown, Tool::item))];
            return Ok(Checked {
                tool,
                items,
                ..Checked::default()
            });
        }
        if tool.is_none() {
            self.refresh_tools(principal, server).await?;
            tool = self.tool(principal, server, name);
        }
        // A lenient server might take an unknown name for that of a forbidden tool.
        let Some(tool) = tool else {
            let permitted = self.permitted_tools(principal, server)?;
            let meant = similar(name, permitted.iter().map(|tool| tool.name.as_str()));
            let failure = self
                .unknown_tool(server, name)
                .suggesting(meant.first().copied());
            return Ok(Checked {
                unknown_tool: Some(Box::new(failure)),
                ..Checked::default()
            });
        };
        let mut item = tool.item();
        self.authorize_item(context, principal, server, &item)?;
        if let Some(given) = arguments.filter(|_| depends_on(context) == DependsOn::Arguments) {
            let checked = checked_arguments(&tool, given, context.decision.judgement.as_ref())?;
            if let Item::Tool { arguments, .. } = &mut item {
                *arguments = Some(checked);
            }
            self.authorize_item(context, principal, server, &item)?;
        }
        Ok(Checked {
            tool: Some(tool),
            items: vec![Arc::new(item)],
            ..Checked::default()
        })
    }

    pub(crate) fn unknown_tool(&self, server: &Agent, name: &str) -> Failure {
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
        if server.card.is_pinned() {
            failure.hint(
                "a new or changed tool of this server needs approval: kgents approvals list --all",
            )
        } else {
            failure
        }
    }

    fn authorize_item(
        &self,
        context: &mut AuditContext,
        principal: &Principal,
        server: &Agent,
        item: &Item,
    ) -> Result<(), Failure> {
        let request = PolicyRequest::for_item(server, item);
        let [decision] = self.authorizer.evaluate(context, principal, [request])?;
        if context.decision.judgement.insert(decision).allowed {
            return Ok(());
        }
        let decision = context.decision.judgement.as_ref();
        let mut failure = denied(principal, Action::Invoke, &server.name, decision);
        let (what, fact, name) = match item {
            Item::Tool { name, .. } => ("call the tool", REFUSED_TOOL, recorded(name)),
            Item::Prompt { name, .. } => ("get the prompt", REFUSED_ITEM, recorded(name)),
            Item::Resource { uri } => ("read the resource", REFUSED_ITEM, recorded(uri)),
            Item::AnyResource | Item::Other => (
                "use the method",
                REFUSED_ITEM,
                context.action.method.to_string(),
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
        } else if has_relative_path(item) {
            failure = failure.hint(
                "policies can judge only absolute paths; if a path is relative, give it in full",
            );
        } else if let Some(hint) = decision.and_then(PolicyDecision::condition_hint) {
            failure = failure.hint(hint);
        } else if decision.is_some_and(|decision| !decision.is_forbidden()) {
            failure = failure.hint(ASK_WHY);
        }
        Err(failure.fact(fact, name))
    }
}

/// Names the item of an MCP request in the audit event, also if the request is refused later.
pub(crate) fn note_item(context: &mut AuditContext, request: &McpCall) {
    let text =
        |name| serde_json::from_slice::<String>(request.params.member(name)?.as_bytes()).ok();
    let action = &mut context.action;
    match request.method.as_str() {
        "tools/call" => action.tool = text("name").map(|name| recorded(&name)),
        "prompts/get" => action.prompt = text("name").map(|name| recorded(&name)),
        _ if request.reads_uri() => {
            action.resource = text("uri").map(|uri| recorded(&without_secrets(&uri)))
        }
        _ => {}
    }
}

fn depends_on(context: &AuditContext) -> DependsOn {
    context
        .decision
        .judgement
        .as_ref()
        .map(|decision| decision.depends_on)
        .unwrap_or_default()
}

/// Whether the latest policy decision holds the call for approval.
pub(crate) fn needs_approval(context: &AuditContext) -> bool {
    context
        .decision
        .judgement
        .as_ref()
        .is_some_and(|decision| decision.approval.is_some())
}

/// Whether the request's item must be checked. The server's own authorization must precede this.
pub(crate) fn is_governed(context: &AuditContext, server: &Agent) -> bool {
    depends_on(context) != DependsOn::Agent || server.card.is_pinned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use serde_json::json;

    /// Checks a call of `tool` at a server whose policies read the tool.
    async fn check(tool: &str, forbidden: Option<Action>) -> Result<Checked, Refusal> {
        let ports = ItemPorts {
            policy: FakePolicy(forbidden),
            ..ItemPorts::default()
        };
        let call = call_tool(&json!({ "name": tool }));
        let mut context = context(&call, &[ada()]);
        context.decision.judgement = Some(PolicyDecision {
            allowed: true,
            depends_on: DependsOn::Item,
            ..PolicyDecision::none()
        });
        let (checked, _) = ports
            .items()
            .check(&mut context, &ada(), &agent(), &call)
            .await?;
        Ok(checked)
    }

    #[tokio::test]
    async fn a_tool_is_authorized_by_its_definition() {
        assert_eq!(
            check("fold", None).await.unwrap().tool.unwrap().name,
            "fold"
        );
        assert!(check("cut", None).await.unwrap().unknown_tool.is_some());
    }

    #[tokio::test]
    async fn a_forbidden_tool_is_refused_with_its_policy() {
        let refusal = check("fold", Some(Action::Invoke)).await.err().unwrap();
        assert_eq!(refusal.policy(), Some("no"));
        assert_eq!(
            refusal.failure.message,
            "`ada@example.com` may not call the tool `fold` of `helper`"
        );
    }
}
