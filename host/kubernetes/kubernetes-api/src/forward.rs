//! Forwards a loopback port to the nucleus's pod through the API server, like `kubectl
//! port-forward`.

use std::net::{Ipv4Addr, SocketAddr};

use k8s_openapi::api::core::v1::Pod;
use kube::api::Portforwarder;
use kube::{Api, Client};
use tokio::net::{TcpListener, TcpStream};

use crate::{Error, NUCLEUS_POD, request};

/// Returns a loopback address that leads to `port` of the nucleus for as long as the runtime runs.
///
/// # Errors
/// When the pod is not running, or the user may not forward its ports.
pub async fn forward(client: &Client, namespace: &str, port: u16) -> Result<SocketAddr, Error> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    // Opened now, so that a refusal is reported with its cause.
    let mut first = Some(open(&pods, port).await.map_err(|error| {
        Error {
            message: error
                .message
                .replace(NUCLEUS_POD, &format!("{namespace}/{NUCLEUS_POD}")),
            ..error
        }
    })?);
    let unusable = |error: std::io::Error| Error {
        reason: "Listen",
        message: format!("cannot listen on loopback: {error}"),
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
    let listener = listener.map_err(unusable)?;
    let address = listener.local_addr().map_err(unusable)?;
    tokio::spawn(async move {
        while let Ok((local, _)) = listener.accept().await {
            tokio::spawn(relay(local, first.take(), pods.clone(), port));
        }
    });
    Ok(address)
}

async fn open(pods: &Api<Pod>, port: u16) -> Result<Portforwarder, Error> {
    let what = format!("forward a port of pod {NUCLEUS_POD}");
    let opened = request(&what, pods.portforward(NUCLEUS_POD, &[port])).await;
    match opened {
        Err(error) if error.message.contains("403") => Err(Error {
            reason: Error::FORBIDDEN,
            ..error
        }),
        other => other,
    }
}

/// A failure closes the local connection, which its client reports.
async fn relay(mut local: TcpStream, opened: Option<Portforwarder>, pods: Api<Pod>, port: u16) {
    let forwarder = match opened {
        Some(forwarder) => Ok(forwarder),
        None => open(&pods, port).await,
    };
    let Ok(mut forwarder) = forwarder else {
        return;
    };
    if let Some(mut remote) = forwarder.take_stream(port) {
        let _ = local.set_nodelay(true);
        let _ = tokio::io::copy_bidirectional(&mut local, &mut remote).await;
    }
    forwarder.abort();
}
