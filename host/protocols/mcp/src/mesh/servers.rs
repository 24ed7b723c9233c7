//! Aggregates all upstream MCP servers at one endpoint, under prefixed names: `AGENT__NAME` for
//! tools and prompts, `kgents+AGENT+URI` for resources, `AGENT+ID` for tasks. Responses pass
//! unchanged, except that those names are rewritten.

use std::collections::BTreeMap;

use futures_util::stream::{self, StreamExt};
use kgents_types::{Failure, FailureKind, Payload};

use super::a2a_content::with_reply_meta;
use super::rights::Rights;
use super::skills::{agent_part, is_name, long_name, may_be_digest, name, split};
use super::{AgentToolInfo, CallResponse, Exchange, Passthrough};
use crate::ask::{Ask, Client, Event, Events, META};
use crate::catalog::Offer;
use crate::client_lists::ClientLists;
use crate::exchange_adapter;
use crate::fault;
use crate::message::UPDATED;
use crate::object::Object;

/// The URI prefix of upstream resources.
const UPSTREAM_PREFIX: &str = "kgents+";
/// The URI scheme of an MCP App's page. Hosts render only this scheme, so the prefix goes after it.
pub(super) const UI: &str = "ui://";
/// Where `_meta` has an app's page in the extension's earlier form, and in OpenAI's Apps SDK.
pub(super) const PAGE_FIELDS: [&str; 2] = ["ui/resourceUri", "openai/outputTemplate"];

/// Lists the items of one kind from all servers that the caller may invoke, with prefixed names.
pub(super) fn list(rights: &Rights, kind: &str) -> Vec<Object> {
    let mut all = Vec::new();
    for agent in rights.agents.iter().filter(|agent| agent.invoke) {
        let Some(offer) = &agent.offer else { continue };
        let (items, member) = match kind {
            "tools" => (&offer.tools, "name"),
            "prompts" => (&offer.prompts, "name"),
            "resources" => (&offer.resources, "uri"),
            _ => (&offer.resource_templates, "uriTemplate"),
        };
        for item in items {
            let Some(original) = item.text(member) else {
                continue;
            };
            let mut item = item.clone();
            item.set(
                member,
                &match kind {
                    "tools" => name(&agent.name, &original),
                    "prompts" => long_name(&agent.name, &original),
                    _ => uri(&agent.name, &original),
                },
            );
            all.push(with_app_page(item, &agent.name));
        }
    }
    all
}

/// Prefixes an upstream resource URI.
pub(super) fn uri(agent: &str, original: &str) -> String {
    match original.strip_prefix(UI) {
        Some(page) => format!("{UI}{UPSTREAM_PREFIX}{agent}+{page}"),
        None => format!("{UPSTREAM_PREFIX}{agent}+{original}"),
    }
}

/// Prefixes the MCP App page URI in the `_meta` of a tool or result.
fn with_app_page(mut item: Object, agent: &str) -> Object {
    let rename = |holder: &mut Object, member: &str| {
        let page = holder.text(member).filter(|page| page.starts_with(UI));
        page.map(|page| holder.set(member, &uri(agent, &page)))
            .is_some()
    };
    let mut meta = item.object(META);
    let mut ui = meta.object("ui");
    let mut is_renamed = rename(&mut ui, "resourceUri");
    if is_renamed {
        meta.set("ui", &ui);
    }
    for member in PAGE_FIELDS {
        is_renamed |= rename(&mut meta, member);
    }
    if is_renamed {
        item.set(META, &meta);
    }
    item
}

