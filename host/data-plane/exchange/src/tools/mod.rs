//! The definitions of MCP tools, parsed once for each version of a server's list.

pub mod arguments;
pub mod error;
pub mod input_schema;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kgents_mcp::Object;
use kgents_types::Payload;
use parking_lot::Mutex;
use serde_json::Value;

use kgents_ports::{Annotations, Item};

/// Calls of unknown tools make the mesh list a server's tools at most this often.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The parsed lists that are kept for one server. It has several at once if they differ by account.
const LISTS_MAX: usize = 8;
/// The callers whose own tools are kept for one server, and the tools of each.
const CALLERS_MAX: usize = 1024;
const OWN_TOOLS_MAX: usize = 1024;

/// One tool of a server.
pub struct Tool {
    pub name: String,
    pub definition: Payload,
    annotations: Annotations,
    schema: OnceLock<Value>,
}

impl Tool {
    pub fn parse(definition: Payload) -> Option<Self> {
        let fields: Object = serde_json::from_slice(definition.as_bytes()).ok()?;
        Some(Self {
            name: fields.text("name")?,
            annotations: fields.read("annotations").unwrap_or_default(),
            definition,
            schema: OnceLock::new(),
        })
    }

    /// The tool as policies see it, without arguments.
    pub fn item(&self) -> Item {
        Item::Tool {
            name: self.name.clone(),
            annotations: self.annotations,
            arguments: None,
        }
    }

    pub fn fields(&self) -> Object {
        serde_json::from_slice(self.definition.as_bytes()).unwrap_or_default()
    }

    /// Its input schema; null if it has none.
    pub fn schema(&self) -> &Value {
        self.schema
            .get_or_init(|| self.fields().read("inputSchema").unwrap_or_default())
    }
}

/// The tools of one server, by name.
pub type Tools = std::collections::BTreeMap<String, Arc<Tool>>;

#[derive(Default)]
struct Server {
    /// The most recently used first.
    parsed: VecDeque<(Payload, Arc<Tools>)>,
    refreshed: Option<Instant>,
    /// The tools that it listed only in a caller's own sessions, and when it last did.
    own: HashMap<String, (Tools, Instant)>,
}

impl Server {
    fn find(&mut self, offer: &Payload) -> Option<Arc<Tools>> {
        let index = self
            .parsed
            .iter()
            .position(|(known, _)| known.is_same(offer))?;
        let list = self.parsed.remove(index)?;
        self.parsed.push_front(list);
        self.parsed.front().map(|(_, tools)| Arc::clone(tools))
    }
}

/// The tools of all servers that were called.
#[derive(Default)]
pub struct ToolCache(Mutex<HashMap<String, Server>>);

impl ToolCache {
    /// Returns the tools in a server's offer. Parsing a new offer drops the servers that are gone.
    pub fn of(&self, server: &str, offer: Payload, exists: impl Fn(&str) -> bool) -> Arc<Tools> {
        let parsed = self
            .0
            .lock()
            .get_mut(server)
            .and_then(|server| server.find(&offer));
        if let Some(tools) = parsed {
            return tools;
        }
        let listed = offer
            .member("tools")
            .map(|tools| tools.elements())
            .unwrap_or_default();
        let tools = listed.into_iter().filter_map(Tool::parse);
        let tools: Arc<Tools> = Arc::new(
            tools
                .map(|tool| (tool.name.clone(), Arc::new(tool)))
                .collect(),
        );
        let mut servers = self.0.lock();
        servers.retain(|name, _| exists(name));
        let parsed = &mut servers.entry(server.to_owned()).or_default().parsed;
        parsed.push_front((offer, Arc::clone(&tools)));
        parsed.truncate(LISTS_MAX);
        tools
    }

    /// Keeps tools that a server has listed to one caller, and not to the mesh. A list may be one of
    /// several pages or sessions, so they are added to her earlier ones.
    pub fn add_own(&self, server: &str, caller: &str, tools: Vec<Tool>, now: Instant) {
        let mut servers = self.0.lock();
        let own = &mut servers.entry(server.to_owned()).or_default().own;
        let (mut known, _) = own.remove(caller).unwrap_or_else(|| (Tools::new(), now));
        if own.len() >= CALLERS_MAX {
            let oldest = own.iter().min_by_key(|(_, (_, listed))| *listed);
            let oldest = oldest.map(|(caller, _)| caller.clone());
            oldest.and_then(|caller| own.remove(&caller));
        }
        if known.len() >= OWN_TOOLS_MAX {
            known.clear();
        }
        known.extend(
            tools
                .into_iter()
                .map(|tool| (tool.name.clone(), Arc::new(tool))),
        );
        own.insert(caller.to_owned(), (known, now));
    }

    /// Returns a tool that [`Self::add_own`] has kept.
    pub fn own(&self, server: &str, caller: &str, name: &str) -> Option<Arc<Tool>> {
        let servers = self.0.lock();
        let (tools, _) = servers.get(server)?.own.get(caller)?;
        tools.get(name).cloned()
    }

    /// Whether the server's tools may be listed again now.
    pub fn may_refresh(&self, server: &str, now: Instant) -> bool {
        let mut servers = self.0.lock();
        let refreshed = &mut servers.entry(server.to_owned()).or_default().refreshed;
        let is_due = refreshed.is_none_or(|at| now.duration_since(at) >= REFRESH_INTERVAL_MIN);
        if is_due {
            *refreshed = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_of_alternating_accounts_are_parsed_once() {
        let cache = ToolCache::default();
        let of = |account: usize| {
            let offer = serde_json::json!({"tools": [{"name": format!("tool-{account}")}]});
            cache.of("tickets", Payload::of(&offer), |_| true)
        };
        let frequent = of(0);
        let rare = of(1);
        for account in 2..=LISTS_MAX {
            assert!(of(account).contains_key(&format!("tool-{account}")));
            assert!(Arc::ptr_eq(&frequent, &of(0)));
        }
        assert!(!Arc::ptr_eq(&rare, &of(1)));
    }
}
