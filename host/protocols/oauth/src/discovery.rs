//! Finds the authorization server of an MCP server, and its endpoints. Source: RFC 9728, RFC 8414,
//! OpenID Connect Discovery.

use http::{StatusCode, header};
use oauth2::url::{Host, Url};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::challenge::Challenge;
use crate::error::Error;
use crate::fetch::{Fetch, JSON, build, first_document};

/// The metadata of an authorization server. Its fields have the names of RFC 8414 §2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorizationServer {
    /// Its identifier.
    pub issuer: String,
    /// The page at which users log in.
    pub authorization_endpoint: Url,
    /// Issues tokens.
    pub token_endpoint: Url,
    /// Registers clients.
    pub registration_endpoint: Option<Url>,
    /// Whether a client's id may be the URL of its metadata.
    pub client_id_metadata_document_supported: Option<bool>,
    pub(crate) revocation_endpoint: Option<Url>,
    pub(crate) jwks_uri: Option<String>,
    #[serde(skip_serializing)]
    pub(crate) userinfo_endpoint: Option<String>,
    #[serde(skip_serializing)]
    pub(crate) prompt_values_supported: Option<Vec<String>>,
    /// Only Microsoft Entra has this field.
    #[serde(skip_serializing)]
    pub(crate) cloud_instance_name: Option<String>,
    pub(crate) token_endpoint_auth_methods_supported: Option<Vec<String>>,
    pub(crate) authorization_response_iss_parameter_supported: Option<bool>,
    /// Not stored with a connection, since the list can be long.
    #[serde(skip_serializing)]
    scopes_supported: Option<Vec<String>>,
    code_challenge_methods_supported: Option<Vec<String>>,
}

/// An MCP server that requires OAuth.
#[derive(Debug)]
pub struct ProtectedResource {
    /// The value of the `resource` parameter, exactly as the server writes it.
    pub resource: String,
    /// The scopes that the server asks for.
    pub scopes: Vec<String>,
    /// Issues its tokens.
    pub server: AuthorizationServer,
}

#[derive(Deserialize)]
struct ResourceMetadata {
    resource: String,
    authorization_servers: Vec<String>,
    scopes_supported: Option<Vec<String>>,
}

impl ProtectedResource {
    /// Reads the metadata of the MCP server at `url`. `issuer` overrides its authorization server.
    pub async fn discover(
        http: &dyn Fetch,
        url: &str,
        issuer: Option<&str>,
    ) -> Result<Self, Error> {
        let parsed = parse(url)?;
        let challenge = challenge(http, url).await?;
        let (origin, path) = origin_and_path(&parsed);
        let root = format!("{origin}/.well-known/oauth-protected-resource");
        let mut urls = Vec::from_iter(challenge.resource_metadata);
        urls.extend([format!("{root}{path}"), root]);
        urls.dedup();
        let found: Option<ResourceMetadata> = first_document(http, &urls).await?;
        let has_metadata = found.is_some();
        // A server of MCP 2025-03-26 is its own authorization server.
        let metadata = found.unwrap_or_else(|| ResourceMetadata {
            resource: url.to_owned(),
            authorization_servers: vec![origin],
            scopes_supported: None,
        });
        // Otherwise a server could collect tokens that are valid at another.
        if !covers(&metadata.resource, &parsed) && issuer.is_none() {
            return Err(Error::Invalid(format!(
                "the server's metadata is for `{:.256}`, not for `{url}`",
                metadata.resource
            )));
        }
        let named = metadata.authorization_servers.first().map(String::as_str);
        let chosen = issuer.or(named).ok_or(Error::NoMetadata)?;
        let server = match AuthorizationServer::find(http, chosen).await? {
            None if !has_metadata && issuer.is_none() => return Err(Error::NoMetadata),
            found => found.ok_or_else(|| no_metadata(chosen))?,
        };
        server.check_tls(&parsed)?;
        Ok(Self {
            resource: if covers(&metadata.resource, &parsed) {
                metadata.resource
            } else {
                url.to_owned()
            },
            scopes: if challenge.scopes.is_empty() {
                metadata.scopes_supported.unwrap_or_default()
            } else {
                challenge.scopes
            },
            server,
        })
    }
}

/// Sends a request without a token. Some servers refuse only tool calls, so any response will do.
async fn challenge(http: &dyn Fetch, url: &str) -> Result<Challenge, Error> {
    let request = http::Request::post(url)
        .header(header::CONTENT_TYPE, JSON)
        .header(header::ACCEPT, "application/json, text/event-stream");
    let ping = json!({"jsonrpc": "2.0", "id": 0, "method": "ping"});
    let response = http.fetch(build(request, ping.to_string())?).await?;
    Ok(match response.status() {
        StatusCode::UNAUTHORIZED => Challenge::of(response.headers()),
        _ => Challenge::default(),
    })
}