/// Finds the server that a request targets, and strips the prefix from the request.
pub(super) fn resolve(exchange: &dyn Exchange, ask: &Ask) -> Option<(String, Ask)> {
    let mut ask = ask.clone();
    // The client's standalone stream leads to the mesh, not to this server.
    ask.client.lacks_standalone_stream = ask.method == "tools/call";
    let agent = match ask.method.as_str() {
        "resources/read" => {
            let (agent, original) = of_uri(&ask.params.text("uri")?)?;
            ask.params.set("uri", &original);
            agent
        }
        "completion/complete" => {
            let mut reference = ask.params.object("ref");
            let agent = if let Some((agent, original)) =
                reference.text("uri").and_then(|uri| of_uri(&uri))
            {
                reference.set("uri", &original);
                agent
            } else {
                let name = reference.text("name")?;
                let (agent, original) = of_name(exchange, &ask.client, "prompts", &name)?;
                reference.set("name", &original);
                agent
            };
            ask.params.set("ref", &reference);
            agent
        }
        method if method.starts_with("tasks/") => {
            let (agent, original) = of_task(exchange, &ask.params.text("taskId")?)?;
            ask.params.set("taskId", &original);
            agent
        }
        method => {
            let kind = if method == "tools/call" {
                "tools"
            } else {
                "prompts"
            };
            let name = ask.params.text("name")?;
            let (agent, original) = of_name(exchange, &ask.client, kind, &name)?;
            ask.params.set("name", &original);
            agent
        }
    };
    Some((agent, ask))
}

fn of_uri(uri: &str) -> Option<(String, String)> {
    let (scheme, uri) = uri.strip_prefix(UI).map_or(("", uri), |page| (UI, page));
    let (agent, original) = uri.strip_prefix(UPSTREAM_PREFIX)?.split_once('+')?;
    Some((agent.to_owned(), format!("{scheme}{original}")))
}

/// Resolves a task id to its server and upstream id. Returns `None` for an A2A task.
fn of_task(exchange: &dyn Exchange, id: &str) -> Option<(String, String)> {
    let (agent, original) = id.split_once('+')?;
    let known = exchange.agents(agent_part(agent)).into_iter();
    let mut servers = known.filter(|known| known.is_server);
    let server = servers.find(|server| server.name == agent)?;
    Some((server.name, original.to_owned()))
}

/// Resolves a tool or prompt name to its server and upstream name.
fn of_name(
    exchange: &dyn Exchange,
    client: &Client,
    kind: &str,
    given: &str,
) -> Option<(String, String)> {
    let (part, original) = split(given)?;
    let known = exchange.agents(agent_part(part)).into_iter();
    let servers: Vec<AgentToolInfo> = known.filter(|known| known.is_server).collect();
    let verbatim = || {
        let server = servers
            .iter()
            .find(|server| is_name(given, &server.name, original))?;
        Some((server.name.clone(), original.to_owned()))
    };
    if !may_be_digest(original) {
        return verbatim();
    }
    // A shortened name must be looked up in the server's list.
    let listed = servers.iter().find_map(|server| {
        let offer = server.offer.as_ref();
        let offer = offer.and_then(|offer| serde_json::from_slice(offer.as_bytes()).ok());
        let offer: Offer = offer.unwrap_or_default();
        // The card names the tools before this process has fetched the list.
        let (items, on_card) = match kind {
            "tools" => (offer.tools, server.skills.as_slice()),
            _ => (offer.prompts, &[][..]),
        };
        let names = items.iter().filter_map(|item| item.text("name"));
        let own =
            |lists: &ClientLists| lists.with(&server.name, |known| known.names.get(kind).cloned());
        let own = client.lists.as_deref().and_then(own).unwrap_or_default();
        let mut names = names.chain(on_card.iter().cloned()).chain(own);
        let original = names.find(|original| is_name(given, &server.name, original))?;
        Some((server.name.clone(), original))
    });
    listed.or_else(verbatim)
}

/// Groups prefixed URIs by server, as upstream URIs.
pub(super) fn owners(uris: &[String]) -> BTreeMap<String, Vec<String>> {
    let mut owners: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (agent, original) in uris.iter().filter_map(|uri| of_uri(uri)) {
        owners.entry(agent).or_default().push(original);
    }
    owners
}

