//! Audits each change of the policies in force, whatever its source. The digests of the last event
//! are stored, so a start finds what changed while this mesh did not lead.

use kgents_audit::DecisionOutcome;
use kgents_authorization::PolicyDigests;
use kgents_exchange::{Exchange, Notice};
use kgents_nucleus::Nucleus;
use kgents_ports::Effects;
use kgents_storage_api::Documents;
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::nucleus_id;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::block_in_place;

const FILE: &str = "policy-digests.json";
/// Keeps an event well below the size limit of the audit log.
const SOURCES_PER_EVENT: usize = 512;
const RETRY_DELAY: Duration = Duration::from_secs(1);

struct Recorder {
    exchange: Exchange,
    documents: Documents,
    svid: String,
    /// The policies that the trail knows of.
    audited: PolicyDigests,
    is_stored: bool,
}

/// Records a change since the last run, and returns the task that records later ones. Call it once
/// all stored policies are loaded, and before the first request.
pub(crate) async fn start(nucleus: &Nucleus) -> anyhow::Result<impl Future<Output = ()> + use<>> {
    let (sender, mut changes) = tokio::sync::mpsc::unbounded_channel();
    let active = nucleus
        .policies
        .watch(move |digests| drop(sender.send(digests)));
    let documents = nucleus.state.documents();
    let stored = block_in_place(|| documents.read(FILE))?;
    let unknown = |_| PolicyDigests {
        digest: "unknown".to_owned(),
        ..PolicyDigests::default()
    };
    let mut recorder = Recorder {
        exchange: nucleus.exchange.clone(),
        documents,
        svid: nucleus_id(nucleus.authority.trust_domain()),
        is_stored: stored.is_some(),
        // A mesh's first policies are not a change.
        audited: stored.map_or_else(
            || active.clone(),
            |json| serde_json::from_slice(&json).unwrap_or_else(unknown),
        ),
    };
    // A full disk must not stop the start. The task tries again, and logs the failure.
    let _ = recorder.record(&active).await;
    Ok(async move {
        recorder.record_eventually(&active).await;
        while let Some(digests) = changes.recv().await {
            recorder.record_eventually(&digests).await;
        }
    })
}

impl Recorder {
    async fn record_eventually(&mut self, active: &PolicyDigests) {
        let mut is_logged = false;
        while let Err(error) = self.record(active).await {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::error!(%error, "cannot audit the policies in force; retrying");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// The event comes first, so a crash can repeat it but never lose it.
    async fn record(&mut self, active: &PolicyDigests) -> anyhow::Result<()> {
        if self.audited.digest != active.digest {
            let mut event = self.exchange.event(Notice {
                kind: ActionType::PolicyChange,
                svid: &self.svid,
                target: "mesh:policies",
                operation: &format!("from {} to {}", self.audited.digest, active.digest),
                outcome: DecisionOutcome::Allowed,
                reason: None,
            });
            event.spec.action.method = Method::PolicyChange;
            event.spec.action.diff = Some(diff(&self.audited, active));
            let audit = &self.exchange.audit;
            audit
                .durable(audit.conclude(event, Effects::default())?)
                .await?;
            self.audited = active.clone();
            self.is_stored = false;
        }
        if !self.is_stored {
            let json = serde_json::to_vec(active)?;
            block_in_place(|| self.documents.write(FILE, &json))?;
            self.is_stored = true;
        }
        Ok(())
    }
}

/// The lines `-NAME DIGEST` and `+NAME DIGEST` of each source that differs.
fn diff(before: &PolicyDigests, after: &PolicyDigests) -> String {
    let before = &before.sources;
    let after = &after.sources;
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let mut changed = names
        .into_iter()
        .filter(|name| before.get(*name) != after.get(*name));
    let mut lines = Vec::new();
    for name in changed.by_ref().take(SOURCES_PER_EVENT) {
        let shown = kgents_types::json::escape_invisible(name);
        for (sign, sources) in [('-', before), ('+', after)] {
            lines.extend(
                sources
                    .get(name)
                    .map(|digest| format!("{sign}{shown} {digest}\n")),
            );
        }
    }
    match changed.count() {
        0 => lines.concat(),
        more => format!("{}and {more} more\n", lines.concat()),
    }
}
