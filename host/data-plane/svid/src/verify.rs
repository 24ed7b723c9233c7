//! Verifies the SVIDs of peers.

use std::sync::Arc;

use kgents_types::audit::Reason;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;

use crate::error::Error;
use crate::revocations::Revocations;

/// The prefix of [`Certificate::granted_ms`] in the subject's organizational unit.
pub(crate) const GRANTED: &str = "granted ";

/// The fields of a parsed leaf certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// Its SPIFFE ID.
    pub id: String,
    /// The end of its validity, in milliseconds since the epoch.
    pub expires_ms: u64,
    /// The issue time of the token that was exchanged for it; renewal does not change that. For
    /// another CA's certificate, the start of its validity.
    pub granted_ms: u64,
}

impl Certificate {
    /// Reads a leaf certificate in DER, without verifying it.
    ///
    /// # Errors
    /// Unless it is a leaf SVID. Source: X509-SVID, sections 2, 4.3 and 5.2.
    pub fn parse(der: &[u8]) -> Result<Self, Error> {
        let invalid = |error: &dyn std::fmt::Display| Error::Svid(error.to_string());
        let id = spiffe::cert::spiffe_id_from_der(der).map_err(|error| invalid(&error))?;
        let (_, parsed) =
            x509_parser::parse_x509_certificate(der).map_err(|error| invalid(&error))?;
        if id.path().is_empty() {
            return Err(invalid(&"its SPIFFE ID has no path"));
        }
        check_leaf_usage(&parsed).map_err(|why| invalid(&why))?;
        let first_second = u64::try_from(parsed.validity().not_before.timestamp()).unwrap_or(0);
        let mut units = parsed.subject().iter_organizational_unit();
        let granted_ms =
            units.find_map(|unit| unit.as_str().ok()?.strip_prefix(GRANTED)?.parse().ok());
        let last_second = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0);
        Ok(Self {
            id: id.to_string(),
            expires_ms: last_second.saturating_add(1).saturating_mul(1000),
            granted_ms: granted_ms.unwrap_or(first_second.saturating_mul(1000)),
        })
    }

    /// Replaces a pod's ID by its agent's, if `accepts_pod_ids`. See [`crate::agent_id_of_pod`].
    #[must_use]
    pub fn map_pod_id(mut self, accepts_pod_ids: bool) -> Self {
        if accepts_pod_ids && let Some(id) = crate::agent_id_of_pod(&self.id) {
            self.id = id;
        }
        self
    }

    /// Whether it has been revoked.
    pub fn is_revoked(&self, revoked: &Revocations) -> bool {
        let revoked_ms = revoked.revoked_ms(&self.id);
        revoked_ms.is_some_and(|revoked_ms| self.granted_ms <= revoked_ms)
    }

    /// Reads the leaf of a peer's chain, with the checks that path validation leaves out.
    pub(crate) fn of_peer(
        leaf: &[u8],
        intermediates: &[CertificateDer<'_>],
    ) -> Result<Self, CertificateError> {
        // Source: RFC 5280, section 6.1.4 (n).
        let may_sign = |der: &CertificateDer<'_>| {
            x509_parser::parse_x509_certificate(der).is_ok_and(|(_, signer)| {
                let usage = signer.key_usage();
                usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
            })
        };
        if !intermediates.iter().all(may_sign) {
            return Err(CertificateError::InvalidPurpose);
        }
        Self::parse(leaf).map_err(|_| CertificateError::ApplicationVerificationFailure)
    }
}

fn check_leaf_usage(leaf: &X509Certificate<'_>) -> Result<(), &'static str> {
    let (Ok(constraints), Ok(usage)) = (leaf.basic_constraints(), leaf.key_usage()) else {
        return Err("its basic constraints or key usage are malformed");
    };
    if constraints.is_some_and(|constraints| constraints.value.ca) {
        return Err("it is a CA certificate");
    }
    match usage.map(|usage| usage.value) {
        Some(usage) if usage.key_cert_sign() || usage.crl_sign() => {
            Err("its key usage has keyCertSign or cRLSign")
        }
        Some(usage) if usage.digital_signature() => Ok(()),
        _ => Err("its key usage lacks digitalSignature"),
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
    /// Its certificate is not a leaf SVID, is of another trust domain, or has an unexpected ID.
    WrongIdentity,
    /// Its identity was revoked.
    Revoked,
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
                C::Revoked => Self::Revoked,
                _ => Self::Untrusted,
            }),
            Some(_) => None,
            None => Self::of(error.source()?),
        }
    }

    /// Its reason in audit events.
    pub const fn code(self) -> Reason {
        match self {
            Self::Plaintext => Reason::Plaintext,
            Self::NoCertificate => Reason::NoCertificate,
            Self::Expired => Reason::CertificateExpired,
            Self::Untrusted => Reason::CertificateUntrusted,
            Self::WrongIdentity => Reason::WrongIdentity,
            Self::Revoked => Reason::CertificateRevoked,
        }
    }
}

