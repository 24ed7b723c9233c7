//! A standby's copy of the leader's agents, policies and reflexes.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use arc_swap::ArcSwap;
use kgents_authorization::PolicyStore;
use kgents_directory::{Agent, Directory, KeywordsOnly};
use kgents_ports::delegation::{OpenCalls, Settings};
use kgents_ports::{Policy as _, Upstream as _};
use kgents_replication::{Cursor, Update};
use kgents_svid::Credentials;
use kgents_view::install::{Changes, Follower, Installed, parse};
use parking_lot::RwLock;
use tokio::sync::watch;
use tracing::debug;

use crate::key::Key;
use crate::link::{Link, RETRY_DELAY};
use crate::messages::{self, Request, Svid, WholeAgent};
use crate::rules::Rules;
use crate::transport::Transport;

/// After a longer pause between two syncs, the leader may have given this standby up. It is less than
/// half of the silence that the leader accepts, since either of two pauses can hide that.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// The result of the last sync.
#[derive(Clone, Copy)]
pub struct Synced {
    /// The leader that it was with.
    pub key: Key,
    /// `None` if the view is unusable.
    pub cursor: Option<Cursor>,
    /// Whether the leader runs on this replica's settings. If not, the leader gets all new calls.
    pub has_same_settings: bool,
    pub at: Instant,
}

pub struct View {
    /// Its revision numbers are local to this replica.
    pub directory: Arc<ArcSwap<Directory>>,
    /// The agents that only the leader calls.
    pub for_leader: RwLock<HashSet<String>>,
    pub policies: Arc<PolicyStore>,
    pub rules: Rules,
    /// The leader's `delegation` in mesh.yaml.
    pub delegation: RwLock<Settings>,
    /// The digests of the leader's replaced deciders. This replica loads them from the database.
    pub deciders: RwLock<Option<BTreeMap<String, String>>>,
    /// Has the leader's stopped requests.
    pub calls: Arc<OpenCalls>,
    pub transport: Arc<Transport>,
    pub cluster: Arc<str>,
    pub settings_digest: String,
    /// Set after the changes. A call that reads it first sees at least those, and the leader refuses
    /// it if there were more. So a view may change under a call.
    pub synced: watch::Sender<Option<Synced>>,
}

/// Passes the leader's updates to `install`, which may block, until the future is dropped. Each request
/// also shows that this standby runs. Calls `rejoined` when the leader is new, or has not been reached
/// for a while.
pub async fn sync(
    link: &Link,
    standby: &str,
    rejoined: impl Fn(),
    mut install: impl FnMut(Key, &[u8]) -> anyhow::Result<Cursor>,
) {
    let mut cursor = Cursor::default();
    let mut answered: Option<(Key, Instant)> = None;
    loop {
        let request = Request::Sync {
            standby: standby.to_owned(),
            cursor,
        };
        let request = serde_json::to_vec(&request).unwrap_or_default();
        let Some((key, update)) = link.send(&request).await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let before = answered.replace((key, Instant::now()));
        if before.is_none_or(|(leader, at)| leader != key || at.elapsed() > PAUSE_MAX) {
            debug!(
                is_new = before.is_none_or(|(leader, _)| leader != key),
                "joined the leader"
            );
            rejoined();
        }
        let installed = tokio::task::block_in_place(|| install(key, &update));
        // Only a snapshot can repair a partly applied update.
        cursor = installed.as_ref().copied().unwrap_or_default();
        if let Err(error) = installed {
            let error = format!("{error:#}");
            tracing::error!(
                error,
                "cannot use the leader's state, so all calls go to it"
            );
            tokio::time::sleep(RETRY_DELAY * 100).await;
        }
    }
}

impl View {
    /// Whether this replica runs the leader's deciders.
    pub fn has_same_deciders(&self) -> bool {
        self.policies.replaced_deciders().as_deref() == self.deciders.read().as_ref()
    }

    /// Follows the leader; see [`sync`].
    pub async fn follow(&self, link: &Link, standby: &str, rejoined: impl Fn()) {
        let mut held = Installed::default();
        let install = |key, update: &[u8]| {
            let applied = self.apply(update, &mut held);
            let cursor = applied.as_ref().ok().map(|applied| applied.0);
            let has_same_settings = applied.as_ref().is_ok_and(|applied| applied.1);
            let before = self.synced.send_replace(Some(Synced {
                key,
                cursor,
                has_same_settings,
                at: Instant::now(),
            }));
            if cursor.is_some() && before.is_none_or(|before| before.cursor != cursor) {
                debug!(?cursor, has_same_settings, "installed the leader's view");
            }
            applied.map(|applied| applied.0)
        };
        sync(link, standby, rejoined, install).await;
    }

