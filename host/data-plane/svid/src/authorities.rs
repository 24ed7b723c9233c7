//! The mesh's certificate authorities, and their rotation.
//!
//! A new CA joins the bundle before it signs, so that all peers trust it by then. The old one
//! stays in the bundle until the last SVID that it signed has expired.

use std::ops::Range;
use std::time::Duration;

use kgents_storage_api::Documents;
use kgents_types::caller::trust_domain_id;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _,
    SanType,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;

use crate::credentials::Credentials;
use crate::documents;
use crate::error::Error;
use crate::verify::GRANTED;

const FILE: &str = "ca.json";
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// The lifetime of a CA.
const LIFETIME_MS: u64 = 365 * DAY_MS;
/// A CA is replaced this long before it expires.
const RENEW_BEFORE_MS: u64 = 30 * DAY_MS;
/// Certificates are backdated by this much, for peers whose clock is behind.
const CLOCK_SKEW_MS: u64 = 60_000;
/// The end of the year 9999, which stands for no expiry. Source: RFC 5280, section 4.1.2.5.
const NO_EXPIRY_MS: u64 = 253_402_300_799_000;

/// The CAs of one trust domain, oldest first; at least one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authorities {
    trust_domain: String,
    authorities: Vec<Authority>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Authority {
    #[serde(with = "hex")]
    certificate: Vec<u8>,
    #[serde(with = "hex")]
    key: Vec<u8>,
    signs_from_ms: u64,
    expires_ms: u64,
}

/// One CA of the bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorityInfo {
    /// Its certificate, in DER.
    pub certificate: Vec<u8>,
    /// The certificate's SHA-256, in hexadecimal.
    pub fingerprint: String,
    /// `next`, `signing` or `retiring`.
    pub state: &'static str,
    /// When it starts to sign, in milliseconds since the epoch.
    pub signs_from_ms: u64,
    /// When it leaves the bundle.
    pub trusted_until_ms: u64,
}

/// The contents of an SVID.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The SPIFFE ID.
    pub id: &'a str,
    /// Host names and IP addresses, for clients that do not know SPIFFE.
    pub hosts: &'a [String],
    /// Its lifetime; certificates count whole seconds.
    pub ttl: Duration,
}

/// A new private key and its certificate signing request, both in DER.
pub struct KeyRequest {
    /// The key, in PKCS #8.
    pub key: Vec<u8>,
    /// The request. Only its public key is used.
    pub request: Vec<u8>,
}

/// rcgen's default is P-384, with which a handshake takes over ten times as long.
fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

impl KeyRequest {
    /// Generates a P-256 key.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn generate() -> Result<Self, Error> {
        let key = generate_key()?;
        let request = CertificateParams::default().serialize_request(&key)?;
        Ok(Self {
            key: key.serialize_der(),
            request: request.der().to_vec(),
        })
    }
}

