//! Sets up outgoing HTTP clients. [`builder`] starts a reqwest client, and [`client_config`]
//! gives the same TLS configuration to clients that use hyper directly. [`Diagnosis`] says why a
//! request of either kind got no response.
//!
//! Invariants: certificates are always verified, the crypto provider is ring, and the
//! system's roots are loaded once per process. No ALPN protocol is set, so a configuration
//! fits both hyper-rustls (`with_tls_config`) and reqwest (`tls_backend_preconfigured`).

mod diagnosis;

pub use diagnosis::{Diagnosis, asks_for_tls, is_from_tls_server, source_chain};

use std::io;
use std::sync::{Arc, OnceLock};

use reqwest::{ClientBuilder, redirect};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

/// The certificate authorities that a client trusts.
#[derive(Clone, Copy, Debug)]
pub enum Roots<'a> {
    /// The system's, or those that `SSL_CERT_FILE` or `SSL_CERT_DIR` name.
    System,
    /// The system's, or none if it has none: plain HTTP still works on such a machine.
    SystemOrEmpty,
    /// Only the certificates in this PEM text.
    Pem(&'a [u8]),
    /// None, for a client that uses plain HTTP only. Every handshake fails.
    Empty,
}

/// Starts a reqwest client that trusts `roots` and follows no redirects, so that a request and
/// its credentials go only to the URL that the caller chose.
///
/// It has no timeouts, and uses the proxy that the environment names unless the caller adds
/// `no_proxy`.
///
/// # Errors
/// As [`client_config`].
pub fn builder(roots: Roots<'_>) -> io::Result<ClientBuilder> {
    client_config(roots).map(builder_with)
}

/// Like [`builder`], with the caller's own TLS configuration.
pub fn builder_with(tls: ClientConfig) -> ClientBuilder {
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(redirect::Policy::none())
}

/// A client configuration that trusts `roots` and presents no certificate.
///
/// # Errors
/// When [`Roots::System`] or [`Roots::Pem`] has no usable certificate.
pub fn client_config(roots: Roots<'_>) -> io::Result<ClientConfig> {
    let empty = || Arc::new(RootCertStore::empty());
    let roots = match roots {
        Roots::System => system_roots()?,
        Roots::SystemOrEmpty => system_roots().unwrap_or_else(|_| empty()),
        Roots::Pem(pem) => pem_roots(pem)?,
        Roots::Empty => empty(),
    };
    // The provider is named, since a process may hold more than one.
    #[expect(deprecated, reason = "ring lacks only post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth())
}

/// A failure is not cached, so roots that are installed later are found.
fn system_roots() -> io::Result<Arc<RootCertStore>> {
    static LOADED: OnceLock<Arc<RootCertStore>> = OnceLock::new();
    if let Some(roots) = LOADED.get() {
        return Ok(Arc::clone(roots));
    }
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let cause = found.errors.first().map(|error| format!(": {error}"));
        let message = format!("no root CA certificates found{}", cause.unwrap_or_default());
        return Err(io::Error::new(io::ErrorKind::NotFound, message));
    }
    Ok(Arc::clone(LOADED.get_or_init(|| Arc::new(roots))))
}

fn pem_roots(pem: &[u8]) -> io::Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).flatten());
    if roots.is_empty() {
        return Err(io::Error::other("no PEM certificate found"));
    }
    Ok(Arc::new(roots))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fallbacks_need_no_roots_and_set_no_alpn() {
        for roots in [Roots::Empty, Roots::SystemOrEmpty] {
            assert!(client_config(roots).unwrap().alpn_protocols.is_empty());
        }
    }

    // reqwest checks the type of a preconfigured TLS backend only when the client is built.
    #[test]
    fn reqwest_accepts_the_tls_configuration() {
        builder(Roots::Empty).unwrap().build().unwrap();
    }

    #[test]
    fn pem_without_a_certificate_is_refused() {
        let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        for pem in ["", "text", broken] {
            assert!(client_config(Roots::Pem(pem.as_bytes())).is_err());
        }
    }
}
