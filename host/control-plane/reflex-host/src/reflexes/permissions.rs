//! Finds reflexes that have no effect, mainly those that declare an action that no policy permits
//! on any resource.

use super::Reflexes;
use super::deployed::Deployed;
use super::missing_guards::{GuardedCalls, MissingCause, MissingGuard};
use super::owner::Owner;
use super::version::{MissingActions, Version};
use kgents_directory::{Agent, Directory};
use kgents_engine::deciders::pheromone;
use kgents_engine::reflexes::{CallKind, Manifest, ReflexAction, Trigger};
use kgents_ports::{Action, PolicyRequest, Resource};
use std::cell::Cell;
use std::sync::Arc;

/// Maximum number of reflexes to report. Each costs a policy query per agent.
const REPORTED_MAX: usize = 20;
/// Maximum number of agents to try as the target of `emit`. Those policy decisions are not cached.
const EMIT_TARGETS_MAX: usize = 32;

impl Reflexes {
    /// Returns one sentence for each reflex that lacks a permission or whose latest reaction was
    /// refused. The sentence names the missing policy.
    pub fn unpermitted(&self) -> Vec<String> {
        let deployed = self.all();
        let found = deployed.iter().filter_map(|reflex| {
            let name = &reflex.name;
            let problem = self
                .missing_permission(reflex)
                .map(|problem| format!("`{name}` {problem}"));
            problem.or_else(|| {
                let reason = reflex.run_log.refusal()?;
                Some(format!(
                    "`{name}` was not allowed to act the last time it fired: {reason}"
                ))
            })
        });
        found.take(REPORTED_MAX).collect()
    }

