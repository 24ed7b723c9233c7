//! Forwards MCP requests to one server, under the same policies, budget and audit as A2A.

use super::approval::{Events, Gate, Grant};
use super::interaction::Interaction;
use super::item_lists::list_field;
use super::items::is_governed;
use super::message::not_forwarded;
use super::request_state::Seal;
use super::{Done, Exchange, bug};
use futures_util::{StreamExt, TryStreamExt, stream};
use kgents_directory::Agent;
use kgents_ports::Action;
use kgents_ports::ownership::{caller, session};
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, FailureKind, McpCall, Operation, Payload, Target};
use std::sync::Arc;

impl Exchange {
    pub(super) async fn mcp(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        request: &McpCall,
    ) -> Result<Done, Failure> {
        Self::note_item(interaction, request);
        self.run_pre_route_rules(interaction, principal, call)?;
        let Target::Agent(name) = &call.target else {
            return Err(bug());
        };
        let agent = self.router.by_name(name)?.0;
        interaction.target.clone_from(&agent.name);
        self.authorize_agent(interaction, principal, &agent, Action::Invoke)
            .map_err(not_forwarded)?;
        interaction.agent = Some(agent.name.clone());
        if !agent.card.is_server() {
            let message = format!("agent `{name}` is not an MCP server");
            return Err(Failure::new(FailureKind::Unsupported, message)
                .hint("its skills are available as tools at /mcp"));
        }
        if request.acts() {
            self.admit(interaction, Some(&agent))?;
        }
        for task in request.tasks() {
            self.check_owner(principal, &agent, &task)?;
        }
        let list = list_field(&request.method).filter(|_| is_governed(interaction, &agent));
        let checked = self
            .check_request(interaction, principal, &agent, request)
            .await;
        let grant = match self
            .gate(
                interaction,
                principal,
                &agent,
                call,
                checked.map_err(not_forwarded)?,
            )
            .await?
        {
            Gate::Open(grant) => grant,
            Gate::Answered(done) => return Ok(done),
        };
        let done = self
            .forward_mcp(
                interaction,
                principal,
                call,
                request,
                &agent,
                grant.as_ref(),
            )
            .await?;
        Ok(match (list, grant) {
            (Some(field), _) => self.filter_response(principal, &agent, field, done),
            (None, Some(grant)) => settled(self, grant, done),
            (None, None) => done,
        })
    }

    async fn forward_mcp(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        request: &McpCall,
        agent: &Arc<Agent>,
        grant: Option<&Grant>,
    ) -> Result<Done, Failure> {
        let audit = Arc::clone(&self.audit);
        let mut seal = Seal {
            caller: caller(principal),
            server: agent.name.clone(),
            replica: None,
            hash: move |bytes: &[u8]| audit.input_hash(bytes),
        };
        let params = seal.open(&request.params)?;
        if request.acts() {
            self.check_rate_limit(interaction, principal, agent).await?;
            self.reserve(interaction, principal, agent)
                .await
                .map_err(not_forwarded)?;
        } else {
            self.intend(interaction).await?;
        }
        let session = session(principal, &request.session);
        let operation = Operation::Mcp(McpCall {
            params,
            session,
            ..request.clone()
        });
        let call = Call {
            operation,
            ..call.clone()
        };
        interaction.replica = seal.replica;
        let done = self
            .forward_with(grant, interaction, principal, &call, agent)
            .await?;
        seal.replica = interaction.replica;
        Ok(match done {
            Done::Once(message) => Done::Once(seal.close(message)),
            Done::Recorded(message) => Done::Recorded(seal.close(message)),
            Done::Events(messages) => {
                Done::Events(messages.map_ok(move |message| seal.close(message)).boxed())
            }
        })
    }

    /// Removes from a server's list what the caller could never use.
    fn filter_response(
        &self,
        principal: &Principal,
        server: &Arc<Agent>,
        field: &'static str,
        done: Done,
    ) -> Done {
        let (exchange, principal, server) = (self.clone(), principal.clone(), Arc::clone(server));
        let filter = move |event: Result<Payload, Failure>| {
            let event = event?;
            let Some(result) = event.member("result") else {
                return Ok(event);
            };
            let result = exchange.filter_list(&principal, &server, field, &result)?;
            Ok(event.amended(&[("result", Some(result))]))
        };
        Done::Events(events(done).map(filter).boxed())
    }
}

fn events(done: Done) -> Events {
    match done {
        Done::Once(event) | Done::Recorded(event) => stream::iter([Ok(event)]).boxed(),
        Done::Events(events) => events,
    }
}

/// Settles an approval by the call's last event.
fn settled(exchange: &Exchange, grant: Grant, done: Done) -> Done {
    let exchange = exchange.clone();
    let settle = move |event: Result<Payload, Failure>| {
        let (exchange, grant) = (exchange.clone(), grant.clone());
        async move {
            grant.settle(&exchange, event.as_ref()).await;
            event
        }
    };
    Done::Events(events(done).then(settle).boxed())
}
