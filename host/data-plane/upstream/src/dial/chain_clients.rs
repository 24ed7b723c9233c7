//! One MCP client per chain of callers, for servers whose credentials name the callers.
//!
//! A client owns its sessions and notification streams, and sends requests in the background. So
//! a client per chain keeps one user's token off another's requests, whatever the transport.

use super::credentials::caller_ids;
use kgents_mcp::remote::Remote;
use kgents_ports::delegation::Hop;
use kgents_ports::ownership::session;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The limit per replica, as for its sessions. The least recently used client is evicted.
const CLIENTS_MAX: usize = 1024;
/// A client is dropped after this long without a call, when its sessions have expired.
pub(super) const CLIENT_UNUSED: Duration = Duration::from_secs(2 * 60 * 60);

/// A client's callers, and the user's token of their latest call. Sessions outlive a token.
#[derive(Clone, Default)]
pub(super) struct LatestHop(Arc<Mutex<Arc<Hop>>>);

impl LatestHop {
    pub fn get(&self) -> Arc<Hop> {
        Arc::clone(&self.0.lock())
    }

    fn set(&self, hop: &Hop) {
        *self.0.lock() = Arc::new(Hop {
            callers: hop.callers.clone(),
            user_token: hop.user_token.clone(),
            ..Hop::default()
        });
    }
}

/// The clients of one replica, by the SPIFFE IDs of their callers.
#[derive(Default)]
pub(super) struct ChainClients(HashMap<String, ChainClient>);

struct ChainClient {
    remote: Remote,
    hop: LatestHop,
    /// The start of the keys of its last caller's sessions.
    session_prefix: String,
    /// When its user logged in at the server, if that needs a login.
    connected_ms: Option<u64>,
    used: Instant,
}

impl ChainClients {
    /// Returns the client of `hop`'s callers. `connect` makes a new one, given the chain's key.
    pub fn of(
        &mut self,
        hop: &Hop,
        connected_ms: Option<u64>,
        connect: impl FnOnce(&str, LatestHop) -> Remote,
    ) -> Remote {
        let key = caller_ids(hop).join(" ");
        // A new login may be another account, which must not continue the sessions.
        if self
            .0
            .get(&key)
            .is_none_or(|client| client.connected_ms != connected_ms)
        {
            self.0.remove(&key);
            self.evict();
        }
        let client = self.0.entry(key).or_insert_with_key(|key| {
            let latest = LatestHop::default();
            let prefix = hop.callers.last().map(|caller| session(caller, ""));
            let key = connected_ms.map_or_else(|| key.clone(), |at_ms| format!("{key} {at_ms}"));
            ChainClient {
                remote: connect(&key, latest.clone()).for_chain(&key),
                connected_ms,
                hop: latest,
                session_prefix: prefix.unwrap_or_default(),
                used: Instant::now(),
            }
        });
        client.hop.set(hop);
        client.used = Instant::now();
        client.remote.clone()
    }

    pub fn all(&self) -> impl Iterator<Item = &Remote> {
        self.0.values().map(|client| &client.remote)
    }

    /// The clients that may have an upstream session for this session of a caller.
    pub fn of_session(&self, session: &str) -> Vec<Remote> {
        let clients = self.0.values();
        let clients = clients.filter(|client| session.starts_with(&client.session_prefix));
        clients.map(|client| client.remote.clone()).collect()
    }

    fn evict(&mut self) {
        self.0
            .retain(|_, client| client.used.elapsed() < CLIENT_UNUSED);
        if self.0.len() < CLIENTS_MAX {
            return;
        }
        let oldest = self.0.iter().min_by_key(|(_, client)| client.used);
        if let Some(key) = oldest.map(|(key, _)| key.clone()) {
            self.0.remove(&key);
        }
    }
}
