//! Chooses the policies that are in force while some of their files are invalid.
//!
//! Each valid file applies, and an invalid one keeps its last valid version. An invalid file may also
//! be meant to have a `forbid` that was never in force. Then nothing widens access beside it: a
//! `forbid` that leaves another file stays, and a new `permit` waits.
//!
//! A file is a [`Source`], so a Policy resource counts as one.

mod statement;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::num::NonZeroUsize;

use kgents_engine::deciders::policy::Source;
use kgents_engine::{LoadError, Policy};

use crate::PolicyStore;
use statement::{Statement, may_forbid};

/// How the files of `kgents access grant` and `kgents agents add --allow` begin. An administrator has
/// asked for each of them alone, so it belongs to no change of an invalid file.
const GENERATED: [&str; 2] = [
    "// To undo this grant: ",
    "// Written by `kgents agents add",
];
/// Leaves room for a suffix within the decider's limit for an id.
const KEPT_ID_BYTES_MAX: usize = 100;

/// The current state of a set's files.
#[derive(Default)]
pub struct Latest {
    /// The files that could be read. Their Cedar may be invalid.
    pub sources: Vec<Source>,
    /// The names of those that could not; see [`covers`].
    pub unreadable: Vec<String>,
    /// The names of the empty files, such as a failed export leaves. They keep their `forbid`s.
    pub emptied: Vec<String>,
    /// Whether the files change together, as in a checkout. Otherwise no `permit` waits.
    pub change_together: bool,
}

/// The policies to put in force.
#[derive(Default)]
pub struct Selection {
    /// The files, by name. The `forbid`s that stay are in the text of an invalid or empty file.
    pub sources: Vec<Source>,
    /// The errors of the latest sources that are invalid, by name.
    pub invalid: BTreeMap<String, LoadError>,
    /// The names of the sources whose latest change is not wholly in force.
    pub held_back: BTreeSet<String>,
    /// What stays or waits, one line each, which begins with the file that is the cause.
    pub notes: BTreeSet<String>,
}

