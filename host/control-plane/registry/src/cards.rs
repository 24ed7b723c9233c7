//! Verifies the signatures of agent cards and signs the cards that the mesh serves. A served
//! card has the mesh's URLs, so the agent's own signature does not cover it. `trust` decides
//! whose keys count.
//!
//! INVARIANT: a card is signed only for an address that the mesh knows to be its own. The
//! `Host` header is untrusted: signing it would give an attacker a valid card that sends
//! callers, and their tokens, elsewhere.

use crate::trust::{Signer, Trust, Wanted};
use kgents_directory::SignatureStatus;

use crate::registry::Registry;
use bytes::Bytes;
use kgents_a2a::card::{Card, is_passed_on};
use kgents_card_signing::{NAMED_MAX, sign, with_signatures};
use kgents_exchange::ports::Upstream;
use kgents_identity::keyring::{Error, Keyring};
use kgents_types::{Failure, FailureKind, Payload};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Where the mesh publishes the keys with which it signs.
pub const KEYS_PATH: &str = "/.well-known/jwks.json";
/// Served cards whose signatures are remembered, of about a kilobyte each.
const SIGNED: usize = 4_096;
/// How often others' keys are fetched again, and ours looked at.
const EVERY: Duration = Duration::from_secs(60 * 60);
/// How soon those are tried again that could not be fetched.
const RETRY: Duration = Duration::from_secs(60);

/// What the operator says about signed cards.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Whose signatures count.
    pub signers: Vec<Signer>,
    /// Addresses below which a card may say that its keys are.
    pub issuers: Vec<String>,
    /// Whether cards from elsewhere are refused that nobody of those signed.
    pub required: bool,
    /// Whether the cards that are served have nothing for clients of A2A 0.3.
    pub omit_legacy: bool,
    /// How callers reach this mesh, `http://host:port`: cards are signed for these only.
    pub addresses: Vec<String>,
}

/// Whom to trust, and what we sign.
pub struct Cards {
    trust: Arc<Trust>,
    dial: Arc<dyn Upstream>,
    required: bool,
    omit_legacy: bool,
    addresses: Vec<String>,
    keys: Keyring,
    signed: quick_cache::sync::Cache<[u8; 32], Arc<[String]>>,
}

impl Cards {
    /// Opens the keys in `dir`, making one (mode 0600) on first use.
    ///
    /// # Errors
    /// When one cannot be read, made, or is no key.
    pub fn open(
        dir: &Path,
        settings: &Settings,
        trust: Arc<Trust>,
        dial: Arc<dyn Upstream>,
        now_ms: u64,
    ) -> Result<Self, Error> {
        Ok(Self {
            trust,
            dial,
            required: settings.required,
            omit_legacy: settings.omit_legacy,
            addresses: settings.addresses.clone(),
            keys: Keyring::open(dir, "cards", now_ms)?,
            signed: quick_cache::sync::Cache::new(SIGNED),
        })
    }

    /// The public halves of the mesh's keys, as a JWKS.
    pub fn key_set(&self) -> Payload {
        self.keys.published()
    }

    /// A card as callers get it: with the mesh's signature, where `base_url` is an address
    /// of the mesh. Signed once, as long as it stays the same. `standing` is that of the card
    /// that it was made from.
    pub fn served(&self, mut card: Payload, standing: &SignatureStatus, base_url: &str) -> Payload {
        if self.omit_legacy {
            card = kgents_a2a::without_legacy(&card);
        }
        let base_url = base_url.trim_end_matches('/');
        if !self.addresses.iter().any(|own| own == base_url) {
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
        // Anybody may have added what the agent's signature leaves out. The first of ours, in the
        // SDKs' form, leaves it out too.
        let is_loose = matches!(standing, SignatureStatus::Verified(verified)
            if verified.not_covered.len() >= NAMED_MAX
                || verified.not_covered.iter().any(|path| is_passed_on(path)));
        let signed = signed.and_then(|all| match all.first() {
            Some(first) if is_loose => with_signatures(text, std::slice::from_ref(first)),
            _ => with_signatures(text, &all),
        });
        match signed.map(|signed| Payload::parse(Bytes::from(signed))) {
            Ok(Ok(signed)) => signed,
            Ok(Err(error)) => unsigned(card, &error),
            Err(error) => unsigned(card, &error),
        }
    }

    /// Whether a card from elsewhere may be registered. Fetches the keys first that its
    /// signatures need, from where the operator says or allows.
    ///
    /// # Errors
    /// `Refused` where signatures are required and none of this card counts.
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

    /// What the signatures of a card say, by the keys that are known now.
    pub fn standing(&self, card: &Payload) -> SignatureStatus {
        self.trust.judge(card.as_bytes())
    }

    /// Keeps others' keys fresh and changes ours in time, for as long as the mesh runs.
    pub async fn tend(
        &self,
        registry: &Arc<Registry>,
        clock: &Arc<dyn kgents_exchange::clock::Clock>,
    ) {
        loop {
            let (trust, directory) = (Arc::clone(&self.trust), registry.directory());
            let looking = move || {
                let cards = directory.agents().map(|agent| &agent.card);
                trust.everything(cards.map(|card| card.raw().as_bytes().as_ref()))
            };
            let wanted = tokio::task::spawn_blocking(looking).await;
            let is_complete = self.fetch(wanted.unwrap_or_default()).await;
            let judging = Arc::clone(registry);
            match tokio::task::spawn_blocking(move || judging.judge_again()).await {
                Ok(Ok(())) => {}
                Ok(Err(failure)) => tracing::error!(failure.message, "signed cards"),
                Err(error) => tracing::error!(%error, "signed cards"),
            }
            if let Err(error) = self.keys.renew(clock.now_ms()) {
                tracing::error!(
                    %error,
                    "failed to rotate the card signing key; keeping the current one"
                );
            }
            tokio::time::sleep(if is_complete { EVERY } else { RETRY }).await;
        }
    }

    /// Fetches key sets; false when one did not come. What was there of it stays a while.
    async fn fetch(&self, wanted: Vec<Wanted>) -> bool {
        let mut is_complete = true;
        for wanted in wanted {
            let (signer, url) = (&*wanted.signer, wanted.url.as_str());
            let fetched = self.dial.fetch_card(url).await;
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

/// None of our own cards comes to this; an agent's can, by names that have two meanings.
fn unsigned(card: Payload, error: &dyn std::error::Error) -> Payload {
    tracing::warn!(%error, "serving a card without the mesh's signature");
    card
}
