//! Verifies the signatures of agent cards and signs the cards that the mesh serves. A served
//! card has the mesh's URLs, so the agent's own signature does not cover it. `trust` decides
//! whose keys count.
//!
//! INVARIANT: a card is signed only for an address that the mesh knows to be its own. The
//! `Host` header is untrusted: signing it would give an attacker a valid card that sends
//! callers, and their tokens, elsewhere.

use crate::trust::{KeySetSource, Signer, Trust};
use kgents_directory::SignatureStatus;

use crate::Registry;
use bytes::Bytes;
use kgents_card_signing::{NAMED_MAX, sign, with_signatures};
use kgents_codecs::card::{Card, is_forwarded_field};
use kgents_identity::keyring::{Error, Keyring};
use kgents_ports::Upstream;
use kgents_storage_api::Documents;
use kgents_types::{Failure, FailureKind, Payload};
use std::sync::Arc;
use std::time::Duration;

/// The path at which the mesh publishes its card signing keys.
pub const KEYS_PATH: &str = "/.well-known/jwks.json";
/// The number of cached signatures of served cards, about a kilobyte each.
const SIGNATURE_CACHE_ENTRIES: usize = 4_096;
/// How often signers' keys are fetched again and the mesh's key is checked for rotation.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The delay before retrying after a failed key fetch.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The configuration of card signing and verification.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The trusted signers.
    pub signers: Vec<Signer>,
    /// URL prefixes under which a card's `jku` may point to its keys.
    pub issuers: Vec<String>,
    /// Whether submitted and fetched cards must have a trusted signature.
    pub required: bool,
    /// Whether served cards omit the fields for A2A 0.3 clients.
    pub omit_legacy: bool,
    /// The mesh's base URLs, `http://host:port`. Cards are signed only for these.
    pub addresses: Vec<String>,
}

/// Verifies incoming cards and signs served cards.
pub struct Cards {
    trust: Arc<Trust>,
    upstream: Arc<dyn Upstream>,
    required: bool,
    omit_legacy: bool,
    addresses: Vec<String>,
    keys: Arc<Keyring>,
    signed: quick_cache::sync::Cache<[u8; 32], Arc<[String]>>,
}

impl Cards {
    /// Loads the signing keys in `dir`, and creates one (mode 0600) on first use. Fails if a key
    /// is unreadable or invalid, or cannot be created.
    pub fn open(
        dir: impl Into<Documents>,
        settings: &Settings,
        trust: Arc<Trust>,
        upstream: Arc<dyn Upstream>,
        now_ms: u64,
    ) -> Result<Self, Error> {
        Ok(Self {
            trust,
            upstream,
            required: settings.required,
            omit_legacy: settings.omit_legacy,
            addresses: settings.addresses.clone(),
            keys: Arc::new(Keyring::open(dir, "cards", now_ms)?),
            signed: quick_cache::sync::Cache::new(SIGNATURE_CACHE_ENTRIES),
        })
    }

    /// Returns the mesh's public keys as a JWKS.
    pub fn key_set(&self) -> Payload {
        self.keys.published()
    }

    /// Prepares a card for serving, and signs it if `base_url` is an address of the mesh.
    /// Signatures are cached by content. `status` is the signature status of the source card.
    pub fn served(&self, mut card: Payload, status: &SignatureStatus, base_url: &str) -> Payload {
        if self.omit_legacy {
            card = kgents_codecs::without_legacy(&card);
        }
        let base_url = base_url.trim_end_matches('/');
        if !self.addresses.iter().any(|address| address == base_url) {
            return card;
        }
        let key = self.keys.signing();
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        for part in [key.id.as_bytes(), base_url.as_bytes(), card.as_bytes()] {
            digest.update(&(part.len() as u64).to_le_bytes());
            digest.update(part);
        }
        let digest: [u8; 32] = digest.finish().as_ref().try_into().unwrap_or_default();
        let signing = || {
            let key_set = format!("{base_url}{KEYS_PATH}");
            sign(card.as_bytes(), &key, Some(&key_set)).map(Arc::from)
        };
        let signed = self.signed.get_or_insert_with(&digest, signing);
        let text = std::str::from_utf8(card.as_bytes()).unwrap_or_default();
        // Fields that the agent's signature does not cover could be forged. If any are served,
        // attach only our first signature, which is in the SDKs' form and omits them too.
        let has_unsigned_fields = matches!(status, SignatureStatus::Verified(verified)
            if verified.not_covered.len() >= NAMED_MAX
                || verified.not_covered.iter().any(|path| is_forwarded_field(path)));
        let signed = signed.and_then(|all| match all.first() {
            Some(first) if has_unsigned_fields => {
                with_signatures(text, std::slice::from_ref(first))
            }
            _ => with_signatures(text, &all),
        });
        match signed.map(|signed| Payload::parse(Bytes::from(signed))) {
            Ok(Ok(signed)) => signed,
            Ok(Err(error)) => unsigned(card, &error),
            Err(error) => unsigned(card, &error),
        }
    }

