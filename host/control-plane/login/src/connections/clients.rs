//! Reads a server's metadata, and chooses the OAuth client for a login.
//!
//! The order is a preset client, dynamic registration, a metadata document. MCP prefers the last to
//! registration, but an authorization server cannot fetch the document of a mesh in a private network.

use kgents_codecs::passthrough::LOGIN_PREFIX;
use kgents_oauth::{AuthorizationServer, Client, Error, ProtectedResource, client_metadata};
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::{LoginServer, secret};
use kgents_upstream::endpoint::is_same_origin;
use serde_json::Value;

use super::Connections;
use super::record::{ATTEMPT_TTL_MS, BoundClient, Key, Target};
use crate::http_client::{failure, forbidden};

const OFFLINE_ACCESS: &str = "offline_access";
/// A client whose secret expires sooner is not used for a new login.
const SECRET_LIFETIME_MS_MIN: u64 = 7 * 24 * 3600 * 1000;
/// The limit of a login's scopes, which a server could otherwise grow without end.
const SCOPE_BYTES_MAX: usize = 4096;

impl Connections {
    /// Whether the server publishes OAuth metadata. Fails if it does, and no user could log in.
    pub async fn requires_login(&self, server: &LoginServer) -> Result<bool, Failure> {
        match self.read_metadata(server).await {
            Err(Error::NoMetadata) => Ok(false),
            read => self.checked(server, read).map(|_| true),
        }
    }

    pub(super) async fn discover(
        &self,
        server: &LoginServer,
    ) -> Result<ProtectedResource, Failure> {
        self.checked(server, self.read_metadata(server).await)
    }

    async fn read_metadata(&self, server: &LoginServer) -> Result<ProtectedResource, Error> {
        let issuer = server.settings.issuer.as_deref();
        let found =
            ProtectedResource::discover(&self.http(&server.url), &server.url, issuer).await?;
        for endpoint in found.server.endpoints() {
            let url = endpoint.as_str();
            let is_allowed =
                is_same_origin(url, &server.url) || self.settings.webhooks.check_url(url).is_ok();
            if !is_allowed || endpoint.authority().contains('@') {
                return Err(forbidden(url));
            }
        }
        Ok(found)
    }

    fn checked(
        &self,
        server: &LoginServer,
        read: Result<ProtectedResource, Error>,
    ) -> Result<ProtectedResource, Failure> {
        let found = read.map_err(|error| failure(&server.name, &error))?;
        let settings = &server.settings;
        let redirect_uri = self.redirect_uri(&server.name)?;
        let refused = |problem: &str| {
            let name = &server.name;
            let issuer = &found.server.issuer;
            let message =
                format!("`{name}` needs each user's login, but `{issuer:.256}` {problem}");
            Failure::new(FailureKind::Refused, message)
        };
        let lacks_client = settings.client_id.is_none()
            && found.server.registration_endpoint.is_none()
            && self.document_id(server, &found.server).is_none();
        // Microsoft Entra and Amazon Cognito support PKCE, and do not say so.
        if !found.server.has_pkce() && settings.issuer.is_none() {
            let (problem, mut hint) = match found.server.tenant_issuer() {
                Some(issuer) => (
                    "names no tenant",
                    format!("pass your tenant's URL, {issuer:.256}, as --issuer or `issuer`"),
                ),
                None => (
                    "does not list PKCE with S256",
                    "if it supports PKCE, confirm it with its URL as --issuer or `issuer`"
                        .to_owned(),
                ),
            };
            // The next attempt would fail for that.
            if lacks_client {
                hint = format!("{hint}; also {}", preset_hint(&redirect_uri));
            }
            return Err(refused(problem).hint(hint));
        }
        if lacks_client {
            return Err(refused("has no dynamic registration").hint(preset_hint(&redirect_uri)));
        }
        Ok(found)
    }

    /// Returns the client and the scopes for a user's next login.
    pub(super) async fn client_for(
        &self,
        server: &LoginServer,
        key: &Key,
    ) -> Result<BoundClient, Failure> {
        let found = self.discover(server).await?;
        let scopes = self.scopes(server, key, &found)?;
        let settings = &server.settings;
        let redirect_uri = self.redirect_uri(&server.name)?;
        let with_id = |id: &str| Client::new(found.server.clone(), id, redirect_uri.clone());
        let (mut oauth, registered_ms) = if let Some(id) = &settings.client_id {
            (with_id(id), None)
        } else if let Some(known) = self.registered(server, &found.server, &scopes)
            && !known.oauth.is_forgotten(&self.http(&server.url)).await
        {
            (known.oauth, known.registered_ms)
        } else {
            let http = self.http(&server.url);
            let name = client_name(&server.name);
            let issuer = found.server.clone();
            let uri = redirect_uri.clone();
            let registered = Client::register(&http, issuer, &name, uri, &scopes).await;
            match (registered, self.document_id(server, &found.server)) {
                (Ok(client), _) => (client, Some(self.clock.now_ms())),
                (Err(Error::Invalid(_)), Some(id)) => (with_id(&id), None),
                (Err(error @ Error::Invalid(_)), None) => {
                    return Err(failure(&server.name, &error).hint(preset_hint(&redirect_uri)));
                }
                (Err(error), _) => return Err(failure(&server.name, &error)),
            }
        };
        let default = needs_resource(server, &found).then_some(found.resource);
        oauth.resource = settings
            .resource
            .clone()
            .or(default)
            .filter(|it| !it.is_empty());
        Ok(BoundClient {
            target: Target::of(server),
            oauth,
            scopes,
            registered_ms,
        })
    }

