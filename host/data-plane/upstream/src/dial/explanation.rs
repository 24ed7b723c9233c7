//! Completes an agent's failure with its name, cause and URL, and keeps the last one for operators.

use super::UpstreamClient;
use super::sent_secrets::ResponseMask;
use crate::log_failure;
use crate::masking::bare_url;
use futures_util::StreamExt as _;
use kgents_codecs::card::interface::STDIO_SCHEME;
use kgents_directory::Agent;
use kgents_http_client::{Diagnosis, asks_for_tls};
use kgents_ports::{Answer, Upstream as _};
use kgents_types::fault::{AGENT_STATUS, USER_TOKEN};
use kgents_types::{Cause, Failure, FailureKind};
use quick_cache::sync::Cache;
use std::sync::Arc;

/// Each has at most a few kilobytes.
const FAILURES_MAX: usize = 4096;

impl UpstreamClient {
    /// Masks the result of a call to `agent` at `url`. Completes and records its failure, also one
    /// that ends its stream.
    pub(super) fn explained(
        &self,
        agent: &Agent,
        url: &str,
        mask: ResponseMask,
        result: Result<Answer, Failure>,
    ) -> Result<Answer, Failure> {
        let explain = || {
            let explainer = Explainer::new(agent, url, mask.clone());
            let last = Arc::clone(&self.last_failures);
            move |failure| last.record(&explainer, Source::Call, failure)
        };
        if result.is_ok() {
            self.last_failures
                .note_answer(agent.number(), agent.revision);
        }
        match result {
            Ok(Answer::Once(payload)) => Ok(Answer::Once(mask.payload(payload))),
            Ok(Answer::Events(events)) => {
                let explain = explain();
                let events = mask.events(events, !agent.card.is_server());
                let events = events.map(move |event| event.map_err(&explain));
                Ok(Answer::Events(events.boxed()))
            }
            Err(failure) => Err(explain()(self.with_output(agent, failure))),
        }
    }

    /// Adds the standard error of a program to its timeout.
    pub(super) fn with_output(&self, agent: &Agent, failure: Failure) -> Failure {
        if failure.kind != FailureKind::TimedOut || failure.detail.is_some() {
            return failure;
        }
        match self.program_output(agent) {
            Some(output) => failure.with_detail(&output),
            None => failure,
        }
    }
}

/// Adds an agent's name and URL to its failures. A stream keeps it beyond the call.
pub(super) struct Explainer {
    name: String,
    number: u64,
    revision: u64,
    url: String,
    mask: ResponseMask,
}

impl Explainer {
    /// For the requests to `agent` at `url`.
    pub fn new(agent: &Agent, url: &str, mask: ResponseMask) -> Self {
        Self {
            name: agent.name.clone(),
            number: agent.number(),
            revision: agent.revision,
            url: url.to_owned(),
            mask,
        }
    }

    /// Completes a failure. An error of the agent's own changes only where it quotes a credential.
    pub fn explain(&self, failure: Failure) -> Failure {
        let mut failure = self.mask.failure(with_cause_of_status(failure));
        if failure.kind != FailureKind::Agent {
            failure.message = named(&self.name, &failure.message);
        }
        let is_own = failure.agent_error.is_some() && failure.detail.is_none();
        if is_own || failure.agent_fault().is_none() || self.url.starts_with(STDIO_SCHEME) {
            return failure;
        }
        let url = bare_url(&self.url);
        match failure.detail.take() {
            Some(detail) => failure.with_detail(&format!("{url}: {detail}")),
            None => failure.with_detail(&url),
        }
    }
}

/// Puts the name in place of "the agent" or "the server", since the codecs do not know it.
fn named(name: &str, message: &str) -> String {
    let name = format!("`{name}`");
    match message.strip_prefix("the server") {
        Some(rest) => format!("{name}{rest}"),
        None => message.replacen("the agent", &name, 1),
    }
}

/// Derives the cause from the HTTP status, unless one is known.
fn with_cause_of_status(failure: Failure) -> Failure {
    let status = failure.find_fact(AGENT_STATUS);
    let status = status.and_then(|status| status.parse::<u16>().ok());
    let Some(status) = status.filter(|_| failure.cause().is_none()) else {
        return failure;
    };
    if asks_for_tls(status, failure.detail.as_deref().unwrap_or_default()) {
        return Failure {
            detail: failure.detail,
            is_undelivered: failure.is_undelivered,
            ..Diagnosis::expects_tls()
                .failure("the agent")
                .fact(AGENT_STATUS, "400")
        };
    }
    let cause = match (failure.kind, status) {
        (FailureKind::Unreachable, 401 | 403) => Cause::CredentialsRejected,
        (FailureKind::Unreachable, 407) => Cause::Proxy,
        (FailureKind::Unreachable, 300..=399 | 404 | 405 | 410) => Cause::WrongPath,
        (_, 406 | 415 | 426) | (FailureKind::InvalidAgentResponse, 501) => Cause::WrongProtocol,
        _ => return failure,
    };
    failure.caused_by(cause)
}

