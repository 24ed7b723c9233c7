//! Binds the listeners.

use crate::exit::{Exit, Failure};
use std::net::SocketAddr;
use tokio::net::TcpListener;

/// Binds the listener that the flag `--{which}`, or that key of mesh.yaml, configures.
///
/// # Errors
/// When the address cannot be used.
pub async fn bind(address: SocketAddr, which: &str) -> anyhow::Result<TcpListener> {
    if (1..1024).contains(&address.port()) {
        raise_bind_capability();
    }
    TcpListener::bind(address).await.map_err(|error| {
        let message = format!("`{which}`: cannot listen on {address}: {error}");
        Failure::new(Exit::Failed, "ADDRESS", message)
            .hint(match which.contains('.') {
                true => "free the port, or set another in mesh.yaml".to_owned(),
                false => format!("free the port, or use another: --{which} 127.0.0.1:0"),
            })
            .into()
    })
}

/// spin-operator has executors listen on port 80. The image's binary is permitted
/// `CAP_NET_BIND_SERVICE` but does not get it by itself, so that it also starts in pods that
/// drop all capabilities. Where this fails, binding reports it.
fn raise_bind_capability() {
    #[cfg(target_os = "linux")]
    if let Ok(mut sets) = rustix::thread::capabilities(None) {
        sets.effective |= sets.permitted & rustix::thread::CapabilitySet::NET_BIND_SERVICE;
        let _ = rustix::thread::set_capabilities(None, sets);
    }
}
