//! Signs a JWT for webhooks that ask for `Bearer` authentication and share no secret with the
//! mesh. Source: A2A 1.0.1 §6.6; the claims are our decision.
//!
//! INVARIANT: these keys sign nothing else. A card is signed with whatever fields its author
//! gave it, so the card key could be made to sign arbitrary claims.

use super::Key;
use kgents_card_signing::SignError;
use kgents_exchange::clock::Clock;
use kgents_identity::keyring::{Error, Keyring};
use kgents_types::Payload;
use ring::digest::{SHA256, digest};
use serde_json::json;
use std::path::Path;
use std::sync::Arc;

/// How long a token holds, in seconds: each try has its own, so this is for clocks that differ.
const HOLDS_S: u64 = 300;

/// Signs notifications.
pub struct Signer {
    keys: Keyring,
    issuer: String,
    clock: Arc<dyn Clock>,
}

/// What a token vouches for.
pub(super) struct Notification<'a> {
    /// The task that it tells of.
    pub key: &'a Key,
    /// SPIFFE id of the task's owner. Anybody may name a receiver's URL for a task of their own.
    pub owner: &'a str,
    /// Where it is posted, as the configuration has it.
    pub url: &'a str,
    /// The bytes that are posted.
    pub body: &'a [u8],
}

impl Signer {
    /// Opens the keys in `dir`, making one (mode 0600) on first use.
    ///
    /// # Errors
    /// When one cannot be read, made, or is no key.
    pub fn open(dir: &Path, trust_domain: &str, clock: Arc<dyn Clock>) -> Result<Self, Error> {
        Ok(Self {
            keys: Keyring::open(dir, "notifications", clock.now_ms())?,
            issuer: format!("spiffe://{trust_domain}"),
            clock,
        })
    }

    /// The public halves of its keys, as a JWKS.
    pub fn key_set(&self) -> Payload {
        self.keys.published()
    }

    /// Changes keys when it is time to. Blocks.
    pub(super) fn renew(&self) {
        if let Err(error) = self.keys.renew(self.clock.now_ms()) {
            tracing::error!(
                %error,
                "failed to rotate the notification signing key; keeping the current one"
            );
        }
    }

    /// The token for one try.
    pub(super) fn token(&self, of: &Notification<'_>) -> Result<String, SignError> {
        let now_s = self.clock.now_ms() / 1000;
        let body = digest(&SHA256, of.body);
        let claims = json!({
            "iss": self.issuer,
            "sub": of.owner,
            "aud": of.url,
            "iat": now_s,
            "exp": now_s + HOLDS_S,
            "jti": format!("{:032x}", fastrand::u128(..)),
            "agent": of.key.agent,
            "taskId": of.key.task,
            "request_body_sha256": hex::encode(body.as_ref()),
        });
        self.keys.signing().token(&claims.to_string())
    }
}