/// Forwards a request and prefixes the names in the response. Answers with `not_found` if the server
/// is hidden from the caller or does not implement the method.
pub(super) fn pass(server: &Passthrough, agent: String, ask: Ask, not_found: Events) -> Events {
    // A tool may return `MethodNotFound` for its own reasons.
    let is_tool = ask.method == "tools/call";
    let is_not_found = move |failure: &Failure| {
        let code = failure.agent_error.as_ref().map(|error| error.code);
        let is_unimplemented = !is_tool && code == Some(fault::METHOD_NOT_FOUND);
        is_unimplemented || failure.kind == FailureKind::UnknownAgent
    };
    let running = server.run(ask);
    let answered = async move {
        let CallResponse { head, body } = running.await;
        let mut not_found = Some(not_found);
        let convert = move |piece: Result<Payload, Failure>| {
            if piece.as_ref().is_err_and(is_not_found) {
                return stream::iter(not_found.take()).flatten().left_stream();
            }
            let event = if is_tool {
                exchange_adapter::tool_event(piece)
            } else {
                exchange_adapter::event(piece)
            };
            let event = match event {
                Event::End(Ok(result)) => {
                    Event::End(Ok(with_reply_meta(prefixed(result, &agent), &head)))
                }
                Event::Notification { method, params } if method == UPDATED => {
                    let params = prefix_uri(params, &agent);
                    Event::Notification { method, params }
                }
                event => event,
            };
            stream::iter([event]).right_stream()
        };
        body.pieces().flat_map(convert)
    };
    stream::once(answered).flatten().boxed()
}

/// Prefixes the resource URIs and task ids in a result.
fn prefixed(mut result: Object, agent: &str) -> Object {
    if let Some(original) = result.text("taskId").filter(|_| result.has("status")) {
        result.set("taskId", &format!("{agent}+{original}"));
        if result.has("result") {
            result.set("result", &prefixed(result.object("result"), agent));
        }
    }
    if let Some(contents) = result.read::<Vec<Object>>("contents") {
        let contents = contents.into_iter().map(|item| prefix_uri(item, agent));
        result.set("contents", &contents.collect::<Vec<Object>>());
    }
    let blocks = result.read::<Vec<Object>>("content").unwrap_or_default();
    if blocks.iter().any(is_resource) {
        let blocks = blocks.into_iter().map(|block| prefix_block(block, agent));
        result.set("content", &blocks.collect::<Vec<Object>>());
    }
    // Each message of a prompt has one block.
    let mut messages = result.read::<Vec<Object>>("messages").unwrap_or_default();
    let mut has_resource = false;
    for message in &mut messages {
        let block = message.object("content");
        if is_resource(&block) {
            message.set("content", &prefix_block(block, agent));
            has_resource = true;
        }
    }
    if has_resource {
        result.set("messages", &messages);
    }
    with_app_page(result, agent)
}

fn is_resource(block: &Object) -> bool {
    let kind = block.text("type");
    kind.is_some_and(|kind| kind.starts_with("resource"))
}

/// Prefixes the URI of a resource block or resource link.
fn prefix_block(block: Object, agent: &str) -> Object {
    if !is_resource(&block) {
        return block;
    }
    let mut block = prefix_uri(block, agent);
    if block.has("resource") {
        block.set("resource", &prefix_uri(block.object("resource"), agent));
    }
    block
}

