//! Chooses the edits that can be stored. Every leader must be able to start with the stored files, and
//! must not allow more with them than the last one did.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::Path;

use kgents_authorization::partial::covers;
use kgents_config::folder::{
    self, AGENTS, BUDGETS, BudgetFiles, PHEROMONES, POLICIES, PolicyScan, REFLEXES, ROUTING,
};
use kgents_config::snapshot::{Snapshot, part_of};
use kgents_config::{MESH_FILE, PolicyFile};

use super::replica::Replica;
use crate::{deciders, policies};

impl Replica {
    /// Writes `files` to the copy. Returns them with the stored version of mesh.yaml, and of each file
    /// whose edit is invalid or held back by an invalid one.
    pub(super) fn valid_parts(&mut self, files: Snapshot) -> anyhow::Result<Snapshot> {
        self.update_copy(&files)?;
        let changed = files.differences(&self.stored.files);
        let mut valid = files.clone();
        for part in BTreeSet::from_iter(changed.iter().map(|path| part_of(path))) {
            let paths = changed.iter().filter(|path| part_of(path) == part);
            let paths: Vec<String> = paths.cloned().collect();
            let is_blank = |path: &String| {
                let bytes = files.0.get(path).and_then(|file| file.bytes.as_ref());
                bytes.is_some_and(|bytes| bytes.trim_ascii().is_empty())
            };
            let is_policy_emptied = part == POLICIES && paths.iter().any(is_blank);
            if !is_policy_emptied && self.is_valid(part, &files) {
                continue;
            }
            let storable = self.storable(part, &files, paths.clone());
            self.update_copy(&files)?;
            let storable = storable?;
            paths.iter().for_each(|path| valid.take(path, &storable));
        }
        Ok(valid)
    }

    /// Whether a part of `files`, which the copy holds, is valid.
    fn is_valid(&self, part: &str, files: &Snapshot) -> bool {
        let copy = self.copy();
        match part {
            POLICIES => folder::read_policies(&copy).is_ok_and(|policies| self.can_load(&policies)),
            BUDGETS => folder::read_budgets(&copy).is_ok(),
            AGENTS => folder::read_cards(&copy, &self.config.mesh).is_ok(),
            ROUTING => folder::read_examples(&copy).is_ok(),
            PHEROMONES => folder::read_pheromones(&copy).is_ok(),
            // Their loader stores the last good version of each file.
            REFLEXES => true,
            MESH_FILE => false,
            // So does the loader of the deciders, which needs no entry that is unreadable.
            decider => files.0.get(decider).is_none_or(|file| file.bytes.is_some()),
        }
    }

    /// Returns `files`, which the copy holds, without those edits among `paths` that cannot be stored.
    /// It tries them out in the copy's `part`.
    fn storable(
        &mut self,
        part: &str,
        files: &Snapshot,
        mut paths: Vec<String>,
    ) -> anyhow::Result<Snapshot> {
        let copy = self.copy();
        let mut stored = files.clone();
        for path in &paths {
            stored.take(path, &self.stored.files);
        }
        match part {
            POLICIES => {
                let latest = folder::scan_policies(&copy);
                self.update_copy(&stored)?;
                let held_back = self.held_back(&latest, &folder::readable_policies(&copy));
                paths.retain(|path| {
                    let name = path.trim_start_matches(POLICIES).trim_start_matches('/');
                    let is_held = |held: &String| covers(name, held) || covers(held, name);
                    !held_back.iter().any(is_held)
                });
            }
            BUDGETS => {
                let latest = BudgetFiles::read(&copy).unwrap_or_default();
                self.update_copy(&stored)?;
                let before = BudgetFiles::read(&copy).unwrap_or_default();
                let held_back = before.with_valid_edits(&latest).differences(&latest);
                paths.retain(|path| !held_back.iter().any(|held| held == Path::new(path)));
            }
            AGENTS => {
                let errors = folder::read_cards(&copy, &self.config.mesh).err();
                let errors = errors.unwrap_or_default();
                paths.retain(|path| !errors.iter().any(|error| error.file == Path::new(path)));
            }
            _ => return Ok(stored),
        }
        let storable = folder::take_valid(stored.0, &files.0, paths, |trial| {
            let trial = Snapshot(trial.clone());
            self.update_copy(&trial).is_ok() && self.is_valid(part, &trial)
        });
        Ok(Snapshot(storable))
    }

    /// The names of the policy files whose latest version does not wholly replace the `stored` one.
    fn held_back(&self, latest: &PolicyScan, stored: &[PolicyFile]) -> Vec<String> {
        let select = || {
            let decider = self.policy.clone().map_or_else(deciders::policy, Ok)?;
            policies::latest(latest).select(&decider, &deciders::sources(stored))
        };
        match select() {
            Ok(selection) => [
                Vec::from_iter(selection.held_back),
                latest.unreadable.clone(),
            ]
            .concat(),
            Err(error) => {
                tracing::error!(%error, "cannot compare the policies; storing none of their edits");
                vec![String::new()]
            }
        }
    }

    /// Whether the next leader could start with these policies. A replacement of the policy decider
    /// may refuse valid ones.
    fn can_load(&self, policies: &[PolicyFile]) -> bool {
        match &self.policy {
            Some(decider) => decider
                .load_limited(&deciders::sources(policies), NonZeroUsize::MIN)
                .is_ok(),
            None => deciders::validate_policies(policies).is_ok(),
        }
    }
}