impl Authorities {
    /// One new CA.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn generate(trust_domain: &str, now_ms: u64) -> Result<Self, Error> {
        Ok(Self {
            trust_domain: trust_domain.to_owned(),
            authorities: vec![Authority::generate(trust_domain, now_ms, now_ms)?],
        })
    }

    /// Reads the CAs in a folder; `None` if it has none.
    ///
    /// # Errors
    /// When their file is unreadable.
    pub fn load(folder: impl Into<Documents>) -> Result<Option<Self>, Error> {
        documents::read_json(&folder.into(), FILE)
    }

    /// Stores them, with their keys.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn save(&self, folder: &Documents) -> Result<(), Error> {
        documents::write_json(folder, FILE, self)
    }

    /// The trust domain that they sign for.
    pub fn trust_domain(&self) -> &str {
        &self.trust_domain
    }

    /// Adds a CA that starts signing after `delay`, replacing any CA that has not started yet. If
    /// the current CA has expired, the new one signs at once.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn rotate(&mut self, delay: Duration, now_ms: u64) -> Result<(), Error> {
        let signing = self.signing(now_ms);
        let signer = self.authorities.get(signing).cloned();
        let signs_from_ms = if signer.as_ref().is_some_and(|one| one.expires_ms > now_ms) {
            now_ms.saturating_add(millis(delay))
        } else {
            now_ms
        };
        let next = Authority::generate(&self.trust_domain, signs_from_ms, now_ms)?;
        self.authorities.truncate(signing);
        self.authorities.retain(|one| one.expires_ms > now_ms);
        // Keep the signing CA even if it has expired: the clock may be wrong and get corrected.
        self.authorities.extend(signer.into_iter().chain([next]));
        Ok(())
    }

    /// Whether the newest CA expires soon. A CA that starts signing much later is ignored, because
    /// it was created while the clock was ahead.
    pub fn is_due(&self, now_ms: u64) -> bool {
        let soon_ms = now_ms.saturating_add(RENEW_BEFORE_MS);
        let newest = self.authorities.get(self.signing(soon_ms));
        newest.is_none_or(|one| one.expires_ms < soon_ms)
    }

    /// The CAs to trust at `now_ms`, if SVIDs live for `svid_ttl`.
    pub fn bundle(&self, svid_ttl: Duration, now_ms: u64) -> Vec<AuthorityInfo> {
        let signing = self.signing(now_ms);
        let info = |(index, one, trusted_until_ms): (usize, &Authority, u64)| AuthorityInfo {
            certificate: one.certificate.clone(),
            fingerprint: hex::encode(Sha256::digest(&one.certificate)),
            state: match index.cmp(&signing) {
                std::cmp::Ordering::Less => "retiring",
                std::cmp::Ordering::Equal => "signing",
                std::cmp::Ordering::Greater => "next",
            },
            signs_from_ms: one.signs_from_ms,
            trusted_until_ms,
        };
        self.trusted(svid_ttl, now_ms).map(info).collect()
    }

    /// The certificates of [`Self::bundle`], in DER.
    pub fn certificates(&self, svid_ttl: Duration, now_ms: u64) -> Vec<Vec<u8>> {
        let trusted = self.trusted(svid_ttl, now_ms);
        trusted.map(|(_, one, _)| one.certificate.clone()).collect()
    }

    /// Each trusted CA with its index, and the time until which it is trusted.
    fn trusted(
        &self,
        svid_ttl: Duration,
        now_ms: u64,
    ) -> impl Iterator<Item = (usize, &Authority, u64)> {
        let all = self.authorities.iter().enumerate();
        all.filter_map(move |(index, one)| {
            let successor = self.authorities.get(index + 1);
            let retired = successor.map(|next| next.signs_from_ms.saturating_add(millis(svid_ttl)));
            let until_ms = retired.unwrap_or(u64::MAX).min(one.expires_ms);
            (until_ms > now_ms).then_some((index, one, until_ms))
        })
    }

    /// Signs an SVID for the key of a signing request, and returns it in DER.
    ///
    /// # Errors
    /// When the request is invalid or not signed by its key.
    pub fn issue(
        &self,
        request: &[u8],
        subject: Subject<'_>,
        now_ms: u64,
    ) -> Result<Vec<u8>, Error> {
        self.issue_granted(request, subject, (now_ms, now_ms))
    }

    /// Like [`Self::issue`], for the holder of a token issued at `granted_ms`. See
    /// [`Certificate::granted_ms`](crate::Certificate::granted_ms).
    ///
    /// # Errors
    /// When the request is invalid or not signed by its key.
    pub fn issue_granted(
        &self,
        request: &[u8],
        subject: Subject<'_>,
        (granted_ms, now_ms): (u64, u64),
    ) -> Result<Vec<u8>, Error> {
        let expires_ms = now_ms.saturating_add(millis(subject.ttl));
        let params = params(subject.id, subject.hosts, backdated(now_ms, expires_ms))?;
        self.sign(request, params, (granted_ms, now_ms))
    }

    /// Makes the credentials of a replica of the nucleus, which trust only these CAs. `svid_ttl`
    /// is as in [`Self::bundle`].
    ///
    /// The certificate is valid for as long as its CA is trusted, so replicas need no common clock.
    /// A shorter life would protect nothing, since each replica has the CA's key.
    ///
    /// # Errors
    /// When the system has no randomness, or all CAs have expired.
    pub fn replica_credentials(
        &self,
        svid_ttl: Duration,
        now_ms: u64,
    ) -> Result<Credentials, Error> {
        let KeyRequest { key, request } = KeyRequest::generate()?;
        let id = format!("{}/replica", trust_domain_id(&self.trust_domain));
        let params = params(&id, &[], 0..NO_EXPIRY_MS)?;
        let svid = self.sign(&request, params, (now_ms, now_ms))?;
        Credentials::new(vec![svid], key, self.certificates(svid_ttl, now_ms))
    }

    fn sign(
        &self,
        request: &[u8],
        mut params: CertificateParams,
        (granted_ms, now_ms): (u64, u64),
    ) -> Result<Vec<u8>, Error> {
        let authority = self.authorities.get(self.signing(now_ms));
        let authority = authority.ok_or_else(|| Error::Svid("there is no CA".to_owned()))?;
        let key = KeyPair::try_from(authority.key.as_slice())?;
        let issuer = Issuer::from_ca_cert_der(&authority.certificate.as_slice().into(), key)?;
        let public_key = CertificateSigningRequestParams::from_der(&request.into())?.public_key;
        params.distinguished_name.push(DnType::CommonName, "kgents");
        params.distinguished_name.push(
            DnType::OrganizationalUnitName,
            format!("{GRANTED}{granted_ms}"),
        );
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        Ok(params.signed_by(&public_key, &issuer)?.der().to_vec())
    }

    fn signing(&self, now_ms: u64) -> usize {
        let started = |one: &Authority| one.signs_from_ms <= now_ms;
        self.authorities.iter().rposition(started).unwrap_or(0)
    }
}

