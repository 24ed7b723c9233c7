//! Remembers which gateways have called recently, for the status.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use http::{HeaderMap, HeaderName, HeaderValue};
use kgents_codecs::{head, passthrough};

/// How long a gateway stays listed after its last call.
const LISTED_MS: u64 = 10 * 60 * 1000;
/// More gateway pods than a status page can usefully show.
const GATEWAYS_MAX: usize = 64;

/// The header in which a standby tells the leader which address a gateway has connected from.
const ADDRESS: HeaderName = HeaderName::from_static("kgents-gateway-address");

/// Adds the sender's address to a gateway's request that a standby forwards.
pub(crate) fn forward_address(headers: &mut HeaderMap, from: IpAddr) {
    if head::contains(headers, &passthrough::DIGEST)
        && let Ok(address) = HeaderValue::try_from(from.to_string())
    {
        headers.insert(ADDRESS, address);
    }
}

/// Returns the address of the gateway behind a request that arrived from `remote`, or `None` if no
/// gateway sent it. Only the status shows this address, so a gateway gains nothing by forging it.
pub(super) fn take_address(headers: &mut HeaderMap, remote: IpAddr) -> Option<IpAddr> {
    if !head::contains(headers, &passthrough::DIGEST) {
        return None;
    }
    let forwarded = headers.remove(ADDRESS);
    let forwarded = forwarded.and_then(|address| address.to_str().ok()?.parse().ok());
    Some(forwarded.unwrap_or(remote))
}

/// An authenticated gateway process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeenGateway {
    /// The name in its credential.
    pub name: String,
    /// The address that it connects from.
    pub ip: IpAddr,
    /// `sha256:HEX` of its component, if it reports one.
    pub digest: Option<String>,
}

/// The gateways of a listener, each with the time of its last call.
#[derive(Debug, Default)]
pub struct SeenGateways(Mutex<BTreeMap<SeenGateway, u64>>);

impl SeenGateways {
    /// Notes a call. A full table drops the gateway that has been silent longest.
    pub(super) fn note(&self, gateway: SeenGateway, now_ms: u64) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.insert(gateway, now_ms);
        if seen.len() > GATEWAYS_MAX
            && let Some((oldest, _)) = seen.iter().min_by_key(|(_, at_ms)| **at_ms)
        {
            let oldest = oldest.clone();
            seen.remove(&oldest);
        }
    }

    /// Lists the gateways that have called recently.
    pub fn list(&self, now_ms: u64) -> Vec<SeenGateway> {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.retain(|_, at_ms| now_ms.abs_diff(*at_ms) < LISTED_MS);
        seen.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_behind_a_standby_keeps_its_own_address() {
        let [gateway, standby] = [1, 2].map(|number| IpAddr::from([10, 0, 0, number]));
        let mut headers = HeaderMap::new();
        forward_address(&mut headers, gateway);
        assert!(headers.is_empty());
        assert_eq!(take_address(&mut headers, standby), None);

        headers.insert(passthrough::DIGEST, HeaderValue::from_static(""));
        assert_eq!(take_address(&mut headers, gateway), Some(gateway));
        forward_address(&mut headers, gateway);
        assert_eq!(take_address(&mut headers, standby), Some(gateway));
        assert!(!headers.contains_key(ADDRESS));
    }

    #[test]
    fn silent_gateways_are_dropped_oldest_first() {
        let gateway = |number: u8| SeenGateway {
            name: "spin".to_owned(),
            ip: IpAddr::from([10, 0, 0, number]),
            digest: None,
        };
        let seen = SeenGateways::default();
        (0..100).for_each(|number| seen.note(gateway(number), number.into()));
        assert_eq!(seen.list(100), (36..100).map(gateway).collect::<Vec<_>>());
        assert_eq!(seen.list(LISTED_MS + 98), [gateway(99)]);
    }
}
