//! Checks and authorizes the changes that a reflex makes to a call.

use super::Executor;
use super::authorize::{check_declared, check_tenant_scope, denial_message};
use crate::reflexes::deployed::{Activation, Deployed, Refusal};
use crate::reflexes::matched::Matched;
use crate::reflexes::owner::Owner;
use kgents_engine::reflexes::call::{Change, Kind};
use kgents_engine::reflexes::{Manifest, ReflexAction};
use kgents_ports::{Action as PolicyAction, PolicyRequest, Resource};

/// Returns the changes that fit the call's kind and phase. Fails if the manifest does not declare one.
pub(super) fn applicable(
    manifest: &Manifest,
    activation: &Activation<'_>,
    changes: &[Change],
) -> Result<Vec<Change>, Refusal> {
    let Some((call, trigger)) = activation.call.zip(manifest.calls.as_ref()) else {
        return Ok(Vec::new());
    };
    let mut applicable = Vec::new();
    for change in changes {
        check_declared(manifest, reflex_action(change))?;
        let is_request = call.response.is_none();
        let fits = match change {
            Change::Redact(redaction) if !trigger.categories.contains(&redaction.category) => {
                return Err(Refusal::violation("undeclared category"));
            }
            Change::Redact(_) => true,
            Change::Hold(_) => !is_request,
            Change::SetArgument(_) => is_request && !call.tool.is_empty(),
            Change::CapOutput(_) | Change::RouteModel(_) => is_request && call.kind == Kind::Model,
            Change::Canary(_) => is_request && call.kind == Kind::Message,
        };
        applicable.extend(fits.then(|| change.clone()));
    }
    Ok(applicable)
}

/// Adds the changes to the record of a run.
pub(super) fn record(changes: &[Change], matched: &mut Matched, summaries: &mut Vec<String>) {
    let mut redacted = Matched::default();
    for change in changes {
        match change {
            Change::Hold(_) => continue,
            Change::Redact(redaction) => redacted.add_category(&redaction.category),
            Change::SetArgument(argument) => summaries.push(format!("set {}", argument.name)),
            Change::CapOutput(cap) => summaries.push(format!("cap output at {}", cap.tokens)),
            Change::RouteModel(model) => summaries.push(format!("route to model {model}")),
            Change::Canary(canary) => {
                summaries.push(format!("route {} to {}", canary.share, canary.agent));
            }
        }
        matched.add_action(reflex_action(change));
    }
    summaries.extend(redacted.summaries());
    matched.merge(redacted);
}

const fn reflex_action(change: &Change) -> ReflexAction {
    match change {
        Change::Redact(_) | Change::Hold(_) => ReflexAction::Redact,
        Change::SetArgument(_) | Change::CapOutput(_) => ReflexAction::Set,
        Change::RouteModel(_) | Change::Canary(_) => ReflexAction::Route,
    }
}

impl Executor {
    /// Removes the changes that are not permitted, and fails if there were any. A canary needs `lead`
    /// on its agent. The others need `screen` on the call's target, except in the mesh folder.
    pub(super) fn authorize_changes(
        &self,
        reflex: &Deployed,
        activation: &Activation<'_>,
        changes: &mut Vec<Change>,
    ) -> Result<(), Refusal> {
        if changes.is_empty() {
            return Ok(());
        }
        let directory = (self.directory)();
        let owner = reflex.current().owner.clone();
        let authorize = |action, resource| {
            let request = PolicyRequest::new(action, resource);
            check_tenant_scope(&owner, &request, &directory)?;
            let requests = std::slice::from_ref(&request);
            match self.policy.judge(&reflex.principal, requests).as_deref() {
                Ok([decision]) if decision.allowed => Ok(()),
                Ok([decision]) => {
                    let reason = denial_message(&reflex.name, &request, &decision.policy);
                    Err(Refusal::new(reason))
                }
                // A failure of the policy decider must not let content pass unchanged.
                _ if action == PolicyAction::Screen => Ok(()),
                _ => Err(Refusal::new("policy evaluation returned no decision")),
            }
        };
        let mut screened = None;
        let mut result = Ok(());
        changes.retain(|change| {
            let permitted = match change {
                Change::Canary(canary) => match directory.agent(&canary.agent) {
                    Some(agent) => authorize(PolicyAction::Lead, Resource::Agent(agent)),
                    None => Err(Refusal::new(format!(
                        "no agent is named `{}`",
                        canary.agent
                    ))),
                },
                _ if owner == Owner::Folder => Ok(()),
                _ => Clone::clone(screened.get_or_insert_with(|| {
                    let target = activation.call.and_then(|call| call.target.as_deref());
                    let target = target.and_then(|name| directory.agent(name));
                    let target = target.map_or(Resource::Mesh, |agent| Resource::Agent(agent));
                    authorize(PolicyAction::Screen, target)
                })),
            };
            permitted.map_err(|refusal| result = Err(refusal)).is_ok()
        });
        result
    }
}
