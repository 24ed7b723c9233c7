//! `tls` and `sidecars` in mesh.yaml.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::Span;

/// Renewed at half of this, so an SVID outlasts any outage that `max_age` allows.
const SVID_TTL: Duration = Duration::from_secs(3600);
/// Long enough for a pod to move to another node.
const MAX_AGE: Duration = Duration::from_secs(600);
/// A dozen calls of 2,000 tokens. Twenty idle sidecars then hold half of the default budget.
const ALLOWANCE_TOKENS: u64 = 25_000;

/// TLS on the callers' listener. It always accepts TLS, with the nucleus's SVID by default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Tls {
    /// A PEM file with the certificate chain to present, reloaded when it changes. With one, other
    /// machines must use TLS. By default the mesh presents a certificate from its own CA.
    pub certificate: Option<String>,
    /// A PEM file with the certificate's private key.
    pub key: Option<String>,
    /// If true, other machines must use TLS even without `certificate`. Health probes are exempt.
    pub required: bool,
}

impl Tls {
    /// Whether the listener refuses plain HTTP from other machines.
    pub const fn is_required(&self) -> bool {
        self.required || self.certificate.is_some()
    }
}

/// The identities of sidecars, and how long they work without the nucleus.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Sidecars {
    /// The lifetime of a sidecar's certificate (X.509-SVID), at least `4s`. The sidecar renews it
    /// halfway through, so keep this above twice `max_age`.
    pub svid_ttl: Span,
    /// How long a sidecar keeps working without reaching the nucleus, at least `2s`. After that it
    /// refuses all calls, and the tokens that it leased count as spent until it reconnects.
    pub max_age: Span,
    /// The tokens that an idle sidecar leases from the budget in advance. It can spend them while
    /// the nucleus is unreachable.
    pub allowance: u64,
    /// PEM files with further CAs that may issue SVIDs of this trust domain, such as SPIRE's;
    /// reloaded when they change.
    pub trust: Vec<String>,
    /// A SPIFFE Workload API, such as `unix:///run/spire/agent.sock`. The mesh trusts the CAs that
    /// it lists for this trust domain, and follows their rotation.
    pub spiffe_socket: Option<String>,
    /// If true, an SVID for `/ns/NAMESPACE/sa/ACCOUNT`, as SPIRE gives to pods, identifies the agent
    /// `ACCOUNT.NAMESPACE`.
    pub accept_pod_ids: bool,
}

impl Default for Sidecars {
    fn default() -> Self {
        Self {
            svid_ttl: Span::of(SVID_TTL),
            max_age: Span::of(MAX_AGE),
            allowance: ALLOWANCE_TOKENS,
            trust: Vec::new(),
            spiffe_socket: None,
            accept_pod_ids: false,
        }
    }
}
