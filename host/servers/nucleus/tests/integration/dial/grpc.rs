//! The upstream client against valid and faulty gRPC agents.

use super::{LONG_TIMEOUT, World, message, send, world_at};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kgents_codecs::{grpc, protobuf};
use kgents_engine::deciders::health::Outcome;
use kgents_ports::Answer;
use kgents_types::{Dialect, Failure, FailureKind, Operation, Payload};
use kgents_upstream::Probe;
use kgents_upstream::dial::Rule;
use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;

/// A part of a response, after its headers.
#[derive(Clone, Debug)]
enum Part {
    /// Bytes of the body.
    Data(Vec<u8>),
    /// Trailers that hold only this status.
    Status(&'static str),
    /// Stalls forever.
    Silence,
}

use Part::{Data, Silence, Status};

type ReceivedCall = (String, HeaderMap, Bytes);

struct Server {
    address: String,
    seen: Arc<Mutex<Vec<ReceivedCall>>>,
    opened: Arc<AtomicUsize>,
    /// Number of response bodies that were dropped.
    dropped: Arc<AtomicUsize>,
}

struct DropCounter(Arc<AtomicUsize>);

impl Drop for DropCounter {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// Starts a server that sends these parts in response to every request.
async fn server(parts: Vec<Part>) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let [opened, dropped] = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
    let server = Server {
        address,
        seen: Arc::clone(&seen),
        opened: Arc::clone(&opened),
        dropped: Arc::clone(&dropped),
    };
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            opened.fetch_add(1, Ordering::SeqCst);
            let seen = Arc::clone(&seen);
            let parts = parts.clone();
            let dropped = Arc::clone(&dropped);
            let service = service_fn(move |request: Request<Incoming>| {
                let seen = Arc::clone(&seen);
                let parts = parts.clone();
                let drop_counter = DropCounter(Arc::clone(&dropped));
                async move {
                    let (head, body) = request.into_parts();
                    let body = body.collect().await.unwrap().to_bytes();
                    seen.lock()
                        .unwrap()
                        .push((head.uri.path().to_owned(), head.headers, body));
                    Ok::<_, Infallible>(build_response(parts, drop_counter))
                }
            });
            let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(socket), service);
            tokio::spawn(connection);
        }
    });
    server
}

type Frames = stream::BoxStream<'static, Result<Frame<Bytes>, Infallible>>;

fn build_response(parts: Vec<Part>, drop_counter: DropCounter) -> Response<StreamBody<Frames>> {
    let frames = stream::iter(parts).then(move |part| {
        let _ = &drop_counter;
        async move {
            Ok(match part {
                Data(bytes) => Frame::data(Bytes::from(bytes)),
                Status(code) => Frame::trailers(HeaderMap::from_iter([(
                    grpc::STATUS,
                    code.parse().unwrap(),
                )])),
                Silence => std::future::pending().await,
            })
        }
    });
    let mut response = Response::new(StreamBody::new(frames.boxed()));
    let content = grpc::CONTENT.parse().unwrap();
    response.headers_mut().insert("content-type", content);
    response
}

fn framed(kind: &str, json: &str) -> Vec<u8> {
    let message = protobuf::pack(protobuf::message(kind).unwrap(), json.as_bytes()).unwrap();
    grpc::frame(&message).unwrap().to_vec()
}

fn open(server: &Server) -> World {
    let interfaces = serde_json::json!([{ "url": server.address, "binding": "GRPC" }]);
    world_at(interfaces, serde_json::Value::Null, &[Rule::Loopback])
}

async fn ask(server: &Server, operation: &Operation) -> Result<Payload, Failure> {
    match open(server).dial(operation, LONG_TIMEOUT).await? {
        Answer::Once(payload) => Ok(payload),
        Answer::Events(_) => panic!("one answer is expected"),
    }
}

const MESSAGE: &str =
    r#"{"message":{"messageId":"a","role":"ROLE_AGENT","parts":[{"text":"hello"}],"vendor":1}}"#;

#[tokio::test]
async fn a_json_request_is_converted_to_protobuf_without_loss() {
    let server = server(vec![
        Data(framed("SendMessageResponse", MESSAGE)),
        Status("0"),
    ])
    .await;
    let answer = ask(&server, &send()).await.unwrap();
    assert_eq!(answer.as_bytes().as_ref(), MESSAGE.as_bytes());
    let seen = server.seen.lock().unwrap();
    let (path, headers, body) = seen.first().unwrap();
    assert_eq!(path, "/lf.a2a.v1.A2AService/SendMessage");
    for (name, value) in [
        ("te", "trailers"),
        ("content-type", "application/grpc+proto"),
        ("a2a-version", "1.0"),
        ("a2a-extensions", "https://example.com/ext"),
    ] {
        assert_eq!(headers[name], value, "{name}");
    }
    assert!(headers.contains_key("traceparent") && !headers.contains_key("authorization"));
    let kind = protobuf::message("SendMessageRequest").unwrap();
    let request = protobuf::unpack(kind, &body[grpc::PREFIX..]).unwrap();
    let request: serde_json::Value = serde_json::from_slice(request.as_bytes()).unwrap();
    assert_eq!(request["message"]["parts"][0]["text"], "hi");
    assert_eq!(request["unknown"], serde_json::json!([1, 2]));
}

