//! Explains a request. `lookup` finds its event, `calls` reduces its tree to what the asker may see,
//! `surroundings` adds what happened meanwhile, the agents decider finds the cause and words it,
//! and `response` and `waterfall` are the API's form of that.

mod calls;
mod lookup;
mod response;
mod surroundings;
mod waterfall;

use std::sync::Arc;

use kgents_audit::AgentAuditEvent;
use kgents_audit::event::GENERATED;
use kgents_compliance::tree::{CallKind, Part, Tree};
use kgents_engine::Agents;
use kgents_engine::deciders::agents::explaining::Ending;
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::audit::Reason;
use kgents_types::json::escape_invisible;
use kgents_types::{Failure, FailureKind};

use crate::context::mesh_decision;
use crate::monitor::follower::Follower;
use crate::monitor::{Handles, requests};
pub use response::Why;
use waterfall::Waterfall;

/// The caller who asks for an explanation.
pub(super) struct Asker<'a> {
    handles: &'a Arc<Handles>,
    follower: &'a Arc<Follower>,
    principal: &'a Principal,
    /// Whether it has the action `audit`. Any other caller learns only about its own calls.
    is_operator: bool,
}

impl<'a> Asker<'a> {
    pub fn new(
        handles: &'a Arc<Handles>,
        follower: &'a Arc<Follower>,
        interaction: &mut Interaction,
        principal: &'a Principal,
    ) -> Result<Self, Failure> {
        let audit = PolicyRequest::new(Action::Audit, Resource::Mesh);
        let is_operator = handles
            .context
            .exchange
            .judge(interaction, principal, audit)?;
        if !is_operator {
            interaction.set_decision(mesh_decision(true));
        }
        Ok(Self {
            handles,
            follower,
            principal,
            is_operator,
        })
    }

    pub async fn explain(
        &self,
        interaction: &Interaction,
        id: Option<&str>,
        decider: &Agents,
    ) -> Result<Why, Failure> {
        let id = id.map(str::trim).filter(|id| !id.is_empty());
        let found = self.find_event(id).await?;
        let is_generated = found
            .as_ref()
            .is_some_and(|event| event.spec.action.input_hash == GENERATED);
        let replaced = found.as_ref().and_then(replaced_deciders);
        let read = found.clone().filter(lookup::saw_failed_task);
        let message = match &read {
            Some(read) => self.find_message(read).await?,
            None => None,
        };
        let (name, tree) = match (message.or(found), id) {
            (Some(event), _) => (
                event.metadata.name.to_string(),
                self.tree_of(interaction, &event).await?,
            ),
            // The call may still be running, have been cut off, or be in another cluster.
            (None, Some(id)) if requests::start_ms(id).is_some() => {
                let handles = self.handles;
                let asks_peers = self.is_operator;
                let tree =
                    requests::tree(handles, interaction, self.principal, id, asks_peers).await;
                // The error must not tell another caller's event from none.
                let is_own = |tree: &Tree| self.has_own_call(&tree.calls, id);
                if self.is_operator {
                    (id.to_owned(), tree?)
                } else {
                    (
                        id.to_owned(),
                        tree.ok().filter(is_own).ok_or_else(|| self.not_found(id))?,
                    )
                }
            }
            (None, Some(id)) => return Err(self.not_found(id)),
            (None, None) => (String::new(), Tree::default()),
        };
        let (mut request, costs) = self.visible_request(&tree, &name)?;
        let focus = request.calls.get_mut(request.focus as usize);
        if let Some((read, call)) = read.zip(focus.filter(|call| call.ending == Ending::Ok)) {
            call.ending = Ending::Failed;
            call.reason = Reason::TaskFailed.to_string();
            let text = self.handles.journal.failure_texts.of(&read);
            let text = text.filter(|_| self.is_operator).unwrap_or_default();
            call.detail = calls::last_lines(&text.detail);
        }
        let cause = decider.find_cause(&request).map_err(decider_failed)?;
        let call = request.calls.get(cause.unwrap_or(request.focus) as usize);
        let surroundings = self.surroundings(call);
        let mut explanation = decider
            .explain(&request, &surroundings)
            .map_err(decider_failed)?;
        if let Some(note) = replaced {
            explanation.text = format!("{}\n\n{note}", explanation.text.trim_end());
        }
        let waterfall = Waterfall::new(&tree, &request, &costs);
        Ok(Why::new(&request, explanation, waterfall, is_generated))
    }

    /// The tree of an event's request. An operation that is no call stands alone.
    async fn tree_of(
        &self,
        interaction: &Interaction,
        event: &AgentAuditEvent,
    ) -> Result<Tree, Failure> {
        let handles = self.handles;
        let name = event.metadata.name.as_str();
        let mut part = Part::of_any_event(event, handles.context.cluster());
        if part.kind.is_some() && requests::start_ms(name).is_some() {
            let principal = self.principal;
            let asks_peers = self.is_operator;
            return requests::tree(handles, interaction, principal, name, asks_peers).await;
        }
        requests::add_texts(handles, event, &mut part);
        let alone = Part {
            kind: Some(CallKind::Agent),
            parent: None,
            ..part
        };
        Ok(Tree::build(vec![alone], name, handles.context.cluster()).unwrap_or_default())
    }
}

/// Names the replacements under which an event's call ran. The explanation assumes the built-in rules.
fn replaced_deciders(event: &AgentAuditEvent) -> Option<String> {
    let deciders = event.metadata.deciders.iter();
    let named: Vec<String> = deciders
        .map(|(name, digest)| escape_invisible(&format!("{name} {digest:.19}")).to_string())
        .collect();
    (!named.is_empty()).then(|| {
        format!(
            "Replaced deciders were in force, and may have other rules: {}.",
            named.join(", ")
        )
    })
}

fn decider_failed(error: kgents_engine::Error) -> Failure {
    tracing::error!(code = error.code(), %error, "the agents decider failed");
    Failure::new(
        FailureKind::Unavailable,
        error.for_caller("the agents decider could not explain the request"),
    )
    .hint(error.hint("try again, or read its calls with `kgents audit tree EVENT`"))
    .with_detail(&error.to_string())
}
