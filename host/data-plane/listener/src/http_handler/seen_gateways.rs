//! Remembers which gateways have called recently, for the status.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

/// How long a gateway stays listed after its last call.
const LISTED_MS: u64 = 10 * 60 * 1000;
/// More gateway pods than a status page can usefully show.
const GATEWAYS_MAX: usize = 64;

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
