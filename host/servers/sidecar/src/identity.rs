//! Obtains the sidecar's SVID and keeps it current.

use crate::args::{Args, address};
use crate::folder::{Folder, random_hex};
use crate::link::{FailureLog, parse};
use anyhow::{Context as _, anyhow};
use futures_util::StreamExt as _;
use kgents_peer::messages::{self, Chain, Proof, SvidRequest, Trust};
use kgents_peer::server::json;
use kgents_peer::{Peers, read_body};
use kgents_ports::clock::{Clock as _, StepDetector, SystemClock};
use kgents_replication::signing::PublicKey;
use kgents_svid::{Credentials, KeyRequest};
use kgents_types::caller::{nucleus_id, trust_domain_id};
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::MtlsClient;
use parking_lot::Mutex;
use spiffe::X509Svid;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

const TIMEOUT: Duration = Duration::from_secs(5);
/// For the first SVID of a Workload API, which attests the process first.
const WORKLOAD_API_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(500);
/// The pause after the nucleus has refused a renewal. Each refusal is audited.
const RETRY_REFUSED: Duration = Duration::from_secs(10);
const CHECK_CLOCK_EVERY: Duration = Duration::from_secs(1);

enum Source {
    Nucleus(Proof),
    TokenFile(PathBuf),
    WorkloadApi(String),
}

#[derive(Default)]
struct Parts {
    trust: Option<Trust>,
    /// The chain and key.
    svid: Option<(Chain, Vec<u8>)>,
    /// The CAs from a Workload API.
    foreign: Vec<Vec<u8>>,
    accepts_pod_ids: bool,
}

pub struct Identity {
    pub peers: Arc<Peers>,
    pub current: watch::Sender<Option<Arc<Credentials>>>,
    server: String,
    mesh_key: PublicKey,
    source: Source,
    parts: Mutex<Parts>,
    /// Triggers a renewal before it is due.
    renew_now: Notify,
    /// Set when the nucleus has refused the SVID as revoked.
    revoked: watch::Sender<Option<Failure>>,
}

/// A permanent failure, which a retry cannot fix.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refused(String);

/// The refusal of a revoked credential.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Revoked(String);

fn described(failure: &Failure) -> String {
    let hint = failure.hint.as_deref().unwrap_or_default();
    format!("{}; {hint}", failure.message)
}

/// Resolves when the clock has stepped, after which the SVID may be expired or not valid yet.
async fn clock_step(steps: &mut StepDetector) {
    while steps
        .observe(SystemClock.now_ms(), Instant::now())
        .is_none()
    {
        tokio::time::sleep(CHECK_CLOCK_EVERY).await;
    }
    tracing::warn!("the clock stepped; renewing the SVID");
}

impl Identity {
    /// Waits for the first SVID, and renews it from then on. A new token replaces a revoked secret.
    pub async fn obtain(args: &Args, folder: &mut Folder) -> anyhow::Result<Arc<Self>> {
        loop {
            let identity = Arc::new(Self::new(args, folder));
            let renewing = Arc::clone(&identity);
            let mut current = identity.current.subscribe();
            let renewing = tokio::spawn(async move { renewing.renew_loop().await });
            let refused = tokio::select! {
                _ = current.wait_for(Option::is_some) => return Ok(identity),
                refused = renewing => refused?,
            };
            if !refused.is::<Revoked>() || args.join.is_none() {
                return Err(refused);
            }
            folder.replace_secret()?;
        }
    }

    /// Records a revocation, if that is why the nucleus refused a request.
    pub fn note_refusal(&self, failure: &Failure) {
        if kgents_peer::identity::is_revoked(failure) {
            self.revoked.send_replace(Some(failure.clone()));
        }
    }

    /// Renews an SVID that came from a join token. A restored nucleus may not know the join: the
    /// token then binds again if it is still valid, or the log says early that a new one is needed.
    pub fn confirm_join(&self) {
        if matches!(self.source, Source::Nucleus(_)) {
            self.renew_now.notify_one();
        }
    }

    /// Resolves when the identity is revoked, with the reason to stop.
    pub async fn revoked(&self) -> anyhow::Error {
        let _ = self.revoked.subscribe().wait_for(Option::is_some).await;
        let why = self.revoked.borrow().as_ref().map(described);
        Revoked(why.unwrap_or_default()).into()
    }

    fn new(args: &Args, folder: &Folder) -> Self {
        let source = match (&args.token_file, &args.spiffe_socket) {
            (Some(file), _) => Source::TokenFile(file.clone()),
            (_, Some(socket)) => Source::WorkloadApi(socket.clone()),
            _ => Source::Nucleus(Proof::Secret {
                secret: folder.secret().to_owned(),
                join: args.join.clone(),
            }),
        };
        Self {
            peers: Arc::default(),
            current: watch::Sender::default(),
            server: address(&args.server),
            mesh_key: folder.mesh_key,
            source,
            parts: Mutex::default(),
            renew_now: Notify::new(),
            revoked: watch::Sender::default(),
        }
    }

