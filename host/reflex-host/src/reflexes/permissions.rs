//! Finds reflexes that declare an action which no policy permits them on any resource. Such a
//! reflex does nothing, and one that should deny requests lets them pass.

use super::Reflexes;
use super::deployed::Deployed;
use kgents_directory::Directory;
use kgents_engine::deciders::pheromone;
use kgents_engine::reflexes::{Deed, Trigger};
use kgents_exchange::ports::{Action, PolicyRequest, Resource};

/// The most reflexes that are reported; each costs a policy query for every agent.
const REPORTED_MAX: usize = 20;

impl Reflexes {
    /// One sentence for each such reflex, and for each whose latest reaction was refused,
    /// with the policy that it lacks.
    pub fn unpermitted(&self) -> Vec<String> {
        let deployed: Vec<_> = self.deployed.read().values().cloned().collect();
        let directory = (self.executor.directory)();
        let found = deployed.iter().filter_map(|reflex| {
            let actions = self.missing_actions(reflex, &directory);
            if actions.is_empty() {
                let reason = reflex.run_log.refusal()?;
                return Some(format!(
                    "`{}` was not allowed to act the last time it fired: {reason}",
                    reflex.name
                ));
            }
            let listed: Vec<String> = actions
                .iter()
                .map(|one| format!("Action::\"{one}\""))
                .collect();
            let (name, actions, listed) = (&reflex.name, actions.join(", "), listed.join(", "));
            Some(format!(
                "`{name}` has no effect: no policy permits it to {actions}; to allow it, add: \
                 permit (principal == Reflex::\"{name}\", action in [{listed}], resource);"
            ))
        });
        found.take(REPORTED_MAX).collect()
    }

    /// The Cedar actions that the reflex of this name needs and no policy permits it.
    pub fn unpermitted_actions(&self, name: &str) -> Vec<&'static str> {
        let reflex = self.deployed.read().get(name).cloned();
        let directory = (self.executor.directory)();
        reflex.map_or_else(Vec::new, |one| self.missing_actions(&one, &directory))
    }

    fn missing_actions(&self, reflex: &Deployed, directory: &Directory) -> Vec<&'static str> {
        let version = reflex.version();
        let manifest = version.manifest();
        let mut needed: Vec<Action> = manifest.may.iter().copied().map(action).collect();
        if matches!(manifest.trigger, Trigger::Sense { .. }) {
            needed.push(Action::Sense);
        }
        let is_allowed = |ask: PolicyRequest<'_>| {
            let judged = self.executor.policy.judge(&reflex.who, &[ask]);
            judged.is_ok_and(|judged| judged.iter().any(|one| one.allowed))
        };
        let on_mesh = |action| is_allowed(PolicyRequest::new(action, Resource::Mesh));
        let on_an_agent = |action| {
            let mut agents = directory.agents();
            agents.any(|agent| is_allowed(PolicyRequest::new(action, Resource::Agent(agent))))
        };
        needed.retain(|action| !match (*action, &manifest.trigger) {
            (Action::Sense, Trigger::Sense { kind, .. }) => {
                is_allowed(PolicyRequest::new(*action, Resource::Pheromone(kind)))
            }
            (Action::Emit, _) => pheromone::KINDS
                .iter()
                .any(|kind| is_allowed(PolicyRequest::emit(kind, None, Some(0.0)))),
            (Action::Screen, Trigger::Request { to: Some(to), .. }) => {
                directory.agent(to).is_none_or(|agent| {
                    is_allowed(PolicyRequest::new(*action, Resource::Agent(agent)))
                })
            }
            (Action::Scale, _) => directory.agents().any(|agent| {
                is_allowed(PolicyRequest {
                    replicas: Some(1),
                    ..PolicyRequest::new(*action, Resource::Agent(agent))
                })
            }),
            // The target is known only when it fires.
            (Action::Propose, _) => true,
            (Action::Report, _) => on_mesh(*action),
            (Action::Screen | Action::Limit, _) => on_mesh(*action) || on_an_agent(*action),
            _ => on_an_agent(*action),
        });
        let mut names: Vec<&str> = needed.into_iter().map(Action::name).collect();
        names.sort_unstable();
        names.dedup();
        names
    }
}

/// The Cedar action that governs a reflex's action.
const fn action(deed: Deed) -> Action {
    match deed {
        Deed::Emit => Action::Emit,
        Deed::Call => Action::Invoke,
        Deed::Route => Action::Lead,
        Deed::Allow | Deed::Deny => Action::Screen,
        Deed::Limit => Action::Limit,
        Deed::Mark => Action::Mark,
        Deed::Log | Deed::Count => Action::Report,
        Deed::Event => Action::RecordEvent,
        Deed::Annotate => Action::Annotate,
        Deed::Propose => Action::Propose,
        Deed::Scale => Action::Scale,
    }
}
