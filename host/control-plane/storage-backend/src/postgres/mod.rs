//! A mesh's state in PostgreSQL.
//!
//! Reading order: `conninfo`, `settings`, `credentials`, `verifier`, `login`; `cipher`, `fault`,
//! `outage`, `connection`, `pool`; then `schema-1.sql`, `grants.sql`, `rows`, `trail`, `replicas`,
//! `lease`, `candidacy` and `election`.

mod candidacy;
mod cipher;
mod connection;
pub mod conninfo;
mod credentials;
mod election;
mod fault;
mod lease;
mod login;
mod outage;
mod pool;
mod replicas;
mod rows;
mod settings;
mod trail;
mod verifier;

use std::io;
use std::net::{IpAddr, ToSocketAddrs as _, UdpSocket};
use std::sync::Arc;

use kgents_audit::Disk;
use kgents_storage_api::{Documents, Rows, Table, Tables};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

pub use election::{Election, POLL_EVERY, Poll};
pub use lease::{Leader, Lease};
pub use replicas::{FolderReport, Replica};
pub use rows::DOCUMENTS;
pub use settings::Settings;

use crate::Error;
use connection::Connection;
use fault::Fault;
use pool::{Pool, column};
use rows::RowStore;
use trail::Trail;

const SCHEMA: &str = include_str!("schema-1.sql");
const GRANTS: &str = include_str!("grants.sql");
const SCHEMA_VERSION: i32 = 1;
/// The kind, key and value of the row that shows whether a state key is the right one.
const KEY_CHECK: &str = "key-check";
const UNDEFINED_TABLE: &str = "42P01";

/// Whether the mesh in a database may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// An import has begun, and not finished.
    Importing,
    /// Replicas may serve it.
    Active,
    /// It has moved to a data folder.
    Exported,
}

impl Phase {
    const fn name(self) -> &'static str {
        match self {
            Self::Importing => "importing",
            Self::Active => "active",
            Self::Exported => "exported",
        }
    }
}

/// How well the database keeps what it has acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Durability {
    /// The server's version.
    pub version: String,
    /// Whether it syncs its log to disk.
    pub has_fsync: bool,
    /// Whether commits wait for a standby. Managed services may replicate in other ways.
    pub has_synchronous_standby: bool,
}

/// The PEM files that logins at a database use.
#[derive(Debug, Default)]
pub struct CertificateFiles {
    /// `sslcert`.
    pub client: Option<std::path::PathBuf>,
    /// `sslrootcert`.
    pub roots: Option<std::path::PathBuf>,
}

/// A mesh's database. Cheap to clone. All functions block, unless they are async.
#[derive(Clone)]
pub struct Database(Arc<Pool>);

impl Database {
    /// Reads the settings and the state key. The first statement opens a connection.
    ///
    /// # Errors
    /// If the URL or a file is invalid.
    pub fn connect(settings: &Settings) -> Result<Self, Error> {
        Ok(Self(Arc::new(Pool::new(settings)?)))
    }

    /// The hosts and the database's name, without the password.
    pub fn place(&self) -> &str {
        &self.0.hosts.place
    }

    /// The certificate files that its logins use.
    pub fn certificate_files(&self) -> CertificateFiles {
        self.0.hosts.servers.certificate_files()
    }