impl AuthorizationServer {
    /// Reads the metadata of an OpenID provider.
    pub async fn of_provider(http: &dyn Fetch, issuer: &str) -> Result<Self, Error> {
        let base = issuer.trim_end_matches('/');
        let urls = [format!("{base}/.well-known/openid-configuration")];
        let found: Option<Self> = first_document(http, &urls).await?;
        let server = found
            .ok_or_else(|| no_metadata(issuer))?
            .issued_by(issuer)?;
        server.check_tls(&parse(issuer)?).map(|()| server)
    }

    async fn find(http: &dyn Fetch, issuer: &str) -> Result<Option<Self>, Error> {
        let parsed = parse(issuer)?;
        let (origin, path) = origin_and_path(&parsed);
        let mut urls = vec![
            format!("{origin}/.well-known/oauth-authorization-server{path}"),
            format!("{origin}/.well-known/openid-configuration{path}"),
            format!("{origin}{path}/.well-known/openid-configuration"),
        ];
        urls.dedup();
        let found: Option<Self> = first_document(http, &urls).await?;
        let checked = |server: Self| {
            if server.is_issuer(issuer) || server.is_own_origin() {
                Ok(server)
            } else {
                server.issued_by(issuer)
            }
        };
        found.map(checked).transpose()
    }

    /// If it is Entra's endpoint for all tenants, the issuer of one, with `TENANT_ID` in its URL.
    pub fn tenant_issuer(&self) -> Option<String> {
        let (before, after) = self.issuer.split_once("/{tenantid}/")?;
        Some(format!("{before}/TENANT_ID/{after}"))
    }

    /// Whether `issuer` is its identifier. Entra's metadata for all tenants has a placeholder in it.
    pub(crate) fn is_issuer(&self, issuer: &str) -> bool {
        let Some((before, after)) = self.issuer.split_once("/{tenantid}/") else {
            return self.issuer == issuer;
        };
        let path = issuer
            .strip_prefix(before)
            .and_then(|rest| rest.strip_prefix('/'));
        path.and_then(|path| path.split_once('/'))
            .is_some_and(|(_, rest)| rest == after)
    }

    /// Whether the issuer is the origin that gets all codes and tokens. Atlassian publishes such
    /// metadata under another name. A mix-up attack (RFC 9700 §4.4) needs an endpoint elsewhere.
    fn is_own_origin(&self) -> bool {
        let issuer = self.issuer.trim_end_matches('/');
        let mut receivers = [&self.token_endpoint]
            .into_iter()
            .chain(&self.revocation_endpoint);
        receivers.all(|url| origin_and_path(url).0 == issuer)
    }

    /// Google and the Python SDK differ from their own metadata by a final slash.
    fn issued_by(self, issuer: &str) -> Result<Self, Error> {
        if self.issuer.trim_end_matches('/') == issuer.trim_end_matches('/') {
            return Ok(self);
        }
        Err(Error::Invalid(format!(
            "the metadata of `{issuer:.256}` names another issuer, `{:.256}`",
            self.issuer
        )))
    }

    /// Requires HTTPS, except on loopback or if the operator's own URL has no TLS. A browser opens
    /// one of the endpoints, so no other scheme passes.
    fn check_tls(&self, configured: &Url) -> Result<(), Error> {
        let is_allowed = |url: &&Url| match url.scheme() {
            "http" => configured.scheme() == "http" || is_loopback(url),
            scheme => scheme == "https",
        };
        match self.endpoints().find(|url| !is_allowed(url)) {
            Some(url) => Err(Error::Invalid(format!(
                "the endpoint `{:.256}` is not an https URL",
                url.as_str()
            ))),
            None => Ok(()),
        }
    }

    /// The endpoints that get codes, tokens or passwords.
    pub fn endpoints(&self) -> impl Iterator<Item = &Url> {
        [&self.authorization_endpoint, &self.token_endpoint]
            .into_iter()
            .chain(&self.registration_endpoint)
            .chain(&self.revocation_endpoint)
    }

    /// Whether the metadata lists this scope.
    pub fn has_scope(&self, scope: &str) -> bool {
        self.scopes_supported
            .iter()
            .flatten()
            .any(|listed| listed == scope)
    }

