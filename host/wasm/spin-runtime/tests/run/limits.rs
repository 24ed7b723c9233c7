//! Resource limits: a guest that exceeds one fails with a clear status, and other guests keep
//! serving.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::StatusCode;
use http_body_util::BodyExt as _;
use kgents_spin_app::{Component, Limits};
use kgents_spin_runtime::{BodyError, Runner};

use crate::{answer, app, ask, ask_until_in_time, engine, hello, hostile, run, settings, text};

/// A timeout that tests never reach, and one that they wait for.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);
const SHORT_TIMEOUT: Duration = Duration::from_millis(200);

fn limited(timeout: Duration) -> Component {
    Component {
        limits: Limits {
            timeout,
            memory_bytes: 16 << 20,
            reuse: None,
        },
        ..hostile()
    }
}

async fn assert_alive(runner: &Runner) {
    let (status, body) = answer(runner, "/hello/").await;
    assert_eq!((status, body.as_str()), (StatusCode::OK, "hello\n"));
}

#[tokio::test]
async fn a_trap_memory_exhaustion_or_no_response_is_an_empty_500() {
    let runner = run(vec![limited(LONG_TIMEOUT), hello()], settings()).await;
    for path in ["trap", "allocate", "silent", "drop", "error"] {
        let (status, body) = answer(&runner, &format!("/hostile/{path}")).await;
        assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR, "{path}");
        assert_eq!(body, "", "{path}");
        assert_alive(&runner).await;
    }
}

#[tokio::test]
async fn an_endless_loop_or_sleep_is_a_504() {
    let runner = run(vec![limited(SHORT_TIMEOUT), hello()], settings()).await;
    for path in ["loop", "sleep?n=86400000"] {
        let (status, body) = answer(&runner, &format!("/hostile/{path}")).await;
        assert_eq!(status, StatusCode::GATEWAY_TIMEOUT, "{path}");
        assert_eq!(body, "response timed out\n", "{path}");
        assert_alive(&runner).await;
    }
}

#[tokio::test]
async fn other_guests_are_served_while_some_loop() {
    // The test has one thread, so other requests run only if the loops yield.
    let runner = run(vec![limited(LONG_TIMEOUT), hello()], settings()).await;
    let loops: Vec<_> = (0..3)
        .map(|_| {
            let runner = runner.clone();
            tokio::spawn(async move { answer(&runner, "/hostile/loop").await })
        })
        .collect();
    for _ in 0..20 {
        assert_alive(&runner).await;
    }
    for task in loops {
        assert!(!task.is_finished());
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
    }
}

#[tokio::test]
async fn an_aborted_response_ends_with_a_body_error() {
    let runner = run(vec![limited(SHORT_TIMEOUT), hello()], settings()).await;
    for path in ["half", "never-write"] {
        let response = ask_until_in_time(&runner, &format!("/hostile/{path}")).await;
        assert_eq!(response.status(), StatusCode::OK, "{path}");
        let broken = response.into_body().collect().await.map(|_| ());
        assert_eq!(broken, Err(BodyError::Aborted), "{path}");
        assert_alive(&runner).await;
    }
}

#[tokio::test]
async fn a_guest_may_leave_the_body_of_its_request_unread() {
    let runner = run(vec![limited(LONG_TIMEOUT)], settings()).await;
    let body = http_body_util::Full::new(bytes::Bytes::from(vec![0; 8 << 20]));
    let request = http::Request::post("/hostile/never-read")
        .header("host", "a")
        .body(body)
        .unwrap();
    let response = runner.answer(request, crate::CLIENT.parse().unwrap()).await;
    assert_eq!(text(response).await, "did not read\n");
}

#[tokio::test]
async fn a_client_disconnect_frees_the_instance() {
    // With one instance, the next request succeeds only after the previous one is cancelled.
    let mut single_instance = settings();
    single_instance.engine = engine(1);
    let runner = run(vec![limited(LONG_TIMEOUT), hello()], single_instance).await;
    for path in ["never-write", "write-for-ever"] {
        let response = ask(&runner, &format!("/hostile/{path}")).await;
        drop(response);
        assert_alive(&runner).await;
    }
    for path in ["loop", "sleep?n=86400000"] {
        let path = format!("/hostile/{path}");
        let pending = ask(&runner, &path);
        let result = tokio::time::timeout(SHORT_TIMEOUT, pending).await;
        assert!(result.is_err(), "{path}");
        assert_alive(&runner).await;
    }
}

#[tokio::test]
async fn a_client_that_does_not_read_times_out() {
    let mut single_instance = settings();
    single_instance.engine = engine(1);
    let runner = run(vec![limited(SHORT_TIMEOUT), hello()], single_instance).await;
    let held = ask_until_in_time(&runner, "/hostile/write-for-ever").await;
    assert_alive(&runner).await;
    let broken = held.into_body().collect().await.map(|_| ());
    assert_eq!(broken, Err(BodyError::Aborted));
}

