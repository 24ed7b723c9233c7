//! Verifies the JWT access tokens of a trusted OAuth 2.1 authorization server and maps them to
//! users. Its keys are fetched through the upstream client, subject to the egress allowlist.
//! Source: RFC 9068; MCP 2026-07-28, "Authorization".

use super::groups::texts;
use crate::authority::{CRITICAL, TOKEN_BYTES_MAX, VERIFIED_CAPACITY, Verified};
use crate::es512;
use crate::key_endpoint::{KeyEndpoint, key_set};
use arc_swap::{ArcSwap, ArcSwapOption};
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, JwkSet, KeyAlgorithm};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Header, Validation};
use kgents_codecs::passthrough;
use kgents_ports::Upstream;
use kgents_ports::clock::Clock;
use kgents_ports::principal::Principal;
use kgents_types::{Cause, Failure, FailureKind, error_chain};
use serde::Deserialize;
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::Notify;

/// The tolerated clock skew.
const LEEWAY_MS: u64 = 60_000;
/// How often the keys are refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
/// The delay after a failed fetch.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The shortest time between fetches, when a token names an unknown key.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// The longest foreign issuer name that an error message quotes.
const SHOWN_BYTES_MAX: usize = 128;
const WRONG_ISSUER: &str = "the token is from another issuer";
const MISSING_CLAIMS: &str = "the token lacks iss, aud or exp";
const UNKNOWN_KEY: &str = "the token's key is not among its issuer's published keys";
const NOT_SIGNED: &str = "the token was not signed by its issuer";
const NOT_ACCESS_TOKEN: &str = "the token is not an access token";
/// The accepted `typ` headers. A token without one is accepted too.
/// Source: RFC 9068 §2.1; older issuers use `JWT`.
const ACCESS_TOKEN_TYPES: [&str; 3] = ["at+jwt", "application/at+jwt", "JWT"];

/// The trusted issuer, and how its claims map to users.
#[derive(Clone, Debug)]
pub struct IssuerSettings {
    /// The `iss` claim of its tokens.
    pub issuer: String,
    /// Its public keys.
    pub keys: IssuerKeys,
    /// An accepted `aud`, in addition to `addresses`.
    pub audience: Option<String>,
    /// The mesh's URLs, without a trailing slash. Each is an accepted `aud`, and so are the MCP
    /// endpoints below it.
    pub addresses: Vec<String>,
    /// The claim that names the user.
    pub subject: String,
    /// The claims that list a user's groups; `None` for the defaults.
    pub groups: Option<Vec<String>>,
    /// Whether a token without those claims has unknown groups; see [`Issuer::expect_groups`].
    pub expects_groups: bool,
    /// The claims that a token must have, each with its accepted values. `*` accepts any.
    pub required_claims: BTreeMap<String, Vec<String>>,
    /// Whether anyone can get such a token. Its users are then not in the group `everyone`.
    pub is_public: bool,
    /// The prefix added to the names of its users and groups.
    pub prefix: String,
}

/// The source of an issuer's keys.
#[derive(Clone, Debug)]
pub enum IssuerKeys {
    /// Given in the configuration.
    Known(JwkSet),
    /// At this URL.
    At(String),
    /// At a URL that needs a CA or a token.
    Protected(KeyEndpoint),
}

/// Verifies the tokens of one issuer.
pub struct Issuer {
    pub(crate) settings: IssuerSettings,
    pub(crate) trust_domain: String,
    pub(crate) expects_groups: AtomicBool,
    keys: ArcSwap<JwkSet>,
    /// Why the last attempt to fetch them failed.
    fetch_error: ArcSwapOption<String>,
    /// Notified when a token names an unknown key.
    pub(crate) missed: Notify,
    /// The cache of verified tokens, keyed by digest because a token may have 32 KiB.
    pub(crate) verified: quick_cache::sync::Cache<[u8; 32], Verified>,
    /// Maps verified claims to a caller, in place of the OAuth rules.
    pub(crate) mapping: Option<Mapping>,
}

/// Takes a token's claims and the trust domain.
type Mapping = fn(&Map<String, Value>, &str) -> Result<Principal, Failure>;

impl Issuer {
    /// Creates a verifier that maps the issuer's users into this trust domain.
    pub fn new(settings: IssuerSettings, trust_domain: &str) -> Self {
        let keys = match &settings.keys {
            IssuerKeys::Known(keys) => keys.clone(),
            IssuerKeys::At(_) | IssuerKeys::Protected(_) => JwkSet::default(),
        };
        Self {
            expects_groups: AtomicBool::new(settings.expects_groups),
            settings,
            trust_domain: trust_domain.to_owned(),
            keys: ArcSwap::from_pointee(keys),
            fetch_error: ArcSwapOption::empty(),
            missed: Notify::new(),
            mapping: None,
            verified: quick_cache::sync::Cache::new(VERIFIED_CAPACITY),
        }
    }

