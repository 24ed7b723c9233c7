//! Sends requests to other processes of the mesh, with the current SVID.

use crate::chain::seal::{self, Deliveries};
use crate::chain::{Prover, SentHop};
use crate::receipt::ReceiptKey;
use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kgents_exchange::RevocationCheck;
use kgents_ports::affinity::{Affinity, ReplicaId};
use kgents_ports::clock::{Clock as _, SystemClock};
use kgents_ports::delegation::{Hop, Invalid};
use kgents_svid::{Certificate, Credentials, Refusal, Revocations};
use kgents_types::{Failure, FailureKind};
use kgents_upstream::balancer::{Balancer, Replica, Replicas};
use kgents_upstream::dial::{MtlsClient, MtlsError, MtlsResponse};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

/// The largest response: a snapshot with the largest model and many cards.
const BODY_BYTES_MAX: usize = 512 * 1024 * 1024;
const CHECK_SIDECAR: &str = "check that it runs and has a current SVID: kgents sidecars list";

/// The addresses of all processes that share one identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Their SPIFFE ID.
    pub id: String,
    /// The `HOST:PORT` of each process that accepts new work.
    pub addresses: Vec<String>,
    /// The `HOST:PORT` of each process that is draining or not ready. These receive only follow-ups
    /// to their own work, unless no process is ready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_ready: Vec<String>,
}

impl Endpoint {
    /// The ids of its processes; empty unless there are several.
    pub fn replica_ids(&self) -> Vec<ReplicaId> {
        match self.address(1) {
            Some(_) => self.replicas().iter().map(|replica| replica.id).collect(),
            None => Vec::new(),
        }
    }

    /// The address at an index of [`Self::replicas`].
    pub(crate) fn address(&self, index: usize) -> Option<&str> {
        let mut all = self.addresses.iter().chain(&self.not_ready);
        all.nth(index).map(String::as_str)
    }

    pub(crate) fn replicas(&self) -> Vec<Replica> {
        let all = self.addresses.iter().chain(&self.not_ready).enumerate();
        all.map(|(index, address)| Replica {
            id: ReplicaId::of(address),
            is_ready: index < self.addresses.len(),
        })
        .collect()
    }
}

/// Connection pools by peer identity. New credentials start new pools, so that no connection
/// outlives its certificate. Requests in flight finish on the old pools.
#[derive(Default)]
pub struct Peers {
    current: ArcSwapOption<Pools>,
    pub(crate) balancer: Balancer,
    seal_key: ArcSwapOption<ReceiptKey>,
    /// Empty in a sidecar.
    deliveries: OnceLock<Deliveries>,
    revoked: Arc<ArcSwap<Revocations>>,
    /// By peer identity. Dropping a sender ends the calls in flight to that peer.
    in_flight: RwLock<HashMap<String, watch::Sender<()>>>,
}

struct Pools {
    credentials: Arc<Credentials>,
    prover: Prover,
    by_id: RwLock<HashMap<String, Arc<MtlsClient>>>,
}

