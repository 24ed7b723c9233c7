//! Sends changes to the nucleus, and reads back what it has.

use std::sync::Arc;
use std::time::Duration;

use kgents_client::sync::{Changes, Inventory, RESOURCES_PATH};
use kgents_kubernetes_api::Error;
use serde_json::Value;

use crate::pace::Backoff;
use crate::plan;
use crate::shared::{Mesh, Shared, paced, unavailable};

/// How soon a change of health, or a nucleus that lost its data, is noticed.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// A restarting pod fails a few attempts, which are not worth reporting.
const FAILURES_TOLERATED: u32 = 3;
/// The longest retry delay for the nucleus. Frequent retries load only the mesh itself.
const RETRY_MAX: Duration = Duration::from_secs(3);

pub(crate) async fn run(shared: &Shared) {
    let mut changes = shared.changes();
    let mut backoff = Backoff::default();
    let mut version = String::new();
    let mut failures = 0;
    let _ = tokio::time::timeout(RETRY_MAX, shared.nucleus_known()).await;
    loop {
        match step(shared, &mut version).await {
            Ok(has_sent) => {
                backoff.reset();
                failures = 0;
                if !has_sent {
                    changes.wait(POLL_EVERY).await;
                }
            }
            Err(error) => {
                version.clear();
                shared.resend_pods();
                failures += 1;
                tracing::debug!(
                    failures,
                    reason = error.reason,
                    "cannot synchronize with the nucleus; retrying"
                );
                if failures > FAILURES_TOLERATED {
                    shared.problems.report("reach the nucleus", &error);
                    shared.mesh.lock().failure = Some(error.message);
                    shared.notify();
                }
                tokio::time::sleep(backoff.next().min(RETRY_MAX)).await;
            }
        }
    }
}

/// Reads the inventory and sends one batch; false if there was nothing to send.
async fn step(shared: &Shared, version: &mut String) -> Result<bool, Error> {
    let nucleus = shared.nucleus()?;
    let inventory = nucleus
        .get(&format!("{RESOURCES_PATH}?since={version}"))
        .await;
    let inventory: Inventory = inventory.map_err(|error| unavailable(&error))?;
    // A version begins with the start time of the process.
    if inventory.version.split('-').next() != version.split('-').next() {
        tracing::debug!(
            version = inventory.version,
            "found a new process of the nucleus; sending all pods again"
        );
        shared.resend_pods();
    }
    *version = inventory.version;
    if let Some(resources) = inventory.resources {
        let mut mesh = shared.mesh.lock();
        *mesh = Mesh {
            resources: Some(Arc::new(resources.into_iter().collect())),
            key_id: inventory.key_id,
            failure: mesh.failure.take(),
        };
        shared.notify();
    }
    let observed = shared.mesh.lock().resources.clone().unwrap_or_default();
    let batch = paced(|| {
        let cache = shared.cache.lock();
        let built = shared.built.lock();
        plan::next(&cache, &built, &observed, shared.settings.mesh())
    })
    .await;
    let has_changes = batch != Changes::default();
    if has_changes {
        let apply = batch.apply.len();
        let delete = batch.delete.len();
        tracing::info!(apply, delete, "sending changes to the nucleus");
        log_batch(&batch);
        let body = serde_json::to_vec(&batch).unwrap_or_default();
        let sent = nucleus.post::<Value>(RESOURCES_PATH, body).await;
        sent.map_err(|error| unavailable(&error))?;
    }
    shared.mesh.lock().failure = None;
    Ok(has_changes)
}

/// Logs what the controller decided for each resource of a batch.
fn log_batch(batch: &Changes) {
    for desired in &batch.apply {
        tracing::debug!(resource = %desired.key, digest = desired.digest, problem = desired.content.as_ref().err().map(|problem| &*problem.reason), "the nucleus lacks this version of a resource");
    }
    for resource in &batch.delete {
        tracing::debug!(%resource, "the nucleus has a resource that the cluster lacks");
    }
}
