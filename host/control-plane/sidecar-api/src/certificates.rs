//! Keeps the CAs, the revocations, the nucleus's own SVID and the listener's certificate current.

use crate::keys::Keys;
use crate::pem_files::{self, PemFiles};
use crate::services::Services;
use crate::settings::Settings;
use crate::workload_bundle::WorkloadBundle;
use arc_swap::{ArcSwap, ArcSwapOption};
use kgents_exchange::Exchange;
use kgents_identity::kubernetes::ServiceAccounts;
use kgents_listener::tls::{Connection, Handshake, Tls};
use kgents_peer::Peers;
use kgents_peer::server::mutual;
use kgents_svid::{Authorities, Credentials, Error, KeyRequest, Subject};
use kgents_types::caller::{CallerId, PrincipalKind, nucleus_id};
use kgents_upstream::dial::SERVER_NAME;
use parking_lot::Mutex;
use rustls::ServerConfig;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct Certificates {
    pub keys: Keys,
    pub peers: Peers,
    pub settings: Settings,
    /// From `sidecars.spiffe_socket`.
    pub workload_bundle: WorkloadBundle,
    authorities: ArcSwap<Authorities>,
    /// From `sidecars.trust`.
    foreign: ArcSwap<Vec<Vec<u8>>>,
    /// From `tls.certificate`.
    from_files: ArcSwapOption<ServerConfig>,
    /// The last problem of each source, so that it is logged once.
    problems: Mutex<BTreeMap<&'static str, String>>,
    exchange: Exchange,
    /// Locked while the revocations are read, so that an older list cannot replace a newer one.
    pods: Mutex<Arc<ServiceAccounts>>,
}

impl Certificates {
    /// Starts with `files`. If a later reload fails, the last good contents stay active.
    pub fn open(
        keys: Keys,
        settings: Settings,
        files: PemFiles,
        services: &Services,
    ) -> Result<Self, Error> {
        let exchange = services.exchange.clone();
        let now_ms = exchange.clock.now_ms();
        let certificates = Self {
            authorities: ArcSwap::from_pointee(keys.authorities(&settings.trust_domain, now_ms)?),
            workload_bundle: WorkloadBundle::open(&keys, &settings)?,
            keys,
            peers: Peers::default(),
            settings,
            foreign: ArcSwap::from_pointee(files.foreign),
            from_files: ArcSwapOption::new(files.listener),
            problems: Mutex::default(),
            exchange,
            pods: Mutex::new(Arc::clone(&services.service_accounts)),
        };
        certificates.read_revoked()?;
        certificates.renew(now_ms)?;
        Ok(certificates)
    }

    /// Reloads all files, and renews the CA and the SVID if they are due. Blocks.
    pub fn refresh(&self) {
        let now_ms = self.exchange.clock.now_ms();
        for (source, result) in [
            ("the CA", self.read_authorities(now_ms)),
            ("the revocations", self.read_revoked()),
            ("sidecars.trust", self.read_foreign()),
            (
                "sidecars.spiffe_socket",
                self.workload_bundle.save(&self.keys),
            ),
            ("tls", self.read_files()),
            ("the nucleus's SVID", self.renew(now_ms)),
        ] {
            let problem = result
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default();
            let before = self.problems.lock().insert(source, problem.clone());
            if !problem.is_empty() && before.as_ref() != Some(&problem) {
                tracing::error!(
                    source,
                    problem,
                    "cannot reload; keeping the current certificates"
                );
            }
        }
    }

    /// The trusted CAs, in DER.
    pub fn bundle(&self) -> Vec<Vec<u8>> {
        let own = self
            .authorities
            .load()
            .certificates(self.settings.svid_ttl, self.exchange.clock.now_ms());
        own.into_iter()
            .chain(self.foreign.load().iter().cloned())
            .chain(self.workload_bundle.certificates())
            .collect()
    }

    /// Signs an SVID for the holder of a token that was issued at `granted_ms`.
    pub fn issue(
        &self,
        request: &[u8],
        id: &str,
        granted_ms: u64,
        hosts: &[String],
    ) -> Result<Vec<u8>, Error> {
        let subject = Subject {
            id,
            hosts,
            ttl: self.settings.svid_ttl,
        };
        self.authorities.load().issue_granted(
            request,
            subject,
            (granted_ms, self.exchange.clock.now_ms()),
        )
    }

    fn read_authorities(&self, now_ms: u64) -> Result<(), Error> {
        let Settings {
            trust_domain,
            age_max,
            ..
        } = &self.settings;
        let mut authorities = self.keys.authorities(trust_domain, now_ms)?;
        if authorities.is_due(now_ms) {
            tracing::info!("rotating the CA, which expires soon");
            authorities = self.keys.rotate(trust_domain, *age_max, now_ms)?;
        }
        self.authorities.store(Arc::new(authorities));
        Ok(())
    }