    /// Whether the token's unverified `iss` claim names this issuer.
    pub fn is_claimed(&self, token: &str) -> bool {
        claimed_issuer(token).as_ref() == Some(&self.settings.issuer)
    }

    /// Returns the failure for a token with a foreign `iss`; `None` if it has no `iss`, like the
    /// mesh's own tokens.
    pub fn foreign_issuer_failure(&self, token: &str) -> Option<Failure> {
        let claimed_issuer = claimed_issuer(token)?;
        let is_shown = claimed_issuer.len() <= SHOWN_BYTES_MAX
            && claimed_issuer
                .bytes()
                .all(|byte| byte.is_ascii_graphic() && byte != b'`');
        let shown = if is_shown {
            format!(" `{claimed_issuer}`")
        } else {
            String::new()
        };
        let trusted = &self.settings.issuer;
        let message = format!("the token's issuer{shown} is neither `{trusted}` nor this mesh");
        let hint = "use a token of the mesh's issuer, or set `oauth.issuer` in mesh.yaml to the token's exact `iss`";
        Some(refuse(&message).hint(hint))
    }

    /// Verifies a token's signature, issuer, audience and validity period, and returns its user.
    ///
    /// # Errors
    /// `Unauthenticated`, with a reason that never quotes the token; `Unavailable` until the
    /// issuer's keys are known.
    pub fn verify(&self, token: &str, now_ms: u64) -> Result<Principal, Failure> {
        let digest: [u8; 32] = Sha256::digest(token).into();
        if let Some(known) = self.verified.get(&digest)
            && now_ms < known.expires_ms
        {
            return Ok(known.principal);
        }
        let claims = self.claims(token)?;
        let audiences = texts(claims.get("aud"));
        if !audiences
            .iter()
            .any(|audience| self.is_our_audience(audience))
        {
            let ours = self
                .settings
                .audience
                .iter()
                .chain(&self.settings.addresses);
            let detail = format!(
                "its `aud` is {audiences:?}; the mesh accepts {:?}",
                Vec::from_iter(ours)
            );
            let hint = "request a token for this mesh, or set `oauth.audience` in mesh.yaml to the token's `aud`";
            let refused = refuse("the token is meant for another audience").hint(hint);
            return Err(refused.with_detail(&detail));
        }
        let time = |name: &str| {
            let seconds = claims.get(name).and_then(Value::as_f64);
            seconds.map(|seconds| (seconds * 1000.0) as u64)
        };
        let expires_ms = time("exp").unwrap_or(0).saturating_add(LEEWAY_MS);
        if now_ms >= expires_ms {
            return Err(refuse("the token has expired"));
        }
        if time("nbf").is_some_and(|begins_ms| now_ms.saturating_add(LEEWAY_MS) < begins_ms) {
            return Err(refuse("the token is not valid yet"));
        }
        let principal = match self.mapping {
            Some(mapping) => mapping(&claims, &self.trust_domain)?,
            None => self.user_in_groups(&claims)?.with_oauth_token(),
        };
        let known = Verified {
            principal: principal.clone(),
            expires_ms,
        };
        self.verified.insert(digest, known);
        Ok(principal)
    }

    /// Verifies the signature and the issuer, and returns the claims.
    fn claims(&self, token: &str) -> Result<Map<String, Value>, Failure> {
        if let Some(header) = es512::header(token) {
            return self.es512_claims(token, &header);
        }
        let header =
            jsonwebtoken::decode_header(token).map_err(|_| refuse("the token is not a JWT"))?;
        check_header(header.crit.is_some(), header.typ.as_deref())?;
        let mut rules = Validation::new(header.alg);
        // `verify` checks these, with the caller's clock and the mesh's audiences.
        rules.validate_exp = false;
        rules.validate_nbf = false;
        rules.validate_aud = false;
        rules.set_required_spec_claims(&["iss", "aud", "exp"]);
        rules.set_issuer(&[&self.settings.issuer]);
        let mut refusal = UNKNOWN_KEY;
        for key in self.keys(&header)? {
            match jsonwebtoken::decode::<Map<String, Value>>(token, &key, &rules) {
                Ok(read) => return Ok(read.claims),
                Err(error) => refusal = reason(error.kind()),
            }
            // These errors occur only after the signature has verified, so no other key fits.
            if [WRONG_ISSUER, MISSING_CLAIMS].contains(&refusal) {
                break;
            }
        }
        Err(refuse(refusal))
    }

