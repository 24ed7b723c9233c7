//! Serves the paths below `/login/`, which need no token and change no state of the mesh.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, header};
use kgents_codecs::passthrough::LOGIN_PREFIX;
use kgents_listener::http_handler::{Body, json, login, refused, text};
use kgents_types::validate::invalid;
use kgents_types::{Failure, FailureKind, is_label};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::connections::Connections;
use crate::single_sign_on::SingleSignOn;

/// Bounds the requests to the issuer that callers without a token can cause at once.
const REQUESTS_MAX: usize = 64;

/// The routes of single sign-on, OAuth redirects and client metadata documents.
pub struct LoginRoutes {
    sign_on: Option<SingleSignOn>,
    connections: Arc<Connections>,
    permits: Semaphore,
}

impl LoginRoutes {
    /// `sign_on` is `None` without `oauth.login`.
    pub fn new(sign_on: Option<SingleSignOn>, connections: Arc<Connections>) -> Self {
        Self {
            sign_on,
            connections,
            permits: Semaphore::new(REQUESTS_MAX),
        }
    }

    /// Keeps the issuer's metadata current, forever. Returns at once without single sign-on.
    pub async fn refresh_metadata_loop(&self) {
        if let Some(sign_on) = &self.sign_on {
            sign_on.refresh_metadata_loop().await;
        }
    }

    async fn serve(
        &self,
        request: Request<&[u8]>,
        base_url: &str,
    ) -> Result<Response<Body>, Failure> {
        let path = request.uri().path();
        let query = request.uri().query().unwrap_or_default();
        let below = path.strip_prefix(LOGIN_PREFIX).unwrap_or_default();
        let segments: Vec<&str> = below.split('/').collect();
        match (request.method().as_str(), segments.as_slice()) {
            // The console checks `state`. In the fragment, the code reaches no further log.
            ("GET", ["callback"]) => redirect(format!("../ui/#/logged-in?{query}")),
            ("GET", ["callback", server]) if is_label(server) => {
                redirect(format!("../../ui/#/connected/{server}?{query}"))
            }
            // For any name, so that it does not reveal which servers exist.
            ("GET", ["clients", server]) if is_label(server) => {
                Ok(json(&self.connections.metadata_document(server)?))
            }
            ("GET", ["settings"]) => {
                let settings = self.sign_on.as_ref().map(|sign_on| &sign_on.settings);
                Ok(json(&json!({
                    "url": base_url,
                    "issuer": settings.map(|settings| &settings.issuer),
                    "public_client_id": self.sign_on.as_ref().and_then(SingleSignOn::public_client_id),
                    "port": settings.and_then(|settings| settings.port),
                })))
            }
            ("POST", [step]) => Ok(json(&self.sign_on(step, request.body(), base_url).await?)),
            _ => Err(not_found()),
        }
    }

    async fn sign_on(&self, step: &str, body: &[u8], base_url: &str) -> Result<Value, Failure> {
        let sign_on = self.sign_on.as_ref().ok_or_else(|| {
            Failure::new(FailureKind::Refused, "this mesh has no single sign-on")
                .hint("the operator can set `oauth.login` in mesh.yaml")
        })?;
        let _permit = self.permits.try_acquire().map_err(|_| {
            Failure::new(FailureKind::RateLimited, "too many logins at once").hint("try again")
        })?;
        Ok(match step {
            "begin" => json!(sign_on.begin(base_url, parse(body)?).await?),
            "complete" => json!(sign_on.complete(base_url, parse(body)?).await?),
            "refresh" => json!(sign_on.refresh(base_url, parse(body)?).await?),
            "revoke" => json!({ "revoked": sign_on.revoke(base_url, parse(body)?).await? }),
            _ => return Err(not_found()),
        })
    }
}

impl login::Routes for LoginRoutes {
    fn answer<'a>(
        &'a self,
        request: Request<&'a [u8]>,
        base_url: &'a str,
    ) -> BoxFuture<'a, Response<Body>> {
        Box::pin(async move {
            let served = self.serve(request, base_url).await;
            let mut response = served.unwrap_or_else(|failure| refused(&failure));
            let no_store = HeaderValue::from_static("no-store");
            response
                .headers_mut()
                .insert(header::CACHE_CONTROL, no_store);
            response
        })
    }

    fn add_scopes(&self, scopes: &mut Vec<String>) {
        if let Some(sign_on) = &self.sign_on {
            sign_on.add_scopes(scopes);
        }
    }
}

fn redirect(location: String) -> Result<Response<Body>, Failure> {
    let location = HeaderValue::try_from(location).map_err(|_| not_found())?;
    let mut response = text(StatusCode::SEE_OTHER, "see the console\n");
    response.headers_mut().insert(header::LOCATION, location);
    Ok(response)
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(body).map_err(|error| {
        invalid(format!("invalid body: {:.200}", error.to_string())).hint("use `kgents login`")
    })
}

fn not_found() -> Failure {
    Failure::new(FailureKind::UnknownMethod, "no such path").hint("log in at /ui/")
}
