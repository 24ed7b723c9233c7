//! Logs in to the first writable host, trying its addresses and TLS in libpq's order.

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::fault::Fault;
use super::settings::{Mode, Server, Servers};

/// How long a dropped session may take to say goodbye, before its socket is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const WRONG_PASSWORD: &str = "28P01";

/// An open connection. Dropping it closes the socket, also if a statement is unanswered.
pub(super) struct Session {
    pub client: Client,
    _open: oneshot::Sender<()>,
}

impl Servers {
    /// Starts at the host with the index `first`. Also returns the index of the one that accepted.
    pub async fn log_in(self: Arc<Self>, first: usize) -> Result<(usize, Session), Fault> {
        let mut faults = Vec::new();
        let servers = self.list.iter().enumerate().cycle().skip(first);
        for (index, server) in self.balanced(servers.take(self.list.len())) {
            let addresses = self.addresses(server).await.unwrap_or_else(|error| {
                faults.push(Fault::new(format!(
                    "cannot resolve `{}`: {error}",
                    server.host
                )));
                Vec::new()
            });
            for address in addresses {
                let attempts: &[_] = match server.mode {
                    Mode::Disable => &[SslMode::Disable],
                    Mode::Allow => &[SslMode::Disable, SslMode::Prefer],
                    Mode::Prefer => &[SslMode::Prefer, SslMode::Disable],
                    _ => &[SslMode::Require],
                };
                for tls in attempts {
                    let attempt =
                        timeout(self.connect_timeout, self.attempt(server, address, *tls));
                    let fault = match attempt.await {
                        Ok(Ok(session)) => return Ok((index, session)),
                        Ok(Err(fault)) => fault,
                        Err(_) => Fault::new("the login timed out; see `connect_timeout`"),
                    };
                    let is_final =
                        !fault.is_refusal || fault.code.as_deref() == Some(WRONG_PASSWORD);
                    faults.push(fault);
                    if is_final {
                        break;
                    }
                }
            }
        }
        let mut messages: Vec<_> = faults.iter().map(|fault| &*fault.message).collect();
        messages.dedup();
        // Without a code the fault is transient, so statements wait while credentials rotate.
        Err(Fault {
            is_refusal: faults.iter().any(|fault| fault.is_refusal),
            ..Fault::new(messages.join("; "))
        })
    }

    fn balanced<T>(&self, items: impl Iterator<Item = T>) -> Vec<T> {
        let mut items: Vec<_> = items.collect();
        if self.conninfo.get("load_balance_hosts") == Some("random") {
            items.sort_by_cached_key(|_| super::random_id().ok());
        }
        items
    }

    /// A Unix socket has the one address `None`.
    async fn addresses(&self, server: &Server) -> io::Result<Vec<Option<IpAddr>>> {
        if server.is_socket() {
            return Ok(vec![None]);
        }
        let found = timeout(
            self.connect_timeout,
            tokio::net::lookup_host(server.target()),
        )
        .await??;
        Ok(self.balanced(found.map(|address| Some(address.ip()))))
    }

    async fn attempt(
        self: &Arc<Self>,
        server: &Server,
        address: Option<IpAddr>,
        tls: SslMode,
    ) -> Result<Session, Fault> {
        let mut config = self.config.clone();
        config.host(&server.host).port(server.port).ssl_mode(tls);
        let mode = if tls == SslMode::Disable {
            Mode::Disable
        } else {
            server.mode
        };
        let servers = Arc::clone(self);
        let server = server.clone();
        let read =
            tokio::task::spawn_blocking(move || (servers.tls(mode), servers.password(&server)));
        let (tls, password) = read.await.map_err(Fault::new)?;
        let tls = tls.map_err(|error| Fault {
            is_refusal: true,
            ..Fault::new(error)
        })?;
        if let Some(address) = address {
            config.hostaddr(address);
        }
        if let Ok(Some(password)) = &password {
            config.password(password);
        }
        let connected = config.connect(MakeRustlsConnect::new(tls)).await;
        let (client, mut socket) = connected.map_err(|error| {
            let mut fault = Fault::of(&error);
            fault.is_refusal = is_refusal(&error);
            // As in libpq, an unusable password file matters only if the server wants a password.
            fault
                .message
                .extend(password.err().map(|cause| format!("; {cause}")));
            fault
        })?;
        let (_open, dropped) = oneshot::channel();
        // The socket's error also fails the client's statements.
        tokio::spawn(async move {
            tokio::select! {
                _ = &mut socket => {}
                _ = dropped => drop(timeout(CLOSE_TIMEOUT, socket).await),
            }
        });
        Ok(Session { client, _open })
    }
}

/// Whether a login failed although the server is up.
fn is_refusal(error: &tokio_postgres::Error) -> bool {
    let cause = error
        .source()
        .and_then(|cause| cause.downcast_ref::<io::Error>());
    match (error.as_db_error(), cause) {
        // PgBouncer has one code for all errors, also for a server that is down.
        (Some(error), _) if error.code().code() == "08P01" => ["authentication", "SSL"]
            .iter()
            .any(|word| error.message().contains(word)),
        // The class of a server that starts or stops.
        (Some(error), _) => !error.code().code().starts_with("57"),
        // The kind of all errors of rustls.
        (None, Some(cause)) => cause.kind() == ErrorKind::InvalidData,
        (None, None) => !error.is_closed(),
    }
}