    fn es512_claims(
        &self,
        token: &str,
        header: &es512::Header,
    ) -> Result<Map<String, Value>, Failure> {
        check_header(header.crit.is_some(), header.typ.as_deref())?;
        let known = self.known_keys()?;
        let named = known
            .keys
            .iter()
            .filter(|key| header.kid.is_none() || key.common.key_id == header.kid);
        let keys: Vec<_> = named.filter_map(es512::key).collect();
        if keys.is_empty() {
            self.missed.notify_one();
            return Err(refuse(UNKNOWN_KEY));
        }
        let claims = keys
            .iter()
            .find_map(|key| es512::verified_claims(token, key));
        let claims = claims.ok_or_else(|| refuse(NOT_SIGNED))?;
        if claims.get("iss").and_then(Value::as_str) != Some(&self.settings.issuer) {
            return Err(refuse(WRONG_ISSUER));
        }
        Ok(claims)
    }

    /// Whether the issuer's keys have been fetched.
    pub fn has_keys(&self) -> bool {
        self.known_keys().is_ok()
    }

    /// For operators: why the last attempt to fetch the issuer's keys failed.
    pub fn fetch_error(&self) -> Option<Arc<String>> {
        self.fetch_error.load_full()
    }

    fn known_keys(&self) -> Result<Arc<JwkSet>, Failure> {
        let keys = self.keys.load_full();
        if keys.keys.is_empty() {
            let message = "the keys of the token's issuer have not been fetched yet";
            let failure = Failure::new(FailureKind::Unavailable, message)
                .hint("retry shortly with the same token; the mesh's log has the cause");
            return Err(match self.fetch_error() {
                Some(why) => failure
                    .caused_by(Cause::AuthorizationServer)
                    .with_detail(&why),
                None => failure,
            });
        }
        Ok(keys)
    }

    /// Returns the keys that match the token's `alg` and `kid`; several if it has no `kid`.
    fn keys(&self, header: &Header) -> Result<Vec<DecodingKey>, Failure> {
        let keys = self.known_keys()?;
        let matches_header = |key: &&Jwk| {
            let algorithm = key.common.key_algorithm;
            (header.kid.is_none() || key.common.key_id == header.kid)
                && algorithm.is_none_or(|algorithm| algorithm == KeyAlgorithm::from(header.alg))
        };
        let matching = keys.keys.iter().filter(matches_header).filter_map(|key| {
            let key = DecodingKey::from_jwk(key).ok()?;
            // Anyone who can read the JWKS could sign with an HMAC key in it.
            let is_public = key.family() != AlgorithmFamily::Hmac;
            (is_public && key.family() == header.alg.family()).then_some(key)
        });
        let matching: Vec<DecodingKey> = matching.collect();
        if matching.is_empty() {
            self.missed.notify_one();
        }
        Ok(matching)
    }

    /// Whether tokens with this `aud` are accepted.
    pub fn is_our_audience(&self, audience: &str) -> bool {
        let is_below = |address: &String| {
            let path = audience.strip_prefix(address.as_str());
            path.is_some_and(|path| matches!(path, "" | "/") || passthrough::server(path).is_some())
        };
        self.settings.audience.as_deref() == Some(audience)
            || self.settings.addresses.iter().any(is_below)
    }

    /// Refreshes the issuer's keys from their URL, forever. Returns at once if they are static.
    pub async fn refresh_keys_loop(&self, upstream: &dyn Upstream, clock: &dyn Clock) {
        let (url, protected) = match &self.settings.keys {
            IssuerKeys::Known(_) => return,
            IssuerKeys::At(url) => (url, None),
            IssuerKeys::Protected(endpoint) => (&endpoint.url, Some(endpoint)),
        };
        loop {
            let fetched = match protected {
                Some(endpoint) => endpoint.fetch().await.map_err(|error| error_chain(&error)),
                None => upstream
                    .fetch_card(url)
                    .await
                    .map(|body| body.as_bytes().clone())
                    .map_err(|failure| failure.for_operator()),
            };
            match fetched.and_then(|body| key_set(&body).map_err(|error| error_chain(&error))) {
                Ok(keys) => self.set_keys(keys),
                Err(why) => {
                    tracing::warn!(
                        url,
                        why,
                        "failed to load the keys for verifying `oauth` tokens"
                    );
                    self.fetch_error.store(Some(Arc::new(why)));
                    clock.sleep(RETRY_DELAY).await;
                    continue;
                }
            }
            self.fetch_error.store(None);
            clock.sleep(REFRESH_INTERVAL_MIN).await;
            clock
                .timeout(REFRESH_INTERVAL, self.missed.notified())
                .await;
        }
    }

