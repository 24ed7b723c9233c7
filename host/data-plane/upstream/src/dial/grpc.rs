//! Calls agents over gRPC.

use super::backends::Backend;
use super::credentials::Callee;
use super::failures::{request_failed, timed_out, user_rejected};
use super::http2_conn::Reply;
use super::{ANSWER_BYTES_MAX, UpstreamClient, record_extensions};
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, HeaderValue, header};
use http_body_util::BodyExt;
use kgents_codecs::grpc;
use kgents_codecs::grpc::agent::{AgentRequest, AgentResponses, ask};
use kgents_codecs::upstream::EVENT_BYTES_MAX;
use kgents_directory::Agent;
use kgents_ports::{Answer, CallContext};
use kgents_types::{Failure, Operation, Payload};

const PERMISSION_DENIED: &str = "7";
const UNAUTHENTICATED: &str = "16";

impl UpstreamClient {
    pub(super) async fn call_grpc(
        &self,
        agent: &Agent,
        backend: Backend<'_>,
        operation: &Operation,
        call_context: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let Backend { interface, pod, .. } = backend;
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
        let content = grpc::CONTENT;
        let mut headers = self
            .headers(agent, content, Some(content), call_context)
            .await?;
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        headers.insert(
            grpc::ACCEPT_ENCODING,
            HeaderValue::from_static(grpc::IDENTITY),
        );
        let authorization = headers.get(header::AUTHORIZATION).cloned();
        let call = async {
            let request = self.http2_pool.post(
                &interface.url,
                (pod, agent.card.call_settings.ca_file.clone()),
                &path,
                headers,
                body,
            );
            let mut reply = request
                .await
                .map_err(|error| request_failed(&agent.name, &error))?;
            record_extensions(call_context, reply.response.headers());
            let callee = Callee::agent(agent, call_context);
            let is_unauthenticated = has_status(reply.response.headers(), UNAUTHENTICATED);
            if is_unauthenticated {
                self.credentials
                    .forget(callee, authorization.as_ref())
                    .await;
            }
            let is_denied = has_status(reply.response.headers(), PERMISSION_DENIED);
            if callee.is_per_user() && (is_unauthenticated || is_denied) {
                return Err(user_rejected(&agent.name));
            }
            answers.begin(reply.response.status(), reply.response.headers());
            if streams {
                // An error before the first event is returned as a unary failure.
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
        tokio::time::timeout_at(call_context.deadline, call)
            .await
            .map_err(|_| timed_out(&agent.name))?
    }
}

/// Whether this is a trailers-only response with the status `code`.
fn has_status(headers: &HeaderMap, code: &str) -> bool {
    headers
        .get(grpc::STATUS)
        .is_some_and(|status| status == code)
}

/// Feeds the next frame of the body, or its end, to the decoder.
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

/// Streams an agent's events. The consumer applies the idle timeout.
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
