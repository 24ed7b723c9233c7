//! Fetches a server's tools, prompts and resources, and builds its agent card. Tools become skills,
//! so natural-language requests can be routed to them.

use std::collections::HashSet;

use futures_util::stream::StreamExt;
use kgents_codecs::card::{DESCRIPTION_CHARS_MAX, NAME_CHARS_MAX, SKILLS_MAX};
use kgents_types::Payload;
use kgents_types::error_chain;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tracing::debug;

use crate::ask::{Ask, Client, Event, META, SERVER_INFO, Service};
use crate::fault::{self, Fault};
use crate::header_params;
use crate::item;
use crate::object::{Object, Raw};
use crate::version;

/// Limits on one list's items and pages, in case pagination never ends.
const ITEMS_MAX: usize = 4096;
const PAGES_MAX: usize = 256;
/// The maximum number of rejected items to report.
const LEFT_OUT_MAX: usize = 16;
/// The size limit of one list, which stays in memory while its server is registered.
const LIST_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A server's catalog: its tools, prompts and resources.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Offer {
    /// Whether the server works only with sessions.
    // INVARIANT: this stays the first field, because `Offer::needs_session` relies on it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_session: bool,
    /// The result of `server/discover`.
    pub about: Object,
    /// Its tools.
    pub tools: Vec<Object>,
    /// Its prompts.
    pub prompts: Vec<Object>,
    /// Its resources.
    pub resources: Vec<Object>,
    /// Its resource templates.
    pub resource_templates: Vec<Object>,
    /// The first few rejected items, each with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
}

impl Offer {
    /// Fetches a server's description and its tools.
    pub async fn read_tools(service: &dyn Service) -> Result<Self, Fault> {
        let mut offer = Self {
            about: ask(service, "server/discover", Object::default()).await?,
            ..Self::default()
        };
        if offer.about.object("capabilities").has("tools") {
            offer.tools = list_all(service, "tools/list", "tools", &mut offer.left_out).await?;
        }
        Ok(offer)
    }

    /// Fetches a server's lists. Fails if discovery or a declared list fails.
    pub async fn read(service: &dyn Service) -> Result<Self, Fault> {
        let mut offer = Self::read_tools(service).await?;
        let has = offer.about.object("capabilities");
        let left_out = &mut offer.left_out;
        if has.has("prompts") {
            offer.prompts = list_all(service, "prompts/list", "prompts", left_out).await?;
        }
        if has.has("resources") {
            offer.resources = list_all(service, "resources/list", "resources", left_out).await?;
            // Templates are optional, and some servers do not implement the method.
            let templates = list_all(
                service,
                "resources/templates/list",
                "resourceTemplates",
                left_out,
            )
            .await;
            offer.resource_templates = templates.unwrap_or_default();
        }
        Ok(offer)
    }

