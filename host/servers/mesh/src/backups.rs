//! The running mesh's part in backups, restores and losses of its audit log.

use crate::layers::Layers;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, gaps};
use kgents_backup::{Marker, snapshots};
use kgents_exchange::{Exchange, Notice};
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
/// The log signs a record within a second, unless its disk fails.
const SIGNING_WAIT_MAX: Duration = Duration::from_secs(5);
const SIGNING_POLL_EVERY: Duration = Duration::from_millis(20);

/// Records a `GAP` for each restore or loss of the audit log since the last start. Call it before the
/// first training, which would read erased feedback.
pub(crate) async fn record_gaps(
    layers: &Layers,
    state: &State,
    trust_domain: &str,
) -> anyhow::Result<()> {
    record_lost_log(layers, trust_domain).await?;
    record_restore(layers, state, trust_domain).await?;
    record_recovered_database(layers, trust_domain).await?;
    layers.nucleus.advance_anchors().await;
    Ok(())
}

fn gap_event(
    exchange: &Exchange,
    trust_domain: &str,
    reason: Reason,
    description: &str,
) -> AgentAuditEvent {
    let mut event = exchange.event(Notice {
        kind: ActionType::Gap,
        svid: &nucleus_id(trust_domain),
        target: gaps::TARGET,
        operation: description,
        outcome: DecisionOutcome::Failed,
        reason: Some(reason),
    });
    event.spec.action.method = Method::Recovery;
    event
}

/// Records a gap after which the log uses its segment numbers again.
async fn record_gap(layers: &Layers, event: AgentAuditEvent) -> anyhow::Result<()> {
    let gap = event.spec.action.operation.as_deref();
    tracing::warn!(gap, "the audit log has a gap");
    let retention = layers.governance.retention();
    retention.begin_archive_folder().await?;
    let audit = &layers.nucleus.exchange.audit;
    let position = audit.conclude(event, Effects::default())?;
    Ok(audit.durable(position).await?)
}

async fn record_lost_log(layers: &Layers, trust_domain: &str) -> anyhow::Result<()> {
    let nucleus = &layers.nucleus;
    let anchor = &nucleus.anchors.shared;
    let losses = anchor.losses();
    if losses.is_empty() {
        return Ok(());
    }
    for loss in losses {
        let event = gap_event(&nucleus.exchange, trust_domain, Reason::LogLost, &loss);
        record_gap(layers, event).await?;
    }
    let retention = layers.governance.retention();
    retention.delete_untraceable_feedback().await?;
    // The stored ledger may still cover more records than the log has.
    nucleus.journal.write_checkpoint().await?;
    // A report counts only signed records, so it would show no gap until then.
    let records = nucleus.log.records();
    let signing = async {
        while nucleus.log.head().is_none_or(|head| head.size < records) {
            tokio::time::sleep(SIGNING_POLL_EVERY).await;
        }
    };
    let _ = tokio::time::timeout(SIGNING_WAIT_MAX, signing).await;
    Ok(block_in_place(|| anchor.clear_losses())?)
}

/// Records a `GAP` if the database lacks a head that this replica has signed, as after `pg_restore`.
async fn record_recovered_database(layers: &Layers, trust_domain: &str) -> anyhow::Result<()> {
    let nucleus = &layers.nucleus;
    let Some(anchor) = &nucleus.anchors.local else {
        return Ok(());
    };
    let Some(loss) = block_in_place(|| anchor.find_rollback(&nucleus.log))? else {
        return Ok(());
    };
    let reason = Reason::DatabaseLostWrites;
    let loss = format!("the database went back to an earlier state: {loss}");
    let event = gap_event(&nucleus.exchange, trust_domain, reason, &loss);
    record_gap(layers, event).await
}

/// Completes `kgents restore` at the first start after it: charges what was spent since the backup,
/// records a `GAP`, and deletes what was erased or had expired.
async fn record_restore(layers: &Layers, state: &State, trust_domain: &str) -> anyhow::Result<()> {
    let Some(marker) = block_in_place(|| Marker::read(state.documents()))? else {
        return Ok(());
    };
    let gap = marker.description();
    tracing::warn!("the data folder was restored");
    let exchange = &layers.nucleus.exchange;
    let journal = &layers.nucleus.journal;
    let charges_origin = exchange.delegation.settings.charges_origin;
    for later in marker.usage {
        journal.catch_up(later, trust_domain, charges_origin);
    }
    let svid = nucleus_id(trust_domain);
    let mut event = gap_event(exchange, trust_domain, Reason::NucleusRestored, &gap);
    event.spec.action.diff = Some(marker.summary).filter(|summary| !summary.is_empty());
    record_gap(layers, event).await?;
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
    retention.record_pending_erasures().await?;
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
    let trust_domain = trust_domain.to_owned();
    async move {
        loop {
            lease.loss_reported().await;
            let event = gap_event(
                &exchange,
                &trust_domain,
                Reason::DatabaseLostWrites,
                "the database lost writes that it had acknowledged; records before this one are missing",
            );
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
