//! Authorizes and audits grants and revocations.

use std::collections::BTreeMap;

use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, blocking};
use kgents_proposals::{Kind as TargetKind, Target};
use kgents_types::audit::ActionType;
use kgents_types::caller::display_name;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind};

use super::report::Survey;
use super::viewer::{Viewer, shown};
use super::{Caller, Grant, GrantChange, Kind, NewGrant, Verdict};
use crate::context::{ADMINISTRATOR, mesh_decision, sentence};
use crate::review::ReviewService;
use crate::review::sources::Listed;

/// The longest description of a grant in an audit event.
const DESCRIPTION_CHARS_MAX: usize = 2000;

impl ReviewService {
    /// Stores a grant, and returns once it is in force.
    pub async fn grant(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        request: NewGrant,
    ) -> Result<GrantChange, Failure> {
        let viewer = Viewer::new(&self.handles, principal)?;
        let (grant, mut notes) = match &request.reflex {
            Some(name) => {
                self.handles
                    .context
                    .authorize(interaction, principal, Action::Observe)?;
                request.to_reflex_grant(&viewer, name).await?
            }
            None => (request.to_grant(&viewer)?, Vec::new()),
        };
        let target = target(&grant.id, grant.namespace.clone());
        let prefix = if request.dry_run { "dry run: " } else { "" };
        describe(
            interaction,
            &target,
            &format!("{prefix}{}", grant.audit_text()),
        );
        if request.dry_run {
            interaction.set_action_type(ActionType::Explain);
            self.handles
                .context
                .authorize(interaction, principal, Action::Explain)?;
        } else {
            self.authorize_grant(interaction, &viewer, &target)?;
            // Otherwise a leaked key could leave access that survives its revocation.
            if principal.api_key().is_some() {
                interaction.set_decision(mesh_decision(false));
                return Err(
                    Failure::new(FailureKind::Denied, "an API key cannot grant access")
                        .hint("log in with a token, such as that of `kgents token`"),
                );
            }
        }
        notes.extend(request.check(&viewer, &grant).await?);
        let doubting = viewer.clone();
        let caller = grant.caller.clone();
        let doubt = kgents_ports::blocking(move || Ok(doubting.doubt(&caller))).await?;
        notes.extend(viewer.removal_note(&grant.caller).or(doubt));
        let key_user = request.user.as_ref().and_then(|name| viewer.key_user(name));
        notes.extend(key_user.iter().map(|name| {
            format!("the API keys of this address are the user `{name}`, who needs her own grant")
        }));
        let mut changed = false;
        let is_needless = request.reflex.is_some() && grant.permits.is_empty();
        if !request.dry_run && !is_needless {
            let found = find(&viewer, &grant.id)?.map(|(_, source)| source);
            changed = found.as_ref().is_none_or(|source| source.is_suspended);
            if found
                .as_ref()
                .is_none_or(|source| self.is_own_source(source, &target))
            {
                let before = found.and_then(|source| source.text);
                let after = before.clone().unwrap_or_else(|| grant.cedar());
                self.store(interaction, target, before, Some(after)).await?;
            }
            let expected = if grant.approval {
                Verdict::Approval
            } else {
                Verdict::Allowed
            };
            tracing::debug!(grant = grant.id, changed, "grant is in force");
            notes.extend(exceptions(viewer, &grant, expected).await);
        }
        Ok(GrantChange {
            key_user,
            ..change(grant, changed, notes)
        })
    }

    /// Removes a grant, and returns once it is out of force.
    pub async fn revoke(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        id: &str,
    ) -> Result<GrantChange, Failure> {
        let viewer = Viewer::new(&self.handles, principal)?;
        let Some((grant, source)) = find(&viewer, id)? else {
            let mesh = self.handles.kubernetes.as_ref();
            let namespace = viewer
                .tenant()
                .or(mesh.map(|mesh| mesh.namespace.get().to_owned()));
            let target = target(&shown(id), namespace);
            interaction.set_target(target.to_string());
            self.authorize_grant(interaction, &viewer, &target)?;
            let message = format!("no grant has the ID `{}`", shown(id));
            return Err(Failure::new(FailureKind::Refused, message).hint(
                "`kgents access show` lists the grants; to remove another policy, or a grant that \
                 was edited, delete its file or resource",
            ));
        };
        let target = target(id, grant.namespace.clone());
        describe(interaction, &target, &grant.audit_text());
        self.authorize_grant(interaction, &viewer, &target)?;
        if !self.is_own_source(&source, &target) {
            let message = format!(
                "`{id}` is defined in `{}`, which the mesh did not write",
                source.name
            );
            return Err(Failure::new(FailureKind::Refused, message).hint("remove it there"));
        }
        self.store(interaction, target, source.text, None).await?;
        let notes = exceptions(viewer, &grant, Verdict::Denied).await;
        Ok(change(grant, true, notes))
    }

    /// A change needs `propose` and `approve` on its target. These alone do not let a caller change
    /// a policy without others. So it must also be an administrator, who can act as any user, or a
    /// pod of the tenant whose policy it is.
    fn authorize_grant(
        &self,
        interaction: &mut Interaction,
        viewer: &Viewer,
        target: &Target,
    ) -> Result<(), Failure> {
        let is_owner = viewer.tenant().is_some() && viewer.tenant() == target.namespace;
        if !viewer.is_administrator && !is_owner {
            interaction.set_decision(mesh_decision(false));
            let message = "only an administrator can grant and revoke this access";
            return Err(Failure::new(FailureKind::Denied, message).hint(format!(
                "{ADMINISTRATOR}; others can use `kgents proposals create`"
            )));
        }
        self.authorize_change(interaction, &viewer.principal, Action::Propose)?;
        self.authorize_change(interaction, &viewer.principal, Action::Approve)
    }