/// Whether `source` is this file, or one of its resources. The empty name covers every source.
pub fn covers(file: &str, source: &str) -> bool {
    let rest = source.strip_prefix(file);
    file.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Latest {
    /// Whether these files replace `before` wholly, provided that they load together.
    pub fn is_complete(&self, before: &[Source]) -> bool {
        let is_kept = |old: &Source| self.is_emptied(&old.name) && old.text.contains("forbid");
        self.unreadable.is_empty() && !before.iter().any(is_kept)
    }

    fn is_emptied(&self, source: &str) -> bool {
        self.emptied.iter().any(|file| covers(file, source))
    }

    /// Chooses what replaces `before`, the sources in force. Blocks.
    ///
    /// # Errors
    /// If the decider fails, or `before` does not parse.
    pub fn select(&self, decider: &Policy, before: &[Source]) -> Result<Selection, LoadError> {
        let old = Statement::all(decider, before)?;
        let (mut sources, invalid) = self.find_valid(decider, before, &old);
        let is_invalid = |name: &str| {
            invalid.contains_key(name) || self.unreadable.iter().any(|file| covers(file, name))
        };
        sources.extend(before.iter().filter(|old| is_invalid(&old.name)).cloned());
        let written = Statement::all(decider, &sources)?;
        let mut selection = Selection {
            held_back: invalid.keys().cloned().collect(),
            ..Selection::default()
        };

        // A policy may have moved from an invalid file to a valid one.
        let valid = written.iter().filter(|one| !is_invalid(&one.source));
        let valid_ids: HashSet<&String> = valid.map(|one| &one.id).collect();
        let mut statements = written.clone();
        statements.retain(|one| !is_invalid(&one.source) || !valid_ids.contains(&one.id));

        let mut suspects = self.sources.iter();
        let suspect = suspects.find(|one| invalid.contains_key(&one.name) && may_forbid(&one.text));
        let suspect = suspect.map(|one| &one.name).or(self.unreadable.first());
        if let Some(suspect) = suspect.filter(|_| self.change_together) {
            selection.hold_new_permits(&mut statements, &old, &sources, suspect);
        }
        selection.sources = with_only(sources, &written, &statements);
        selection.keep_forbids(&statements, &old, |source| {
            if is_invalid(source) || self.is_emptied(source) {
                Some(source.to_owned())
            } else {
                suspect.cloned()
            }
        });
        selection.sources.sort_by(|a, b| a.name.cmp(&b.name));
        selection.invalid = invalid;
        Ok(selection)
    }

    /// Returns the sources that load together, and the errors of the others.
    fn find_valid(
        &self,
        decider: &Policy,
        before: &[Source],
        old: &[Statement],
    ) -> (Vec<Source>, BTreeMap<String, LoadError>) {
        let load = |sources: &[Source]| decider.load_limited(sources, NonZeroUsize::MIN).map(drop);
        let texts: HashMap<_, _> = before.iter().map(|one| (&one.name, &one.text)).collect();
        let is_changed = |source: &Source| texts.get(&source.name) != Some(&&source.text);
        let owners: HashMap<_, _> = old.iter().map(|one| (&one.id, &one.source)).collect();
        let takes_an_id = |source: &Source| {
            let own = Statement::all(decider, std::slice::from_ref(source)).unwrap_or_default();
            let mut owners = own.iter().filter_map(|one| owners.get(&one.id));
            owners.any(|owner| **owner != source.name)
        };
        // The decider reports a duplicate id against the later file.
        let mut valid = self.sources.clone();
        valid.sort_by_cached_key(|source| is_changed(source).then(|| takes_an_id(source)));
        let mut blamed: Vec<Source> = Vec::new();
        while let Err(error) = load(&valid) {
            let count = blamed.len();
            if let LoadError::Problems(problems) = &error {
                let names: HashSet<&String> = problems.iter().map(|one| &one.source).collect();
                blamed.extend(valid.extract_if(.., |source| names.contains(&source.name)));
            }
            if blamed.len() == count {
                blamed.extend(valid.extract_if(.., |source| is_changed(source)));
                break;
            }
        }
        // A file may have been blamed only for an id that it shares with an invalid one.
        let mut invalid = BTreeMap::new();
        for source in blamed {
            let name = source.name.clone();
            valid.push(source);
            if let Err(error) = load(&valid) {
                valid.pop();
                invalid.insert(name, error);
            }
        }
        (valid, invalid)
    }
}

impl Selection {
    /// Removes the permits that were added to a file. Those that replace one of its permits apply,
    /// because an edit may narrow a permit that callers depend on.
    fn hold_new_permits(
        &mut self,
        statements: &mut Vec<Statement>,
        old: &[Statement],
        sources: &[Source],
        suspect: &str,
    ) {
        let known: HashSet<String> = old.iter().map(Statement::meaning).collect();
        let current: HashSet<String> = statements.iter().map(Statement::meaning).collect();
        let is_deleted = |one: &&Statement| !one.is_forbid && !current.contains(&one.meaning());
        let is_generated = |one: &&Source| GENERATED.iter().any(|it| one.text.starts_with(it));
        let edited = old.iter().filter(is_deleted).map(|one| &one.source);
        let generated = sources.iter().filter(is_generated).map(|one| &one.name);
        let exempt: HashSet<&String> = edited.chain(generated).collect();
        let waits = |one: &mut Statement| {
            let is_new = !known.contains(&one.meaning()) && !exempt.contains(&one.source);
            is_new && !one.is_forbid && !one.needs_approval
        };
        for Statement { source, .. } in statements.extract_if(.., waits) {
            self.notes.insert(format!(
                "{suspect}: it may be meant to forbid, so the new permits of {source} wait until \
                 it is valid"
            ));
            self.held_back.insert(source);
        }
    }

    /// Adds each `forbid` that `statements` lack to the file that `keeper` names for its source.
    fn keep_forbids(
        &mut self,
        statements: &[Statement],
        old: &[Statement],
        keeper: impl Fn(&str) -> Option<String>,
    ) {
        let mut meanings: HashSet<String> = statements.iter().map(Statement::meaning).collect();
        let mut ids: HashSet<String> = statements.iter().map(|one| one.id.clone()).collect();
        for forbid in old.iter().filter(|one| one.is_forbid) {
            let Some(name) = keeper(&forbid.source) else {
                continue;
            };
            if !meanings.insert(forbid.meaning()) {
                continue;
            }
            let stem = Some(&*forbid.id).filter(|id| id.len() <= KEPT_ID_BYTES_MAX);
            let mut kept = forbid.clone();
            let mut number = 0;
            while !ids.insert(kept.id.clone()) {
                number += 1;
                kept.id = format!("{}-kept-{number}", stem.unwrap_or("forbid"));
            }
            self.notes.insert(format!(
                "{name}: the forbid `{}` stays in force until this file has valid policies, or is \
                 deleted",
                kept.id
            ));
            self.held_back.insert(kept.source.clone());
            let text = kept.cedar();
            match self.sources.iter_mut().find(|source| source.name == name) {
                Some(source) => source.text.push_str(&text),
                None => self.sources.push(Source { name, text }),
            }
        }
    }
}

/// Rewrites each source of which `remaining` has fewer policies than `written`.
fn with_only(sources: Vec<Source>, written: &[Statement], remaining: &[Statement]) -> Vec<Source> {
    let ids: HashSet<_> = remaining.iter().map(|one| (&one.source, &one.id)).collect();
    let removed = written
        .iter()
        .filter(|one| !ids.contains(&(&one.source, &one.id)));
    let reduced: HashSet<&String> = removed.map(|one| &one.source).collect();
    let rewrite = |source: Source| {
        if !reduced.contains(&source.name) {
            return Some(source);
        }
        let own = remaining.iter().filter(|one| one.source == source.name);
        let text: String = own.map(Statement::cedar).collect();
        (!text.is_empty()).then_some(Source { text, ..source })
    };
    sources.into_iter().filter_map(rewrite).collect()
}

impl PolicyStore {
    /// The decider that loads the policies.
    pub const fn decider(&self) -> &Policy {
        &self.decider
    }

    /// Like [`Self::reload`], for a [`Selection`] of files that have these `problems`.
    pub fn reload_partly(
        &self,
        sources: &[Source],
        problems: Vec<String>,
    ) -> Result<(), LoadError> {
        let loaded = self.reload(sources);
        self.problems.lock().splice(..0, problems);
        loaded
    }
}
