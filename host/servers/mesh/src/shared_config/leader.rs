//! Merges the edits of the leader's mesh folder into the stored configuration.

use std::time::SystemTime;

use anyhow::Context as _;
use kgents_config::folder::{PHEROMONES, POLICIES};
use kgents_config::merge::Base;
use kgents_config::snapshot::{Snapshot, part_of};
use kgents_config::{Config, MESH_FILE};

use super::replica::{Replica, is_alone};
use super::store::Stored;

/// The state of a leader that has started.
pub(super) struct Term {
    epoch: i64,
    began: SystemTime,
    /// Whether the folder may have edits that are not merged.
    is_behind: bool,
}

impl Replica {
    /// Returns the configuration that the leader of `epoch` starts with.
    pub fn promote(&mut self, epoch: i64) -> anyhow::Result<Config> {
        self.is_elected = true;
        self.to_lead = None;
        self.stored.fetch(&self.database)?;
        self.scan();
        self.advance()?;
        let head = &self.stored.head;
        // Whether the folder's edits so far were meant for the mesh. A gap in the epochs was a
        // leader of an earlier release, which applied edits without storing them.
        let are_edits_meant = self.is_source()
            || (self.alone_at == Some(head.epoch) && !self.is_outdated())
            || head.author.0 == self.id
            || head.author.1 == self.folder().digest()
            || head.epoch + 1 != epoch;
        let has_new_settings = if self.adopts_folder {
            self.started_ms >= head.settings_ms
        } else {
            self.base.edits(self.sides()).contains(&MESH_FILE.into())
                && (are_edits_meant || !self.is_outdated())
        };
        self.new_settings.take_if(|_| !has_new_settings);
        if self.is_source() || self.is_newest() {
            self.base = Base::of(&self.stored.files);
        } else if !are_edits_meant && self.new_settings.is_none() {
            let mut base = self.base.clone();
            base.hold(self.sides());
            self.base = base;
        }
        let mut files = self.valid_parts(self.base.merge(self.sides()))?;
        files
            .0
            .extend(self.new_settings.clone().map(|new| (MESH_FILE.into(), new)));
        self.load(&files).or_else(|error| {
            // For example, a card that the new mesh.yaml lists is invalid.
            tracing::error!(%error, "cannot apply the mesh folder; keeping the stored configuration");
            self.new_settings = None;
            self.load(&self.stored.files.clone())
        })
    }

    /// Whether the folder replaces the stored files, whatever its base is.
    const fn is_newest(&self) -> bool {
        self.adopts_folder && self.changed_ms >= self.stored.head.files_ms
    }

    /// Stores the configuration of [`Self::promote`], once the mesh has started with it.
    pub fn begin(&mut self, epoch: i64) -> anyhow::Result<()> {
        self.term = Some(Term {
            epoch,
            began: SystemTime::now(),
            is_behind: true,
        });
        self.save(self.copied.clone())
    }

    /// Whether the folder has edits of policies that could not be stored.
    pub fn has_unstored_policies(&self) -> bool {
        let edits = self.base.edits(self.sides());
        edits.iter().any(|path| part_of(path) == POLICIES)
    }

    /// Merges the folder's edits into the copy, and stores the valid ones. The copy gets the invalid
    /// ones too, so that a reload reports them as it does without a database.
    pub fn merge(&mut self) -> anyhow::Result<()> {
        let term = self.term.as_mut().context("the mesh has not started")?;
        let began = term.began;
        term.is_behind = true;
        self.scan();
        if self.is_newest() {
            self.base = Base::of(&self.stored.files);
        }
        self.advance()?;
        let mut merged = self.base.merge(self.sides());
        // Saving a pheromone's file renews the pheromone, even without a change.
        for (path, file) in &self.folder().0 {
            let is_same = merged.version(path) == Some(&file.digest);
            if is_same && file.modified > began && part_of(path) == PHEROMONES {
                merged.take(path, self.folder());
            }
        }
        let saved = self.valid_parts(merged).and_then(|valid| self.save(valid));
        if let Some(term) = &mut self.term {
            term.is_behind = saved.is_err();
        }
        // The reflexes reload on a task of their own, which must not find what was not stored.
        saved.or_else(|error| self.update_copy(&self.stored.files.clone()).and(Err(error)))
    }

