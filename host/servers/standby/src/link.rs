//! Sends a standby's requests to whichever replica leads.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use kgents_listener::forward::{Replicas, no_leader};
use kgents_ports::principal::Principal;
use kgents_ports::{Accounts, Balance, Reservation};
use kgents_types::{Failure, error_chain};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::key::Key;
use crate::link_client::LinkClient;
use crate::messages::{HandoverRequest, KEY_ID, Request};

/// After this, a request is sent again on another connection.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than a new leader takes to start.
const CUT_OFF_AFTER: Duration = Duration::from_secs(20);
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq)]
struct Target {
    address: SocketAddr,
    key: Option<Key>,
    has_tls: bool,
}

/// The connection to the leader.
pub struct Link {
    client: LinkClient,
    leader: watch::Sender<Option<Target>>,
    /// When the leader last answered or changed.
    heard: Mutex<Instant>,
    /// Each batch of records holds a clone until a leader has stored it.
    pub(crate) batches: Arc<()>,
    pub(crate) hold_max: Duration,
}

impl Link {
    /// A call waits up to `hold_max` for a leader.
    ///
    /// # Errors
    /// If the HTTP client cannot be set up.
    pub fn new(hold_max: Duration, replicas: Arc<dyn Replicas>) -> io::Result<Self> {
        Ok(Self {
            client: LinkClient::new(replicas)?,
            leader: watch::Sender::default(),
            heard: Mutex::new(Instant::now()),
            batches: Arc::default(),
            hold_max,
        })
    }

    /// Sets the leader's address, or holds requests for `None`. Without a key, it takes none.
    /// `has_tls` is false for a leader of a release without mutual TLS.
    pub fn set_leader(&self, address: Option<SocketAddr>, key: Option<Key>, has_tls: bool) {
        let next = address.map(|address| Target {
            address,
            key,
            has_tls,
        });
        let replace = |known: &mut _| std::mem::replace(known, next) != next;
        if self.leader.send_if_modified(replace) {
            match address {
                Some(leader) => {
                    debug!(%leader, takes_records = key.is_some(), has_tls, "following a new leader")
                }
                None => debug!("there is no leader; holding requests"),
            }
            *self.heard.lock() = Instant::now();
        }
    }

    /// Whether there seems to be a leader, but it has long not answered. An election does not count.
    pub(crate) fn is_cut_off(&self) -> bool {
        let is_expected = self
            .leader
            .borrow()
            .is_some_and(|target| target.key.is_some());
        is_expected && self.silence() > CUT_OFF_AFTER
    }

    /// The time since the leader last answered or changed.
    pub fn silence(&self) -> Duration {
        self.heard.lock().elapsed()
    }

    /// Whether records wait for a leader to store them.
    pub fn is_appending(&self) -> bool {
        Arc::strong_count(&self.batches) > 1
    }

    /// Gets a page of the leader's admin listener; `None` if it has no such page.
    ///
    /// # Errors
    /// If no leader answers in time.
    pub async fn admin_page(&self, path: &str) -> Result<Option<serde_json::Value>, Failure> {
        self.ask(&Request::AdminPage(path.to_owned())).await
    }

    /// Like [`Self::admin_page`], if `caller` may read the page.
    ///
    /// # Errors
    /// `Denied` if she may not, and `Unavailable` if the leader does not answer.
    pub async fn admin_page_for(
        &self,
        caller: Principal,
        path: &str,
    ) -> Result<Option<serde_json::Value>, Failure> {
        let request = Request::AdminPageFor(caller, path.to_owned());
        let answer = self.ask_once(&request).await;
        answer.unwrap_or_else(|| Err(no_leader().hint("try again, or ask the leader's admin port")))
    }

    /// Has the leader authenticate a token.
    ///
    /// # Errors
    /// If the token is invalid, or no leader answers in time.
    pub async fn identify(&self, token: String) -> Result<Principal, Failure> {
        self.ask(&Request::Identify {
            token: Some(token),
            at_ms: None,
        })
        .await
    }

    /// Tells a stopping leader that this replica can lead next. The offer soon expires.
    pub async fn offer_to_lead(&self) {
        self.ask_once::<()>(&Request::Handover(HandoverRequest::Candidate))
            .await;
    }

    /// Tells the leader that this replica is stopping, and has it close the TLS connections from
    /// these addresses. A leader without a successor waits while this is repeated.
    pub async fn report_stop(&self, copied: Vec<SocketAddr>) {
        self.ask_once::<()>(&Request::Handover(HandoverRequest::Stopping(copied)))
            .await;
    }

    /// Asks the leader which of these settings it cannot use either. `None` if no leader answers.
    pub async fn shared_faults(&self, settings: BTreeSet<String>) -> Option<BTreeSet<String>> {
        let request = Request::Handover(HandoverRequest::SharedFaults(settings));
        self.ask_once(&request).await?.ok()
    }

    /// Resolves with the leader's key, once there is a leader.
    pub(crate) async fn key(&self) -> Option<Key> {
        let mut leader = self.leader.subscribe();
        let found = leader.wait_for(Option::is_some).await.ok()?;
        found.and_then(|target| target.key)
    }

    /// Sends a request once. `None` if no leader has answered. Returns the key of the one that has.
    pub(crate) async fn send(&self, request: &[u8]) -> Option<(Key, Vec<u8>)> {
        let mut leader = self.leader.subscribe();
        let target = (*leader.borrow_and_update())?;
        let key = target.key?;
        let sealed = bytes::Bytes::from(key.seal(request.to_vec(), None).ok()?);
        let posting = async {
            let request = self.client.post(target.address, target.has_tls)?;
            let request = request.header(KEY_ID, key.id()).body(sealed.clone());
            anyhow::Ok(request.send().await?.error_for_status()?.bytes().await?)
        };
        let response = tokio::select! {
            response = timeout(ATTEMPT_TIMEOUT, posting) => response.ok()?,
            _ = leader.wait_for(|next| next.is_some_and(|next| next != target)) => return None,
        };
        let response = response
            .inspect_err(|error| {
                debug!(error = error_chain(&**error), "the leader has not answered")
            })
            .ok()?;
        let response = key.open(&response, Some(&sealed))?;
        *self.heard.lock() = Instant::now();
        Some((key, response))
    }

    /// Sends a request once, and reads its result.
    pub(crate) async fn ask_once<T: DeserializeOwned>(
        &self,
        request: &Request,
    ) -> Option<Result<T, Failure>> {
        let (_, response) = self.send(&serde_json::to_vec(request).ok()?).await?;
        serde_json::from_slice(&response)
            .inspect_err(|error| tracing::error!(%error, "cannot read the leader's response"))
            .ok()
    }

    /// Repeats a request until a leader answers.
    pub(crate) async fn insist<T: DeserializeOwned>(
        &self,
        request: &Request,
    ) -> Result<T, Failure> {
        loop {
            if let Some(result) = self.ask_once(request).await {
                return result;
            }
            sleep(RETRY_DELAY).await;
            self.key().await;
        }
    }

    /// Like [`Self::insist`], for as long as a call may wait.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Failure> {
        let answered = timeout(self.hold_max, self.insist(request)).await;
        answered.unwrap_or_else(|_| Err(no_leader().undelivered()))
    }
}

impl Accounts for Link {
    fn balance<'a>(
        &'a self,
        principal: &'a Principal,
        _now_ms: u64,
    ) -> BoxFuture<'a, Result<(Reservation, Balance), Failure>> {
        Box::pin(async move { self.ask(&Request::Balance(principal.clone())).await })
    }
}
