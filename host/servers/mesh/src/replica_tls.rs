//! Mutual TLS between replicas. The admin listener presents the same certificate to the controller.
//!
//! Each replica signs its own certificate with the mesh's CA, which is in the state that all share. So
//! a standby needs no leader to get one. The ID, `/replica`, gives no rights: the nucleus's own ID would
//! lend its rights to the requests that a standby forwards.
//!
//! Invariant: plain HTTP is used only with a replica that the database lists as lacking TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kgents_client::sync::AdminTrust;
use kgents_config::Config;
use kgents_listener::forward::{REPLICA_SERVER_NAME, Replicas};
use kgents_listener::plaintext::Rule;
use kgents_listener::tls::{Connection, Handshake, Tls};
use kgents_ports::clock::Clock;
use kgents_sidecar_api::keys::Keys;
use kgents_storage_backend::State;
use kgents_storage_backend::postgres::Database;
use kgents_svid::{AuthorityInfo, Certificate, Credentials};
use parking_lot::Mutex;
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{debug, warn};

use crate::settings::sidecars::plaintext_rule;

/// A new CA signs after `sidecars.max_age`, which is at least twice as long.
const REFRESH_EVERY: Duration = Duration::from_secs(1);
/// The interval where a replica without TLS must be known before it forwards its first call.
const REFRESH_SOON: Duration = Duration::from_millis(200);

/// One replica's certificate, and what it knows of the others.
pub(crate) struct ReplicaTls {
    keys: Keys,
    database: Option<Database>,
    clock: Arc<dyn Clock>,
    svid_ttl: Duration,
    rule: Rule,
    /// Whether replicas without TLS accept the plain HTTP that this one refuses. They cannot say
    /// which of their callers are local, so all are served.
    exempts_plaintext_replicas: bool,
    /// `None` until the mesh has a CA.
    identity: Mutex<Option<Arc<Identity>>>,
    plaintext_replicas: Mutex<Vec<IpAddr>>,
    admin_trust: watch::Sender<Option<AdminTrust>>,
    /// Why the last refresh failed. Locked during a refresh, so that none undoes a later one.
    problem: Mutex<Option<String>>,
    refreshing: Mutex<JoinSet<()>>,
}

struct Identity {
    /// The state of the CAs that it was made from.
    authorities: Vec<AuthorityInfo>,
    credentials: Credentials,
    client: Arc<ClientConfig>,
}

impl ReplicaTls {
    /// Follows the mesh's CAs until it is dropped. Blocks, and needs a Tokio runtime.
    pub fn start(
        config: &Config,
        state: &State,
        listen: SocketAddr,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let rule = plaintext_rule(config, listen);
        let tls = Arc::new(Self {
            keys: Keys::of(state.documents()),
            database: state.database().cloned(),
            clock,
            svid_ttl: config.mesh.sidecars.svid_ttl.get(),
            rule,
            exempts_plaintext_replicas: rule.requires_tls && !config.mesh.tls.required,
            identity: Mutex::default(),
            plaintext_replicas: Mutex::default(),
            admin_trust: watch::Sender::default(),
            problem: Mutex::default(),
            refreshing: Mutex::default(),
        });
        tls.refresh();
        let interval = if tls.exempts_plaintext_replicas {
            REFRESH_SOON
        } else {
            REFRESH_EVERY
        };
        let weak = Arc::downgrade(&tls);
        tls.refreshing.lock().spawn(async move {
            loop {
                tokio::time::sleep(interval).await;
                let Some(tls) = weak.upgrade() else { return };
                let _ = tokio::task::spawn_blocking(move || tls.refresh()).await;
            }
        });
        tls
    }

    /// Reads the CAs and the list of replicas. After a failure, the last ones stay in use. Blocks.
    pub fn refresh(&self) {
        let mut problem = self.problem.lock();
        let found = self.read().err().map(|error| format!("{error:#}"));
        if found.is_some() && found != *problem {
            warn!(problem = found, "cannot refresh this replica's certificate");
        }
        *problem = found;
    }

