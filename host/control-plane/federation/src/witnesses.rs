//! Audit witnessing: submits this cluster's checkpoints for cosigning, and cosigns those of peers.

use crate::federation::{Federation, Topic};
use crate::messages;
use crate::rounds::{ANSWER_TIMEOUT, body, with_peer_hint, within};
use crate::stored::unavailable;
use crate::view::Member;
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::StatusCode;
use kgents_audit::witness::{AddCheckpoint, REQUEST_BYTES_MAX, Refusal, open_cosigned};
use kgents_audit::{Head, VerifierKey, consistency};
use kgents_ports::blocking;
use kgents_replication::gossip::{Id, Reachability};
use kgents_types::{Failure, FailureKind};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// How many reachable members receive each checkpoint.
const WITNESSES: usize = 3;
/// How many members are queried concurrently.
const CONCURRENT_QUERIES: usize = 64;

/// One member's record of this cluster's audit log.
#[derive(Debug, Serialize, Deserialize)]
pub struct WitnessRecord {
    /// The member.
    pub cluster: String,
    /// The verifier key of its cosignatures.
    pub key: String,
    /// The last checkpoint that it cosigned, if any; or why the request failed.
    pub note: Result<Option<String>, String>,
}

impl Federation {
    pub(crate) async fn witness_loop(self: &Arc<Self>) {
        // The log size that each witness has cosigned.
        let mut sizes: HashMap<Id, u64> = HashMap::new();
        loop {
            let period = Duration::from_millis(self.settings.timing.stale_ms.min(10_000));
            self.services.clock.sleep(period).await;
            let Some((head, note, _)) = self.services.log.checkpoint() else {
                continue;
            };
            for member in self.witnesses() {
                if sizes.get(&member.id) == Some(&head.size) {
                    continue;
                }
                let old = sizes.remove(&member.id).unwrap_or(0);
                let result = within(
                    2 * ANSWER_TIMEOUT,
                    &member,
                    self.submit(&member, old, &head, &note),
                )
                .await;
                sizes.extend(result.is_ok().then_some((member.id, head.size)));
                let problem = result
                    .err()
                    .filter(|failure| failure.kind == FailureKind::Refused);
                self.note(
                    Topic::Witness(member.id),
                    problem.map(|failure| failure.message),
                );
            }
        }
    }

    /// Picks the next members on the ring of IDs, which spreads the load of witnessing evenly.
    fn witnesses(&self) -> Vec<Member> {
        let view = self.view.load();
        let node = self.node.lock();
        let own = node.identity().id();
        let is_live = |id: &Id| {
            node.cluster(id).is_some_and(|one| {
                one.contact
                    .reachability(self.settings.timing, self.now_ms())
                    == Reachability::Live
            })
        };
        let ring = view.members.range(own..).chain(view.members.range(..own));
        ring.filter(|(id, _)| is_live(id))
            .take(WITNESSES)
            .map(|(_, member)| member.clone())
            .collect()
    }

    async fn submit(
        &self,
        member: &Member,
        mut old: u64,
        head: &Head,
        note: &str,
    ) -> Result<(), Failure> {
        let contradicted = || {
            let message = format!(
                "`{}` has witnessed an audit trail that this one does not extend; run `kgents audit verify --witnesses`",
                member.name
            );
            Failure::new(FailureKind::Refused, message)
        };
        // A conflict response gives the witness's log size, which the second attempt uses.
        for _ in 0..2 {
            let log = self.services.log.clone();
            let new = head.size;
            let proof =
                blocking(move || consistency::prove(log.disk(), old, new).map_err(unavailable))
                    .await?;
            let request = AddCheckpoint {
                old,
                proof: proof.ok_or_else(contradicted)?,
                note: note.to_owned(),
            };
            let response = self
                .peers
                .post(
                    &member.endpoint,
                    messages::ADD_CHECKPOINT,
                    request.encode().into(),
                )
                .await?;
            let status = response.status();
            let answer = String::from_utf8_lossy(
                &response
                    .body(REQUEST_BYTES_MAX)
                    .await
                    .map_err(unavailable)?,
            )
            .into_owned();
            match status {
                StatusCode::OK
                    if open_cosigned(&format!("{note}{answer}"), &member.details.witness_key)
                        .is_some() =>
                {
                    return Ok(());
                }
                StatusCode::CONFLICT => old = answer.trim().parse().map_err(unavailable)?,
                StatusCode::UNPROCESSABLE_ENTITY => return Err(contradicted()),
                _ => break,
            }
        }
        Err(unavailable("the checkpoint was not cosigned"))
    }

