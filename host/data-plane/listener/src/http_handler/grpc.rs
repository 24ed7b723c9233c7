//! Serves A2A over gRPC, on the same port as everything else.

use super::RequestBody;
use super::{Body, HttpHandler};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use http::{HeaderMap, HeaderValue, Request, Response, Version};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::Frame;
use kgents_codecs::protobuf::Method;
use kgents_codecs::{RequestHead, grpc, ingress};
use kgents_exchange::{EventStream, InboundCall, Reply, ReplyBody};
use kgents_types::{Failure, FailureKind, Payload, ReplyHead};
use tokio::time::{Instant, timeout_at};

/// Whether a request is gRPC, for any method.
pub fn is_call(request: &Request<RequestBody>) -> bool {
    request.version() == Version::HTTP_2 && grpc::is_grpc(request.headers())
}

/// Serves a gRPC call.
pub async fn answer(handler: &HttpHandler, request: Request<RequestBody>) -> Response<Body> {
    let token = ingress::bearer(request.headers());
    let base_url = handler.base_url(&request);
    let (parts, body) = request.into_parts();
    let peer = super::peers::peer(&parts.extensions);
    let deadline = grpc::timeout(&parts.headers).and_then(|time| Instant::now().checked_add(time));
    let head = RequestHead {
        method: &parts.method,
        path: parts.uri.path(),
        query: parts.uri.query(),
        headers: &parts.headers,
    };
    let (method, call) = match grpc::requested_method(&head) {
        Ok(method) => {
            let max = handler.body_bytes(peer.as_ref(), token.as_deref(), "");
            let call = read(handler, body, max).await;
            (
                Some(method),
                call.and_then(|message| grpc::decode(&head, method, &message)),
            )
        }
        Err(failure) => (None, Err(failure)),
    };
    let reply = run(
        handler,
        InboundCall {
            call: call.map(|mut call| {
                handler.address(&mut call);
                call
            }),
            token,
            peer,
            base_url,
        },
        deadline,
    )
    .await;
    respond(reply, method, deadline)
}

async fn read(handler: &HttpHandler, body: RequestBody, max: usize) -> Result<Bytes, Failure> {
    let body = handler.read(body, max.saturating_add(grpc::PREFIX)).await?;
    grpc::only_message(&body, max)
}

/// Runs the call through the exchange, up to the caller's `grpc-timeout`.
async fn run(handler: &HttpHandler, inbound: InboundCall, deadline: Option<Instant>) -> Reply {
    let running = handler.exchange.handle_inbound(inbound);
    let Some(deadline) = deadline else {
        return running.await;
    };
    timeout_at(deadline, running)
        .await
        .unwrap_or_else(|_| Reply {
            head: ReplyHead::default(),
            body: ReplyBody::Once(Err(deadline_exceeded())),
        })
}

fn deadline_exceeded() -> Failure {
    Failure::new(FailureKind::TimedOut, "the caller's deadline was exceeded")
}

fn respond(
    reply: Reply,
    method: Option<&'static Method>,
    deadline: Option<Instant>,
) -> Response<Body> {
    let head = reply.head;
    let Some(method) = method else {
        let failure = match reply.body {
            ReplyBody::Once(Err(failure)) => failure,
            _ => Failure::new(FailureKind::Internal, "unexpected response"),
        };
        return failed(&head, &failure);
    };
    match reply.body {
        ReplyBody::Once(result) => {
            match result.and_then(|payload| grpc::answer(method, &payload)) {
                Ok(message) => {
                    let end = Frame::trailers(grpc::trailers(Ok(())));
                    streamed(&head, stream::iter([Frame::data(message), end]).boxed())
                }
                Err(failure) => failed(&head, &failure),
            }
        }
        ReplyBody::Events(events) => streamed(&head, framed(events, method, deadline)),
    }
}

/// Encodes events as gRPC messages, followed by the status trailers.
fn framed(
    events: EventStream,
    method: &'static Method,
    deadline: Option<Instant>,
) -> BoxStream<'static, Frame<Bytes>> {
    stream::unfold(Some(events), move |events| async move {
        let mut events = events?;
        let next = match deadline {
            Some(deadline) => timeout_at(deadline, events.next())
                .await
                .unwrap_or_else(|_| Some(Err(deadline_exceeded()))),
            None => events.next().await,
        };
        let message = next.map(|event: Result<Payload, Failure>| {
            event.and_then(|payload| grpc::answer(method, &payload))
        });
        Some(match message {
            Some(Ok(message)) => (Frame::data(message), Some(events)),
            Some(Err(failure)) => (Frame::trailers(grpc::trailers(Err(&failure))), None),
            None => (Frame::trailers(grpc::trailers(Ok(()))), None),
        })
    })
    .boxed()
}

fn headers(head: &ReplyHead) -> HeaderMap {
    let mut headers = ingress::stream_headers(head, grpc::CONTENT);
    headers.insert(
        grpc::ACCEPT_ENCODING,
        HeaderValue::from_static(grpc::IDENTITY),
    );
    headers
}

/// Builds a trailers-only response.
fn failed(head: &ReplyHead, failure: &Failure) -> Response<Body> {
    let mut response = Response::new(Either::Left(Full::new(Bytes::new())));
    *response.headers_mut() = headers(head);
    response.headers_mut().extend(grpc::trailers(Err(failure)));
    response
}

fn streamed(head: &ReplyHead, frames: BoxStream<'static, Frame<Bytes>>) -> Response<Body> {
    let mut response = Response::new(Either::Right(StreamBody::new(frames.map(Ok).boxed())));
    *response.headers_mut() = headers(head);
    response
}
