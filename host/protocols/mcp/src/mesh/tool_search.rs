//! Tool search: serves two tools that find and call all others, instead of listing them.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::StreamExt;
use kgents_types::Failure;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::a2a_content::tool_error;
use super::input_schema::schema;
use super::own_lists::List;
use super::rights::Rights;
use super::tool_words::{named_in, parameter_words};
use super::tools::arguments;
use super::{Mesh, all_tools, listed, servers, skills};
use crate::ask::{self, Ask, Event, Events, Service};
use crate::catalog::Offer;
use crate::fault::{self, Fault};
use crate::object::{Object, Raw};

const FIND: &str = "kgents_find_tools";
const CALL: &str = "kgents_call_tool";
/// The default number of results: few enough to keep a model's context small.
const LIMIT: usize = 5;
/// Limits on the servers in the search tool's description, which a model reads on every turn.
const SERVERS_MAX: usize = 40;
const SUMMARY_CHARS_MAX: usize = 100;
const INSTRUCTIONS: &str = "This is an agent mesh with more tools than it lists. Describe your \
    task to kgents_find_tools, then run one of its results with kgents_call_tool.";

/// Scores tools against a query.
pub trait Ranker: Send + Sync {
    /// Scores every tool. Must not block the calling task.
    fn rank(
        &self,
        query: String,
        tools: Vec<SearchedTool>,
    ) -> BoxFuture<'static, Result<Ranking, Failure>>;
}

/// A tool to score.
pub struct SearchedTool {
    /// Its name, title, description and parameters.
    pub text: String,
    /// Its agent's name and its skill id; `None` if it is on no card.
    pub skill: Option<(String, String)>,
}

/// The scores of a search.
pub struct Ranking {
    /// One per tool, in order: 0.0 (no match) to 1.0.
    pub scores: Vec<f32>,
    /// Why only words were compared, although there is an encoder.
    pub degraded: Option<&'static str>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct FindTools {
    /// The task, in a few plain words.
    query: String,
    /// The maximum number of results; 5 by default.
    limit: Option<NonZeroUsize>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CallTool {
    /// The tool's name, as kgents_find_tools returned it.
    name: String,
    /// The tool's arguments, following its inputSchema.
    #[schemars(with = "Option<serde_json::Map<String, serde_json::Value>>")]
    arguments: Option<Raw>,
}

/// The mesh as an MCP server in search mode. Only its list of tools differs from [`Mesh`].
#[derive(Clone)]
pub struct ToolSearch {
    mesh: Mesh,
    ranker: Arc<dyn Ranker>,
}

/// A URL's query gives `tools` a value other than `search`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown value of `tools` in the URL; use `tools=search`, or omit it to list every tool")]
pub struct UnknownToolsMode;

impl ToolSearch {
    /// Creates a server that searches the tools of `mesh`.
    #[must_use]
    pub fn new(mesh: Mesh, ranker: Arc<dyn Ranker>) -> Self {
        Self { mesh, ranker }
    }

    /// Whether a URL's query asks for search mode.
    ///
    /// # Errors
    /// When `tools` has any other value.
    pub fn is_requested(query: Option<&str>) -> Result<bool, UnknownToolsMode> {
        let mut is_requested = false;
        for pair in query.unwrap_or_default().split('&') {
            match pair.split_once('=').unwrap_or((pair, "")) {
                ("tools", "search") => is_requested = true,
                ("tools", _) => return Err(UnknownToolsMode),
                _ => {}
            }
        }
        Ok(is_requested)
    }

    async fn list(self, ask: Ask) -> Result<Object, Fault> {
        let rights = self.mesh.traced(&ask).rights().await?;
        let tools = json!([{
            "name": FIND,
            "title": "Find tools",
            "description": description(&rights),
            "inputSchema": schema::<FindTools>(),
            "annotations": { "readOnlyHint": true, "openWorldHint": false },
        }, {
            "name": CALL,
            "title": "Call a tool",
            "description": "Calls a tool that kgents_find_tools returned, and returns its result.",
            "inputSchema": schema::<CallTool>(),
        }]);
        Ok(listed("tools", &tools))
    }

