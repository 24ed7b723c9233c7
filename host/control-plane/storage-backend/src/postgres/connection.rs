//! Runs statements, and repeats them on a new connection while the database fails over.
//!
//! Every statement stands alone, without a prepared statement, session state or a transaction that
//! waits for the client. So it works through PgBouncer, and a paused replica holds no lock.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Row, SimpleQueryMessage};

use super::fault::Fault;
use super::login::Session;
use super::outage::{OUTAGE_MAX, Outage};
use super::settings::{Server, Servers};
use crate::Error;

/// After this, a statement is repeated on a new connection, once the server no longer runs it. It is
/// never cancelled, because a cancelled commit reports success without waiting for the standby.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between logins to a server that refuses them or is stalled.
const LOGIN_DELAY: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(100);
const DISK_FULL: &str = "53100";
/// The beginnings of this user's statements that the server has run for a while, and what they wait
/// for. A process id would not find them through PgBouncer. A role that was set cannot see them.
const STALLED: &str = "set local role none; select query, wait_event from pg_stat_activity \
    where usename = session_user and datname = current_database() and state = 'active' \
    and wait_event_type is distinct from 'Client' and query_start < now() - interval '1 second'";

pub(super) type Parameters<'a> = [(&'a (dyn ToSql + Sync), Type)];

/// One connection, which is opened when it is needed.
#[derive(Default)]
pub(super) struct Connection(tokio::sync::Mutex<Slot>);

#[derive(Default)]
struct Slot {
    session: Option<Arc<Session>>,
    /// The statements that earlier sessions gave up. The server may still run them.
    abandoned: Vec<String>,
    /// Why the last session could not be opened, and the time for the next attempt.
    failure: Option<(Fault, Instant)>,
}

/// The hosts of a database.
pub(super) struct Hosts {
    pub servers: Arc<Servers>,
    pub place: String,
    runtime: Handle,
    /// The index of the host that last was the primary.
    primary: AtomicUsize,
    outage: Mutex<Option<Outage>>,
}

impl Hosts {
    pub fn new(servers: Servers, runtime: Handle) -> Result<Self, Error> {
        servers.check()?;
        Ok(Self {
            place: servers.place.clone(),
            servers: Arc::new(servers),
            runtime,
            primary: AtomicUsize::new(0),
            outage: Mutex::default(),
        })
    }

    /// The first host and port that is reached over TCP.
    pub fn first_address(&self) -> Option<(String, u16)> {
        let mut servers = self.servers.list.iter();
        servers
            .find(|server| !server.is_socket())
            .map(Server::target)
    }

    pub fn problem(&self) -> Option<&'static str> {
        self.outage.lock().as_ref()?.problem()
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
                    let since = self.outage.lock().as_ref().map(|outage| outage.since);
                    if since.unwrap_or(started).min(started).elapsed() >= OUTAGE_MAX {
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
        self.run(connection, sql, async |session| {
            session.client.query_typed(sql, parameters).await
        })
        .await
    }

    /// Runs several statements once, in one transaction.
    pub async fn script(&self, connection: &Connection, sql: &str) -> Result<(), Fault> {
        self.run(connection, sql, async |session| {
            session.client.batch_execute(sql).await
        })
        .await
    }

    async fn run<T>(
        &self,
        connection: &Connection,
        sql: &str,
        work: impl AsyncFnOnce(Arc<Session>) -> Result<T, tokio_postgres::Error>,
    ) -> Result<T, Fault> {
        let started = Instant::now();
        let session = self.session(connection).await;
        let session = session.inspect_err(|fault| self.note(sql, started, Some(fault)))?;
        let result = answer(work(Arc::clone(&session))).await;
        self.note(sql, started, result.as_ref().err());
        if result.as_ref().is_err_and(Fault::is_transient) {
            let mut slot = connection.0.lock().await;
            slot.session.take_if(|open| Arc::ptr_eq(open, &session));
            slot.abandoned.push(sql.to_owned());
        }
        result
    }

    /// Starts, continues or ends an outage.
    fn note(&self, sql: &str, started: Instant, fault: Option<&Fault>) {
        let mut outage = self.outage.lock();
        let database = &self.place;
        if let Some(fault) = fault.filter(|fault| fault.is_transient() || fault.is_refusal) {
            let outage = outage.get_or_insert_with(|| Outage::new(started));
            if outage.note(sql, fault, Instant::now()) {
                tracing::warn!(
                    database,
                    reason = fault.message,
                    "the database is unavailable"
                );
            }
        } else if outage
            .take_if(|outage| outage.is_ended_by(sql, Instant::now()))
            .is_some()
        {
            tracing::info!(database, "the database is available again");
        }
    }

    /// Opens `connection` unless it is open. A failure starts no outage, since no statement waits.
    pub async fn open(&self, connection: &Connection) -> Result<(), Fault> {
        self.session(connection).await.map(drop)
    }

    /// Concurrent statements share one login, and its failure.
    async fn session(&self, connection: &Connection) -> Result<Arc<Session>, Fault> {
        let mut slot = connection.0.lock().await;
        match (&slot.session, &slot.failure) {
            (Some(session), _) if !session.client.is_closed() => return Ok(Arc::clone(session)),
            (_, Some((fault, retry))) if Instant::now() < *retry => return Err(fault.clone()),
            _ => {}
        }
        let (fault, delay) = match self.log_in().await {
            Ok(session) => match require_ended(&session, &slot.abandoned).await {
                Ok(()) => {
                    *slot = Slot::default();
                    return Ok(Arc::clone(slot.session.insert(Arc::new(session))));
                }
                Err(fault) => (fault, LOGIN_DELAY),
            },
            Err(fault) if fault.is_refusal => (fault, LOGIN_DELAY),
            Err(fault) => (fault, RETRY_DELAY),
        };
        slot.failure = Some((fault.clone(), Instant::now() + delay));
        Err(fault)
    }

    /// Connects on the database's runtime, so that a busy caller's runtime cannot delay the lease.
    async fn log_in(&self) -> Result<Session, Fault> {
        let login = Arc::clone(&self.servers).log_in(self.primary.load(Ordering::Relaxed));
        let (index, session) = self.runtime.spawn(login).await.map_err(Fault::new)??;
        self.primary.store(index, Ordering::Relaxed);
        Ok(session)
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

async fn answer<T>(
    statement: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, Fault> {
    match timeout(STATEMENT_TIMEOUT, statement).await {
        Ok(result) => result.map_err(|error| Fault::of(&error)),
        Err(_) => Err(Fault::new("timed out")),
    }
}

/// Fails while the server runs an abandoned statement. Closing its socket does not end a backend
/// that waits, so each repetition would block one more.
async fn require_ended(session: &Session, abandoned: &[String]) -> Result<(), Fault> {
    if abandoned.is_empty() {
        return Ok(());
    }
    let messages = match answer(session.client.simple_query(STALLED)).await {
        Err(fault) if !fault.is_transient() => {
            tracing::warn!(
                reason = fault.message,
                "cannot read `pg_stat_activity`, so stalled connections can pile up"
            );
            return Ok(());
        }
        result => result?,
    };
    for message in messages {
        if let SimpleQueryMessage::Row(row) = message
            && let (Ok(Some(running)), Ok(event)) = (row.try_get(0), row.try_get(1))
            && abandoned.iter().any(|sql| sql.starts_with(running))
        {
            return Err(Fault::new(match event {
                Some("SyncRep") => "a commit waits for the synchronous standby",
                _ => "an earlier statement still runs or waits for a lock",
            }));
        }
    }
    Ok(())
}
