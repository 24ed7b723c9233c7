//! Keeps each user's own list of tools at the servers that need her login.
//!
//! A server can list other tools, descriptions and schemas for each account. So a user sees only what
//! was read with her own connection, and only her own requests cause such a read.

use super::UpstreamClient;
use super::sent_secrets::ResponseMask;
use super::user_login::Login;
use kgents_directory::Agent;
use kgents_mcp::catalog::Offer;
use kgents_mcp::remote::Remote;
use kgents_ports::delegation::Hop;
use kgents_ports::principal::Principal;
use kgents_types::Payload;
use kgents_types::caller::PrincipalKind;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;

/// The memory for all lists. One that equals the shared list takes only [`ENTRY_BYTES`].
const BYTES_MAX: u64 = 128 << 20;
/// The approximate size of an entry without its list.
const ENTRY_BYTES: u64 = 1024;
/// The cache has at most one shard for each 32 of these, and a list must fit into a shard.
const LISTS_ESTIMATED: usize = 128;
/// The age at which a list is read again, as the shared one is.
const AGE_MAX: Duration = Duration::from_secs(60);
/// The shortest time between reads of a list that is missing, or lacks a called tool.
const READ_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// How long requests wait for a read. A slower one goes on, and subscribers learn of its result.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Whose list of a server's tools a caller gets.
pub(super) enum ListedFor {
    /// The shared one.
    Everyone,
    /// That of this login.
    User(Login),
    /// None, since she has not connected.
    Nobody,
}

/// The server's name, the user's SPIFFE ID and the time of her login.
type Key = (String, String, u64);

/// The lists of all users.
pub(super) struct OwnOffers {
    lists: Arc<Cache<Key, Entry, Bytes>>,
    changes: Arc<AtomicU64>,
}

#[derive(Clone, Default)]
struct Entry {
    list: Arc<Mutex<List>>,
    /// The size of the list, unless it is the shared one.
    bytes: u64,
}

#[derive(Clone)]
struct Bytes;

impl Weighter<Key, Entry> for Bytes {
    fn weight(&self, _: &Key, entry: &Entry) -> u64 {
        ENTRY_BYTES + entry.bytes
    }
}

fn key(agent: &Agent, login: &Login) -> Key {
    let user = login.user.svid().to_owned();
    (agent.name.clone(), user, login.connected_ms)
}

#[derive(Default)]
struct List {
    offer: Option<Payload>,
    latest_read: Option<Read>,
}

#[derive(Clone)]
struct Read {
    began: Instant,
    /// The shared list at that time. When that changes, hers has probably changed too.
    shared: Option<Payload>,
    /// Closed at its end.
    running: watch::Receiver<()>,
}

impl OwnOffers {
    pub fn new() -> Self {
        Self {
            lists: Arc::new(Cache::with_weighter(LISTS_ESTIMATED, BYTES_MAX, Bytes)),
            changes: Arc::default(),
        }
    }

    /// Counts changes of any list.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    fn list(&self, agent: &Agent, login: &Login) -> Arc<Mutex<List>> {
        let new = || Ok::<_, Infallible>(Entry::default());
        let Ok(entry) = self.lists.get_or_insert_with(&key(agent, login), new);
        entry.list
    }

    /// The user's list, if it has been read.
    pub fn get(&self, agent: &Agent, login: &Login) -> Option<Payload> {
        self.list(agent, login).lock().offer.clone()
    }
}

impl UpstreamClient {
    /// A pinned server has one reviewed list for all callers. The shared list is also for a user who
    /// has not connected if the card names its account in `listAs`, and for an agent, which lists its
    /// tools before any user calls it.
    pub(super) fn listed_for(&self, agent: &Agent, caller: &Principal) -> ListedFor {
        let Some(settings) = agent.card.user_login() else {
            return ListedFor::Everyone;
        };
        if agent.card.is_pinned() || self.servers.user_tokens.is_none() {
            return ListedFor::Everyone;
        }
        let user = caller.chain().map_or(caller, |chain| &chain.origin);
        match self.servers.login(agent, user) {
            Some(login) => ListedFor::User(login),
            None if settings.list_as.is_some() || caller.kind() == PrincipalKind::Agent => {
                ListedFor::Everyone
            }
            None => ListedFor::Nobody,
        }
    }

