//! The development authority, which issues and verifies JWT-SVIDs.
//!
//! A JWT-SVID is a JWT signed with ES256. Its `sub` is a SPIFFE ID, and its `aud` names the
//! intended recipient. Source: SPIFFE JWT-SVID specification.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use kgents_ports::SvidIssuer;
use kgents_ports::principal::Principal;
use kgents_storage_api::Documents;
use kgents_types::caller::{self, CallerId, PrincipalKind};
use kgents_types::{Failure, FailureKind, Payload};
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// The gateway name under which the mesh calls agents.
const MESH_GATEWAY: &str = "mesh";
const KEY_FILE: &str = "authority.p8";
/// The maximum lifetime of an issued token: one day.
pub const TTL_MAX: Duration = Duration::from_secs(24 * 3600);
/// The capacity of the cache of verified tokens, at a few hundred bytes each.
pub(crate) const VERIFIED_CAPACITY: usize = 16_384;
/// Longer tokens are refused without being parsed.
pub(crate) const TOKEN_BYTES_MAX: usize = 32 * 1024;
/// RFC 7515 §4.1.11: a token with an unknown critical extension must be rejected.
pub(crate) const CRITICAL: &str = "the token requires an unsupported extension (`crit`)";

/// The authority cannot be opened or cannot issue.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Its key cannot be read or written.
    #[error("cannot use the authority's key `{path}`")]
    Key {
        /// The key file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The key file does not contain a valid key.
    #[error("`{path}` is not a P-256 key in PKCS#8; move it away to generate a new one")]
    NotAKey {
        /// The key file.
        path: PathBuf,
    },
    /// The requested subject is not a valid SPIFFE ID.
    #[error(transparent)]
    Subject(#[from] caller::Error),
    /// The requested subject belongs to another trust domain.
    #[error("`{0}` belongs to another trust domain")]
    ForeignSubject(CallerId),
    /// The lifetime is zero or longer than [`TTL_MAX`].
    #[error("a token's lifetime must be between one second and 24 hours")]
    Ttl,
    /// Signing failed.
    #[error("cannot sign the token")]
    Sign(#[source] jsonwebtoken::errors::Error),
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Key { .. } => "authority-key",
            Self::NotAKey { .. } => "authority-not-a-key",
            Self::Subject(_) | Self::ForeignSubject(_) => "token-subject",
            Self::Ttl => "token-ttl",
            Self::Sign(_) => "token-sign",
        }
    }
}

/// The claims of a token to issue.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The `sub` claim: a caller of the authority's trust domain.
    pub subject: CallerId,
    /// The `aud` claim. The mesh's listeners accept the trust domain's name.
    pub audience: String,
    /// The lifetime: one second to [`TTL_MAX`].
    pub ttl: Duration,
}

/// Issues and verifies the JWT-SVIDs of one trust domain.
pub struct Authority {
    trust_domain: String,
    key_id: String,
    /// The public key as a JWKS.
    key_set: Payload,
    encoding: EncodingKey,
    decoding: DecodingKey,
    is_new: bool,
    verified: quick_cache::sync::Cache<String, Verified>,
}

