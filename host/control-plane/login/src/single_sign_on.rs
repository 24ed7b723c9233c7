//! Gets users a token of the mesh's issuer, by OpenID Connect.
//!
//! The mesh makes the token requests, so the issuer needs no CORS rules and a client secret stays
//! here. The caller keeps the PKCE verifier and the tokens, so a login survives a failover.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use kgents_codecs::passthrough::LOGIN_PREFIX;
use kgents_identity::Issuer;
use kgents_oauth::{AuthorizationServer, Callback, Client, Error, Tokens, random_token};
use kgents_ports::clock::Clock;
use kgents_types::login::{Attempt, Begin, Begun, Complete, Refresh, Session};
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::{InternalHttpClient, secret};
use parking_lot::Mutex;

use crate::http_client::{HttpClient, TIMEOUT, failure};

/// How long the issuer's metadata is cached.
const METADATA_TTL_MS: u64 = 300_000;
/// The assumed lifetime of a token without `expires_in`.
const DEFAULT_LIFETIME_MS: u64 = 300_000;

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
}

/// The mesh's OpenID Connect client.
pub struct SingleSignOn {
    pub(crate) settings: Settings,
    verifier: Arc<Issuer>,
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
        clock: Arc<dyn Clock>,
    ) -> std::io::Result<Self> {
        Ok(Self {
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

    pub(crate) async fn begin(&self, base_url: &str, request: Begin) -> Result<Begun, Failure> {
        let (client, nonce) = (self.client(base_url, request.port).await?, random_token());
        let mut scopes = vec!["profile", "email", "groups"];
        // A browser tab gets no token that outlasts the user's session at the issuer.
        scopes.extend(request.port.map(|_| "offline_access"));
        scopes.retain(|scope| self.settings.adds_standard_scopes && client.server.has_scope(scope));
        scopes.push("openid");
        let mut scopes = Vec::from_iter(scopes.into_iter().map(str::to_owned));
        scopes.extend(self.settings.scopes.iter().cloned());
        scopes.sort_unstable();
        scopes.dedup();
        let mut parameters = self.settings.parameters.clone();
        parameters.insert("nonce".to_owned(), nonce.clone());
        if request.reauthenticate {
            parameters
                .entry("prompt".to_owned())
                .or_insert("login".to_owned());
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
        let (client, http) = (self.client(base_url, attempt.port).await?, self.http());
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
        let session = self.session(tokens);
        match self.verifier.verify(&session.token, now_ms) {
            Err(failure) if failure.kind == FailureKind::Unauthenticated => {
                let message = format!("the login succeeded, but {}", failure.message);
                Err(Failure::new(FailureKind::Refused, message).hint(
                    "the client's tokens need the `oauth.audience` and `oauth.subject` of mesh.yaml",
                ))
            }
            _ => Ok(session),
        }
    }

    /// Fails with `Unauthenticated` if the user must log in again.
    pub(crate) async fn refresh(
        &self,
        base_url: &str,
        request: Refresh,
    ) -> Result<Session, Failure> {
        let client = self.client(base_url, None).await?;
        match client.refresh(&self.http(), &request.refresh_token).await {
            Ok(mut tokens) => {
                tokens.refresh_token.get_or_insert(request.refresh_token);
                Ok(self.session(tokens))
            }
            Err(error @ Error::Refused { .. }) if !error.is_invalid_client() => {
                let message = format!("the login has ended: {error}");
                Err(Failure::new(FailureKind::Unauthenticated, message).hint("log in again"))
            }
            Err(error) => Err(self.failure(&error)),
        }
    }

    pub(crate) async fn revoke(&self, base_url: &str, request: Refresh) -> Result<bool, Failure> {
        let client = self.client(base_url, None).await?;
        let revoked = client.revoke(&self.http(), &request.refresh_token).await;
        revoked.map_err(|error| self.failure(&error))
    }

    /// An issuer whose access tokens are opaque identifies the user by its ID token.
    fn session(&self, tokens: Tokens) -> Session {
        let is_opaque = !self.verifier.is_claimed(&tokens.access_token);
        let id_token = tokens.id_token.filter(|_| is_opaque);
        let lifetime_ms = tokens.lifetime_ms.unwrap_or(DEFAULT_LIFETIME_MS);
        Session {
            refresh_in_ms: match id_token {
                // `expires_in` says nothing about an ID token.
                Some(_) => lifetime_ms.min(DEFAULT_LIFETIME_MS) / 4 * 3,
                None => lifetime_ms / 4 * 3,
            },
            token: id_token.unwrap_or(tokens.access_token),
            refresh_token: tokens.refresh_token,
        }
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
        let file = self.settings.secret_file.as_deref();
        let read = file.map(|file| secret(Some(file), None)).transpose();
        client.secret = read.map_err(|why| self.failure(&Error::Invalid(why)))?;
        Ok(client)
    }

    async fn metadata(&self) -> Result<AuthorizationServer, Error> {
        let (cached, now_ms) = (self.metadata.lock().clone(), self.clock.now_ms());
        if let Some((server, _)) =
            cached.filter(|(_, at_ms)| now_ms.abs_diff(*at_ms) < METADATA_TTL_MS)
        {
            return Ok(server);
        }
        let server = AuthorizationServer::of_provider(&self.http(), &self.settings.issuer).await?;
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
