//! The request reflexes of a standby. It runs those without state, and knows which calls the others
//! and the rate limits apply to.

use std::collections::BTreeMap;
use std::sync::Arc;

use kgents_engine::reflexes::CallKind;
use kgents_peer::items::ReflexItem;
use kgents_ports::principal::Principal;
use kgents_reflex_host::reflexes::{Owner, Reflexes};
use kgents_view::install::ReflexInstaller;
use parking_lot::RwLock;
use tracing::debug;

pub struct Rules {
    pub reflexes: Arc<Reflexes>,
    /// The reflexes that only the leader runs, without their code, and the kinds of call that they see.
    at_leader: RwLock<BTreeMap<String, (ReflexItem, Vec<CallKind>)>>,
    /// The agent and the caller of each rate limit; `None` is any.
    pub limits: RwLock<Vec<(Option<String>, Option<String>)>>,
    installer: ReflexInstaller,
}

impl Rules {
    pub fn new(reflexes: Arc<Reflexes>) -> Self {
        Self {
            reflexes,
            at_leader: RwLock::default(),
            limits: RwLock::default(),
            installer: ReflexInstaller::default(),
        }
    }

    /// Whether a reflex or a rate limit of the leader applies to this caller's calls of `agent`.
    pub fn need_leader(&self, agent: Option<&str>, caller: &Principal) -> bool {
        let applies = |to: &Option<String>| to.as_deref().is_none_or(|to| Some(to) == agent);
        let sees = |item: &ReflexItem, kinds: &[CallKind]| {
            applies(&item.to) && kinds != [CallKind::Models]
        };
        self.any_applies(caller, sees, applies)
    }

    /// Like [`Self::need_leader`], for this caller's model calls.
    pub fn models_need_leader(&self, caller: &Principal) -> bool {
        self.any_applies(
            caller,
            |item, kinds| item.to.is_none() && kinds.contains(&CallKind::Models),
            |target| target.as_deref() == Some(Reflexes::ANY_MODEL),
        )
    }

    fn any_applies(
        &self,
        caller: &Principal,
        reflex_applies: impl Fn(&ReflexItem, &[CallKind]) -> bool,
        limit_applies: impl Fn(&Option<String>) -> bool,
    ) -> bool {
        let is_from =
            |from: &Option<String>| from.as_deref().is_none_or(|from| from == caller.entity());
        let reflexes = self.at_leader.read();
        let limits = self.limits.read();
        reflexes
            .values()
            .any(|(item, kinds)| is_from(&item.from) && reflex_applies(item, kinds))
            || limits
                .iter()
                .any(|(to, from)| is_from(from) && limit_applies(to))
    }

    /// Replaces or removes a reflex. Fails if its item cannot be read.
    pub fn set(&self, name: &str, item: Option<&[u8]>) -> anyhow::Result<()> {
        let Some(item) = item else {
            debug!(reflex = name, "removing a reflex");
            self.at_leader.write().remove(name);
            self.reflexes.withdraw(name);
            return Ok(());
        };
        let ((mut item, owner), rest): ((ReflexItem, Owner), _) = postcard::take_from_bytes(item)?;
        // A leader of an earlier release sends no kinds, and has no reflex with `calls`.
        let kinds = match rest {
            [] => Vec::new(),
            kinds => postcard::from_bytes(kinds)?,
        };
        let deploy = |code| self.installer.deploy(&self.reflexes, &code, owner);
        match item.code.take().map(deploy) {
            Some(Ok(())) => {
                debug!(reflex = name, "installed a reflex");
                self.at_leader.write().remove(name);
                return Ok(());
            }
            Some(Err(error)) => tracing::warn!(
                reflex = name,
                error = format!("{error:#}"),
                "cannot run a reflex here, so its calls go to the leader"
            ),
            None => debug!(reflex = name, "a reflex runs only at the leader"),
        }
        self.at_leader
            .write()
            .insert(name.to_owned(), (item, kinds));
        self.reflexes.withdraw(name);
        Ok(())
    }
}
