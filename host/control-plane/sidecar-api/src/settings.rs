//! The settings of TLS and sidecars.

use kgents_listener::plaintext;
use kgents_peer::items;
use std::path::PathBuf;
use std::time::Duration;

/// The `tls` and `sidecars` settings of mesh.yaml, and the other settings that sidecars need.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The trust domain.
    pub trust_domain: String,
    /// The names and addresses in the nucleus's SVID.
    pub hosts: Vec<String>,
    /// The listener's certificate and key files, if it has any.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// The rule that selects the clients that may use plain HTTP.
    pub plaintext: plaintext::Rule,
    /// Files with further CAs of the trust domain.
    pub trust: Vec<PathBuf>,
    /// A Workload API with further CAs of the trust domain.
    pub spiffe_socket: Option<spiffe::transport::Endpoint>,
    /// The lifetime of an SVID.
    pub svid_ttl: Duration,
    /// How long a sidecar works without the nucleus.
    pub age_max: Duration,
    /// The lease size of an idle sidecar.
    pub allowance_tokens: u64,
    /// The settings that are published to sidecars.
    pub published: items::Settings,
}
