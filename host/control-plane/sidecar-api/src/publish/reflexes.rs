//! Decides where each request reflex runs, and encodes its item. The place of a reflex without `to`
//! depends on the others, so each change decides it again for all of those.

use crate::model::binary;
use bytes::Bytes;
use kgents_engine::reflexes::ExpressionInputs;
use kgents_peer::items::ReflexItem;
use kgents_reflex_host::reflexes::{Candidate, Owner, Rule, is_repeated};
use kgents_view::detect::ChangedRule;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) type Entries = BTreeMap<String, Arc<ReflexEntry>>;

pub(crate) struct ReflexEntry {
    pub to: Option<String>,
    pub from: Option<String>,
    pub runs_in_sidecars: bool,
    /// Whether the sidecars of its callers' callees run it too.
    pub is_repeated: bool,
    pub item: Option<Bytes>,
}

/// The reflexes without `to` that fit a sidecar.
#[derive(Default)]
pub(super) struct Placement(BTreeMap<String, Placeable>);

struct Placeable {
    rule: Arc<dyn Rule>,
    inputs: Option<ExpressionInputs>,
    in_sidecars: Arc<ReflexEntry>,
    in_nucleus: Arc<ReflexEntry>,
}

impl Placeable {
    fn candidate(&self) -> Candidate<'_> {
        Candidate {
            rule: &*self.rule,
            inputs: self.inputs,
        }
    }
}

impl Placement {
    /// Applies the changes to `entries`. Blocks, because it tries rules on placeholders.
    pub fn apply(&mut self, changes: Vec<(String, Option<ChangedRule>)>, entries: &mut Entries) {
        let mut is_affected = false;
        for (name, changed) in changes {
            entries.remove(&name);
            is_affected |= self.0.remove(&name).is_some();
            let Some(ChangedRule { item, owner, rule }) = changed else {
                continue;
            };
            let Some(code) = item.code.as_ref().filter(|_| item.to.is_none()) else {
                entries.insert(name, entry(item, &owner, false));
                continue;
            };
            let without_code = ReflexItem {
                to: None,
                from: item.from.clone(),
                code: None,
            };
            let placeable = Placeable {
                inputs: ExpressionInputs::read(&code.component),
                in_nucleus: entry(without_code, &owner, false),
                in_sidecars: entry(item, &owner, is_repeated(rule.manifest())),
                rule,
            };
            self.0.insert(name, placeable);
            is_affected = true;
        }
        if is_affected {
            self.place(entries);
        }
    }

    fn place(&self, entries: &mut Entries) {
        let repeated = self.0.values().filter(|one| one.in_sidecars.is_repeated);
        let repeated: Vec<_> = repeated.map(Placeable::candidate).collect();
        for (name, placeable) in &self.0 {
            let checked = placeable.candidate().check_repeatable(&repeated);
            let entry = match checked {
                Ok(()) => &placeable.in_sidecars,
                Err(_) => &placeable.in_nucleus,
            };
            let before = entries.insert(name.clone(), Arc::clone(entry));
            if let Err(reason) = checked
                && before.is_none_or(|before| before.runs_in_sidecars)
            {
                tracing::info!(reflex = name, %reason, "sidecars relay the calls that a reflex sees");
            }
        }
    }
}

/// A sidecar ignores the elements after those that it knows.
fn entry(item: ReflexItem, owner: &Owner, is_repeated: bool) -> Arc<ReflexEntry> {
    Arc::new(ReflexEntry {
        runs_in_sidecars: item.code.is_some(),
        is_repeated,
        item: binary(&(&item, owner, is_repeated)),
        to: item.to,
        from: item.from,
    })
}
