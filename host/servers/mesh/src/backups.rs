//! The running mesh's part in backups and restores.

use crate::layers::Layers;
use kgents_audit::{DecisionOutcome, restores};
use kgents_backup::{Marker, snapshots};
use kgents_exchange::Notice;
use kgents_ports::Effects;
use kgents_storage_backend::State;
use kgents_storage_backend::postgres::Lease;
use kgents_types::audit::{ActionType, Method, Reason};
use kgents_types::caller::nucleus_id;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::block_in_place;

/// Keeps a record well below the size limit of the audit log.
const OWNERS_PER_EVENT: usize = 256;

/// Completes `kgents restore` at the first start after it: charges what was spent since the backup,
/// records a `GAP`, and deletes what was erased or had expired. Call it before the first training, which would read erased feedback.
pub(crate) async fn record_restore(
    layers: &Layers,
    state: &State,
    trust_domain: &str,
) -> anyhow::Result<()> {
    let Some(marker) = block_in_place(|| Marker::read(state.documents()))? else {
        return Ok(());
    };
    let gap = marker.description();
    tracing::warn!(gap, "the data folder was restored");
    let exchange = &layers.nucleus.exchange;
    let journal = &layers.nucleus.journal;
    let charges_origin = exchange.delegation.settings.charges_origin;
    for later in marker.usage {
        journal.catch_up(later, trust_domain, charges_origin);
    }
    let svid = nucleus_id(trust_domain);
    let mut event = exchange.event(Notice {
        kind: ActionType::Gap,
        svid: &svid,
        target: restores::TARGET,
        operation: &gap,
        outcome: DecisionOutcome::Failed,
        reason: Some(Reason::NucleusRestored),
    });
    event.spec.action.method = Method::Recovery;
    event.spec.action.diff = Some(marker.summary).filter(|summary| !summary.is_empty());
    let position = exchange.audit.conclude(event, Effects::default())?;
    exchange.audit.durable(position).await?;
    // No record has that usage, so it must be stored before the marker goes.
    journal.write_checkpoint().await?;
    // Otherwise any caller could take over those conversations.
    for owners in marker.owners.chunks(OWNERS_PER_EVENT) {
        let mut event = exchange.event(Notice {
            kind: ActionType::RestoreOwners,
            svid: &svid,
            target: "audit:log",
            operation: &format!(
                "kept the owners of {} tasks and conversations",
                owners.len()
            ),
            outcome: DecisionOutcome::Allowed,
            reason: None,
        });
        event.spec.action.method = Method::Recovery;
        let effects = Effects {
            conversations: owners.to_vec(),
            ..Effects::default()
        };
        exchange
            .audit
            .durable(exchange.audit.conclude(event, effects)?)
            .await?;
    }
    let retention = layers.governance.retention();
    let deleted = retention
        .delete_again(marker.erased, marker.expired_before)
        .await;
    deleted.map_err(|failure| {
        anyhow::anyhow!(
            "cannot delete the erased data that the backup has: {}",
            failure.message
        )
    })?;
    layers.sidecars.note_restore();
    Ok(block_in_place(|| Marker::remove(&state.documents()))?)
}

/// Records a `GAP` whenever a replica has seen the database lose writes, as in a failover to an
/// asynchronous standby. Runs until the future is dropped.
pub(crate) fn record_losses(
    layers: &Layers,
    lease: Arc<Lease>,
    trust_domain: &str,
) -> impl Future<Output = ()> + use<> {
    let exchange = layers.nucleus.exchange.clone();
    let svid = nucleus_id(trust_domain);
    async move {
        loop {
            lease.loss_reported().await;
            let mut event = exchange.event(Notice {
                kind: ActionType::Gap,
                svid: &svid,
                target: "audit:log",
                operation: "the database lost writes that it had acknowledged; records before this one are missing",
                outcome: DecisionOutcome::Failed,
                reason: Some(Reason::DatabaseLostWrites),
            });
            event.spec.action.method = Method::Recovery;
            // A failure is logged, and the report then stays for the next round.
            if let Ok(position) = exchange.audit.conclude(event, Effects::default())
                && exchange.audit.durable(position).await.is_ok()
            {
                let _ = lease.accept_loss();
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Copies the databases whenever `kgents backup` asks, until the future is dropped.
pub(crate) fn serve(layers: &Layers, data_dir: PathBuf) -> impl Future<Output = ()> + use<> {
    let store = Arc::clone(&layers.nucleus.store);
    let cluster = layers.cluster.clone();
    let copy = move |folder: &Path| -> Result<(), snapshots::CopyError> {
        store.copy_into(folder)?;
        if let Some(cluster) = &cluster {
            cluster.copy_resources_into(folder)?;
        }
        Ok(())
    };
    let answer = Arc::new(move || snapshots::serve(&data_dir, &copy));
    async move {
        let mut last_problem = None;
        loop {
            tokio::time::sleep(snapshots::POLL_EVERY).await;
            let answer = Arc::clone(&answer);
            let served = tokio::task::spawn_blocking(move || answer()).await;
            let problem = served
                .ok()
                .and_then(Result::err)
                .map(|error| error.to_string());
            if problem.is_some() && problem != last_problem {
                tracing::warn!(problem, "cannot answer the request of a backup");
            }
            last_problem = problem;
        }
    }
}
