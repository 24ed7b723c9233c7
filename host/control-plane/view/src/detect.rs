//! Detects changes at the leader, without comparing contents.

use std::collections::BTreeMap;
use std::sync::Arc;

use kgents_directory::Directory;
use kgents_engine::reflexes::{Manifest, Trigger};
use kgents_peer::items::ReflexItem;
use kgents_reflex_host::reflexes::{Owner, Rule};

/// The versions that a view was last made from.
#[derive(Default)]
pub struct Versions {
    directory: Option<(Arc<Directory>, u64)>,
    rules: BTreeMap<String, Arc<dyn Rule>>,
}

/// A request reflex that is new or has changed.
pub struct ChangedRule {
    /// Its filters, and its code if followers can run it.
    pub item: ReflexItem,
    /// Where it was defined.
    pub owner: Owner,
    /// The deployed reflex.
    pub rule: Arc<dyn Rule>,
}

impl Versions {
    /// Whether the directory or `offers`, the change counter of MCP tool lists, is new.
    pub fn have_agents_changed(&mut self, directory: &Arc<Directory>, offers: u64) -> bool {
        let before = self.directory.replace((Arc::clone(directory), offers));
        before.is_none_or(|before| !Arc::ptr_eq(&before.0, directory) || before.1 != offers)
    }

    /// The changes among `rules` by name, with `None` for a removal. Compiles the reflexes that
    /// followers `may_run`, which blocks.
    pub fn changed_rules(
        &mut self,
        rules: Vec<(Arc<dyn Rule>, Owner)>,
        may_run: fn(&Manifest) -> bool,
    ) -> Vec<(String, Option<ChangedRule>)> {
        let mut before = std::mem::take(&mut self.rules);
        let mut changes = Vec::new();
        for (rule, owner) in rules {
            let name = rule.manifest().name.clone();
            self.rules.insert(name.clone(), Arc::clone(&rule));
            if !before
                .remove(&name)
                .is_some_and(|known| Arc::ptr_eq(&known, &rule))
            {
                let item = item(&*rule, may_run(rule.manifest()));
                tracing::debug!(
                    reflex = name,
                    has_code = item.as_ref().is_some_and(|item| item.code.is_some()),
                    "publishing a changed reflex to followers"
                );
                changes.push((name, item.map(|item| ChangedRule { item, owner, rule })));
            }
        }
        changes.extend(before.into_keys().map(|name| (name, None)));
        changes
    }
}

fn item(rule: &dyn Rule, has_code: bool) -> Option<ReflexItem> {
    let reflex = &rule.manifest().name;
    let Trigger::Request { to, from } = rule.manifest().trigger.clone() else {
        return None;
    };
    let code = has_code.then(|| rule.precompiled()).flatten();
    let failed = |error: &_| tracing::error!(reflex, %error, "cannot compile a reflex for sidecars and standbys");
    let code = code.and_then(|code| code.inspect_err(failed).ok());
    Some(ReflexItem { to, from, code })
}