    fn set_keys(&self, keys: JwkSet) {
        if **self.keys.load() == keys {
            return;
        }
        self.keys.store(Arc::new(keys));
        // Cached tokens may have been verified with a key that is now removed.
        self.verified.clear();
    }
}

fn check_header(has_crit: bool, kind: Option<&str>) -> Result<(), Failure> {
    if has_crit {
        return Err(refuse(CRITICAL));
    }
    if kind.is_some_and(|kind| !is_for_access(kind)) {
        return Err(refuse(NOT_ACCESS_TOKEN));
    }
    Ok(())
}

/// Whether a `typ` header denotes an access token.
fn is_for_access(kind: &str) -> bool {
    ACCESS_TOKEN_TYPES
        .iter()
        .any(|known| known.eq_ignore_ascii_case(kind))
}

/// Returns the token's unverified `iss` claim.
fn claimed_issuer(token: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Claims {
        iss: Option<String>,
    }
    if token.len() > TOKEN_BYTES_MAX {
        return None;
    }
    insecure_decode_claims::<Claims>(token).ok()?.iss
}

fn reason(kind: &ErrorKind) -> &'static str {
    match kind {
        ErrorKind::InvalidSignature => NOT_SIGNED,
        ErrorKind::InvalidIssuer => WRONG_ISSUER,
        ErrorKind::MissingRequiredClaim(_) => MISSING_CLAIMS,
        _ => NOT_ACCESS_TOKEN,
    }
}

