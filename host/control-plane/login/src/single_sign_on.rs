//! Gets users a token of the mesh's issuer, by OpenID Connect.
//!
//! The mesh makes the token requests, so the issuer needs no CORS rules and a client secret stays
//! here. The caller keeps the PKCE verifier and the tokens, so a login survives a failover.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kgents_codecs::passthrough::LOGIN_PREFIX;
use kgents_identity::{Authority, Grant, Issuer, TTL_MAX, unverified_claims};
use kgents_oauth::{AuthorizationServer, Callback, Client, Error, Tokens, random_token};
use kgents_ports::Identity;
use kgents_ports::clock::Clock;
use kgents_ports::principal::Principal;
use kgents_types::login::{Attempt, Begin, Begun, Complete, Refresh, Session};
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::{InternalHttpClient, secret};
use parking_lot::Mutex;
use serde_json::Value;

use crate::http_client::{HttpClient, TIMEOUT, failure};

/// How long the issuer's metadata is cached.
const METADATA_TTL_MS: u64 = 300_000;
/// The delay after a failure to read it.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The assumed lifetime of a token without `expires_in`.
const DEFAULT_LIFETIME_MS: u64 = 300_000;
const OPENID: &str = "openid";
const GROUPS: &str = "groups";

/// `oauth.login` of mesh.yaml, with the keys of `oauth` that it needs.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The issuer's URL.
    pub issuer: String,
    /// Its certificate authority, if the system does not trust it.
    pub ca_file: Option<PathBuf>,
    /// The mesh's client there.
    pub client_id: String,
    /// The file with that client's secret.
    pub secret_file: Option<String>,
    /// The scopes to request besides `openid`.
    pub scopes: Vec<String>,
    /// Whether to add the standard scopes that the issuer lists.
    pub adds_standard_scopes: bool,
    /// Further parameters of the authorization request.
    pub parameters: BTreeMap<String, String>,
    /// The resource indicator of its requests.
    pub resource: Option<String>,
    /// The loopback port of `kgents login`, if the issuer needs a fixed one.
    pub port: Option<u16>,
}

/// The mesh's OpenID Connect client.
pub struct SingleSignOn {
    pub(crate) settings: Settings,
    verifier: Arc<Issuer>,
    authority: Arc<Authority>,
    /// Also knows the removed users.
    identity: Arc<dyn Identity>,
    /// Whether the latest login got an access token that the mesh accepts, as MCP clients need.
    has_access_tokens: AtomicBool,
    clock: Arc<dyn Clock>,
    http: InternalHttpClient,
    /// With the time at which it was fetched.
    metadata: Mutex<Option<(AuthorizationServer, u64)>>,
}

impl SingleSignOn {
    /// Creates the client. Fails if TLS cannot be set up.
    pub fn new(
        settings: Settings,
        verifier: Arc<Issuer>,
        authority: Arc<Authority>,
        identity: Arc<dyn Identity>,
        clock: Arc<dyn Clock>,
    ) -> std::io::Result<Self> {
        // Until the metadata is read, the issuer may have that scope.
        let has_groups = settings.scopes.iter().any(|scope| scope == GROUPS);
        verifier.expect_groups(has_groups || settings.adds_standard_scopes);
        Ok(Self {
            has_access_tokens: AtomicBool::new(!verifier.is_our_audience(&settings.client_id)),
            authority,
            identity,
            http: match &settings.ca_file {
                Some(file) => InternalHttpClient::trusting(file, TIMEOUT)?,
                None => InternalHttpClient::new(TIMEOUT)?,
            },
            settings,
            verifier,
            clock,
            metadata: Mutex::default(),
        })
    }

    /// Keeps the issuer's metadata current, forever.
    pub(crate) async fn refresh_metadata_loop(&self) {
        loop {
            let delay = match self.metadata().await {
                Ok(_) => Duration::from_millis(METADATA_TTL_MS),
                Err(error) => {
                    tracing::warn!(%error, "cannot read the metadata of `oauth.issuer`");
                    RETRY_DELAY
                }
            };
            self.clock.sleep(delay).await;
        }
    }

    /// The client that MCP clients can use, which have no secret and send the access token.
    pub(crate) fn public_client_id(&self) -> Option<&str> {
        let is_usable = self.has_access_tokens.load(Ordering::Relaxed);
        (is_usable && self.settings.secret_file.is_none()).then_some(&self.settings.client_id)
    }

    /// Adds to `oauth.scopes` those that give an MCP client the console's user and groups.
    pub(crate) fn add_scopes(&self, scopes: &mut Vec<String>) {
        let metadata = self.metadata.lock();
        let mut own = self.scopes(metadata.as_ref().map(|(server, _)| server), false);
        if !scopes.is_empty() {
            let has_groups = own.iter().any(|scope| scope == GROUPS);
            own.retain(|scope| has_groups && [OPENID, GROUPS].contains(&scope.as_str()));
            own.retain(|scope| !scopes.contains(scope));
        }
        scopes.extend(own);
    }