impl Authority {
    fn generate(trust_domain: &str, signs_from_ms: u64, now_ms: u64) -> Result<Self, Error> {
        let key = generate_key()?;
        let expires_ms = signs_from_ms.saturating_add(LIFETIME_MS);
        let validity_ms = backdated(now_ms, expires_ms);
        let mut params = params(&trust_domain_id(trust_domain), &[], validity_ms)?;
        // Verifiers find an issuer by its name, so each CA has its own.
        let name = format!(
            "kgents CA {:.8}",
            hex::encode(Sha256::digest(key.der_bytes()))
        );
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(Self {
            certificate: params.self_signed(&key)?.der().to_vec(),
            key: key.serialize_der(),
            signs_from_ms,
            expires_ms,
        })
    }
}

const fn backdated(now_ms: u64, expires_ms: u64) -> Range<u64> {
    now_ms.saturating_sub(CLOCK_SKEW_MS)..expires_ms
}

fn params(id: &str, hosts: &[String], validity_ms: Range<u64>) -> Result<CertificateParams, Error> {
    let time = |ms: u64| {
        let time = OffsetDateTime::from_unix_timestamp((ms / 1000).cast_signed());
        time.map_err(|_| rcgen::Error::Time)
    };
    let mut params = CertificateParams::new(hosts)?;
    params.subject_alt_names.push(SanType::URI(id.try_into()?));
    params.distinguished_name = DistinguishedName::new();
    params.not_before = time(validity_ms.start)?;
    params.not_after = time(validity_ms.end)?;
    Ok(params)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_800_000_000_000;
    const TTL: Duration = Duration::from_secs(100);

    fn states(authorities: &Authorities, seconds: u64) -> Vec<&'static str> {
        let bundle = authorities.bundle(TTL, START_MS + seconds * 1000);
        bundle.iter().map(|one| one.state).collect()
    }

    #[test]
    fn a_new_ca_is_trusted_before_it_signs_and_the_old_one_until_its_svids_expire() {
        let mut authorities = Authorities::generate("mesh.local", START_MS).unwrap();
        authorities
            .rotate(Duration::from_secs(10), START_MS)
            .unwrap();
        assert_eq!(states(&authorities, 9), ["signing", "next"]);
        assert_eq!(states(&authorities, 10), ["retiring", "signing"]);
        assert_eq!(states(&authorities, 109), ["retiring", "signing"]);
        assert_eq!(states(&authorities, 110), ["signing"]);
    }

    #[test]
    fn a_second_rotation_replaces_a_ca_that_never_signed() {
        let mut authorities = Authorities::generate("mesh.local", START_MS).unwrap();
        authorities
            .rotate(Duration::from_secs(50), START_MS)
            .unwrap();
        authorities
            .rotate(Duration::from_secs(10), START_MS)
            .unwrap();
        assert_eq!(states(&authorities, 0), ["signing", "next"]);
        assert_eq!(states(&authorities, 60), ["retiring", "signing"]);
    }

    #[test]
    fn rotation_is_due_a_month_before_the_ca_expires() {
        let authorities = Authorities::generate("mesh.local", START_MS).unwrap();
        assert!(!authorities.is_due(START_MS + 334 * DAY_MS));
        assert!(authorities.is_due(START_MS + 336 * DAY_MS));
    }

    #[test]
    fn the_ca_signs_again_after_a_clock_that_was_a_year_ahead_is_corrected() {
        let mut authorities = Authorities::generate("mesh.local", START_MS).unwrap();
        let first = authorities.bundle(TTL, START_MS).remove(0);
        authorities.rotate(TTL, START_MS + 400 * DAY_MS).unwrap();
        assert_eq!(states(&authorities, 400 * DAY_MS / 1000), ["signing"]);
        assert!(!authorities.is_due(START_MS + 400 * DAY_MS));
        assert_eq!(authorities.bundle(TTL, START_MS)[0], first);
        assert!(!authorities.is_due(START_MS));
        assert!(authorities.is_due(START_MS + 336 * DAY_MS));
    }

    /// Whether each of two replicas accepts the other in a handshake, which checks the system's clock.
    fn can_connect(client: &Credentials, server: &Credentials) -> bool {
        let config = client.client(&client.certificate.id).unwrap();
        let name = "replica".try_into().unwrap();
        let client = rustls::ClientConnection::new(config.into(), name).unwrap();
        let server = rustls::ServerConnection::new(server.server()).unwrap();
        let [mut from, mut to] = [rustls::Connection::from(client), server.into()];
        while from.is_handshaking() || to.is_handshaking() {
            let mut flight = Vec::new();
            while from.wants_write() {
                from.write_tls(&mut flight).unwrap();
            }
            let mut unread = flight.as_slice();
            while !unread.is_empty() {
                to.read_tls(&mut unread).unwrap();
                if to.process_new_packets().is_err() {
                    return false;
                }
            }
            std::mem::swap(&mut from, &mut to);
        }
        true
    }

    #[test]
    fn replicas_connect_with_any_clocks_and_through_a_rotation_but_not_to_another_mesh() {
        let mut authorities = Authorities::generate("mesh.local", START_MS).unwrap();
        let at = |authorities: &Authorities, now_ms| {
            authorities.replica_credentials(TTL, now_ms).unwrap()
        };
        let first = at(&authorities, START_MS);
        assert_eq!(first.certificate.id, "spiffe://mesh.local/replica");
        assert!(can_connect(&first, &at(&authorities, DAY_MS)));
        assert!(can_connect(
            &first,
            &at(&authorities, START_MS + 300 * DAY_MS)
        ));
        let other = Authorities::generate("mesh.local", START_MS).unwrap();
        assert!(!can_connect(&first, &at(&other, START_MS)));

        authorities
            .rotate(Duration::from_secs(10), START_MS)
            .unwrap();
        let [before, during, after] =
            [0, 10_000, 110_000].map(|ms| at(&authorities, START_MS + ms));
        for (one, other) in [(&first, &before), (&before, &during), (&during, &after)] {
            assert!(can_connect(one, other) && can_connect(other, one));
        }
        assert!(!can_connect(&before, &after));
    }

    #[test]
    fn a_request_with_a_wrong_signature_is_refused() {
        let authorities = Authorities::generate("mesh.local", START_MS).unwrap();
        let mut request = KeyRequest::generate().unwrap().request;
        let subject = Subject {
            id: "spiffe://mesh.local/agents/a",
            hosts: &[],
            ttl: TTL,
        };
        assert!(authorities.issue(&request, subject, START_MS).is_ok());
        *request.last_mut().unwrap() ^= 1;
        assert!(authorities.issue(&request, subject, START_MS).is_err());
    }
}
