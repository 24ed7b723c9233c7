//! `POST /v1/exchange`: takes requests that a gateway has already decoded, in the format of
//! `kgents_codecs::exchange_wire`, and MCP requests that it passes through. Only a principal
//! `spiffe://<trust domain>/gateways/<name>` may call it. The original caller's token travels
//! inside and is verified here.

use super::seen_gateways::SeenGateway;
use super::{Body, HttpHandler, gateway_required, refused, streamed, text, whole};
use crate::heartbeat::{with_heartbeats, with_keep_alives};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use kgents_codecs::exchange_wire::{ExchangeRequest, LINES, Line, PING};
use kgents_codecs::ingress::{HEARTBEAT_AFTER, bearer, bearer_in, too_large};
use kgents_codecs::{Encoded, passthrough};
use kgents_exchange::{EventStream, InboundCall, Reply, ReplyBody};
use kgents_ports::activity::Activity;
use kgents_ports::boxed::pin_in_place;
use kgents_types::caller::PrincipalKind;
use kgents_types::{Failure, FailureKind, Operation, Payload, ReplyHead};
use std::time::Duration;

/// Answers a gateway.
pub async fn answer(handler: &HttpHandler, request: Request<Incoming>) -> Response<Body> {
    if request.method() != Method::POST {
        return text(
            StatusCode::METHOD_NOT_ALLOWED,
            "/v1/exchange only accepts POST\n",
        );
    }
    if let Err(failure) = admit(handler, &request, bearer(request.headers())) {
        return refused(&failure);
    }
    let max = ExchangeRequest::bytes_max_with_models(handler.body_max);
    let (mut parts, body) = request.into_parts();
    let body = match handler.read(body, max).await {
        Ok(body) => body,
        Err(failure) => return refused(&failure),
    };
    let decoded = match ExchangeRequest::read(&body) {
        Ok(decoded) => decoded,
        Err(failure) => return refused(&failure),
    };
    let max = ExchangeRequest::bytes_max(handler.body_max);
    if body.len() > max && !matches!(decoded.call.operation, Operation::Infer(_)) {
        return refused(&too_large(max));
    }
    // A gateway reports the `Host` and `Origin` of an anonymous caller.
    let mut call = Ok(decoded.call);
    if parts.headers.contains_key(passthrough::CALLED) {
        passthrough::arrived(&mut parts.headers);
        let checked = handler.check_origin(decoded.token.as_deref(), &parts.headers, None);
        call = checked.and(call);
    }
    let inbound = InboundCall {
        peer: None,
        call,
        token: decoded.token,
        base_url: decoded.base_url.into(),
    };
    let exchange = handler.exchange.clone();
    respond_in_lines(
        || async move { exchange.handle_inbound(inbound).await },
        None,
    )
    .await
}

