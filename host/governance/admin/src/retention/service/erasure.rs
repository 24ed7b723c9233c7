//! Erases a data subject on this and the other clusters. Sidecars store no subject data.
//!
//! A request stays open until every cluster is done. Repeating it continues the same request.

mod callers;
mod destroy;
pub(super) mod restored;

use std::sync::Arc;

use crate::context::{AdminEvent, sentence, unavailable};
use kgents_audit::erased::Tombstone;
use kgents_audit::subjects::Subjects;
use kgents_codecs::card::declarations::{SUBJECT_RULE, is_subject};
use kgents_types::audit::{ActionType, Method};

use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_types::caller::is_segment;
use kgents_types::validate::invalid;
use kgents_types::{AdminCall, AdminOperation, Failure, FailureKind, Payload};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::retention::Handles;
use callers::Callers;
use destroy::destroy;

/// The folder of the open requests. Each document has the name of its request's event.
const PENDING: &str = "erasures";

/// A request to erase a data subject.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ErasureRequest {
    /// The ID of the data subject. A SPIFFE ID, an email address or a name with an issuer's prefix
    /// also erases the data of that caller.
    pub subject: String,
    /// Only between clusters: the name of the request's audit event in the originating cluster.
    #[serde(default)]
    pub request: Option<String>,
}

/// The result of an erasure.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum ErasureResponse {
    /// The result on all clusters.
    Mesh {
        /// The name of the request's audit event.
        request: String,
        /// The name of the receipt's audit event; null until every cluster is done.
        receipt: Option<String>,
        /// Whether any data of the subject was found.
        matched: bool,
        /// The result on each cluster.
        clusters: Vec<ClusterErasure>,
    },
    /// The response to another cluster.
    Cluster(ClusterErasure),
}

/// The result of an erasure on one cluster.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum ClusterErasure {
    /// The subject is erased.
    Done {
        /// The cluster's name.
        cluster: String,
        /// The name of the audit event that confirms it.
        done: String,
        /// The logins that have had the address, but may be other people's, and so were not erased.
        /// Erase hers by these names.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        skipped_logins: Vec<String>,
        /// The amounts of data.
        #[serde(flatten)]
        counts: ErasedCounts,
    },
    /// The request stays open.
    Failed {
        /// The cluster's name.
        cluster: String,
        /// The reason.
        error: String,
    },
}

/// The amounts of data that an erasure unlinked or deleted.
#[derive(Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErasedCounts {
    events: usize,
    feedback: usize,
    pheromones: usize,
    push_configs: usize,
    held_calls: usize,
    connections: usize,
    logins: usize,
    masked_values: usize,
    keys: usize,
}

pub(crate) async fn erase(
    handles: &Arc<Handles>,
    interaction: &Interaction,
    principal: &Principal,
    params: ErasureRequest,
) -> Result<ErasureResponse, Failure> {
    let subject = params.subject.trim().to_owned();
    // Also accept an invalid subject that has a key: cards of earlier releases could set one.
    let subjects = &handles.subjects;
    let is_checked = principal.home_cluster().is_some() || is_subject(&subject);
    if !is_checked && subjects.get(&subject).map_err(unavailable)?.is_none() {
        return Err(invalid(format!("`subject` {SUBJECT_RULE}")));
    }
    if principal.home_cluster().is_some() {
        let request = params
            .request
            .filter(|name| is_segment(name))
            .unwrap_or_default();
        return Ok(ErasureResponse::Cluster(
            erase_here(handles, principal, &subject, &request).await?,
        ));
    }
    let open = handles.context.state.documents().folder(PENDING);
    let document = Subjects::file_name(&subject);
    let pending = open.read(&document).map_err(unavailable)?;
    // A restore empties the document if it undoes the request's event.
    let request = match pending.filter(|request| !request.is_empty()) {
        Some(request) => String::from_utf8_lossy(&request).into_owned(),
        None => {
            let request = handles
                .context
                .record(event(ActionType::ErasureRequest, principal, "requested"))
                .await?;
            open.write(&document, request.as_bytes())
                .map_err(unavailable)?;
            request
        }
    };
    let mut clusters = vec![erase_here(handles, principal, &subject, &request).await?];
    let body = Payload::of(&ErasureRequest {
        subject,
        request: Some(request.clone()),
    });
    let call = AdminCall::new(AdminOperation::EraseSubject, Some(body));
    let context = &handles.context;
    let trace = &interaction.context().trace;
    let asking = context.change_on_peers(trace, principal, context.peer_names(), &call);
    for (cluster, answer) in asking.await {
        clusters.push(answer.unwrap_or_else(|failure| ClusterErasure::Failed {
            cluster,
            error: sentence(&failure),
        }));
    }
    let mut receipt = None;
    if clusters
        .iter()
        .all(|cluster| matches!(cluster, ClusterErasure::Done { .. }))
    {
        receipt = Some(
            handles
                .context
                .record(event(ActionType::ErasureReceipt, principal, &request))
                .await?,
        );
        open.remove(&document).map_err(unavailable)?;
    }
    let matched = clusters.iter().any(|cluster| {
        matches!(cluster, ClusterErasure::Done { counts, .. } if *counts != ErasedCounts::default())
    });
    Ok(ErasureResponse::Mesh {
        request,
        receipt,
        matched,
        clusters,
    })
}

