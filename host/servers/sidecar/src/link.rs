//! The connection to the nucleus.

use crate::reachability::Reachability;
use bytes::Bytes;
use kgents_peer::server::json;
use kgents_peer::{Endpoint, Peers, read_body};
use kgents_ports::principal::Principal;
use kgents_types::{Failure, FailureKind};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for response headers. It exceeds the nucleus's long-poll time.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the response body, which may be a full snapshot.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Link {
    pub peers: Arc<Peers>,
    pub nucleus: Endpoint,
    /// The sidecar's agent.
    pub who: Principal,
    /// The sidecar's id.
    pub id: String,
    pub reachability: Reachability,
}

impl Link {
    /// Whether the last request got a response.
    pub fn is_up(&self) -> bool {
        self.reachability.is_up()
    }

    pub async fn post(&self, path: &str, message: &impl Serialize) -> Result<Bytes, Failure> {
        self.post_json(path, json(message)).await
    }

    pub async fn post_json(&self, path: &str, body: Bytes) -> Result<Bytes, Failure> {
        let timed_out = |_| {
            Failure::new(
                FailureKind::Unreachable,
                "timed out waiting for the nucleus",
            )
        };
        let asking = tokio::time::timeout(HEAD_TIMEOUT, self.peers.post(&self.nucleus, path, body));
        let response = asking.await.map_err(timed_out).flatten();
        self.reachability.note(response.is_ok());
        tokio::time::timeout(BODY_TIMEOUT, read_body(response?))
            .await
            .map_err(timed_out)?
    }

    pub async fn ask<T: DeserializeOwned>(
        &self,
        path: &str,
        message: &impl Serialize,
    ) -> Result<T, Failure> {
        parse(&self.post(path, message).await?)
    }

    /// [`Self::post`] for the ports that are not async.
    pub fn post_blocking(&self, path: &str, message: &impl Serialize) -> Result<Bytes, Failure> {
        let runtime = tokio::runtime::Handle::try_current()
            .ok()
            .filter(|_| self.is_up());
        let runtime = runtime.ok_or_else(nucleus_unreachable)?;
        tokio::task::block_in_place(|| runtime.block_on(self.post(path, message)))
    }
}

pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(body).map_err(|error| {
        Failure::new(
            FailureKind::Unavailable,
            format!("cannot read the nucleus's response: {error}"),
        )
    })
}

/// Returns the failure of a request that needs the nucleus while it is unreachable.
pub fn nucleus_unreachable() -> Failure {
    Failure::new(
        FailureKind::Unavailable,
        "this request needs the nucleus, which cannot be reached",
    )
    .fact(kgents_a2a::reply::RETRY_AFTER_FACT, "1")
}

/// Logs the failures of a retrying task, and suppresses consecutive duplicates.
#[derive(Default)]
pub struct FailureLog(Option<String>);

impl FailureLog {
    pub fn note<T, E: std::fmt::Display>(&mut self, task: &str, result: &Result<T, E>) {
        let problem = result.as_ref().err().map(|error| format!("{error:#}"));
        match (&problem, &self.0) {
            (Some(problem), before) if before.as_ref() != Some(problem) => {
                tracing::warn!(problem, "cannot {task}; retrying")
            }
            (None, Some(_)) => tracing::info!("can {task} again"),
            _ => {}
        }
        self.0 = problem;
    }
}
