//! Binds the listeners.

use crate::{Failure, SuiteAddresses};
use kgents_config::MeshFile;
use std::net::SocketAddr;
use tokio::net::TcpListener;

/// The sockets of a mesh.
pub(crate) struct Listeners {
    pub listen: TcpListener,
    pub admin: TcpListener,
    pub federation: Option<TcpListener>,
    suite: Option<SuiteAddresses>,
}

/// The bound addresses of [`Listeners`].
#[derive(Clone, Copy)]
pub(crate) struct Addresses {
    pub listen: SocketAddr,
    /// Where callers connect: the suite's gateway, or else `listen`.
    pub public: SocketAddr,
    pub admin: SocketAddr,
    pub federation: Option<SocketAddr>,
}

impl Listeners {
    pub async fn bind(mesh: &MeshFile, suite: Option<SuiteAddresses>) -> Result<Self, Failure> {
        Ok(Self {
            suite,
            listen: match suite {
                Some(suite) => bind(suite.nucleus, "nucleus-listen").await?,
                None => bind(mesh.listen.get(), "listen").await?,
            },
            admin: bind(mesh.admin.get(), "admin").await?,
            federation: match &mesh.federation {
                Some(federation) => Some(bind(federation.listen.get(), "federation.listen").await?),
                None => None,
            },
        })
    }

    pub fn addresses(&self) -> std::io::Result<Addresses> {
        let listen = self.listen.local_addr()?;
        Ok(Addresses {
            listen,
            public: self.suite.map_or(listen, |suite| suite.gateway),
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
    let bound = TcpListener::bind(address).await;
    bound.map_err(|error| cannot_listen(address, setting, &error))
}

/// Describes why the address of the flag `--{setting}` cannot be bound.
pub fn cannot_listen(address: SocketAddr, setting: &str, error: &std::io::Error) -> Failure {
    let message = format!("`{setting}`: cannot listen on {address}: {error}");
    let other = if setting.contains('.') {
        "set another address in mesh.yaml".to_owned()
    } else {
        format!("use another address: --{setting} 127.0.0.1:0")
    };
    Failure::new("ADDRESS", message).hint(match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            format!("stop the program that uses the port, such as another mesh, or {other}")
        }
        _ => other,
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
