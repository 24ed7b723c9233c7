//! `POST /v1/exchange`: takes requests that a gateway has already decoded, in the format of
//! `kgents_a2a::exchange_wire`, and MCP requests that it passes through. Only a principal
//! `spiffe://<trust domain>/gateways/<name>` may call it. The original caller's token travels
//! inside and is verified here.

use super::{Body, HttpHandler, gateway_required, refused, streamed, text, whole};
use crate::heartbeat::with_heartbeats;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use kgents_a2a::exchange_wire::{ExchangeRequest, LINES, Line};
use kgents_a2a::ingress::{HEARTBEAT_AFTER, bearer, bearer_in};
use kgents_a2a::{Encoded, passthrough};
use kgents_exchange::exchange::{EventStream, InboundCall, Reply, ReplyBody};
use kgents_exchange::ports::Answer;
use kgents_exchange::principal::PrincipalKind;
use kgents_types::{Failure, FailureKind, Payload, ReplyHead};
use std::time::Duration;

/// Answers a gateway.
pub async fn answer(handler: &HttpHandler, request: Request<Incoming>) -> Response<Body> {
    if request.method() != Method::POST {
        return text(
            StatusCode::METHOD_NOT_ALLOWED,
            "/v1/exchange only accepts POST\n",
        );
    }
    if let Err(failure) = admit(handler, bearer(request.headers()).as_deref()) {
        return refused(&failure);
    }
    let max = ExchangeRequest::bytes_max(handler.body_max);
    let body = match handler.read(request.into_body(), max).await {
        Ok(body) => body,
        Err(failure) => return refused(&failure),
    };
    let decoded = match ExchangeRequest::read(&body) {
        Ok(decoded) => decoded,
        Err(failure) => return refused(&failure),
    };
    let inbound = InboundCall {
        peer: None,
        call: Ok(decoded.call),
        token: decoded.token,
        base_url: decoded.base_url.into(),
    };
    let exchange = handler.exchange.clone();
    respond(async move { exchange.run(inbound).await }, HEARTBEAT_AFTER).await
}

/// Restores the caller's original request if a gateway passed it through. A direct request is
/// returned unchanged, unless the mesh serves only gateways. `Err` holds the refusal.
pub fn unwrap_passthrough(
    handler: &HttpHandler,
    mut request: Request<Incoming>,
) -> Result<Request<Incoming>, Box<Response<Body>>> {
    if !request.headers().contains_key(passthrough::GATEWAY) {
        return match handler.gateway_only {
            true => Err(Box::new(refused(&gateway_required()))),
            false => Ok(request),
        };
    }
    let token = bearer_in(request.headers(), passthrough::GATEWAY);
    if let Err(failure) = admit(handler, token.as_deref()) {
        let mut response = refused(&failure);
        // Marks the refusal as being about the gateway's token, not the caller's.
        let marker = HeaderValue::from_static("refused");
        response.headers_mut().insert(passthrough::GATEWAY, marker);
        return Err(Box::new(response));
    }
    passthrough::arrived(request.headers_mut());
    Ok(request)
}

/// Whether a request carries a gateway's token beside its caller's. The command line does this
/// to reach a mesh that serves only gateways.
pub fn is_from_gateway(handler: &HttpHandler, headers: &http::HeaderMap) -> bool {
    let token = bearer_in(headers, passthrough::GATEWAY);
    token.is_some() && admit(handler, token.as_deref()).is_ok()
}

fn admit(handler: &HttpHandler, token: Option<&str>) -> Result<(), Failure> {
    let now = handler.exchange.clock.now_ms();
    let principal = handler.exchange.identity.identify(token, now)?;
    if principal.kind() == PrincipalKind::Gateway {
        return Ok(());
    }
    Err(Failure::new(
        FailureKind::Denied,
        format!("`{}` is not a gateway", principal.name()),
    )
    .hint("this needs a gateway token: kgents token --gateway NAME"))
}

/// Sends the exchange's reply in the line format of `exchange_wire`.
pub async fn respond_in_lines(
    running: impl Future<Output = Reply> + Send + 'static,
) -> Response<Body> {
    respond(running, HEARTBEAT_AFTER).await
}

/// Encodes an agent's response in the line format, for a call that bypassed the exchange.
pub fn answer_lines(head: ReplyHead, answer: Result<Answer, Failure>) -> Response<Body> {
    let result = match answer {
        Ok(Answer::Once(payload)) => Ok(payload),
        Err(failure) => Err(failure),
        Ok(Answer::Events(events)) => {
            return streamed(&ReplyHead::default(), LINES, event_lines(head, events));
        }
    };
    whole_lines(head, result)
}

fn whole_lines(head: ReplyHead, result: Result<Payload, Failure>) -> Response<Body> {
    let encoded = Encoded {
        status: StatusCode::OK,
        content_type: LINES,
        headers: Vec::new(),
        body: once(head, result),
    };
    whole(&ReplyHead::default(), encoded)
}

