//! The replicated request reflexes.
//!
//! A reflex that guards an agent (`to`) runs at that agent's sidecar. The others run at the caller's,
//! and again at the callee's if a caller gains by skipping them. If a matching reflex cannot run
//! here, the call goes through the nucleus.

use super::nucleus_rules::{NucleusRule, NucleusRules, SYNC_SKEW};
use super::{Agents, Changes, Policies};
use anyhow::Context as _;
use kgents_peer::items::{self, ReflexItem};
use kgents_ports::clock::SystemClock;
use kgents_ports::principal::Principal;
use kgents_reflex_host::metrics::ReflexMetrics;
use kgents_reflex_host::reflexes::{LimitSpec, Owner, Reflexes};
use kgents_view::install::ReflexInstaller;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::time::Instant;
use tracing::debug;

pub struct Rules {
    pub outbound: Arc<Reflexes>,
    pub inbound: Arc<Reflexes>,
    /// The rules of the agent's callers. An `allow` among them skips none of `inbound`.
    pub repeated: Arc<Reflexes>,
    who: Principal,
    at_nucleus: RwLock<NucleusRules>,
    agents: Arc<Agents>,
    installer: ReflexInstaller,
    limits: Mutex<Vec<LimitSpec>>,
}

impl Rules {
    pub(super) fn new(
        who: &Principal,
        policies: &Arc<Policies>,
        agents: &Arc<Agents>,
        metrics: &ReflexMetrics,
    ) -> std::io::Result<Self> {
        let start = |place: fn(Reflexes) -> Reflexes| {
            let agents = Arc::clone(agents);
            let directory = Box::new(move || agents.directory.load_full());
            // No staleness check: a stale replica must refuse the call, not disable a rule.
            let policy = Arc::clone(&policies.store);
            let trust_domain = who.trust_domain().to_owned();
            let reflexes = Arc::new(place(Reflexes::in_sidecar(
                policy,
                directory,
                Arc::new(SystemClock),
                trust_domain,
                metrics.clone(),
            )));
            reflexes.start().map(|()| reflexes)
        };
        Ok(Self {
            outbound: start(Reflexes::at_caller)?,
            inbound: start(std::convert::identity)?,
            repeated: start(Reflexes::at_callee)?,
            agents: Arc::clone(agents),
            who: who.clone(),
            at_nucleus: RwLock::default(),
            installer: ReflexInstaller::default(),
            limits: Mutex::default(),
        })
    }

    /// Finds a nucleus-only reflex whose filters match `to` and this caller.
    pub fn at_nucleus(&self, to: Option<&str>, caller: &Principal) -> Option<String> {
        let rules = self.at_nucleus.read();
        let name = rules.relaying(to, caller.entity(), Instant::now);
        name.map(str::to_owned)
    }

    /// Finds a nucleus-only reflex that sees this caller's calls to the sidecar's agent.
    pub fn refusing_direct_calls(&self, caller: &Principal) -> Option<String> {
        let rules = self.at_nucleus.read();
        let refusing = |to| rules.refusing(to, caller.entity(), Instant::now);
        let name = refusing(Some(self.who.agent_name())).or_else(|| refusing(None));
        name.map(str::to_owned)
    }

    /// Whether a reflex that direct calls must pass failed to load, for example on another processor.
    pub fn lacks_inbound_rules(&self) -> bool {
        self.at_nucleus.read().has_unloadable()
    }

    pub(super) fn apply(&self, changes: &Changes<'_>) -> anyhow::Result<()> {
        for (name, value) in changes.below(items::REFLEX) {
            let item = value
                .map(decode)
                .transpose()
                .with_context(|| format!("cannot read the reflex `{name}`"))?;
            match item {
                Some(item) => self.replace(name, item),
                None => self.remove(name),
            }
        }
        self.at_nucleus.write().expire(Instant::now());
        if let Some(limits) = changes.json::<Vec<LimitSpec>>(items::LIMITS)? {
            debug!(count = limits.len(), "installing the rate limits");
            let own = |limits: &[LimitSpec]| {
                let mut own = limits.to_vec();
                own.retain(|limit| self.is_caller(limit.caller.as_deref()));
                own
            };
            let mut before = self.limits.lock();
            self.outbound.adopt_limits(&own(&before), &own(&limits));
            self.repeated.adopt_limits(&before, &limits);
            *before = limits;
        }
        Ok(())
    }

    fn is_caller(&self, name: Option<&str>) -> bool {
        name.is_none_or(|name| name == self.who.entity())
    }

    fn remove(&self, name: &str) {
        debug!(reflex = name, "removing a reflex");
        self.at_nucleus.write().remove(name, Instant::now());
        for reflexes in [&self.outbound, &self.inbound, &self.repeated] {
            reflexes.withdraw(name);
        }
    }

    /// Replaces a reflex. The new version is active before the old one is removed.
    fn replace(&self, name: &str, published: Published) {
        let Published {
            item: ReflexItem { to, from, code },
            owner,
            is_repeated,
        } = published;
        let is_outbound = to.is_none() && self.is_caller(from.as_deref());
        let is_inbound = to.as_deref() == Some(self.who.agent_name());
        let hosts = [
            (&self.outbound, is_outbound),
            (&self.inbound, is_inbound),
            (&self.repeated, is_repeated),
        ];
        let checked_callers = self.inbound.owner(name).or(self.repeated.owner(name));
        let runs_here = code.as_ref().is_some_and(|code| {
            let mut wanted = hosts.iter().filter(|(_, is_wanted)| *is_wanted);
            let deployed = wanted
                .try_for_each(|(reflexes, _)| self.installer.deploy(reflexes, code, owner.clone()));
            let log = |error: &anyhow::Error| {
                let error = format!("{error:#}");
                tracing::error!(reflex = name, error, "cannot run a reflex here");
            };
            deployed.inspect_err(log).is_ok()
        });
        let now = Instant::now();
        if runs_here {
            debug!(
                reflex = name,
                is_outbound, is_inbound, is_repeated, "installed a reflex"
            );
            self.at_nucleus.write().remove(name, now);
        } else {
            debug!(reflex = name, "a reflex runs only in the nucleus");
            // A reflex that was in force here, or that comes with the agent, must not lapse.
            let is_new = self.agents.own().is_some() && checked_callers.is_none();
            let refuses_from = if is_new { now + SYNC_SKEW } else { now };
            let refuses = code.is_none() || is_inbound || is_repeated;
            let rule = NucleusRule {
                to,
                from,
                refuses_from: refuses.then_some(refuses_from),
                is_unloadable: refuses && code.is_some(),
                removed_at: None,
            };
            self.at_nucleus.write().insert(name, rule);
        }
        for (reflexes, is_wanted) in hosts {
            if !(is_wanted && runs_here) {
                reflexes.withdraw(name);
            }
        }
    }
}

/// A reflex as the nucleus publishes it.
struct Published {
    item: ReflexItem,
    owner: Owner,
    /// Whether the callee's sidecar runs it too.
    is_repeated: bool,
}

/// An older nucleus sends no owner. Its reflexes all need a policy, and run in name order. One that
/// has not checked which reflexes can run twice sends no flag, and they run only at the caller.
fn decode(bytes: &[u8]) -> anyhow::Result<Published> {
    let (item, rest) = postcard::take_from_bytes(bytes)?;
    let (owner, rest) = match rest {
        [] => (Owner::MeshNamespace, rest),
        rest => postcard::take_from_bytes(rest)?,
    };
    let is_repeated = !rest.is_empty() && postcard::from_bytes(rest)?;
    Ok(Published {
        item,
        owner,
        is_repeated,
    })
}
