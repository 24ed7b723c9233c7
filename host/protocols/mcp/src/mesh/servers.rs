//! Aggregates all upstream MCP servers at one endpoint, under prefixed names: `AGENT__NAME` for
//! tools and prompts, `kgents+AGENT+URI` for resources, `AGENT+ID` for tasks. Responses pass
//! unchanged, except that those names are rewritten.

use std::collections::BTreeMap;

use futures_util::stream::{self, StreamExt};
use kgents_types::{Failure, FailureKind, Payload};

use super::a2a_content::signed;
use super::resource_watch::UPDATED;
use super::rights::Rights;
use super::skills::{agent_part, may_be_digest, name, split};
use super::{Exchange, Known, Passthrough, Replied};
use crate::ask::{Ask, Event, Events, META};
use crate::catalog::Offer;
use crate::exchange_adapter;
use crate::fault;
use crate::object::Object;

/// What URIs of resources elsewhere begin with.
const ELSEWHERE: &str = "kgents+";
/// The scheme of an MCP App's page. Hosts render no other, so it stays in front.
const UI: &str = "ui://";

/// What servers have that the caller may call: lists by the names of the protocol.
pub(super) fn list(rights: &Rights, what: &str) -> Vec<Object> {
    let mut all = Vec::new();
    for agent in rights.agents.iter().filter(|agent| agent.invoke) {
        let Some(offer) = &agent.offer else { continue };
        let (items, member) = match what {
            "tools" => (&offer.tools, "name"),
            "prompts" => (&offer.prompts, "name"),
            "resources" => (&offer.resources, "uri"),
            _ => (&offer.resource_templates, "uriTemplate"),
        };
        for item in items {
            let Some(own) = item.text(member) else {
                continue;
            };
            let mut item = item.clone();
            item.set(
                member,
                &match member {
                    "name" => name(&agent.name, &own),
                    _ => uri(&agent.name, &own),
                },
            );
            all.push(with_app_page(item, &agent.name));
        }
    }
    all
}

/// What a resource of a server is called here.
pub(super) fn uri(agent: &str, own: &str) -> String {
    match own.strip_prefix(UI) {
        Some(page) => format!("{UI}{ELSEWHERE}{agent}+{page}"),
        None => format!("{ELSEWHERE}{agent}+{own}"),
    }
}

/// A tool or a result whose `_meta` names its MCP App's page by the URI that it has here.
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
    // The extension's earlier form, and that of OpenAI's Apps SDK.
    for member in ["ui/resourceUri", "openai/outputTemplate"] {
        is_renamed |= rename(&mut meta, member);
    }
    if is_renamed {
        item.set(META, &meta);
    }
    item
}

/// A request for something that a server has, as that server knows it.
pub(super) fn asked(exchange: &dyn Exchange, ask: &Ask) -> Option<(String, Ask)> {
    let mut ask = ask.clone();
    // A stream that it has opened here is one to the mesh.
    ask.client.hears_in_calls = ask.method == "tools/call";
    let agent = match ask.method.as_str() {
        "resources/read" => {
            let (agent, own) = of_uri(&ask.params.text("uri")?)?;
            ask.params.set("uri", &own);
            agent
        }
        "completion/complete" => {
            let mut reference = ask.params.object("ref");
            let agent =
                if let Some((agent, own)) = reference.text("uri").and_then(|uri| of_uri(&uri)) {
                    reference.set("uri", &own);
                    agent
                } else {
                    let (agent, own) = of_name(exchange, "prompts", &reference.text("name")?)?;
                    reference.set("name", &own);
                    agent
                };
            ask.params.set("ref", &reference);
            agent
        }
        method if method.starts_with("tasks/") => {
            let (agent, own) = of_task(exchange, &ask.params.text("taskId")?)?;
            ask.params.set("taskId", &own);
            agent
        }
        method => {
            let what = if method == "tools/call" {
                "tools"
            } else {
                "prompts"
            };
            let (agent, own) = of_name(exchange, what, &ask.params.text("name")?)?;
            ask.params.set("name", &own);
            agent
        }
    };
    Some((agent, ask))
}

