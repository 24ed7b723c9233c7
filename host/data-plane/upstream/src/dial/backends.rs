//! The replicas of an agent that is called without a sidecar: the endpoints in its card, and the
//! pods behind those that are Kubernetes Services.

use super::{Allow, ServicePods, UpstreamClient};
use crate::balancer::Replica;
use kgents_codecs::{Interface, upstream};
use kgents_directory::Agent;
use kgents_ports::affinity::ReplicaId;
use kgents_types::Operation;
use smallvec::SmallVec;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

/// Where one replica is called.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backend<'a> {
    pub interface: &'a Interface,
    /// The pod to connect to in place of the interface's host.
    pub pod: Option<SocketAddr>,
    pub replica: Replica,
}

/// Most agents have one.
pub(super) type Backends<'a> = SmallVec<Backend<'a>, 1>;

impl UpstreamClient {
    /// The replicas that can take `operation`, ready ones first. Without an operation, those of
    /// the card's preferred interface.
    pub(super) fn backends<'a>(
        &self,
        agent: &'a Agent,
        operation: Option<&Operation>,
    ) -> Backends<'a> {
        let preferred = match operation {
            Some(operation) => agent.card.interface_for(upstream::dialect(operation)),
            None => agent.card.interface(),
        };
        let is_alike = |interface: &&Interface| {
            preferred.is_some_and(|preferred| {
                interface.binding == preferred.binding && interface.is_old() == preferred.is_old()
            })
        };
        let services = self.service_endpoints.get(&agent.name);
        let interfaces = agent.card.interfaces.iter().filter(is_alike);
        expand(
            interfaces,
            services.as_deref().unwrap_or_default(),
            &self.allow,
        )
    }
}

/// One backend for each pod or authority. A Service without a usable pod is called at its own
/// address.
fn expand<'a>(
    interfaces: impl Iterator<Item = &'a Interface>,
    services: &[ServicePods],
    allow: &Allow,
) -> Backends<'a> {
    let mut backends = Backends::new();
    for interface in interfaces {
        let authority = authority_of(&interface.url);
        let service = services
            .iter()
            .find(|service| service.authority == authority);
        let pods = service.into_iter().flat_map(|service| {
            let ready = service.ready.iter().map(|pod| (*pod, true));
            ready.chain(service.not_ready.iter().map(|pod| (*pod, false)))
        });
        let mut pods = pods.filter(|(pod, _)| allow.permits(pod.ip())).peekable();
        let known = backends.len();
        let mut add = |id, pod, is_ready| {
            if backends
                .iter()
                .take(known)
                .all(|known| known.replica.id != id)
            {
                let replica = Replica { id, is_ready };
                backends.push(Backend {
                    interface,
                    pod,
                    replica,
                });
            }
        };
        if pods.peek().is_none() {
            add(ReplicaId::of(authority), None, true);
        }
        for (pod, is_ready) in pods {
            // Without the port, so that a pod has one id for all its bindings.
            let id = match pod.ip() {
                IpAddr::V4(ip) => ReplicaId::of(ip.octets()),
                IpAddr::V6(ip) => ReplicaId::of(ip.octets()),
            };
            add(id, Some(pod), is_ready);
        }
    }
    backends.sort_by_key(|backend| !backend.replica.is_ready);
    backends
}

/// The part of a URL between its scheme and its path.
pub(super) fn authority_of(url: &str) -> &str {
    url.get(authority_range(url)).unwrap_or_default()
}

/// Where [`authority_of`] is in `url`.
pub(super) fn authority_range(url: &str) -> Range<usize> {
    let separator = url.as_bytes().windows(3).position(|three| three == b"://");
    let start = separator.map_or(0, |at| at + 3);
    let mut rest = url.as_bytes().get(start..).unwrap_or_default().iter();
    let length = rest.position(|byte| matches!(byte, b'/' | b'?' | b'#'));
    start..length.map_or(url.len(), |length| start + length)
}

#[cfg(test)]
mod tests {
    use super::super::Rule;
    use super::*;

    #[test]
    fn each_host_or_allowed_pod_is_one_replica() {
        let interfaces =
            ["http://a/rpc", "http://a/beta", "http://b:80/", "http://c/"].map(|url| Interface {
                url: url.to_owned(),
                binding: kgents_types::Binding::JsonRpc,
                version: "1.0".to_owned(),
                tenant: None,
            });
        let service = |authority: &str, ready: &str, not_ready: &str| ServicePods {
            authority: authority.to_owned(),
            ready: vec![ready.parse().unwrap()],
            not_ready: vec![not_ready.parse().unwrap()],
        };
        let services = [
            service("b:80", "10.0.0.1:8080", "10.0.0.2:8080"),
            service("c", "127.0.0.1:80", "127.0.0.2:80"),
        ];
        let backends = expand(
            interfaces.iter(),
            &services,
            &Allow::new(vec![Rule::Private]),
        );
        let describe =
            |b: &Backend<'_>| format!("{} {:?} {}", b.interface.url, b.pod, b.replica.is_ready);
        assert_eq!(
            backends.iter().map(describe).collect::<Vec<_>>(),
            [
                "http://a/rpc None true",
                "http://b:80/ Some(10.0.0.1:8080) true",
                "http://c/ None true",
                "http://b:80/ Some(10.0.0.2:8080) false",
            ]
        );
    }
}
