//! Applies the readiness of pods, from EndpointSlices, to an agent's sidecars. Pure.

use kgents_peer::Endpoint;
use kgents_upstream::dial::ServicePods;
use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};

/// Moves the sidecars of pods that are not ready in the agent's Service to `not_ready`.
///
/// A pod that is not in the Service counts as not ready only if another sidecar's pod is ready,
/// since the list may be old, or of another IP family.
pub(crate) fn apply(endpoint: &mut Endpoint, services: &[ServicePods]) {
    let ips = |list: fn(&ServicePods) -> &Vec<SocketAddr>| -> HashSet<IpAddr> {
        services.iter().flat_map(list).map(SocketAddr::ip).collect()
    };
    let ready = ips(|one| &one.ready);
    let not_ready = ips(|one| &one.not_ready);
    let is_in = |pods: &HashSet<IpAddr>, address: &str| {
        let address = address.parse::<SocketAddr>();
        address.is_ok_and(|address| pods.contains(&address.ip()))
    };
    let any_ready = endpoint.addresses.iter().any(|one| is_in(&ready, one));
    let moved = endpoint.addresses.extract_if(.., |one| {
        if any_ready {
            !is_in(&ready, one)
        } else {
            is_in(&not_ready, one)
        }
    });
    endpoint.not_ready.extend(moved);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_takes_new_work_only_while_its_pod_is_ready() {
        let one = "10.0.0.1:8423";
        let two = "[fd00::2]:8423";
        let draining = "10.0.0.3:8423";
        let pods = |all: &[&str]| all.iter().map(|pod| pod.parse().unwrap()).collect();
        for (ready, not_ready, expected) in [
            (vec!["10.0.0.1:80", two, draining], vec![], vec![one, two]),
            (vec![one], vec![two], vec![one]),
            (vec![two], vec![], vec![two]),
            (vec![], vec![one, two], vec![]),
            (vec![draining], vec![one], vec![two]),
            (vec!["10.0.0.9:8423"], vec![], vec![one, two]),
        ] {
            let mut endpoint = Endpoint {
                id: String::new(),
                addresses: vec![one.to_owned(), two.to_owned()],
                not_ready: vec![draining.to_owned()],
            };
            let service = ServicePods {
                authority: String::new(),
                ready: pods(&ready),
                not_ready: pods(&not_ready),
            };
            apply(&mut endpoint, &[service]);
            assert_eq!(endpoint.addresses, expected);
            assert_eq!(endpoint.not_ready.len(), 3 - expected.len());
        }
    }
}
