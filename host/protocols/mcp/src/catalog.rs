//! Fetches a server's tools, prompts and resources, and builds its agent card. Tools become skills,
//! so natural-language requests can be routed to them.

use std::collections::HashSet;

use futures_util::stream::StreamExt;
use kgents_codecs::card::{CARD_BYTES_MAX, DESCRIPTION_CHARS_MAX, NAME_CHARS_MAX, SKILLS_MAX};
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

/// The identifier of the Skills extension.
pub(crate) const SKILLS: &str = "io.modelcontextprotocol/skills";
/// The limit on one list's items. A card has room for as many tools.
const ITEMS_MAX: usize = SKILLS_MAX;
/// The limit on one list's pages without a new item, in case pagination never ends.
const EMPTY_PAGES_MAX: usize = 256;
/// The part of a card that its tools may fill. The rest is for its description, labels and settings.
const SKILLS_BYTES_MAX: usize = CARD_BYTES_MAX - 128 * 1024;
/// The shortest that descriptions get in a card that is too large: about one sentence.
const DESCRIPTION_CHARS_MIN: usize = 64;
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
    /// Its entries of the Skills extension, which are not the skills of its card.
    #[serde(rename = "skills", skip_serializing_if = "Vec::is_empty")]
    pub agent_skills: Vec<Object>,
    /// The first few rejected items, each with the reason, and the limits that a list exceeds.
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
            let unrouted = offer.tools.len().saturating_sub(offer.skills().len());
            if unrouted > 0 {
                offer.left_out.push(format!(
                    "tools: {unrouted} can be called but not routed to, because their names are \
                     too long for the server's card"
                ));
            }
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
        if has.object("extensions").has(SKILLS) {
            // A failing extension must not hide the server's tools.
            match list_all(service, "skills/list", "skills", left_out).await {
                Ok(skills) => offer.agent_skills = skills,
                Err(fault) => left_out.push(format!("skills: {}", line(&fault.message, 200))),
            }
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

    /// Converts the tools to agent card skills. If they do not fit in a card, it shortens the longest
    /// descriptions first, and leaves tools out only after that.
    #[must_use]
    pub fn skills(&self) -> Vec<serde_json::Value> {
        let mut description_chars = DESCRIPTION_CHARS_MAX;
        loop {
            let mut skills = self.clipped_skills(description_chars);
            let mut bytes = 0;
            let fits = |skill: &&serde_json::Value| {
                bytes += Payload::of(skill).as_bytes().len() + ",".len();
                bytes <= SKILLS_BYTES_MAX
            };
            let fitting = skills.iter().take_while(fits).count();
            if fitting == skills.len() || description_chars <= DESCRIPTION_CHARS_MIN {
                skills.truncate(fitting);
                return skills;
            }
            description_chars /= 2;
        }
    }

    fn clipped_skills(&self, description_chars: usize) -> Vec<serde_json::Value> {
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
                "description": clip(description.as_ref().unwrap_or(&name), description_chars),
                "tags": ["mcp"],
            }))
        };
        // Distinct names can collide after truncation.
        let mut ids = HashSet::new();
        self.tools
            .iter()
            .filter_map(skill)
            .filter(|skill| ids.insert(skill.get("id").cloned()))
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

/// Fetches all pages of a list. Rejected items and exceeded limits are added to `left_out`.
pub(crate) async fn list_all(
    service: &dyn Service,
    method: &str,
    name: &str,
    left_out: &mut Vec<String>,
) -> Result<Vec<Object>, Fault> {
    let mut list = PagedList::named(name);
    let mut cursor: Option<String> = None;
    loop {
        let mut params = Object::default();
        if let Some(cursor) = &cursor {
            params.set("cursor", cursor);
        }
        let page = match ask(service, method, params).await {
            // Some servers declare a capability but do not implement it.
            Err(fault) if fault.code == fault::METHOD_NOT_FOUND => {
                debug!(
                    method,
                    "MCP server does not implement a list that it declares"
                );
                break;
            }
            // An empty cursor is valid, but some servers end a list with one.
            Err(fault) if cursor.as_deref() == Some("") => {
                debug!(method, fault.code, "MCP server refuses its empty cursor");
                break;
            }
            page => page?,
        };
        cursor = list.add(&page)?;
        if cursor.is_none() {
            break;
        }
    }
    Ok(list.finish(left_out))
}

/// The pages of one list that have been read.
#[derive(Default)]
struct PagedList<'a> {
    name: &'a str,
    items: Vec<Object>,
    keys: HashSet<String>,
    cursors: HashSet<String>,
    /// The first few rejected items, each with the reason.
    reasons: Vec<String>,
    rejected: usize,
    bytes: usize,
    empty_pages: usize,
    /// Why the rest of the list was not read.
    cut: Option<String>,
}

