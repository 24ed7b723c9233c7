//! Instance reuse, for components whose manifest sets `reuse`.

use std::time::Duration;

use http_body_util::BodyExt as _;
use kgents_spin_app::{Component, GuestFile, Limits};
use kgents_spin_runtime::Runner;

use crate::{answer, ask, ask_until_in_time, hostile, run, settings, text};

fn reused(reuse: u32) -> Component {
    Component {
        limits: Limits {
            reuse: Some(reuse),
            timeout: Duration::from_secs(60),
            memory_bytes: 16 << 20,
        },
        ..hostile()
    }
}

async fn count(runner: &Runner) -> String {
    answer(runner, "/hostile/count").await.1
}

/// Retries until an instance from the pool returns the `expected` count.
async fn wait_for_count(runner: &Runner, expected: &str) {
    while count(runner).await != expected {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn an_instance_is_reused_up_to_its_limit() {
    let runner = run(vec![reused(3)], settings()).await;
    let mut seen = Vec::new();
    for _ in 0..9 {
        seen.push(count(&runner).await);
        tokio::task::yield_now().await;
    }
    assert!(
        seen.contains(&"2".to_owned()) && seen.contains(&"3".to_owned()),
        "{seen:?}"
    );
    assert!(!seen.contains(&"4".to_owned()), "{seen:?}");
}

#[tokio::test]
async fn a_failed_instance_is_not_reused() {
    for path in ["trap", "loop", "allocate", "sleep?n=100000", "drop"] {
        // Use a new runner per case. A CPU-bound component stays demoted for a while, and its
        // pool may then hold several idle instances.
        let mut component = reused(1000);
        component.limits.timeout = Duration::from_millis(500);
        let runner = run(vec![component], settings()).await;
        wait_for_count(&runner, "2").await;
        let (status, _) = answer(&runner, &format!("/hostile/{path}")).await;
        assert!(status.is_server_error(), "{path}");
        // An instance may return to the pool after its response has ended. The failed request then
        // got a new instance, and the next one gets the healthy one.
        let earlier_failures = ask_until_in_time(&runner, "/hostile/count-others").await;
        assert_eq!(text(earlier_failures).await, "0", "{path}");
    }
}

#[tokio::test]
async fn an_instance_whose_memory_has_grown_large_is_not_reused() {
    for (mebibytes, is_reused) in [(8, true), (20, false)] {
        let mut component = reused(1000);
        component.limits.memory_bytes = 64 << 20;
        // The guest reads the whole file before it finds that it is no text.
        component.files.push(GuestFile {
            path: "/large".to_owned(),
            bytes: vec![0xff; mebibytes << 20].into(),
        });
        let runner = run(vec![component], settings()).await;
        for _ in 0..5 {
            let (_, outcome) = answer(&runner, "/hostile/file?path=/large").await;
            assert!(outcome.starts_with("read: Err(InvalidData)"), "{outcome}");
            tokio::task::yield_now().await;
        }
        assert_eq!(count(&runner).await != "1", is_reused, "{mebibytes} MiB");
    }
}

#[tokio::test]
async fn an_instance_with_an_unread_response_is_not_reused() {
    let runner = run(vec![reused(1000)], settings()).await;
    drop(ask(&runner, "/hostile/stream?n=100").await);
    assert_eq!(count(&runner).await, "1");
}

#[tokio::test]
async fn two_requests_at_once_never_share_an_instance() {
    let runner = run(vec![reused(1000)], settings()).await;
    let held = ask(&runner, "/hostile/stream?n=3").await;
    assert_eq!(count(&runner).await, "1");
    held.into_body().collect().await.unwrap();
}
