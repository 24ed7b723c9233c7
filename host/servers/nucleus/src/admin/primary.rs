//! Both sides of a registration at a replica cluster, and the forwarding of removals.
//!
//! The primary authorizes and records a registration, and the replica stores the agent. The primary
//! gets only the name, so it never fetches a card or calls the agent. An earlier release refuses such
//! a registration, and so cannot take the agent for its own.

use super::Admin;
use kgents_directory::remote_name;
use kgents_exchange::Interaction;
use kgents_ports::affinity::Affinity;
use kgents_ports::bug;
use kgents_ports::primary::Primary;
use kgents_ports::principal::{HomeCluster, Principal};
use kgents_ports::{Action, Answer, CallContext, PolicyRequest, Resource};
use kgents_types::{Failure, FailureKind, Operation, Payload, Registration, Target, is_label};
use serde_json::json;

/// The refusal of a registration without a source. A replica knows an earlier release by this text.
pub(super) const NEEDS_SOURCE: &str = "set exactly one of `url`, `card` and `mcp`";

/// The registration that a replica sends to its primary.
pub(super) fn name_only(name: &str) -> Registration {
    Registration {
        name: Some(name.to_owned()),
        ..Registration::default()
    }
}

/// In the primary: describes an authorized registration of the replica `home` for the audit event.
pub(super) fn record_for_replica(
    interaction: &mut Interaction,
    name: &str,
    home: &HomeCluster,
) -> Result<Payload, Failure> {
    if !is_label(name) {
        let message = "`name` is not an RFC 1123 label";
        return Err(Failure::new(FailureKind::Refused, message));
    }
    let name = remote_name(name, &home.name);
    interaction.set_target(&name);
    interaction.set_operation(kgents_audit::Action::AT_REPLICA.to_owned());
    Ok(Payload::of(&json!({ "name": name })))
}

impl Admin {
    /// In a replica: has the primary authorize and record the registration of `name`. Returns a warning
    /// if the primary has an agent of that name, which an earlier release would have replaced.
    pub(super) async fn ask_primary(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        name: &str,
    ) -> Result<Option<String>, Failure> {
        let Some(primary) = self.services.extensions.primary.as_deref() else {
            return Ok(None);
        };
        let cluster = primary.name();
        let operation = Operation::RegisterAgent(name_only(name));
        let asking = self.forward_write(primary, interaction, principal, Target::Mesh, operation);
        asking.await.map_err(|failure| {
            if failure.message.contains(NEEDS_SOURCE) {
                let message =
                    format!("the primary `{cluster}` cannot authorize a replica's own agent");
                return Failure::new(FailureKind::Unsupported, message)
                    .hint(format!("upgrade kgents in `{cluster}`"));
            }
            let cause = &failure.message;
            let message = format!("the primary `{cluster}` did not authorize `{name}`: {cause}");
            Failure { message, ..failure }
        })?;
        let directory = self.services.registry.directory();
        let namesake = remote_name(name, cluster);
        let Some(agent) = directory.agent(&namesake) else {
            return Ok(None);
        };
        let request = PolicyRequest::new(Action::List, Resource::Agent(agent));
        let is_visible = self
            .check_policy(interaction, principal, request, name)
            .is_ok();
        Ok(is_visible.then(|| {
            format!("the primary has its own `{name}`, which is unchanged; if this one replaces it, remove `{namesake}`")
        }))
    }

    pub(super) async fn forward_write(
        &self,
        primary: &dyn Primary,
        interaction: &Interaction,
        principal: &Principal,
        target: Target,
        operation: Operation,
    ) -> Result<Payload, Failure> {
        let context = CallContext {
            trace: &interaction.context().trace,
            extensions: None,
            activated: None,
            who: Some(principal),
            deadline: self.deadline(interaction),
            activity: None,
            is_routed: false,
            origin: None,
            affinity: Affinity::default(),
        };
        match primary.forward(target, &operation, &context).await? {
            Answer::Once(payload) => Ok(payload),
            Answer::Events(_) => Err(bug()),
        }
    }
}
