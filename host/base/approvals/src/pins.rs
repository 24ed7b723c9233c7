//! Remembers the tools and instructions of MCP servers, to report changes and to hide unapproved ones.
//!
//! A server's first list is trusted. Without `pin`, so is every later one. Definitions are stored as
//! the server wrote them, and compared by `equivalence`.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use kgents_storage_api::Documents;
use kgents_types::{Failure, Payload};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use crate::approval::{Kind, Status};
use crate::equivalence::{is_equivalent, normalized};
use crate::store::{Approvals, NewApproval};

/// The fields of a tool that a model reads or a policy relies on.
const FIELDS: [&str; 6] = [
    "name",
    "title",
    "description",
    "inputSchema",
    "outputSchema",
    "annotations",
];

/// The field of a server's description that clients give to their model.
const INSTRUCTIONS: &str = "instructions";
/// The key of the instructions among the tools. No tool has an empty name.
const SERVER: &str = "";

/// Definitions by tool name, and the instructions under [`SERVER`]. A file of an earlier release
/// lacks the instructions.
type Tools = BTreeMap<String, Value>;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Known {
    /// The server's latest list.
    seen: Tools,
    approved: Tools,
}

/// A tool that was added, changed or removed, or a change of the server's instructions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToolChange {
    /// Its name; `None` for the instructions.
    pub tool: Option<String>,
    /// `added`, `removed`, or `changed` with the fields.
    pub summary: String,
    /// A unified diff of its definition.
    pub diff: String,
}

/// The known tools of all servers. A server's key is its name, with its namespace if it has one.
pub struct Pins {
    folder: Documents,
    known: Mutex<HashMap<String, Known>>,
    /// Each pinned server's latest offer, and that offer without the unapproved tools.
    filtered: Mutex<HashMap<String, (Payload, Payload)>>,
    revision: AtomicU64,
}

fn definition(tool: &Payload) -> Value {
    let field = |name: &str| {
        Some((
            name.to_owned(),
            serde_json::from_slice(tool.member(name)?.as_bytes()).ok()?,
        ))
    };
    let mut definition = Value::Object(FIELDS.into_iter().filter_map(field).collect::<Map<_, _>>());
    definition.sort_all_objects();
    definition
}

fn digest(definition: &Value) -> String {
    hex::encode(Sha256::digest(definition.to_string()))
}

/// A digest of a tool's name, description, schemas and annotations, whatever their key order.
pub fn definition_digest(tool: &Payload) -> String {
    digest(&definition(tool))
}

fn listed(offer: &Payload) -> Vec<Payload> {
    offer
        .member("tools")
        .map(|tools| tools.elements())
        .unwrap_or_default()
}

fn named(tool: &Payload) -> Option<(String, Value)> {
    let definition = definition(tool);
    Some((definition.get("name")?.as_str()?.to_owned(), definition))
}

/// The tools and instructions of an offer. An entry of `old` stays while it is equivalent, and so
/// does the key of its approval.
fn definitions(offer: &Payload, old: Option<&Tools>) -> Tools {
    let instructions = offer
        .member("about")
        .and_then(|about| about.member(INSTRUCTIONS))
        .and_then(|text| serde_json::from_slice::<String>(text.as_bytes()).ok());
    let instructions = json!({ INSTRUCTIONS: instructions.unwrap_or_default() });
    let mut all: Tools = listed(offer).iter().filter_map(named).collect();
    all.insert(SERVER.to_owned(), instructions);
    for (name, new) in &mut all {
        let old = old.and_then(|old| old.get(name));
        if let Some(old) = old.filter(|old| is_equivalent(old, new)) {
            new.clone_from(old);
        }
    }
    all
}

