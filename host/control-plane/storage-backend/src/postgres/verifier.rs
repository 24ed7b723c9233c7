//! Verifies the database's certificate as libpq and OpenSSL do. Pure.
//!
//! webpki decides first. But webpki refuses what PostgreSQL's manual ("Creating Certificates") has
//! people make: certificates and CRLs of version 1, a CA's certificate on a server, and a host that is
//! only in the Common Name. The second check accepts those, and refuses any constraint that it cannot
//! evaluate.

use std::net::IpAddr;
use std::sync::LazyLock;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{ASN1Time, GeneralName, ParsedExtension, X509Certificate, X509Version};

/// The most certificates in a chain, as in webpki.
const CHAIN_MAX: u32 = 8;
static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| provider().signature_verification_algorithms);

#[expect(deprecated, reason = "ring lacks only post-quantum key exchange")]
pub(super) fn provider() -> CryptoProvider {
    ring::default_provider()
}

#[derive(Debug, Default)]
pub(super) struct Verifier {
    /// `None` accepts any certificate, as `sslmode=require` does.
    pub roots: Option<Vec<CertificateDer<'static>>>,
    /// If there are any, each issuer in the chain must have a current one.
    pub crls: Vec<CertificateRevocationListDer<'static>>,
    pub checks_name: bool,
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let parsed = x509_parser::parse_x509_certificate(der);
    Ok(parsed.map_err(|_| CertificateError::BadEncoding)?.1)
}

pub(super) fn public_key(
    der: &CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    Ok(parse(der)?.public_key().raw.to_vec().into())
}

fn require(holds: bool, certificate: &X509Certificate<'_>, why: &str) -> Result<(), Error> {
    let refusal = || Error::General(format!("the certificate `{}` {why}", certificate.subject()));
    holds.then_some(()).ok_or_else(refusal)
}

impl Verifier {
    /// Follows the issuers from `leaf` to a self-signed certificate among the roots.
    fn check_chain(
        &self,
        leaf: &X509Certificate<'_>,
        sent: &[CertificateDer<'_>],
        now: ASN1Time,
    ) -> Result<(), Error> {
        let roots = self.roots.as_deref().unwrap_or_default();
        let mut known: Vec<_> = roots.iter().chain(sent).flat_map(parse).collect();
        // A bundle can hold an expired CA beside its renewal.
        known.sort_by_key(|issuer| !issuer.validity().is_valid_at(now));
        let mut current = leaf;
        for depth in 0..CHAIN_MAX {
            let is_root = current.subject() == current.issuer()
                && roots.iter().any(|root| **root == *current.as_raw());
            require(
                current.validity().is_valid_at(now),
                current,
                "has expired or is not yet valid",
            )?;
            let may_issue = current.is_ca() || (is_root && current.version() == X509Version::V1);
            require(depth == 0 || may_issue, current, "is not a CA")?;
            require(
                extensions_permit(current, depth),
                current,
                "has a usage or constraint that is violated or unsupported",
            )?;
            if is_root {
                return self.check_revocation(current, current, now);
            }
            let is_weak = [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA]
                .contains(&current.signature_algorithm.algorithm);
            require(!is_weak, current, "is signed with SHA-1")?;
            let issuer = known.iter().find(|issuer| {
                issuer.subject() == current.issuer()
                    && current.verify_signature(Some(issuer.public_key())).is_ok()
            });
            let Some(issuer) = issuer else { break };
            self.check_revocation(current, issuer, now)?;
            current = issuer;
        }
        require(
            false,
            leaf,
            "has an unknown issuer; name its CA with `sslrootcert`",
        )
    }

    fn check_revocation(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
        now: ASN1Time,
    ) -> Result<(), Error> {
        let mut is_covered = self.crls.is_empty();
        for der in &self.crls {
            let (_, crl) = x509_parser::parse_x509_crl(der)
                .map_err(|_| rustls::CertRevocationListError::ParseError)?;
            if crl.issuer() == issuer.subject() && crl.verify_signature(issuer.public_key()).is_ok()
            {
                let mut revoked = crl.iter_revoked_certificates();
                require(
                    revoked.all(|entry| *entry.serial() != certificate.serial),
                    certificate,
                    "is revoked",
                )?;
                // A critical extension marks a partial or delta CRL.
                is_covered |= crl.last_update() <= now
                    && crl.next_update().is_none_or(|next| now <= next)
                    && !crl.extensions().iter().any(|extension| extension.critical);
            }
        }
        require(is_covered, issuer, "has no current, complete CRL")
    }
}

/// Whether a certificate may stand `depth` places above a server's.
fn extensions_permit(certificate: &X509Certificate<'_>, depth: u32) -> bool {
    let mut extensions = certificate.extensions().iter();
    extensions.all(|extension| match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(basic) => basic
            .path_len_constraint
            .is_none_or(|max| depth.saturating_sub(1) <= max),
        ParsedExtension::KeyUsage(usage) if depth > 0 => usage.key_cert_sign(),
        ParsedExtension::KeyUsage(usage) => usage.digital_signature() || usage.key_encipherment(),
        ParsedExtension::ExtendedKeyUsage(usage) => usage.server_auth,
        ParsedExtension::SubjectAlternativeName(_) => true,
        ParsedExtension::NameConstraints(_) | ParsedExtension::ParseError { .. } => false,
        _ => !extension.critical,
    })
}

