//! The steps on a response, and its way to the caller.
//!
//! Every whole response and every stream event passes [`Interaction::run_response_steps`] once: those
//! of agents, MCP servers and models. The outcome is recorded after the steps, so a step can change
//! what the caller gets, or fail the call. The response reflexes follow the steps; they may also hold
//! events back.

pub(crate) mod events;
mod failures;

pub(crate) mod reauthorize;
pub(crate) mod reflexes;
pub(crate) mod stream;

use crate::request_path::admission::approval::Grant;
use crate::request_path::admission::items::is_governed;
use crate::request_path::admission::items::lists::list_field;
use crate::request_path::admission::request_state;
use crate::request_path::{Done, Interaction, Reply, ReplyBody};
use futures_util::stream::{BoxStream, StreamExt as _, iter};
use kgents_directory::Agent;
use kgents_ports::bug;
use kgents_ports::principal::Principal;
use kgents_types::{Failure, McpCall, Payload};
use std::sync::Arc;

pub(crate) type Events = BoxStream<'static, Result<Payload, Failure>>;

/// The facts about an MCP response that the steps use.
pub(crate) struct McpResponse {
    server: Arc<Agent>,
    /// The field of the result that lists items, if some may be hidden from the caller.
    list: Option<&'static str>,
    /// Whether the result has the instructions of a pinned server.
    is_pinned_description: bool,
}

impl Interaction {
    /// Runs the response steps, in this order, on a whole response or on one event of a stream.
    ///
    /// # Errors
    /// The failure that ends the call in place of the payload.
    pub fn run_response_steps(&self, mut payload: Payload) -> Result<Payload, Failure> {
        let exchange = &self.exchange;
        if let Some(McpResponse {
            server,
            list,
            is_pinned_description,
        }) = &self.mcp_response
        {
            let principal = self
                .context
                .caller
                .principal
                .as_ref()
                .ok_or_else(|| bug())?;
            payload =
                request_state::close(&*exchange.audit, principal, server, self.replica, payload);
            if let Some(field) = list
                && let Some(result) = payload.member("result")
            {
                let items = exchange.items();
                items.note_own_tools(principal, server, &result);
                let result = items.filter_list(principal, server, field, &result)?;
                payload = payload.amended(&[("result", Some(result))]);
            }
            // The server could show callers other instructions than it showed the mesh.
            if *is_pinned_description && let Some(result) = payload.member("result") {
                let offer = exchange.upstream.offer(server);
                let approved =
                    offer.and_then(|offer| offer.member("about")?.member("instructions"));
                let result = result.amended(&[("instructions", approved)]);
                payload = payload.amended(&[("result", Some(result))]);
            }
        }
        Ok(payload)
    }

    /// Ends the call with a whole response or a failure. Runs the response steps and reflexes, records
    /// the outcome, and returns the reply once that record is durable.
    pub async fn finish(&mut self, result: Result<Payload, Failure>) -> Reply {
        self.finish_stream(result).await.1
    }

    /// Like [`Self::finish`], for the last event of a model. Also returns the events that reflexes held
    /// back, which precede the reply.
    pub async fn finish_stream(
        &mut self,
        result: Result<Payload, Failure>,
    ) -> (Vec<Payload>, Reply) {
        let result = result.and_then(|payload| self.run_response_steps(payload));
        let (mut held, result) = match result {
            Ok(last) => self.end_response_rules(last),
            Err(failure) => {
                let failure = self.suggest_agent(failure);
                (Vec::new(), Err(self.fail_response_rules(failure)))
            }
        };
        let recorded = match &result {
            Ok(_) => self.succeed(),
            Err(failure) => self.fail(failure),
        };
        let durable = match recorded {
            Ok(position) => self.kept(position).await,
            Err(failure) => Err(failure),
        };
        let is_undelivered = result.as_ref().is_err_and(|failure| failure.is_undelivered);
        let durable = durable.map_err(|failure| Failure {
            is_undelivered,
            ..failure
        });
        held.retain(|_| durable.is_ok());
        let reply = Reply {
            head: self.head(),
            body: ReplyBody::Once(
                durable
                    .and(result)
                    .map_err(|failure| self.identify(failure)),
            ),
        };
        (held, reply)
    }

    /// Turns on the steps for the response of an MCP server. Its last event settles `grant`.
    pub(crate) fn begin_mcp_response(
        &mut self,
        principal: &Principal,
        server: &Arc<Agent>,
        request: &McpCall,
        grant: Option<&Grant>,
        done: Done,
    ) -> Done {
        let list = list_field(&request.method).filter(|_| is_governed(&self.context, server));
        let is_pinned_description = request.method == "server/discover" && server.card.is_pinned();
        self.mcp_response = Some(McpResponse {
            server: Arc::clone(server),
            list,
            is_pinned_description,
        });
        let Some(grant) = grant.cloned() else {
            return if list.is_some() || is_pinned_description {
                Done::Events(events(done))
            } else {
                done
            };
        };
        let exchange = self.exchange.clone();
        let replica = self.replica;
        let principal = principal.clone();
        let server = Arc::clone(server);
        let settle = move |event: Result<Payload, Failure>| {
            // The approval is renewed for the state that the caller will send back.
            let seal =
                |event| request_state::close(&*exchange.audit, &principal, &server, replica, event);
            let sealed = event.clone().map(seal);
            let exchange = exchange.clone();
            let grant = grant.clone();
            async move {
                grant.settle(&*exchange.clock, sealed.as_ref()).await;
                event
            }
        };
        Done::Events(events(done).then(settle).boxed())
    }
}

fn events(done: Done) -> Events {
    match done {
        Done::Once(event) | Done::Recorded(event) => iter([Ok(event)]).boxed(),
        Done::Events(events) => events,
    }
}
