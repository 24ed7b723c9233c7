//! Calls agents over JSON-RPC and HTTP+JSON.

use super::backends::Backend;
use super::body::{invalid_response, read_body};
use super::credentials::Callee;
use super::failures::{request_failed, timed_out, user_rejected};
use super::pool::{Outgoing, Reply};
use super::{ANSWER_BYTES_MAX, EXTENSIONS, UpstreamClient, record_extensions, redirect};
use crate::retry_after::retry_after_seconds;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_codecs::upstream::{self, Events, UpstreamRequest};
use kgents_codecs::{Interface, head};
use kgents_directory::Agent;
use kgents_ports::activity::Activity;
use kgents_ports::{Answer, CallContext};
use kgents_types::cause::excerpt;
use kgents_types::fault::AGENT_STATUS;
use kgents_types::{Binding, Cause, Failure, FailureKind, Operation, Payload};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use tracing::debug;

/// JSON-RPC's "method not found", and "invalid request", which early servers answer instead.
const UNKNOWN_METHOD: [i64; 2] = [-32601, -32600];
/// The content type of a streamed response.
const EVENT_STREAM: &str = "text/event-stream";

impl UpstreamClient {
    /// Calls an agent. One whose card says A2A 1.0 but which does not know the method is called
    /// again in 0.3, and in 0.3 from then on if that works.
    pub(super) async fn negotiate_a2a_version(
        &self,
        agent: &Agent,
        backend: Backend<'_>,
        operation: &Operation,
        call_context: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let Backend { interface, pod, .. } = backend;
        let old = || Interface {
            version: kgents_types::A2A_VERSION_OLD.to_owned(),
            ..interface.clone()
        };
        let may_be_old = interface.binding == Binding::JsonRpc && !interface.is_old();
        let is_old = may_be_old && agent.uses_a2a_03.load(Ordering::Relaxed);
        let is_unknown = |outcome: &Result<Answer, Failure>| {
            let error = outcome
                .as_ref()
                .err()
                .and_then(|failure| failure.agent_error.as_ref());
            error.is_some_and(|error| UNKNOWN_METHOD.contains(&error.code))
        };
        let remembered = is_old.then(old);
        let outcome = self
            .call_json_interface(
                agent,
                remembered.as_ref().unwrap_or(interface),
                pod,
                operation,
                call_context,
            )
            .await;
        if !may_be_old || !is_unknown(&outcome) {
            return outcome;
        }
        // The agent may have been upgraded since, so the retry goes both ways.
        let other = if is_old { interface.clone() } else { old() };
        debug!(
            agent = agent.name,
            version = other.version,
            "the agent does not know the method; retrying in the other A2A version"
        );
        let retried =
            Box::pin(self.call_json_interface(agent, &other, pod, operation, call_context)).await;
        let is_unsupported =
            matches!(&retried, Err(failure) if failure.kind == FailureKind::Unsupported);
        if is_unknown(&retried) || is_unsupported {
            // Every A2A agent has this method in one of the versions.
            let is_other_protocol = matches!(operation, Operation::SendMessage(_))
                && matches!(&retried, Err(failure) if failure.codes().rpc_code == FailureKind::UnknownMethod.codes().rpc_code);
            return outcome.map_err(|failure| {
                if is_other_protocol {
                    failure.caused_by(Cause::WrongProtocol)
                } else {
                    failure
                }
            });
        }
        if retried.is_ok() {
            tracing::warn!(
                agent = agent.name,
                card = interface.version,
                speaks = other.version,
                "the agent rejected one A2A version and accepted the other"
            );
            agent.uses_a2a_03.store(!is_old, Ordering::Relaxed);
        }
        retried
    }

    async fn call_json_interface(
        &self,
        agent: &Agent,
        interface: &Interface,
        pod: Option<SocketAddr>,
        operation: &Operation,
        call_context: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let for_tenant = interface
            .tenant
            .as_ref()
            .map(|tenant| operation.for_tenant(tenant));
        let operation = for_tenant.as_ref().unwrap_or(operation);
        let request = upstream::request(interface, operation, 1)?;
        let expect = request.expect.clone();
        let streaming = operation.streams();
        let call = async {
            let mut reply = self
                .send_with_credentials(agent, pod, request, call_context)
                .await?;
            if let Some(to) = redirect::target(&reply) {
                return Err(redirected(reply.status, &to));
            }
            record_extensions(call_context, &reply.headers);
            let content_type = reply.headers.remove(header::CONTENT_TYPE);
            let content_type = content_type.as_ref().and_then(|kind| kind.to_str().ok());
            let status = reply.status;
            if streaming && status.is_success() && content_type.is_some_and(is_stream) {
                let agent = agent.name.clone();
                let reader = Events::new(expect);
                let activity = call_context.activity.cloned().unwrap_or_default();
                return Ok(Answer::Events(events(agent, reply, reader, activity)));
            }
            let retry_after = retry_after_seconds(status, &reply.headers);
            let body = match read_body(reply, ANSWER_BYTES_MAX).await {
                // The status says more, and some proxies cut off their error pages.
                Err(_) if !status.is_success() => Bytes::new(),
                read => read.map_err(|error| error.failure(&agent.name))?,
            };
            let answer = upstream::answer(&expect, status, content_type, body.clone());
            answer
                .map_err(|failure| with_response(failure, status, &body))
                .map(Answer::Once)
                .map_err(|failure| match retry_after {
                    Some(seconds) => failure
                        .hint(format!("try again in {seconds} s"))
                        .fact(RETRY_AFTER_FACT, seconds.to_string()),
                    None => failure,
                })
        };
        tokio::time::timeout_at(call_context.deadline, call)
            .await
            .map_err(|_| timed_out(&agent.name))?
    }

