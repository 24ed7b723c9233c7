//! The shared route cache on a Redis or Valkey server. Reads time out within milliseconds. A
//! background thread connects (which may need DNS) and writes. A circuit breaker skips an
//! unresponsive server for a few seconds.

use super::shared::{PREFIX, Shared, SharedCounts, SharedError, VALUE_BYTES_MAX};
use kgents_ports::resilience::CircuitBreaker;
use parking_lot::Mutex;
use redis::{Client, Connection, FromRedisValue, IntoConnectionInfo, RedisError, cmd};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// Timeout for connecting, and for each response of the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(50);
/// Timeout for a response. Routing without the cache takes only a few milliseconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(20);
/// Timeout for each command that clears the cache. It is long because no request waits for it.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the circuit breaker stays open after a failure.
const COOLDOWN: Duration = Duration::from_secs(5);
/// Expiry of an entry on the server.
const TTL: Duration = Duration::from_secs(24 * 60 * 60);
/// Capacity of the write queue. An entry takes a few kilobytes.
const WAITING_MAX: usize = 1_024;
/// Maximum number of idle connections in the pool.
const IDLE_MAX: usize = 8;

/// `redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]`, or `rediss://` over TLS. Shown
/// without user and password.
#[derive(Clone, PartialEq, Eq)]
pub struct RedisUrl(String);

impl RedisUrl {
    /// The address with its password. Not to be logged.
    pub fn secret(&self) -> &str {
        &self.0
    }
}

/// A text is not a Redis URL. The message never shows it, since it may contain a password.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("is not a valid Redis URL; write `redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]`")]
pub struct InvalidUrl;

impl FromStr for RedisUrl {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, InvalidUrl> {
        let has_scheme = text.starts_with("redis://") || text.starts_with("rediss://");
        if !has_scheme {
            return Err(InvalidUrl);
        }
        let info = text.into_connection_info();
        // Reject what the client would ignore, so that it cannot connect to an unintended server.
        if info.is_err() || text.contains(['#', '?']) || text.chars().any(char::is_whitespace) {
            return Err(InvalidUrl);
        }
        Ok(Self(text.to_owned()))
    }
}

impl std::fmt::Display for RedisUrl {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (scheme, rest) = self.0.split_once("://").unwrap_or(("redis", ""));
        let place = rest.rsplit_once('@').map_or(rest, |(_, place)| place);
        write!(formatter, "{scheme}://{place}")
    }
}

impl std::fmt::Debug for RedisUrl {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "RedisUrl({self})")
    }
}

/// The Redis client cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The URL is invalid. It is omitted, since it may contain a password.
    #[error("invalid Redis URL")]
    Address,
    /// The writer thread cannot be spawned.
    #[error("cannot start the Redis writer thread")]
    Thread(#[source] std::io::Error),
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Address => "decisions-address",
            Self::Thread(_) => "decisions-thread",
        }
    }
}

/// A Redis-backed [`Shared`] store.
pub struct Redis {
    server: Arc<Server>,
    jobs: SyncSender<Job>,
}

/// Work for the background thread.
enum Job {
    /// Open a connection for the next reader.
    Connect,
    /// Store a value under a key.
    Write(String, Vec<u8>),
    /// Delete all decisions, and report the result.
    Clear(SyncSender<Result<(), SharedError>>),
}

struct Server {
    client: Client,
    idle: Mutex<Vec<Connection>>,
    /// Whether a [`Job::Connect`] is already queued.
    is_connecting: AtomicBool,
    breaker: Mutex<CircuitBreaker>,
    /// Whether a rejected command has been logged.
    has_refused: AtomicBool,
    failures: AtomicU64,
    dropped: AtomicU64,
}

impl Redis {
    /// Creates a client that connects in the background, so the server may start later.
    ///
    /// # Errors
    /// When the URL is invalid or the thread cannot be spawned.
    pub fn new(url: &RedisUrl) -> Result<Self, Error> {
        Self::with_cooldown(url, COOLDOWN)
    }

