//! Graceful shutdown of a runner.

use std::time::Duration;

use http::StatusCode;
use http_body_util::BodyExt as _;
use kgents_spin_app::{Component, Limits};
use kgents_spin_runtime::BodyError;

use crate::{answer, ask, hello, hostile, run, settings, text};

fn with_long_timeout() -> Component {
    Component {
        limits: Limits {
            timeout: Duration::from_secs(60),
            ..Limits::default()
        },
        ..hostile()
    }
}

#[tokio::test]
async fn close_drains_requests_in_flight_and_rejects_new_ones() {
    let runner = run(vec![with_long_timeout(), hello()], settings()).await;
    let in_flight = ask(&runner, "/hostile/stream?n=20").await;
    let closing = runner.close(Duration::from_secs(60));
    let (stopped, output) = tokio::join!(closing, text(in_flight));
    assert_eq!(stopped, 0);
    assert!(output.ends_with("piece 19\n"), "{output}");
    let (status, body) = answer(&runner, "/hello/").await;
    assert_eq!(
        (status, body.as_str()),
        (StatusCode::SERVICE_UNAVAILABLE, "closing\n")
    );
    // Closing again has nothing to cancel.
    assert_eq!(runner.close(Duration::ZERO).await, 0);
}

#[tokio::test]
async fn close_cancels_requests_after_the_grace_period() {
    let runner = run(vec![with_long_timeout()], settings()).await;
    let streaming = ask(&runner, "/hostile/never-write").await;
    let waiting = {
        let runner = runner.clone();
        tokio::spawn(async move { answer(&runner, "/hostile/loop").await })
    };
    // Yield once so that the spawned request starts.
    tokio::task::yield_now().await;
    assert_eq!(runner.close(Duration::from_millis(50)).await, 2);
    let broken = streaming.into_body().collect().await.map(|_| ());
    assert_eq!(broken, Err(BodyError::Aborted));
    let (status, _) = waiting.await.unwrap();
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
}
