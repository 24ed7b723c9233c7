//! Removes agents.

use crate::names::Reservation;
use crate::{Registry, too_large, unavailable};
use kgents_directory::{Agent, Origin, unknown};
use kgents_types::{Failure, FailureKind};

impl Registry {
    /// Removes an agent durably, ends its pause and reserves its name. Returns the new revision.
    ///
    /// # Errors
    /// `UnknownAgent`; `Refused` for a built-in agent or one that the mesh folder would register
    /// again; `Unavailable` if the store fails.
    pub fn remove(&self, name: &str) -> Result<u64, Failure> {
        self.check_removable(name)?;
        let directory = self.directory();
        let revision = self.withdraw(name)?;
        let agent = directory.agent(name);
        if let Some(Err(error)) = agent.map(|agent| self.set_paused(agent, false)) {
            tracing::warn!(%error, agent = name, "cannot end the pause of a removed agent");
        }
        Ok(revision)
    }

    /// Checks that an agent's source lets [`Registry::remove`] remove it.
    ///
    /// # Errors
    /// `Refused` for a built-in agent, or one that its source would register again.
    pub fn check_removable(&self, name: &str) -> Result<(), Failure> {
        let directory = self.directory();
        let agent = directory.agent(name);
        let local = agent.filter(|agent| !agent.is_remote());
        let namespace = local.and_then(|agent| agent.origin.namespace());
        self.check_api_managed(name).map_err(|failure| match namespace {
            Some(namespace) => failure.hint(format!(
                "run `kubectl -n {namespace} delete agentcard {name}`; to release the name too, repeat this command afterwards"
            )),
            None => failure,
        })?;
        if let Some(url) = agent.and_then(|agent| self.listed_url(agent)) {
            let message = format!("mesh.yaml lists `{url}`, so `{name}` would be registered again");
            return Err(Failure::new(FailureKind::Refused, message)
                .hint("delete that line from `agents` in mesh.yaml, then remove the agent"));
        }
        self.refuse_builtin(name)
    }

    /// Like [`Registry::remove`], but regardless of the agent's source, for when its file is gone.
    pub fn withdraw(&self, name: &str) -> Result<u64, Failure> {
        self.withdraw_from(name, false)
    }

    /// Like [`Registry::withdraw`], for a file that still exists and has no usable card. Its next
    /// card of this name is the same agent, whatever its endpoint.
    pub fn withdraw_until_edited(&self, name: &str) -> Result<u64, Failure> {
        self.withdraw_from(name, true)
    }

    fn refuse_builtin(&self, name: &str) -> Result<(), Failure> {
        if self
            .directory()
            .agent(name)
            .is_some_and(|agent| agent.is_builtin())
        {
            let message = format!("`{name}` is a built-in agent and cannot be removed");
            return Err(Failure::new(FailureKind::Refused, message));
        }
        Ok(())
    }

    fn withdraw_from(&self, name: &str, has_file: bool) -> Result<u64, Failure> {
        self.refuse_builtin(name)?;
        let _guard = self.changing.lock();
        let old = self.directory();
        let agent = old.agent(name).ok_or_else(|| unknown(name))?;
        let revision = old.revision + 1;
        let changed = old
            .changed(revision, &[name], Vec::new(), &self.embedder)
            .map_err(too_large)?;
        // INVARIANT: first, so that a crash leaves no name unreserved.
        self.reserve(name, Reservation::of(agent, has_file, revision))?;
        self.store
            .change_cards(revision, &[(name, None)])
            .map_err(unavailable)?;
        self.waiting.changed(std::iter::once(name), changed.waiting);
        self.embedder.metrics().count_waiting(self.waiting());
        self.replace(changed.directory);
        tracing::debug!(
            agent = name,
            revision,
            has_file,
            "removed an agent and reserved its name"
        );
        Ok(revision)
    }

    /// Returns the URL in mesh.yaml that an agent's card came from. An agent whose name differs
    /// from its card's was registered separately, so it does not count.
    fn listed_url(&self, agent: &Agent) -> Option<String> {
        let Origin::Registered { source } = &agent.origin else {
            return None;
        };
        let is_listed = self.listed.lock().contains(source);
        (is_listed && agent.card.label().as_ref() == Some(&agent.name)).then(|| source.clone())
    }
}