    pub fn trust_domain(&self) -> String {
        let parts = self.parts.lock();
        parts
            .trust
            .as_ref()
            .map(|trust| trust.trust_domain.clone())
            .unwrap_or_default()
    }

    /// Renews the SVID for ever. Fails only if the first one is refused.
    async fn renew_loop(&self) -> anyhow::Error {
        let mut failure_log = FailureLog::default();
        let mut steps = StepDetector::default();
        loop {
            let renewed = self.renew().await;
            let is_final = |error: &anyhow::Error| error.is::<Refused>() || error.is::<Revoked>();
            let is_join_refused = matches!(self.source, Source::Nucleus(_))
                && renewed.as_ref().is_err_and(|error| error.is::<Refused>());
            let retry = if is_join_refused {
                RETRY_REFUSED
            } else {
                RETRY
            };
            if self.peers.credentials().is_some() || !renewed.as_ref().is_err_and(is_final) {
                failure_log.note("get an SVID", &renewed);
            } else if let Err(refused) = renewed {
                return refused;
            }
            tokio::select! {
                () = tokio::time::sleep(renewed.unwrap_or(retry)) => {}
                // The old CA is dropped after the current `svid_ttl`, maybe before this SVID expires.
                () = self.renew_now.notified() => {}
                () = clock_step(&mut steps) => {}
            }
        }
    }

    /// Requests a new SVID, because the nucleus may be refusing this one.
    pub fn renew_early(&self) {
        self.renew_now.notify_one();
    }

    /// Trusts these CAs from now on.
    pub fn set_bundle(&self, bundle: Vec<Vec<u8>>) -> anyhow::Result<()> {
        self.update(|parts| {
            if let Some(trust) = &mut parts.trust {
                if trust.bundle != bundle {
                    self.renew_now.notify_one();
                }
                trust.bundle = bundle;
            }
        })
    }

    /// Follows `sidecars.accept_pod_ids`.
    pub fn accept_pod_ids(&self, accepts: bool) -> anyhow::Result<()> {
        self.update(|parts| parts.accepts_pod_ids = accepts)
    }

    /// Fetches the signed bundle, and triggers a renewal if a rotation was missed. Refuses the
    /// bundle of another trust domain, since a running sidecar cannot change its identity.
    pub async fn fetch_trust(&self) -> anyhow::Result<Trust> {
        let nonce = random_hex::<16>()?;
        let client = MtlsClient::new(Credentials::anonymous_client(&[], "")?)?;
        let signed = self
            .post(&client, ("http", messages::TRUST), json(&nonce))
            .await?;
        let trust: Trust = self
            .mesh_key
            .verify(messages::trust_scope(&nonce), &signed)
            .map_err(|error| {
                Refused(format!(
                    "the server at {} is not the mesh of this token or key: {error}",
                    self.server
                ))
            })?;
        if let Some(current) = self.peers.credentials() {
            let own = kgents_svid::trust_domain_of(&current.certificate.id);
            anyhow::ensure!(
                own == trust.trust_domain,
                "the mesh's trust domain changed from `{own}` to `{}`; change `trust_domain` back, \
                 or restart this sidecar",
                trust.trust_domain
            );
        }
        let extended = self
            .mesh_key
            .verify::<(Trust, bool)>(messages::trust_scope(&nonce), &signed);
        self.update(|parts| {
            parts.accepts_pod_ids = matches!(extended, Ok((_, true)));
            let before = parts.trust.replace(trust.clone());
            if before.is_some_and(|before| before.bundle != trust.bundle) {
                self.renew_now.notify_one();
            }
        })?;
        Ok(trust)
    }

    /// Returns the time until the next renewal: half of the SVID's lifetime.
    async fn renew(&self) -> anyhow::Result<Duration> {
        let trust = self.fetch_trust().await?;
        let proof = match &self.source {
            Source::WorkloadApi(socket) => return self.follow(socket, &trust.trust_domain).await,
            Source::Nucleus(proof) => proof.clone(),
            Source::TokenFile(file) => {
                let token = kgents_upstream::dial::secret_file(file);
                Proof::ServiceAccount(token.map_err(|error| {
                    Refused(format!("cannot read `{}`: {error}", file.display()))
                })?)
            }
        };
        let client = MtlsClient::new(Credentials::anonymous_client(
            &trust.bundle,
            &nucleus_id(&trust.trust_domain),
        )?)?;
        let KeyRequest { key, request } = KeyRequest::generate()?;
        let answer = self
            .post(
                &client,
                ("https", messages::SVID),
                json(&SvidRequest { request, proof }),
            )
            .await?;
        let chain = parse(&answer)?;
        self.update(|parts| parts.svid = Some((chain, key)))?;
        let expires_ms = self
            .peers
            .credentials()
            .map_or(0, |current| current.certificate.expires_ms);
        Ok(
            Duration::from_millis(expires_ms.saturating_sub(SystemClock.now_ms() + 1000) / 2)
                .max(RETRY),
        )
    }