    /// Does the work that no change of a file triggers. Returns whether the copy has changed.
    pub(super) fn catch_up(&mut self) -> anyhow::Result<bool> {
        let Some(mut is_behind) = self.term.as_ref().map(|term| term.is_behind) else {
            return Ok(false);
        };
        if self.base.is_holding() {
            // The last leader is back with the same files, so a rollout is complete.
            let author = &self.stored.head.author.0;
            let digest = self.folder().digest();
            let mut reports = self
                .database
                .replicas()?
                .into_iter()
                .filter_map(|it| it.folder);
            if reports.any(|report| report.replica == *author && report.digest == digest) {
                self.base.release();
                is_behind = true;
            }
        }
        if !self.base.conflicts(self.sides()).is_empty() && self.is_folder_everywhere()? {
            let mut base = self.base.clone();
            base.accept_conflicts(self.sides());
            self.base = base;
            is_behind = true;
        }
        if !is_behind {
            if self.has_had_standbys()? != self.stored.head.has_had_standbys {
                self.save(self.stored.files.clone())?;
            }
            return Ok(false);
        }
        self.database.prune_folder_reports()?;
        let before = self.copied.clone();
        self.merge().map(|()| self.copied != before)
    }

    /// Whether there are other replicas, and all have the same files as this one.
    fn is_folder_everywhere(&self) -> anyhow::Result<bool> {
        let replicas = self.database.replicas()?;
        let digest = self.folder().digest();
        let mut reports = replicas.iter().map(|it| it.folder.as_ref());
        Ok(
            replicas.len() > 1
                && reports.all(|report| report.is_some_and(|it| it.digest == digest)),
        )
    }

    fn has_had_standbys(&self) -> anyhow::Result<bool> {
        Ok(self.stored.head.has_had_standbys
            || self.alone_at.is_none()
            || !is_alone(&self.database, self.address)?)
    }

    fn save(&mut self, files: Snapshot) -> anyhow::Result<()> {
        let mut head = self.stored.head.clone();
        let digest = self.folder().digest();
        head.epoch = self.term.as_ref().map_or(head.epoch, |term| term.epoch);
        head.has_had_standbys = self.has_had_standbys()?;
        if self.new_settings.is_some() {
            head.settings_ms = self.started_ms;
        }
        if files != self.stored.files || self.is_newest() {
            head.files_ms = self.changed_ms;
        }
        let is_current = self.base.merge(self.sides()).digest() == digest;
        head.source = self.folder_identity().filter(|_| is_current);
        if !self.base.is_holding() {
            head.author = (self.id.clone(), digest.clone());
            if !is_current {
                head.remember(digest);
            }
        }
        self.stored.save(&self.database, Stored { head, files })?;
        self.report = None;
        self.advance()
    }

    /// Replaces a stale file of the mesh folder by its stored version, so that the next edit counts.
    /// Fails instead of overwriting an edit.
    pub fn refresh(&mut self, path: &str) -> anyhow::Result<()> {
        self.scan();
        self.advance()?;
        let mut conflicts = self.base.conflicts(self.sides()).into_iter();
        if let Some(conflict) = conflicts.find(|it| part_of(it) == part_of(path)) {
            let copy = self.copy();
            anyhow::bail!(
                "{conflict} has an edit that is not in force; restore it from `{}`",
                copy.display()
            );
        }
        if self.base.merge(self.sides()).version(path) == self.folder().version(path) {
            return Ok(());
        }
        anyhow::ensure!(
            self.base.matches(path, self.folder()),
            "the file has an edit that is not in force; restore it from `{}`",
            self.copy().display()
        );
        let dir = self.config.mesh_dir.as_ref();
        let target = dir.context("there is no mesh folder")?.join(path);
        match self.stored.files.version(path) {
            Some(_) => {
                kgents_atomic_file::update(&target, &std::fs::read(self.copy().join(path))?)?
            }
            None => std::fs::remove_file(target)?,
        }
        self.scan();
        self.advance()
    }
}