/// Restores the caller's original request if a gateway passed it through. A direct request is
/// returned unchanged, unless the mesh serves only gateways. `Err` holds the refusal.
pub fn unwrap_passthrough(
    handler: &HttpHandler,
    mut request: Request<super::RequestBody>,
) -> Result<Request<super::RequestBody>, Box<Response<Body>>> {
    if !request.headers().contains_key(passthrough::GATEWAY) {
        return if handler.gateway_only {
            Err(Box::new(refused(&gateway_required())))
        } else {
            Ok(request)
        };
    }
    let token = bearer_in(request.headers(), passthrough::GATEWAY);
    if let Err(failure) = admit(handler, &request, token) {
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
pub fn is_from_gateway(handler: &HttpHandler, request: &Request<Incoming>) -> bool {
    let token = bearer_in(request.headers(), passthrough::GATEWAY);
    token.is_some() && admit(handler, request, token).is_ok()
}

/// Authenticates a gateway, and notes its component for the status.
fn admit<B>(
    handler: &HttpHandler,
    request: &Request<B>,
    token: Option<String>,
) -> Result<(), Failure> {
    let now = handler.exchange.clock.now_ms();
    let principal = handler.exchange.identity.identify(token.as_deref(), now)?;
    if principal.kind() == PrincipalKind::Gateway {
        if let Some(ip) = request.extensions().get().copied() {
            let name = principal.name().to_owned();
            let digest = digest(request.headers());
            handler.gateways.note(SeenGateway { name, ip, digest }, now);
        }
        return Ok(());
    }
    Err(Failure::new(
        FailureKind::Denied,
        format!("`{}` is not a gateway", principal.display_name()),
    )
    .hint("this needs a gateway's key: kgents keys create --gateway NAME"))
}

/// Returns the digest that a gateway reports, if it is well-formed.
fn digest(headers: &http::HeaderMap) -> Option<String> {
    let text = headers.get(passthrough::DIGEST)?.to_str().ok()?;
    let digits = text.strip_prefix("sha256:")?;
    let is_valid = digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_valid.then(|| text.to_owned())
}

/// Sends a reply in the line format of `exchange_wire`. With `activity`, a heartbeat is sent only
/// for the agent's keep-alives, so that the reader's idle timeout detects a silent agent.
pub fn respond_in_lines<F: Future<Output = Reply> + Send + 'static>(
    run: impl FnOnce() -> F,
    activity: Option<Activity>,
) -> impl Future<Output = Response<Body>> {
    // Boxed here, since an `async fn` would keep room for its argument.
    respond(pin_in_place(run), HEARTBEAT_AFTER, activity)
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

/// Sends the reply of `running`. A unary reply that is ready within `after`, and before any
/// keep-alive, is sent as one body. Otherwise the response is streamed.
async fn respond(
    mut running: BoxFuture<'static, Reply>,
    after: Duration,
    activity: Option<Activity>,
) -> Response<Body> {
    let when_idle = match activity {
        Some(_) => Bytes::from_static(PING),
        None => Line::Heartbeat.encode(),
    };
    let keep_alive = async {
        match &activity {
            Some(activity) => activity.recorded().await,
            None => std::future::pending().await,
        }
    };
    let first = tokio::select! {
        biased;
        reply = &mut running => Ok(reply),
        () = keep_alive => Err(Line::Heartbeat.encode()),
        () = tokio::time::sleep(after) => Err(when_idle.clone()),
    };
    let chunks = match first {
        Ok(Reply {
            head,
            body: ReplyBody::Once(result),
        }) => return whole_lines(head, result),
        Ok(reply) => lines(reply),
        Err(line) => stream::iter([line])
            .chain(stream::once(running).flat_map(lines))
            .boxed(),
    };
    let chunks = with_keep_alives(chunks, Line::Heartbeat.encode(), activity);
    streamed(
        &ReplyHead::default(),
        LINES,
        with_heartbeats(chunks, when_idle, after),
    )
}

fn lines(reply: Reply) -> BoxStream<'static, Bytes> {
    let Reply { head, body } = reply;
    let events = match body {
        ReplyBody::Once(result) => return stream::iter([once(head, result)]).boxed(),
        ReplyBody::Events(events) => events,
    };
    let next = |mut events: EventStream| async move { Some((events.next().await?, events)) };
    let head = stream::iter([Line::Head { head, stream: true }.encode()]);
    let activity = events.activity();
    let events = stream::unfold(events, next)
        .map(|event| event.map_or_else(Line::Failure, Line::Event).encode());
    let events = with_keep_alives(events.boxed(), Line::Heartbeat.encode(), activity);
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
    Line::encode_all(&[Line::Head { head, stream }, outcome, Line::End])
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use kgents_codecs::exchange_reader::{ExchangeReader, Step};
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
        let mut response = respond(Box::pin(async { reply() }), NEVER, None).await;
        let whole = response.body_mut().frame().await.unwrap().unwrap();
        let mut reading = ExchangeReader::new(1000);
        reading.feed(whole.data_ref().unwrap());
        let expected = match reply().body {
            ReplyBody::Once(result) => Step::Answer(reply().head, result),
            ReplyBody::Events(_) => panic!("expected a unary reply"),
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
        let mut response = respond(Box::pin(late), SOON, None).await;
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
    async fn a_peer_gets_heartbeats_only_for_the_agents_keep_alives() {
        let activity = Activity::default();
        let mut response = respond(Box::pin(pending()), SOON, Some(activity.clone())).await;
        let mut reader = ExchangeReader::new(1000);
        let mut heartbeats_after_three_lines = async || {
            for _ in 0..3 {
                let frame = response.body_mut().frame().await.unwrap().unwrap();
                reader.feed(frame.data_ref().unwrap());
            }
            assert_eq!(reader.step(), Ok(None));
            reader.heartbeats()
        };
        assert_eq!(heartbeats_after_three_lines().await, 0);
        activity.record();
        assert_eq!(heartbeats_after_three_lines().await, 1);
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
        let response = respond(Box::pin(never), SOON, None).await;
        drop(response);
        assert_eq!(gone.await, Ok(()));
    }
}
