//! Decides which clients may use plain HTTP, and for which paths. Pure.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue};
use kgents_codecs::ingress::{HEALTH_PATH, READY_PATH};
use kgents_types::{Failure, FailureKind};

/// The signed trust bundle, which a sidecar needs before it can verify TLS.
pub const TRUST_PATH: &str = "/v1/sidecar/trust";
/// The requests of standby replicas. Each is encrypted, also without TLS.
pub const STANDBY_PATH: &str = "/v1/sidecar/standby";

/// Marks a request that reached a standby in plain HTTP from another machine. The leader may have
/// newer settings, so it decides again. A caller that forges the header can only be refused.
const REMOTE: HeaderName = HeaderName::from_static("kgents-remote-plaintext");

/// A listener's rule for plain HTTP.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    /// Whether other machines must use TLS.
    pub requires_tls: bool,
    /// The address that the listener is bound to.
    pub listen: IpAddr,
}

impl Rule {
    /// Whether a client is on this machine. A listener on one address cannot be reached through
    /// loopback, so its local clients come from that address.
    pub fn is_local(self, from: IpAddr) -> bool {
        let from = from.to_canonical();
        from.is_loopback() || from == self.listen.to_canonical()
    }
}

/// Returns the failure of a request that lacks required TLS. The exempt paths take no token.
pub(crate) fn refusal(path: &str) -> Option<Failure> {
    if [HEALTH_PATH, READY_PATH, TRUST_PATH, STANDBY_PATH].contains(&path) {
        return None;
    }
    let message = "this mesh requires TLS, and refuses plain HTTP from other machines";
    let hint = "use https:// with the same port; replace any token that was sent in plain HTTP";
    Some(Failure::new(FailureKind::Denied, message).hint(hint))
}

pub(crate) fn mark_remote(headers: &mut HeaderMap) {
    headers.insert(REMOTE, HeaderValue::from_static("1"));
}

/// Removes the mark of [`mark_remote`], and returns whether there was one.
pub(crate) fn take_remote_mark(headers: &mut HeaderMap) -> bool {
    headers.remove(REMOTE).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_and_the_listeners_own_address_are_local() {
        for (listen, from, is_local) in [
            ("0.0.0.0", "127.0.0.1", true),
            ("::", "::ffff:127.0.0.1", true),
            ("::", "::1", true),
            ("0.0.0.0", "10.0.0.5", false),
            ("::", "::ffff:10.0.0.5", false),
            ("10.0.0.5", "10.0.0.5", true),
            ("10.0.0.5", "10.0.0.6", false),
        ] {
            let rule = Rule {
                requires_tls: true,
                listen: listen.parse().unwrap(),
            };
            let found = rule.is_local(from.parse().unwrap());
            assert_eq!(found, is_local, "from {from} to {listen}");
        }
    }
}
