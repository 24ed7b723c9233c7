//! Binds the listeners.

use crate::Failure;
use kgents_config::MeshFile;
use std::net::SocketAddr;
use tokio::net::TcpListener;

/// The sockets of a mesh.
pub(crate) struct Listeners {
    pub listen: TcpListener,
    pub admin: TcpListener,
    pub federation: Option<TcpListener>,
}

/// The bound addresses of [`Listeners`].
#[derive(Clone, Copy)]
pub(crate) struct Addresses {
    pub listen: SocketAddr,
    pub admin: SocketAddr,
    pub federation: Option<SocketAddr>,
}

impl Listeners {
    pub async fn bind(mesh: &MeshFile) -> Result<Self, Failure> {
        Ok(Self {
            listen: bind(mesh.listen.get(), "listen").await?,
            admin: bind(mesh.admin.get(), "admin").await?,
            federation: match &mesh.federation {
                Some(federation) => Some(bind(federation.listen.get(), "federation.listen").await?),
                None => None,
            },
        })
    }

    pub fn addresses(&self) -> std::io::Result<Addresses> {
        Ok(Addresses {
            listen: self.listen.local_addr()?,
            admin: self.admin.local_addr()?,
            federation: self
                .federation
                .as_ref()
                .map(TcpListener::local_addr)
                .transpose()?,
        })
    }
}

/// Binds the listener that the flag `--{setting}`, or that key of mesh.yaml, configures.
pub async fn bind(address: SocketAddr, setting: &str) -> Result<TcpListener, Failure> {
    if (1..1024).contains(&address.port()) {
        raise_bind_capability();
    }
    TcpListener::bind(address).await.map_err(|error| {
        let message = format!("`{setting}`: cannot listen on {address}: {error}");
        let other = match setting.contains('.') {
            true => "set another address in mesh.yaml".to_owned(),
            false => format!("use another address: --{setting} 127.0.0.1:0"),
        };
        Failure::new("ADDRESS", message).hint(match error.kind() {
            std::io::ErrorKind::AddrInUse => {
                format!("stop the program that uses the port, such as another mesh, or {other}")
            }
            _ => other,
        })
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