/// Accepts a server with a trusted SVID for one ID.
#[derive(Debug)]
pub(crate) struct ExpectedServer {
    pub roots: Arc<RootCertStore>,
    pub id: String,
    pub revoked: Arc<Revocations>,
    pub accepts_pod_ids: bool,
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
        let parsed = ParsedCertificate::try_from(leaf)?;
        let all = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, all)?;
        let certificate =
            Certificate::of_peer(leaf, intermediates)?.map_pod_id(self.accepts_pod_ids);
        if certificate.id != self.id {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        if certificate.is_revoked(&self.revoked) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(ServerCertVerified::assertion())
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

/// Builds a verifier for optional client certificates. The listener decides if one is required.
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

/// The cryptography of the mesh's TLS connections.
#[expect(deprecated, reason = "ring lacks only post-quantum key exchange")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::federated::{Bundles, ClientVerifier};
    use rcgen::KeyUsagePurpose::{CrlSign, DigitalSignature, KeyCertSign, KeyEncipherment};
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
        SanType,
    };

    const DOMAIN: &str = "spiffe://mesh.local";
    const ID: &str = "spiffe://mesh.local/agents/a";

    fn params(uris: &[&str], is_ca: bool, usage: &[KeyUsagePurpose]) -> CertificateParams {
        let mut params = CertificateParams::default();
        let uri = |uri: &&str| SanType::URI((*uri).try_into().unwrap());
        params.subject_alt_names = uris.iter().map(uri).collect();
        params.is_ca = if is_ca {
            IsCa::Ca(BasicConstraints::Unconstrained)
        } else {
            IsCa::ExplicitNoCa
        };
        params.key_usages = usage.to_vec();
        params
    }

    /// Whether the chain is accepted from a server, from a client, and from another cluster.
    fn accepted(leaf: &CertificateParams, signer_usage: &[KeyUsagePurpose]) -> [bool; 3] {
        let [root_key, signer_key, leaf_key] = [(); 3].map(|()| KeyPair::generate().unwrap());
        let mut root = params(&[DOMAIN], true, &[KeyCertSign]);
        root.distinguished_name.push(DnType::CommonName, "root");
        let mut signer = params(&[DOMAIN], true, signer_usage);
        signer.distinguished_name.push(DnType::CommonName, "signer");
        let bundle = vec![root.self_signed(&root_key).unwrap().der().to_vec()];
        let signed = signer.signed_by(&signer_key, &Issuer::new(root, root_key));
        let chain = [signed.unwrap().der().clone()];
        let id = match leaf.subject_alt_names.first() {
            Some(SanType::URI(uri)) => uri.to_string(),
            _ => ID.to_owned(),
        };
        let leaf = leaf.signed_by(&leaf_key, &Issuer::new(signer, signer_key));
        let leaf = leaf.unwrap();
        let now = UnixTime::now();
        let server = ExpectedServer {
            roots: roots(&bundle).unwrap(),
            id,
            revoked: Arc::default(),
            accepts_pod_ids: false,
            algorithms: provider().signature_verification_algorithms,
        };
        let of_client = |bundles| {
            let own = client_verifier(roots(&bundle).unwrap()).unwrap();
            let verifier = ClientVerifier { bundles, own };
            verifier.verify_client_cert(leaf.der(), &chain, now).is_ok()
        };
        let name = "localhost".try_into().unwrap();
        let federated = Bundles::from([("mesh.local".to_owned(), bundle.clone())]);
        [
            server
                .verify_server_cert(leaf.der(), &chain, &name, &[], now)
                .is_ok(),
            of_client(None),
            of_client(Some(Arc::new(federated))),
        ]
    }

    #[test]
    fn only_a_leaf_svid_is_accepted_of_a_server_a_client_or_a_cluster() {
        let good = params(&[ID], false, &[DigitalSignature, KeyEncipherment]);
        assert_eq!(accepted(&good, &[KeyCertSign]), [true; 3]);
        assert_eq!(accepted(&good, &[DigitalSignature]), [false; 3]);
        for leaf in [
            params(&[ID], false, &[DigitalSignature, KeyCertSign]),
            params(&[ID], false, &[DigitalSignature, CrlSign]),
            params(&[ID], false, &[KeyEncipherment]),
            params(&[ID], false, &[]),
            params(&[ID], true, &[DigitalSignature]),
            params(&[DOMAIN], false, &[DigitalSignature]),
            params(&[ID, "https://example.org/"], false, &[DigitalSignature]),
            params(&["https://mesh.local/agents/a"], false, &[DigitalSignature]),
            params(&[], false, &[DigitalSignature]),
        ] {
            assert_eq!(accepted(&leaf, &[KeyCertSign]), [false; 3], "{leaf:?}");
        }
    }
}
