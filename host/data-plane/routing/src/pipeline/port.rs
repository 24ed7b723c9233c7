//! Routing as the router port of the exchange.

use super::method::routing_method;
use super::steering::Purpose;
use super::{Routed, Routing, RoutingState, files};
use futures_util::future::BoxFuture;
use kgents_directory::Agent;
use kgents_engine::deciders::router::Method;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_ports::{Route, RouteRequest, Router};
use kgents_types::Failure;
use kgents_types::audit::RoutingMethod;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::debug;

/// How long a query waits for a deferred training, which takes about a second in an unoptimised build.
const TRAINING_WAIT_MAX: Duration = Duration::from_secs(10);

impl Routing {
    /// Routes a request: on the calling task if that takes microseconds, otherwise on the
    /// blocking pool. The first queries wait for a deferred training, so that they are routed like
    /// the later ones.
    ///
    /// # Errors
    /// `Unavailable` when a decider fails or the mesh is shutting down.
    pub async fn resolve(
        self: Arc<Self>,
        principal: &Principal,
        request: &RouteRequest<'_>,
    ) -> Result<Routed, Failure> {
        self.resolve_for(Purpose::Query, principal, request).await
    }

    async fn resolve_for(
        self: Arc<Self>,
        purpose: Purpose,
        principal: &Principal,
        request: &RouteRequest<'_>,
    ) -> Result<Routed, Failure> {
        if self.parts.model.is_deferred() {
            let model = Arc::clone(&self.parts.model);
            let began = Instant::now();
            let wait = move || {
                while model.is_deferred() && began.elapsed() < TRAINING_WAIT_MAX {
                    std::thread::sleep(Duration::from_millis(10));
                }
                Ok(())
            };
            blocking(wait).await?;
        }
        let span = tracing::debug_span!("router.resolve");
        let mut state = self.ask(principal, request);
        let quick = span.in_scope(|| self.try_decide(&mut state))?;
        if let Some(routed) = quick {
            return self.finish(state, routed, purpose);
        }
        debug!("a routing stage would block; continuing on the blocking pool");
        blocking(move || {
            let _entered = span.enter();
            let routed = self.decide(&mut state)?;
            self.finish(state, routed, purpose)
        })
        .await
    }

    /// Records the decision in the history, and returns it steered.
    fn finish(
        self: &Arc<Self>,
        state: RoutingState,
        routed: Routed,
        purpose: Purpose,
    ) -> Result<Routed, Failure> {
        let steered = self.steer(&state, &routed, purpose)?;
        log_decision(&state, &routed, steered.as_ref());
        files::check(steered.as_ref().unwrap_or(&routed), &state.input.files)?;
        if purpose == Purpose::Call {
            self.remember(&state, steered.as_ref().unwrap_or(&routed))?;
        }
        self.keep(state, &routed);
        Ok(steered.unwrap_or(routed))
    }
}

/// Leaves out the decision's reason, which can quote the question.
fn log_decision(state: &RoutingState, routed: &Routed, steered: Option<&Routed>) {
    let decision = &routed.decision;
    debug!(
        stages = ?state.stages_run(decision),
        method = %routed.method(),
        agent = decision.agent.as_deref(),
        confidence = decision.confidence,
        in_scope = decision.in_scope,
        is_fallback = decision.fallback,
        alternatives = decision.alternatives.len(),
        instead_of = routed.instead_of.as_deref(),
        denied = routed.denied.as_deref(),
        degraded = routed.degraded,
        steered_to = steered.and_then(|steered| steered.decision.agent.as_deref()),
        "routed a request"
    );
}

impl Router for Routing {
    fn by_name(&self, name: &str) -> Result<(Arc<Agent>, RoutingMethod, f32), Failure> {
        let (agent, decision) = self.named(name)?;
        Ok((agent, routing_method(&decision), decision.confidence))
    }

    fn route<'a>(
        self: Arc<Self>,
        principal: &'a Principal,
        request: &'a RouteRequest<'a>,
    ) -> BoxFuture<'a, Result<Route, Failure>> {
        Box::pin(async move {
            let resolving = Arc::clone(&self).resolve_for(Purpose::Call, principal, request);
            let mut routed = resolving.await?;
            if routed.agent.is_none() && !request.files.is_empty() {
                routed = Box::pin(self.explain_miss(principal, request, routed)).await?;
            }
            Ok(Route::from(routed))
        })
    }
}

impl From<Routed> for Route {
    fn from(routed: Routed) -> Self {
        let method = routed.method();
        let decision = routed.decision;
        let alternatives = decision.alternatives.into_iter();
        Self {
            agent: routed.agent,
            method,
            confidence: decision.confidence,
            is_pinned: matches!(
                decision.method,
                Method::Exact | Method::Rule | Method::Conversation
            ),
            fallback: decision.fallback,
            reason: decision.reason,
            alternatives: alternatives
                .map(|other| (other.agent, other.confidence))
                .collect(),
            instead_of: routed.instead_of,
            denied: routed.denied.or(routed.unavailable),
            ambiguous: routed.ambiguous,
            encoder: routed.encoder,
            degraded: routed.degraded,
        }
    }
}