#[tokio::test]
async fn a_request_at_capacity_is_a_503() {
    let mut single_instance = settings();
    single_instance.engine = engine(1);
    let hasty = Component {
        id: "hasty".to_owned(),
        ..limited(SHORT_TIMEOUT)
    };
    let runner = run(vec![limited(LONG_TIMEOUT), hasty], single_instance).await;
    let _held = ask(&runner, "/hostile/never-write").await;
    let (status, body) = answer(&runner, "/hasty/count").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(body, "busy: try again later\n");
}

#[tokio::test]
async fn headers_are_bounded_in_number_and_in_size() {
    let runner = run(vec![limited(LONG_TIMEOUT), hello()], settings()).await;
    let response = ask(&runner, "/hostile/headers?n=100").await;
    assert_eq!(response.headers().len(), 100);
    assert_eq!(text(response).await, "100");
    let (status, body) = answer(&runner, "/hostile/header?n=1000").await;
    assert_eq!((status, body.as_str()), (StatusCode::OK, "taken"));
    // wasmtime traps above its header limits.
    for path in ["headers?n=100000", "header?n=1048576"] {
        let (status, _) = answer(&runner, &format!("/hostile/{path}")).await;
        assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR, "{path}");
        assert_alive(&runner).await;
    }
}

#[tokio::test]
async fn resources_of_the_host_are_bounded() {
    let runner = run(vec![limited(LONG_TIMEOUT), hello()], settings()).await;
    let (status, _) = answer(&runner, "/hostile/leak?n=1000").await;
    assert_eq!(status, StatusCode::OK);
    let (status, _) = answer(&runner, "/hostile/leak?n=1000000").await;
    assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
    assert_alive(&runner).await;
}

#[tokio::test]
async fn sockets_and_dns_are_denied() {
    let mut component = limited(LONG_TIMEOUT);
    component.allowed_outbound_hosts = vec![crate::template("*://*:*")];
    let runner = run(vec![component], settings()).await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let path = format!(
        "/hostile/socket?n={}",
        listener.local_addr().unwrap().port()
    );
    let (status, output) = answer(&runner, &path).await;
    assert_eq!(status, StatusCode::OK);
    for kind in ["tcp: Err", "udp: Err", "name: Err"] {
        assert!(
            output.lines().any(|line| line.starts_with(kind)),
            "{output}"
        );
    }
}

/// Captures log output.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn log_output_is_labelled_and_truncated() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(move || writer.clone())
        .finish();
    // The subscriber must be global, because a CPU-bound guest moves to another thread. It also
    // receives the logs of other tests.
    tracing::subscriber::set_global_default(subscriber).unwrap();
    let mut app = app(vec![limited(LONG_TIMEOUT)]);
    app.name = "flooding".to_owned();
    let runner = Runner::new(app, settings()).await.unwrap();
    // 430 kB a stream exceeds both output limits. A much longer flood depends on the machine's
    // load, because the guest then runs at low priority.
    let (status, body) = answer(&runner, "/hostile/flood-logs?n=500").await;
    assert_eq!((status, body.as_str()), (StatusCode::OK, "flooded\n"));
    let lines_so_far = || String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let log = lines_so_far();
    let lines: Vec<_> = log
        .lines()
        .filter(|line| line.contains("app=\"flooding\" component=\"hostile\""))
        .collect();
    let bytes: usize = lines.iter().map(|line| line.len()).sum();
    assert!(bytes < 256 * 1024, "{bytes}");
    for stream in ["stdout", "stderr"] {
        let logged = |line: &&&str| line.contains(stream) && line.contains("all work and no play");
        let logged = lines.iter().filter(logged).count();
        assert!(logged > 10, "{stream}: {logged}");
    }
    let cut = |line: &&&str| line.contains("limit for one request exceeded");
    assert_eq!(lines.iter().filter(cut).count(), 2, "{lines:#?}");

    // Each request of a reused instance has its own limit. Two of these exceed one limit together.
    let mut reused = limited(LONG_TIMEOUT);
    reused.limits.reuse = Some(10);
    let mut app = crate::app(vec![reused]);
    app.name = "reused".to_owned();
    let runner = Runner::new(app, settings()).await.unwrap();
    for _ in 0..3 {
        answer(&runner, "/hostile/flood-logs?n=45").await;
        tokio::task::yield_now().await;
    }
    let is_whole = |line: &&str| line.contains("app=\"reused\"") && line.contains("no play");
    assert_eq!(lines_so_far().lines().filter(is_whole).count(), 3 * 2 * 45);
}