/// libpq's rule: the Common Name counts unless there is an alternative name of the host's kind.
fn is_for_host(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let matches = |name: &str| match name.strip_prefix("*.").zip(host.split_once('.')) {
        Some((domain, (_, parent))) => domain.eq_ignore_ascii_case(parent),
        None => name.eq_ignore_ascii_case(host),
    };
    let address = host.parse().ok().map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    let Ok(names) = certificate.subject_alternative_name() else {
        return false;
    };
    let mut common_name = certificate.subject().iter_common_name().next();
    for name in names.iter().flat_map(|names| &names.value.general_names) {
        match (name, &address) {
            (GeneralName::DNSName(name), _) if matches(name) => return true,
            (GeneralName::IPAddress(bytes), Some(address)) if bytes == address => return true,
            (GeneralName::DNSName(_), None) | (GeneralName::IPAddress(_), Some(_)) => {
                common_name = None
            }
            _ => {}
        }
    }
    common_name.is_some_and(|name| name.as_str().is_ok_and(matches))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else {
            return Ok(ServerCertVerified::assertion());
        };
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(roots.iter().cloned());
        let is_standard = ParsedCertificate::try_from(leaf).is_ok_and(|leaf| {
            verify_server_cert_signed_by_trust_anchor(&leaf, &store, sent, now, ALGORITHMS.all)
                .is_ok()
                && (!self.checks_name || verify_server_name(&leaf, name).is_ok())
        });
        if !is_standard || !self.crls.is_empty() {
            let leaf = parse(leaf)?;
            let host = name.to_str();
            let now = ASN1Time::from_timestamp(now.as_secs().cast_signed());
            self.check_chain(&leaf, sent, now.map_err(|_| Error::FailedToGetCurrentTime)?)?;
            let why = format!(
                "is not for `{host}`; use its name, or `sslmode=verify-ca` with `sslrootcert`"
            );
            require(!self.checks_name || is_for_host(&leaf, &host), &leaf, &why)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(leaf)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key)
            .map_err(|_| CertificateError::BadEncoding)?;
        let schemes = ALGORITHMS.mapping.iter();
        schemes
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| *algorithms)
            .find_map(|algorithm| {
                key.verify_signature(*algorithm, message, signed.signature())
                    .ok()
            })
            .map(|()| HandshakeSignatureValid::assertion())
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(leaf)?, signed, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}