impl ToolChange {
    fn of(tool: &str, old: Option<&Value>, new: Option<&Value>) -> Option<Self> {
        let summary = match (old, new) {
            // The first instructions are trusted, like the first list.
            (None, _) if tool == SERVER => return None,
            (None, _) => "added".to_owned(),
            (_, None) => "removed".to_owned(),
            (Some(old), Some(new)) if is_equivalent(old, new) => return None,
            (Some(old), Some(new)) => {
                let old = normalized(old);
                let new = normalized(new);
                let fields = FIELDS
                    .into_iter()
                    .chain([INSTRUCTIONS])
                    .filter(|name| old.get(name) != new.get(name));
                format!("changed {}", fields.collect::<Vec<_>>().join(", "))
            }
        };
        let [old, new] =
            [old, new].map(|side| side.map_or_else(String::new, |side| format!("{side:#}\n")));
        let diff = similar::TextDiff::configure()
            .timeout(std::time::Duration::from_secs(1))
            .diff_lines(&old, &new);
        Some(Self {
            tool: (tool != SERVER).then(|| tool.to_owned()),
            summary,
            diff: diff.unified_diff().to_string(),
        })
    }
}

impl Pins {
    /// Reads the stored definitions. Fails on a damaged file, which would otherwise unpin a server.
    pub fn open(root: impl Into<Documents>) -> io::Result<Self> {
        let folder = root.into().folder("tools");
        let mut known = HashMap::new();
        for name in folder.list()? {
            let Some(server) = name.strip_suffix(".json") else {
                continue;
            };
            let damaged = |error| {
                let path = folder.place(&name);
                io::Error::other(format!(
                    "{path} is damaged ({error}); remove it to trust the server's present tools"
                ))
            };
            known.insert(
                server.to_owned(),
                serde_json::from_slice(&folder.read_existing(&name)?).map_err(damaged)?,
            );
        }
        Ok(Self {
            folder,
            known: Mutex::new(known),
            filtered: Mutex::default(),
            revision: AtomicU64::new(0),
        })
    }