    /// Reads and applies the revocations. Blocks.
    pub fn read_revoked(&self) -> Result<(), Error> {
        let pods = self.pods.lock();
        let revoked = self.keys.revoked()?;
        let domain = &self.settings.trust_domain;
        let by_id = |(name, at_ms): (&String, &u64)| {
            // No SVID has an invalid name, so there is nothing to revoke for one.
            let id = CallerId::new(domain, PrincipalKind::Agent, name).ok()?;
            Some((String::from(id), *at_ms))
        };
        // Sidecars meet users only in chains, so they need no removal that is older than any chain.
        let chain_ms = self.exchange.delegation.settings.age_ms_max;
        let since_ms = self
            .exchange
            .clock
            .now_ms()
            .saturating_sub(chain_ms.saturating_mul(2));
        let users = self.exchange.identity.removed_users(since_ms);
        self.peers
            .set_revoked(revoked.iter().filter_map(by_id).chain(users).collect());
        pods.set_revoked(revoked);
        Ok(())
    }

    fn read_foreign(&self) -> Result<(), Error> {
        let foreign = pem_files::read_foreign(&self.settings)?;
        self.foreign.store(Arc::new(foreign));
        Ok(())
    }

    fn read_files(&self) -> Result<(), Error> {
        self.from_files
            .store(pem_files::read_listener(&self.settings)?);
        Ok(())
    }

    /// Renews the nucleus's SVID when that is due, and when the bundle has changed.
    fn renew(&self, now_ms: u64) -> Result<(), Error> {
        let bundle = self.bundle();
        let is_good = |current: Arc<Credentials>| {
            let expires_ms = current.certificate.expires_ms;
            let ttl = self.settings.svid_ttl;
            current.bundle == bundle && !is_renewal_due(expires_ms, ttl, now_ms)
        };
        if !self.peers.credentials().is_some_and(is_good) {
            let KeyRequest { key, request } = KeyRequest::generate()?;
            let svid = self.issue(
                &request,
                &nucleus_id(&self.settings.trust_domain),
                now_ms,
                &self.settings.hosts,
            )?;
            let credentials = Credentials::new(vec![svid], key, bundle)?
                .with_pod_ids(self.settings.published.accepts_pod_ids);
            self.peers.install(Arc::new(credentials));
        }
        Ok(())
    }
}

/// Whether an SVID is past half of its lifetime, or was issued before the clock was set back.
/// Both limits have a second of slack, because certificate times are whole seconds.
fn is_renewal_due(expires_ms: u64, ttl: Duration, now_ms: u64) -> bool {
    let left_ms = u128::from(expires_ms.saturating_sub(now_ms));
    left_ms <= ttl.as_millis() / 2 + 1000 || left_ms > ttl.as_millis() + 1000
}

impl Tls for Certificates {
    fn config(&self, server_name: Option<&str>) -> Option<Arc<ServerConfig>> {
        let from_files = self
            .from_files
            .load_full()
            .filter(|_| server_name != Some(SERVER_NAME));
        from_files.or_else(|| Some(self.peers.credentials()?.server()))
    }

    fn admit(&self, from: SocketAddr, handshake: Handshake<'_>) -> Option<Connection> {
        let rule = self.settings.plaintext;
        match handshake {
            Handshake::Plaintext if rule.requires_tls && !rule.is_local(from.ip()) => {
                Some(Connection::Restricted)
            }
            Handshake::Plaintext => Some(Connection::Plaintext),
            Handshake::Done(None) => Some(Connection::Tls),
            _ => mutual(handshake, &self.settings.trust_domain, &self.peers)
                .inspect_err(|refused| {
                    if let Some((refusal, id)) = refused {
                        self.exchange.refuse_peer(
                            id,
                            "mesh",
                            &format!("from {}", from.ip()),
                            refusal.code(),
                        );
                    }
                })
                .ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_svid_is_renewed_at_half_its_lifetime_and_after_the_clock_is_set_back() {
        let issued_ms = 1_800_000_000_000;
        let ttl = Duration::from_secs(3600);
        for (now_ms, is_due) in [
            (issued_ms, false),
            (issued_ms + 1_799_000, false),
            (issued_ms + 1_800_000, true),
            (issued_ms + 7_200_000, true),
            (issued_ms - 3_600_000, true),
        ] {
            let expires_ms = issued_ms + 3_601_000;
            assert_eq!(is_renewal_due(expires_ms, ttl, now_ms), is_due, "{now_ms}");
        }
    }
}
