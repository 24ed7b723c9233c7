//! Runs statements, and repeats them on a new connection while the database fails over.
//!
//! Every statement stands alone, without a prepared statement, session state or a transaction that
//! waits for the client. So it works through PgBouncer, and a paused replica holds no lock.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kgents_http_client::Roots;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::config::SslMode;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, Row};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::describe;
use super::settings::Servers;
use crate::Error;

/// The time for one host to accept a login.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// After this, a statement is repeated on a new connection. It is never cancelled, because a
/// cancelled commit reports success without waiting for the standby.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an outage is waited for. After that, each statement fails at its first error.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The SQLSTATE classes and codes of a server that is starting, stopping, read-only or busy.
const TRANSIENT: [&str; 6] = ["08", "25006", "40", "53300", "55P03", "57"];
const DISK_FULL: &str = "53100";

pub(super) type Parameters<'a> = [(&'a (dyn ToSql + Sync), Type)];

/// Why a statement failed.
#[derive(Debug)]
pub(super) struct Fault {
    /// The server's SQLSTATE, if it answered.
    pub code: Option<String>,
    message: String,
}

impl Fault {
    fn of(error: &tokio_postgres::Error) -> Self {
        Self {
            code: error.code().map(|code| code.code().to_owned()),
            message: describe(error),
        }
    }

    fn timed_out() -> Self {
        Self {
            code: None,
            message: "timed out".to_owned(),
        }
    }

    fn is_transient(&self) -> bool {
        self.code
            .as_ref()
            .is_none_or(|code| TRANSIENT.iter().any(|class| code.starts_with(class)))
    }
}

/// One connection, which is opened when it is needed.
#[derive(Default)]
pub(super) struct Connection(tokio::sync::Mutex<Option<Arc<Client>>>);

/// The hosts of a database.
pub(super) struct Hosts {
    configs: Vec<Config>,
    tls: MakeRustlsConnect,
    pub place: String,
    runtime: Handle,
    /// The index of the host that last was the primary.
    primary: AtomicUsize,
    /// The start of the current outage.
    failing_since: Mutex<Option<Instant>>,
}

impl Hosts {
    pub fn new(servers: Servers, runtime: Handle) -> Result<Self, Error> {
        let Servers {
            mut configs,
            roots,
            place,
        } = servers;
        let uses_tls = configs
            .iter()
            .any(|config| config.get_ssl_mode() != SslMode::Disable);
        let tls = match roots {
            Some(path) => std::fs::read(&path)
                .and_then(|pem| kgents_http_client::client_config(Roots::Pem(&pem)))
                .map_err(|error| Error::File {
                    path,
                    why: error.to_string(),
                })?,
            None if uses_tls => kgents_http_client::client_config(Roots::System)?,
            None => kgents_http_client::client_config(Roots::Empty)?,
        };
        if let Ok(password) = std::env::var("PGPASSWORD") {
            for config in configs
                .iter_mut()
                .filter(|config| config.get_password().is_none())
            {
                config.password(&password);
            }
        }
        Ok(Self {
            configs,
            tls: MakeRustlsConnect::new(tls),
            place,
            runtime,
            primary: AtomicUsize::new(0),
            failing_since: Mutex::default(),
        })
    }

    /// The first host and port that is reached over TCP.
    pub fn first_address(&self) -> Option<(String, u16)> {
        self.configs
            .iter()
            .find_map(|config| match config.get_hosts().first()? {
                tokio_postgres::config::Host::Tcp(host) => Some((
                    host.clone(),
                    config.get_ports().first().copied().unwrap_or(5432),
                )),
                tokio_postgres::config::Host::Unix(_) => None,
            })
    }