pub(super) fn prefix_uri(mut item: Object, agent: &str) -> Object {
    if let Some(original) = item.text("uri") {
        item.set("uri", &uri(agent, &original));
    }
    item
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ask::{Service, TASKS};
    use crate::fault::Fault;
    use crate::mesh::{Answered, Mesh};
    use futures_util::future::BoxFuture;
    use kgents_types::{Call, Operation, ReplyHead};
    use serde_json::json;
    use std::sync::Arc;

    /// The server `files`, which may be hidden from the caller. It fails every MCP request.
    #[derive(Default)]
    struct Files {
        is_hidden: bool,
        /// Whether it implements only tools.
        is_bare: bool,
    }

    impl Exchange for Files {
        fn run(&self, call: Call) -> BoxFuture<'static, CallResponse> {
            let answer = match call.operation {
                Operation::Rights => Ok(Payload::of(
                    &json!({ "cluster": "", "may": [], "agents": [] }),
                )),
                _ if self.is_hidden => {
                    let message = "there is no agent `files` for you here";
                    Err(Failure::new(FailureKind::UnknownAgent, message))
                }
                Operation::Mcp(call) if self.is_bare => {
                    exchange_adapter::piece(Event::End(Err(Fault::method(&call.method))))
                }
                _ => exchange_adapter::piece(Event::End(Err(Fault::params(
                    "no agent has this file",
                )))),
            };
            let head = ReplyHead::default();
            let body = Answered::Once(answer);
            Box::pin(async { CallResponse { head, body } })
        }

        fn revision(&self) -> crate::mesh::Revision {
            crate::mesh::Revision::default()
        }

        fn agents(&self, part: &str) -> Vec<AgentToolInfo> {
            let tools = json!([{ "name": "admin.tools.list" }, { "name": "x".repeat(80) }]);
            let files = AgentToolInfo {
                name: "files".to_owned(),
                is_server: true,
                offer: Some(Payload::of(&json!({ "tools": tools }))),
                ..AgentToolInfo::default()
            };
            (part == "files").then_some(files).into_iter().collect()
        }
    }

    fn ask(method: &str, params: &serde_json::Value) -> Ask {
        let capabilities = json!({ "extensions": { TASKS: {} } });
        Ask {
            method: method.to_owned(),
            params: Object::of(params),
            client: Client {
                capabilities: Object::of(&capabilities),
                ..Client::default()
            },
            mirrored: Vec::new(),
        }
    }

    #[test]
    fn tools_are_called_by_their_upstream_name() {
        let files = Files::default();
        let long = "x".repeat(80);
        // The last two are not in the fetched catalog.
        for original in ["admin.tools.list", long.as_str(), "read", "read-1a2b3c4d"] {
            let called = ask("tools/call", &json!({ "name": name("files", original) }));
            let (agent, resolved) = resolve(&files, &called).unwrap();
            assert_eq!(
                (agent.as_str(), resolved.name().as_deref()),
                ("files", Some(original))
            );
            assert!(resolved.client.lacks_standalone_stream);
        }
        let unknown = ask("tools/call", &json!({ "name": "nobody__read" }));
        assert!(resolve(&files, &unknown).is_none());
    }

    #[tokio::test]
    async fn a_hidden_server_looks_like_a_missing_one() {
        let answered = async |is_hidden: bool, ask: Ask| {
            let is_bare = false;
            let mesh = Mesh::new(Arc::new(Files { is_hidden, is_bare }));
            let event = mesh.answer(ask).next().await.unwrap();
            format!("{event:?}")
        };
        let completed = json!({ "ref": { "type": "ref/prompt", "name": "files__x" },
            "argument": { "name": "a", "value": "" } });
        for (method, params) in [
            ("tools/call", json!({ "name": "files__x" })),
            ("prompts/get", json!({ "name": "files__x" })),
            ("resources/read", json!({ "uri": "kgents+files+file:///x" })),
            ("completion/complete", completed),
            ("tasks/get", json!({ "taskId": "files+1" })),
        ] {
            let hidden = answered(true, ask(method, &params)).await;
            let other = params.to_string().replace("files", "nobody");
            let other = serde_json::from_str(&other).unwrap();
            let missing = answered(true, ask(method, &other)).await;
            assert_eq!(hidden.replace("files", "nobody"), missing);
            let seen = answered(false, ask(method, &params)).await;
            assert!(seen.contains("no agent has this file"), "{method}: {seen}");
        }
    }

    #[tokio::test]
    async fn a_server_without_prompts_reports_an_unknown_prompt() {
        let files = Files {
            is_bare: true,
            ..Files::default()
        };
        let request = ask("prompts/get", &json!({ "name": "files__x" }));
        let ended = Mesh::new(Arc::new(files)).answer(request).next().await;
        let Some(Event::End(Err(missing))) = ended else {
            panic!("{ended:?}");
        };
        assert_eq!(missing.code, fault::INVALID_PARAMS);
        assert_eq!(missing.message, "unknown prompt `files__x`");
    }

    #[test]
    fn resource_uris_in_results_are_prefixed() {
        let link = |uri: &str| json!({ "type": "resource_link", "uri": uri });
        let whole = |uri: &str| json!({ "type": "resource", "resource": { "uri": uri } });
        let text = json!({ "type": "text", "text": "file:///x" });
        let result = |uri: &str| {
            json!({
                "content": [link(uri), whole(uri), text],
                "contents": [{ "uri": uri }],
                "messages": [
                    { "role": "user", "content": link(uri) },
                    { "role": "user", "content": whole(uri) },
                    { "role": "user", "content": text },
                ],
            })
        };
        let prefixed = prefixed(Object::of(&result("file:///x")), "files");
        let prefixed = serde_json::to_value(prefixed).unwrap();
        assert_eq!(prefixed, result("kgents+files+file:///x"));
    }
}
