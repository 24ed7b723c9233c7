//! Keeps each user's own list of tools at the servers that need her login.
//!
//! A server can list other tools, descriptions and schemas for each account. So a user sees only what
//! was read with her own connection, and only her own requests cause such a read.

use super::UpstreamClient;
use super::user_login::Login;
use kgents_directory::Agent;
use kgents_mcp::catalog::Offer;
use kgents_mcp::remote::Remote;
use kgents_ports::delegation::Hop;
use kgents_ports::principal::Principal;
use kgents_types::Payload;
use kgents_types::caller::PrincipalKind;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;

/// The lists that are kept. One that equals the shared list takes no further memory.
const LISTS_MAX: usize = 4096;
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

/// The lists, by the server's name, the user's SPIFFE ID and the time of her login.
pub(super) struct OwnOffers {
    lists: Cache<(String, String, u64), Arc<Mutex<List>>>,
    changes: Arc<AtomicU64>,
}

#[derive(Default)]
struct List {
    offer: Option<Payload>,
    latest_read: Option<Read>,
}

#[derive(Clone)]
struct Read {
    began: Instant,
    /// Closed at its end.
    running: watch::Receiver<()>,
}

impl OwnOffers {
    pub fn new() -> Self {
        Self {
            lists: Cache::new(LISTS_MAX),
            changes: Arc::default(),
        }
    }

    /// Counts changes of any list.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    fn list(&self, agent: &Agent, login: &Login) -> Arc<Mutex<List>> {
        let user = login.user.svid().to_owned();
        let key = (agent.name.clone(), user, login.connected_ms);
        let new = || Ok::<_, Infallible>(Arc::default());
        let Ok(list) = self.lists.get_or_insert_with(&key, new);
        list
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

    /// Returns the latest read. Begins one unless that is running, or is younger than `age_max`.
    fn begin_read(&self, agent: &Agent, login: &Login, age_max: Duration) -> Option<Read> {
        let runtime = tokio::runtime::Handle::try_current().ok()?;
        let stored = self.servers.own_offers.list(agent, login);
        let mut list = stored.lock();
        let is_current =
            |read: &&Read| read.running.has_changed().is_ok() || read.began.elapsed() < age_max;
        if let Some(read) = list.latest_read.as_ref().filter(is_current) {
            return Some(read.clone());
        }
        let (end, running) = watch::channel(());
        let began = Instant::now();
        let read = list.latest_read.insert(Read { began, running }).clone();
        drop(list);
        let hop = Hop {
            callers: vec![login.user.clone()],
            ..Hop::default()
        };
        let backends = self.backends(agent, None).into_iter();
        let remotes = backends.map(|backend| self.servers.of_chain(agent, backend, Some(&hop)));
        let reading = tokio::time::timeout(self.timeouts.answer, read_any(remotes.collect()));
        let server = agent.name.clone();
        let shared = self.servers.offer(agent);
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
            let offer = shared.filter(|shared| *shared == offer).unwrap_or(offer);
            let mut list = stored.lock();
            if list.offer.as_ref() != Some(&offer) {
                list.offer = Some(offer);
                changes.fetch_add(1, Ordering::Relaxed);
            }
        });
        Some(read)
    }
}

/// The tools of the first replica that lists them.
async fn read_any(replicas: Vec<Remote>) -> Option<Payload> {
    for replica in replicas {
        if let Ok(mut offer) = Offer::read_tools(&replica).await {
            offer.needs_session = replica.needs_session();
            return Some(Payload::of(&offer));
        }
    }
    None
}
