//! Outbound requests: service chaining, HTTP, and the egress allowlist.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kgents_spin_app::{Component, HttpTrigger, Limits, Route, Target};
use kgents_spin_runtime::{Runner, RunnerSettings};
use tokio::net::TcpListener;

use crate::{answer, app, ask, component, guest, hello, hostile, run, settings, template, text};

/// Starts a server outside the application and returns its address.
async fn outside() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let service = service_fn(|request: Request<Incoming>| async move {
                let host = request.headers().get("host").cloned();
                let text = format!("outside {} {host:?}\n", request.uri());
                let mut response = Response::new(Full::new(Bytes::from(text)));
                if request.uri().path() == "/large" {
                    *response.body_mut() = Full::new(Bytes::from(vec![b'x'; 4 << 20]));
                }
                Ok::<_, Infallible>(response)
            });
            let serving = http1::Builder::new().serve_connection(TokioIo::new(socket), service);
            tokio::spawn(serving);
        }
    });
    address
}

fn allowing(hosts: &[&str]) -> Component {
    Component {
        allowed_outbound_hosts: hosts.iter().map(|host| template(host)).collect(),
        ..hostile()
    }
}

async fn outbound(runner: &Runner, url: &str) -> String {
    let (status, output) = answer(runner, &format!("/hostile/outbound?url={url}")).await;
    assert_eq!(status, StatusCode::OK, "{url}: {output}");
    output
}

#[tokio::test]
async fn an_allowed_host_is_reached_and_no_other() {
    let address = outside().await;
    let allowed = format!("http://{address}");
    let runner = run(vec![allowing(&[&allowed])], settings()).await;
    let output = outbound(&runner, &format!("http://{address}/a?b=c")).await;
    assert_eq!(output, format!("200\noutside /a?b=c Some(\"{address}\")\n"));
    let other = outside().await;
    for url in [
        format!("http://{other}/"),
        format!("https://{address}/"),
        format!("http://{}/", address.replace("127.0.0.1", "localhost")),
        "http://hostile.spin.internal/count".to_owned(),
        "http://self.alt/hostile/count".to_owned(),
        "/hostile/count".to_owned(),
    ] {
        let output = outbound(&runner, &url).await;
        assert_eq!(output, "error: ErrorCode::HttpRequestDenied\n", "{url}");
    }
    // Userinfo does not bypass the allowlist.
    let output = outbound(&runner, &format!("http://{address}@{other}/")).await;
    assert!(output.starts_with("error: "), "{output}");
}

#[tokio::test]
async fn large_responses_arrive_complete() {
    let address = outside().await;
    let allowed = format!("http://{address}");
    let runner = run(vec![allowing(&[&allowed])], settings()).await;
    let output = outbound(&runner, &format!("http://{address}/large")).await;
    assert_eq!(output.len(), "200\n".len() + (4 << 20));
}

#[tokio::test]
async fn a_failed_connection_is_reported_to_the_guest() {
    let port = kgents_free_port::free_port();
    let runner = run(vec![allowing(&["*://*:*"])], settings()).await;
    let output = outbound(&runner, &format!("http://127.0.0.1:{port}/")).await;
    assert_eq!(output, "error: ErrorCode::ConnectionRefused\n");
    let output = outbound(&runner, &format!("ftp://127.0.0.1:{port}/")).await;
    assert!(output.starts_with("error: "), "{output}");
}

#[tokio::test]
async fn service_chaining_reaches_private_routes() {
    let caller = allowing(&["http://*.spin.internal"]);
    let called = component("Called", guest("hostile"));
    let mut app = app(vec![caller, hello()]);
    app.triggers.push(HttpTrigger {
        id: "private".to_owned(),
        route: Route::Private,
        target: Target::Component("Called".to_owned()),
    });
    app.components.push(called);
    let runner = Runner::new(app, settings()).await.unwrap();
    let output = outbound(&runner, "http://hello.spin.internal/x").await;
    assert_eq!(output, "200\nhello\n");
    let output = outbound(&runner, "http://called.spin.internal/a/request?b").await;
    for line in [
        "Method::Get Some(Scheme::Http) Some(\"called.spin.internal\") Some(\"/a/request?b\")",
        "spin-path-info: /a/request",
        "spin-raw-component-route: /...",
        "spin-component-route: ",
        "spin-client-addr: 0.0.0.0:0",
    ] {
        assert!(
            output.lines().any(|actual| actual == line),
            "{line}\n{output}"
        );
    }
    let output = outbound(&runner, "http://nobody.spin.internal/").await;
    assert!(output.starts_with("error: "), "{output}");
    // Chained responses are streamed, and an abort propagates.
    let output = outbound(&runner, "http://called.spin.internal/stream?n=10").await;
    assert_eq!(output.lines().count(), 11);
    let output = outbound(&runner, "http://called.spin.internal/trap").await;
    assert_eq!(output, "500\n");
    let response = ask(
        &runner,
        "/hostile/outbound?url=http://called.spin.internal/half",
    )
    .await;
    assert!(response.into_body().collect().await.is_err());
}

#[tokio::test]
async fn an_application_reaches_itself_by_its_routes() {
    let settings = RunnerSettings {
        origin: Some("127.0.0.1:3000".to_owned()),
        ..settings()
    };
    let runner = run(vec![allowing(&["http://self"]), hello()], settings).await;
    for url in ["http://self.alt/hello/", "http://self/hello/", "/hello/"] {
        assert_eq!(outbound(&runner, url).await, "200\nhello\n", "{url}");
    }
    assert_eq!(outbound(&runner, "/nowhere").await, "404\n");
    let output = outbound(&runner, "/hostile/request").await;
    let line = "spin-full-url: http://127.0.0.1:3000/hostile/request";
    assert!(output.lines().any(|actual| actual == line), "{output}");
}

#[tokio::test]
async fn unbounded_recursion_hits_the_chaining_limit() {
    let mut called = "/hostile/count".to_owned();
    // Nest the URLs deeper than the chaining limit.
    for _ in 0..20 {
        called = format!("/hostile/outbound?url={called}");
    }
    let component = Component {
        limits: Limits {
            timeout: Duration::from_secs(60),
            ..Limits::default()
        },
        ..allowing(&["http://self"])
    };
    let mut many = settings();
    many.engine = crate::engine(64);
    let runner = run(vec![component], many).await;
    let (status, output) = answer(&runner, &called).await;
    assert_eq!(status, StatusCode::OK);
    assert!(
        output.ends_with("error: ErrorCode::LoopDetected\n"),
        "{output}"
    );
}

#[tokio::test]
async fn chained_calls_at_capacity_fail_instead_of_deadlocking() {
    let mut few = settings();
    few.engine = crate::engine(2);
    let runner = run(vec![allowing(&["http://self"])], few).await;
    let twice = "/hostile/outbound?url=/hostile/count";
    assert_eq!(text(ask(&runner, twice).await).await, "200\n1");
    let thrice = format!("/hostile/outbound?url={twice}");
    let output = text(ask(&runner, &thrice).await).await;
    assert_eq!(output, "200\n503\nbusy: try again later\n");
}