    fn read(&self) -> anyhow::Result<()> {
        if let Some(database) = &self.database {
            let found = database.plaintext_replicas()?;
            *self.plaintext_replicas.lock() = found;
        }
        // The first leader creates them.
        let Some(stored) = self.keys.stored_authorities()? else {
            return Ok(());
        };
        let now_ms = self.clock.now_ms();
        let authorities = stored.bundle(self.svid_ttl, now_ms);
        let identity = match self.identity() {
            Some(current) if current.authorities == authorities => current,
            _ => {
                debug!("signing a certificate for this replica");
                let credentials = stored.replica_credentials(self.svid_ttl, now_ms)?;
                Arc::new(Identity {
                    authorities,
                    client: Arc::new(credentials.client(&credentials.certificate.id)?),
                    credentials,
                })
            }
        };
        let all_have_tls = self.plaintext_replicas.lock().is_empty();
        let trust = Some(if all_have_tls {
            AdminTrust::Tls {
                id: identity.credentials.certificate.id.clone(),
                bundle: identity.credentials.bundle.clone(),
            }
        } else {
            AdminTrust::Plaintext
        });
        *self.identity.lock() = Some(identity);
        if *self.admin_trust.borrow() != trust {
            self.admin_trust.send_replace(trust);
        }
        Ok(())
    }

    fn identity(&self) -> Option<Arc<Identity>> {
        self.identity.lock().clone()
    }

    /// How the controller can verify each replica's admin listener; `None` until the mesh has a CA.
    pub fn admin_trust(&self) -> watch::Receiver<Option<AdminTrust>> {
        self.admin_trust.subscribe()
    }

    /// Adds the other replicas to the clients of the leader's listener. `rule` is that of `callers`.
    pub fn beside(self: Arc<Self>, callers: Arc<dyn Tls>, rule: Rule) -> Arc<dyn Tls> {
        Arc::new(LeaderTls {
            replicas: self,
            callers,
            requires_tls: rule.requires_tls,
        })
    }

    /// Whether a verified certificate is a replica's.
    fn is_replica(&self, leaf: &[u8]) -> bool {
        let both = self.identity().zip(Certificate::parse(leaf).ok());
        both.is_some_and(|(own, peer)| peer.id == own.credentials.certificate.id)
    }
}

impl Replicas for ReplicaTls {
    fn client_config(&self) -> io::Result<Arc<ClientConfig>> {
        let config = self.identity().map(|own| Arc::clone(&own.client));
        config.ok_or_else(|| io::Error::other("this replica has not read the mesh's CA yet"))
    }

    fn plaintext_rule(&self) -> Rule {
        self.rule
    }

    fn is_plaintext_replica(&self, ip: IpAddr) -> bool {
        self.exempts_plaintext_replicas
            && self.plaintext_replicas.lock().contains(&ip.to_canonical())
    }
}

/// The TLS of the admin listener, whose clients identify themselves with tokens.
impl Tls for ReplicaTls {
    fn config(&self, _server_name: Option<&str>) -> Option<Arc<ServerConfig>> {
        Some(self.identity()?.credentials.server())
    }

    fn admit(&self, _from: SocketAddr, handshake: Handshake<'_>) -> Option<Connection> {
        match handshake {
            Handshake::Plaintext => Some(Connection::Plaintext),
            Handshake::Done(_) => Some(Connection::Tls),
            Handshake::Failed(_) => None,
        }
    }
}

/// The TLS of the leader's main listener.
struct LeaderTls {
    replicas: Arc<ReplicaTls>,
    callers: Arc<dyn Tls>,
    requires_tls: bool,
}

impl Tls for LeaderTls {
    fn config(&self, server_name: Option<&str>) -> Option<Arc<ServerConfig>> {
        if server_name == Some(REPLICA_SERVER_NAME) {
            self.replicas.config(server_name)
        } else {
            self.callers.config(server_name)
        }
    }

    fn admit(&self, from: SocketAddr, handshake: Handshake<'_>) -> Option<Connection> {
        match handshake {
            Handshake::Done(Some(leaf)) if self.replicas.is_replica(leaf) => {
                Some(Connection::Replica {
                    requires_tls: self.requires_tls,
                })
            }
            Handshake::Plaintext if self.replicas.is_plaintext_replica(from.ip()) => {
                debug!(%from, "accepting plain HTTP from a replica of an earlier release");
                Some(Connection::Plaintext)
            }
            _ => self.callers.admit(from, handshake),
        }
    }
}