#[derive(Clone)]
pub(crate) struct Verified {
    pub principal: Principal,
    pub expires_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Claims {
    sub: String,
    aud: OneOrMany,
    exp: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nbf: Option<u64>,
    #[serde(default)]
    iat: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    groups: Vec<String>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    act: Option<Box<Actor>>,
}

/// A caller, and the one before it. Source: RFC 8693 §4.1.
#[derive(Serialize)]
struct Actor {
    sub: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    act: Option<Box<Actor>>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

impl Authority {
    /// Opens the authority whose key is in `dir`. Creates the key (mode 0600) on first use.
    ///
    /// # Errors
    /// When the key cannot be read or created, or is not a P-256 key.
    pub fn open(dir: impl Into<Documents>, trust_domain: &str) -> Result<Self, Error> {
        let dir: Documents = dir.into();
        let path = PathBuf::from(dir.place(KEY_FILE));
        let fail = |source| Error::Key {
            path: path.clone(),
            source,
        };
        let (pkcs8, is_new) = match dir.read(KEY_FILE).map_err(fail)? {
            Some(bytes) => (bytes, false),
            None => create_key(&dir).map_err(fail)?,
        };
        let rng = ring::rand::SystemRandom::new();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &pkcs8, &rng)
            .map_err(|_| Error::NotAKey { path: path.clone() })?;
        let public = pair.public_key().as_ref();
        let decoding = DecodingKey::from_ec_der(public);
        Ok(Self {
            trust_domain: trust_domain.to_owned(),
            key_id: key_id(public),
            key_set: own_key_set(public),
            encoding: EncodingKey::from_ec_der(&pkcs8),
            decoding,
            is_new,
            verified: quick_cache::sync::Cache::new(VERIFIED_CAPACITY),
        })
    }

    /// Its trust domain.
    pub fn trust_domain(&self) -> &str {
        &self.trust_domain
    }

    /// Whether [`Self::open`] generated the key.
    pub const fn is_new(&self) -> bool {
        self.is_new
    }

    /// The id of its key.
    pub fn key_id(&self) -> &str {
        &self.key_id
    }

    /// The JWKS that verifies its tokens.
    pub fn key_set(&self) -> Payload {
        self.key_set.clone()
    }

    /// Issues a token.
    ///
    /// # Errors
    /// When the subject belongs to another trust domain, or the lifetime is out of range.
    pub fn issue(&self, grant: &Grant, now_ms: u64) -> Result<String, Error> {
        self.issue_in_groups(grant, Vec::new(), now_ms)
    }

    /// Issues a token whose subject is a member of these Cedar groups.
    ///
    /// # Errors
    /// As [`Self::issue`].
    pub fn issue_in_groups(
        &self,
        grant: &Grant,
        groups: Vec<String>,
        now_ms: u64,
    ) -> Result<String, Error> {
        self.sign(grant, groups, None, now_ms)
    }

    /// The claims with which the mesh calls `agent`.
    fn upstream_grant(&self, agent: &str, ttl: Duration) -> Result<Grant, Error> {
        Ok(Grant {
            subject: CallerId::new(&self.trust_domain, PrincipalKind::Gateway, MESH_GATEWAY)?,
            audience: CallerId::new(&self.trust_domain, PrincipalKind::Agent, agent)?.into(),
            ttl,
        })
    }

    fn sign(
        &self,
        grant: &Grant,
        groups: Vec<String>,
        act: Option<Box<Actor>>,
        now_ms: u64,
    ) -> Result<String, Error> {
        if grant.ttl.as_secs() == 0 || grant.ttl > TTL_MAX {
            return Err(Error::Ttl);
        }
        if grant.subject.parts().trust_domain() != self.trust_domain {
            return Err(Error::ForeignSubject(grant.subject.clone()));
        }
        let now = now_ms / 1000;
        let claims = Claims {
            sub: grant.subject.to_string(),
            aud: OneOrMany::Many(vec![grant.audience.clone()]),
            exp: now.saturating_add(grant.ttl.as_secs()),
            nbf: None,
            iat: now,
            groups,
            act,
        };
        let header = Header {
            kid: Some(self.key_id.clone()),
            ..Header::new(Algorithm::ES256)
        };
        jsonwebtoken::encode(&header, &claims, &self.encoding).map_err(Error::Sign)
    }

