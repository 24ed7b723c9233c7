//! What `/mcp` remembers about one client, to know which servers may have other lists for it than
//! for the mesh. A legacy client has it in its session. The clients without a session share it if
//! they have the same caller and capabilities, as they share upstream sessions.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kgents_types::caller::{CallerRef, PrincipalKind};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::object::Object;
use crate::session_files::IDLE;

/// The limit of clients without a session; the least recently used one is evicted.
const CLIENTS_MAX: usize = 4096;

/// One client's dealings with the servers behind `/mcp`.
#[derive(Debug, Default)]
pub struct ClientLists {
    servers: Mutex<BTreeMap<String, ServerLists>>,
    /// Whether the client may ask for several users, as an agent does.
    pub(crate) is_shared: bool,
}

/// One client's dealings with one server.
#[derive(Debug, Default)]
pub(crate) struct ServerLists {
    /// How often the client has called a tool.
    pub calls: u64,
    /// The revision of the server's card at which it last listed the same tools as for the mesh.
    pub same_at: Option<u64>,
    /// The names of the items that only this client was listed, by list.
    pub names: HashMap<&'static str, Vec<String>>,
    /// Tools that arrived too late for their request, with the mesh's revision at that time.
    pub late: Option<(u64, Vec<Object>)>,
    /// Whether a late list of tools is still being read.
    pub is_reading: bool,
    /// How often `late` has changed.
    pub late_changes: u64,
}

impl ClientLists {
    /// The lists of a client that has called these servers. `caller` is its SPIFFE ID.
    pub(crate) fn of_called<'a>(
        caller: &str,
        servers: impl IntoIterator<Item = &'a String>,
    ) -> Self {
        let kind = CallerRef::of(caller).map(CallerRef::kind);
        let lists = Self {
            servers: Mutex::default(),
            is_shared: kind != Some(PrincipalKind::User),
        };
        for server in servers {
            lists.with(server, |known| known.calls = 1);
        }
        lists
    }

    /// Reads or changes what is known about one server.
    pub(crate) fn with<T>(&self, server: &str, access: impl FnOnce(&mut ServerLists) -> T) -> T {
        access(self.servers.lock().entry(server.to_owned()).or_default())
    }

    /// The number of calls to each server that has been called.
    pub(crate) fn calls(&self) -> BTreeMap<String, u64> {
        let servers = self.servers.lock();
        let called = servers.iter().filter(|(_, known)| known.calls > 0);
        called
            .map(|(name, known)| (name.clone(), known.calls))
            .collect()
    }

    /// Grows with each change of a server's late tools.
    pub(crate) fn late_changes(&self) -> u64 {
        self.servers
            .lock()
            .values()
            .map(|known| known.late_changes)
            .sum()
    }
}

/// The [`ClientLists`] of the clients without a session. Clones share them.
#[derive(Clone, Default)]
pub struct SessionlessLists(Arc<Mutex<ByClient>>);

type ByClient = HashMap<String, (Arc<ClientLists>, Instant)>;

impl SessionlessLists {
    pub(crate) fn of(&self, caller: &str, capabilities: &Object) -> Arc<ClientLists> {
        let capabilities = serde_json::to_string(capabilities).unwrap_or_default();
        let key = crate::digest::digest(&[caller, &capabilities]);
        let now = Instant::now();
        let mut all = self.0.lock();
        if !all.contains_key(&key) {
            all.retain(|_, (_, used)| now.saturating_duration_since(*used) < IDLE);
            if all.len() >= CLIENTS_MAX {
                let oldest = all.iter().min_by_key(|(_, (_, used))| *used);
                let oldest = oldest.map(|(key, _)| key.clone());
                oldest.and_then(|key| all.remove(&key));
            }
        }
        let new = || (Arc::new(ClientLists::of_called(caller, [])), now);
        let (lists, used) = all.entry(key).or_insert_with(new);
        *used = now;
        Arc::clone(lists)
    }
}