/// Sends the reply of `running`. A unary reply within `after` goes out as one body; otherwise
/// the response is streamed, with heartbeats.
async fn respond(
    running: impl Future<Output = Reply> + Send + 'static,
    after: Duration,
) -> Response<Body> {
    let mut running = Box::pin(running);
    let heartbeat = || Line::Heartbeat.encode();
    let empty_head = ReplyHead::default();
    match tokio::time::timeout(after, &mut running).await {
        Ok(Reply {
            head,
            body: ReplyBody::Once(result),
        }) => whole_lines(head, result),
        Ok(reply) => streamed(
            &empty_head,
            LINES,
            with_heartbeats(lines(reply), heartbeat(), after),
        ),
        Err(_) => {
            let rest = stream::once(running).flat_map(lines).boxed();
            let first = stream::iter([heartbeat()]);
            let chunks = first
                .chain(with_heartbeats(rest, heartbeat(), after))
                .boxed();
            streamed(&empty_head, LINES, chunks)
        }
    }
}

fn lines(reply: Reply) -> BoxStream<'static, Bytes> {
    let Reply { head, body } = reply;
    let events = match body {
        ReplyBody::Once(result) => return stream::iter([once(head, result)]).boxed(),
        ReplyBody::Events(events) => events,
    };
    let next = |mut events: EventStream| async move { Some((events.next().await?, events)) };
    event_lines(head, stream::unfold(events, next).boxed())
}

fn event_lines(
    head: ReplyHead,
    events: BoxStream<'static, Result<Payload, Failure>>,
) -> BoxStream<'static, Bytes> {
    let stream = true;
    let head = stream::iter([Line::Head { head, stream }.encode()]);
    let events = events.map(|event| event.map_or_else(Line::Failure, Line::Event).encode());
    let end = stream::iter([Line::End.encode()]);
    head.chain(events).chain(end).boxed()
}

/// Encodes all lines of a unary reply.
fn once(head: ReplyHead, result: Result<Payload, Failure>) -> Bytes {
    let stream = false;
    let outcome = match result {
        Ok(payload) => Line::Answer(payload),
        Err(failure) => Line::Failure(failure),
    };
    let lines = [Line::Head { head, stream }, outcome, Line::End];
    let mut bytes = BytesMut::new();
    for line in lines {
        bytes.extend_from_slice(&line.encode());
    }
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use kgents_a2a::exchange_reader::{ExchangeReader, Step};
    use std::future::pending;
    use tokio::sync::oneshot;

    const NEVER: Duration = Duration::from_secs(3600);
    const SOON: Duration = Duration::from_millis(1);

    fn reply() -> Reply {
        let head = ReplyHead {
            event: "evt-1".into(),
            ..ReplyHead::default()
        };
        let payload = Payload::parse(Bytes::from_static(b"{\n\"a\":1.0}")).unwrap();
        Reply {
            head,
            body: ReplyBody::Once(Ok(payload)),
        }
    }

    #[tokio::test]
    async fn a_fast_reply_is_one_frame_and_round_trips() {
        let mut response = respond(async { reply() }, NEVER).await;
        let whole = response.body_mut().frame().await.unwrap().unwrap();
        let mut reading = ExchangeReader::new(1000);
        reading.feed(whole.data_ref().unwrap());
        let expected = match reply().body {
            ReplyBody::Once(result) => Step::Answer(reply().head, result),
            ReplyBody::Events(_) => panic!("it is one answer"),
        };
        assert_eq!(reading.step(), Ok(Some(expected)));
        assert!(response.body_mut().frame().await.is_none());
        assert_eq!(response.headers().get("content-type").unwrap(), LINES);
    }

    #[tokio::test]
    async fn a_slow_reply_is_preceded_by_heartbeats() {
        let (finish, finished) = oneshot::channel();
        let late = async move {
            let _ = finished.await;
            reply()
        };
        let mut response = respond(late, SOON).await;
        let mut next = async || {
            let frame = response.body_mut().frame().await?;
            Some(frame.unwrap().into_data().unwrap())
        };
        for _ in 0..3 {
            assert_eq!(next().await.unwrap(), Line::Heartbeat.encode());
        }
        finish.send(()).unwrap();
        let last = loop {
            let chunk = next().await.unwrap();
            if chunk != Line::Heartbeat.encode() {
                break chunk;
            }
        };
        assert!(last.ends_with(b"\n{\"end\":true}\n"), "{last:?}");
        assert_eq!(next().await, None);
    }

    #[tokio::test]
    async fn a_disconnect_cancels_the_call() {
        struct Gone(Option<oneshot::Sender<()>>);
        impl Drop for Gone {
            fn drop(&mut self) {
                let _ = self.0.take().unwrap().send(());
            }
        }
        let (sender, gone) = oneshot::channel();
        let guard = Gone(Some(sender));
        let never = async move {
            let _guard = guard;
            pending::<Reply>().await
        };
        let response = respond(never, SOON).await;
        drop(response);
        assert_eq!(gone.await, Ok(()));
    }
}
