//! Sends requests to other processes of the mesh, with the current SVID.

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use kgents_exchange::exchange::RevocationCheck;
use kgents_svid::{Certificate, Credentials, Refusal, Revocations};
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::{MtlsClient, MtlsError, MtlsResponse};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// An address that could not be connected to is tried last for this long.
const EJECTED_FOR: Duration = Duration::from_secs(5);
/// The largest response: a snapshot with the largest model and many cards.
const BODY_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The processes that have one identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Their SPIFFE ID.
    pub id: String,
    /// `HOST:PORT` of each.
    pub addresses: Vec<String>,
}

/// Connection pools by peer identity. New credentials start new pools, so that no connection
/// outlives its certificate while requests in flight finish on the old ones.
#[derive(Default)]
pub struct Peers {
    current: ArcSwapOption<Pools>,
    turn: AtomicUsize,
    ejected: Mutex<HashMap<String, Instant>>,
    revoked: Arc<ArcSwap<Revocations>>,
    /// By peer identity. Dropping a sender ends the calls in flight to that peer.
    in_flight: RwLock<HashMap<String, watch::Sender<()>>>,
}

struct Pools {
    credentials: Arc<Credentials>,
    by_id: RwLock<HashMap<String, Arc<MtlsClient>>>,
}

impl Peers {
    /// Uses these credentials from now on.
    pub fn install(&self, credentials: Arc<Credentials>) {
        self.current.store(Some(Arc::new(Pools {
            credentials,
            by_id: RwLock::default(),
        })));
    }

    /// The credentials in use.
    pub fn credentials(&self) -> Option<Arc<Credentials>> {
        self.current
            .load()
            .as_ref()
            .map(|pools| Arc::clone(&pools.credentials))
    }

    /// Refuses these identities from now on, and disconnects from those that are newly revoked.
    pub fn set_revoked(&self, revoked: Revocations) {
        if **self.revoked.load() == revoked {
            return;
        }
        let before = self.revoked.swap(Arc::new(revoked.clone()));
        self.disconnect(|id| before.revoked_ms(id) != revoked.revoked_ms(id));
    }

    /// The revoked identities.
    pub fn revoked(&self) -> Arc<Revocations> {
        self.revoked.load_full()
    }

    /// Drops the connections to the peers whose ID `matches`, and ends the calls in flight to them.
    pub fn disconnect(&self, matches: impl Fn(&str) -> bool) {
        if let Some(pools) = self.current.load().as_ref() {
            pools.by_id.write().retain(|id, _| !matches(id));
        }
        self.in_flight.write().retain(|id, _| !matches(id));
    }

    /// Resolves at the next [`Self::disconnect`] from this peer, with the failure of its calls.
    pub(crate) fn disconnected(&self, id: &str) -> impl Future<Output = Failure> + use<> {
        let known = self.in_flight.read().get(id).map(watch::Sender::subscribe);
        let mut receiver = known.unwrap_or_else(|| {
            let mut all = self.in_flight.write();
            all.entry(id.to_owned()).or_default().subscribe()
        });
        let id = id.to_owned();
        async move {
            let _ = receiver.changed().await;
            let message = format!("`{id}` was revoked or left the mesh during the call");
            Failure::new(FailureKind::Unreachable, message)
        }
    }

    /// The check for a client that presented this certificate.
    pub(crate) fn revocation_check(&self, certificate: Certificate) -> RevocationCheck {
        let revoked = Arc::clone(&self.revoked);
        RevocationCheck::new(move || match certificate.is_revoked(&revoked.load()) {
            true => Err(crate::identity::revoked(&certificate.id)),
            false => Ok(()),
        })
    }

    /// Posts to one address of an endpoint, in turn. Another is tried only if nothing was sent.
    /// There is no timeout.
    ///
    /// # Errors
    /// `Denied` for a peer with the wrong certificate, else `Unreachable`.
    pub async fn post(
        &self,
        to: &Endpoint,
        path: &str,
        body: Bytes,
    ) -> Result<MtlsResponse, Failure> {
        let client = self.client(&to.id)?;
        let mut failure = None;
        for address in self.order(&to.addresses) {
            match client
                .post(format!("https://{address}{path}"), body.clone())
                .await
            {
                Ok(response) => return Ok(response),
                Err(error) if error.was_sent() => return Err(failed(to, address, &error)),
                Err(error) => {
                    self.ejected
                        .lock()
                        .insert(address.to_owned(), Instant::now());
                    failure = Some(failed(to, address, &error));
                }
            }
        }
        Err(failure.unwrap_or_else(|| unreachable(to, "has no running sidecar")))
    }

    fn order<'a>(&self, addresses: &'a [String]) -> Vec<&'a str> {
        let mut order: Vec<&str> = addresses.iter().map(String::as_str).collect();
        if order.len() > 1 {
            order.rotate_left(self.turn.fetch_add(1, Ordering::Relaxed) % addresses.len());
        }
        let mut ejected = self.ejected.lock();
        ejected.retain(|_, since| since.elapsed() < EJECTED_FOR);
        order.sort_by_key(|address| ejected.contains_key(*address));
        order
    }

    fn client(&self, id: &str) -> Result<Arc<MtlsClient>, Failure> {
        let unavailable = |why: &dyn std::fmt::Display| {
            Failure::new(
                FailureKind::Unavailable,
                format!("cannot set up mutual TLS: {why}"),
            )
        };
        let pools = self.current.load();
        let pools = pools
            .as_ref()
            .ok_or_else(|| unavailable(&"there is no SVID yet"))?;
        if let Some(client) = pools.by_id.read().get(id) {
            return Ok(Arc::clone(client));
        }
        // Under the lock, so that `disconnect` cannot miss a pool with an older list.
        let mut by_id = pools.by_id.write();
        let config = pools
            .credentials
            .client_unless_revoked(id, self.revoked())
            .map_err(|error| unavailable(&error))?;
        let client = Arc::new(MtlsClient::new(config).map_err(|error| unavailable(&error))?);
        Ok(Arc::clone(by_id.entry(id.to_owned()).or_insert(client)))
    }
}

/// The body of a successful response.
///
/// # Errors
/// The failure that the peer sent, or `Unreachable` for a broken response.
pub async fn read_body(response: MtlsResponse) -> Result<Bytes, Failure> {
    let status = response.status();
    let broken = |what| {
        Failure::new(
            FailureKind::Unreachable,
            format!("the peer returned {what}"),
        )
    };
    let body = response.body(BODY_BYTES_MAX).await.map_err(broken)?;
    if status.is_success() {
        return Ok(body);
    }
    Err(serde_json::from_slice(&body).unwrap_or_else(|_| broken(format!("HTTP {status}"))))
}

fn failed(to: &Endpoint, address: &str, error: &MtlsError) -> Failure {
    tracing::debug!(peer = to.id, address, ?error, "a request to a peer failed");
    match Refusal::of(error) {
        Some(refusal) => {
            let message = format!(
                "the server at {address} is not `{}`: {}",
                to.id,
                refusal.code()
            );
            Failure::new(FailureKind::Denied, message)
                .hint("check its sidecar: kgents sidecars list")
        }
        None if error.was_sent() => unreachable(to, "dropped the connection"),
        None => unreachable(to, &format!("cannot be reached at {address}")),
    }
}

fn unreachable(to: &Endpoint, why: &str) -> Failure {
    Failure::new(FailureKind::Unreachable, format!("`{}` {why}", to.id))
        .hint("check that it runs and has a current SVID: kgents sidecars list")
}