    async fn send_with_credentials(
        &self,
        agent: &Agent,
        pod: Option<SocketAddr>,
        request: UpstreamRequest,
        call_context: &CallContext<'_>,
    ) -> Result<Reply, Failure> {
        let build = || async {
            let mut headers = self
                .headers(agent, request.accept, request.content_type, call_context)
                .await?;
            if request.old {
                use_legacy_headers(&mut headers);
            }
            Ok::<_, Failure>(Outgoing {
                method: request.method.clone(),
                headers,
                body: request.body.clone(),
                pod,
                ca_file: agent.card.call_settings.ca_file.clone(),
            })
        };
        let callee = Callee::agent(agent, call_context);
        let outgoing = build().await?;
        let reply = if callee.uses_oauth() {
            let now_ms = self.clock.now_ms();
            // Boxed, so that it does not enlarge every call's future.
            Box::pin(
                self.credentials
                    .send(&self.pool, callee, now_ms, request.url, outgoing),
            )
            .await
        } else {
            let warn = |failure: &Failure| tracing::warn!(%failure, "cannot follow a redirect");
            let rebuild = || Box::pin(async { build().await.inspect_err(warn).ok() });
            self.pool
                .follow_redirects(request.url, outgoing, rebuild)
                .await
        };
        let reply = reply.map_err(|error| request_failed(&agent.name, &error))?;
        debug!(
            agent = agent.name,
            status = reply.status.as_u16(),
            "received the agent's response headers"
        );
        if callee.is_per_user() && matches!(reply.status.as_u16(), 401 | 403) {
            reply.discard();
            return Err(user_rejected(&agent.name));
        }
        Ok(reply)
    }
}

fn redirected(status: StatusCode, to: &str) -> Failure {
    let message = format!(
        "the agent redirects (HTTP {}); only 307 and 308 within its origin are followed, at most three times",
        status.as_u16()
    );
    Failure::new(FailureKind::Unreachable, message)
        .hint(
            "add it again with the endpoint that it redirects to: kgents agents add CARD --url URL",
        )
        .fact(AGENT_STATUS, status.as_str())
        .with_detail(&format!("it redirects to {to}"))
}

/// Adds the start of a response that is not A2A to its failure.
fn with_response(failure: Failure, status: StatusCode, body: &[u8]) -> Failure {
    if failure.kind == FailureKind::Agent {
        return failure;
    }
    let detail = format!("HTTP {}: {}", status.as_u16(), excerpt(body));
    // An invalid result is still A2A, and holds content.
    match (status.is_success(), failure.message.contains("JSON")) {
        (false, _) => failure.with_detail(&detail),
        (true, false) => failure,
        (true, true) => failure
            .caused_by(Cause::WrongProtocol)
            .with_detail(&detail)
            .hint("check the interface's URL and binding in the agent's card"),
    }
}

/// Streams an agent's events. The consumer applies the idle timeout.
fn events(
    agent: String,
    reply: Reply,
    events: Events,
    activity: Activity,
) -> BoxStream<'static, Result<Payload, Failure>> {
    let state = (reply, events, agent, false);
    stream::unfold(state, move |(mut reply, mut events, agent, done)| {
        let activity = activity.clone();
        async move {
            if done {
                return None;
            }
            loop {
                if let Some(event) = events.next() {
                    let done = event.is_err();
                    return Some((event, (reply, events, agent, done)));
                }
                match reply.data().await {
                    None => {
                        events.finish();
                        let event = events.next()?;
                        let done = event.is_err();
                        return Some((event, (reply, events, agent, done)));
                    }
                    Some(Err(error)) => {
                        let failure = invalid_response(&agent, "an incomplete stream")
                            .caused_by(Cause::ConnectionClosed)
                            .with_detail(&kgents_http_client::source_chain(&error));
                        return Some((Err(failure), (reply, events, agent, true)));
                    }
                    Some(Ok(data)) => {
                        let before = events.keep_alives();
                        events.feed(&data);
                        if events.keep_alives() > before {
                            activity.record();
                        }
                    }
                }
            }
        }
    })
    .boxed()
}

fn is_stream(content_type: &str) -> bool {
    content_type
        .get(..EVENT_STREAM.len())
        .is_some_and(|kind| kind.eq_ignore_ascii_case(EVENT_STREAM))
}

/// Rewrites the version and extension headers for A2A 0.3.
fn use_legacy_headers(headers: &mut HeaderMap) {
    let version = HeaderValue::from_static(kgents_types::A2A_VERSION_OLD);
    headers.insert(HeaderName::from_static(head::VERSION_HEADER), version);
    if let Some(extensions) = headers.get(&EXTENSIONS).cloned() {
        let name = HeaderName::from_static(head::EXTENSIONS_HEADER_OLD);
        headers.insert(name, extensions);
    }
}