/// Whether the agent's server is up, and would fail any caller's call in this way.
fn is_rejection(failure: &Failure) -> bool {
    let is_of_card = matches!(
        failure.cause(),
        Some(Cause::WrongPath | Cause::WrongProtocol | Cause::CredentialsRejected)
    );
    is_of_card && failure.find_fact(USER_TOKEN).is_none()
}

/// The kind of request that failed.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Source {
    Probe,
    Call,
    /// A call that failed because of the card's URL or credentials, until a call gets an answer.
    RejectedCall,
    /// A probe that got 401 from an agent whose card has no credentials.
    UnauthorizedProbe,
}

/// The last failures by [`Agent::number`], each with the revision of the agent's card.
pub(super) struct LastFailures {
    failures: Cache<(u64, Source), (u64, Failure)>,
    /// The revision of the card with which the agent last answered a call.
    answered: Cache<u64, u64>,
}

impl LastFailures {
    pub fn new() -> Self {
        Self {
            failures: Cache::new(FAILURES_MAX),
            answered: Cache::new(FAILURES_MAX),
        }
    }

    /// Completes a failure, and keeps and logs it if the agent caused it.
    pub fn record(&self, agent: &Explainer, source: Source, failure: Failure) -> Failure {
        let failure = agent.explain(failure);
        let key = (agent.number, source);
        let rejected = (agent.number, Source::RejectedCall);
        if failure.agent_error.is_some() {
            self.note_answer(agent.number, agent.revision);
        } else if source == Source::Call && is_rejection(&failure) {
            self.failures
                .insert(rejected, (agent.revision, failure.clone()));
        }
        if failure.agent_fault().is_none() && failure.cause().is_none() {
            return failure;
        }
        // Probes repeat for as long as an agent is down.
        let before = self.failures.get(&key).filter(|_| source == Source::Probe);
        if before.is_none_or(|(_, before)| before.message != failure.message) {
            // A program's detail is its output, which can quote any caller's arguments.
            let is_program = agent.url.starts_with(STDIO_SCHEME);
            let logged = Failure {
                detail: failure.detail.clone().filter(|_| !is_program),
                ..failure.clone()
            };
            log_failure(&agent.name, &logged);
        }
        // An error of the agent's own holds content, and its caller has got it.
        match failure.agent_error {
            Some(_) => drop(self.failures.remove(&key)),
            None => self.failures.insert(key, (agent.revision, failure.clone())),
        }
        failure
    }

    /// Ends a rejection.
    fn note_answer(&self, number: u64, revision: u64) {
        // Every successful call gets here, and a lookup takes only a read lock.
        if self.answered.get(&number) != Some(revision) {
            self.answered.insert(number, revision);
        }
        let key = (number, Source::RejectedCall);
        if self.failures.contains_key(&key) {
            self.failures.remove(&key);
        }
    }

    /// Records whether a probe got 401. That predicts a rejection only if calls carry no credentials
    /// either.
    pub fn note_probe(&self, agent: &Agent, is_unauthorized: bool) {
        let card = &agent.card;
        let is_rejected = is_unauthorized && !card.is_server() && card.credentials.is_empty();
        if !is_rejected {
            return self.clear(agent, Source::UnauthorizedProbe);
        }
        let message = format!(
            "`{}` answers its probes with HTTP 401, and its card has no credentials",
            agent.name
        );
        let failure =
            Failure::new(FailureKind::Unreachable, message).hint("add `credentials` to its card");
        let key = (agent.number(), Source::UnauthorizedProbe);
        self.failures.insert(key, (agent.revision, failure));
    }

    /// See [`UpstreamClient::rejection`].
    pub fn rejection(&self, agent: &Agent) -> Option<Failure> {
        if let Some(mut failure) = self.get(agent, Source::RejectedCall) {
            failure.message = format!(
                "the last call to `{}` failed: {}",
                agent.name, failure.message
            );
            return Some(failure);
        }
        // An agent may protect only its GET.
        let has_answered = self.answered.get(&agent.number()) == Some(agent.revision);
        self.get(agent, Source::UnauthorizedProbe)
            .filter(|_| !has_answered)
    }

    /// Drops the start of each failed call's response.
    pub fn forget_details(&self) {
        for (key, (revision, mut failure)) in Vec::from_iter(self.failures.iter()) {
            if key.1 != Source::Probe && failure.detail.take().is_some() {
                self.failures.insert(key, (revision, failure));
            }
        }
    }

    pub fn clear(&self, agent: &Agent, source: Source) {
        self.failures.remove(&(agent.number(), source));
    }

    pub fn get(&self, agent: &Agent, source: Source) -> Option<Failure> {
        let (revision, failure) = self.failures.get(&(agent.number(), source))?;
        (revision == agent.revision).then_some(failure)
    }
}
