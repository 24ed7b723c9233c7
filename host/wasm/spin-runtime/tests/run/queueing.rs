//! A request's timeout does not count its wait for a thread. Tokio's clock is paused, and a request
//! that the test does not poll stands for one that is queued behind others.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use http::StatusCode;
use kgents_spin_app::Limits;
use kgents_spin_runtime::Runner;
use tokio::time::{advance, pause};

use crate::{ask, hostile, run, settings};

const TIMEOUT: Duration = Duration::from_secs(3600);

async fn paused_runner() -> Runner {
    let mut component = hostile();
    component.limits = Limits {
        timeout: TIMEOUT,
        ..Limits::default()
    };
    let runner = run(vec![component], settings()).await;
    pause();
    runner
}

#[tokio::test]
async fn a_request_that_waits_for_a_thread_does_not_time_out() {
    let runner = paused_runner().await;
    let mut request = pin!(ask(&runner, "/hostile/loop"));
    assert!(request.as_mut().now_or_never().is_none());
    tokio::task::yield_now().await;
    advance(TIMEOUT * 2).await;
    let status = request.now_or_never().map(|response| response.status());
    assert_eq!(status, None);
}

#[tokio::test]
async fn a_request_that_waits_for_input_times_out() {
    let runner = paused_runner().await;
    let response = ask(&runner, "/hostile/sleep?n=86400000").await;
    assert_eq!(response.status(), StatusCode::GATEWAY_TIMEOUT);
}