impl Peers {
    /// Uses these credentials from now on.
    pub fn install(&self, credentials: Arc<Credentials>) {
        self.current.store(Some(Arc::new(Pools {
            prover: Prover::new(Arc::clone(&credentials)),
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

    /// Seals each chain from now on, with the key that the nucleus derives for this identity.
    pub fn set_seal_key(&self, key: &[u8]) {
        self.seal_key.store(Some(Arc::new(ReceiptKey::new(key))));
    }

    /// The latest calls that this nucleus has sealed.
    pub fn deliveries(&self) -> &Deliveries {
        self.deliveries.get_or_init(Deliveries::default)
    }

    /// Proves `hop` to the process with the SPIFFE ID `callee`.
    ///
    /// # Errors
    /// `Unavailable` without an SVID that can sign.
    pub fn prove(&self, hop: &Hop, callee: &str) -> Result<SentHop, Failure> {
        let now_ms = SystemClock.now_ms();
        let proven = self.current.load().as_ref().and_then(|pools| {
            let mut sent = pools.prover.prove(hop, callee, now_ms)?;
            if let Some(key) = self.seal_key.load().as_ref() {
                sent.seal = if pools.prover.is_of_nucleus() {
                    self.deliveries().seal(key, hop, callee, now_ms)
                } else {
                    seal::of_sidecar(key, hop, callee, now_ms)
                };
            }
            Some(sent)
        });
        let message = "cannot sign the chain of this call; see the log";
        proven.ok_or_else(|| Failure::new(FailureKind::Unavailable, message).undelivered())
    }

    /// Verifies a hop from the process with the SPIFFE ID `sender`. See [`Prover::verify`].
    ///
    /// # Errors
    /// If its proof does not hold.
    pub fn verify(&self, sent: SentHop, sender: &str) -> Result<Hop, Invalid> {
        let pools = self.current.load();
        let prover = &pools.as_ref().ok_or(Invalid::Unproven)?.prover;
        prover.verify(sent, sender, &self.revoked.load(), SystemClock.now_ms())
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

    /// Drops the connections to each peer whose ID satisfies `matches`, and ends its calls in
    /// flight.
    pub fn disconnect(&self, matches: impl Fn(&str) -> bool) {
        if let Some(pools) = self.current.load().as_ref() {
            pools.by_id.write().retain(|id, _| !matches(id));
        }
        self.in_flight.write().retain(|id, _| !matches(id));
    }

    /// Resolves when [`Self::disconnect`] next drops this peer, with the failure for its calls.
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

    /// Builds the revocation check for a client that presented this certificate.
    pub(crate) fn revocation_check(&self, certificate: Certificate) -> RevocationCheck {
        let revoked = Arc::clone(&self.revoked);
        RevocationCheck::new(move || {
            if certificate.is_revoked(&revoked.load()) {
                Err(crate::identity::revoked(&certificate.id))
            } else {
                Ok(())
            }
        })
    }

    /// Posts to any process of an endpoint. Another is tried only if nothing was sent. Only the
    /// handshakes have a timeout.
    ///
    /// # Errors
    /// `Denied` for a peer with the wrong certificate, else `Unreachable`.
    pub async fn post(
        &self,
        to: &Endpoint,
        path: &str,
        body: Bytes,
    ) -> Result<MtlsResponse, Failure> {
        if to.address(1).is_none() {
            return self.post_to(to, 0, path, body).await;
        }
        let replicas = Replicas {
            name: &to.id,
            list: &to.replicas(),
            probe: &|index| self.probe(to, index),
        };
        let post =
            |index| -> BoxFuture<'_, _> { Box::pin(self.post_to(to, index, path, body.clone())) };
        let affinity = Affinity::default();
        let (response, _) = self.balancer.send(replicas, false, &affinity, post).await?;
        Ok(response)
    }

    /// Posts to the process at an index of [`Endpoint::replicas`].
    pub(crate) async fn post_to(
        &self,
        to: &Endpoint,
        index: usize,
        path: &str,
        body: Bytes,
    ) -> Result<MtlsResponse, Failure> {
        let client = self.client(&to.id).map_err(Failure::undelivered)?;
        let address = to.address(index);
        let address =
            address.ok_or_else(|| unreachable(to, "has no running sidecar").undelivered())?;
        let response = client
            .post(["https://", address, path].concat(), body)
            .await;
        response.map_err(|error| Failure {
            is_undelivered: !error.was_sent(),
            ..failed(to, address, &error)
        })
    }

    /// Whether a process completes a TLS handshake.
    pub(crate) fn probe(&self, to: &Endpoint, index: usize) -> Option<BoxFuture<'static, bool>> {
        let client = self.client(&to.id).ok()?;
        let url = format!("https://{}", to.address(index)?);
        Some(Box::pin(async move { client.can_connect(&url).await }))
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
        // Build the pool under the lock, so that `disconnect` cannot miss one that uses an older
        // revocation list.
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
    let broken = |what: &dyn std::fmt::Display| {
        Failure::new(
            FailureKind::Unreachable,
            format!("the peer returned {what}"),
        )
    };
    let body = response
        .body(BODY_BYTES_MAX)
        .await
        .map_err(|error| broken(&error))?;
    if status.is_success() {
        return Ok(body);
    }
    Err(serde_json::from_slice(&body).unwrap_or_else(|_| broken(&format_args!("HTTP {status}"))))
}

fn failed(to: &Endpoint, address: &str, error: &MtlsError) -> Failure {
    let found = error.failure(&to.id);
    let detail = format!("{address}: {}", found.detail.as_deref().unwrap_or_default());
    let failure = match Refusal::of(error) {
        Some(refusal) => {
            let message = format!(
                "the server that answered is not `{}`: {}",
                to.id,
                refusal.code()
            );
            let failure = Failure::new(FailureKind::Denied, message);
            found
                .cause()
                .into_iter()
                .fold(failure, Failure::caused_by)
                .hint("check its sidecar: kgents sidecars list")
        }
        None => found.hint(CHECK_SIDECAR),
    };
    let failure = failure.with_detail(&detail);
    kgents_upstream::log_failure(&to.id, &failure);
    failure
}

fn unreachable(to: &Endpoint, why: &str) -> Failure {
    Failure::new(FailureKind::Unreachable, format!("`{}` {why}", to.id)).hint(CHECK_SIDECAR)
}