    /// Returns the new cursor, and whether the leader has this replica's settings.
    fn apply(&self, response: &[u8], held: &mut Installed) -> anyhow::Result<(Cursor, bool)> {
        let (update, rest): (Update<'_>, _) = postcard::take_from_bytes(response)?;
        let mut has_same_settings = true;
        if !rest.is_empty() {
            let (digest, rest): (&str, _) = postcard::take_from_bytes(rest)?;
            has_same_settings = digest == self.settings_digest;
            if !rest.is_empty() {
                kgents_logging::set_level(postcard::from_bytes(rest)?);
            }
        }
        held.apply(&update, self, &self.policies)?;
        Ok((update.cursor, has_same_settings))
    }

    /// Fails for an unknown key, since ignoring it could skip a rule.
    fn set(&self, key: &str, value: Option<&[u8]>) -> anyhow::Result<()> {
        let transport = &self.transport;
        if let Some(name) = key.strip_prefix(messages::REFLEX) {
            self.rules.set(name, value)?;
        } else if let Some(agent) = key.strip_prefix(messages::PODS) {
            let pods = parse(value)?.unwrap_or_default();
            transport.servers.service_endpoints.set(agent, pods);
        } else if let Some(agent) = key.strip_prefix(messages::SIDECARS) {
            let mut sidecars = transport.sidecars.write();
            sidecars.remove(agent);
            sidecars.extend(parse(value)?.map(|endpoint| (agent.to_owned(), Arc::new(endpoint))));
        } else if key == messages::LIMITS {
            *self.rules.limits.write() = parse(value)?.unwrap_or_default();
        } else if key == messages::DELEGATION {
            *self.delegation.write() = parse(value)?.unwrap_or_default();
        } else if key == messages::DECIDERS {
            *self.deciders.write() = parse(value)?;
        } else if key == messages::STOPPED {
            let stopped = parse(value)?.unwrap_or_default();
            self.calls.change_stopped(|all| *all = stopped);
        } else if key == messages::REVOKED {
            transport
                .peers
                .set_revoked(parse(value)?.unwrap_or_default());
        } else if key == messages::SVID {
            if let Some(Svid {
                chain,
                key,
                bundle,
                accepts_pod_ids,
                seal_key,
            }) = parse(value)?
            {
                if let Some(key) = seal_key {
                    transport.peers.set_seal_key(&key);
                }
                let credentials =
                    Credentials::new(chain, key, bundle)?.with_pod_ids(accepts_pod_ids);
                transport.peers.install(Arc::new(credentials));
            }
        } else if !key.starts_with(Self::AGENT) && !key.starts_with(Self::POLICIES) {
            anyhow::bail!("it is from a later version");
        }
        Ok(())
    }
}

impl Follower for View {
    const AGENT: &'static str = messages::AGENT;
    const POLICIES: &'static str = messages::POLICIES;

    fn set_rules(&self, changes: &Changes<'_>) -> anyhow::Result<()> {
        changes.0.iter().try_for_each(|(key, value)| {
            self.set(key, *value)
                .with_context(|| format!("cannot read `{key}`"))
        })
    }

    fn set_agents(&self, changes: &Changes<'_>) -> anyhow::Result<()> {
        let changed: HashSet<&str> = changes.below(Self::AGENT).map(|(name, _)| name).collect();
        if changed.is_empty() {
            return Ok(());
        }
        let before = self.directory.load_full();
        let revision = before.revision + 1;
        let mut removed = Vec::new();
        let mut added = Vec::new();
        for (name, value) in changes.below(Self::AGENT) {
            let whole = parse::<WholeAgent>(value);
            let Some(whole) = whole.with_context(|| format!("cannot read the agent `{name}`"))?
            else {
                self.transport.offers.write().remove(name);
                self.for_leader.write().remove(name);
                removed.push(name);
                continue;
            };
            let mut agent: Agent = whole.item.agent(name, revision, &self.cluster)?;
            agent.card.interfaces = whole.interfaces;
            agent.card.credentials = whole.credentials;
            agent.card.call_settings.ca_file = whole.ca_file.map(Arc::from);
            added.push(Arc::new(agent));
            let mut offers = self.transport.offers.write();
            let mut for_leader = self.for_leader.write();
            offers.remove(name);
            offers.extend(whole.item.offer.map(|offer| (name.to_owned(), offer)));
            for_leader.remove(name);
            for_leader.extend(whole.is_for_leader.then(|| name.to_owned()));
        }
        let after = before.changed(revision, &removed, added, &KeywordsOnly)?;
        self.directory.store(Arc::new(after.directory));
        let is_kept =
            |agent: &&Arc<Agent>| agent.card.is_server() && !changed.contains(agent.name.as_str());
        let kept: Vec<_> = before.agents().filter(is_kept).cloned().collect();
        self.transport.servers.keep_servers(&kept);
        Ok(())
    }
}
