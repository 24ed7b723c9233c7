//! The connections of a process, behind blocking functions.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::sync::{Mutex, watch};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::cipher::Cipher;
use super::connection::{Connection, Hosts, Parameters};
use super::fault::Fault;
use super::settings::Settings;
use crate::Error;

/// A scan of the trail should not delay the reads of requests.
const READERS: usize = 4;
/// The SQLSTATEs of `kgents_admit`.
const NOT_LEADER: &str = "KG001";
const LOST_WRITES: &str = "KG002";

/// A sequence of writes, of which one is in flight at a time.
#[derive(Default)]
pub(super) struct Lane {
    connection: Connection,
    numbers: Mutex<Numbers>,
}

#[derive(Default)]
struct Numbers {
    sent: i64,
    acknowledged: i64,
}

pub(super) struct Pool {
    pub hosts: Hosts,
    pub cipher: Cipher,
    pub rows: Lane,
    pub trail: Lane,
    /// For the lease, which must not wait for other statements.
    pub lease: Connection,
    readers: [Connection; READERS],
    next_reader: AtomicUsize,
    /// The fencing token, once this process has been elected.
    pub holder: OnceLock<String>,
    /// Why this process no longer leads.
    pub deposed: watch::Sender<Option<&'static str>>,
    /// Its own runtime, since callers block, and some have none.
    _runtime: Background,
    pub handle: Handle,
}

impl Pool {
    pub fn new(settings: &Settings) -> Result<Self, Error> {
        let servers = settings.servers()?;
        let cipher = Cipher::read(&settings.key_file)?;
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("database")
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        let runtime = Background(Some(runtime));
        Ok(Self {
            hosts: Hosts::new(servers, handle.clone())?,
            cipher,
            rows: Lane::default(),
            trail: Lane::default(),
            lease: Connection::default(),
            readers: Default::default(),
            next_reader: AtomicUsize::new(0),
            holder: OnceLock::new(),
            deposed: watch::Sender::new(None),
            handle,
            _runtime: runtime,
        })
    }

    /// Waits for `work`. On a worker of the caller's runtime, that runtime's other tasks go on.
    pub fn block<T: Send>(
        &self,
        work: impl Future<Output = io::Result<T>> + Send,
    ) -> io::Result<T> {
        let wait = || self.handle.block_on(work);
        match Handle::try_current().map(|current| current.runtime_flavor()) {
            Err(_) => wait(),
            Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
            Ok(_) => std::thread::scope(|scope| scope.spawn(wait).join())
                .unwrap_or_else(|_| Err(io::Error::other("a database call was interrupted"))),
        }
    }

    /// Runs a statement that changes nothing.
    pub fn read(&self, sql: &str, parameters: &Parameters<'_>) -> io::Result<Vec<Row>> {
        // A command needs only one connection.
        let count = if self.holder.get().is_some() {
            READERS
        } else {
            1
        };
        let index = self.next_reader.fetch_add(1, Ordering::Relaxed) % count;
        let connection = self.readers.get(index).unwrap_or(&self.lease);
        self.block(async {
            // A leader goes on with the reader that it had as a standby while logins are refused.
            let [first, ..] = &self.readers;
            let connection = if index > 0 && self.hosts.open(connection).await.is_err() {
                first
            } else {
                connection
            };
            self.hosts
                .query(connection, sql, parameters)
                .await
                .map_err(|fault| self.hosts.error(&fault))
        })
    }

    /// Opens the connections without which a leader cannot start.
    pub async fn open_for_leader(&self) -> Result<(), Fault> {
        let [reader, ..] = &self.readers;
        for connection in [reader, &self.rows.connection, &self.trail.connection] {
            self.hosts.open(connection).await?;
        }
        Ok(())
    }

    /// Calls a function of the schema. Its first three parameters are those of `kgents_admit`.
    pub fn write(&self, lane: &Lane, sql: &str, own: &Parameters<'_>) -> io::Result<()> {
        self.block(async {
            let mut numbers = lane.numbers.lock().await;
            if let Some(why) = *self.deposed.borrow() {
                return Err(io::Error::other(why));
            }
            numbers.sent += 1;
            let holder = self.holder.get();
            let number = numbers.sent;
            let acknowledged = numbers.acknowledged;
            let fence: [(&(dyn tokio_postgres::types::ToSql + Sync), Type); 3] = [
                (&holder, Type::TEXT),
                (&number, Type::INT8),
                (&acknowledged, Type::INT8),
            ];
            let Err(fault) = self
                .hosts
                .query(&lane.connection, sql, &[&fence, own].concat())
                .await
            else {
                numbers.acknowledged = if holder.is_some() { number } else { 0 };
                return Ok(());
            };
            match fault.code.as_deref() {
                Some(NOT_LEADER) => self.depose(ANOTHER_LEADS),
                Some(LOST_WRITES) => {
                    self.note_lost_writes().await;
                    self.depose(HAS_LOST_WRITES);
                }
                _ => {}
            }
            Err(self.hosts.error(&fault))
        })
    }

    /// Has the leader, or the next one, record a gap in the trail.
    pub async fn note_lost_writes(&self) {
        tracing::error!(
            database = self.hosts.place,
            "{HAS_LOST_WRITES}; give it a synchronous standby"
        );
        let sql = "update kgents_mesh set has_lost_writes = true";
        if let Err(fault) = self.hosts.query(&self.lease, sql, &[]).await {
            tracing::error!(error = %self.hosts.error(&fault), "cannot note the loss in the database");
        }
    }

    /// Refuses all further writes of this process.
    pub fn depose(&self, why: &'static str) {
        self.deposed
            .send_modify(|reason| *reason = reason.or(Some(why)));
    }
}

pub(super) const ANOTHER_LEADS: &str = "another replica has become the leader";
pub(super) const HAS_LOST_WRITES: &str = "the database has lost writes that it acknowledged";

/// A runtime that does not block when it is dropped, which another runtime's worker does not allow.
struct Background(Option<Runtime>);

impl Drop for Background {
    fn drop(&mut self) {
        self.0
            .take()
            .into_iter()
            .for_each(Runtime::shutdown_background);
    }
}

/// Reads a column of a row.
pub(super) fn column<'a, T: tokio_postgres::types::FromSql<'a>>(
    row: &'a Row,
    index: usize,
) -> io::Result<T> {
    row.try_get(index).map_err(io::Error::other)
}