    /// Verifies a token's signature, audience (the trust domain) and time.
    /// Verified tokens are cached until they expire.
    ///
    /// # Errors
    /// `Unauthenticated`, with a reason that never quotes the token.
    pub fn verify(&self, token: &str, now_ms: u64) -> Result<Principal, Failure> {
        if let Some(hit) = self.verified.get(token) {
            if now_ms < hit.expires_ms {
                return Ok(hit.principal);
            }
            self.verified.remove(token);
            return Err(refuse("the token has expired"));
        }
        if token.len() > TOKEN_BYTES_MAX {
            return Err(refuse("the token is too long"));
        }
        if jsonwebtoken::decode_header(token).is_ok_and(|header| header.crit.is_some()) {
            return Err(refuse(CRITICAL));
        }
        let mut rules = Validation::new(Algorithm::ES256);
        // Expiry is checked below against `now_ms`.
        rules.validate_exp = false;
        rules.validate_nbf = false;
        rules.set_required_spec_claims(&["sub", "aud", "exp"]);
        rules.set_audience(&[&self.trust_domain]);
        let read = jsonwebtoken::decode::<Claims>(token, &self.decoding, &rules)
            .map_err(|e| refuse(reason(&e)))?;
        let claims = read.claims;
        let expires_ms = claims.exp.saturating_mul(1000);
        if now_ms >= expires_ms {
            return Err(refuse("the token has expired"));
        }
        if claims
            .nbf
            .is_some_and(|nbf| now_ms < nbf.saturating_mul(1000))
        {
            return Err(refuse("the token is not valid yet"));
        }
        let principal = Principal::parse(&claims.sub, &self.trust_domain)
            .map_err(|_| refuse("the token's subject is not a user, agent or gateway"))?
            .in_groups(claims.groups);
        if principal.trust_domain() != self.trust_domain {
            return Err(refuse(
                "the token's subject belongs to another trust domain",
            ));
        }
        self.verified.insert(
            token.to_owned(),
            Verified {
                principal: principal.clone(),
                expires_ms,
            },
        );
        Ok(principal)
    }
}

fn reason(error: &jsonwebtoken::errors::Error) -> &'static str {
    use jsonwebtoken::errors::ErrorKind as K;
    match error.kind() {
        K::InvalidAudience => "the token is meant for another audience",
        K::InvalidSignature => "the token was not signed by this mesh",
        K::MissingRequiredClaim(_) => "the token lacks sub, aud or exp",
        K::InvalidAlgorithm => "the token is not signed with ES256",
        _ => "the token is not a JWT-SVID or an API key of this mesh",
    }
}

fn refuse(message: &str) -> Failure {
    Failure::new(FailureKind::Unauthenticated, message)
        .hint("send `Authorization: Bearer $(kgents token)`")
}

/// Creates the key file. Returns the key, and false if another process created it first.
fn create_key(dir: &Documents) -> io::Result<(Vec<u8>, bool)> {
    let rng = ring::rand::SystemRandom::new();
    let document = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &rng)
        .map_err(|_| io::Error::other("the system's random number generator failed"))?;
    match dir.create(KEY_FILE, document.as_ref()) {
        Ok(()) => Ok((document.as_ref().to_vec(), true)),
        // Another process created the file first, so use its key.
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
            Ok((dir.read_existing(KEY_FILE)?, false))
        }
        Err(e) => Err(e),
    }
}

/// The first 64 bits of the key's digest, in hexadecimal.
fn key_id(public: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, public);
    hex::encode(digest.as_ref()).chars().take(16).collect()
}

/// The JWKS of a P-256 key, given as an uncompressed point: a tag byte, then `x` and `y`.
fn own_key_set(public: &[u8]) -> Payload {
    let coordinate = |range| {
        URL_SAFE_NO_PAD.encode(
            public
                .get::<std::ops::Range<usize>>(range)
                .unwrap_or_default(),
        )
    };
    Payload::of(&serde_json::json!({ "keys": [{
        "kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": key_id(public),
        "x": coordinate(1..33), "y": coordinate(33..65),
    }]}))
}