    /// Reads the field `needs_session` without parsing the offer.
    #[must_use]
    pub fn needs_session(offer: &Payload) -> bool {
        offer.as_bytes().starts_with(br#"{"needsSession":true"#)
    }

    /// Builds the `Mcp-Param-*` headers that the called tool requires.
    #[must_use]
    pub fn mirrored(offer: &Payload, ask: &Ask) -> Vec<(String, String)> {
        let schema = Self::annotated_schema(offer, ask).unwrap_or_default();
        header_params::arguments(&schema, &ask.params.object("arguments"))
    }

    /// Checks that the `Mcp-Param-*` headers match the arguments; else returns `HeaderMismatch`.
    pub fn check(offer: &Payload, ask: &Ask) -> Result<(), Fault> {
        let schema = Self::annotated_schema(offer, ask).unwrap_or_default();
        header_params::check_arguments(&schema, &ask.params.object("arguments"), &ask.mirrored)
    }

    /// Returns the called tool's input schema, or `None` if no tool has header annotations.
    fn annotated_schema(offer: &Payload, ask: &Ask) -> Option<Object> {
        if ask.method != "tools/call" {
            return None;
        }
        let text = std::str::from_utf8(offer.as_bytes()).ok()?;
        // Few tools have annotations, and parsing the offer is slow.
        if !text.contains(header_params::MARK) {
            return None;
        }
        let offer: Self = serde_json::from_str(text).ok()?;
        let name = ask.name();
        let tool = offer.tools.iter().find(|tool| tool.text("name") == name)?;
        Some(tool.object("inputSchema"))
    }

    /// Converts the tools to agent card skills.
    #[must_use]
    pub fn skills(&self) -> Vec<serde_json::Value> {
        let skill = |tool: &Object| {
            let id = tool.text("name")?;
            let title = tool
                .text("title")
                .or_else(|| tool.object("annotations").text("title"));
            let name = title.unwrap_or_else(|| id.clone());
            // A2A requires a description.
            let description = tool.text("description").filter(|text| !text.is_empty());
            Some(json!({
                "id": line(&id, NAME_CHARS_MAX),
                "name": line(&name, NAME_CHARS_MAX),
                "description": clip(description.as_ref().unwrap_or(&name), DESCRIPTION_CHARS_MAX),
                "tags": ["mcp"],
            }))
        };
        // Distinct names can collide after truncation.
        let mut ids = HashSet::new();
        self.tools
            .iter()
            .filter_map(skill)
            .filter(|skill| ids.insert(skill.get("id").cloned()))
            .take(SKILLS_MAX)
            .collect()
    }

    /// Builds an agent card for this server at `url`.
    #[must_use]
    pub fn card(&self, url: &str) -> Payload {
        let info = self.about.object(META).object(SERVER_INFO);
        let text = |name: &str| info.text(name).filter(|text| !text.trim().is_empty());
        let name = text("name").unwrap_or_else(|| "mcp".to_owned());
        let about = self
            .about
            .text("instructions")
            .or_else(|| text("description"));
        let about = about
            .or_else(|| text("title"))
            .unwrap_or_else(|| format!("Tools of {name}"));
        Payload::of(&json!({
            "name": line(&name, NAME_CHARS_MAX),
            "description": clip(&about, DESCRIPTION_CHARS_MAX),
            "version": line(&text("version").unwrap_or_else(|| "1".to_owned()), NAME_CHARS_MAX),
            "supportedInterfaces": [{
                "url": url, "protocolBinding": "MCP", "protocolVersion": version::MODERN,
            }],
            "capabilities": {},
            "defaultInputModes": ["text/plain", "application/json"],
            "defaultOutputModes": ["text/plain", "application/json"],
            "skills": self.skills(),
        }))
    }
}

/// Replaces the skills of an A2A card or an AgentCard resource.
#[must_use]
pub fn with_skills(card: &Payload, skills: &[serde_json::Value]) -> Payload {
    let mut card: Object = serde_json::from_slice(card.as_bytes()).unwrap_or_default();
    if card.has("apiVersion") {
        let mut spec = card.object("spec");
        spec.set("skills", &skills);
        card.set("spec", &spec);
    } else {
        card.set("skills", &skills);
    }
    Payload::of(&card)
}

async fn ask(service: &dyn Service, method: &str, params: Object) -> Result<Object, Fault> {
    let mut events = service.answer(Ask {
        method: method.to_owned(),
        params,
        // Some servers hide interactive tools from clients without elicitation.
        client: Client::with_elicitation(),
        ..Ask::default()
    });
    while let Some(event) = events.next().await {
        if let Event::End(outcome) = event {
            return outcome;
        }
    }
    Err(Fault::new(
        fault::INTERNAL,
        "the response ended unexpectedly",
    ))
}

/// Fetches all pages of a list. Items that [`item::read`] rejects are added to `left_out`.
async fn list_all(
    service: &dyn Service,
    method: &str,
    name: &str,
    left_out: &mut Vec<String>,
) -> Result<Vec<Object>, Fault> {
    let mut items = Vec::new();
    let mut seen = HashSet::new();
    let mut index = 0_usize;
    let mut bytes = 0_usize;
    let mut params = Object::default();
    for _ in 0..PAGES_MAX {
        let page = match ask(service, method, params).await {
            // Some servers declare a capability but do not implement it.
            Err(fault) if fault.code == fault::METHOD_NOT_FOUND => {
                debug!(
                    method,
                    "MCP server does not implement a list that it declares"
                );
                break;
            }
            page => page?,
        };
        bytes = bytes.saturating_add(page.get(name).map_or(0, |items| items.get().len()));
        if bytes > LIST_BYTES_MAX {
            let message = format!("the server's list of {name} is too large");
            return Err(Fault::new(fault::INTERNAL, message));
        }
        for item in page.read::<Vec<Raw>>(name).unwrap_or_default() {
            match item::read(&item, name, &mut seen) {
                Ok(item) => items.push(item),
                Err(error) if left_out.len() < LEFT_OUT_MAX => {
                    left_out.push(format!("{name}[{index}]: {}", error_chain(&error)));
                }
                Err(_) => {}
            }
            index += 1;
        }
        let next = page.text("nextCursor").filter(|next| !next.is_empty());
        let Some(next) = next.filter(|_| items.len() < ITEMS_MAX) else {
            break;
        };
        params = Object::default();
        params.set("cursor", &next);
    }
    items.truncate(ITEMS_MAX);
    Ok(items)
}

fn clip(text: &str, chars: usize) -> String {
    let shown = |c: &char| !c.is_control() || *c == '\n';
    text.chars().filter(shown).take(chars).collect()
}

fn line(text: &str, chars: usize) -> String {
    let text: String = text
        .chars()
        .filter(|c| !c.is_control())
        .take(chars)
        .collect();
    text.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ask::{Events, once};

    /// Declares every capability, but implements only tools.
    struct ToolsOnly;

    impl Service for ToolsOnly {
        fn answer(&self, ask: Ask) -> Events {
            once(match ask.method.as_str() {
                "server/discover" => Ok(Object::of(&json!({
                    "capabilities": { "tools": {}, "prompts": {}, "resources": {} },
                }))),
                "tools/list" => {
                    let price = json!({ "type": "number", "x-mcp-header": "Price" });
                    let schema = json!({ "properties": { "price": price } });
                    let buy = json!({ "name": "buy", "inputSchema": schema });
                    let any = json!({ "type": "object" });
                    let fold = json!({ "name": "fold", "inputSchema": {}, "title": null });
                    let odd = json!({ "name": "odd", "inputSchema": any, "description": 1 });
                    let bare = json!({ "name": "bare" });
                    let tools = json!([7, fold, buy, fold, odd, bare, {}]);
                    Ok(Object::of(&json!({ "tools": tools })))
                }
                other => Err(Fault::method(other)),
            })
        }
    }

    #[tokio::test]
    async fn unimplemented_lists_are_empty() {
        let offer = Offer::read(&ToolsOnly).await.unwrap();
        assert_eq!(offer.tools.len(), 1);
        let left_out = [
            "tools[0]: it is not an object",
            "tools[2]: `buy`: `x-mcp-header: Price` is on a type that cannot be sent in a header",
            "tools[3]: an earlier item has the same `name`",
            "tools[4]: `odd`: `/description` does not match the MCP schema",
            "tools[5]: `bare`: it has no `inputSchema`",
            "tools[6]: it has no `name`",
        ];
        assert!(!offer.tools[0].has("title") && offer.tools[0].object("inputSchema").has("type"));
        assert_eq!(offer.left_out, left_out, "only invalid tools are rejected");
        assert!(offer.prompts.is_empty() && offer.resources.is_empty());
        let arguments = json!({ "price": 1 });
        let buy = Ask {
            method: "tools/call".to_owned(),
            params: Object::of(&json!({ "name": "buy", "arguments": arguments })),
            ..Ask::default()
        };
        let checked = Offer::check(&Payload::of(&offer), &buy);
        assert!(checked.is_ok(), "a rejected tool requires no headers");
    }
}
