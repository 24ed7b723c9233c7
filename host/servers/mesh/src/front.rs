//! Handles a standby's connections: it serves some calls, and forwards
//! the rest. That goes on for the open connections after it has become the leader.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kgents_listener::forward::{Destination, Forwarder, Local};
use kgents_standby::{Key, Link, Server};
use kgents_storage_backend::postgres::Leader;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::replica_tls::ReplicaTls;

/// How long a call waits for a leader, beyond the last one's drain: as long as for the database.
const HOLD_MAX: Duration = Duration::from_secs(30);
/// How much longer a drain lasts at most, because calls have waited for a leader.
pub(crate) const DRAIN_EXTENSION_MAX: Duration = Duration::from_secs(15);
/// A stopping replica asks the leader several times in this interval.
const SILENCE_MAX: Duration = Duration::from_millis(300);
const SAMPLE_EVERY: Duration = Duration::from_millis(20);

pub(crate) struct Front {
    callers: Forwarder,
    clusters: Forwarder,
    pub link: Arc<Link>,
    pub tls: Arc<ReplicaTls>,
    /// `None` if it forwards every call.
    pub server: Option<Arc<Server>>,
    /// Why it is not ready, as last logged.
    problem: Mutex<Option<&'static str>>,
}

impl Front {
    pub fn new(drain_timeout: Duration, tls: Arc<ReplicaTls>) -> std::io::Result<Self> {
        let hold_max = drain_timeout + HOLD_MAX;
        Ok(Self {
            callers: Forwarder::new(hold_max, tls.clone()),
            clusters: Forwarder::for_public_requests(hold_max),
            link: Arc::new(Link::new(hold_max, tls.clone())?),
            tls,
            server: None,
            problem: Mutex::default(),
        })
    }

    pub fn set_leader(&self, leader: &Leader) {
        let absent = if leader.is_in_doubt {
            Destination::InDoubt
        } else {
            Destination::Nobody
        };
        let callers = match (leader.listen, leader.records) {
            (Some(address), _) => Destination::Serving(address),
            (None, Some(address)) if leader.can_hand_over => Destination::Serving(address),
            (None, Some(address)) => Destination::Draining(address),
            (None, None) => absent,
        };
        self.callers.set_leader(callers, leader.has_tls);
        // Clusters use TLS, which is copied, for all but a public greeting.
        let clusters = leader.federation.map_or(absent, Destination::Serving);
        self.clusters.set_leader(clusters, false);
        let key = leader.standby_key.map(Key);
        self.link.set_leader(leader.records, key, leader.has_tls);
    }

    pub fn set_problem(&self, problem: Option<&'static str>) {
        if std::mem::replace(&mut *self.problem.lock(), problem) != problem {
            match problem {
                Some(problem) => tracing::debug!(problem = problem.trim_end(), "not ready"),
                None => tracing::debug!("ready again"),
            }
        }
        self.callers.set_problem(problem);
    }

    pub fn local(&self) -> Option<Arc<dyn Local>> {
        self.server.clone().map(|server| server as _)
    }

    pub async fn accept(
        &self,
        listen: &TcpListener,
        federation: Option<&TcpListener>,
    ) -> Infallible {
        let callers = self.callers.accept(listen, self.local());
        match federation {
            None => callers.await,
            Some(federation) => tokio::select! {
                never = callers => never,
                never = self.clusters.accept(federation, None) => never,
            },
        }
    }

    pub fn close_after_responses(&self) {
        self.callers.close_after_responses();
        self.clusters.close_after_responses();
    }

    pub fn begin_stop(&self) {
        self.callers.begin_stop();
        self.clusters.begin_stop();
    }

    pub fn copied_connections(&self) -> Vec<std::net::SocketAddr> {
        [&self.callers, &self.clusters]
            .map(Forwarder::copied_connections)
            .concat()
    }

    /// Resolves at `until`, plus the time in which no leader has answered or records have waited for one.
    pub async fn drain_expired(&self, mut until: Instant) {
        let latest = until + DRAIN_EXTENSION_MAX;
        while Instant::now() < until {
            let sampled = Instant::now();
            tokio::time::sleep(SAMPLE_EVERY).await;
            if self.link.silence() > SILENCE_MAX || self.link.is_appending() {
                until = latest.min(until + sampled.elapsed());
            }
        }
    }

    /// Waits for the connections to end, and for the records of their calls.
    pub async fn drain(&self) {
        tokio::join!(self.callers.drain(), self.clusters.drain());
        self.idle().await;
    }

    /// Waits for the calls that it serves itself.
    pub async fn idle(&self) {
        if let Some(server) = &self.server {
            server.idle().await;
        }
    }

    /// Fails the calls that it serves, and waits briefly for their records.
    pub async fn cut_off(&self) {
        if let Some(server) = &self.server {
            server.cut_off().await;
        }
    }
}
