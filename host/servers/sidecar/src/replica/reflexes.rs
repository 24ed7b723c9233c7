//! The replicated request reflexes.
//!
//! A reflex that guards an agent (`to`) runs at that agent's sidecar, and the others at the
//! caller's, so each sees a call once. If a matching reflex cannot run here, the call goes through
//! the nucleus.

use super::{Agents, Changes, Policies};
use anyhow::Context as _;
use kgents_peer::items::{self, ReflexItem};
use kgents_ports::clock::SystemClock;
use kgents_ports::principal::Principal;
use kgents_reflex_host::metrics::ReflexMetrics;
use kgents_reflex_host::reflexes::{LimitSpec, Owner, Reflexes};
use kgents_view::install::ReflexInstaller;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use tracing::debug;

pub struct Rules {
    pub outbound: Arc<Reflexes>,
    pub inbound: Arc<Reflexes>,
    who: Principal,
    /// The reflexes that only the nucleus can run, without their code.
    at_nucleus: RwLock<BTreeMap<String, ReflexItem>>,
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
        let start = || {
            let agents = Arc::clone(agents);
            let directory = Box::new(move || agents.directory.load_full());
            // No staleness check: a stale replica must refuse the call, not disable a rule.
            let policy = Arc::clone(&policies.store);
            let trust_domain = who.trust_domain().to_owned();
            let reflexes = Arc::new(Reflexes::in_sidecar(
                policy,
                directory,
                Arc::new(SystemClock),
                trust_domain,
                metrics.clone(),
            ));
            reflexes.start().map(|()| reflexes)
        };
        Ok(Self {
            outbound: start()?,
            inbound: start()?,
            who: who.clone(),
            at_nucleus: RwLock::default(),
            installer: ReflexInstaller::default(),
            limits: Mutex::default(),
        })
    }

    /// Finds a nucleus-only reflex whose filters match `to` and this caller.
    pub fn at_nucleus(&self, to: Option<&str>, caller: &Principal) -> Option<String> {
        let sees = |item: &ReflexItem| {
            item.to.as_deref() == to
                && item
                    .from
                    .as_ref()
                    .is_none_or(|from| from == caller.entity())
        };
        self.at_nucleus
            .read()
            .iter()
            .find(|(_, item)| sees(item))
            .map(|(name, _)| name.clone())
    }

    pub(super) fn apply(&self, changes: &Changes<'_>) -> anyhow::Result<()> {
        for (name, value) in changes.below(items::REFLEX) {
            let item = value
                .map(decode)
                .transpose()
                .with_context(|| format!("cannot read the reflex `{name}`"))?;
            self.replace(name, item);
        }
        if let Some(limits) = changes.json::<Vec<LimitSpec>>(items::LIMITS)? {
            let own = limits.into_iter().filter(|limit| {
                limit
                    .caller
                    .as_ref()
                    .is_none_or(|caller| caller == self.who.entity())
            });
            let limits = own.collect::<Vec<_>>();
            debug!(count = limits.len(), "installing the rate limits");
            let mut before = self.limits.lock();
            self.outbound.adopt_limits(&before, &limits);
            *before = limits;
        }
        Ok(())
    }

    /// Replaces a reflex. The new version is active before the old one is removed.
    fn replace(&self, name: &str, item: Option<(ReflexItem, Owner)>) {
        let (mut item, owner) = item.unzip();
        let mut host = item.as_ref().and_then(|item| match (&item.to, &item.from) {
            (Some(to), _) => (to == self.who.agent_name()).then_some(&self.inbound),
            (None, from) => from
                .as_ref()
                .is_none_or(|from| from == self.who.entity())
                .then_some(&self.outbound),
        });
        let code = item.as_mut().and_then(|item| item.code.take());
        let mut runs_in_sidecars = code.is_some();
        if let (Some(reflexes), Some(code), Some(owner)) = (host, &code, owner)
            && let Err(error) = self.installer.deploy(reflexes, code, owner)
        {
            tracing::error!(
                reflex = name,
                error = format!("{error:#}"),
                "cannot run a reflex here"
            );
            runs_in_sidecars = false;
        }
        match (&item, host) {
            (None, _) => debug!(reflex = name, "removing a reflex"),
            (Some(_), _) if !runs_in_sidecars => {
                debug!(reflex = name, "a reflex runs only in the nucleus")
            }
            (Some(item), Some(_)) => debug!(
                reflex = name,
                is_inbound = item.to.is_some(),
                "installed a reflex"
            ),
            (Some(_), None) => debug!(reflex = name, "skipping a reflex for other agents"),
        }
        match item.filter(|_| !runs_in_sidecars) {
            Some(item) => {
                host = None;
                self.at_nucleus.write().insert(name.to_owned(), item)
            }
            None => self.at_nucleus.write().remove(name),
        };
        for reflexes in [&self.outbound, &self.inbound] {
            if !host.is_some_and(|host| Arc::ptr_eq(host, reflexes)) {
                reflexes.withdraw(name);
            }
        }
    }
}

/// An older nucleus sends no owner. Its reflexes all need a policy, and run in name order.
fn decode(bytes: &[u8]) -> postcard::Result<(ReflexItem, Owner)> {
    match postcard::take_from_bytes(bytes)? {
        (item, []) => Ok((item, Owner::MeshNamespace)),
        (item, owner) => Ok((item, postcard::from_bytes(owner)?)),
    }
}