fn of_uri(uri: &str) -> Option<(String, String)> {
    let (scheme, uri) = uri.strip_prefix(UI).map_or(("", uri), |page| (UI, page));
    let (agent, own) = uri.strip_prefix(ELSEWHERE)?.split_once('+')?;
    Some((agent.to_owned(), format!("{scheme}{own}")))
}

/// Whose a task is, and what it is called there; nothing where it is an agent's of A2A.
fn of_task(exchange: &dyn Exchange, id: &str) -> Option<(String, String)> {
    let (agent, own) = id.split_once('+')?;
    let known = exchange.agents(agent_part(agent)).into_iter();
    let mut servers = known.filter(|known| known.is_server);
    let server = servers.find(|server| server.name == agent)?;
    Some((server.name, own.to_owned()))
}

/// Whose a tool or prompt is, and what it is called there.
fn of_name(exchange: &dyn Exchange, what: &str, given: &str) -> Option<(String, String)> {
    let (part, own) = split(given)?;
    let known = exchange.agents(part).into_iter();
    let servers: Vec<Known> = known.filter(|known| known.is_server).collect();
    let as_it_stands = || {
        let server = servers
            .iter()
            .find(|server| name(&server.name, own) == given)?;
        Some((server.name.clone(), own.to_owned()))
    };
    if !may_be_digest(own) {
        return as_it_stands();
    }
    // A name that did not fit is found among those that there are.
    let listed = servers.iter().find_map(|server| {
        let offer = server.offer.as_ref()?;
        let offer: Offer = serde_json::from_slice(offer.as_bytes()).unwrap_or_default();
        let items = if what == "tools" {
            offer.tools
        } else {
            offer.prompts
        };
        let mut names = items.iter().filter_map(|item| item.text("name"));
        let own = names.find(|own| name(&server.name, own) == given)?;
        Some((server.name.clone(), own))
    });
    listed.or_else(as_it_stands)
}

/// Whose these resources are, with what they are called there.
pub(super) fn owners(uris: &[String]) -> BTreeMap<String, Vec<String>> {
    let mut owners: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (agent, own) in uris.iter().filter_map(|uri| of_uri(uri)) {
        owners.entry(agent).or_default().push(own);
    }
    owners
}

/// Passes a request on, and what comes back with names that lead back here. A caller who may not
/// see the server is answered as where there is none; so is who wants something of a kind that
/// the server does not know.
pub(super) fn pass(passed: &Passthrough, agent: String, ask: Ask, as_none: Events) -> Events {
    // A tool may say the same of what it does itself.
    let is_tool = ask.method == "tools/call";
    let has_none = move |failure: &Failure| {
        let code = failure.agent_error.as_ref().map(|error| error.code);
        let knows_none = !is_tool && code == Some(fault::METHOD_NOT_FOUND);
        knows_none || failure.kind == FailureKind::UnknownAgent
    };
    let running = passed.run(ask);
    let answered = async move {
        let Replied { head, body } = running.await;
        let mut as_none = Some(as_none);
        let back = move |piece: Result<Payload, Failure>| {
            if piece.as_ref().is_err_and(has_none) {
                return stream::iter(as_none.take()).flatten().left_stream();
            }
            let event = match exchange_adapter::event(piece) {
                Event::End(Ok(result)) => Event::End(Ok(signed(renamed(result, &agent), &head))),
                Event::Notification { method, params } if method == UPDATED => {
                    let params = moved(params, &agent);
                    Event::Notification { method, params }
                }
                event => event,
            };
            stream::iter([event]).right_stream()
        };
        body.pieces().flat_map(back)
    };
    stream::once(answered).flatten().boxed()
}