    /// Whether a source is the file or resource that [`Self::store`] writes for the target.
    pub(super) fn is_own_source(&self, source: &Listed, target: &Target) -> bool {
        let extension = if self.cluster.is_some() { "" } else { ".cedar" };
        source.namespace == target.namespace && source.name == format!("{}{extension}", target.name)
    }
}

pub(super) fn target(id: &str, namespace: Option<String>) -> Target {
    Target {
        kind: TargetKind::Policy,
        namespace,
        name: id.to_owned(),
    }
}

/// Names the grant in the audit event.
fn describe(interaction: &mut Interaction, target: &Target, description: &str) {
    interaction.set_target(target.to_string());
    interaction.set_operation(clip(description, DESCRIPTION_CHARS_MAX));
}

fn find(viewer: &Viewer, id: &str) -> Result<Option<(Grant, Listed)>, Failure> {
    let sources = viewer.sources()?.into_iter();
    let mut grants = sources.filter_map(|source| Some((Grant::in_source(&source)?, source)));
    Ok(grants.find(|(grant, _)| grant.id == id))
}

fn change(grant: Grant, changed: bool, notes: Vec<String>) -> GrantChange {
    GrantChange {
        resource: grant.resource(),
        grant,
        changed,
        notes,
        key_user: None,
    }
}

/// Names the equal grants of the other users that have the email address of this grant's user.
fn twin_notes(viewer: &Viewer, grant: &Grant) -> Vec<String> {
    let users = viewer.user_names();
    let address = |caller: &Caller| {
        let Caller::User(name) = caller else {
            return None;
        };
        let mut prefixes = users.prefixes.iter();
        let name = prefixes
            .find_map(|prefix| name.strip_prefix(prefix))
            .unwrap_or(name);
        Some(display_name(name).to_lowercase()).filter(|name| name.contains('@'))
    };
    let Some(own) = address(&grant.caller) else {
        return Vec::new();
    };
    let is_twin = |other: &Grant| {
        let caller = other.caller.clone();
        address(&caller).as_ref() == Some(&own)
            && other.id != grant.id
            && Grant {
                caller,
                ..grant.clone()
            }
            .with_id()
            .id == other.id
    };
    let note = |Grant { id, caller, .. }| {
        format!("the {caller} has the same grant; to remove it, run `kgents access revoke {id}`")
    };
    let sources = viewer.sources().unwrap_or_default();
    let grants = sources.iter().filter_map(Grant::in_source);
    grants.filter(is_twin).map(note).collect()
}

/// Names the other grants of a reflex, and after a grant the actions that it still may not take.
fn reflex_notes(viewer: &Viewer, grant: &Grant, name: &str, expected: Verdict) -> Vec<String> {
    let sources = viewer.sources().unwrap_or_default();
    let others = sources.iter().filter_map(Grant::in_source);
    let others = others.filter(|other| other.caller == grant.caller && other.id != grant.id);
    let note = |Grant { id, .. }| {
        format!("the reflex has another grant; to remove it, run `kgents access revoke {id}`")
    };
    let mut notes: Vec<String> = others.map(note).collect();
    let missing = viewer.handles.reflexes.unpermitted_actions(name).join(", ");
    if expected == Verdict::Allowed && !missing.is_empty() {
        notes.push(format!(
            "the running version still may not {missing}; a policy forbids it, or the agent is \
             not in the mesh"
        ));
    }
    notes
}

/// Names the policies by which something in the grant does not have the `expected` verdict.
async fn exceptions(viewer: Viewer, grant: &Grant, expected: Verdict) -> Vec<String> {
    let grant = grant.clone();
    let evaluating = blocking(move || {
        if let Caller::Reflex(name) = &grant.caller {
            return Ok(reflex_notes(&viewer, &grant, name, expected));
        }
        let mut survey = Survey::new(viewer);
        survey.agents = survey.viewer.agents()?;
        survey
            .agents
            .retain(|agent| Some(&agent.name) == grant.agent.as_ref());
        survey.models.clone_from(&grant.models);
        let mut found = BTreeMap::<String, Vec<String>>::new();
        for login in survey.viewer.logins(&grant.caller, &[])? {
            for entry in survey.entries(&grant.caller, &login, true)? {
                let is_tool = entry.kind == Kind::Tool && grant.tools.contains(&entry.name);
                let effect = match entry.verdict {
                    _ if !is_tool && !grant.tools.is_empty() => continue,
                    verdict if verdict == expected => continue,
                    Verdict::Allowed if expected == Verdict::Denied && grant.approval => {
                        "access remains, now without approval, through"
                    }
                    _ if expected == Verdict::Denied => "access remains through",
                    Verdict::Denied => "access is still denied by",
                    Verdict::Approval => "calls can need approval by",
                    Verdict::Allowed => "calls need no approval by",
                };
                let names = found
                    .entry(format!("{effect} `{}`", entry.policy))
                    .or_default();
                let name = shown(&entry.subject());
                names.extend((!names.contains(&name)).then_some(name));
            }
        }
        let note = |(cause, names): (String, Vec<String>)| format!("{cause}: {}", names.join(", "));
        let mut notes: Vec<String> = found.into_iter().map(note).chain(survey.notes).collect();
        if expected == Verdict::Denied {
            notes.extend(twin_notes(&survey.viewer, &grant));
        }
        Ok(notes)
    });
    // The change is in force, so it must not be reported as failed.
    evaluating.await.unwrap_or_else(|failure| {
        vec![format!(
            "other policies were not checked: {}",
            sentence(&failure)
        )]
    })
}
