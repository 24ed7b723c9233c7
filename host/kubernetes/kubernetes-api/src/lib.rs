//! Access to the Kubernetes API, shared by the nucleus, the controller and the command line.
//!
//! Invariant: a request is never retried silently. Callers back off and report the cause.

mod error;
pub mod events;
mod forward;
pub mod injection;
pub mod kinds;
pub mod login;
pub mod readiness;

pub use error::Error;
pub use forward::forward;
pub use kube::Client;

use std::time::Duration;

use kube::config::KubeConfigOptions;

/// The pod of a nucleus on a volume. A cluster has one mesh, so the chart's names are fixed.
pub const NUCLEUS_POD: &str = "kgents-0";
/// The controller's Deployment, and its field manager and Lease.
pub const CONTROLLER: &str = "kgents-controller";
/// The nucleus's port for callers.
pub const MESH_PORT: u16 = 8420;
/// The nucleus's admin port.
pub const ADMIN_PORT: u16 = 8421;

/// After this long, the API server is considered unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For anything but a watch.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A client for a context of the kubeconfig; without one, for the current context or the
/// cluster that this process runs in. Does not connect.
///
/// # Errors
/// When there is no such configuration, or it cannot be used.
pub async fn connect(context: Option<&str>) -> Result<Client, Error> {
    let unusable = |error: &dyn std::error::Error| Error {
        reason: "Kubeconfig",
        message: format!(
            "cannot use the kubeconfig: {}",
            kgents_types::error_chain(error)
        ),
    };
    let mut config = match context {
        Some(context) => {
            let options = KubeConfigOptions {
                context: Some(context.to_owned()),
                ..KubeConfigOptions::default()
            };
            let config = kube::Config::from_kubeconfig(&options).await;
            config.map_err(|error| unusable(&error))?
        }
        None => kube::Config::infer().await.map_err(|e| unusable(&e))?,
    };
    config.default_retry = false;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    Client::try_from(config).map_err(|error| unusable(&error))
}

/// Runs a request within a timeout. `what` completes the sentence "cannot …".
///
/// # Errors
/// The API server's answer, or the timeout.
pub async fn request<T>(
    what: &str,
    request: impl Future<Output = kube::Result<T>>,
) -> Result<T, Error> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(result) => result.map_err(|error| Error::new(what, &error)),
        Err(_) => Err(Error {
            reason: Error::UNAVAILABLE,
            message: format!(
                "cannot {what}: the API server did not answer within {} s",
                REQUEST_TIMEOUT.as_secs()
            ),
        }),
    }
}

/// The issuer of the cluster's ServiceAccount tokens, and its JWKS.
///
/// # Errors
/// When the API server does not give them.
pub async fn token_issuer(client: &Client) -> Result<(String, String), Error> {
    #[derive(serde::Deserialize)]
    struct Discovery {
        issuer: String,
    }
    let get = |path: &'static str| {
        let mut request = http::Request::new(Vec::new());
        *request.uri_mut() = http::Uri::from_static(path);
        request
    };
    let what = "read the keys of ServiceAccount tokens";
    let discovery = client.request::<Discovery>(get("/.well-known/openid-configuration"));
    let issuer = request(what, discovery).await?.issuer;
    let keys = request(what, client.request_text(get("/openid/v1/jwks"))).await?;
    Ok((issuer, keys))
}