    /// Returns the Cedar actions that the named reflex needs but no policy permits.
    pub fn unpermitted_actions(&self, name: &str) -> Vec<&'static str> {
        let reflex = self.deployed.read().get(name).cloned();
        reflex.map_or_else(Vec::new, |reflex| self.missing_actions(&reflex))
    }

    /// Returns the manifest of the named reflex, and every Cedar action that it can need.
    pub fn possible_actions(&self, name: &str) -> Option<(Manifest, Vec<Action>)> {
        let version = self.deployed.read().get(name)?.version();
        let manifest = version.manifest();
        let mut actions = needed_actions(&version);
        let may = |action| manifest.mode.is_enforce() && manifest.may.contains(&action);
        actions.extend(may(ReflexAction::Call).then_some(Action::List));
        if may(ReflexAction::Route) && may_route_to_model(manifest) {
            let mut kinds = manifest.calls.iter().flat_map(|calls| &calls.kinds);
            actions.retain(|action| *action != Action::Lead);
            actions.extend(
                kinds
                    .any(|kind| *kind != CallKind::Models)
                    .then_some(Action::Lead),
            );
            actions.extend((version.owner != Owner::Folder).then_some(Action::Screen));
        }
        Some((manifest.clone(), actions))
    }

    /// Whether some reflex cannot be loaded, lacks a permission, or is a guard that is suspended
    /// or was not allowed to act.
    pub fn is_any_unenforced(&self) -> bool {
        let is_failing = !self.operators_failed_loads().is_empty();
        is_failing || self.first_without_effect().is_some()
    }

    /// Returns the name of a reflex that lacks a permission, or of a guard that is suspended or was
    /// not allowed to act.
    pub(super) fn first_without_effect(&self) -> Option<Arc<str>> {
        let now = self.now().steady;
        let is_out_of_force = |one: &Arc<Deployed>| {
            let is_stopped = || one.supervisor.is_suspended(now) || one.run_log.refusal().is_some();
            (one.current().manifest().is_guard() && is_stopped())
                || !self.missing_actions(one).is_empty()
        };
        let found = self.all().into_iter().find(is_out_of_force)?;
        Some(Arc::clone(&found.name))
    }

    /// Returns the operator's guards that no policy permits to `screen`.
    pub(super) fn unpermitted_guards(&self) -> Vec<MissingGuard> {
        let needs_policy = |reflex: &Arc<Deployed>| {
            let version = reflex.current();
            let is_operators = matches!(version.owner, Owner::Application | Owner::MeshNamespace);
            is_operators && version.manifest().is_guard()
        };
        let unpermitted = |reflex: Arc<Deployed>| {
            if self
                .missing_actions(&reflex)
                .contains(&Action::Screen.name())
            {
                return Some(MissingGuard {
                    name: reflex.name.to_string(),
                    calls: GuardedCalls::of_manifest(reflex.version().manifest())?,
                    reason: format!("it {}", self.missing_permission(&reflex)?),
                    cause: MissingCause::Other,
                    is_of_tenant: false,
                });
            }
            None
        };
        let deployed = self.deployed.read();
        let guards: Vec<_> = deployed
            .values()
            .filter(|it| needs_policy(it))
            .cloned()
            .collect();
        drop(deployed);
        guards.into_iter().filter_map(unpermitted).collect()
    }

    /// Returns all reflexes, sorted by name. It is a copy, so policies are evaluated without the lock.
    pub(super) fn all(&self) -> Vec<Arc<Deployed>> {
        self.deployed.read().values().cloned().collect()
    }

    /// Whether missing permissions leave the reflex without effect. A permitted guard still works.
    pub(super) fn is_inactive(&self, reflex: &Deployed) -> bool {
        let missing = self.missing_actions(reflex);
        let version = reflex.current();
        let may_screen =
            version.owner == Owner::Folder || !missing.contains(&Action::Screen.name());
        !(missing.is_empty() || version.manifest().is_guard() && may_screen)
    }

    /// Describes the missing permissions and their fix, as a sentence without its subject.
    pub(super) fn missing_permission(&self, reflex: &Deployed) -> Option<String> {
        let actions = Some(self.missing_actions(reflex)).filter(|all| !all.is_empty())?;
        let effect = if self.is_inactive(reflex) {
            "has no effect"
        } else if reflex
            .current()
            .manifest()
            .may
            .contains(&ReflexAction::Deny)
        {
            "only denies"
        } else {
            "only changes calls"
        };
        let listed = actions.iter().map(|one| format!("Action::\"{one}\""));
        let listed = listed.collect::<Vec<_>>().join(", ");
        let name = &reflex.name;
        let actions = actions.join(", ");
        Some(format!(
            "{effect}: no policy permits it to {actions}; {}: \
             permit (principal == Reflex::\"{name}\", action in [{listed}], resource);",
            how_to_permit(name)
        ))
    }

    fn missing_actions(&self, reflex: &Deployed) -> Vec<&'static str> {
        let version = reflex.version();
        let directory = (self.executor.directory)();
        let policy_generation = self.executor.policy.generation();
        let mut cached = version.missing.lock();
        if let Some(cached) = cached.as_ref().filter(|cached| {
            cached.policy_generation == policy_generation
                && cached
                    .directory_revision
                    .is_none_or(|one| one == directory.revision)
        }) {
            return cached.names.clone();
        }
        let needed = needed_actions(&version);
        let ignores_agents =
            |action: &Action| matches!(action, Action::Sense | Action::Report | Action::Emit);
        let has_failed = Cell::new(false);
        // While the policy decider fails, no permission is known to be missing. Each action is
        // still authorized when the reflex fires.
        let is_allowed = |request: PolicyRequest<'_>| {
            has_failed.get()
                || match self.executor.policy.judge(&reflex.principal, &[request]) {
                    Ok(decisions) => decisions.iter().any(|one| one.allowed),
                    Err(_) => !has_failed.replace(true),
                }
        };
        let is_permitted =
            |action: &&Action| Self::is_permitted(&is_allowed, &version, **action, &directory);
        let missing = needed.iter().filter(|action| !is_permitted(action));
        let names: Vec<&str> = missing.map(|action| action.name()).collect();
        if has_failed.get() {
            return names;
        }
        let is_independent_of_agents = names.is_empty() && needed.iter().all(ignores_agents);
        *cached = Some(MissingActions {
            policy_generation,
            directory_revision: (!is_independent_of_agents).then_some(directory.revision),
            names: names.clone(),
        });
        names
    }

    /// Whether policies permit an action on any resource that the reflex can act on.
    fn is_permitted(
        is_allowed: &dyn Fn(PolicyRequest<'_>) -> bool,
        version: &Version,
        action: Action,
        directory: &Directory,
    ) -> bool {
        let on_mesh = || is_allowed(PolicyRequest::new(action, Resource::Mesh));
        let on_agent = |agent: &Agent| {
            is_allowed(PolicyRequest {
                replicas: (action == Action::Scale).then_some(1),
                ..PolicyRequest::new(action, Resource::Agent(agent))
            })
        };
        let mut governed = directory
            .agents()
            .filter(|agent| version.owner.governs(agent));
        match (action, &version.manifest().trigger) {
            (Action::Sense, Trigger::Sense { kind, .. }) => {
                is_allowed(PolicyRequest::new(action, Resource::Pheromone(kind)))
            }
            (Action::Emit, _) => {
                let targets = governed
                    .take(EMIT_TARGETS_MAX)
                    .map(|agent| Some(&*agent.name));
                [None].into_iter().chain(targets).any(|target| {
                    pheromone::KINDS.iter().any(|kind| {
                        let emit = |intensity| PolicyRequest::emit(kind, target, Some(intensity));
                        is_allowed(emit(0.0)) || is_allowed(emit(1.0))
                    })
                })
            }
            (Action::Screen, Trigger::Request { to: Some(to), .. }) => {
                directory.agent(to).is_none_or(|agent| on_agent(agent))
            }
            // Outside the mesh folder, a route to a model needs `screen`.
            (Action::Lead, _)
                if may_route_to_model(version.manifest())
                    && Self::is_permitted(is_allowed, version, Action::Screen, directory) =>
            {
                true
            }
            // A proposal's target is known only at run time, so assume that it is permitted.
            (Action::Propose, _) => true,
            (Action::Report, _) => on_mesh(),
            (Action::Invoke, _) => directory.agents().any(|agent| on_agent(agent)),
            (Action::Screen | Action::Limit, _) if on_mesh() => true,
            _ => governed.any(|agent| on_agent(agent)),
        }
    }
}