/// A result in which resources and tasks of that server are called as they are here.
fn renamed(mut result: Object, agent: &str) -> Object {
    if let Some(own) = result.text("taskId").filter(|_| result.has("status")) {
        result.set("taskId", &format!("{agent}+{own}"));
        if result.has("result") {
            result.set("result", &renamed(result.object("result"), agent));
        }
    }
    if let Some(contents) = result.read::<Vec<Object>>("contents") {
        let contents = contents.into_iter().map(|item| moved(item, agent));
        result.set("contents", &contents.collect::<Vec<Object>>());
    }
    let blocks = result.read::<Vec<Object>>("content").unwrap_or_default();
    if blocks.iter().any(is_resource) {
        let blocks = blocks.into_iter().map(|block| shown(block, agent));
        result.set("content", &blocks.collect::<Vec<Object>>());
    }
    // Each message of a prompt has one block.
    let mut messages = result.read::<Vec<Object>>("messages").unwrap_or_default();
    let mut has_resource = false;
    for message in &mut messages {
        let block = message.object("content");
        if is_resource(&block) {
            message.set("content", &shown(block, agent));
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

/// A block that may be a resource or a link to one.
fn shown(block: Object, agent: &str) -> Object {
    if !is_resource(&block) {
        return block;
    }
    let mut block = moved(block, agent);
    if block.has("resource") {
        block.set("resource", &moved(block.object("resource"), agent));
    }
    block
}

fn moved(mut item: Object, agent: &str) -> Object {
    if let Some(own) = item.text("uri") {
        item.set("uri", &uri(agent, &own));
    }
    item
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ask::{Client, Service, TASKS};
    use crate::fault::Fault;
    use crate::mesh::{Answered, Mesh};
    use futures_util::future::BoxFuture;
    use kgents_types::{Call, Operation, ReplyHead};
    use serde_json::json;
    use std::sync::Arc;

    /// The server `files`, which not everybody may see. It finds nothing.
    #[derive(Default)]
    struct Files {
        is_hidden: bool,
        /// Whether it has tools alone.
        is_bare: bool,
    }

    impl Exchange for Files {
        fn run(&self, call: Call) -> BoxFuture<'static, Replied> {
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
            Box::pin(async { Replied { head, body } })
        }

        fn revision(&self) -> crate::mesh::Revision {
            crate::mesh::Revision::default()
        }

        fn agents(&self, part: &str) -> Vec<Known> {
            let tools = json!([{ "name": "admin.tools.list" }, { "name": "x".repeat(80) }]);
            let files = Known {
                name: "files".to_owned(),
                is_server: true,
                offer: Some(Payload::of(&json!({ "tools": tools }))),
                ..Known::default()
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
    fn a_tool_is_asked_for_by_its_server_s_own_name() {
        let files = Files::default();
        let long = "x".repeat(80);
        // The last two are not in the list that was read.
        for own in ["admin.tools.list", long.as_str(), "read", "read-1a2b3c4d"] {
            let called = ask("tools/call", &json!({ "name": name("files", own) }));
            let (agent, asked) = asked(&files, &called).unwrap();
            assert_eq!(
                (agent.as_str(), asked.name().as_deref()),
                ("files", Some(own))
            );
            assert!(asked.client.hears_in_calls);
        }
        let nobodys = ask("tools/call", &json!({ "name": "nobody__read" }));
        assert!(asked(&files, &nobodys).is_none());
    }

    #[tokio::test]
    async fn a_server_that_is_hidden_cannot_be_told_from_none() {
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
    async fn a_prompt_of_a_server_without_any_is_missing_and_no_method_is() {
        let files = Files {
            is_bare: true,
            ..Files::default()
        };
        let asked = ask("prompts/get", &json!({ "name": "files__x" }));
        let ended = Mesh::new(Arc::new(files)).answer(asked).next().await;
        let Some(Event::End(Err(missing))) = ended else {
            panic!("{ended:?}");
        };
        assert_eq!(missing.code, fault::INVALID_PARAMS);
        assert_eq!(missing.message, "unknown prompt `files__x`");
    }

    #[test]
    fn resources_in_results_can_be_read_here() {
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
        let renamed = renamed(Object::of(&result("file:///x")), "files");
        let renamed = serde_json::to_value(renamed).unwrap();
        assert_eq!(renamed, result("kgents+files+file:///x"));
    }
}
