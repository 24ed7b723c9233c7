//! Sends the pods of all agents to the nucleus: at each change, and periodically to confirm them.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kgents_client::sync::PODS_PATH;
use kgents_kubernetes_api::Error;
use serde_json::Value;

use crate::shared::{MESH_UNAVAILABLE, Shared, paced, unavailable};
use crate::slices;

/// Several confirmations fit into the time for which the nucleus trusts one.
const CONFIRM_EVERY: Duration = Duration::from_secs(5);
/// A starting nucleus may be waiting for its pods, so attempts are short and frequent.
const RETRY_EVERY: Duration = Duration::from_millis(500);
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
/// A restarting pod fails some attempts, which are not worth reporting.
const FAILURES_TOLERATED: u32 = 20;

pub(crate) async fn run(shared: &Shared) {
    let mut changes = shared.changes();
    let mut failures = 0_u32;
    let mut sent = Vec::new();
    let mut confirm_at = Instant::now();
    loop {
        let observed = shared.mesh.lock().resources.clone();
        let cards = paced(|| {
            let mesh = shared.settings.mesh();
            slices::pods_of_cards(&shared.cache.lock(), observed.as_deref()?, mesh)
        });
        // Without current watches nothing is confirmed, and the nucleus's list expires.
        let cards = cards.await;
        if shared.needs_pods.swap(false, Ordering::Relaxed) {
            confirm_at = Instant::now();
        }
        let is_due = Instant::now() >= confirm_at;
        if let Some(cards) = cards.filter(|cards| is_due || *cards != sent) {
            let body = serde_json::to_vec(&cards).unwrap_or_default();
            if let Err(error) = send(shared, body).await {
                failures = failures.saturating_add(1);
                if failures > FAILURES_TOLERATED {
                    shared.problems.report("send pods", &error);
                }
                confirm_at = Instant::now();
                tokio::time::sleep(RETRY_EVERY).await;
                continue;
            }
            if cards != sent {
                tracing::debug!(agents = cards.len(), "sent changed pods to the nucleus");
            }
            sent = cards;
            confirm_at = Instant::now() + CONFIRM_EVERY;
            failures = 0;
        }
        let left = confirm_at.saturating_duration_since(Instant::now());
        tokio::select! {
            () = changes.wait(left.max(RETRY_EVERY)) => {}
            () = shared.slices_changed.notified() => {}
        }
    }
}

async fn send(shared: &Shared, body: Vec<u8>) -> Result<(), Error> {
    let nucleus = shared.nucleus()?;
    match tokio::time::timeout(SEND_TIMEOUT, nucleus.post::<Value>(PODS_PATH, body)).await {
        Ok(answer) => answer.map(drop).map_err(|error| unavailable(&error)),
        Err(_) => Err(Error {
            reason: MESH_UNAVAILABLE,
            message: format!(
                "timed out after {} s sending the agents' pods to the nucleus",
                SEND_TIMEOUT.as_secs()
            ),
        }),
    }
}