    /// The user's list. If she has none yet, it is read for her next request.
    pub(super) fn own_offer(&self, agent: &Agent, login: &Login) -> Option<Payload> {
        let offer = self.servers.own_offers.get(agent, login);
        if offer.is_none() {
            self.begin_read(agent, login, AGE_MAX);
        }
        offer
    }

    /// Reads the user's list again if that is due, and waits for it a little.
    pub(super) async fn read_own_offer(&self, agent: &Agent, login: &Login, is_outdated: bool) {
        let is_urgent = is_outdated || self.servers.own_offers.get(agent, login).is_none();
        let age_max = if is_urgent {
            READ_INTERVAL_MIN
        } else {
            AGE_MAX
        };
        if let Some(mut read) = self.begin_read(agent, login, age_max) {
            let _ = tokio::time::timeout_at(read.began + WAIT_MAX, read.running.changed()).await;
        }
    }

    /// Returns the latest read. Begins one unless that is running, or is younger than both `age_max`
    /// and the shared list.
    fn begin_read(&self, agent: &Agent, login: &Login, age_max: Duration) -> Option<Read> {
        let runtime = tokio::runtime::Handle::try_current().ok()?;
        let stored = self.servers.own_offers.list(agent, login);
        let shared = self.servers.offer(agent);
        let mut list = stored.lock();
        let is_current = |read: &&Read| {
            let is_server_unchanged = match (&read.shared, &shared) {
                (Some(then), Some(now)) => then.is_same(now),
                _ => true,
            };
            read.running.has_changed().is_ok()
                || (read.began.elapsed() < age_max && is_server_unchanged)
        };
        if let Some(read) = list.latest_read.as_ref().filter(is_current) {
            return Some(read.clone());
        }
        let (end, running) = watch::channel(());
        let read = Read {
            began: Instant::now(),
            shared: shared.clone(),
            running,
        };
        list.latest_read = Some(read.clone());
        drop(list);
        let hop = Hop {
            callers: vec![login.user.clone()],
            ..Hop::default()
        };
        let backends = self.backends(agent, None).into_iter();
        let sent = &self.credentials.sent;
        let remotes = backends.map(|backend| {
            let mask = sent.mask_for(agent, &backend.interface.url, Some(&login.user));
            (self.servers.of_chain(agent, backend, Some(&hop)), mask)
        });
        let reading = tokio::time::timeout(self.timeouts.answer, read_any(remotes.collect()));
        let server = agent.name.clone();
        let key = key(agent, login);
        let lists = Arc::clone(&self.servers.own_offers.lists);
        let changes = Arc::clone(&self.servers.own_offers.changes);
        runtime.spawn(async move {
            let _end = end;
            let offer = reading.await.ok().flatten();
            debug!(
                server,
                is_listed = offer.is_some(),
                "listed a user's own tools"
            );
            // After a failure she keeps her last list.
            let Some(offer) = offer else { return };
            let equal = shared.filter(|shared| *shared == offer);
            let bytes = match equal {
                Some(_) => 0,
                None => offer.as_bytes().len() as u64,
            };
            let offer = Some(equal.unwrap_or(offer));
            let previous = std::mem::replace(&mut stored.lock().offer, offer.clone());
            lists.insert(
                key,
                Entry {
                    list: stored,
                    bytes,
                },
            );
            if previous != offer {
                changes.fetch_add(1, Ordering::Relaxed);
            }
        });
        Some(read)
    }
}

/// The tools of the first replica that lists them.
async fn read_any(replicas: Vec<(Remote, ResponseMask)>) -> Option<Payload> {
    for (replica, mask) in replicas {
        if let Ok(mut offer) = Offer::read_tools(&replica).await {
            offer.needs_session = replica.needs_session();
            return Some(mask.payload(Payload::of(&offer)));
        }
    }
    None
}
