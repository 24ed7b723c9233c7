//! Assembles the parts, and runs their periodic work.

use crate::certificates::Certificates;
use crate::detour::ToSidecars;
use crate::joins::Joins;
use crate::keys::Keys;
use crate::members::{Members, SidecarView, State};
use crate::publish::{Published, Surroundings};
use crate::settings::Settings;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, timestamp};
use kgents_exchange::exchange::Notice;
use kgents_nucleus::nucleus::Nucleus;
use kgents_peer::items;
use kgents_server::tls::Tls;
use kgents_svid::Error;
use kgents_sync::Cursor;
use kgents_sync::signing::{PublicKey, Signer};
use parking_lot::{Mutex, RwLock};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// How often changes are looked for while a sidecar runs.
const PUBLISH_EVERY: Duration = Duration::from_millis(100);
const TEND_EVERY: Duration = Duration::from_secs(1);
/// A silent sidecar has stopped spending after `max_age`; this much later it counts as lost.
const LOST_MARGIN: Duration = Duration::from_secs(2);

/// The nucleus's service for sidecars.
pub struct Sidecars {
    pub(crate) nucleus: Arc<Nucleus>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) signer: Signer,
    pub(crate) joins: Mutex<Joins>,
    pub(crate) members: Mutex<Members>,
    pub(crate) published: RwLock<Published>,
    /// Where the items are, and when they were last found to be current.
    pub(crate) progress: watch::Sender<(Cursor, Instant)>,
    /// Asks for a look at once.
    pub(crate) wake: Notify,
    detour: Arc<ToSidecars>,
}

impl Sidecars {
    /// Opens the keys and the list of sidecars, and has the nucleus call agents through theirs.
    ///
    /// # Errors
    /// When a file cannot be used.
    pub fn open(
        nucleus: Arc<Nucleus>,
        data_dir: &Path,
        settings: Settings,
    ) -> Result<Arc<Self>, Error> {
        let keys = Keys::in_data_folder(data_dir);
        let certificates = Arc::new(Certificates::open(
            keys.clone(),
            settings,
            nucleus.exchange.clone(),
        )?);
        let detour = Arc::new(ToSidecars::new(&certificates));
        nucleus.upstream.divert(Arc::clone(&detour) as _);
        let mut epoch = [0; 8];
        nucleus.exchange.random.fill(&mut epoch);
        let sidecars = Self {
            signer: keys.signer()?,
            joins: Mutex::new(Joins::open(keys)?),
            members: Mutex::new(Members::open(data_dir.join("sidecars.json"))?),
            published: RwLock::new(Published::new(u64::from_le_bytes(epoch))),
            progress: watch::Sender::new((Cursor::default(), Instant::now())),
            wake: Notify::new(),
            nucleus,
            certificates,
            detour,
        };
        sidecars.find_endpoints();
        Ok(Arc::new(sidecars))
    }

    /// The TLS of the nucleus's listener.
    pub fn tls(&self) -> Arc<dyn Tls> {
        Arc::clone(&self.certificates) as _
    }

    /// The nucleus's current SVID.
    pub fn credentials(&self) -> Option<Arc<kgents_svid::Credentials>> {
        self.certificates.peers.credentials()
    }

    /// The key by which sidecars recognise this mesh.
    pub fn mesh_key(&self) -> PublicKey {
        self.signer.public_key()
    }

    /// The sidecars, by id.
    pub fn list(&self) -> Vec<SidecarView> {
        let now = (
            self.progress.borrow().0,
            self.nucleus.exchange.clock.now_ms(),
        );
        let members = self.members.lock().all.clone();
        let account = |id| self.nucleus.journal.sidecar(id).unwrap_or_default();
        members
            .iter()
            .map(|(id, member)| member.view(id, now, &account(id)))
            .collect()
    }

    /// Runs for as long as the mesh does. May be dropped at any moment.
    pub async fn tend(self: Arc<Self>) {
        let run = |work: fn(&Self)| {
            let sidecars = Arc::clone(&self);
            tokio::task::spawn_blocking(move || work(&sidecars))
        };
        let publishing = async {
            loop {
                if self.members.lock().active() == 0 {
                    self.wake.notified().await;
                }
                let _ = run(Self::publish).await;
                let _ = tokio::time::timeout(PUBLISH_EVERY, self.wake.notified()).await;
            }
        };
        let tending = async {
            loop {
                tokio::time::sleep(TEND_EVERY).await;
                let _ = run(Self::maintain).await;
            }
        };
        tokio::join!(publishing, tending);
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.certificates.settings
    }

    /// The event of something that a sidecar did, or failed to do if there is a `reason`.
    pub(crate) fn event(
        &self,
        kind: &'static str,
        (svid, id): (&str, &str),
        operation: &str,
        reason: Option<&str>,
    ) -> AgentAuditEvent {
        let outcome = reason.map_or(DecisionOutcome::Allowed, |_| DecisionOutcome::Failed);
        let target = &format!("sidecar:{id}");
        self.nucleus.exchange.event(Notice {
            kind,
            svid,
            target,
            operation,
            outcome,
            reason,
        })
    }

    pub(crate) fn find_endpoints(&self) {
        let (members, directory) = (self.members.lock(), self.nucleus.registry.directory());
        let endpoints = members.endpoints(&directory, &self.settings().trust_domain);
        self.detour.endpoints.store(Arc::new(endpoints));
    }

    fn publish(&self) {
        let began = Instant::now();
        self.find_endpoints();
        let encoder = self.nucleus.registry.embedder().name().map(str::to_owned);
        let around = Surroundings {
            settings: items::Settings {
                encoder,
                ..self.settings().published.clone()
            },
            bundle: self.certificates.bundle(),
            processes: self.members.lock().active() + 1,
            endpoints: &self.detour.endpoints.load_full(),
        };
        let mut published = self.published.write();
        published.refresh(&self.nucleus, &around);
        self.progress
            .send_replace((published.publisher.cursor(), began));
    }

    fn maintain(&self) {
        self.certificates.refresh();
        let mut members = self.members.lock();
        let limit = self.settings().age_max + LOST_MARGIN;
        let silent = members
            .all
            .iter()
            .filter(|(_, member)| member.is_active() && member.silence() > limit);
        for (id, member) in silent
            .map(|(id, member)| (id.clone(), member.clone()))
            .collect::<Vec<_>>()
        {
            let written_off = self.nucleus.journal.forfeit_lease(&id, |account| {
                let (shipped, held, seen) = (account.shipped, account.grant.held(), timestamp(member.seen_ms));
                let known = member.records.saturating_sub(shipped);
                let gap = format!(
                    "records after the first {shipped} are missing, {known} or more; last heard {seen}; \
                     {held} leased tokens count as spent"
                );
                tracing::warn!(sidecar = id, gap, "a sidecar is lost");
                self.event("GAP", (&member.svid, &id), &gap, Some("SIDECAR_LOST"))
            });
            if written_off.is_ok() {
                members.set_state(&id, State::Lost);
            }
        }
        if let Err(error) = members.save(self.nucleus.exchange.clock.now_ms()) {
            tracing::error!(%error, "cannot store the list of sidecars");
        }
        self.nucleus
            .journal
            .retain_sidecars(|id| members.all.contains_key(id));
        drop(members);
        self.find_endpoints();
    }
}
