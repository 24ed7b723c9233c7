//! Tries providers in turn, and settles the reservation.

use std::sync::Arc;

use kgents_engine::deciders::health;
use kgents_exchange::{Interaction, Reply, ReplyBody};
use kgents_ports::{bug, interrupted, stopping};
use kgents_types::{Failure, Payload, ReplyHead};
use tracing::{Instrument as _, debug};

use crate::attempt::{Attempt, Progress};
use crate::body::Additions;
use crate::caller::Caller;
use crate::candidates::Candidate;
use crate::client::Client;
use crate::failover::Failover;
use crate::fault::Fault;
use crate::meter::Ending;
use crate::metrics::Metrics;
use crate::owners::Owners;
use crate::prefixes::Prefixes;
use crate::request::Request;
use crate::reservation::Reservations;
use crate::settlement::settle;

/// The state that all calls share.
pub(crate) struct Services {
    pub client: Client,
    pub failover: Failover,
    pub reservations: Reservations,
    pub owners: Owners,
    pub prefixes: Prefixes,
    pub metrics: Metrics,
}

/// An admitted call.
pub(crate) struct Call {
    pub request: Request,
    /// The model or alias that the caller asked for.
    pub name: String,
    pub candidates: Vec<Candidate>,
    /// The budget's limit on the output of each choice.
    pub limit: Option<u64>,
}

/// How an attempt ended.
enum Outcome {
    Answered(Payload),
    Failed(Fault),
    /// The mesh ended it with this failure; without one, the caller has left.
    Cancelled(Option<Failure>),
}

impl Outcome {
    const fn ending(&self, progress: &Progress) -> Ending {
        match self {
            Self::Answered(_) => Ending::Complete,
            Self::Failed(_) if !progress.is_cut_short => Ending::Failed,
            Self::Failed(_) | Self::Cancelled(_) => Ending::Cancelled,
        }
    }
}

impl Call {
    /// Runs the call in a task of its own, which settles it also if the caller leaves.
    pub async fn start(self, services: Arc<Services>, mut interaction: Interaction) -> Reply {
        let (mut caller, reply) = Caller::new();
        let running = async move {
            let result = self.run(&services, &mut interaction, &mut caller).await;
            services
                .metrics
                .count(&interaction, matches!(result, Some(Ok(_))));
            let reply = match result {
                Some(result) => Some(interaction.finish_stream(result).await),
                None => None,
            };
            // An interaction that is still open records a cancellation.
            drop((interaction, self));
            services.reservations.release();
            if let Some((held, reply)) = reply {
                for event in held {
                    caller.send(event).await;
                }
                caller.end(reply).await;
            }
        };
        let task = tokio::spawn(running.in_current_span());
        if let Some(reply) = reply.await {
            return reply;
        }
        let failure = task.await.map_or_else(interrupted, |()| bug());
        Reply {
            head: ReplyHead::default(),
            body: ReplyBody::Once(Err(failure)),
        }
    }