    fn scopes(&self, server: Option<&AuthorizationServer>, is_command: bool) -> Vec<String> {
        let mut scopes = vec![OPENID];
        if let Some(server) = server.filter(|_| self.settings.adds_standard_scopes) {
            // Where it can, a browser tab gets no token that outlasts the session at the issuer.
            let offline = (is_command || !server.refreshes_sessions()).then_some("offline_access");
            let standard = ["profile", "email", GROUPS].into_iter().chain(offline);
            scopes.extend(standard.filter(|scope| server.has_scope(scope)));
        }
        let mut scopes = Vec::from_iter(scopes.into_iter().map(str::to_owned));
        scopes.extend(self.settings.scopes.iter().cloned());
        scopes.sort_unstable();
        scopes.dedup();
        scopes
    }

    pub(crate) async fn begin(&self, base_url: &str, request: Begin) -> Result<Begun, Failure> {
        let client = self.client(base_url, request.port).await?;
        let nonce = random_token();
        let scopes = self.scopes(Some(&client.server), request.port.is_some());
        let mut parameters = self.settings.parameters.clone();
        parameters.insert("nonce".to_owned(), nonce.clone());
        if request.reauthenticate {
            client.server.ask_for_account(&scopes, &mut parameters);
        }
        let begun = client.authorize(&scopes, &parameters);
        let begun = begun.map_err(|error| self.failure(&error))?;
        Ok(Begun {
            url: begun.url,
            state: begun.state,
            attempt: Attempt {
                port: request.port,
                verifier: begun.verifier,
                nonce,
            },
        })
    }

    pub(crate) async fn complete(
        &self,
        base_url: &str,
        Complete { attempt, code, iss }: Complete,
    ) -> Result<Session, Failure> {
        let client = self.client(base_url, attempt.port).await?;
        let http = self.http();
        let callback = Callback {
            code: &code,
            issuer: iss.as_deref(),
            verifier: &attempt.verifier,
        };
        let tokens = client.redeem(&http, callback).await;
        let tokens = tokens.map_err(|error| self.failure(&error))?;
        let now_ms = self.clock.now_ms();
        let verified = client.verify_id_token(&http, &tokens, &attempt.nonce, now_ms);
        verified.await.map_err(|error| self.failure(&error))?;
        self.session(&client, tokens).await.map_err(|failure| {
            let message = format!("the login succeeded, but {}", failure.message);
            let hint = failure.hint.filter(|hint| hint.contains("`oauth."));
            Failure::new(FailureKind::Refused, message).hint(hint.as_deref().unwrap_or(
                "the client's tokens need the `oauth.audience` and `oauth.subject` of mesh.yaml",
            ))
        })
    }

    /// Fails with `Unauthenticated` if the user must log in again.
    pub(crate) async fn refresh(
        &self,
        base_url: &str,
        request: Refresh,
    ) -> Result<Session, Failure> {
        let ended = |why: &dyn std::fmt::Display| {
            let message = format!("the login has ended: {why}");
            Failure::new(FailureKind::Unauthenticated, message).hint("log in again")
        };
        let client = self.client(base_url, None).await?;
        match self.renew(&client, request.refresh_token).await {
            Ok(tokens) => self
                .session(&client, tokens)
                .await
                .map_err(|failure| ended(&failure.message)),
            Err(error @ Error::Refused { .. }) if !error.is_invalid_client() => Err(ended(&error)),
            Err(error) => Err(self.failure(&error)),
        }
    }

    async fn renew(&self, client: &Client, refresh_token: String) -> Result<Tokens, Error> {
        let http = self.http();
        let scopes = self.scopes(Some(&client.server), false);
        let mut tokens = client.refresh(&http, &refresh_token, &scopes).await?;
        let latest = tokens.refresh_token.take().unwrap_or(refresh_token);
        // Some issuers renew the ID token only for the scope `openid`.
        if tokens.id_token.is_none() && !self.verifier.is_addressed(&tokens.access_token) {
            tokens = client.refresh_for(&http, &latest, &scopes).await?;
        }
        tokens.refresh_token.get_or_insert(latest);
        Ok(tokens)
    }

    pub(crate) async fn revoke(&self, base_url: &str, request: Refresh) -> Result<bool, Failure> {
        let client = self.client(base_url, None).await?;
        let revoked = client.revoke(&self.http(), &request.refresh_token).await;
        revoked.map_err(|error| self.failure(&error))
    }