    /// Why this process is not ready: a refused login, or an outage of 30 s. Does not block.
    pub fn problem(&self) -> Option<&'static str> {
        self.0.hosts.problem()
    }

    /// Opens the connections that this process would need as the leader, and keeps them.
    ///
    /// # Errors
    /// If the database refuses a login. An outage is no error, since it concerns all replicas.
    pub async fn prepare_to_lead(&self) -> io::Result<()> {
        self.unless_refused(self.0.open_for_leader().await)
    }

    /// Logs in once more, which shows whether the password and the certificates are still good.
    ///
    /// # Errors
    /// As [`Self::prepare_to_lead`].
    pub async fn test_login(&self) -> io::Result<()> {
        self.unless_refused(self.0.hosts.open(&Connection::default()).await)
    }

    fn unless_refused(&self, opened: Result<(), Fault>) -> io::Result<()> {
        match opened {
            Err(fault) if fault.is_refusal => Err(self.0.hosts.error(&fault)),
            _ => Ok(()),
        }
    }

    /// The phase of its mesh; `None` if it has none. Does not wait for an outage to end.
    ///
    /// # Errors
    /// If it cannot be reached, or this version or state key cannot use it.
    pub fn phase(&self) -> Result<Option<Phase>, Error> {
        let pool = &self.0;
        let sql = "select phase, schema_version_min, key_check from kgents_mesh";
        let rows = pool.block(async {
            match pool.hosts.query_once(&pool.lease, sql, &[]).await {
                Err(fault) if fault.code.as_deref() == Some(UNDEFINED_TABLE) => Ok(Vec::new()),
                result => result.map_err(|fault| pool.hosts.error(&fault)),
            }
        })?;
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        if column::<i32>(row, 1)? > SCHEMA_VERSION {
            return Err(Error::TooNew(self.place().to_owned()));
        }
        if pool
            .cipher
            .open(KEY_CHECK, KEY_CHECK, column(row, 2)?)
            .is_err()
        {
            return Err(Error::WrongKey(self.place().to_owned()));
        }
        let name: &str = column(row, 0)?;
        let phase = [Phase::Importing, Phase::Active, Phase::Exported]
            .into_iter()
            .find(|phase| phase.name() == name);
        phase
            .map(Some)
            .ok_or_else(|| Error::TooNew(self.place().to_owned()))
    }

    /// Fails unless replicas may serve its mesh.
    ///
    /// # Errors
    /// As [`Self::phase`], and for any other phase.
    pub fn require_active(&self) -> Result<(), Error> {
        let place = self.place().to_owned();
        match self.phase()? {
            Some(Phase::Active) => Ok(()),
            Some(Phase::Importing) => Err(Error::Importing(place)),
            Some(Phase::Exported) => Err(Error::Exported(place)),
            None => Err(Error::Empty(place)),
        }
    }

    /// Creates the schema with a mesh in `phase`, unless there is one. Replicas may do so at once.
    /// Closes a new or existing schema to other roles.
    ///
    /// # Errors
    /// As [`Self::phase`], and if the user may not create tables.
    pub fn migrate(&self, phase: Phase) -> Result<(), Error> {
        if self.phase()?.is_some() {
            let mut roles = self.other_roles()?;
            self.script(GRANTS)?;
            let kept = self.other_roles()?;
            roles.retain(|role| !kept.contains(role));
            if !roles.is_empty() {
                tracing::warn!(?roles, "revoked access to the mesh's tables");
            }
            return Ok(());
        }
        let pool = &self.0;
        let check = hex::encode(
            pool.cipher
                .seal(KEY_CHECK, KEY_CHECK, KEY_CHECK.as_bytes())?,
        );
        let script = format!(
            "{SCHEMA} {GRANTS} insert into kgents_mesh (schema_version, schema_version_min, key_check, phase) \
             values ({SCHEMA_VERSION}, {SCHEMA_VERSION}, decode('{check}', 'hex'), '{}')",
            phase.name()
        );
        let created = self.script(&script);
        // The script is one transaction. If another replica ran it first, this one has failed.
        match self.phase()? {
            Some(_) => Ok(()),
            None => Ok(created?),
        }
    }

    fn script(&self, sql: &str) -> io::Result<()> {
        let pool = &self.0;
        pool.block(async {
            let result = pool.hosts.script(&pool.lease, sql).await;
            result.map_err(|fault| pool.hosts.error(&fault))
        })
    }

    /// The roles that can read or change a table, except this one, the owner's members and superusers.
    pub fn other_roles(&self) -> io::Result<Vec<String>> {
        let sql = "select distinct rolname::text from pg_roles r, pg_class c \
                   where relname ~ '^kgents_' and relkind = 'r' and pg_table_is_visible(c.oid) \
                   and rolname !~ '^pg_' and rolname <> current_user and not pg_has_role(r.oid, relowner, 'member') \
                   and has_table_privilege(r.oid, c.oid, 'select, insert, update, delete, truncate, trigger') order by 1";
        let rows = self.0.read(sql, &[])?;
        rows.iter().map(|row| column(row, 0)).collect()
    }

    /// Sets the phase of its mesh. Only the leader may.
    pub fn set_phase(&self, phase: Phase) -> io::Result<()> {
        let sql =
            "update kgents_mesh set phase = $4 where (select kgents_admit('rows', $1, $2, $3))";
        self.write_as_leader(sql, &[(&phase.name(), Type::TEXT)])
    }

    /// Deletes the documents, rows and trail of an import that has not finished. Only the leader may.
    pub fn discard_import(&self) -> io::Result<()> {
        let sql = "with admitted as (select kgents_admit('rows', $1, $2, $3) and phase = 'importing' as may from kgents_mesh), \
                   chunks as (delete from kgents_chunks where (select may from admitted)), \
                   files as (delete from kgents_files where (select may from admitted)), \
                   others as (delete from kgents_rows where (select may from admitted)) \
                   select may from admitted";
        self.write_as_leader(sql, &[])
    }

    fn write_as_leader(
        &self,
        sql: &str,
        parameters: &connection::Parameters<'_>,
    ) -> io::Result<()> {
        if self.0.holder.get().is_none() {
            return Err(io::Error::other(
                "only the leader may change the mesh's phase",
            ));
        }
        self.0.write(&self.0.rows, sql, parameters)
    }

    /// Makes this process a candidate. Once it is elected, all its writes are fenced. Before that it
    /// may write only documents, as commands do.
    pub fn election(&self, candidate: Leader) -> io::Result<Election> {
        Election::new(Arc::clone(&self.0), candidate)
    }

    /// The process that leads, if it renews its lease. Waits for a renewal, or until the lease expires.
    pub fn leader(&self) -> io::Result<Option<Leader>> {
        election::live_leader(&self.0)
    }

    /// The documents.
    pub fn documents(&self) -> Documents {
        Documents::new(Arc::new(RowStore(Arc::clone(&self.0))))
    }

    /// The paths of all documents, sorted.
    pub fn document_paths(&self) -> io::Result<Vec<String>> {
        RowStore(Arc::clone(&self.0)).paths("")
    }

    /// The tables.
    pub fn tables(&self) -> Arc<dyn Tables> {
        Arc::new(RowStore(Arc::clone(&self.0)))
    }

    /// Reads up to `count` rows that follow the key `after`, in an order that is fixed but arbitrary.
    pub fn rows_after(&self, table: Table, after: Option<&str>, count: usize) -> io::Result<Rows> {
        RowStore(Arc::clone(&self.0)).rows_after(table, after, count)
    }

    /// The audit trail, for reading.
    pub fn trail(&self) -> Arc<dyn Disk> {
        Arc::new(Trail::reader(Arc::clone(&self.0)))
    }

    /// The audit trail, for the leader. Only one may be open.
    pub fn writable_trail(&self) -> io::Result<Arc<dyn Disk>> {
        Ok(Arc::new(Trail::writer(Arc::clone(&self.0))?))
    }

    /// Reads the server's settings that decide whether a failover loses writes.
    pub fn durability(&self) -> io::Result<Durability> {
        let sql = "select current_setting('server_version'), current_setting('fsync') = 'on', \
                   current_setting('synchronous_standby_names') <> ''";
        let read = |row: &Row| {
            Ok(Durability {
                version: column(row, 0)?,
                has_fsync: column(row, 1)?,
                has_synchronous_standby: column(row, 2)?,
            })
        };
        self.0
            .read(sql, &[])?
            .first()
            .map_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()), read)
    }

    /// The running replicas, sorted by address.
    pub fn replicas(&self) -> io::Result<Vec<Replica>> {
        replicas::list(&self.0)
    }

    /// This machine's address on the route to the database, which other replicas can likely reach.
    pub fn local_address(&self) -> Option<IpAddr> {
        let server = self
            .0
            .hosts
            .first_address()?
            .to_socket_addrs()
            .ok()?
            .next()?;
        let socket = UdpSocket::bind(if server.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        })
        .ok()?;
        // Connecting a UDP socket selects a route, and sends nothing.
        socket
            .connect(server)
            .and_then(|()| socket.local_addr())
            .ok()
            .map(|local| local.ip())
    }
}

pub(crate) fn random_id() -> io::Result<String> {
    cipher::random::<16>().map(hex::encode)
}

/// An error with its causes. The server's detail is left out, since it can quote a row.
fn describe(error: &tokio_postgres::Error) -> String {
    if let Some(error) = error.as_db_error() {
        return error.message().to_owned();
    }
    // rustls puts this before the verifier's messages.
    kgents_types::error_chain(error).replace("unexpected error: ", "")
}
