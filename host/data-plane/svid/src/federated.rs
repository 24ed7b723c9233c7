//! Mutual TLS across trust domains. Source: SPIFFE Federation, section 7.
//!
//! Invariant: a certificate is checked against the bundle of the trust domain in its own ID, so
//! one domain's CA cannot vouch for another's.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};

use crate::verify::{Certificate, client_verifier, roots};

/// The CAs of each trust domain, in DER.
pub type Bundles = BTreeMap<String, Vec<Vec<u8>>>;

/// The trust domain of a SPIFFE ID.
pub fn trust_domain_of(id: &str) -> &str {
    id.split('/').nth(2).unwrap_or_default()
}

/// Accepts a client with a trusted leaf SVID, or without a certificate.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    /// `None` outside a federation, where `own` verifies every chain.
    pub bundles: Option<Arc<Bundles>>,
    /// Also verifies handshake signatures, which do not depend on the CA.
    pub own: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let certificate = Certificate::of_peer(leaf, intermediates)?;
        let Some(bundles) = &self.bundles else {
            return self.own.verify_client_cert(leaf, intermediates, now);
        };
        let bundle = bundles.get(trust_domain_of(&certificate.id));
        let verifier = bundle.and_then(|bundle| client_verifier(roots(bundle).ok()?).ok());
        verifier
            .ok_or(CertificateError::UnknownIssuer)?
            .verify_client_cert(leaf, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.own
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.own
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.own.supported_verify_schemes()
    }
}
