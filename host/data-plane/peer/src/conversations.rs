//! Keeps other callers out of a direct call's conversation until its record reaches the nucleus.
//!
//! The callee's sidecar claims an id that the caller has chosen, before the agent gets the message.
//! An id that the agent generates is not announced, because every call would pay for that. Instead,
//! the nucleus asks the agent's sidecars before it takes an id for new at that agent.

use crate::chain::SentHop;
use crate::client::{Endpoint, Peers, read_body};
use crate::server::json;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kgents_ports::ownership::{TaskOwner, conversations_with};
use kgents_types::{Failure, FailureKind};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A [`ClaimRequest`] to the nucleus, answered by whether the caller may use the id.
pub const CLAIM: &str = "/v1/sidecar/claim";
/// A conversation's id from the nucleus, answered by the `TaskOwner`s in a sidecar's memory.
pub const REMEMBERED: &str = "/v1/sidecar/remembered";

/// How long to wait for the first sidecar. If none answers, none would take the message either.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the others. They answer from memory, and a hung one delays every new conversation.
const OTHER_ANSWERS_TIMEOUT: Duration = Duration::from_secs(1);
/// A conversation has one record, and a few more if agents have begun it for its owner.
const REMEMBERED_MAX: usize = 64;

/// Claims the id of a conversation that is new at the sidecar's agent, for the caller of a direct call.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClaimRequest {
    /// The conversation's id.
    pub context: String,
    /// The call's chain, continued to the nucleus. It proves the callers.
    pub hop: Option<SentHop>,
}

impl Peers {
    /// Asks all sidecars of `agent` for the owners of a conversation. It skips those that do not answer.
    ///
    /// # Errors
    /// If none answers.
    pub async fn remembered_owners(
        &self,
        sidecars: &Endpoint,
        agent: &str,
        context: &str,
    ) -> Result<Vec<TaskOwner>, Failure> {
        let count = sidecars.replicas().len();
        let ask = |index| self.remembered_by(sidecars, index, context);
        let mut answers: FuturesUnordered<_> = (0..count).map(ask).collect();
        let mut deadline = Instant::now() + FIRST_ANSWER_TIMEOUT;
        let mut failure = Failure::new(FailureKind::TimedOut, format!("`{agent}` timed out"));
        let mut answered = 0;
        let mut owners = Vec::new();
        while let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await {
            match answer {
                Ok(found) => {
                    answered += 1;
                    deadline = deadline.min(Instant::now() + OTHER_ANSWERS_TIMEOUT);
                    for owner in found.iter().take(REMEMBERED_MAX) {
                        owner.insert_into(&mut owners);
                    }
                }
                Err(last) => failure = last,
            }
        }
        if answered < count {
            tracing::debug!(
                agent,
                count,
                answered,
                "not all sidecars have named a conversation's owners"
            );
            if answered == 0 {
                return Err(failure.undelivered());
            }
        }
        let key = conversations_with(agent);
        owners.retain(|owner| owner.caller == key && owner.task == context);
        Ok(owners)
    }

    async fn remembered_by(
        &self,
        sidecars: &Endpoint,
        index: usize,
        context: &str,
    ) -> Result<Vec<TaskOwner>, Failure> {
        let posting = self.post_to(sidecars, index, REMEMBERED, json(&context));
        match read_body(posting.await?).await {
            Ok(body) => serde_json::from_slice(&body).map_err(|_| {
                let message = format!("`{}` sent an invalid list of owners", sidecars.id);
                Failure::new(FailureKind::InvalidAgentResponse, message)
            }),
            // A sidecar of an earlier release.
            Err(failure) if failure.kind == FailureKind::UnknownMethod => Ok(Vec::new()),
            Err(failure) => Err(failure),
        }
    }
}