    /// Runs a statement, which must be safe to repeat, until it succeeds or the outage is too long.
    pub async fn query(
        &self,
        connection: &Connection,
        sql: &str,
        parameters: &Parameters<'_>,
    ) -> Result<Vec<Row>, Fault> {
        let started = Instant::now();
        loop {
            match self.query_once(connection, sql, parameters).await {
                Err(fault) if fault.is_transient() => {
                    let since = self.failing_since.lock().unwrap_or(started).min(started);
                    if since.elapsed() >= OUTAGE_MAX {
                        return Err(fault);
                    }
                }
                result => return result,
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Runs a statement once.
    pub async fn query_once(
        &self,
        connection: &Connection,
        sql: &str,
        parameters: &Parameters<'_>,
    ) -> Result<Vec<Row>, Fault> {
        self.run(connection, async |client| {
            client.query_typed(sql, parameters).await
        })
        .await
    }

    /// Runs several statements once, in one transaction.
    pub async fn script(&self, connection: &Connection, sql: &str) -> Result<(), Fault> {
        self.run(connection, async |client| client.batch_execute(sql).await)
            .await
    }

    async fn run<T>(
        &self,
        connection: &Connection,
        work: impl AsyncFnOnce(Arc<Client>) -> Result<T, tokio_postgres::Error>,
    ) -> Result<T, Fault> {
        let started = Instant::now();
        let result = match self.client(connection).await {
            Ok(client) => match timeout(STATEMENT_TIMEOUT, work(client)).await {
                Ok(result) => result.map_err(|error| Fault::of(&error)),
                Err(_) => Err(Fault::timed_out()),
            },
            Err(fault) => Err(fault),
        };
        match &result {
            Err(fault) if fault.is_transient() => {
                *connection.0.lock().await = None;
                let mut since = self.failing_since.lock();
                if since.is_none() {
                    *since = Some(started);
                    tracing::warn!(
                        database = self.place,
                        reason = fault.message,
                        "the database is unavailable"
                    );
                }
            }
            _ if self.failing_since.lock().take().is_some() => {
                tracing::info!(database = self.place, "the database is available again")
            }
            _ => {}
        }
        result
    }

    async fn client(&self, connection: &Connection) -> Result<Arc<Client>, Fault> {
        if let Some(client) = connection
            .0
            .lock()
            .await
            .clone()
            .filter(|client| !client.is_closed())
        {
            return Ok(client);
        }
        let mut faults = Vec::new();
        let hosts = self
            .configs
            .iter()
            .enumerate()
            .cycle()
            .skip(self.primary.load(Ordering::Relaxed));
        for (index, config) in hosts.take(self.configs.len()) {
            match self.connect(config).await {
                Ok(client) => {
                    self.primary.store(index, Ordering::Relaxed);
                    return Ok(Arc::clone(
                        connection.0.lock().await.insert(Arc::new(client)),
                    ));
                }
                Err(fault) => faults.push(fault),
            }
        }
        let message = faults
            .iter()
            .map(|fault| fault.message.as_str())
            .collect::<Vec<_>>()
            .join("; ");
        let code = faults
            .into_iter()
            .find(|fault| !fault.is_transient())
            .and_then(|fault| fault.code);
        Err(Fault { code, message })
    }

    /// Connects on the database's runtime, so that a busy caller's runtime cannot delay the lease.
    async fn connect(&self, config: &Config) -> Result<Client, Fault> {
        let (config, tls) = (config.clone(), self.tls.clone());
        let connecting = self.runtime.spawn(async move {
            let connected = timeout(CONNECT_TIMEOUT, config.connect(tls)).await;
            let (client, socket) = connected
                .map_err(|_| Fault::timed_out())?
                .map_err(|error| Fault::of(&error))?;
            // Its error also fails the client's statements.
            tokio::spawn(socket);
            Ok(client)
        });
        connecting.await.unwrap_or_else(|_| Err(Fault::timed_out()))
    }

    /// Converts a fault to an error that names the database.
    pub fn error(&self, fault: &Fault) -> io::Error {
        let kind = match fault.code.as_deref() {
            Some(DISK_FULL) => ErrorKind::StorageFull,
            _ if fault.is_transient() => ErrorKind::NotConnected,
            _ => ErrorKind::Other,
        };
        io::Error::new(
            kind,
            format!("cannot use the database {}: {}", self.place, fault.message),
        )
    }
}
