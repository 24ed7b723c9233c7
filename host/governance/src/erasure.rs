//! Erases a data subject here and on the other clusters. Sidecars hold nothing of a subject.
//!
//! A request stays open until every cluster is done. Repeating it continues the same request.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kgents_audit::subjects::Subjects;
use kgents_audit::{Position, Record};
use kgents_compliance::erasures::{DONE, RECEIPT, REQUEST};
use kgents_exchange::exchange::{Interaction, SUBJECT_BYTES_MAX, SUBJECT_LABEL, blocking};
use kgents_exchange::principal::{Principal, is_segment};
use kgents_types::validate::invalid;
use kgents_types::{AdminCall, AdminOperation, Failure, FailureKind, Payload};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::mesh::{Mesh, sentence, unavailable};

const METHOD: &str = "Compliance";
const PEER_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Request {
    subject: String,
    /// The request's event at the cluster that asks.
    #[serde(default)]
    request: Option<String>,
}

pub(crate) async fn erase(
    mesh: &Arc<Mesh>,
    it: &Interaction,
    who: &Principal,
    asked: Request,
) -> Result<Payload, Failure> {
    let subject = asked.subject.trim().to_owned();
    if !(1..=SUBJECT_BYTES_MAX).contains(&subject.len()) {
        return Err(invalid(format!(
            "`subject` must have 1 to {SUBJECT_BYTES_MAX} bytes"
        )));
    }
    if who.home_cluster().is_some() {
        let request = asked
            .request
            .filter(|name| is_segment(name))
            .unwrap_or_default();
        return Ok(Payload::of(
            &erase_here(mesh, who, &subject, &request).await?,
        ));
    }
    let open = mesh
        .settings
        .data_dir
        .join("erasures")
        .join(Subjects::file_name(&subject));
    let request = match std::fs::read_to_string(&open) {
        Ok(request) => request,
        Err(_) => {
            let request = mesh
                .record(
                    (METHOD, REQUEST),
                    Some(who.svid()),
                    ("subject", "requested"),
                )
                .await?;
            kgents_proposals::write_durably(&open, request.as_bytes()).map_err(unavailable)?;
            request
        }
    };
    let mut clusters = vec![erase_here(mesh, who, &subject, &request).await?];
    let (peers, body) = (
        mesh.peers(),
        Payload::of(&Request {
            subject,
            request: Some(request.clone()),
        }),
    );
    let asking = peers.iter().map(|name| {
        mesh.ask(
            (it, who),
            name,
            AdminCall::new(AdminOperation::EraseSubject, Some(body.clone())),
            PEER_TIMEOUT,
        )
    });
    for (name, answer) in peers.iter().zip(join_all(asking).await) {
        let answer = answer
            .and_then(|payload| serde_json::from_slice(payload.as_bytes()).map_err(unavailable));
        clusters.push(
            answer
                .unwrap_or_else(|failure| json!({ "cluster": name, "error": sentence(&failure) })),
        );
    }
    let mut receipt = None;
    if clusters.iter().all(|cluster| cluster.get("done").is_some()) {
        receipt = Some(
            mesh.record((METHOD, RECEIPT), Some(who.svid()), ("subject", &request))
                .await?,
        );
        std::fs::remove_file(open).map_err(unavailable)?;
    }
    Ok(Payload::of(
        &json!({ "request": request, "receipt": receipt, "clusters": clusters }),
    ))
}

async fn erase_here(
    mesh: &Arc<Mesh>,
    who: &Principal,
    subject: &str,
    request: &str,
) -> Result<Value, Failure> {
    if !crate::retention::read_holds(mesh)?.is_empty() {
        return Err(Failure::new(
            FailureKind::Refused,
            "a legal hold is in place, so the erasure stays pending",
        )
        .hint("repeat it after `kgents compliance hold NAME --release`"));
    }
    let (shared, subject) = (Arc::clone(mesh), subject.to_owned());
    let (events, feedback, keys) = blocking(move || destroy(&shared, &subject)).await?;
    let done = mesh
        .record((METHOD, DONE), Some(who.svid()), ("subject", request))
        .await?;
    Ok(
        json!({ "cluster": mesh.nucleus.exchange.cluster, "done": done, "events": events, "feedback": feedback, "keys": keys }),
    )
}

/// Returns the numbers of unlinked events, deleted feedback and destroyed keys. The subject's key
/// goes last, since a second attempt needs it to find the rest.
fn destroy(mesh: &Mesh, subject: &str) -> Result<(usize, usize, usize), Failure> {
    let (nucleus, mut events) = (&mesh.nucleus, HashSet::new());
    let (directory, mut callers) = (
        nucleus.registry.directory(),
        HashSet::from([subject.to_owned()]),
    );
    let subjects = &nucleus.admin.services.subjects;
    if let Some(pseudonym) = subjects
        .get(subject)
        .map_err(unavailable)?
        .map(|key| key.pseudonym())
    {
        for item in nucleus.log.replay(Position::START) {
            if let (_, Record::Outcome(outcome)) = item.map_err(unavailable)?
                && outcome.event.spec.processing.subject.as_ref() == Some(&pseudonym)
            {
                // A card's label applies after routing, when history has the text under the caller's key.
                let spec = outcome.event.spec;
                let may_be_labelled = directory
                    .agent(&spec.action.target)
                    .is_none_or(|agent| agent.card.labels.contains_key(SUBJECT_LABEL));
                if may_be_labelled && spec.action.kind == "INVOKE" && spec.action.target != "mesh" {
                    callers.insert(spec.agent.svid);
                }
                events.insert(outcome.event.metadata.name);
            }
        }
    }
    let feedback = nucleus.trainer.erase(subject, &events)?;
    nucleus.trainer.scrub()?;
    let history = mesh
        .settings
        .data_dir
        .join(kgents_nucleus::nucleus::HISTORY);
    let mut keys = 0;
    for caller in callers {
        keys += usize::from(
            kgents_history::Secrets::of(&history)
                .destroy(&caller)
                .map_err(unavailable)?,
        );
    }
    keys += usize::from(subjects.destroy(subject).map_err(unavailable)?);
    Ok((events.len(), feedback, keys))
}
