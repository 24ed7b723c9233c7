//! Verifies the SVIDs of peers.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::error::Error;

/// What a leaf certificate says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// Its SPIFFE ID.
    pub id: String,
    /// The end of its validity, in milliseconds since the epoch.
    pub expires_ms: u64,
}

impl Certificate {
    /// Reads a leaf certificate in DER, without verifying it.
    ///
    /// # Errors
    /// Unless it has exactly one SPIFFE ID.
    pub fn parse(der: &[u8]) -> Result<Self, Error> {
        let invalid = |error: &dyn std::fmt::Display| Error::Svid(error.to_string());
        let id = spiffe::cert::spiffe_id_from_der(der).map_err(|error| invalid(&error))?;
        let (_, parsed) =
            x509_parser::parse_x509_certificate(der).map_err(|error| invalid(&error))?;
        let last_second = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0);
        Ok(Self {
            id: id.to_string(),
            expires_ms: last_second.saturating_add(1).saturating_mul(1000),
        })
    }
}

/// Why a connection was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The peer did not start TLS.
    Plaintext,
    /// It presented no certificate.
    NoCertificate,
    /// Its certificate is expired, or not valid yet.
    Expired,
    /// No CA of the bundle signed its certificate.
    Untrusted,
    /// Its certificate has no SPIFFE ID, one of another trust domain, or not the expected one.
    WrongIdentity,
}

impl Refusal {
    /// The refusal behind a failed handshake; `None` if the peer was not at fault.
    pub fn of(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        use CertificateError as C;
        if let Some(io) = error.downcast_ref::<std::io::Error>() {
            return Self::of(io.get_ref()?);
        }
        match error.downcast_ref::<rustls::Error>() {
            Some(rustls::Error::NoCertificatesPresented) => Some(Self::NoCertificate),
            Some(rustls::Error::InvalidCertificate(why)) => Some(match why {
                C::Expired | C::ExpiredContext { .. } => Self::Expired,
                C::NotValidYet | C::NotValidYetContext { .. } => Self::Expired,
                C::ApplicationVerificationFailure => Self::WrongIdentity,
                _ => Self::Untrusted,
            }),
            Some(_) => None,
            None => Self::of(error.source()?),
        }
    }

    /// Its name in audit events.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::NoCertificate => "NO_CERTIFICATE",
            Self::Expired => "CERTIFICATE_EXPIRED",
            Self::Untrusted => "CERTIFICATE_UNTRUSTED",
            Self::WrongIdentity => "WRONG_IDENTITY",
        }
    }
}

/// Accepts a server with a trusted SVID for one ID.
#[derive(Debug)]
pub(crate) struct ExpectedServer {
    pub roots: Arc<RootCertStore>,
    pub id: String,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ExpectedServer {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let (parsed, all) = (ParsedCertificate::try_from(leaf)?, self.algorithms.all);
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, all)?;
        match Certificate::parse(leaf) {
            Ok(certificate) if certificate.id == self.id => Ok(ServerCertVerified::assertion()),
            _ => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether a client needs a certificate is up to the listener.
pub(crate) fn client_verifier(
    roots: Arc<RootCertStore>,
) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    WebPkiClientVerifier::builder_with_provider(roots, provider())
        .allow_unauthenticated()
        .clear_root_hint_subjects()
        .build()
        .map_err(|error| Error::Svid(error.to_string()))
}

pub(crate) fn roots(bundle: &[Vec<u8>]) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in bundle {
        roots.add(certificate.as_slice().into())?;
    }
    Ok(Arc::new(roots))
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
