//! Refreshes the tool lists of MCP servers, periodically and when a server announces a change.
//! The tools serve as skills for routing and appear in the mesh's own tool list. Each server is
//! refreshed independently, so a slow or unreachable one delays no other and keeps its last
//! list.

use super::Nucleus;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use kgents_directory::Agent;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// How often the registry is checked for new servers.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a healthy server's tools are listed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The delay before a failed server is retried.
const RETRY_DELAY: Duration = Duration::from_secs(10);

impl Nucleus {
    /// Refreshes all servers until the future is dropped.
    pub(super) async fn refresh_servers(&self) {
        let mut ticks = self.interval(CHECK_INTERVAL);
        let mut tasks = RefreshTasks::new();
        let mut revision = None;
        let mut servers = Vec::new();
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                // The next refresh waits for a tick, which rate-limits change notifications.
                Some(()) = tasks.next_finished() => continue,
            }
            let directory = self.registry.directory();
            if revision != Some(directory.revision) {
                revision = Some(directory.revision);
                let is_server = |agent: &&Arc<Agent>| agent.card.is_server() && !agent.is_remote();
                servers = directory.agents().filter(is_server).cloned().collect();
                tasks.abort_stale(&servers);
                self.exchange.upstream.keep_servers(&servers);
            }
            for server in &servers {
                tasks.ensure_running(server, || self.refresh_server(Arc::clone(server)));
            }
        }
    }

    /// Lists a server's tools, waits until the next refresh is due, and returns the server's name.
    async fn refresh_server(&self, server: Arc<Agent>) -> String {
        let upstream = &self.exchange.upstream;
        // Subscribe before listing, so that no change is missed.
        let mut changed = upstream.offer_changed(&server);
        let mut reading = upstream.read_offer(&server);
        let mut has_changed = false;
        let read = loop {
            tokio::select! {
                biased;
                () = &mut changed, if !has_changed => has_changed = true,
                read = &mut reading => break read,
            }
        };
        let result = match read {
            Ok(_) => self.record_tools(&server).await,
            Err(failure) => Err(failure),
        };
        match result {
            Ok(()) if has_changed => {}
            Ok(()) => {
                self.exchange.clock.timeout(REFRESH_INTERVAL, changed).await;
            }
            Err(_) if upstream.server_status(&server).awaits_login => {
                self.exchange.clock.sleep(RETRY_DELAY).await;
            }
            Err(failure) => {
                // A program's detail is its output, which can quote any caller's arguments.
                let is_remote = server.card.program.is_none();
                tracing::warn!(
                    agent = server.name,
                    failure.message,
                    detail = failure.detail.as_deref().filter(|_| is_remote),
                    "failed to list the MCP server's tools"
                );
                // The subscription is not polled during the sleep, and may hold a lock that others need.
                drop(changed);
                self.exchange.clock.sleep(RETRY_DELAY).await;
            }
        }
        server.name.clone()
    }
}

/// One refresh task for each server, by name.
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

    /// Starts a task for the server, unless it has one.
    fn ensure_running(&mut self, server: &Arc<Agent>, start: impl FnOnce() -> F) {
        if self.known.contains_key(&server.name) {
            return;
        }
        let (handle, registration) = AbortHandle::new_pair();
        self.running.push(Abortable::new(start(), registration));
        let known = (Arc::clone(server), handle);
        self.known.insert(server.name.clone(), known);
    }

    /// Aborts the tasks of servers that were removed or reconfigured. A task would otherwise keep the
    /// server's process running.
    fn abort_stale(&mut self, servers: &[Arc<Agent>]) {
        self.known.retain(|_, (known, handle)| {
            let is_current = servers.iter().any(|server| is_same_server(server, known));
            if !is_current {
                handle.abort();
            }
            is_current
        });
    }

    /// Waits until a task ends. Returns `None` if there is none.
    async fn next_finished(&mut self) -> Option<()> {
        // An aborted task is already unregistered, and its name may belong to a new task.
        if let Ok(name) = self.running.next().await? {
            self.known.remove(&name);
        }
        Some(())
    }
}

/// Whether two agents name the same server, with the same credentials and command.
fn is_same_server(one: &Agent, other: &Agent) -> bool {
    one.name == other.name
        && one.origin.namespace() == other.origin.namespace()
        && one.card.interface() == other.card.interface()
        && one.card.credentials == other.card.credentials
        && one.card.call_settings == other.card.call_settings
        && one.card.program == other.card.program
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use kgents_codecs::card::Card;
    use kgents_records::store::Store;
    use kgents_registry::{Embedder, Entry, Registry};
    use kgents_types::Payload;
    use serde_json::{Value, json};
    use std::future::pending;

    /// Returns the entry of a stdio server, with `overrides` merged into its `spec`.
    fn entry(overrides: Value) -> Entry {
        let mut resource = json!({
            "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard",
            "metadata": { "name": "files" },
            "spec": { "description": "Files", "program": { "command": ["files"] } },
        });
        for (name, value) in overrides.as_object().unwrap() {
            resource["spec"][name] = value.clone();
        }
        Entry {
            name: "files".into(),
            card: Card::parse(Payload::of(&resource)).unwrap(),
            source: "file:files.yaml".into(),
        }
    }

    #[test]
    fn a_refresh_task_runs_until_its_server_is_reconfigured() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        let embedder = Embedder::new(None, Arc::clone(&store));
        let registry = Registry::open(store, embedder, "local", Vec::new()).unwrap();
        let mut tasks = RefreshTasks::new();
        let held = Arc::new(());
        let mut held_after = |overrides: Value| {
            registry.put(vec![entry(overrides)]).unwrap();
            let server = Arc::clone(registry.directory().agent("files").unwrap());
            tasks.abort_stale(std::slice::from_ref(&server));
            while tasks.next_finished().now_or_never().flatten().is_some() {}
            let left = Arc::strong_count(&held) - 1;
            tasks.ensure_running(&server, || {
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
        for overrides in [
            json!({ "program": { "command": ["files", "/data"] } }),
            json!({ "program": { "command": ["files", "/data"], "env": { "A": "b" } } }),
            json!({ "program": { "command": ["files", "/data"], "env": { "A": "b" } }, "credentials": "svid" }),
        ] {
            assert_eq!(held_after(overrides.clone()), 0, "{overrides}");
        }
        tasks.abort_stale(&[]);
        assert_eq!(tasks.next_finished().now_or_never(), Some(Some(())));
        assert_eq!(Arc::strong_count(&held), 1, "it was removed");
    }
}