    /// As [`Redis::new`], with another circuit breaker cooldown.
    pub(super) fn with_cooldown(url: &RedisUrl, cooldown: Duration) -> Result<Self, Error> {
        let client = Client::open(url.secret()).map_err(|_| Error::Address)?;
        let server = Arc::new(Server {
            client,
            idle: Mutex::default(),
            is_connecting: AtomicBool::new(false),
            breaker: Mutex::new(CircuitBreaker::new(1, cooldown)),
            has_refused: AtomicBool::new(false),
            failures: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
        });
        let (jobs, waiting) = sync_channel(WAITING_MAX);
        let worker = Arc::clone(&server);
        std::thread::Builder::new()
            .name("kgents-decided".to_owned())
            .spawn(move || worker.work(&waiting))
            .map_err(Error::Thread)?;
        let redis = Self { server, jobs };
        redis.request_connection();
        Ok(redis)
    }

    /// Checks on a new connection that the server answers a read.
    ///
    /// # Errors
    /// If it does not, or is part of a cluster.
    pub fn check(&self) -> Result<(), SharedError> {
        let mut connection = self.server.connect().map_err(|error| classify(&error))?;
        // If `INFO` is not permitted, the first redirect reveals a cluster instead.
        let info = cmd("INFO").arg("cluster").query::<String>(&mut connection);
        if info.is_ok_and(|info| info.contains("cluster_enabled:1")) {
            return Err(SharedError::Cluster);
        }
        let mut get = cmd("GETRANGE");
        get.arg(format!("{PREFIX}check")).arg(0).arg(0);
        let result = get.query::<Vec<u8>>(&mut connection);
        result.map(drop).map_err(|error| classify(&error))
    }

    fn request_connection(&self) {
        let is_queued = self.server.is_connecting.swap(true, Ordering::AcqRel);
        if !is_queued && self.jobs.try_send(Job::Connect).is_err() {
            self.server.is_connecting.store(false, Ordering::Release);
        }
    }
}

impl Shared for Redis {
    fn get(&self, name: &str) -> Option<Vec<u8>> {
        if !self.server.is_available() {
            return None;
        }
        let idle = self.server.idle.lock().pop();
        let Some(connection) = idle else {
            self.request_connection();
            return None;
        };
        // Read one byte past the limit: that detects an oversized value without fetching it all.
        let mut get = cmd("GETRANGE");
        get.arg(name).arg(0).arg(VALUE_BYTES_MAX);
        let value: Vec<u8> = self.server.ask(connection, &get)?;
        (!value.is_empty()).then_some(value)
    }