    /// Answers `add-checkpoint`. The checkpoint is stored before it is cosigned. Blocks.
    pub(crate) fn cosign(
        &self,
        member: &Member,
        request: &[u8],
    ) -> Result<(StatusCode, String), Failure> {
        let id = member.id.to_string();
        let cosigner = self.cosigner()?;
        let mut checkpoints = self.checkpoints.lock();
        let last = checkpoints.get(&id).map(|note| {
            note.split_once("\n\n")
                .and_then(|(text, _)| Head::parse(&format!("{text}\n")).ok())
        });
        let last = last
            .map(|last| last.ok_or_else(|| unavailable("the stored checkpoint is damaged")))
            .transpose()?;
        let key = member
            .details
            .log_key
            .as_deref()
            .and_then(|key| VerifierKey::parse(key).ok());
        let Some(request) = AddCheckpoint::parse(request) else {
            return Ok((StatusCode::BAD_REQUEST, String::new()));
        };
        let status = match key
            .ok_or(Refusal::Unsigned)
            .and_then(|key| request.check(&key, last.as_ref()))
        {
            Ok(text) => {
                let line = cosigner.cosign(text, self.wall_ms() / 1000);
                let mut changed = checkpoints.clone();
                changed.insert(id, format!("{}{line}", request.note));
                self.folder.save_checkpoints(&changed)?;
                *checkpoints = changed;
                return Ok((StatusCode::OK, line));
            }
            Err(Refusal::Conflict(size)) => return Ok((StatusCode::CONFLICT, format!("{size}\n"))),
            Err(Refusal::Malformed) => StatusCode::BAD_REQUEST,
            Err(Refusal::Unsigned) => StatusCode::FORBIDDEN,
            Err(Refusal::Inconsistent) => StatusCode::UNPROCESSABLE_ENTITY,
        };
        Ok((status, String::new()))
    }

    /// The last checkpoint of a member that this cluster has cosigned; empty if there is none.
    pub(crate) fn checkpoint_of(&self, member: &Member) -> Bytes {
        self.checkpoints
            .lock()
            .get(&member.id.to_string())
            .cloned()
            .unwrap_or_default()
            .into()
    }

    /// Fetches this cluster's cosigned checkpoints. Queries all members, since witnesses change.
    pub(crate) async fn witnessed(&self) -> Vec<WitnessRecord> {
        let members: Vec<Member> = self.view.load().members.values().cloned().collect();
        let ask = |member: Member| async move {
            let pending = async {
                body(
                    self.peers
                        .post(&member.endpoint, messages::CHECKPOINT, Bytes::new())
                        .await?,
                    REQUEST_BYTES_MAX * 2,
                )
                .await
            };
            let note = within(ANSWER_TIMEOUT, &member, pending)
                .await
                .map_err(|failure| with_peer_hint(&member, failure).message);
            let note = note.map(|note| {
                (!note.is_empty()).then(|| String::from_utf8_lossy(&note).into_owned())
            });
            WitnessRecord {
                cluster: member.name,
                key: member.details.witness_key,
                note,
            }
        };
        futures_util::stream::iter(members)
            .map(ask)
            .buffered(CONCURRENT_QUERIES)
            .collect()
            .await
    }
}