#[tokio::test]
async fn protobuf_is_forwarded_byte_for_byte_in_both_directions() {
    let mut answer = framed("SendMessageResponse", MESSAGE);
    let server = server(vec![Data(answer.clone()), Status("0")]).await;
    let mut message = message();
    // Unusual field order, and an unknown field.
    let original = Bytes::from_static(b"\x82\x06\x01x\x12\x05\x2a\x00\x0a\x01m");
    message.params = message
        .params
        .translated_from(Dialect::Protobuf, original.clone());
    let payload = ask(&server, &Operation::SendMessage(message))
        .await
        .unwrap();
    let seen = server.seen.lock().unwrap();
    assert_eq!(seen.first().unwrap().2[grpc::PREFIX..], original);
    let answered = payload.in_dialect(Dialect::Protobuf).unwrap();
    assert_eq!(answer.split_off(grpc::PREFIX), answered.to_vec());
}

#[tokio::test]
async fn a_malformed_response_is_an_error() {
    let good = || Data(framed("SendMessageResponse", MESSAGE));
    let cases: [(Vec<Part>, &str); 11] = [
        (vec![good()], "ended without a status"),
        (vec![], "ended without a status"),
        (vec![Status("0")], "contains no message"),
        (vec![good(), good(), Silence], "more than one message"),
        (
            vec![Data(b"\0\0\0\0\x09ab".to_vec()), Status("0")],
            "in the middle of a message",
        ),
        (
            vec![Data(b"\0\xff\xff\xff\xff".to_vec()), Silence],
            "more than 16777216 bytes",
        ),
        (
            vec![Data(b"\x01\0\0\0\0".to_vec()), Silence],
            "compressed message",
        ),
        (
            vec![Data(b"HTTP/1.1".to_vec()), Silence],
            "an invalid gRPC frame",
        ),
        (
            vec![Data(b"\0\0\0\0\x02\x0a\x05".to_vec()), Silence],
            "not a valid protobuf message",
        ),
        (
            vec![Data(b"\0\0\0\0\0".to_vec()), Status("0")],
            "exactly one of `task` and `message`",
        ),
        (vec![good(), Status("x")], "returned error"),
    ];
    for (parts, expected) in cases {
        let server = server(parts.clone()).await;
        let failure = ask(&server, &send()).await.unwrap_err();
        assert!(failure.message.contains(expected), "{parts:?}: {failure:?}");
    }
}

#[tokio::test]
async fn a_grpc_status_maps_to_a_failure_kind() {
    for (code, kind) in [
        ("14", FailureKind::Unreachable),
        ("16", FailureKind::Unreachable),
        ("12", FailureKind::Unreachable),
        ("4", FailureKind::TimedOut),
        ("5", FailureKind::TaskNotFound),
        ("99", FailureKind::Agent),
    ] {
        let server = server(vec![Status(code)]).await;
        let failure = ask(&server, &send()).await.unwrap_err();
        assert_eq!(failure.codes().reason, kind.code(), "{code}: {failure:?}");
    }
}

#[tokio::test]
async fn events_are_streamed_and_a_disconnect_reaches_the_agent() {
    let update = r#"{"statusUpdate":{"taskId":"t","contextId":"c","status":{"state":"TASK_STATE_WORKING"}}}"#;
    let event = framed("StreamResponse", update);
    let (first, second) = event.split_at(7);
    let parts = [event.as_slice(), first, second].map(|bytes| Data(bytes.to_vec()));
    let server = server([parts.to_vec(), vec![Silence]].concat()).await;
    let world = open(&server);
    let operation = Operation::StreamMessage(message());
    let Ok(Answer::Events(mut events)) = world.dial(&operation, LONG_TIMEOUT).await else {
        panic!("a stream is expected");
    };
    for _ in 0..2 {
        let event = events.next().await.unwrap().unwrap();
        assert_eq!(event.as_bytes().as_ref(), update.as_bytes());
    }
    assert_eq!(server.dropped.load(Ordering::SeqCst), 0);
    drop(events);
    let disconnected = async {
        while server.dropped.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LONG_TIMEOUT, disconnected)
        .await
        .unwrap();
}

#[tokio::test]
async fn concurrent_calls_share_a_connection_that_is_reopened_after_it_closes() {
    let server = server(vec![
        Data(framed("SendMessageResponse", MESSAGE)),
        Status("0"),
    ])
    .await;
    let world = open(&server);
    let operation = send();
    world.dial(&operation, LONG_TIMEOUT).await.unwrap();
    let calls = (0..50).map(|_| world.dial(&operation, LONG_TIMEOUT));
    for answer in futures_util::future::join_all(calls).await {
        answer.unwrap();
    }
    assert_eq!(server.opened.load(Ordering::SeqCst), 1);
    assert!(matches!(
        world.client.probe(&world.agent).await,
        Outcome::Answered(_)
    ));
    let interfaces = serde_json::json!([{ "url": server.address, "binding": "GRPC" }]);
    let closed = world_at(interfaces, serde_json::Value::Null, &[]);
    assert_eq!(
        closed.fails(&operation, LONG_TIMEOUT).await,
        FailureKind::Unreachable
    );
    assert_eq!(
        closed.client.probe(&closed.agent).await,
        Outcome::Unreachable
    );
}
