//! Calls agents over gRPC.

use super::failures::{request_failed, timed_out};
use super::http2_conn::Reply;
use super::probing::millis;
use super::{ANSWER_BYTES_MAX, UpstreamClient, record_extensions};
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, HeaderValue, header};
use http_body_util::BodyExt;
use kgents_a2a::grpc::agent::{AgentRequest, AgentResponses, ask};
use kgents_a2a::upstream::EVENT_BYTES_MAX;
use kgents_a2a::{Interface, grpc};
use kgents_directory::Agent;
use kgents_engine::deciders::health::Outcome;
use kgents_exchange::ports::{Answer, CallContext};
use kgents_types::{Failure, Operation, Payload};
use tokio::time::Instant;

impl UpstreamClient {
    pub(super) async fn call_grpc(
        &self,
        agent: &Agent,
        interface: &Interface,
        operation: &Operation,
        about: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let streams = operation.streams();
        let bytes_max = if streams {
            EVENT_BYTES_MAX
        } else {
            ANSWER_BYTES_MAX
        };
        let AgentRequest {
            path,
            body,
            mut answers,
        } = ask(
            operation,
            interface.tenant.as_deref().unwrap_or_default(),
            bytes_max,
        )?;
        let kinds = (grpc::CONTENT, Some(grpc::CONTENT));
        let mut headers = self.headers(agent, kinds, about).await?;
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        headers.insert(
            grpc::ACCEPT_ENCODING,
            HeaderValue::from_static(grpc::IDENTITY),
        );
        let shown = headers.get(header::AUTHORIZATION).cloned();
        let answering = async {
            let asking = self.http2_pool.post(&interface.url, &path, headers, body);
            let mut reply = asking
                .await
                .map_err(|error| request_failed(agent, &error))?;
            record_extensions(about, reply.response.headers());
            if is_refused(reply.response.headers()) {
                self.credentials.forget(&agent.name, shown.as_ref()).await;
            }
            answers.begin(reply.response.status(), reply.response.headers());
            if streams {
                // The first event tells whether there are any.
                let first = next(&mut reply, &mut answers).await;
                return match first {
                    Some(Err(failure)) => Err(failure),
                    Some(first) => Ok(Answer::Events(events(first, reply, answers))),
                    None => Ok(Answer::Events(stream::empty().boxed())),
                };
            }
            while !answers.is_over() {
                read(&mut reply, &mut answers).await;
            }
            answers.only().map(Answer::Once)
        };
        tokio::time::timeout_at(about.deadline, answering)
            .await
            .map_err(|_| timed_out(&agent.name))?
    }

    pub(super) async fn probe_grpc(&self, url: &str) -> Outcome {
        let asked = Instant::now();
        let content = HeaderValue::from_static(grpc::CONTENT);
        let trailers = HeaderValue::from_static("trailers");
        let headers = [(header::CONTENT_TYPE, content), (header::TE, trailers)];
        let nothing = grpc::frame(&[]).unwrap_or_default();
        let headers = HeaderMap::from_iter(headers);
        let asking = self.http2_pool.post(url, HEALTH, headers, nothing);
        match tokio::time::timeout(self.timeouts.probe, asking).await {
            Err(_) => Outcome::TimedOut(millis(self.timeouts.probe)),
            Ok(Err(_)) => Outcome::Unreachable,
            Ok(Ok(answer)) => match answer.response.status() {
                status if status.is_server_error() => Outcome::Status(status.as_u16()),
                _ => Outcome::Answered(millis(asked.elapsed())),
            },
        }
    }
}

/// What gRPC servers are asked whether they are well. Any status of gRPC is an answer:
/// one that does not have this service says that.
const HEALTH: &str = "/grpc.health.v1.Health/Check";

/// Whether an answer is only that the caller is nobody: `UNAUTHENTICATED`.
fn is_refused(headers: &HeaderMap) -> bool {
    headers
        .get(grpc::STATUS)
        .is_some_and(|status| status == "16")
}

/// Reads the next piece of a body, or its end.
async fn read(reply: &mut Reply, answers: &mut AgentResponses) {
    match reply.response.body_mut().frame().await {
        Some(Ok(frame)) => match frame.into_data() {
            Ok(data) => answers.feed(&data),
            Err(frame) => answers.end(frame.trailers_ref()),
        },
        Some(Err(error)) => {
            tracing::debug!(%error, "failed to read the agent's gRPC response");
            answers.end(None);
        }
        None => answers.end(None),
    }
}

async fn next(reply: &mut Reply, answers: &mut AgentResponses) -> Option<Result<Payload, Failure>> {
    loop {
        if let Some(event) = answers.next() {
            return Some(event);
        }
        if answers.is_over() {
            return None;
        }
        read(reply, answers).await;
    }
}

/// The events of an agent's stream. Who reads them decides how long to wait.
fn events(
    first: Result<Payload, Failure>,
    reply: Reply,
    answers: AgentResponses,
) -> BoxStream<'static, Result<Payload, Failure>> {
    let rest = stream::unfold((reply, answers), |(mut reply, mut answers)| async move {
        let event = next(&mut reply, &mut answers).await?;
        Some((event, (reply, answers)))
    });
    stream::iter([first]).chain(rest).boxed()
}
