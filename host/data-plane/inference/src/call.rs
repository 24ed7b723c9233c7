//! Tries providers in turn, and settles the reservation.

use std::sync::Arc;

use kgents_exchange::{Interaction, Reply};
use kgents_ports::affinity::ReplicaId;
use kgents_ports::{bug, stopping};
use kgents_types::{Failure, Payload};
use kgents_upstream::balancer::{Failover, Verdict};
use tracing::Instrument as _;

use crate::attempt::{Attempt, Progress};
use crate::body::Additions;
use crate::caller::Caller;
use crate::candidates::Candidate;
use crate::cap;
use crate::client::Client;
use crate::fault::Fault;
use crate::meter::{Bound, Ending};
use crate::metrics::Metrics;
use crate::price::Price;
use crate::request::Request;
use crate::reservation::Reservations;
use crate::stored::Issued;

/// The state that all calls share.
pub(crate) struct Services {
    pub client: Client,
    pub failover: Failover,
    pub reservations: Reservations,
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

impl Call {
    /// Runs the call in a task of its own, which settles it also if the caller leaves.
    pub async fn start(self, services: Arc<Services>, mut interaction: Interaction) -> Reply {
        let (mut caller, reply) = Caller::new();
        let running = async move {
            interaction.reauthorization.calls_model(&self.name);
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
        tokio::spawn(running.in_current_span());
        reply.await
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
        interaction.used(0);
        while !caller.has_left() {
            let ids = untried
                .iter()
                .map(|it| ReplicaId::of(&it.target.provider.name));
            let Some((index, in_flight)) = services.failover.begin(ids) else {
                return Some(Err(bug()));
            };
            let candidate = untried.remove(index);
            let mut attempt = Attempt {
                request: &self.request,
                name: &self.name,
                candidate,
                additions: Additions::of(&self.request, candidate, self.limit),
                in_flight,
                has_successor: !untried.is_empty(),
                progress: Progress::default(),
            };
            let outcome = watch(&mut attempt, &services.client, interaction, caller).await;
            self.settle(&mut attempt, &outcome, interaction);
            let fault = match outcome {
                Outcome::Answered(payload) => {
                    attempt.in_flight.judge(Verdict::Answered);
                    return Some(Ok(payload));
                }
                Outcome::Cancelled(failure) => return failure.map(Err),
                Outcome::Failed(fault) => fault,
            };
            let (provider, reason) = (&candidate.target.provider.name, &fault.failure.message);
            if attempt.in_flight.judge(fault.verdict) {
                tracing::warn!(provider, reason, "ejected a provider");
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
                    explained = Some((fault.failure, interaction.context().reply_headers.clone()));
                }
                continue;
            }
            if self.request.call.stream && (has_begun || status == Some(200)) {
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

    /// Sets what the attempt is charged, and the size of the state that it stored.
    fn settle(&self, attempt: &mut Attempt<'_>, outcome: &Outcome, interaction: &mut Interaction) {
        let (candidate, progress) = (attempt.candidate, &mut attempt.progress);
        let ending = match outcome {
            Outcome::Answered(_) => Ending::Complete,
            Outcome::Failed(_) if !progress.is_oversized => Ending::Failed,
            Outcome::Failed(_) | Outcome::Cancelled(_) => Ending::Cancelled,
        };
        let bound = Bound {
            input: candidate.input,
            input_estimate: candidate.input.saturating_sub(self.request.input.slack()),
            output: cap::output(&self.request, candidate, attempt.additions.cap),
            is_stream: self.request.call.stream,
        };
        progress.meter.waited(
            progress
                .last_activity
                .map(|last| last.elapsed())
                .unwrap_or_default(),
        );
        let (usage, is_estimate) = if self.request.is_charged() {
            progress.meter.charge(ending, bound)
        } else {
            Default::default()
        };
        let tiers = [
            progress.meter.tier.as_deref(),
            self.request.service_tier.as_deref(),
        ];
        // A call that used nothing has no fee.
        let cost = |price: &Price| {
            if usage.total() == 0 {
                0
            } else {
                price.micros(&usage, tiers)
            }
        };
        let some = |tokens: u64| (tokens > 0).then_some(tokens);
        let first_token = progress
            .first_token
            .filter(|_| bound.is_stream)
            .map(|at| at - interaction.context().started);
        interaction.used(usage.total());
        interaction.set_inference(kgents_audit::Inference {
            model: candidate.target.model.clone(),
            alias: candidate.target.is_aliased.then(|| self.name.clone()),
            provider: Some(candidate.target.provider.name.clone()),
            input_tokens: Some(usage.input),
            output_tokens: Some(usage.output),
            cost_micros: candidate.price.as_ref().map(cost),
            cached_input_tokens: some(usage.cached),
            cache_write_tokens: some(usage.cache_write),
            reasoning_tokens: some(usage.reasoning),
            estimated: is_estimate,
            output_cap: attempt.additions.cap,
            first_token_ms: first_token.map(|elapsed| elapsed.as_millis() as u64),
        });
        // An estimate is no upper bound, so a follow-up then reserves the bound itself.
        let (input, output) = if is_estimate {
            (bound.input, bound.output)
        } else {
            (usage.input, usage.output)
        };
        for (id, kind) in &attempt.progress.issued {
            let tokens = match kind {
                Issued::Response => input.saturating_add(output),
                Issued::Item => output,
                Issued::Growing => continue,
            };
            let context = candidate.target.provider.context_tokens;
            attempt.own(
                interaction,
                id,
                Some(tokens).filter(|tokens| !is_estimate || *tokens < context),
            );
        }
    }
}

/// Runs an attempt until it ends, the caller leaves or loses its rights, or the mesh stops.
async fn watch(
    attempt: &mut Attempt<'_>,
    client: &Client,
    interaction: &mut Interaction,
    caller: &mut Caller,
) -> Outcome {
    interaction.set_reply_headers(Vec::new());
    let (left, stopped) = (caller.left(), interaction.exchange().stopped());
    let reauthorization = interaction.reauthorization.clone();
    tokio::select! {
        result = attempt.run(client, interaction, caller) => result.map_or_else(Outcome::Failed, Outcome::Answered),
        () = left => Outcome::Cancelled(None),
        () = stopped => Outcome::Cancelled(Some(stopping())),
        refusal = reauthorization.revoked() => Outcome::Cancelled(Some(interaction.revoke(refusal))),
    }
}
