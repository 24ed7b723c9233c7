//! Audits each change of the policies or the deciders in force, whatever its source. The digests of
//! the last event are stored, so a start finds what changed while this mesh did not lead.

use crate::deciders::Loader;
use kgents_audit::DecisionOutcome;
use kgents_authorization::PolicyDigests;
use kgents_engine::Replaceable;
use kgents_engine::checksummed::Digest;
use kgents_exchange::{Exchange, Notice};
use kgents_nucleus::Nucleus;
use kgents_ports::Effects;
use kgents_storage_api::Documents;
use kgents_types::audit::{ActionType, Method};
use kgents_types::caller::nucleus_id;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::block_in_place;

/// Keeps an event well below the size limit of the audit log.
const SOURCES_PER_EVENT: usize = 512;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How the changes of one kind are recorded.
struct Subject {
    /// The document with the digests of the last event.
    file: &'static str,
    kind: ActionType,
    method: Method,
    target: &'static str,
}

static POLICIES: Subject = Subject {
    file: "policy-digests.json",
    kind: ActionType::PolicyChange,
    method: Method::PolicyChange,
    target: "mesh:policies",
};

static DECIDERS: Subject = Subject {
    file: "decider-digests.json",
    kind: ActionType::DeciderChange,
    method: Method::DeciderChange,
    target: "mesh:deciders",
};

struct Recorder {
    subject: &'static Subject,
    exchange: Exchange,
    documents: Documents,
    svid: String,
    /// The digests that the trail knows of.
    audited: PolicyDigests,
    is_stored: bool,
}

/// Records a change of the policies since the last run, and returns the task that records later
/// ones. Call it once all stored policies are loaded, and before the first request.
pub(crate) async fn policies(
    nucleus: &Nucleus,
) -> anyhow::Result<impl Future<Output = ()> + use<>> {
    let (sender, mut changes) = tokio::sync::mpsc::unbounded_channel();
    let active = nucleus
        .policies
        .watch(move |digests| drop(sender.send(digests)));
    // A mesh's first policies are not a change.
    let mut recorder = Recorder::start(nucleus, &POLICIES, active.clone(), &active).await?;
    Ok(async move {
        recorder.record_eventually(&active).await;
        while let Some(digests) = changes.recv().await {
            recorder.record_eventually(&digests).await;
        }
    })
}

/// Like [`policies`], for the deciders. An upgrade changes the built-in ones.
pub(crate) async fn deciders(
    nucleus: &Nucleus,
    loader: Arc<Loader>,
) -> anyhow::Result<impl Future<Output = ()> + use<>> {
    let mut switched = loader.switched.subscribe();
    let built_in = decider_digests(&loader, |decider| decider.built_in_digest());
    let active = move || decider_digests(&loader, |decider| decider.digest());
    let mut recorder = Recorder::start(nucleus, &DECIDERS, built_in, &active()).await?;
    Ok(async move {
        recorder.record_eventually(&active()).await;
        while switched.changed().await.is_ok() {
            recorder.record_eventually(&active()).await;
        }
    })
}

fn decider_digests(loader: &Loader, digest: fn(&dyn Replaceable) -> Digest) -> PolicyDigests {
    let deciders = loader.deciders.all().into_iter();
    let sources: BTreeMap<String, String> = deciders
        .map(|decider| {
            (
                decider.name().to_owned(),
                format!("sha256:{}", digest(decider)),
            )
        })
        .collect();
    let all: String = sources.values().map(String::as_str).collect();
    PolicyDigests {
        digest: format!("sha256:{}", Digest::of(all.as_bytes())),
        sources,
    }
}

impl Recorder {
    /// Records a change to `active`. A mesh that has stored no digests is taken to have had `first`.
    async fn start(
        nucleus: &Nucleus,
        subject: &'static Subject,
        first: PolicyDigests,
        active: &PolicyDigests,
    ) -> anyhow::Result<Self> {
        let documents = nucleus.state.documents();
        let stored = block_in_place(|| documents.read(subject.file))?;
        let unknown = |_| PolicyDigests {
            digest: "unknown".to_owned(),
            ..PolicyDigests::default()
        };
        let mut recorder = Self {
            subject,
            exchange: nucleus.exchange.clone(),
            documents,
            svid: nucleus_id(nucleus.authority.trust_domain()),
            is_stored: stored.is_some(),
            audited: stored.map_or(first, |json| {
                serde_json::from_slice(&json).unwrap_or_else(unknown)
            }),
        };
        // A full disk must not stop the start. The task tries again, and logs the failure.
        let _ = recorder.record(active).await;
        Ok(recorder)
    }

    async fn record_eventually(&mut self, active: &PolicyDigests) {
        let mut is_logged = false;
        while let Err(error) = self.record(active).await {
            if !std::mem::replace(&mut is_logged, true) {
                let subject = self.subject.target;
                tracing::error!(subject, %error, "cannot audit a change; retrying");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// The event comes first, so a crash can repeat it but never lose it.
    async fn record(&mut self, active: &PolicyDigests) -> anyhow::Result<()> {
        if self.audited.digest != active.digest {
            let mut event = self.exchange.event(Notice {
                kind: self.subject.kind.clone(),
                svid: &self.svid,
                target: self.subject.target,
                operation: &format!("from {} to {}", self.audited.digest, active.digest),
                outcome: DecisionOutcome::Allowed,
                reason: None,
            });
            event.spec.action.method = self.subject.method.clone();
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
            block_in_place(|| self.documents.write(self.subject.file, &json))?;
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
