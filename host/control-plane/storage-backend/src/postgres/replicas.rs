//! The list of running replicas. No election depends on it.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kgents_storage_api::{Table, Tables as _};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::Database;
use super::connection::Connection;
use super::pool::{Pool, column};
use super::rows::RowStore;

/// A [`FolderReport`] for each address. Each replica writes its own, and none is exported.
const FOLDERS: Table = Table("folders/1");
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
/// Ends the id of a replica that uses mutual TLS. A column could not say that: after a rollback, the
/// earlier release's heartbeat would take over the row of its address, and leave the column as it is.
pub(super) const HAS_TLS: &str = "+tls";

/// A replica that has sent a heartbeat in the last five seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// Its address for callers, as `IP:PORT`.
    pub address: String,
    /// Its version of kgents.
    pub version: String,
    /// Whether it holds the lease.
    pub is_leader: bool,
    /// The state of its mesh folder. Earlier releases report none.
    pub folder: Option<FolderReport>,
}

/// How a replica's mesh folder compares with the stored configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderReport {
    /// The id of the replica's data folder.
    pub replica: String,
    /// The digest of the mesh folder's files.
    pub digest: String,
    /// Completes the sentence "the mesh folder …", if the folder differs or is invalid.
    pub problem: Option<String>,
    /// Why the replica is not ready to lead, if it is a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lead_problem: Option<String>,
    /// The digest of each replaced decider that the replica runs, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deciders: BTreeMap<String, String>,
}

impl Database {
    /// Publishes the report of the replica at `address`. Returns whether the report is new.
    pub fn report_folder(&self, address: SocketAddr, report: &FolderReport) -> io::Result<bool> {
        let key = address.to_string();
        let json = serde_json::to_vec(report)?;
        let is_new = self.tables().get(FOLDERS, &key)?.as_ref() != Some(&json);
        if is_new {
            self.tables().commit(&[FOLDERS.put(key, json)])?;
        }
        Ok(is_new)
    }

    /// The addresses of the replicas that lack mutual TLS. One stays listed for a minute after its
    /// last heartbeat, so that an outage of the database drops none.
    pub fn plaintext_replicas(&self) -> io::Result<Vec<IpAddr>> {
        let sql = "select address from kgents_replicas where holder not like '%' || $1";
        let read = |row: &Row| {
            let address = column::<&str>(row, 0)?.parse::<SocketAddr>();
            Ok(address.map_err(io::Error::other)?.ip().to_canonical())
        };
        let rows = self.0.read(sql, &[(&HAS_TLS, Type::TEXT)])?;
        rows.iter().map(read).collect()
    }

    /// Deletes the reports of the replicas that have stopped.
    pub fn prune_folder_reports(&self) -> io::Result<()> {
        let mut rows = self.tables().scan(FOLDERS, "")?;
        let running = self.replicas()?;
        rows.retain(|(address, _)| running.iter().all(|replica| replica.address != *address));
        let deletions = rows.into_iter().map(|(address, _)| FOLDERS.delete(address));
        self.tables().commit(&deletions.collect::<Vec<_>>())
    }
}

/// Keeps this process in the list until it is dropped.
pub(super) struct Heartbeat(JoinHandle<()>);

impl Heartbeat {
    pub fn start(pool: &Arc<Pool>, address: SocketAddr, holder: &str) -> Self {
        let shared = Arc::clone(pool);
        let address = address.to_string();
        let holder = holder.to_owned();
        Self(pool.handle.spawn(async move {
            let connection = Connection::default();
            let version = env!("CARGO_PKG_VERSION");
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

pub(super) fn list(pool: &Arc<Pool>) -> io::Result<Vec<Replica>> {
    let reports = BTreeMap::from_iter(RowStore(Arc::clone(pool)).scan(FOLDERS, "")?);
    let read = |row: &Row| -> io::Result<Replica> {
        let report = reports.get(column::<&str>(row, 0)?);
        Ok(Replica {
            folder: report
                .map(|json| serde_json::from_slice(json))
                .transpose()?,
            address: column(row, 0)?,
            version: column(row, 1)?,
            is_leader: column(row, 2)?,
        })
    };
    pool.read(LIST, &[])?.iter().map(read).collect()
}
