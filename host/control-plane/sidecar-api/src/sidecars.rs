//! The sidecar service: its shared state, and its publishing and maintenance loops.

use crate::certificates::Certificates;
use crate::credit_tables::Credits;
use crate::detour::ToSidecars;
use crate::joins::Joins;
use crate::keys::Keys;
use crate::members::{Members, SidecarView, State};
use crate::pem_files::PemFiles;
use crate::pod_readiness;
use crate::publish::{Published, SidecarState, Snapshot};
use crate::quota::Quotas;
use crate::services::Services;
use crate::settings::Settings;
use crate::view::View;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, timestamp};
use kgents_exchange::Notice;
use kgents_listener::tls::Tls;
use kgents_peer::items;
use kgents_peer::receipt::ReceiptKey;
use kgents_ports::principal::Principal;
use kgents_records::store::SidecarAccount;
use kgents_replication::signing::{PublicKey, Scope, Signer};
use kgents_storage_api::Documents;
use kgents_svid::Error;
use kgents_types::audit::{ActionType, Reason};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// How often changes are checked for while a sidecar runs.
const PUBLISH_EVERY: Duration = Duration::from_millis(100);
const MAINTAIN_EVERY: Duration = Duration::from_secs(1);
/// A disconnected sidecar stops spending after `max_age`. It counts as lost after this extra time.
const LOST_MARGIN: Duration = Duration::from_secs(2);
/// The size of the receipt cache, which stops a call from being reported twice; about 4 MB.
const RECEIPTS_MAX: usize = 65_536;
/// The mesh key's signature for this scope is kept secret, and is the root key of all receipts.
const RECEIPTS: Scope<'static> = Scope {
    purpose: "kgents receipts v1",
    nonce: "",
};

pub(crate) type SharedView = Arc<tokio::sync::Mutex<View>>;

/// The nucleus's service for sidecars.
pub struct Sidecars {
    pub(crate) services: Services,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) signer: Signer,
    pub(crate) joins: Mutex<Joins>,
    pub(crate) members: Mutex<Members>,
    /// The mesh's documents. Locked while the members are saved.
    root: Mutex<Documents>,
    published: Mutex<Published>,
    /// The newest snapshot, and when it was last found to be current.
    pub(crate) progress: watch::Sender<(Arc<Snapshot>, Instant)>,
    /// By SPIFFE ID, for the identities with an active sidecar.
    pub(crate) views: Mutex<HashMap<String, SharedView>>,
    /// By sidecar. Held from the start of a batch of its records until those are durable, so that a
    /// repeated batch is not acknowledged on the strength of a write that may still fail.
    pub(crate) batch_locks: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
    pub(crate) quotas: Quotas,
    pub(crate) receipt_key: ReceiptKey,
    /// Maps the hash of each recent receipt to the hash of the first record that used it.
    pub(crate) receipts: quick_cache::sync::Cache<u64, u64>,
    /// Locked before `members`.
    pub(crate) credits: Mutex<Credits>,
    /// Triggers an immediate check for changes.
    pub(crate) wake: Notify,
    /// Whether this process has recorded a `GAP` for a restore of the nucleus.
    pub(crate) is_restore_recorded: AtomicBool,
    pub(crate) detour: Arc<ToSidecars>,
}