    async fn find(self, ask: Ask) -> Result<Object, Fault> {
        let FindTools { query, limit } = match arguments::<FindTools>(&ask) {
            Ok(parsed) if parsed.query.trim().is_empty() => {
                return Ok(tool_error("`query` is empty; describe the task"));
            }
            Ok(parsed) => parsed,
            Err(fault) => return Ok(tool_error(&fault.message)),
        };
        let mesh = self.mesh.traced(&ask);
        let rights = mesh.rights_with_own(List::Tools, &ask).await?;
        let tools = all_tools(&rights);
        let names: Vec<String> = tools
            .iter()
            .map(|tool| tool.text("name").unwrap_or_default())
            .collect();
        let whole_names = whole_names(&rights, &names);
        let named = named_in(&query, &names).into_iter();
        let named = named.zip(named_in(&query, &whole_names));
        let named: Vec<bool> = named.map(|(listed, whole)| listed || whole).collect();
        let searched = searched(&rights, &tools, &whole_names);
        let ranking = match self.ranker.rank(query, searched).await {
            Ok(ranking) => ranking,
            Err(failure) => return Ok(crate::exchange_adapter::failed_tool(&failure)),
        };
        // Named tools come first, and without a `limit` all of them are returned.
        let named_count = named.iter().filter(|is_named| **is_named).count();
        let scores = named.into_iter().zip(ranking.scores);
        let scores = scores.map(|(is_named, score)| score + f32::from(u8::from(is_named)) * 2.0);
        let scored = tools.iter().zip(scores);
        let mut matches: Vec<(&Object, f32)> = scored.filter(|(_, score)| *score > 0.0).collect();
        matches.sort_by(|(_, one), (_, other)| other.total_cmp(one));
        matches.truncate(limit.map_or(LIMIT.max(named_count), NonZeroUsize::get));
        let shown = matches
            .into_iter()
            .map(|(tool, score)| found(tool, score.min(1.0)));
        let mut structured = Object::default();
        structured.set("tools", &shown.collect::<Vec<Object>>());
        if let Some(degraded) = ranking.degraded {
            structured.set("degraded", degraded);
        }
        let text = serde_json::to_string(&structured).unwrap_or_default();
        let mut result = Object::of(&json!({ "content": [{ "type": "text", "text": text }] }));
        result.set("structuredContent", &structured);
        Ok(result)
    }

    /// Calls the named tool as if the client had, with the request's other parameters.
    fn call(&self, mut ask: Ask) -> Events {
        let called: CallTool = match arguments(&ask) {
            Ok(called) => called,
            Err(fault) => return ask::once(Ok(tool_error(&fault.message))),
        };
        match called.arguments {
            Some(raw) if raw.get().starts_with('{') => ask.params.set("arguments", &raw),
            Some(_) => return ask::once(Ok(tool_error("`arguments` must be an object"))),
            None => ask.params.set("arguments", &Object::default()),
        }
        ask.params.set("name", &called.name);
        ask.mirrored = self.mirrored(&ask).unwrap_or_default();
        // The name and arguments were a model's input, so it must see what is wrong with them.
        let as_tool_error = |event: Event| match event {
            Event::End(Err(error)) if error.code == fault::INVALID_PARAMS => {
                Event::End(Ok(tool_error(&error.message)))
            }
            event => event,
        };
        self.mesh.answer(ask).map(as_tool_error).boxed()
    }

