//! X.509-SVIDs and mutual TLS. Source: the SPIFFE X509-SVID specification.
//!
//! [`Authorities`] signs SVIDs and rotates its CA. [`Credentials`] is one SVID with its trust
//! bundle, and makes the rustls configurations of both sides. [`files`] has certificates in PEM.
//!
//! Invariants:
//! - A peer is accepted only with a chain to the bundle and one SPIFFE ID of the trust domain.
//! - Its certificate is a leaf SVID: not a CA, and not allowed to sign certificates or CRLs.
//! - A client names the ID that it expects; host names are ignored.
//! - Sessions are not resumed, since that would skip verification.
//!
//! Design: `spiffe-rustls` takes SVIDs only from a Workload API, and ours also come from the
//! nucleus. rustls verifies chains, `spiffe` parses IDs and `rcgen` writes certificates.

mod authorities;
mod credentials;
pub mod documents;
mod error;
mod federated;
pub mod files;
mod revocations;
mod signature;
mod verify;

pub use authorities::{Authorities, AuthorityInfo, KeyRequest, Subject};
pub use credentials::Credentials;
pub use error::Error;
pub use federated::{Bundles, trust_domain_of};
pub use revocations::Revocations;
pub use verify::{Certificate, Refusal, provider};

/// Maps SPIRE's usual ID of a pod, `/ns/NAMESPACE/sa/ACCOUNT`, to `/agents/ACCOUNT.NAMESPACE` in the
/// same trust domain. `None` for any other ID.
pub fn agent_id_of_pod(id: &str) -> Option<String> {
    match id.split('/').collect::<Vec<_>>()[..] {
        // With a dot, the agent would belong to another namespace.
        ["spiffe:", "", domain, "ns", namespace, "sa", account] if !namespace.contains('.') => {
            Some(format!("spiffe://{domain}/agents/{account}.{namespace}"))
        }
        _ => None,
    }
}
