//! An immutable snapshot of the other members, so that calls and handshakes take no lock.

use crate::messages::Details;
use kgents_peer::Endpoint;
use kgents_replication::gossip::{Id, Node};
use kgents_svid::Bundles;
use kgents_types::caller::nucleus_id;
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub id: Id,
    pub name: String,
    pub trust_domain: String,
    pub endpoint: Endpoint,
    pub details: Details,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct View {
    pub members: BTreeMap<Id, Member>,
    names: BTreeMap<String, Id>,
    trust_domains: BTreeMap<String, Id>,
}

impl View {
    pub fn of(node: &Node) -> Self {
        let mut view = Self::default();
        let own = node.own().and_then(|own| own.member());
        for (id, cluster) in node.peers() {
            // This cluster may have been renamed since it admitted the other.
            let head = cluster.entry.member().filter(|head| {
                own.is_some_and(|own| {
                    own.name != head.name && own.trust_domain != head.trust_domain
                })
            });
            let Some((head, details)) = head.and_then(|head| Some((head, Details::of(head)?)))
            else {
                continue;
            };
            let name = head.name.clone();
            let trust_domain = head.trust_domain.clone();
            view.names.insert(name.clone(), *id);
            view.trust_domains.insert(trust_domain.clone(), *id);
            let endpoint = Endpoint {
                id: nucleus_id(&trust_domain),
                addresses: vec![details.address.clone()],
                not_ready: Vec::new(),
            };
            view.members.insert(
                *id,
                Member {
                    id: *id,
                    name,
                    trust_domain,
                    endpoint,
                    details,
                },
            );
        }
        view
    }

    pub fn named(&self, name: &str) -> Option<&Member> {
        self.members.get(self.names.get(name)?)
    }

    /// The member whose nucleus has this SPIFFE ID.
    pub fn with_svid(&self, id: &str) -> Option<&Member> {
        let member = self
            .members
            .get(self.trust_domains.get(kgents_svid::trust_domain_of(id))?)?;
        (member.endpoint.id == id).then_some(member)
    }

    pub fn bundles(&self) -> Bundles {
        self.members
            .values()
            .map(|member| (member.trust_domain.clone(), member.details.certificates()))
            .collect()
    }
}