    /// The `Mcp-Param-*` headers of a server's tool. The client never listed it, so it sent none.
    fn mirrored(&self, ask: &Ask) -> Option<Vec<(String, String)>> {
        let exchange = self.mesh.exchange.as_ref();
        let (server, upstream_request) = servers::resolve(exchange, ask)?;
        let mut known = exchange.agents(skills::agent_part(&server)).into_iter();
        let offer = known.find(|known| known.name == server)?.offer?;
        Some(Offer::mirrored(&offer, &upstream_request))
    }
}

impl Service for ToolSearch {
    fn answer(&self, ask: Ask) -> Events {
        let method = ask.method.clone();
        let name = ask.name();
        match (method.as_str(), name.as_deref()) {
            ("server/discover", _) => ask::later(self.mesh.clone().discover(ask, INSTRUCTIONS)),
            ("tools/list", _) => ask::later(self.clone().list(ask)),
            ("tools/call", Some(FIND)) => ask::later(self.clone().find(ask)),
            ("tools/call", Some(CALL)) => self.call(ask),
            _ => self.mesh.answer(ask),
        }
    }

    fn release(&self, session: &str, servers: &[String]) {
        self.mesh.release(session, servers);
    }
}

/// Describes the search tool, with the servers and agents that have tools for the caller.
fn description(rights: &Rights) -> String {
    let mut text = format!(
        "Finds the tools that fit a task, best first, with their input schemas. Run one with \
         {CALL}. Search before you conclude that there is no tool."
    );
    let counted = rights.agents.iter().map(|agent| match &agent.offer {
        Some(offer) => (agent, offer.tools.len()),
        None if agent.is_server => (agent, 0),
        None => (agent, agent.skills.len()),
    });
    let mut sources = counted.filter(|(agent, count)| agent.invoke && !agent.own && *count > 0);
    for (index, (agent, count)) in sources.by_ref().take(SERVERS_MAX).enumerate() {
        if index == 0 {
            text.push_str("\nSources, with their number of tools:");
        }
        let summary = agent.description.lines().next().unwrap_or_default();
        let summary: String = summary.chars().take(SUMMARY_CHARS_MAX).collect();
        text.push_str(&format!("\n- {} ({count}): {summary}", agent.name));
    }
    match sources.count() {
        0 => text,
        more => format!("{text}\n- and {more} more"),
    }
}

/// Returns the listed `names` as they were before they were shortened.
fn whole_names(rights: &Rights, names: &[String]) -> Vec<String> {
    let mut whole = HashMap::new();
    for agent in &rights.agents {
        let tools = agent.offer.iter().flat_map(|offer| &offer.tools);
        let own = tools.filter_map(|tool| tool.text("name"));
        for own in own.chain(agent.skills.iter().map(|skill| skill.id.clone())) {
            let name = format!("{}__{own}", agent.name);
            whole.insert(skills::name(&agent.name, &own), name);
        }
    }
    let restored = |name: &String| whole.remove(name).unwrap_or_else(|| name.clone());
    names.iter().map(restored).collect()
}

/// Pairs the text of each listed tool with its skill on a card.
fn searched(rights: &Rights, tools: &[Object], names: &[String]) -> Vec<SearchedTool> {
    let mut on_cards = HashMap::new();
    for agent in &rights.agents {
        for skill in &agent.skills {
            let name = skills::name(&agent.name, &skill.id);
            on_cards.insert(name, (agent.name.clone(), skill.id.clone()));
        }
    }
    let searched = |(tool, name): (&Object, &String)| {
        let fields = [
            Some(name.clone()),
            tool.text("title"),
            tool.text("description"),
        ];
        SearchedTool {
            text: fields.map(Option::unwrap_or_default).join(" ") + &parameter_words(tool),
            skill: tool.text("name").and_then(|name| on_cards.remove(&name)),
        }
    };
    tools.iter().zip(names).map(searched).collect()
}

/// One result of a search.
fn found(tool: &Object, score: f32) -> Object {
    let mut found = Object::default();
    for field in ["name", "description"] {
        found.set(field, &tool.text(field).unwrap_or_default());
    }
    found.set("inputSchema", &tool.get("inputSchema"));
    found.set("confidence", &((f64::from(score) * 1e3).round() / 1e3));
    found
}

#[cfg(test)]
mod tests;