impl SvidIssuer for Authority {
    fn svid_for(
        &self,
        agent: &str,
        callers: &[String],
        ttl: Duration,
        now_ms: u64,
    ) -> Result<String, Failure> {
        let act = callers
            .iter()
            .cloned()
            .fold(None, |act, sub| Some(Box::new(Actor { sub, act })));
        self.upstream_grant(agent, ttl)
            .and_then(|grant| self.sign(&grant, Vec::new(), act, now_ms))
            .map_err(|error| Failure::new(FailureKind::Unreachable, error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority() -> (tempfile::TempDir, Authority) {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::open(dir.path(), "mesh.local").unwrap();
        (dir, authority)
    }

    fn grant(path: &str, audience: &str) -> Grant {
        Grant {
            subject: format!("spiffe://mesh.local{path}").parse().unwrap(),
            audience: audience.into(),
            ttl: Duration::from_secs(60),
        }
    }

    #[test]
    fn an_issued_token_names_its_principal_until_it_expires() {
        let (_dir, authority) = authority();
        let token = authority
            .issue(&grant("/users/ada", "mesh.local"), 1_000_000)
            .unwrap();
        for _ in 0..2 {
            assert_eq!(authority.verify(&token, 1_030_000).unwrap().entity(), "ada");
        }
        for _ in 0..2 {
            let failure = authority.verify(&token, 1_061_000).unwrap_err();
            assert_eq!(failure.message, "the token has expired");
        }
    }

    #[test]
    fn the_key_outlives_the_process() {
        let (dir, authority) = authority();
        let token = authority
            .issue(&grant("/agents/b-gent", "mesh.local"), 0)
            .unwrap();
        assert!(authority.is_new());
        let again = Authority::open(dir.path(), "mesh.local").unwrap();
        assert!(!again.is_new());
        assert_eq!(again.verify(&token, 1).unwrap().entity(), "b-gent");
    }

    #[test]
    fn bad_tokens_are_refused_each_for_its_reason() {
        let (_dir, ours) = authority();
        let (_other, theirs) = authority();
        let other_audience = ours.issue(&grant("/users/ada", "other"), 0).unwrap();
        let forged = theirs.issue(&grant("/users/ada", "mesh.local"), 0).unwrap();
        let mut truncated = ours.issue(&grant("/users/ada", "mesh.local"), 0).unwrap();
        let claims = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(&truncated).unwrap();
        let mut header = Header::new(Algorithm::ES256);
        header.crit = Some(vec!["urn:must".to_owned()]);
        let critical = jsonwebtoken::encode(&header, &claims, &ours.encoding).unwrap();
        truncated.truncate(truncated.len() - 4);
        for (token, message) in [
            (
                other_audience.as_str(),
                "the token is meant for another audience",
            ),
            (&forged, "the token was not signed by this mesh"),
            (&critical, CRITICAL),
            ("", "the token is not a JWT-SVID or an API key of this mesh"),
            (
                "a.b.c",
                "the token is not a JWT-SVID or an API key of this mesh",
            ),
            (&"x".repeat(40_000), "the token is too long"),
        ] {
            let failure = ours.verify(token, 1).unwrap_err();
            assert_eq!(failure.kind, FailureKind::Unauthenticated);
            assert_eq!(failure.message, message);
        }
        // A truncated signature is usually invalid base64, and never verifies.
        let failure = ours.verify(&truncated, 1).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Unauthenticated);
    }

    #[test]
    fn foreign_subjects_and_invalid_lifetimes_are_refused() {
        let (_dir, authority) = authority();
        let foreign = Grant {
            subject: "spiffe://other/users/ada".parse().unwrap(),
            ..grant("/users/ada", "mesh.local")
        };
        assert_eq!(
            authority.issue(&foreign, 0).unwrap_err().code(),
            "token-subject"
        );
        let forever = Grant {
            ttl: TTL_MAX * 2,
            ..grant("/users/ada", "mesh.local")
        };
        assert_eq!(
            authority.issue(&forever, 0).unwrap_err().code(),
            "token-ttl"
        );
    }
}
