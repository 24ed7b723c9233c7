//! Refreshes the tool lists of MCP servers, periodically and when a server announces a change.
//! The tools serve as skills for routing and appear in the mesh's own tool list. Each server is
//! refreshed independently, so a slow or unreachable one delays no other and keeps its last
//! list.

use super::Nucleus;
use super::background::interval;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use kgents_a2a::card::Card;
use kgents_directory::Agent;
use kgents_mcp::catalog::{Offer, with_skills};
use kgents_registry::registry::Entry;
use kgents_types::{Failure, Payload};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// How soon a new server is noticed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How often one is read that answers,
const READ_EVERY: Duration = Duration::from_secs(60);
/// and one that does not.
const TRY_EVERY: Duration = Duration::from_secs(10);

impl Nucleus {
    /// Keeps up with all servers for as long as the mesh runs.
    pub(super) async fn keep_servers(&self) {
        let mut looks = interval(LOOK_EVERY);
        let mut tasks = RefreshTasks::new();
        let (mut revision, mut servers) = (None, Vec::new());
        loop {
            tokio::select! {
                _ = looks.tick() => {}
                // Read again with the next look, however often it says that it has changed.
                Some(()) = tasks.ended() => continue,
            }
            let directory = self.registry.directory();
            if revision != Some(directory.revision) {
                revision = Some(directory.revision);
                let is_server = |agent: &&Arc<Agent>| agent.card.is_server() && !agent.is_remote();
                servers = directory.agents().filter(is_server).cloned().collect();
                tasks.give_up(&servers);
                self.exchange.dial.keep_servers(&servers);
            }
            for server in &servers {
                tasks.keep(server, || self.refresh_server(Arc::clone(server)));
            }
        }
    }

    /// Reads one, waits until it is time to do so again, and tells its name.
    async fn refresh_server(&self, server: Arc<Agent>) -> String {
        let dial = &self.exchange.dial;
        // Listened to while it is read, so that no change is lost in between.
        let mut changed = dial.offer_changed(&server);
        let mut reading = dial.read_offer(&server);
        let mut has_changed = false;
        let read = loop {
            tokio::select! {
                biased;
                () = &mut changed, if !has_changed => has_changed = true,
                read = &mut reading => break read,
            }
        };
        let learnt = match read {
            Ok(offer) => self.learn(&server, &offer).await,
            Err(failure) => Err(failure),
        };
        match learnt {
            Ok(()) if has_changed => {}
            Ok(()) => {
                let _ = tokio::time::timeout(READ_EVERY, changed).await;
            }
            Err(failure) => {
                tracing::warn!(
                    agent = server.name,
                    failure.message,
                    output = dial.server_status(&server).output.join("\n"),
                    "failed to list the MCP server's tools"
                );
                // Nobody goes on with it meanwhile, and others may wait for what it holds.
                drop(changed);
                tokio::time::sleep(TRY_EVERY).await;
            }
        }
        server.name.clone()
    }

    /// Makes a server's tools its skills, where these are others.
    async fn learn(&self, server: &Arc<Agent>, offer: &Payload) -> Result<(), Failure> {
        let card = completed(&server.card, offer)?;
        let tools = card.skills.len();
        if card.skills != server.card.skills && self.renew(server, card).await? {
            tracing::info!(agent = server.name, tools, "listed the MCP server's tools");
        }
        Ok(())
    }

    /// A card of the mesh folder, which does not know what its server was found to have.
    pub(super) fn known_tools(&self, mut entry: Entry) -> Entry {
        let directory = self.registry.directory();
        let known = directory
            .agent(&entry.name)
            .filter(|_| entry.card.is_server());
        let is_same = |agent: &&Arc<Agent>| agent.card.interface() == entry.card.interface();
        let offer = known
            .filter(is_same)
            .and_then(|agent| self.exchange.dial.offer(agent));
        if let Some(Ok(card)) = offer.map(|offer| completed(&entry.card, &offer)) {
            entry.card = card;
        }
        entry
    }
}

/// What keeps up with one server each, by its name.
struct RefreshTasks<F> {
    known: HashMap<String, (Arc<Agent>, AbortHandle)>,
    running: FuturesUnordered<Abortable<F>>,
}