    /// Whether the metadata lists PKCE with SHA-256.
    pub fn has_pkce(&self) -> bool {
        let mut methods = self.code_challenge_methods_supported.iter().flatten();
        methods.any(|method| method == "S256")
    }

    /// Whether clients may authenticate by this method. Source of the default: RFC 8414 §2.
    pub(crate) fn has_auth_method(&self, method: &str) -> bool {
        match &self.token_endpoint_auth_methods_supported {
            Some(methods) => methods.iter().any(|listed| listed == method),
            None => method == "client_secret_basic",
        }
    }
}

fn no_metadata(issuer: &str) -> Error {
    Error::Invalid(format!("the issuer `{issuer:.256}` publishes no metadata"))
}

fn parse(url: &str) -> Result<Url, Error> {
    let parsed = Url::parse(url).ok();
    let parsed = parsed.filter(|url| matches!(url.scheme(), "http" | "https"));
    parsed.ok_or_else(|| Error::Invalid(format!("`{url:.256}` is not an http or https URL")))
}

fn origin_and_path(url: &Url) -> (String, &str) {
    let origin = url.origin().ascii_serialization();
    (origin, url.path().trim_end_matches('/'))
}

pub(crate) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    }
}

/// Whether `resource` is the server's URL, or a parent of it.
fn covers(resource: &str, server: &Url) -> bool {
    parse(resource).is_ok_and(|resource| {
        let below = server.path().strip_prefix(origin_and_path(&resource).1);
        resource.origin() == server.origin()
            && below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
    })
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use futures_util::future::BoxFuture;
    use oauth2::{HttpRequest, HttpResponse};
    use serde_json::Value;

    use super::*;

    /// Documents by URL. Every other URL is a web page.
    struct Web(Value);

    impl Fetch for Web {
        fn fetch(&self, request: HttpRequest) -> BoxFuture<'_, Result<HttpResponse, Error>> {
            let body = self.0.get(request.uri().to_string());
            let body = body.map_or_else(|| "<html>".to_owned(), Value::to_string);
            Box::pin(async { Ok(HttpResponse::new(body.into())) })
        }
    }

    const RESOURCE: &str = "https://a.example/.well-known/oauth-protected-resource";
    const ISSUER: &str = "https://id.example/t/.well-known/openid-configuration";

    fn discover(web: Value) -> Result<ProtectedResource, Error> {
        let web = Web(web);
        let discovery = ProtectedResource::discover(&web, "https://a.example/v1/mcp", None);
        discovery.now_or_never().unwrap()
    }

    fn web() -> Value {
        json!({
            RESOURCE: {"resource": "https://a.example", "authorization_servers": ["https://id.example/t/"], "scopes_supported": null},
            ISSUER: {"issuer": "https://id.example/t", "authorization_endpoint": "https://id.example/a", "token_endpoint": "https://id.example/b"},
        })
    }

    #[test]
    fn the_last_well_known_paths_are_tried_and_the_resource_stays_as_written() {
        let found = discover(web()).unwrap();
        assert_eq!(found.resource, "https://a.example");
        assert_eq!(found.server.issuer, "https://id.example/t");
    }

    #[test]
    fn a_server_without_resource_metadata_may_be_its_own_issuer() {
        assert_eq!(discover(json!({})).unwrap_err(), Error::NoMetadata);
        let mut own = web()[ISSUER].take();
        own["issuer"] = "https://a.example".into();
        let web = json!({"https://a.example/.well-known/oauth-authorization-server": own});
        assert_eq!(discover(web).unwrap().resource, "https://a.example/v1/mcp");
    }

    #[test]
    fn metadata_that_would_misdirect_a_token_or_a_browser_is_refused() {
        for (document, field, value, expected) in [
            (RESOURCE, "resource", "https://b.example/v1/mcp", "not for"),
            (RESOURCE, "resource", "https://a.example/v", "not for"),
            (RESOURCE, "resource", "https://a.example:8443", "not for"),
            (ISSUER, "issuer", "https://id.example/u", "another issuer"),
            (ISSUER, "issuer", "https://b.example", "another issuer"),
            (
                ISSUER,
                "issuer",
                "https://b.example/{tenantid}/",
                "another issuer",
            ),
            (ISSUER, "token_endpoint", "http://id.example/b", "https URL"),
            (
                ISSUER,
                "authorization_endpoint",
                "javascript:1",
                "https URL",
            ),
        ] {
            let mut web = web();
            web[document][field] = value.into();
            let error = discover(web).unwrap_err().to_string();
            assert!(error.contains(expected), "{value}: {error}");
        }
    }
}
