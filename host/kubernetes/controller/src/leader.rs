//! Leader election by a Lease.

use std::pin::pin;
use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::Lease;
use kgents_kubernetes_api::{CONTROLLER, Client, Error, request};
use kube::Api;
use kube_lease_manager::{LeaseManager, LeaseManagerBuilder};

use crate::pace::Backoff;
use crate::problems::Problems;
use crate::settings::Settings;

const LEASE_SECONDS: u64 = 15;
/// The Lease is renewed this long before it expires.
const GRACE_SECONDS: u64 = 10;
const CONFIRM_EVERY: Duration = Duration::from_secs(2);
/// Shorter than the Lease's grace period, so a partitioned leader stops before another starts.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(8);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const ACTION: &str = "hold the Lease";

/// Runs `lead` whenever this replica holds the Lease, until `stop` resolves.
pub(crate) async fn run<F: Future<Output = ()>>(
    client: &Client,
    settings: &Settings,
    problems: &Problems,
    lead: impl Fn() -> F,
    stop: impl Future<Output = ()>,
) {
    let mut stop = pin!(stop);
    let manager = tokio::select! {
        manager = manager(client, settings, problems) => manager,
        () = &mut stop => return,
    };
    let (mut is_holder, releasing) = manager.watch().await;
    let leases = Api::<Lease>::namespaced(client.clone(), &settings.namespace);
    let terms = async {
        let mut is_standing_by = false;
        loop {
            // A standby also reads the Lease, to report why it cannot be acquired.
            let confirmed = confirm(&leases, settings, problems).await;
            if confirmed == Some(true) && *is_holder.borrow_and_update() {
                is_standing_by = false;
                tracing::info!(identity = settings.identity, "leading");
                tokio::select! {
                    () = lead() => {}
                    () = until_unconfirmed(&leases, settings, problems) => {}
                }
                tracing::warn!(identity = settings.identity, "no longer leading");
            } else if confirmed == Some(false) && !is_standing_by {
                is_standing_by = true;
                tracing::debug!(
                    identity = settings.identity,
                    "standing by: the Lease does not name this replica"
                );
            }
            let _ = tokio::time::timeout(CONFIRM_EVERY, is_holder.changed()).await;
        }
    };
    tokio::select! {
        () = terms => {}
        () = stop => {}
    }
    // Dropping the receiver releases the Lease, so the next replica need not wait.
    tracing::debug!(identity = settings.identity, "leaving the election");
    drop(is_holder);
    let _ = tokio::time::timeout(RELEASE_TIMEOUT, releasing).await;
}

async fn manager(client: &Client, settings: &Settings, problems: &Problems) -> LeaseManager {
    let mut backoff = Backoff::default();
    loop {
        let builder = LeaseManagerBuilder::new(client.clone(), CONTROLLER)
            .with_namespace(&settings.namespace)
            .with_identity(&settings.identity)
            .with_duration(LEASE_SECONDS)
            .with_grace(GRACE_SECONDS);
        match builder.build().await {
            Ok(manager) => return manager,
            Err(error) => {
                let message = format!("cannot create the Lease: {error}");
                let reason = "LeaderElection";
                problems.report(ACTION, &Error { reason, message });
                backoff.wait().await;
            }
        }
    }
}

/// Whether the Lease names this replica; `None` if it cannot be read.
async fn confirm(leases: &Api<Lease>, settings: &Settings, problems: &Problems) -> Option<bool> {
    match request("read the Lease", leases.get(CONTROLLER)).await {
        Ok(lease) => {
            let holder = lease.spec.and_then(|spec| spec.holder_identity);
            Some(holder.as_ref() == Some(&settings.identity))
        }
        Err(error) => {
            problems.report(ACTION, &error);
            None
        }
    }
}

/// The lease manager keeps its last state during an API server outage, so this checks too.
async fn until_unconfirmed(leases: &Api<Lease>, settings: &Settings, problems: &Problems) {
    let mut confirmed = Instant::now();
    loop {
        let next = async {
            tokio::time::sleep(CONFIRM_EVERY).await;
            confirm(leases, settings, problems).await
        };
        match tokio::time::timeout_at((confirmed + UNCONFIRMED_MAX).into(), next).await {
            Ok(Some(true)) => confirmed = Instant::now(),
            Ok(None) => {}
            Ok(Some(false)) => {
                tracing::debug!("the Lease no longer names this replica");
                return;
            }
            Err(_) => {
                tracing::debug!(timeout = ?UNCONFIRMED_MAX, "cannot confirm the Lease in time");
                return;
            }
        }
    }
}
