//! Passes the requests below `/login/` to the control plane. Like the console's files, they are public.

use super::{Body, HttpHandler, gateways, refused};
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::Either;
use hyper::body::Incoming;
use kgents_codecs::{ingress, passthrough};

/// Serves single sign-on and OAuth redirects.
pub trait Routes: Send + Sync {
    /// Answers a request. The caller reaches the mesh at `base_url`.
    fn answer<'a>(
        &'a self,
        request: Request<&'a [u8]>,
        base_url: &'a str,
    ) -> BoxFuture<'a, Response<Body>>;

    /// Adds the scopes of single sign-on to those that MCP clients are told to request.
    fn add_scopes(&self, scopes: &mut Vec<String>);
}

pub(super) async fn answer(
    handler: &HttpHandler,
    routes: &dyn Routes,
    request: Request<Incoming>,
) -> Response<Body> {
    let mut request = request.map(Either::Left);
    if request.headers().contains_key(passthrough::GATEWAY) {
        request = match gateways::unwrap_passthrough(handler, request) {
            Ok(request) => request,
            Err(refusal) => return *refusal,
        };
    }
    let base_url = handler.base_url(&request).to_string();
    let (head, body) = request.into_parts();
    match handler
        .read(body, ingress::body_bytes(handler.body_max, false))
        .await
    {
        Ok(body) => {
            routes
                .answer(Request::from_parts(head, &body), &base_url)
                .await
        }
        Err(failure) => refused(&failure),
    }
}