impl Sidecars {
    /// Opens the keys and the list of sidecars, and routes the nucleus's calls to agents through their
    /// sidecars.
    pub fn open(
        services: Services,
        root: Documents,
        settings: Settings,
        files: PemFiles,
    ) -> Result<Arc<Self>, Error> {
        let keys = Keys::of(&root);
        let certificates = Arc::new(Certificates::open(
            keys.clone(),
            settings,
            files,
            &services,
        )?);
        let detour = Arc::new(ToSidecars::new(&certificates));
        services.upstream.divert(Arc::clone(&detour) as _);
        let signer = keys.signer()?;
        let secret = signer.sign(RECEIPTS, &());
        let secret = secret.map_err(|error| Error::Svid(error.to_string()))?;
        let sidecars = Self {
            signer,
            joins: Mutex::new(Joins::open(keys)?),
            members: Mutex::new(Members::open(&root)?),
            root: Mutex::new(root),
            published: Mutex::default(),
            progress: watch::Sender::new((Arc::default(), Instant::now())),
            views: Mutex::default(),
            batch_locks: Mutex::default(),
            quotas: Quotas::default(),
            receipt_key: ReceiptKey::new(&secret),
            receipts: quick_cache::sync::Cache::new(RECEIPTS_MAX),
            credits: Mutex::new(Credits::new(services.clock.now_ms())),
            wake: Notify::new(),
            is_restore_recorded: AtomicBool::new(false),
            services,
            certificates,
            detour,
        };
        sidecars
            .certificates
            .peers
            .set_seal_key(&sidecars.seal_key());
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

    /// The key with which the nucleus and its replicas seal the chains that they deliver.
    pub fn seal_key(&self) -> Vec<u8> {
        let id = kgents_types::caller::nucleus_id(&self.settings().trust_domain);
        self.receipt_key.derive(&id)
    }

    /// The revoked identities.
    pub fn revoked(&self) -> Arc<kgents_svid::Revocations> {
        self.certificates.peers.revoked()
    }

    /// The sidecars of each agent that has some.
    pub fn endpoints(&self) -> Arc<std::collections::BTreeMap<String, items::EndpointItem>> {
        self.detour.endpoints.load_full()
    }

    /// The key by which sidecars recognise this mesh.
    pub fn mesh_key(&self) -> PublicKey {
        self.signer.public_key()
    }

    /// The sidecars, by id.
    pub fn list(&self) -> Vec<SidecarView> {
        let published = self.progress.borrow().0.number;
        let now_ms = self.services.clock.now_ms();
        let members = self.members.lock().all.clone();
        let account = |id| self.services.journal.sidecar(id).unwrap_or_default();
        members
            .iter()
            .map(|(id, member)| member.view(id, published, now_ms, &account(id)))
            .collect()
    }

    /// Publishes changes and expires lost sidecars until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let spawn = |work: fn(&Self)| {
            let sidecars = Arc::clone(&self);
            tokio::task::spawn_blocking(move || work(&sidecars))
        };
        let publishing = async {
            loop {
                if self.members.lock().active() == 0 {
                    self.wake.notified().await;
                }
                let _ = spawn(Self::publish).await;
                let _ = tokio::time::timeout(PUBLISH_EVERY, self.wake.notified()).await;
            }
        };
        let maintenance = async {
            loop {
                self.services.clock.sleep(MAINTAIN_EVERY).await;
                let _ = spawn(Self::maintain).await;
            }
        };
        let following = self.certificates.workload_bundle.follow(self.settings());
        tokio::join!(publishing, maintenance, following);
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.certificates.settings
    }

    /// The view of an identity that has an active sidecar.
    pub(crate) fn view(&self, principal: &Principal) -> SharedView {
        let new = || {
            let mut epoch = [0; 8];
            self.services.exchange.random.fill(&mut epoch);
            let key = self.receipt_key.derive(principal.svid());
            Arc::new(View::new(principal.clone(), u64::from_le_bytes(epoch), key).into())
        };
        let mut views = self.views.lock();
        Arc::clone(views.entry(principal.svid().to_owned()).or_insert_with(new))
    }

    /// Builds the audit event for a sidecar's action. A `reason` marks the action as failed.
    pub(crate) fn event(
        &self,
        kind: ActionType,
        svid: &str,
        id: &str,
        operation: &str,
        reason: Option<Reason>,
    ) -> AgentAuditEvent {
        let outcome = if reason.is_some() {
            DecisionOutcome::Failed
        } else {
            DecisionOutcome::Allowed
        };
        let target = &format!("sidecar:{id}");
        self.services.exchange.event(Notice {
            kind,
            svid,
            target,
            operation,
            outcome,
            reason,
        })
    }

    /// Stores the list of sidecars, if it changed. Blocks.
    pub(crate) fn save_members(&self, now_ms: u64) -> Result<(), Error> {
        Members::save(&self.members, &self.root.lock(), now_ms)
    }

    /// The id and the replaced deciders of each sidecar that is in contact.
    pub fn deciders(&self) -> Vec<(String, BTreeMap<String, String>)> {
        self.members.lock().deciders()
    }

    /// The digest of the policy decider's replacement.
    fn policy_decider(&self) -> Option<String> {
        let digest = self
            .services
            .deciders
            .policy
            .replaceable()
            .replacement_digest()?;
        Some(format!("sha256:{digest}"))
    }

    pub(crate) fn find_endpoints(&self) {
        let members = self.members.lock();
        let directory = self.services.registry.directory();
        let mut endpoints = members.endpoints(
            &directory,
            &self.settings().trust_domain,
            self.policy_decider().as_ref(),
        );
        for (agent, item) in &mut endpoints {
            if let Some(services) = self.services.upstream.service_endpoints.get(agent) {
                pod_readiness::apply(&mut item.endpoint, &services);
            }
        }
        self.detour.endpoints.store(Arc::new(endpoints));
    }

    fn publish(&self) {
        let began = Instant::now();
        // `maintain` logs a failure. Only it reads from a database, once a second.
        if self.certificates.keys.are_files() {
            let _ = self.certificates.read_revoked();
        }
        self.find_endpoints();
        let encoder = self.services.registry.embedder().name().map(str::to_owned);
        let credit = self.credit_tables();
        let mut needing_relay = self
            .members
            .lock()
            .needing_relay(self.policy_decider().as_ref());
        // A deleted agent's sidecar relays its calls, and is told why they are refused. Callees refuse
        // one that does not. It stays a member here, since the card may return.
        let mut revoked = Arc::unwrap_or_clone(self.revoked());
        let deleted = self.of_deleted_agents();
        revoked.extend(deleted.iter().map(|svid| (svid.clone(), u64::MAX)));
        needing_relay.extend(deleted);
        let sidecar_state = SidecarState {
            needing_relay,
            credit,
            settings: items::Settings {
                encoder,
                ..self.settings().published.clone()
            },
            bundle: self.certificates.bundle(),
            processes: self.members.lock().active() + 1,
            revoked: &revoked,
            endpoints: self.detour.endpoints.load_full(),
        };
        match self.published.lock().refresh(&self.services, sidecar_state) {
            Ok(snapshot) => drop(self.progress.send_replace((snapshot, began))),
            Err(error) => tracing::error!(%error, "cannot publish the policies to sidecars"),
        }
    }

    fn maintain(&self) {
        self.certificates.refresh();
        let mut members = self.members.lock();
        let now = Instant::now();
        members.discount_pause(MAINTAIN_EVERY, now);
        let limit = if members.has_clock_stepped(self.services.clock.now_ms(), now) {
            Duration::MAX
        } else {
            self.settings().age_max + LOST_MARGIN
        };
        let revoked = self.certificates.peers.revoked();
        let gone = members.all.iter().filter(|(_, member)| {
            member.is_active() && (member.silence_at(now) > limit || member.is_revoked(&revoked))
        });
        for (id, member) in gone
            .map(|(id, member)| (id.clone(), member.clone()))
            .collect::<Vec<_>>()
        {
            let (state, reason) = if member.is_revoked(&revoked) {
                (State::Revoked, Reason::SidecarRevoked)
            } else {
                (State::Lost, Reason::SidecarLost)
            };
            let gap = |account: &SidecarAccount, held: u64| {
                let shipped = account.shipped;
                let seen = timestamp(member.seen_ms);
                let known = member.records.saturating_sub(shipped);
                let gap = format!(
                    "records after the first {shipped} are missing, {known} or more; last heard {seen}; \
                     {held} leased tokens count as spent"
                );
                tracing::warn!(
                    sidecar = id,
                    gap,
                    reason = reason.as_str(),
                    "a sidecar is lost"
                );
                self.event(
                    ActionType::Gap,
                    &member.svid,
                    &id,
                    &gap,
                    Some(reason.clone()),
                )
            };
            let journal = &self.services.journal;
            let written_off = if state == State::Revoked {
                journal.revoke_lease(&id, gap)
            } else {
                journal.forfeit_lease(&id, |account| gap(account, account.grant.held()))
            };
            if written_off.is_ok() {
                members.set_state(&id, state);
                self.wake.notify_one();
            }
        }
        drop(members);
        if let Err(error) = self.save_members(self.services.clock.now_ms()) {
            tracing::error!(%error, "cannot store the list of sidecars");
        }
        self.charge_unreported(None);
        let members = self.members.lock();
        self.services
            .journal
            .retain_sidecars(|id| members.all.contains_key(id));
        let active = members.all.values().filter(|member| member.is_active());
        let active: HashSet<&String> = active.map(|member| &member.svid).collect();
        self.views.lock().retain(|svid, _| active.contains(svid));
        drop(members);
        self.batch_locks
            .lock()
            .retain(|_, lock| Arc::strong_count(lock) > 1);
        self.find_endpoints();
    }
}