    fn put(&self, name: String, value: Vec<u8>) {
        if self.jobs.try_send(Job::Write(name, value)).is_err() {
            self.server.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn clear(&self) -> Result<(), SharedError> {
        let (done, result) = sync_channel(1);
        // If the send fails, the job's sender is dropped and `recv` fails too.
        let _ = self.jobs.send(Job::Clear(done));
        result.recv().unwrap_or(Err(SharedError::WriterEnded))
    }

    fn counts(&self) -> SharedCounts {
        SharedCounts {
            failures: self.server.failures.load(Ordering::Relaxed),
            dropped: self.server.dropped.load(Ordering::Relaxed),
        }
    }
}

impl Server {
    /// Runs jobs until the queue's sender is dropped.
    fn work(&self, waiting: &Receiver<Job>) {
        while let Ok(job) = waiting.recv() {
            match job {
                Job::Connect => {
                    if let Some(connection) = self.connection() {
                        self.keep(connection);
                    }
                    self.is_connecting.store(false, Ordering::Release);
                }
                Job::Clear(done) => {
                    let _ = done.send(self.clear().map_err(|error| classify(&error)));
                }
                Job::Write(name, value) => {
                    let mut set = cmd("SET");
                    set.arg(name).arg(value).arg("EX").arg(TTL.as_secs());
                    // A separate statement releases the lock, which a failed connect takes too.
                    let idle = self.idle.lock().pop();
                    let connection = idle.or_else(|| self.connection());
                    let written =
                        connection.and_then(|connection| self.ask::<()>(connection, &set));
                    if written.is_none() {
                        self.dropped.fetch_add(1, Ordering::Relaxed);
                    }
                }
            }
        }
    }

    fn clear(&self) -> Result<(), RedisError> {
        let mut connection = self.client.get_connection_with_timeout(CLEAR_TIMEOUT)?;
        connection.set_read_timeout(Some(CLEAR_TIMEOUT))?;
        connection.set_write_timeout(Some(CLEAR_TIMEOUT))?;
        let mut cursor = 0;
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(format!("{PREFIX}*"));
            let (next, names): (u64, Vec<Vec<u8>>) =
                scan.arg("COUNT").arg(1000).query(&mut connection)?;
            if !names.is_empty() {
                cmd("DEL").arg(names).query::<()>(&mut connection)?;
            }
            if next == 0 {
                return Ok(());
            }
            cursor = next;
        }
    }

    fn is_available(&self) -> bool {
        self.breaker.lock().is_closed(Instant::now())
    }

    /// Opens a connection; `None` on failure or while the circuit breaker is open.
    fn connection(&self) -> Option<Connection> {
        if !self.is_available() {
            return None;
        }
        self.connect().map_err(|error| self.failed(&error)).ok()
    }

    /// Runs one command; `None` on any error. A failed connection is dropped, because its response
    /// may still arrive.
    fn ask<T: FromRedisValue>(
        &self,
        mut connection: Connection,
        command: &redis::Cmd,
    ) -> Option<T> {
        if !self.is_available() {
            return None;
        }
        match command.query(&mut connection) {
            Ok(answer) => {
                self.succeeded();
                self.keep(connection);
                Some(answer)
            }
            Err(error) => {
                match error.code() {
                    // The server is healthy; only this key or the user's access to it is wrong.
                    Some(code @ ("WRONGTYPE" | "NOPERM")) => {
                        self.refused(code);
                        self.keep(connection);
                    }
                    // For example after a failover, where a new connection may reach the new primary.
                    _ => self.failed(&error),
                }
                None
            }
        }
    }

    fn refused(&self, code: &str) {
        self.failures.fetch_add(1, Ordering::Relaxed);
        if !self.has_refused.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                code,
                "Redis rejected a command; further rejections are not logged"
            );
        }
    }

    fn keep(&self, connection: Connection) {
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_MAX {
            idle.push(connection);
        }
    }

    fn connect(&self) -> Result<Connection, RedisError> {
        let connection = self.client.get_connection_with_timeout(CONNECT_TIMEOUT)?;
        connection.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        connection.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
        Ok(connection)
    }

    /// A call that was in flight when another one failed does not close the breaker.
    fn succeeded(&self) {
        let mut breaker = self.breaker.lock();
        if breaker.is_closed(Instant::now()) && breaker.succeeded() {
            tracing::info!("Redis is available again; resuming the shared route cache");
        }
    }

    fn failed(&self, error: &RedisError) {
        self.failures.fetch_add(1, Ordering::Relaxed);
        // The idle connections go to the same server.
        self.idle.lock().clear();
        let has_opened = self.breaker.lock().failed(Instant::now());
        if has_opened {
            let kind = classify(error).to_string();
            tracing::warn!(kind, "Redis is unavailable; pausing the shared route cache");
        }
    }
}

fn classify(error: &RedisError) -> SharedError {
    if error.is_timeout() {
        SharedError::TimedOut
    } else if error.is_io_error() {
        SharedError::Connection
    } else if matches!(error.code(), Some("MOVED" | "ASK" | "CLUSTERDOWN")) {
        SharedError::Cluster
    } else {
        SharedError::Rejected
    }
}

#[cfg(test)]
#[path = "redis_tests.rs"]
mod tests;