    /// Takes SVIDs from a Workload API until its stream ends.
    async fn follow(&self, socket: &str, trust_domain: &str) -> anyhow::Result<Duration> {
        let endpoint = spiffe::transport::Endpoint::parse(socket)
            .map_err(|error| Refused(format!("`--spiffe-socket`: {error}")))?;
        let opening = async {
            let client = spiffe::WorkloadApiClient::connect(endpoint)
                .await
                .with_context(|| format!("cannot connect to `{socket}`"))?;
            let mut contexts = Box::pin(client.stream_x509_contexts().await?);
            anyhow::Ok(futures_util::stream::iter(contexts.next().await).chain(contexts))
        };
        let mut contexts = tokio::time::timeout(WORKLOAD_API_TIMEOUT, opening)
            .await
            .with_context(|| format!("timed out waiting for an SVID from `{socket}`"))??;
        while let Some(context) = contexts.next().await {
            let context = context?;
            let svid = self.choose(context.svids(), trust_domain).ok_or_else(|| {
                Refused(format!(
                    "`{socket}` has no SVID like {}/agents/NAME; one like \
                     /ns/NAMESPACE/sa/ACCOUNT needs `sidecars.accept_pod_ids: true` in mesh.yaml",
                    trust_domain_id(trust_domain)
                ))
            })?;
            let der = |all: &[spiffe::cert::Certificate]| {
                all.iter()
                    .map(|certificate| certificate.as_bytes().to_vec())
                    .collect::<Vec<_>>()
            };
            let bundle = context.bundle_set().get(svid.spiffe_id().trust_domain());
            self.update(|parts| {
                parts.svid = Some((
                    der(svid.cert_chain()),
                    svid.private_key().as_bytes().to_vec(),
                ));
                parts.foreign = bundle
                    .map(|bundle| der(bundle.authorities()))
                    .unwrap_or_default();
            })?;
        }
        Ok(RETRY)
    }

    /// Chooses an agent's SVID: that of the current identity, else one that is no pod's ID.
    fn choose<'a>(&self, svids: &'a [Arc<X509Svid>], trust_domain: &str) -> Option<&'a X509Svid> {
        let current = self.peers.credentials();
        let accepts_pod_ids = self.parts.lock().accepts_pod_ids;
        let ranked = svids.iter().filter_map(|svid| {
            let id = svid.spiffe_id().to_string();
            let of_pod = kgents_svid::agent_id_of_pod(&id).filter(|_| accepts_pod_ids);
            let id = of_pod.as_ref().unwrap_or(&id);
            kgents_peer::identity::principal(id, trust_domain)?;
            let is_other = current
                .as_ref()
                .is_some_and(|own| own.certificate.id != *id);
            Some(((is_other, of_pod.is_some()), &**svid))
        });
        ranked.min_by_key(|(rank, _)| *rank).map(|(_, svid)| svid)
    }

    async fn post(
        &self,
        client: &MtlsClient,
        (scheme, path): (&str, &str),
        body: bytes::Bytes,
    ) -> anyhow::Result<bytes::Bytes> {
        let asking = async {
            let response = client
                .post(format!("{scheme}://{}{path}", self.server), body)
                .await;
            let response =
                response.with_context(|| format!("cannot reach the nucleus at {}", self.server))?;
            anyhow::ensure!(
                response.status() != 404,
                "{} is not a nucleus; behind a Spin gateway, pass the mesh's `--nucleus-listen` \
                 address as `--server`",
                self.server
            );
            read_body(response)
                .await
                .map_err(|failure| match failure.kind {
                    _ if kgents_peer::identity::is_revoked(&failure) => {
                        Revoked(described(&failure)).into()
                    }
                    FailureKind::Unauthenticated => Refused(described(&failure)).into(),
                    _ => anyhow!("{} at {}", failure.message, self.server),
                })
        };
        tokio::time::timeout(TIMEOUT, asking)
            .await
            .context("timed out waiting for the nucleus")?
    }

    /// Applies a change, and installs new credentials if it makes a difference.
    fn update(&self, change: impl FnOnce(&mut Parts)) -> anyhow::Result<()> {
        let mut parts = self.parts.lock();
        change(&mut parts);
        let (Some(trust), Some((chain, key))) = (&parts.trust, &parts.svid) else {
            return Ok(());
        };
        let foreign = parts
            .foreign
            .iter()
            .filter(|authority| !trust.bundle.contains(authority));
        let bundle: Vec<Vec<u8>> = trust.bundle.iter().chain(foreign).cloned().collect();
        let before = self.peers.credentials();
        if before.as_ref().is_some_and(|before| {
            (&before.chain, &before.bundle) == (chain, &bundle)
                && before.accepts_pod_ids == parts.accepts_pod_ids
        }) {
            return Ok(());
        }
        let credentials = Credentials::new(chain.clone(), key.clone(), bundle)?;
        let credentials = Arc::new(credentials.with_pod_ids(parts.accepts_pod_ids));
        let id = &credentials.certificate.id;
        anyhow::ensure!(
            before.is_none_or(|before| before.certificate.id == *id),
            "the new SVID is for another identity, `{id}`"
        );
        self.peers.install(Arc::clone(&credentials));
        self.current.send_replace(Some(credentials));
        Ok(())
    }
}