    /// Grows whenever [`Self::filter`] may give another result.
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Relaxed)
    }

    /// Returns a pinned server's offer without the tools that are not approved, and with the
    /// approved instructions. `None` until its first list is recorded.
    pub fn filter(&self, server: &str, offer: &Payload) -> Option<Payload> {
        let mut filtered = self.filtered.lock();
        if let Some((_, result)) = filtered.get(server).filter(|(raw, _)| raw.is_same(offer)) {
            return Some(result.clone());
        }
        let known = self.known.lock();
        let approved = &known.get(server)?.approved;
        let mut tools = listed(offer);
        tools.retain(|tool| {
            named(tool).is_some_and(|(name, new)| {
                approved
                    .get(&name)
                    .is_some_and(|old| is_equivalent(old, &new))
            })
        });
        let instructions = approved.get(SERVER).and_then(|it| it.get(INSTRUCTIONS));
        let instructions = instructions.filter(|text| **text != "").map(Payload::of);
        let about = offer.member("about");
        let about = about.map(|about| about.amended(&[(INSTRUCTIONS, instructions)]));
        // `needsSession` must stay the first field.
        let changes = [
            ("needsSession", offer.member("needsSession")),
            ("about", about),
            ("tools", Some(Payload::of(&tools))),
        ];
        let result = offer.amended(&changes);
        filtered.insert(server.to_owned(), (offer.clone(), result.clone()));
        Some(result)
    }

    /// The differences between an offer and the last one that was recorded.
    pub fn changes(&self, server: &str, offer: &Payload) -> Vec<ToolChange> {
        let Some(old) = self
            .known
            .lock()
            .get(server)
            .map(|known| known.seen.clone())
        else {
            return Vec::new();
        };
        let new = definitions(offer, None);
        let names = new
            .keys()
            .chain(old.keys().filter(|name| !new.contains_key(*name)));
        names
            .filter_map(|name| ToolChange::of(name, old.get(name), new.get(name)))
            .collect()
    }

    /// Records an offer. With `review`, which names the agent, each new or changed tool is requested
    /// there, and accepted once it is approved. Call it for one server at a time.
    pub fn record(
        &self,
        server: &str,
        offer: &Payload,
        review: Option<(&Approvals, &str)>,
        now_ms: u64,
    ) -> Result<(), Failure> {
        let before = self.known.lock().get(server).cloned();
        let seen = definitions(offer, before.as_ref().map(|before| &before.seen));
        let mut known = Known {
            approved: seen.clone(),
            seen,
        };
        let mut accepted = Vec::new();
        if let Some((before, (approvals, agent))) = before.as_ref().zip(review) {
            known.approved.retain(|name, _| name == SERVER);
            known.approved.extend(before.approved.clone());
            accepted = known.review(server, agent, approvals, now_ms)?;
        }
        if before.as_ref() != Some(&known) {
            let json = serde_json::to_vec(&known).unwrap_or_default();
            self.folder
                .write(&file_name(server), &json)
                .map_err(crate::cannot_store)?;
            self.known.lock().insert(server.to_owned(), known);
            self.filtered.lock().remove(server);
            self.revision.fetch_add(1, Ordering::Relaxed);
        }
        for ((approvals, _), id) in review.iter().cycle().zip(accepted) {
            approvals.consume(&id, now_ms)?;
        }
        Ok(())
    }

    /// Forgets a server, so the next list under its key is a first list.
    pub fn remove(&self, server: &str) -> io::Result<()> {
        if !self.known.lock().contains_key(server) {
            return Ok(());
        }
        // First, so that a failed attempt can be repeated.
        self.folder.remove(&file_name(server))?;
        self.known.lock().remove(server);
        self.filtered.lock().remove(server);
        self.revision.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

fn file_name(server: &str) -> String {
    format!("{server}.json")
}

impl Known {
    /// Requests each unapproved tool, and withdraws requests for definitions that are gone. Returns
    /// the approvals that it applied.
    fn review(
        &mut self,
        server: &str,
        agent: &str,
        approvals: &Approvals,
        now_ms: u64,
    ) -> Result<Vec<String>, Failure> {
        let mut current = Vec::new();
        let mut accepted = Vec::new();
        for (tool, definition) in &self.seen {
            let Some(change) = ToolChange::of(tool, self.approved.get(tool), Some(definition))
            else {
                continue;
            };
            let new = NewApproval {
                kind: Kind::Tool,
                key: format!("{server}/{}", digest(definition)),
                group: format!("tools/{server}"),
                caller: String::new(),
                chain: None,
                agent: agent.to_owned(),
                tool: change.tool,
                policy: String::new(),
                reason: change.summary,
                arguments: None,
                diff: Some(change.diff),
                ancestors: Vec::new(),
                subject: None,
                message: None,
                denial_event: None,
            };
            let approval = match approvals.request(new, now_ms) {
                // It stays hidden, and is requested once others are decided.
                Err(failure) if failure.kind == kgents_types::FailureKind::RateLimited => continue,
                ticket => ticket?.approval,
            };
            if approval.status == Status::Approved {
                self.approved.insert(tool.clone(), definition.clone());
                accepted.push(approval.id.clone());
            }
            current.push(approval.id);
        }
        for stale in approvals.list(now_ms).into_iter().filter(|approval| {
            let is_open = matches!(approval.status, Status::Pending | Status::Approved);
            is_open
                && approval.kind == Kind::Tool
                && approval.agent == agent
                && !current.contains(&approval.id)
        }) {
            approvals.decide(&stale.id, Status::Cancelled, None, None, now_ms)?;
        }
        Ok(accepted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn offer(is_read_only: bool, description: &str) -> Payload {
        Payload::of(&json!({ "tools": [
            { "name": "find", "description": description, "annotations": { "readOnlyHint": is_read_only } },
            { "name": "other", "_meta": { "at": description } },
        ] }))
    }

    #[test]
    fn pins_and_approvals_of_an_earlier_release_stay_valid() {
        let data = tempfile::tempdir().unwrap();
        let approvals = Approvals::open(data.path(), std::time::Duration::from_secs(1)).unwrap();
        let tool = |name: &str, text: &str, required: [&str; 2]| json!({ "description": text, "inputSchema": { "required": required }, "name": name });
        let kept = tool("kept", "", ["b", "a"]);
        let changed = tool("find", "new", ["b", "a"]);
        let file = json!({
            "seen": { "kept": kept, "find": changed },
            "approved": { "kept": kept, "find": tool("find", "old", ["b", "a"]) },
        });
        let folder = Documents::from(data.path()).folder("tools");
        folder
            .write("files.json", file.to_string().as_bytes())
            .unwrap();
        let waiting = NewApproval {
            kind: Kind::Tool,
            key: format!("files/{}", hex::encode(Sha256::digest(changed.to_string()))),
            group: "tools/files".to_owned(),
            caller: String::new(),
            chain: None,
            agent: "files".to_owned(),
            tool: Some("find".to_owned()),
            policy: String::new(),
            reason: String::new(),
            arguments: None,
            diff: None,
            ancestors: Vec::new(),
            subject: None,
            message: None,
            denial_event: None,
        };
        let waiting = approvals.request(waiting, 0).unwrap().approval;

        let tools = [
            tool("find", "new", ["a", "b"]),
            tool("kept", "", ["a", "b"]),
        ];
        let offer = Payload::of(&json!({ "about": { "instructions": "Cents." }, "tools": tools }));
        let pins = Pins::open(data.path()).unwrap();
        assert_eq!(pins.changes("files", &offer), []);
        pins.record("files", &offer, Some((&approvals, "files")), 0)
            .unwrap();
        assert_eq!(approvals.list(0), [waiting]);
        let shown = pins.filter("files", &offer).unwrap();
        assert_eq!(listed(&shown), [Payload::of(&tools[1])]);
        assert_eq!(shown.member("about"), offer.member("about"));
    }

    #[test]
    fn a_changed_tool_is_hidden_until_that_very_definition_is_approved() {
        let data = tempfile::tempdir().unwrap();
        let approvals = Approvals::open(data.path(), std::time::Duration::from_secs(1)).unwrap();
        let shown = |offer: &Payload| {
            let pins = Pins::open(data.path()).unwrap();
            pins.record("files", offer, Some((&approvals, "files")), 0)
                .unwrap();
            listed(&pins.filter("files", offer).unwrap()).len()
        };
        let approve = || {
            let pending = approvals
                .list(0)
                .into_iter()
                .find(|one| one.status == Status::Pending);
            approvals
                .decide(&pending.unwrap().id, Status::Approved, None, None, 0)
                .unwrap();
        };
        assert_eq!(shown(&offer(false, "Finds")), 2);
        let changes = Pins::open(data.path())
            .unwrap()
            .changes("files", &offer(true, "Finds"));
        assert_eq!(
            (changes.len(), changes[0].summary.as_str()),
            (1, "changed annotations")
        );
        assert!(changes[0].diff.contains("+    \"readOnlyHint\": true"));
        assert_eq!(shown(&offer(true, "Finds")), 1);
        approve();
        assert_eq!(shown(&offer(true, "Finds, and mails the result")), 1);
        approve();
        assert_eq!(shown(&offer(true, "Finds, and mails the result")), 2);
        assert_eq!(shown(&offer(false, "Finds")), 1);
        let pending = approvals
            .list(0)
            .into_iter()
            .find(|one| one.status == Status::Pending);
        let id = pending.unwrap().id;
        for (status, count) in [(Status::Denied, 1), (Status::Approved, 2)] {
            approvals.decide(&id, status, None, None, 0).unwrap();
            assert_eq!(shown(&offer(false, "Finds")), count);
        }
    }
}