    /// Checks whether a submitted or fetched card may be registered. First fetches any missing
    /// keys from trusted signers and issuers.
    ///
    /// # Errors
    /// `Refused` if signatures are required and the card has no trusted one.
    pub async fn admit(&self, card: &Card) -> Result<(), Failure> {
        self.fetch(self.trust.wanted(card.raw().as_bytes())).await;
        if !self.required {
            return Ok(());
        }
        let why = match self.trust.judge(card.raw().as_bytes()) {
            SignatureStatus::Own | SignatureStatus::Verified(_) => return Ok(()),
            SignatureStatus::Unsigned => "the card is not signed".to_owned(),
            SignatureStatus::Unverified { why, .. } => why,
        };
        let hint = if card.is_server() {
            "MCP servers have no signed card: configure the server under `mcp` in mesh.yaml"
        } else {
            "trusted signers are configured under `cards` in mesh.yaml"
        };
        let message = format!("`signatures`: {why}; this mesh accepts only signed cards");
        Err(Failure::new(FailureKind::Refused, message)
            .fact("field", "signatures")
            .hint(hint))
    }

    /// Verifies a card's signatures with the currently known keys.
    pub fn verify_signatures(&self, card: &Payload) -> SignatureStatus {
        self.trust.judge(card.as_bytes())
    }

    /// Runs forever: refreshes the signers' keys, verifies cards again, and rotates the mesh's key.
    pub async fn run_key_refresh(
        &self,
        registry: &Arc<Registry>,
        clock: &Arc<dyn kgents_ports::clock::Clock>,
    ) {
        loop {
            let trust = Arc::clone(&self.trust);
            let directory = registry.directory();
            let list_key_sets = move || {
                let cards = directory.agents().map(|agent| &agent.card);
                trust.all_key_sets(cards.map(|card| card.raw().as_bytes().as_ref()))
            };
            let wanted = tokio::task::spawn_blocking(list_key_sets).await;
            let is_complete = self.fetch(wanted.unwrap_or_default()).await;
            let registry = Arc::clone(registry);
            match tokio::task::spawn_blocking(move || registry.reverify_cards()).await {
                Ok(Ok(())) => {}
                Ok(Err(failure)) => tracing::error!(failure.message, "signed cards"),
                Err(error) => tracing::error!(%error, "signed cards"),
            }
            let keys = Arc::clone(&self.keys);
            let now_ms = clock.now_ms();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || keys.renew(now_ms)).await {
                tracing::error!(
                    %error,
                    "failed to rotate the card signing key; keeping the current one"
                );
            }
            if is_complete {
                clock.sleep(REFRESH_INTERVAL).await
            } else {
                clock.sleep(RETRY_INTERVAL).await
            }
        }
    }

    /// Fetches key sets and returns false if any fetch failed. Earlier keys stay valid for a day.
    async fn fetch(&self, wanted: Vec<KeySetSource>) -> bool {
        let mut is_complete = true;
        for wanted in wanted {
            let signer = &*wanted.signer;
            let url = wanted.url.as_str();
            let fetched = self.upstream.fetch_card(url).await;
            let read = fetched.map_err(|failure| failure.message).and_then(|body| {
                let keys = kgents_card_signing::KeySet::read(body.as_bytes());
                keys.map_err(|error| error.to_string())
            });
            if let Err(why) = &read {
                tracing::warn!(signer, url, why, "failed to fetch keys for verifying cards");
                is_complete = false;
            }
            self.trust.learn(wanted, read.ok());
        }
        is_complete
    }
}

/// Falls back to the unsigned card. This happens only for an agent's card with duplicate keys.
fn unsigned(card: Payload, error: &dyn std::error::Error) -> Payload {
    tracing::warn!(%error, "serving a card without the mesh's signature");
    card
}
