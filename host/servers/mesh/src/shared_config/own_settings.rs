//! Decides whether a replica's own mesh.yaml can be applied, and which settings it would lead with.

use std::path::Path;
use std::sync::Arc;

use kgents_audit::Trail;
use kgents_config::files::name_mistakes;
use kgents_config::folder::{self, AGENTS};
use kgents_config::snapshot::File;
use kgents_config::{Config, MESH_FILE};

use super::replica::Replica;
use super::transition;
use crate::error::describe;
use crate::settings::prepared::Prepared;
use crate::{Failure, kubernetes};

/// The result of [`Replica::config_to_lead`], and the digests of the files that it was read from.
pub(super) struct ConfigToLead {
    sources: (String, Option<String>),
    config: Arc<Config>,
}

impl Replica {
    /// Why this replica runs on the stored settings, and not on the mesh.yaml that it was started with.
    pub fn rejection(&self) -> Option<String> {
        self.rejection.clone().filter(|_| !self.is_elected)
    }

    /// Fails if no leader could start with `config`, on this machine and this database.
    pub(super) fn check_settings(&self, config: &Config) -> anyhow::Result<()> {
        Prepared::open(config, self.addresses)?;
        kubernetes::require_settings(config, &self.state)?;
        let cluster = config.mesh.cluster.get();
        let key = Trail::from(self.state.trail()).key()?;
        let origin = kgents_audit::Config::new(cluster, Arc::new(|| 0)).origin();
        if let Some(key) = key.filter(|key| key.name() != origin) {
            let log = key.name();
            let message =
                format!("{MESH_FILE}: `cluster` is `{cluster}`, but the audit log is `{log}`");
            let hint = "restore the cluster's name, which cannot change after the first start";
            return Err(Failure::new("MESH_FILE", message).hint(hint).into());
        }
        Ok(())
    }

    /// Checks the folder's mesh.yaml. If it is valid, was edited, and is the one that the replica was
    /// started with, the replica applies it once it leads.
    pub(super) fn review_own_settings(&mut self) {
        let Some(dir) = self.own.mesh_dir.clone() else {
            return;
        };
        let own = File::of_settings(&self.own.mesh);
        let is_edited = self.base.edits(self.sides()).contains(&MESH_FILE.into());
        let is_to_apply = (is_edited || self.adopts_folder)
            && self.folder().version(MESH_FILE) == Some(&own.digest);
        let mut checked = self.check_folder_settings(&dir);
        if checked.is_ok() && is_to_apply {
            checked = self.check_transition().map_err(|error| describe(&error));
        }
        self.rejection = checked
            .err()
            .map(|problem| format!("{problem}; restart this replica after you change mesh.yaml"));
        if self.rejection.is_none() && is_to_apply {
            self.new_settings = Some(own);
        }
    }

    /// Keeps the stored settings in place of this replica's new ones, if it can start with them.
    pub fn prefer_stored_settings(&mut self) {
        let can_start = |config: Config| Prepared::open(&config, self.addresses).is_ok();
        if self.new_settings.is_some() && self.read_copy().is_ok_and(can_start) {
            tracing::warn!("leading with the stored settings, since this replica has a fault");
            self.new_settings = None;
        }
    }

    fn check_transition(&mut self) -> anyhow::Result<()> {
        if self.alone_at.is_some() || !self.stored.exists() {
            return Ok(());
        }
        self.update_copy(&self.stored.files.clone())?;
        match self.read_copy() {
            Ok(running) => transition::check(&running, &self.own, &self.state, self.addresses),
            // A rollback replaces the settings of a later release, which it cannot read.
            Err(_) => Ok(()),
        }
    }

    fn check_folder_settings(&mut self, dir: &Path) -> Result<(), String> {
        let mesh = folder::read_mesh(dir).map_err(|errors| name_mistakes(&errors))?;
        let mut errors = folder::read_cards(dir, &mesh).err().unwrap_or_default();
        // An invalid card in agents/ holds back only that subfolder.
        errors.retain(|error| !error.file.starts_with(AGENTS));
        if !errors.is_empty() {
            return Err(format!("`agents` or `mcp`: {}", name_mistakes(&errors)));
        }
        let config = Config {
            mesh: mesh.with_replica_settings(&self.own.mesh),
            ..self.own.clone()
        };
        self.check_settings(&config)
            .map_err(|error| describe(&error))?;
        // A replica that starts alone loads its deciders as a single mesh does.
        if self.alone_at.is_some() {
            return Ok(());
        }
        self.decider_trial.run(dir, &config.mesh, &self.state)
    }

    /// The settings and cards that this replica would lead with, or leads with.
    pub fn config_to_lead(&mut self) -> anyhow::Result<Arc<Config>> {
        let is_superseded = self.adopts_folder && self.started_ms < self.stored.head.settings_ms;
        let stored = self.stored.files.version(MESH_FILE);
        let new_settings = self.new_settings.as_ref();
        let has_own = !is_superseded && new_settings.is_some_and(|new| Some(&new.digest) != stored);
        let sources = (
            self.copied.digest(),
            has_own.then(|| self.folder().digest()),
        );
        if let Some(known) = self
            .to_lead
            .as_ref()
            .filter(|known| known.sources == sources)
        {
            return Ok(Arc::clone(&known.config));
        }
        let with_cards = |config: &Config, cards: Result<Vec<_>, _>| Config {
            // An invalid card leaves the cards as they were.
            cards: cards.map_or_else(|_| Arc::clone(&config.cards), Arc::from),
            ..config.clone()
        };
        let copy = self.copy();
        let dir = self.own.mesh_dir.as_ref().unwrap_or(&copy);
        let config = if self.is_elected {
            // A leader's copy has its folder's mesh.yaml, which applies only after a restart.
            with_cards(
                &self.config,
                folder::read_copied_cards(&copy, &self.config.mesh, dir),
            )
        } else if has_own {
            with_cards(&self.own, folder::read_cards(dir, &self.own.mesh))
        } else {
            self.read_copy()?
        };
        let config = Arc::new(config);
        self.to_lead = Some(ConfigToLead {
            sources,
            config: Arc::clone(&config),
        });
        Ok(config)
    }
}