    /// Returns the response or the last event; `None` if the caller has left.
    async fn run(
        &self,
        services: &Services,
        interaction: &mut Interaction,
        caller: &mut Caller,
    ) -> Option<Result<Payload, Failure>> {
        let mut untried: Vec<&Candidate> = self.candidates.iter().collect();
        // The last error that a provider put in its own words, with its headers.
        let mut explained = None;
        // The regions of the providers that may have received the request.
        let mut reached = Vec::new();
        interaction.used(0);
        while !caller.has_left() {
            let principal = interaction.context().caller.principal.as_ref();
            let is_charged = self.request.is_charged();
            let keys: Vec<_> = untried
                .iter()
                .map(|candidate| {
                    services
                        .failover
                        .key(principal, &candidate.target, is_charged)
                })
                .collect();
            let Some((index, in_flight)) = services.failover.begin(&keys) else {
                return Some(Err(bug()));
            };
            let candidate = untried.remove(index);
            let region = candidate.target.provider.region.as_deref();
            interaction.reauthorization.calls_model(&self.name, region);
            let provider = &candidate.target.provider.name;
            debug!(event = %interaction.context().event, provider, model = candidate.target.model, region, untried = untried.len(), "calling a model provider");
            let mut attempt = Attempt {
                request: &self.request,
                name: &self.name,
                candidate,
                additions: Additions::of(&self.request, candidate, self.limit),
                owners: &services.owners,
                in_flight,
                has_successor: !untried.is_empty(),
                progress: Progress::default(),
            };
            let outcome = watch(&mut attempt, &services.client, interaction, caller).await;
            let ending = outcome.ending(&attempt.progress);
            let hosted_tools = &services.reservations.hosted_tools;
            settle(
                &mut attempt,
                ending,
                &services.prefixes,
                hosted_tools,
                interaction,
            );
            log_attempt(interaction, provider, &outcome);
            reached.extend(attempt.progress.is_delivered.then_some(region));
            match reached.as_slice() {
                [] => interaction.set_provider_regions(&[region]),
                reached => interaction.set_provider_regions(reached),
            }
            let fault = match outcome {
                Outcome::Answered(payload) => {
                    attempt.in_flight.end_wait(health::Progress::Answered);
                    return Some(Ok(payload));
                }
                Outcome::Cancelled(Some(failure)) => return Some(Err(failure)),
                Outcome::Cancelled(None) => {
                    attempt.in_flight.end_wait(health::Progress::Abandoned);
                    return None;
                }
                Outcome::Failed(fault) => fault,
            };
            if let Some(blame) = fault.blame
                && let Some(scope) = attempt.in_flight.fail(blame, fault.retry_after)
            {
                let model = &candidate.target.model;
                let reason = &fault.failure.message;
                tracing::warn!(provider, model, ?scope, reason, "ejected a provider");
                services.metrics.count_ejection(provider);
            }
            let status = fault
                .failure
                .provider_error
                .as_ref()
                .map(|error| error.status);
            let has_begun = attempt.progress.is_committed || attempt.progress.meter.has_output;
            if fault.may_fail_over && attempt.has_successor && !has_begun {
                if status.is_some_and(|status| status != 200) {
                    explained = Some((fault.failure, interaction.context().reply.headers.clone()));
                }
                debug!(event = %interaction.context().event, provider, "failing over to the next model provider");
                continue;
            }
            let is_flushed = self.request.call.stream && !attempt.progress.is_cut_short;
            if is_flushed && (has_begun || status == Some(200)) {
                if let Err(fault) = attempt.commit(interaction, caller).await {
                    return Some(Err(fault.failure));
                }
            } else if let Some((failure, headers)) = explained.filter(|_| status.is_none()) {
                interaction.set_reply_headers(headers);
                return Some(Err(failure));
            }
            return Some(Err(fault.failure));
        }
        None
    }
}

/// A provider's error may quote the prompt, so only its code and status are logged.
fn log_attempt(interaction: &Interaction, provider: &str, outcome: &Outcome) {
    let (result, failure) = match outcome {
        Outcome::Answered(_) => ("answered", None),
        Outcome::Failed(fault) => ("failed", Some(&fault.failure)),
        Outcome::Cancelled(failure) => ("cancelled", failure.as_ref()),
    };
    debug!(
        event = %interaction.context().event,
        provider,
        result,
        code = failure.map(|failure| failure.kind.code()),
        status = failure.and_then(|failure| Some(failure.provider_error.as_ref()?.status)),
        "a model provider's attempt has ended"
    );
}

/// Runs an attempt until it ends, the caller leaves or loses its rights, or the mesh stops.
async fn watch(
    attempt: &mut Attempt<'_>,
    client: &Client,
    interaction: &mut Interaction,
    caller: &mut Caller,
) -> Outcome {
    interaction.set_reply_headers(Vec::new());
    let left = caller.left();
    let stopped = interaction.exchange().stopped();
    let reauthorization = interaction.reauthorization.clone();
    tokio::select! {
        result = attempt.run(client, interaction, caller) => match result {
            Ok(payload) => Outcome::Answered(payload),
            Err(fault) => Outcome::Failed(attempt.explain(fault)),
        },
        () = left => Outcome::Cancelled(None),
        () = stopped => Outcome::Cancelled(Some(stopping())),
        refusal = reauthorization.revoked() => Outcome::Cancelled(Some(interaction.revoke(refusal))),
    }
}
