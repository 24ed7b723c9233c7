//! Signs a message with an SVID's key, so that a third party with the bundle can verify its author.

use std::time::Duration;

use rustls::SignatureScheme;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;

use crate::credentials::Credentials;
use crate::error::Error;
use crate::verify::{Certificate, provider};

/// One for each kind of key that an SVID can have.
const SCHEMES: [SignatureScheme; 4] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
];

impl Credentials {
    /// Signs `message`, which must begin with a text that names its purpose.
    ///
    /// # Errors
    /// If the key is of another kind.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signer = self.signing_key.choose_scheme(&SCHEMES);
        let signer = signer.ok_or_else(|| Error::Svid("its key cannot sign".to_owned()))?;
        Ok(signer.sign(message)?)
    }

    /// Returns the certificate that signed `message`, if the bundle vouched for it at `signed_ms`.
    ///
    /// # Errors
    /// If the chain or the signature is not valid.
    pub fn verify(
        &self,
        chain: &[Vec<u8>],
        (message, signature): (&[u8], &[u8]),
        signed_ms: u64,
    ) -> Result<Certificate, Error> {
        let invalid = || Error::Svid("its signature is not valid".to_owned());
        let chain: Vec<CertificateDer<'_>> =
            chain.iter().map(|der| der.as_slice().into()).collect();
        let (leaf, intermediates) = chain.split_first().ok_or_else(invalid)?;
        let algorithms = provider().signature_verification_algorithms;
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(leaf)?,
            &self.roots,
            intermediates,
            UnixTime::since_unix_epoch(Duration::from_millis(signed_ms)),
            algorithms.all,
        )?;
        let (_, parsed) = x509_parser::parse_x509_certificate(leaf).map_err(|_| invalid())?;
        let key = &parsed.public_key().subject_public_key.data;
        let mut known = algorithms
            .mapping
            .iter()
            .filter(|it| SCHEMES.contains(&it.0));
        let is_valid = known.any(|(_, algorithms)| {
            let first = algorithms.first();
            first.is_some_and(|it| it.verify_signature(key, message, signature).is_ok())
        });
        let certificate = Certificate::of_peer(leaf, intermediates).ok();
        let certificate = certificate.map(|signer| signer.map_pod_id(self.accepts_pod_ids));
        certificate.filter(|_| is_valid).ok_or_else(invalid)
    }
}
