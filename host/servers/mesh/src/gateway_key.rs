//! The API key that a mesh makes for its own gateways. The secret is stored beside the signing key,
//! which can issue gateway tokens anyway, so that restarts and replicas use the same key.

use std::sync::Arc;
use std::time::Duration;

use kgents_api_keys::{NewKey, TTL_SECONDS_MAX};
use kgents_audit::DecisionOutcome;
use kgents_exchange::{Exchange, Notice};
use kgents_nucleus::Nucleus;
use kgents_ports::Effects;
use kgents_ports::principal::Principal;
use kgents_storage_api::Documents;
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::{CallerId, PrincipalKind, nucleus_id};
use serde::{Deserialize, Serialize};
use tokio::task::{block_in_place, spawn_blocking};

const FILE: &str = "identity/gateway-key.json";
/// The gateway's name in the key.
const GATEWAY: &str = "spin";
/// A start replaces a key that has less than half of its lifetime left, which is a year.
const LEFT_MS_MIN: u64 = TTL_SECONDS_MAX / 2 * 1000;
/// How often a replica checks whether its gateway needs another key.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// A gateway's API key. It holds the secret, so it has no `Debug`.
#[derive(Clone, Serialize, Deserialize)]
pub struct GatewayKey {
    /// The id that `kgents keys revoke` takes.
    pub id: String,
    /// The bearer token.
    pub secret: String,
    /// When it expires, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
}

impl GatewayKey {
    /// Returns the stored key, or makes one if that is missing, revoked or near its expiry.
    pub(crate) async fn ensure(nucleus: &Nucleus) -> anyhow::Result<Self> {
        let exchange = &nucleus.exchange;
        let documents = nucleus.state.documents();
        let now_ms = exchange.clock.now_ms();
        let is_usable = |key: &Self| {
            key.expires_ms.saturating_sub(now_ms) >= LEFT_MS_MIN && key.is_accepted(exchange)
        };
        if let Some(key) = Self::read(documents.clone()).await?.filter(is_usable) {
            return Ok(key);
        }
        let trust_domain = nucleus.authority.trust_domain();
        let creator = CallerId::new(trust_domain, PrincipalKind::Gateway, GATEWAY)?;
        let request = NewKey {
            gateway: Some(GATEWAY.to_owned()),
            ttl_seconds: Some(TTL_SECONDS_MAX),
            description: Some("made by `kgents up`".to_owned()),
            ..NewKey::default()
        };
        let principal = Principal::new(creator.parts(), trust_domain);
        let mut created = nucleus.api_keys.generate(&request, &principal, now_ms)?;
        created.details.created_by = nucleus_id(trust_domain);
        let mut event = exchange.event(Notice {
            kind: ActionType::CreateKey,
            svid: &created.details.created_by,
            target: &created.details.id,
            operation: &created.details.subject,
            outcome: DecisionOutcome::Allowed,
            reason: None,
        });
        event.spec.action.method = Method::GatewayKey;
        let position = exchange.audit.conclude(event, Effects::default())?;
        exchange.audit.durable(position).await?;
        block_in_place(|| nucleus.api_keys.add(&created))?;
        let key = Self {
            id: created.details.id,
            secret: created.key,
            expires_ms: created.details.expires_ms,
        };
        let json = serde_json::to_vec(&key)?;
        block_in_place(|| documents.write(FILE, &json))?;
        tracing::info!(id = key.id, "created an API key for the gateway");
        Ok(key)
    }

    /// Whether the key is neither revoked nor expired.
    pub(crate) fn is_accepted(&self, exchange: &Exchange) -> bool {
        is_accepted(exchange, &self.secret)
    }

    /// A damaged file counts as missing, since a new key can replace it.
    async fn read(documents: Documents) -> std::io::Result<Option<Self>> {
        let bytes = spawn_blocking(move || documents.read(FILE)).await??;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }
}

/// Where a replica gets the key for its gateway.
#[derive(Clone)]
pub enum GatewayKeySource {
    /// A leader makes a key when one is needed.
    Leader(Arc<Nucleus>),
    /// A standby reads the key that the leader has stored.
    Standby(Documents),
}

impl GatewayKeySource {
    /// Resolves with a key. With `in_use`, the secret of a running gateway, it resolves only when
    /// another key has to replace that one.
    pub async fn next(&self, in_use: Option<&str>) -> GatewayKey {
        let mut has_warned = false;
        loop {
            let problem = match self.current(in_use).await {
                Ok(Some(key)) if Some(key.secret.as_str()) != in_use => return key,
                Ok(None) if in_use.is_none() => {
                    Some("the leader must run with --spin or --gateway-only".to_owned())
                }
                Ok(_) => None,
                Err(error) => Some(format!("{error:#}")),
            };
            if let Some(problem) = problem.as_ref().filter(|_| !has_warned) {
                tracing::warn!(problem, "cannot get the gateway's key; retrying");
            }
            has_warned = problem.is_some();
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    async fn current(&self, in_use: Option<&str>) -> anyhow::Result<Option<GatewayKey>> {
        match self {
            Self::Standby(documents) => Ok(GatewayKey::read(documents.clone()).await?),
            Self::Leader(nucleus)
                if in_use.is_some_and(|key| is_accepted(&nucleus.exchange, key)) =>
            {
                Ok(None)
            }
            // On a task of its own, so that a cancelled caller leaves no key half made.
            Self::Leader(nucleus) => {
                let nucleus = Arc::clone(nucleus);
                let ensuring = tokio::spawn(async move { GatewayKey::ensure(&nucleus).await });
                ensuring.await?.map(Some)
            }
        }
    }
}

fn is_accepted(exchange: &Exchange, secret: &str) -> bool {
    let now_ms = exchange.clock.now_ms();
    exchange.identity.identify(Some(secret), now_ms).is_ok()
}
