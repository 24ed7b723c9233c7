//! Signs a JWT for webhooks that ask for `Bearer` authentication and share no secret with the
//! mesh. Source: A2A 1.0.1 §6.6; the claims are our decision.
//!
//! INVARIANT: these keys sign nothing else. A card is signed with whatever fields its author
//! gave it, so the card key could be made to sign arbitrary claims.

use super::Key;
use kgents_card_signing::SignError;
use kgents_identity::keyring::{Error, Keyring};
use kgents_ports::clock::Clock;
use kgents_storage_api::Documents;
use kgents_types::Payload;
use kgents_types::caller::trust_domain_id;
use ring::digest::{SHA256, digest};
use serde_json::json;
use std::sync::Arc;

/// Token lifetime in seconds. Each attempt gets a new token, so this only allows for clock skew.
const TOKEN_LIFETIME_S: u64 = 300;

/// Signs notifications.
pub struct Signer {
    keys: Keyring,
    issuer: String,
    clock: Arc<dyn Clock>,
}

/// The inputs to a token's claims.
pub(super) struct Notification<'a> {
    /// The task that the notification is about.
    pub key: &'a Key,
    /// SPIFFE ID of the task's owner. Receivers need it, since any caller can register their URL.
    pub owner: &'a str,
    /// The webhook URL, exactly as configured.
    pub url: &'a str,
    /// The request body.
    pub body: &'a [u8],
}

impl Signer {
    /// Loads the keys in `dir`, creating one (mode 0600) on first use.
    pub fn open(
        dir: impl Into<Documents>,
        trust_domain: &str,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, Error> {
        Ok(Self {
            keys: Keyring::open(dir, "notifications", clock.now_ms())?,
            issuer: trust_domain_id(trust_domain),
            clock,
        })
    }

    /// Returns the public keys as a JWKS.
    pub fn key_set(&self) -> Payload {
        self.keys.published()
    }

    /// Rotates the signing key when due. Blocks.
    pub(super) fn renew(&self) {
        if let Err(error) = self.keys.renew(self.clock.now_ms()) {
            tracing::error!(
                %error,
                "failed to rotate the notification signing key; keeping the current one"
            );
        }
    }

    /// Signs the JWT for one delivery attempt.
    pub(super) fn token(&self, notification: &Notification<'_>) -> Result<String, SignError> {
        let now_s = self.clock.now_ms() / 1000;
        let body = digest(&SHA256, notification.body);
        let claims = json!({
            "iss": self.issuer,
            "sub": notification.owner,
            "aud": notification.url,
            "iat": now_s,
            "exp": now_s + TOKEN_LIFETIME_S,
            "jti": format!("{:032x}", fastrand::u128(..)),
            "agent": notification.key.agent,
            "taskId": notification.key.task,
            "request_body_sha256": hex::encode(body.as_ref()),
        });
        self.keys.signing().token(&claims.to_string())
    }
}