impl<'a> PagedList<'a> {
    fn named(name: &'a str) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }

    /// Adds a page, and returns the cursor of the next one to read.
    fn add(&mut self, page: &Object) -> Result<Option<String>, Fault> {
        let name = self.name;
        let next = page.text("nextCursor");
        self.bytes += page.get(name).map_or(0, |items| items.get().len());
        self.bytes += next.as_ref().map_or(0, String::len);
        if self.bytes > LIST_BYTES_MAX {
            let message = format!("the server's list of {name} is too large");
            return Err(Fault::new(fault::INTERNAL, message));
        }
        let items_before = self.items.len();
        let rejected_before = self.rejected;
        for item in page.read::<Vec<Raw>>(name).unwrap_or_default() {
            self.add_item(&item);
        }
        let is_empty = self.items.len() == items_before;
        self.empty_pages += usize::from(is_empty);
        let is_repeated = next.clone().is_some_and(|next| !self.cursors.insert(next));
        if is_repeated && is_empty {
            // The server has sent an earlier page again.
            self.rejected = rejected_before;
            self.reasons.truncate(rejected_before);
        }
        let may_continue = next.as_ref().is_some_and(|next| !next.is_empty());
        self.cut = if self.items.len() > ITEMS_MAX {
            Some(format!("only the first {ITEMS_MAX} are read"))
        } else if may_continue && is_repeated {
            Some("the server repeats a cursor, so later pages cannot be read".to_owned())
        } else if may_continue && self.empty_pages >= EMPTY_PAGES_MAX {
            Some(format!(
                "later pages are not read, because {EMPTY_PAGES_MAX} had no new item"
            ))
        } else {
            None
        };
        Ok(next.filter(|_| self.cut.is_none() && !is_repeated))
    }

    fn add_item(&mut self, item: &Raw) {
        let name = self.name;
        let index = self.items.len() + self.rejected;
        match item::read(item, name, &mut self.keys) {
            Ok(item) => self.items.push(item),
            Err(error) => {
                self.rejected += 1;
                if self.rejected <= LEFT_OUT_MAX {
                    let reason = format!("{name}[{index}]: {}", error_chain(&error));
                    self.reasons.push(reason);
                }
            }
        }
    }

    fn finish(mut self, left_out: &mut Vec<String>) -> Vec<Object> {
        let name = self.name;
        let unnamed = self.rejected - self.reasons.len();
        left_out.append(&mut self.reasons);
        left_out.extend((unnamed > 0).then(|| format!("{name}: {unnamed} more are invalid")));
        left_out.extend(self.cut.map(|why| format!("{name}: {why}")));
        self.items.truncate(ITEMS_MAX);
        self.items
    }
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

    /// Answers `tools/list` with the page for a cursor.
    struct Paged<F>(F);

    impl<F: Fn(Option<&str>) -> serde_json::Value + Send + Sync + 'static> Service for Paged<F> {
        fn answer(&self, ask: Ask) -> Events {
            once(Ok(Object::of(&match ask.method.as_str() {
                "server/discover" => json!({ "capabilities": { "tools": {} } }),
                _ => (self.0)(ask.params.text("cursor").as_deref()),
            })))
        }
    }

    fn tools(numbers: std::ops::Range<usize>, description: &str) -> Vec<serde_json::Value> {
        let tool = |number| json!({ "name": format!("t{number}"), "description": description, "inputSchema": {} });
        numbers.map(tool).collect()
    }

    /// Returns the number of skills on the server's card, and what is left out.
    async fn check(server: impl Service) -> (usize, String) {
        let offer = Offer::read(&server).await.unwrap();
        let card = kgents_codecs::Card::parse(offer.card("http://a.example/")).unwrap();
        (card.skills.len(), offer.left_out.join("; "))
    }

    #[tokio::test]
    async fn every_tool_becomes_a_skill_or_the_limit_is_named() {
        for (count, per_page, bytes, left_out) in [
            (300, 1, 10, ""),
            (1_000, 100, 3_000, ""),
            (4_096, 4_096, 10, ""),
            (5_000, 1_024, 10, "tools: only the first 4096 are read"),
        ] {
            let server = Paged(move |cursor: Option<&str>| {
                let first = cursor.map_or(0, |cursor| cursor.parse().unwrap());
                let end = count.min(first + per_page);
                let next = (end < count).then(|| end.to_string());
                json!({ "tools": tools(first..end, &"a".repeat(bytes)), "nextCursor": next })
            });
            let expected = (count.min(ITEMS_MAX), left_out.to_owned());
            assert_eq!(check(server).await, expected);
        }
    }

    #[tokio::test]
    async fn tools_that_do_not_fit_in_the_card_are_counted() {
        let tool = |number| json!({ "name": format!("{number:a>128}"), "inputSchema": {} });
        let tools: Vec<_> = (0..4_000).map(tool).collect();
        let (skills, left_out) =
            check(Paged(move |_: Option<&str>| json!({ "tools": tools }))).await;
        let expected = format!("tools: {} can be called but not routed to", 4_000 - skills);
        assert!(left_out.starts_with(&expected), "{left_out}");
    }

    #[tokio::test]
    async fn an_empty_cursor_is_followed_and_an_endless_list_is_named() {
        let empty_cursor = Paged(|cursor: Option<&str>| match cursor {
            None => json!({ "tools": tools(0..2, "a"), "nextCursor": "" }),
            Some(_) => json!({ "tools": tools(2..3, "a") }),
        });
        assert_eq!(check(empty_cursor).await, (3, String::new()));
        let same_page = |next: &'static str| {
            Paged(move |_: Option<&str>| json!({ "tools": tools(0..2, "a"), "nextCursor": next }))
        };
        assert_eq!(check(same_page("")).await, (2, String::new()));
        let repeats = "tools: the server repeats a cursor, so later pages cannot be read";
        assert_eq!(check(same_page("2")).await, (2, repeats.to_owned()));
        let endless = Paged(
            |cursor: Option<&str>| json!({ "tools": [], "nextCursor": format!("{}a", cursor.unwrap_or_default()) }),
        );
        let ends = "tools: later pages are not read, because 256 had no new item";
        assert_eq!(check(endless).await, (0, ends.to_owned()));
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