pub(crate) fn refuse(message: &str) -> Failure {
    Failure::new(FailureKind::Unauthenticated, message)
        .hint("request a token for this mesh from the authorization server")
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsonwebtoken::{Algorithm, EncodingKey, encode};
    use kgents_types::caller::escape_name;
    use proptest::prelude::*;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
    use serde_json::json;

    const ISSUER: &str = "https://login.example/";
    const NOW_MS: u64 = 1_000_000_000;

    /// An authorization server, and a mesh that trusts it.
    struct Server {
        key: EncodingKey,
        issuer: Issuer,
    }

    fn server() -> Server {
        let alg = &ECDSA_P256_SHA256_ASN1_SIGNING;
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(alg, &random).unwrap();
        let key = EncodingKey::from_ec_der(pkcs8.as_ref());
        let mut jwk = Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap();
        jwk.common.key_id = Some("k1".to_owned());
        let settings = IssuerSettings {
            groups: None,
            required_claims: Default::default(),
            is_public: false,
            expects_groups: false,
            issuer: ISSUER.to_owned(),
            keys: IssuerKeys::Known(JwkSet { keys: vec![jwk] }),
            audience: Some("api://mesh".to_owned()),
            addresses: vec!["https://mesh.example".to_owned()],
            subject: "sub".to_owned(),
            prefix: "oauth.".to_owned(),
        };
        Server {
            key,
            issuer: Issuer::new(settings, "mesh.local"),
        }
    }

    impl Server {
        /// A valid token, with `overrides` applied to its claims.
        fn token(&self, overrides: Value) -> String {
            self.signed("k1", overrides)
        }

        fn signed(&self, key_id: &str, overrides: Value) -> String {
            self.signed_by(Some(key_id), overrides)
        }

        fn signed_by(&self, key_id: Option<&str>, overrides: Value) -> String {
            let mut header = Header::new(Algorithm::ES256);
            header.kid = key_id.map(str::to_owned);
            self.with_header(&header, overrides)
        }

        fn with_header(&self, header: &Header, overrides: Value) -> String {
            let mut claims = json!({
                "iss": ISSUER, "sub": "ada@login.example", "exp": NOW_MS / 1000 + 60,
                "aud": ["other", "https://mesh.example/mcp"],
            });
            for (name, value) in overrides.as_object().unwrap() {
                claims[name] = value.clone();
            }
            encode(header, &claims, &self.key).unwrap()
        }
    }

    fn of_kind(kind: &str) -> Header {
        let mut header = Header::new(Algorithm::ES256);
        header.typ = Some(kind.to_owned());
        header
    }

    #[test]
    fn typ_is_an_access_token_type_or_absent() {
        let server = server();
        let mut untyped = Header::new(Algorithm::ES256);
        untyped.typ = None;
        for header in [untyped, of_kind("at+jwt"), of_kind("application/AT+JWT")] {
            let token = server.with_header(&header, json!({}));
            assert!(server.issuer.verify(&token, NOW_MS).is_ok(), "{header:?}");
        }
    }

    #[test]
    fn a_token_that_is_meant_for_the_mesh_names_one_of_its_users() {
        let server = server();
        for aud in [
            json!("https://mesh.example"),
            json!("https://mesh.example/agents/files/mcp"),
            json!("api://mesh"),
        ] {
            let token = server.token(json!({ "aud": aud }));
            assert!(server.issuer.is_claimed(&token));
            for _ in 0..2 {
                let principal = server.issuer.verify(&token, NOW_MS).unwrap();
                assert_eq!(principal.entity(), "oauth.ada_40login.example");
                assert_eq!(principal.trust_domain(), "mesh.local");
            }
            let late = server.issuer.verify(&token, NOW_MS + 121_000).unwrap_err();
            assert_eq!(late.message, "the token has expired");
        }
    }

    #[test]
    fn bad_tokens_are_refused_each_for_its_reason() {
        let server = server();
        let forged = self::server().token(json!({}));
        let mut critical = Header::new(Algorithm::ES256);
        critical.crit = Some(vec!["urn:must".to_owned()]);
        for (token, message) in [
            (forged, "the token was not signed by its issuer"),
            (
                server.token(json!({ "aud": "https://mesh.example/other/mcp" })),
                "the token is meant for another audience",
            ),
            (
                server.token(json!({ "aud": "https://mesh.example.evil/mcp" })),
                "the token is meant for another audience",
            ),
            (
                server.token(json!({ "iss": "https://evil.example" })),
                "the token is from another issuer",
            ),
            (
                server.token(json!({ "exp": null })),
                "the token lacks iss, aud or exp",
            ),
            (
                server.token(json!({ "nbf": NOW_MS / 1000 + 90 })),
                "the token is not valid yet",
            ),
            (
                server.token(json!({ "sub": "" })),
                "the token's `sub` claim is missing or not a string",
            ),
            (
                server.signed("k2", json!({})),
                "the token's key is not among its issuer's published keys",
            ),
            (server.with_header(&critical, json!({})), CRITICAL),
            (
                server.with_header(&of_kind("logout+jwt"), json!({})),
                NOT_ACCESS_TOKEN,
            ),
            ("a.b.c".to_owned(), "the token is not a JWT"),
        ] {
            let failure = server.issuer.verify(&token, NOW_MS).unwrap_err();
            assert_eq!(failure.message, message);
            assert_eq!(failure.kind, FailureKind::Unauthenticated);
        }
        assert!(!server.issuer.is_claimed("a.b.c"));
    }

    #[test]
    fn a_token_without_kid_is_tried_with_every_key() {
        let one = server();
        let other = self::server();
        let keys = [&one, &other].map(|server| server.issuer.keys.load().keys.clone());
        let keys = keys.concat();
        one.issuer.set_keys(JwkSet { keys });
        for server in [&one, &other] {
            let token = server.signed_by(None, json!({}));
            assert!(one.issuer.verify(&token, NOW_MS).is_ok());
            let without_expiry = server.signed_by(None, json!({ "exp": null }));
            let failure = one.issuer.verify(&without_expiry, NOW_MS).unwrap_err();
            assert_eq!(failure.message, MISSING_CLAIMS);
        }
        let forged = self::server().signed_by(None, json!({}));
        let failure = one.issuer.verify(&forged, NOW_MS).unwrap_err();
        assert_eq!(failure.message, "the token was not signed by its issuer");
    }

    #[test]
    fn removing_a_key_invalidates_its_cached_tokens() {
        let server = server();
        let other = self::server();
        let token = server.token(json!({}));
        assert!(server.issuer.verify(&token, NOW_MS).is_ok());
        server
            .issuer
            .set_keys(JwkSet::clone(&other.issuer.keys.load()));
        assert!(server.issuer.verify(&token, NOW_MS).is_err());
    }

    #[test]
    fn verification_is_unavailable_until_keys_are_fetched() {
        let server = server();
        let token = server.token(json!({}));
        server.issuer.set_keys(JwkSet::default());
        let failure = server.issuer.verify(&token, NOW_MS).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Unavailable);
    }

    proptest! {
        #[test]
        fn escaped_subjects_never_collide(one in "[a_@.0-9]{1,4}", other in "[a_@.0-9]{1,4}") {
            prop_assert_eq!(escape_name(&one) == escape_name(&other), one == other);
            let name = format!("x{}", escape_name(&one));
            prop_assert!(kgents_types::caller::is_segment(&name));
        }
    }
}