impl<F: Future<Output = String>> RefreshTasks<F> {
    fn new() -> Self {
        Self {
            known: HashMap::new(),
            running: FuturesUnordered::new(),
        }
    }

    /// Has a server kept up with, if nothing does so yet.
    fn keep(&mut self, server: &Arc<Agent>, begin: impl FnOnce() -> F) {
        if self.known.contains_key(&server.name) {
            return;
        }
        let (handle, registration) = AbortHandle::new_pair();
        self.running.push(Abortable::new(begin(), registration));
        let known = (Arc::clone(server), handle);
        self.known.insert(server.name.clone(), known);
    }

    /// Gives up those whose server is gone or another one: they hold it, and if it is a
    /// process, that runs for as long.
    fn give_up(&mut self, servers: &[Arc<Agent>]) {
        self.known.retain(|_, (known, handle)| {
            let stays = servers.iter().any(|server| is_same(server, known));
            if !stays {
                handle.abort();
            }
            stays
        });
    }

    /// Waits until one has ended; nothing where none runs.
    async fn ended(&mut self) -> Option<()> {
        // Who was given up is not known by then, and its name may be another one's.
        if let Ok(name) = self.running.next().await? {
            self.known.remove(&name);
        }
        Some(())
    }
}

/// Whether two cards lead to one server, and say the same of how it is called.
fn is_same(one: &Agent, other: &Agent) -> bool {
    one.name == other.name
        && one.card.interface() == other.card.interface()
        && one.card.credentials == other.card.credentials
        && one.card.program == other.card.program
}

fn completed(card: &Card, offer: &Payload) -> Result<Card, Failure> {
    let offer: Offer = serde_json::from_slice(offer.as_bytes()).unwrap_or_default();
    Card::parse_stored(with_skills(card.raw(), &offer.skills()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use kgents_registry::registry::{Embedder, Registry};
    use kgents_store::store::Store;
    use serde_json::{Value, json};
    use std::future::pending;

    /// A card of a program with this in its specification.
    fn entry(more: Value) -> Entry {
        let mut resource = json!({
            "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard",
            "metadata": { "name": "files" },
            "spec": { "description": "Files", "program": { "command": ["files"] } },
        });
        for (name, value) in more.as_object().unwrap() {
            resource["spec"][name] = value.clone();
        }
        Entry {
            name: "files".into(),
            card: Card::parse(Payload::of(&resource)).unwrap(),
            source: "file:files.yaml".into(),
        }
    }

    #[test]
    fn a_server_is_held_until_its_card_leads_to_another_one() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        let embedder = Embedder::new(None, Arc::clone(&store));
        let registry = Registry::open(store, embedder, "local", Vec::new()).unwrap();
        let mut tasks = RefreshTasks::new();
        let held = Arc::new(());
        let mut held_after = |more: Value| {
            registry.put(vec![entry(more)]).unwrap();
            let server = Arc::clone(registry.directory().agent("files").unwrap());
            tasks.give_up(std::slice::from_ref(&server));
            while tasks.ended().now_or_never().flatten().is_some() {}
            let left = Arc::strong_count(&held) - 1;
            tasks.keep(&server, || {
                let held = Arc::clone(&held);
                async move {
                    let _held = held;
                    pending().await
                }
            });
            left
        };
        assert_eq!(held_after(json!({})), 0);
        let read = json!({ "skills": [{ "id": "find" }] });
        assert_eq!(held_after(read), 1, "its tools were read");
        for more in [
            json!({ "program": { "command": ["files", "/data"] } }),
            json!({ "program": { "command": ["files", "/data"], "env": { "A": "b" } } }),
            json!({ "program": { "command": ["files", "/data"], "env": { "A": "b" } }, "credentials": "svid" }),
        ] {
            assert_eq!(held_after(more.clone()), 0, "{more}");
        }
        tasks.give_up(&[]);
        assert_eq!(tasks.ended().now_or_never(), Some(Some(())));
        assert_eq!(Arc::strong_count(&held), 1, "it was removed");
    }
}
