//! The list of running replicas. It is for the status only, and no election depends on it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::connection::Connection;
use super::pool::{Pool, column};

const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// Also deletes old rows. It skips locked ones, since two replicas could wait for each other.
const HEARTBEAT: &str = "with expired as (delete from kgents_replicas where address in ( \
      select address from kgents_replicas where address <> $1 and seen < now() - interval '1 minute' \
      for update skip locked)) \
    insert into kgents_replicas values ($1, $2, $3, now()) on conflict (address) \
    do update set holder = excluded.holder, version = excluded.version, seen = excluded.seen";
const LIST: &str = "select address, version, replica.holder is not distinct from mesh.holder \
    from kgents_replicas replica, kgents_mesh mesh \
    where seen > now() - interval '5 seconds' order by address";

/// A replica that has sent a heartbeat in the last five seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// Its address for callers, as `IP:PORT`.
    pub address: String,
    /// Its version of kgents.
    pub version: String,
    /// Whether it holds the lease.
    pub is_leader: bool,
}

/// Keeps this process in the list until it is dropped.
pub(super) struct Heartbeat(JoinHandle<()>);

impl Heartbeat {
    pub fn start(pool: &Arc<Pool>, address: SocketAddr, holder: &str) -> Self {
        let (shared, address, holder) = (Arc::clone(pool), address.to_string(), holder.to_owned());
        Self(pool.handle.spawn(async move {
            let (connection, version) = (Connection::default(), env!("CARGO_PKG_VERSION"));
            loop {
                let sent = shared
                    .hosts
                    .query_once(
                        &connection,
                        HEARTBEAT,
                        &[
                            (&address, Type::TEXT),
                            (&holder, Type::TEXT),
                            (&version, Type::TEXT),
                        ],
                    )
                    .await;
                // The connection logs an outage, and the status shows that the replica is missing.
                if let Err(fault) = sent {
                    tracing::debug!(error = %shared.hosts.error(&fault), "cannot send a heartbeat");
                }
                tokio::time::sleep(HEARTBEAT_EVERY).await;
            }
        }))
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) fn list(pool: &Pool) -> io::Result<Vec<Replica>> {
    let read = |row: &Row| -> io::Result<Replica> {
        Ok(Replica {
            address: column(row, 0)?,
            version: column(row, 1)?,
            is_leader: column(row, 2)?,
        })
    };
    pool.read(LIST, &[])?.iter().map(read).collect()
}