pub(super) async fn record_pending(handles: &Handles) -> Result<(), Failure> {
    let open = handles.context.state.documents().folder(PENDING);
    let requests = open.read_all().map_err(unavailable)?;
    for (document, _) in requests.iter().filter(|(_, request)| request.is_empty()) {
        let event = AdminEvent {
            method: Method::Compliance,
            kind: ActionType::ErasureRequest,
            actor: None,
            target: "subject",
            operation: "requested",
        };
        let request = handles.context.record(event).await?;
        open.write(document, request.as_bytes())
            .map_err(unavailable)?;
    }
    Ok(())
}

fn event<'a>(kind: ActionType, principal: &'a Principal, operation: &'a str) -> AdminEvent<'a> {
    AdminEvent {
        method: Method::Compliance,
        kind,
        actor: Some(principal.svid()),
        target: "subject",
        operation,
    }
}

async fn erase_here(
    handles: &Arc<Handles>,
    principal: &Principal,
    subject: &str,
    request: &str,
) -> Result<ClusterErasure, Failure> {
    if !super::read_holds(handles)?.is_empty() {
        return Err(Failure::new(
            FailureKind::Refused,
            "a legal hold is in place, so the erasure stays pending",
        )
        .hint("repeat it after `kgents compliance hold NAME --release`"));
    }
    let shared = Arc::clone(handles);
    let subject = subject.to_owned();
    let name = request.to_owned();
    let home = principal.trust_domain().to_owned();
    let (tombstones, counts, skipped) = blocking(move || {
        let callers = Callers::find(&shared, &subject, &home);
        tracing::debug!(
            request = name,
            callers = callers.known.len(),
            skipped = callers.doubtful.len(),
            "erasing a data subject"
        );
        let tombstones = write_tombstones(&shared, &subject, &callers, name)?;
        let counts = destroy(&shared, &subject, &callers)?;
        Ok((tombstones, counts, callers.doubtful))
    })
    .await?;
    let diff = Some(Tombstone::to_diff(&tombstones));
    let done = handles
        .context
        .record_with_diff(event(ActionType::ErasureDone, principal, request), diff)
        .await?;
    let cluster = handles.context.cluster().to_owned();
    let skipped = skipped
        .iter()
        .map(|login| login.display_name().into_owned());
    Ok(ClusterErasure::Done {
        cluster,
        done,
        skipped_logins: skipped.collect(),
        counts,
    })
}

/// Notes the erasure for later restores, while the subject still has its key. Returns the request's
/// tombstones, since an interrupted attempt may have destroyed a key. Blocks.
fn write_tombstones(
    handles: &Handles,
    subject: &str,
    callers: &Callers,
    request: String,
) -> Result<Vec<Tombstone>, Failure> {
    let documents = handles.context.state.documents();
    let stored = Tombstone::read_all(&documents).map_err(unavailable)?;
    let mut tombstones: Vec<_> = stored.into_iter().flatten().collect();
    tombstones.retain(|earlier| !earlier.request.is_empty() && earlier.request == request);

    let key = handles.subjects.get(subject).map_err(unavailable)?;
    let mut key = key.map(|key| key.id());
    // A backup can have data of an ID whose records have expired since.
    let mut callers = callers.known.union(&callers.possible).peekable();
    while key.is_some() || callers.peek().is_some() {
        let hash = |id: &String| handles.log.input_hash(id.as_bytes()).into();
        let tombstone = Tombstone {
            at_ms: handles.context.now_ms(),
            request: request.clone(),
            key: key.take(),
            caller: callers.next().map(hash),
            is_questions_only: false,
        };
        tombstone.write(&documents).map_err(unavailable)?;
        tombstones.push(tombstone);
    }
    Ok(tombstones)
}
