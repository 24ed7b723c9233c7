//! Simulated sidecars. Each joins with a token, has its own identity and mutual TLS connection, and
//! long-polls for signed updates. It verifies them, but builds no replica.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use kgents_peer::join::JoinGrant;
use kgents_peer::messages::{self, Chain, Proof, Status, SvidRequest, Trust};
use kgents_peer::server::json;
use kgents_peer::{items, read_body};
use kgents_replication::Update;
use kgents_replication::signing::PublicKey;
use kgents_svid::{Credentials, KeyRequest};
use kgents_types::caller::nucleus_id;
use kgents_upstream::dial::MtlsClient;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

/// The sidecars that start at once, as in a rolling update.
const STARTING_MAX: usize = 8;
/// How long to wait for the next sidecar's update.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What one sidecar received.
enum Received {
    /// A snapshot with this many cards.
    Snapshot(usize),
    /// A changed card, as its item's text.
    Card(String),
}

type Event = Result<(Received, Instant)>;

/// Running sidecars, which stop on drop.
pub struct Sidecars {
    count: usize,
    events: Receiver<Event>,
    _runtime: Runtime,
}

impl Sidecars {
    /// Starts one sidecar for each join token, and waits until each has at least `cards` cards.
    pub fn start(authority: &str, tokens: Vec<String>, cards: usize) -> Result<Self> {
        let runtime = Runtime::new()?;
        let count = tokens.len();
        let (sender, events) = channel();
        let starting = Arc::new(Semaphore::new(STARTING_MAX));
        for token in tokens {
            let authority = authority.to_owned();
            let starting = Arc::clone(&starting);
            let sender = sender.clone();
            runtime.spawn(async move {
                if let Err(error) = follow(&authority, &token, &starting, &sender).await {
                    // Fails only if the benchmark has ended.
                    let _ = sender.send(Err(error));
                }
            });
        }
        let sidecars = Self {
            count,
            events,
            _runtime: runtime,
        };
        sidecars
            .wait_for_all(|received| matches!(received, Received::Snapshot(n) if *n >= cards))?;
        Ok(sidecars)
    }

    /// Waits until every sidecar has a changed card that contains `text`, and returns when the last
    /// one got it.
    pub fn wait_for_card(&self, text: &str) -> Result<Instant> {
        self.wait_for_all(
            |received| matches!(received, Received::Card(card) if card.contains(text)),
        )
    }

    /// Fails if a sidecar fails, or receives other cards than expected.
    fn wait_for_all(&self, is_expected: impl Fn(&Received) -> bool) -> Result<Instant> {
        let mut last = None;
        for done in 0..self.count {
            let event = self.events.recv_timeout(TIMEOUT);
            let event = event.with_context(|| format!("only {done} sidecars got the update"))?;
            let (received, at) = event.context("a sidecar failed")?;
            ensure!(is_expected(&received), "a sidecar got the wrong cards");
            last = last.max(Some(at));
        }
        last.context("there are no sidecars")
    }
}

/// Runs one sidecar until it fails.
async fn follow(
    authority: &str,
    token: &str,
    starting: &Semaphore,
    events: &Sender<Event>,
) -> Result<()> {
    let mut turn = Some(starting.acquire().await?);
    let (mesh_key, grant) = JoinGrant::read(token).context("invalid join token")?;
    let client = join(authority, token, mesh_key).await?;
    let mut status = Status {
        id: format!("{}-00000000", grant.agent),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        sends_receipts: true,
        ..Status::default()
    };
    loop {
        status.nonce = nonce();
        let url = format!("https://{authority}{}", messages::SYNC);
        let signed = post(&client, url, json(&status)).await?;
        let update: Update<'_> = mesh_key.verify(messages::sync_scope(&status.nonce), &signed)?;
        status.cursor = update.cursor;
        for received in cards(&update) {
            let _ = events.send(Ok((received, Instant::now())));
        }
        drop(turn.take());
    }
}

fn cards(update: &Update<'_>) -> Vec<Received> {
    let cards = update
        .items
        .iter()
        .filter(|(key, _)| key.starts_with(items::AGENT));
    if update.is_snapshot {
        return vec![Received::Snapshot(cards.count())];
    }
    let texts = cards.map(|(_, item)| String::from_utf8_lossy(item.unwrap_or_default()));
    texts
        .map(|text| Received::Card(text.into_owned()))
        .collect()
}

/// Gets an SVID, and returns a client that presents it to the nucleus.
async fn join(authority: &str, token: &str, mesh_key: PublicKey) -> Result<MtlsClient> {
    let client = MtlsClient::new(Credentials::anonymous_client(&[], "")?)?;
    let challenge = nonce();
    let url = format!("http://{authority}{}", messages::TRUST);
    let signed = post(&client, url, json(&challenge)).await?;
    let trust: Trust = mesh_key.verify(messages::trust_scope(&challenge), &signed)?;
    let nucleus = nucleus_id(&trust.trust_domain);
    let client = MtlsClient::new(Credentials::anonymous_client(&trust.bundle, &nucleus)?)?;
    let KeyRequest { key, request } = KeyRequest::generate()?;
    let proof = Proof::Secret {
        secret: [nonce(), nonce()].concat(),
        join: Some(token.to_owned()),
    };
    let url = format!("https://{authority}{}", messages::SVID);
    let chain = post(&client, url, json(&SvidRequest { request, proof })).await?;
    let chain: Chain = serde_json::from_slice(&chain)?;
    let credentials = Credentials::new(chain, key, trust.bundle)?;
    Ok(MtlsClient::new(credentials.client(&nucleus)?)?)
}

async fn post(client: &MtlsClient, url: String, body: Bytes) -> Result<Bytes> {
    let response = client.post(url, body).await?;
    Ok(read_body(response).await?)
}

fn nonce() -> String {
    format!("{:032x}", fastrand::u128(..))
}
