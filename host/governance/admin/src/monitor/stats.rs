//! Serves the totals over time and the list of calls, and keeps the totals up to date.

use std::sync::Arc;
use std::time::Duration;

use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource, blocking};
use kgents_stats::{Counter, Error, Viewer};
use kgents_types::Failure;
use kgents_types::validate::invalid;

use crate::context::{mesh_decision, unavailable};
use crate::monitor::Monitor;

/// How often the records that the follower could not hand over are read from the trail.
const UPDATE_EVERY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(30);

impl Monitor {
    /// Answers a question about calls. A caller without the action `audit` gets only her own.
    pub async fn ask_stats<Query: Send + 'static, Answer: Send + 'static>(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        query: Query,
        answer: fn(&Counter, &Query, &Viewer, u64) -> Result<Answer, Error>,
    ) -> Result<Answer, Failure> {
        let context = &self.handles.context;
        // Another cluster vouches for its callers, so the policies here must name them.
        if principal.home_cluster().is_some() {
            context.authorize(interaction, principal, Action::Audit)?;
        }
        let audit = PolicyRequest::new(Action::Audit, Resource::Mesh);
        let is_auditor = context.exchange.judge(interaction, principal, audit)?;
        if !is_auditor {
            interaction.set_decision(mesh_decision(true));
        }
        let handles = Arc::clone(&self.handles);
        let viewer = Viewer {
            // No call has an empty ID, so the anonymous caller sees none.
            own_only: (!is_auditor).then(|| principal.svid().to_owned()),
            trust_domain: context.trust_domain().to_owned(),
            caller_filter: Box::new(move |name| handles.caller_filter(name)),
            currency: self.handles.currency.clone(),
        };
        let turn = self.handles.searches.enter(principal).await?;
        let counter = Arc::clone(&self.follower.stats);
        let now_ms = context.now_ms();
        blocking(move || {
            let _turn = turn;
            let answer = || answer(&counter, &query, &viewer, now_ms);
            match answer() {
                Err(damage @ Error::Damaged(_)) => {
                    tracing::warn!("{damage}");
                    answer().map_err(failure)
                }
                other => other.map_err(failure),
            }
        })
        .await
    }

    /// Discards the totals. They are counted again in the background.
    pub async fn rebuild_stats(&self) -> Result<(), Failure> {
        let counter = Arc::clone(&self.follower.stats);
        blocking(move || counter.rebuild().map_err(failure)).await
    }

    /// Counts and saves. Never returns.
    pub(super) async fn update_stats(&self) {
        let context = &self.handles.context;
        loop {
            let counter = Arc::clone(&self.follower.stats);
            let now_ms = context.now_ms();
            match tokio::task::spawn_blocking(move || counter.update(now_ms)).await {
                Ok(Ok(true)) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot update the statistics; retrying");
                    context.clock().sleep(RETRY_AFTER).await;
                }
                _ => context.clock().sleep(UPDATE_EVERY).await,
            }
        }
    }
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Usage(message) => invalid(message),
        other => unavailable(other).hint("try again; if it fails again, run `kgents audit verify`"),
    }
}
