//! The commands of `kgents federation`. They authenticate to the running nucleus with an SVID for
//! the nucleus's own ID. Issuing that SVID requires read access to the mesh's state.

use crate::federation::Federation;
use crate::messages;
use crate::rounds::body;
use crate::stored::unavailable;
use bytes::Bytes;
use kgents_peer::server::json;
use kgents_peer::{Endpoint, Peers};
use kgents_storage_api::Documents;
use kgents_svid::{Authorities, Credentials, KeyRequest, Subject};
use kgents_types::Failure;
use kgents_types::caller::nucleus_id;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a command, and the lifetime of its SVID. No command takes this long.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Fits the checkpoints of the largest federation.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// An operator's command.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Creates an invitation that lasts this many milliseconds. Returns its token and expiry.
    Invite(u64),
    /// Joins with a token. Returns the name of the inviting cluster.
    Join(String),
    /// Leaves the federation. Returns the number of members that were notified.
    Leave,
    /// Evicts a member.
    Evict(String),
    /// Replaces the key that signs this cluster's heads.
    RotateKey,
    /// Asks the members for this cluster's checkpoints: a list of [`crate::WitnessRecord`].
    Witnessed,
}

/// Sends a command to the nucleus with the documents `root`, whose federation listens at `listen`.
pub async fn send<T: DeserializeOwned>(
    root: &Documents,
    mut listen: SocketAddr,
    command: &Command,
    now_ms: u64,
) -> Result<T, Failure> {
    let authorities = Authorities::load(root.folder("identity")).map_err(unavailable)?;
    let authorities = authorities.ok_or_else(|| unavailable("the mesh has no CA"))?;
    let id = nucleus_id(authorities.trust_domain());
    let KeyRequest { key, request } = KeyRequest::generate().map_err(unavailable)?;
    let svid = authorities
        .issue(
            &request,
            Subject {
                id: &id,
                hosts: &[],
                ttl: TIMEOUT,
            },
            now_ms,
        )
        .map_err(unavailable)?;
    let bundle = authorities
        .bundle(Duration::MAX, now_ms)
        .into_iter()
        .map(|authority| authority.certificate)
        .collect();
    let peers = Peers::default();
    peers.install(Arc::new(
        Credentials::new(vec![svid], key, bundle).map_err(unavailable)?,
    ));
    if listen.ip().is_unspecified() {
        listen.set_ip(if listen.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    let nucleus = Endpoint {
        id,
        addresses: vec![listen.to_string()],
        not_ready: Vec::new(),
    };
    let pending = async {
        body(
            peers
                .post(&nucleus, messages::COMMAND, json(command))
                .await?,
            ANSWER_BYTES_MAX,
        )
        .await
    };
    let answer = tokio::time::timeout(TIMEOUT, pending)
        .await
        .map_err(|_| unavailable("timed out waiting for the mesh"))??;
    serde_json::from_slice(&answer).map_err(unavailable)
}

impl Federation {
    pub(crate) async fn perform(self: Arc<Self>, command: Command) -> Result<Bytes, Failure> {
        let this_cluster = &self.settings.cluster;
        let (answer, cluster, done) = match &command {
            Command::Invite(ttl_ms) => (
                json(&tokio::task::block_in_place(|| self.invite(*ttl_ms))?),
                this_cluster,
                "made an invitation",
            ),
            Command::Join(token) => (json(&self.join(token).await?), this_cluster, "joined"),
            Command::Leave => (json(&self.leave().await?), this_cluster, "left"),
            Command::Evict(name) => (
                json(&self.evict(name).await?),
                name,
                "was evicted by this cluster",
            ),
            Command::RotateKey => (
                json(&self.rotate_key().await?),
                this_cluster,
                "rotated its key",
            ),
            Command::Witnessed => return Ok(json(&self.witnessed().await)),
        };
        self.record(cluster, done);
        Ok(answer)
    }
}