/// The advice for a reflex that lacks a permission. A policy follows it.
pub(super) fn how_to_permit(reflex: &str) -> String {
    format!("to allow it, run `kgents access grant --reflex {reflex}`, or add a policy such as")
}

/// The Cedar actions that a version needs, sorted by name.
fn needed_actions(version: &Version) -> Vec<Action> {
    let manifest = version.manifest();
    let is_free_in_folder = |reflex_action: &ReflexAction| match reflex_action {
        ReflexAction::Deny | ReflexAction::Redact | ReflexAction::Set => true,
        ReflexAction::Route => may_route_to_model(manifest),
        _ => false,
    };
    let needs_policy = |reflex_action: &ReflexAction| {
        manifest.mode.is_enforce()
            && !(version.owner == Owner::Folder && is_free_in_folder(reflex_action))
    };
    let declared = manifest.may.iter().copied().filter(needs_policy);
    let mut needed: Vec<Action> = declared.map(action).collect();
    if matches!(manifest.trigger, Trigger::Sense { .. }) {
        needed.push(Action::Sense);
    }
    needed.sort_unstable_by_key(|action| action.name());
    needed.dedup();
    needed
}

/// Whether a rule's `route` may name a model. The manifest does not say what it names, so a route
/// to an agent is then authorized only when the rule fires.
fn may_route_to_model(manifest: &Manifest) -> bool {
    let calls = manifest.calls.as_ref();
    calls.is_some_and(|calls| calls.kinds.contains(&CallKind::Models))
}

/// The Cedar action that governs a reflex's action.
const fn action(reflex_action: ReflexAction) -> Action {
    match reflex_action {
        ReflexAction::Emit => Action::Emit,
        ReflexAction::Call => Action::Invoke,
        ReflexAction::Route => Action::Lead,
        ReflexAction::Allow | ReflexAction::Deny | ReflexAction::Redact | ReflexAction::Set => {
            Action::Screen
        }
        ReflexAction::Limit => Action::Limit,
        ReflexAction::Mark => Action::Mark,
        ReflexAction::Log | ReflexAction::Count => Action::Report,
        ReflexAction::Event => Action::RecordEvent,
        ReflexAction::Annotate => Action::Annotate,
        ReflexAction::Propose => Action::Propose,
        ReflexAction::Scale => Action::Scale,
    }
}
