//! Exchanges signed heads without TLS, for clusters that do not trust each other's current CA.

use super::post_anonymously;
use crate::federation::{Federation, Topic};
use crate::messages::{self, Greet, Greeting, GreetingReply, Requester};
use crate::stored::{random, unavailable};
use crate::view::Member;
use bytes::Bytes;
use kgents_peer::server::json;
use kgents_replication::gossip::{Id, Verified};
use kgents_replication::signing::Scope;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;

/// A [`Greeting`] whose head and signature are verified.
pub(crate) struct VerifiedGreeting {
    pub head: Arc<Verified>,
    greeted: GreetingReply,
    requester: Option<Requester>,
}

impl VerifiedGreeting {
    /// Whether the responder knows that this cluster has left or was evicted.
    pub(super) const fn knows_of_departure(&self) -> bool {
        self.greeted.eviction.is_some()
    }
}

impl Federation {
    /// Applies the heads and any eviction in a member's greeting.
    pub(super) fn apply_greeting(&self, member: &Member, greeting: VerifiedGreeting) {
        let is_unknown = matches!(greeting.requester, Some(Requester::Unknown));
        let own_head = match greeting.requester {
            Some(Requester::Member(entry)) => entry.verify().ok(),
            _ => None,
        };
        // Only the signed part of a greeting can evict this cluster.
        let own_head = own_head.filter(|entry| entry.member().is_some());
        let eviction = greeting
            .greeted
            .eviction
            .and_then(|entry| entry.verify().ok());
        let mut node = self.node.lock();
        // This cluster left while it waited for the greeting, whose head would add the member again.
        if node.cluster(&member.id).is_none() {
            return;
        }
        node.check_key(&greeting.head);
        let own = node.identity().id();
        let about_self = own_head.into_iter().chain(eviction);
        let about_self = about_self.filter(|entry| entry.subject() == own);
        for entry in [greeting.head].into_iter().chain(about_self) {
            let _ = node.accept(entry, self.now_ms());
        }
        drop(node);
        self.note_clock(&member.id, greeting.greeted.time_ms);
        let problem = is_unknown.then(|| {
            format!(
                "`{}` does not know this cluster; if it was restored from a backup, run \
                 `kgents federation invite` here and `kgents federation join TOKEN` there",
                member.name
            )
        });
        self.note(Topic::UnknownTo(member.id), problem);
    }

    /// Asks the cluster `id` for its head, without TLS.
    pub(crate) async fn greet(&self, address: &str, id: &Id) -> Result<VerifiedGreeting, Failure> {
        let nonce = Id::from(random::<32>()?).to_string();
        let greet = Greet {
            from: self.node.lock().identity().id(),
            nonce: nonce.clone(),
        };
        let answer = post_anonymously(
            &format!("http://{address}{}", messages::GREET),
            &[],
            "",
            json(&greet),
        )
        .await?;
        let greeting: Option<Greeting> = serde_json::from_slice(&answer).ok();
        let verified = greeting.and_then(|greeting| {
            let head = greeting
                .head
                .verify()
                .ok()
                .filter(|head| head.author() == *id && head.subject() == *id)?;
            let greeted = head
                .key
                .verify(greeting_scope(&nonce), &greeting.signed)
                .ok()?;
            Some(VerifiedGreeting {
                head,
                greeted,
                requester: greeting.requester,
            })
        });
        verified.ok_or_else(|| {
            Failure::new(
                FailureKind::Denied,
                format!("the server at {address} is not the cluster that was expected"),
            )
        })
    }

    /// Builds the response to [`Self::greet`].
    pub(crate) fn greeting(&self, greet: &Greet) -> Result<Bytes, Failure> {
        let node = self.node.lock();
        let own = node.own().filter(|own| own.member().is_some());
        let head = own
            .ok_or_else(|| unavailable("that cluster is evicted"))?
            .entry
            .clone();
        let known = node.cluster(&greet.from);
        let gone = known.filter(|one| one.entry.member().is_none());
        let requester = match known {
            None => Some(Requester::Unknown),
            Some(one) => gone
                .is_none()
                .then(|| Requester::Member(one.entry.entry.clone())),
        };
        let greeted = GreetingReply {
            time_ms: self.wall_ms(),
            eviction: gone.map(|one| one.entry.entry.clone()),
        };
        let signer = node.identity().signer();
        drop(node);
        let signed = signer
            .and_then(|signer| signer.sign(greeting_scope(&greet.nonce), &greeted))
            .map_err(unavailable)?;
        Ok(json(&Greeting {
            head,
            signed,
            requester,
        }))
    }
}

const fn greeting_scope(nonce: &str) -> Scope<'_> {
    Scope {
        purpose: "kgents federation greeting v1",
        nonce,
    }
}
