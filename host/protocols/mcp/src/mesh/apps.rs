//! Serves the requests of an MCP App, whose HTML has its server's own tool names and URIs. Its host
//! does not say which app is asking, so the name must belong to exactly one server with an app.

use std::sync::Arc;

use futures_util::stream::{self, StreamExt};

use super::own_lists::List;
use super::resources::SCHEME;
use super::rights::Rights;
use super::servers::{self, UI};
use super::{Mesh, Passthrough, skills, tools};
use crate::ask::{self, Ask, Events, META, Service};
use crate::catalog::Offer;
use crate::fault::Fault;
use crate::object::Object;

impl Mesh {
    /// Answers a request that names no server: as the mesh itself, or else for an app.
    pub(super) fn unprefixed(self, mut ask: Ask) -> Events {
        let answering = async move {
            let mesh = self.traced(&ask);
            match mesh.server_of_app(&ask).await {
                Ok(None) => ask::later(self.once(ask)),
                Ok(Some(server)) if ask.method == "tools/call" => {
                    let not_found = ask::later(self.clone().once(ask.clone()));
                    ask.client.lacks_standalone_stream = true;
                    self.forward(server, ask, not_found)
                }
                // The app expects its own URIs in the contents.
                Ok(Some(server)) => {
                    Passthrough::new(Arc::clone(&self.exchange), server).answer(ask)
                }
                Err(fault) => ask::once(Err(fault)),
            }
        };
        stream::once(answering).flatten().boxed()
    }

    async fn server_of_app(&self, ask: &Ask) -> Result<Option<String>, Fault> {
        let name = ask.name().unwrap_or_default();
        let is_skill = || skills::called(&name, self.exchange.as_ref()).is_some();
        let is_tool = match ask.method.as_str() {
            _ if name.is_empty() => return Ok(None),
            "tools/call" if !tools::is_builtin(&name) && !is_skill() => true,
            "resources/read" if !name.starts_with(SCHEME) => false,
            _ => return Ok(None),
        };
        let rights = self.rights_with_own(List::Tools, ask).await?;
        if is_tool {
            let owners = owners(&rights, |offer| has_tool(offer, &name));
            only(&owners, &name, |server| skills::name(server, &name))
        } else {
            let owners = owners(&rights, |offer| has_resource(offer, &name));
            only(&owners, &name, |server| servers::uri(server, &name))
        }
    }
}

/// The caller's servers that have an app, and the item that `has` looks for.
fn owners(rights: &Rights, has: impl Fn(&Offer) -> bool) -> Vec<&str> {
    let usable = rights.agents.iter().filter(|agent| agent.invoke);
    usable
        .filter(|agent| agent.offer.iter().any(|offer| has_app(offer) && has(offer)))
        .map(|agent| agent.name.as_str())
        .collect()
}

/// A guess among several servers could run another server's tool with the app's arguments.
fn only(
    owners: &[&str],
    name: &str,
    prefixed: impl Fn(&str) -> String,
) -> Result<Option<String>, Fault> {
    if owners.len() < 2 {
        return Ok(owners.first().map(|server| (*server).to_owned()));
    }
    let names: Vec<String> = owners.iter().map(|server| prefixed(server)).collect();
    Err(Fault::params(format!(
        "several servers with an app have `{name}`; use `{}`, or connect the app's host to \
         `/agents/NAME/mcp`",
        names.join("` or `")
    )))
}

fn has_app(offer: &Offer) -> bool {
    let mut tools = offer.tools.iter();
    tools.any(|tool| tool.object(META).has("ui")) || pages(offer).next().is_some()
}

/// The URIs of a server's app pages. A server need not list them as resources.
fn pages(offer: &Offer) -> impl Iterator<Item = String> {
    let of_tool = |tool: &Object| {
        let meta = tool.object(META);
        let older = servers::PAGE_FIELDS.map(|field| meta.text(field));
        older
            .into_iter()
            .chain([meta.object("ui").text("resourceUri")])
    };
    let listed = offer.resources.iter().map(|item| item.text("uri"));
    let all = offer.tools.iter().flat_map(of_tool).chain(listed);
    all.flatten().filter(|uri| uri.starts_with(UI))
}

/// Whether a server has this tool, and lets apps call it.
fn has_tool(offer: &Offer, name: &str) -> bool {
    let is_for_apps = |tool: &Object| {
        let visibility: Option<Vec<String>> = tool.object(META).object("ui").read("visibility");
        visibility.is_none_or(|visibility| visibility.iter().any(|to| to == "app"))
    };
    let mut tools = offer.tools.iter();
    tools.any(|tool| tool.text("name").as_deref() == Some(name) && is_for_apps(tool))
}

/// Whether a server lists this resource, has a template for it, or has a page with its authority.
fn has_resource(offer: &Offer, uri: &str) -> bool {
    fn authority(uri: &str) -> Option<&str> {
        uri.strip_prefix(UI)?.split('/').next()
    }
    let is_listed = |item: &Object| item.text("uri").as_deref() == Some(uri);
    let has_its_start = |item: &Object| {
        let template = item.text("uriTemplate").unwrap_or_default();
        let start = template.split('{').next().unwrap_or_default();
        !start.is_empty() && uri.starts_with(start)
    };
    offer.resources.iter().any(is_listed)
        || offer.resource_templates.iter().any(has_its_start)
        || pages(offer).any(|page| authority(&page) == authority(uri))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::rights::Agent;
    use serde_json::json;

    fn rights() -> Rights {
        let server = |name: &str, invoke, has_app: bool, tools: &[&str]| {
            let mut tools: Vec<_> = tools.iter().map(|name| json!({ "name": name })).collect();
            let ui = json!({ "resourceUri": format!("ui://{name}/view"), "visibility": ["model"] });
            tools.extend(has_app.then(|| json!({ "name": "show", "_meta": { "ui": ui } })));
            let templates = json!([{ "uriTemplate": format!("data://{name}/{{id}}") }]);
            let offer = json!({ "tools": tools, "resourceTemplates": templates });
            Agent {
                name: name.to_owned(),
                invoke,
                offer: serde_json::from_str(&offer.to_string()).unwrap(),
                ..Agent::default()
            }
        };
        let agents = vec![
            server("orders", true, true, &["next", "save"]),
            server("maps", true, true, &["save"]),
            server("mail", true, false, &["next", "send"]),
            server("wages", false, true, &["next", "pay"]),
        ];
        Rights {
            agents,
            ..Rights::default()
        }
    }

    #[test]
    fn an_unprefixed_name_reaches_only_a_usable_server_with_an_app() {
        let rights = rights();
        for (tool, expected) in [
            ("next", &["orders"][..]),
            ("save", &["orders", "maps"]),
            ("send", &[]),
            ("pay", &[]),
            ("show", &[]),
        ] {
            assert_eq!(owners(&rights, |offer| has_tool(offer, tool)), expected);
        }
        for (uri, expected) in [
            ("ui://maps/view", &["maps"][..]),
            ("ui://maps/tiles.json", &["maps"]),
            ("data://orders/7", &["orders"]),
            ("data://mail/7", &[]),
            ("ui://wages/view", &[]),
        ] {
            assert_eq!(owners(&rights, |offer| has_resource(offer, uri)), expected);
        }
    }

    #[test]
    fn an_ambiguous_name_is_refused_with_the_prefixed_ones() {
        let prefixed = |server: &str| skills::name(server, "save");
        let fault = only(&["orders", "maps"], "save", prefixed).unwrap_err();
        assert!(fault.message.contains("`orders__save` or `maps__save`"));
    }
}