    /// Chooses the token for the mesh: the access token, or else the ID token. Fails if the mesh
    /// refuses it.
    async fn session(&self, client: &Client, tokens: Tokens) -> Result<Session, Failure> {
        let verifier = &self.verifier;
        let access_token = &tokens.access_token;
        let is_usable = verifier.is_addressed(access_token);
        self.has_access_tokens.store(is_usable, Ordering::Relaxed);
        // If neither is for the mesh, the refusal of a JWT access token names its audience.
        let is_better =
            |token: &&String| verifier.is_addressed(token) || !verifier.is_claimed(access_token);
        let id_token = tokens
            .id_token
            .as_ref()
            .filter(|token| !is_usable && is_better(token));
        let mut token = id_token.unwrap_or(access_token).clone();
        let mut lifetime_ms = tokens.lifetime_ms.unwrap_or(DEFAULT_LIFETIME_MS);
        // `expires_in` says nothing about an ID token.
        if let Some((issued, expires)) = seconds(&token, "iat").zip(seconds(&token, "exp")) {
            lifetime_ms = lifetime_ms.min(expires.saturating_sub(issued).saturating_mul(1000));
        }
        let now_ms = self.clock.now_ms();
        let verified = verifier.verify(&token, now_ms);
        match verified.and_then(|_| self.identity.identify(Some(&token), now_ms)) {
            Err(failure) if failure.kind == FailureKind::Unauthenticated => return Err(failure),
            Ok(user) if user.has_unknown_groups() => {
                token = self
                    .with_groups(client, &tokens, &user, &token)
                    .await
                    .unwrap_or(token);
                lifetime_ms = lifetime_ms.min(TTL_MAX.as_secs() * 1000);
            }
            _ => {}
        }
        Ok(Session {
            token,
            refresh_in_ms: lifetime_ms / 4 * 3,
            refresh_token: tokens.refresh_token,
        })
    }

    /// Issues a token of the mesh with the groups at UserInfo, which expires with `token`. `None` if
    /// they stay unknown, or do not fit into a token.
    async fn with_groups(
        &self,
        client: &Client,
        tokens: &Tokens,
        user: &Principal,
        token: &str,
    ) -> Option<String> {
        let mut claims = unverified_claims(token);
        // The ID token has come straight from the issuer.
        let identity = unverified_claims(tokens.id_token.as_deref().unwrap_or_default());
        let info = client.user_info(&self.http(), &tokens.access_token).await;
        let info = info.inspect_err(|error| tracing::warn!(%error, "cannot read a user's groups"));
        let info = info.ok()?;
        let subjects = info.as_ref().zip(identity.get("sub"));
        if subjects.is_some_and(|(info, subject)| info.get("sub") != Some(subject)) {
            return None;
        }
        claims.extend(identity.into_iter().chain(info.unwrap_or_default()));
        let now_ms = self.clock.now_ms();
        let ttl = Duration::from_secs(seconds(token, "exp")?.saturating_sub(now_ms / 1000));
        let grant = Grant {
            subject: user.id()?.to_id(),
            audience: self.authority.trust_domain().to_owned(),
            ttl: ttl.min(TTL_MAX),
        };
        let groups = self.verifier.groups_in(&claims);
        let issued = self
            .authority
            .issue_in_groups(&grant, groups, now_ms)
            .ok()?;
        let known = self.authority.verify(&issued, now_ms).ok()?;
        (!known.has_unknown_groups()).then_some(issued)
    }

    async fn client(&self, base_url: &str, port: Option<u16>) -> Result<Client, Failure> {
        let redirect_uri = match port {
            Some(port) => format!("http://127.0.0.1:{port}/callback"),
            None => format!("{base_url}{LOGIN_PREFIX}callback"),
        };
        let server = self
            .metadata()
            .await
            .map_err(|error| self.failure(&error))?;
        let mut client = Client::new(server, &self.settings.client_id, redirect_uri);
        client.resource.clone_from(&self.settings.resource);
        let file = self.settings.secret_file.as_deref();
        let read = file.map(|file| secret(Some(file), None)).transpose();
        client.secret = read.map_err(|failure| self.failure(&Error::Invalid(failure.message)))?;
        Ok(client)
    }

    async fn metadata(&self) -> Result<AuthorizationServer, Error> {
        let cached = self.metadata.lock().clone();
        let now_ms = self.clock.now_ms();
        if let Some((server, _)) =
            cached.filter(|(_, at_ms)| now_ms.abs_diff(*at_ms) < METADATA_TTL_MS)
        {
            return Ok(server);
        }
        let server = AuthorizationServer::of_provider(&self.http(), &self.settings.issuer).await?;
        let has_groups = self
            .scopes(Some(&server), false)
            .contains(&GROUPS.to_owned());
        self.verifier.expect_groups(has_groups);
        *self.metadata.lock() = Some((server.clone(), now_ms));
        Ok(server)
    }

    /// The operator has chosen this issuer, so no allowlist applies to its endpoints.
    fn http(&self) -> HttpClient<'_> {
        HttpClient {
            configured: (&self.settings.issuer, &self.http),
            others: &self.http,
        }
    }

    fn failure(&self, error: &Error) -> Failure {
        failure(&self.settings.issuer, error)
    }
}

/// Reads a time from the unverified claims of a token.
fn seconds(token: &str, claim: &str) -> Option<u64> {
    unverified_claims(token).get(claim).and_then(Value::as_u64)
}
