//! The connection to the nucleus.

use crate::reachability::Reachability;
use bytes::Bytes;
use kgents_peer::server::json;
use kgents_peer::{Endpoint, Peers, read_body};
use kgents_ports::principal::Principal;
use kgents_types::caller::removal_id;
use kgents_types::{Failure, FailureKind};
use kgents_upstream::dial::MtlsResponse;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for response headers. It exceeds the nucleus's long-poll time.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the response body, which may be a full snapshot.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// How many connections one request tries at once, each of which may lead to another replica.
const CONNECTIONS_MAX: usize = 3;

/// Limits the threads that wait for an election, so that the runtime keeps some.
static WAITING_THREADS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(128);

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
    /// Fails if the nucleus has announced that this user is removed.
    pub fn check_user(&self, user: &Principal) -> Result<(), Failure> {
        let user = removal_id(user.svid());
        match self.peers.revoked().revoked_ms(&user) {
            Some(_) => Err(kgents_ports::principal::removed(&user)),
            None => Ok(()),
        }
    }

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
        let sent = Instant::now();
        let asking = tokio::time::timeout(HEAD_TIMEOUT, self.deliver(path, &body));
        let response = asking.await;
        match &response {
            Ok(Ok(_)) => self.reachability.note(true),
            // Such as a long poll that a crash has ended.
            Ok(Err(failure)) if !failure.is_undelivered => self.reachability.note(false),
            _ => self.reachability.note_unanswered(sent),
        }
        let response = response.map_err(timed_out).flatten().flatten();
        tokio::time::timeout(BODY_TIMEOUT, read_body(response?))
            .await
            .map_err(timed_out)?
    }

    /// Sends a call for the nucleus to perform. It waits through an election, and is sent at most once.
    pub async fn post_call(&self, body: Bytes) -> Result<MtlsResponse, Failure> {
        let attempt = || async {
            let sent = Instant::now();
            match self.deliver(kgents_peer::call::CALL, &body).await {
                Err(failure) if may_repeat(&failure) => {
                    self.reachability.note_unanswered(sent);
                    None
                }
                result => Some(result.flatten()),
            }
        };
        let result = self.reachability.through_failover(attempt).await;
        result.unwrap_or_else(|| Err(nucleus_unreachable().undelivered()))
    }

    /// Sends a request, and again if a stopping replica has turned it away. The outer error means that
    /// no leader has answered.
    async fn deliver(
        &self,
        path: &str,
        body: &Bytes,
    ) -> Result<Result<MtlsResponse, Failure>, Failure> {
        let mut failure = nucleus_unreachable();
        for _ in 0..CONNECTIONS_MAX {
            failure = match self.peers.post(&self.nucleus, path, body.clone()).await {
                Ok(response) if response.status() == http::StatusCode::SERVICE_UNAVAILABLE => {
                    let refusal = read_body(response).await.err().unwrap_or(failure);
                    if !refusal.is_undelivered {
                        return Ok(Err(refusal));
                    }
                    refusal
                }
                Ok(response) => {
                    let is_closing = response.is_last() && response.status().is_success();
                    self.reachability.note_closing(is_closing);
                    return Ok(Ok(response));
                }
                Err(failure) => failure,
            };
            if !may_repeat(&failure) {
                break;
            }
        }
        Err(failure)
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

    /// Like [`Self::post_blocking`], for a lookup without which a call fails. It waits through an
    /// election.
    pub fn look_up(&self, path: &str, message: &impl Serialize) -> Result<Bytes, Failure> {
        let runtime = tokio::runtime::Handle::try_current();
        let (Ok(runtime), Ok(_permit)) = (runtime, WAITING_THREADS.try_acquire()) else {
            return self.post_blocking(path, message);
        };
        let attempt = || async {
            let result = self.post(path, message).await;
            (result.is_ok() || self.is_up()).then_some(result)
        };
        let asking = self.reachability.through_failover(attempt);
        let result = tokio::task::block_in_place(|| runtime.block_on(asking));
        result.unwrap_or_else(|| Err(nucleus_unreachable()))
    }
}

fn may_repeat(failure: &Failure) -> bool {
    failure.is_undelivered && failure.kind != FailureKind::Denied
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
    .fact(kgents_codecs::reply::RETRY_AFTER_FACT, "1")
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
