//! Tells a listener when to close all of its connections, or single ones.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::watch;

/// How long connections end with their next responses, before the idle ones are closed.
pub const CLOSING_TIME: Duration = Duration::from_secs(1);

/// The signals that end a listener's connections. Each finishes its requests first.
#[derive(Clone)]
pub struct Shutdown {
    /// Turns true when the listener stops.
    pub stop: watch::Receiver<bool>,
    /// Set on a leader.
    pub dismissed: Option<Dismissed>,
}

impl From<watch::Receiver<bool>> for Shutdown {
    fn from(stop: watch::Receiver<bool>) -> Self {
        Self {
            stop,
            dismissed: None,
        }
    }
}

/// The TLS connections that pass through a stopping replica, by their remote address. That replica
/// copies them as bytes, so only the leader can close one between two requests.
#[derive(Clone, Default)]
pub struct Dismissed(watch::Sender<HashSet<SocketAddr>>);

impl Dismissed {
    /// Has these connections closed.
    pub fn extend(&self, remotes: Vec<SocketAddr>) {
        self.0.send_if_modified(|all| {
            let before = all.len();
            all.extend(remotes.into_iter().map(canonical));
            all.len() > before
        });
    }

    pub(crate) fn contains(&self, remote: SocketAddr) -> bool {
        self.0.borrow().contains(&canonical(remote))
    }

    /// Forgets an earlier connection from this address.
    pub(crate) fn forget(&self, remote: SocketAddr) {
        self.0.send_if_modified(|all| {
            all.remove(&canonical(remote));
            false
        });
    }
}

impl Shutdown {
    /// Resolves when the listener stops.
    pub async fn stopped(&mut self) {
        // A dropped sender also means that.
        let _ = self.stop.wait_for(|stop| *stop).await;
    }

    /// Resolves when the connection from `remote` should close.
    pub(crate) async fn closing(mut self, remote: SocketAddr) {
        let Some(Dismissed(all)) = self.dismissed.take() else {
            return self.stopped().await;
        };
        let dismissed = Box::pin(async move {
            let _ = all
                .subscribe()
                .wait_for(|all| all.contains(&canonical(remote)))
                .await;
            tokio::time::sleep(CLOSING_TIME).await;
        });
        tokio::select! {
            () = self.stopped() => {}
            () = dismissed => {}
        }
    }

    /// Whether the connection from `remote` is to be closed.
    pub(crate) fn is_closing(&self, remote: SocketAddr) -> bool {
        *self.stop.borrow()
            || self
                .dismissed
                .as_ref()
                .is_some_and(|it| it.contains(remote))
    }
}

/// A dual-stack listener sees IPv4 clients as IPv6.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