    fn scopes(
        &self,
        server: &LoginServer,
        key: &Key,
        found: &ProtectedResource,
    ) -> Result<Vec<String>, Failure> {
        if let Some(scope) = &server.settings.scope {
            return Ok(scope.split_whitespace().map(str::to_owned).collect());
        }
        let mut scopes = found.scopes.clone();
        let missing = self.store.notes(key, |notes| notes.missing_scopes.clone());
        if let Some(grant) = self
            .store
            .get(key)
            .grant_for(server)
            .filter(|_| !missing.is_empty())
        {
            scopes.extend(grant.client.scopes.iter().cloned().chain(missing));
        }
        // Alone, it would replace the authorization server's default scopes.
        if !scopes.is_empty() && found.server.has_scope(OFFLINE_ACCESS) {
            scopes.push(OFFLINE_ACCESS.to_owned());
        }
        scopes.sort_unstable();
        scopes.dedup();
        if scopes.join(" ").len() > SCOPE_BYTES_MAX {
            let error = Error::Invalid(format!("its scopes have over {SCOPE_BYTES_MAX} bytes"));
            return Err(failure(&server.name, &error).hint("choose some with --scope or `scope`"));
        }
        Ok(scopes)
    }

    /// Finds the newest client that the mesh has registered and that is in use. Servers delete unused ones.
    fn registered(
        &self,
        server: &LoginServer,
        issuer: &AuthorizationServer,
        scopes: &[String],
    ) -> Option<BoundClient> {
        let records = self.store.records(|key| key.server == server.name);
        let now_ms = self.clock.now_ms();
        let redirect_uri = self.redirect_uri(&server.name).ok()?;
        let grants = records.iter().flat_map(|record| &record.grant);
        let in_use = grants.filter(|grant| !grant.has_expired(now_ms));
        let attempts = records.iter().flat_map(|record| &record.attempts);
        let is_new = |client: &&BoundClient| {
            client
                .registered_ms
                .is_some_and(|at_ms| now_ms.abs_diff(at_ms) < ATTEMPT_TTL_MS)
        };
        let new = attempts.map(|attempt| &attempt.client).filter(is_new);
        let fits = |client: &&BoundClient| {
            let oauth = &client.oauth;
            client.registered_ms.is_some()
                && client.target == Target::of(server)
                && client.scopes == scopes
                && oauth.redirect_uri == redirect_uri
                && oauth.server.issuer == issuer.issuer
                && oauth.server.endpoints().eq(issuer.endpoints())
                && oauth
                    .secret_expires_ms
                    .is_none_or(|at_ms| at_ms > now_ms + SECRET_LIFETIME_MS_MIN)
        };
        in_use
            .map(|grant| &grant.client)
            .chain(new)
            .filter(fits)
            .max_by_key(|client| client.registered_ms)
            .cloned()
    }

    /// The client ID metadata document for a server.
    pub(crate) fn metadata_document(&self, server: &str) -> Result<Value, Failure> {
        let mut document = client_metadata(&client_name(server), &self.redirect_uri(server)?);
        document.insert("client_id".to_owned(), self.document_url(server)?.into());
        Ok(document.into())
    }

    /// The URL of that document, if it can serve as a client id.
    fn document_id(&self, server: &LoginServer, issuer: &AuthorizationServer) -> Option<String> {
        let is_supported = issuer.client_id_metadata_document_supported == Some(true);
        let url = self.document_url(&server.name).ok();
        url.filter(|url| is_supported && url.starts_with("https://"))
    }

    fn document_url(&self, server: &str) -> Result<String, Failure> {
        Ok(format!(
            "{}{LOGIN_PREFIX}clients/{server}",
            self.base_url()?
        ))
    }

    fn redirect_uri(&self, server: &str) -> Result<String, Failure> {
        Ok(format!(
            "{}{LOGIN_PREFIX}callback/{server}",
            self.base_url()?
        ))
    }
}

/// Entra takes a token's audience from the scopes, and refuses a `resource` that differs. That refusal
/// keeps a server from naming another API's scopes, so it stays unless they are the server's own or
/// the operator's choice.
fn needs_resource(server: &LoginServer, found: &ProtectedResource) -> bool {
    let mut apis = found.scopes.iter().filter(|it| it.contains('/')).peekable();
    let is_own = apis.peek().is_some() && apis.all(|scope| is_same_origin(scope, &server.url));
    let is_chosen = server.settings.scope.is_some() && server.settings.client_id.is_some();
    !(found.server.issuer.ends_with("/v2.0") && (is_own || is_chosen))
}

/// Adds the secret that the card names. The client's target must be this server.
pub(super) fn with_secret(client: &BoundClient, server: &LoginServer) -> Result<Client, Error> {
    let file = server.settings.secret_file.as_deref();
    let env = server.settings.secret_env.as_deref();
    let mut oauth = client.oauth.clone();
    if file.or(env).is_some() {
        oauth.secret = Some(secret(file, env).map_err(|failure| Error::Invalid(failure.message))?);
    }
    Ok(oauth)
}

fn client_name(server: &str) -> String {
    format!("kgents {server}")
}

fn preset_hint(redirect_uri: &str) -> String {
    format!(
        "register a client there with the redirect URI {redirect_uri}, and give its id as \
         --client-id or `clientId`"
    )
}
