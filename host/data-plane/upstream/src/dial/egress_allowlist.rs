//! The egress allowlist (SSRF protection): public addresses, plus the ranges that the operator
//! adds. It is checked after DNS resolution, which prevents DNS rebinding.

use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// One line of `upstreams.allow`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// This machine: 127.0.0.0/8 and ::1.
    Loopback,
    /// Private networks: RFC 1918, RFC 6598, RFC 4193.
    Private,
    /// A range.
    Net(IpNet),
}

/// A text that is not a [`Rule`].
#[derive(Debug, thiserror::Error)]
#[error("`{text}` is not loopback, private, or a range like 10.1.0.0/16")]
pub struct InvalidRule {
    text: String,
}

impl std::str::FromStr for Rule {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Self, InvalidRule> {
        match text {
            "loopback" => Ok(Self::Loopback),
            "private" => Ok(Self::Private),
            _ => text
                .parse::<IpNet>()
                .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
                .map(Self::Net)
                .map_err(|_| InvalidRule {
                    text: text.to_owned(),
                }),
        }
    }
}

/// The egress allowlist.
#[derive(Clone, Debug, Default)]
pub struct Allow {
    rules: Vec<Rule>,
    /// The mesh's own listeners, which are denied because a call to them would loop.
    listeners: Vec<SocketAddr>,
}

impl Allow {
    /// Public addresses and what these rules add.
    pub const fn new(rules: Vec<Rule>) -> Self {
        let listeners = Vec::new();
        Self { rules, listeners }
    }

    /// Denies the mesh's own `listeners`.
    #[must_use]
    pub fn except(mut self, listeners: Vec<SocketAddr>) -> Self {
        self.listeners = listeners;
        self
    }

    /// Whether a host and port are one of the mesh's own listeners, without resolving names.
    fn is_own(&self, host: &str, port: u16) -> bool {
        let address = host.parse::<IpAddr>().ok().map(canonical);
        self.listeners.iter().any(|own| {
            let bound = canonical(own.ip());
            let serves_localhost = bound.is_unspecified()
                || bound == Ipv4Addr::LOCALHOST
                || bound == Ipv6Addr::LOCALHOST;
            let same = match address {
                // A connection to an unspecified address goes to localhost.
                Some(address) if address.is_unspecified() => serves_localhost,
                Some(address) => {
                    address == bound || (bound.is_unspecified() && address.is_loopback())
                }
                None => serves_localhost && host.eq_ignore_ascii_case("localhost"),
            };
            same && own.port() == port
        })
    }

    /// Fails if an established connection leads to the mesh itself, which a host name can hide.
    /// Equal peer and local addresses mean the same machine.
    pub fn check_peer(&self, peer: SocketAddr, local: SocketAddr) -> Result<(), EgressError> {
        let is_same_machine = canonical(peer.ip()) == canonical(local.ip());
        let mut wildcards = self
            .listeners
            .iter()
            .filter(|own| own.ip().is_unspecified());
        let is_own = self.is_own(&peer.ip().to_string(), peer.port())
            || (is_same_machine && wildcards.any(|own| own.port() == peer.port()));
        if is_own {
            return Err(EgressError::Own(peer.to_string()));
        }
        Ok(())
    }

    /// Whether this address may be called.
    pub fn permits(&self, address: IpAddr) -> bool {
        let address = canonical(address);
        let ranges = self.rules.iter().any(|rule| match rule {
            Rule::Net(net) => net.contains(&address),
            Rule::Loopback => address.is_loopback(),
            Rule::Private => is_private(address),
        });
        ranges || is_public(address)
    }

    /// Checks a URL's scheme, and its host if that is an IP address. Names are checked when they
    /// are resolved.
    pub fn check_url(&self, url: &str) -> Result<(), EgressError> {
        let uri = url.parse::<http::Uri>().ok();
        let is_http = |uri: &http::Uri| matches!(uri.scheme_str(), Some("http" | "https"));
        let uri = uri.filter(is_http);
        let host = uri.as_ref().and_then(http::Uri::host);
        let host = host.ok_or_else(|| EgressError::Url(url.to_owned()))?;
        let literal = host.trim_start_matches('[').trim_end_matches(']');
        let port = uri.as_ref().map_or(0, port_of);
        if self.is_own(literal, port) {
            return Err(EgressError::Own(url.to_owned()));
        }
        match literal.parse::<IpAddr>() {
            Ok(address) if !self.permits(address) => Err(EgressError::Address(address)),
            _ => Ok(()),
        }
    }
}

pub(super) fn port_of(uri: &http::Uri) -> u16 {
    let default_port = if uri.scheme_str() == Some("https") {
        443
    } else {
        80
    };
    uri.port_u16().unwrap_or(default_port)
}

/// Why the mesh does not call a URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EgressError {
    /// Not a URL of HTTP with a host.
    #[error("`{0}` is not an http or https URL")]
    Url(String),
    /// One of the mesh's own listeners.
    #[error("`{0}` is this mesh itself")]
    Own(String),
    /// An address that no rule allows.
    #[error("`{0}` is not an allowed address")]
    Address(IpAddr),
}

impl EgressError {
    /// What to do about it.
    pub const fn hint(&self) -> &'static str {
        match self {
            Self::Url(_) => "use an http:// or https:// URL",
            Self::Own(_) => "use the agent's own URL, not its URL on the mesh",
            Self::Address(_) => "allow the range under `upstreams.allow` in mesh.yaml",
        }
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
fn canonical(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(v6) => v6.to_canonical(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            let [a, b, ..] = v4.octets();
            v4.is_private() || (a == 100 && (64..128).contains(&b))
        }
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

pub(super) fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            let [a, b, c, _] = v4.octets();
            !(is_private(address)
                || v4.is_loopback()
                || v4.is_link_local()
                || v4.is_broadcast()
                || v4.is_multicast()
                || v4.is_documentation()
                || a == 0
                || a >= 240
                || (a == 192 && b == 0 && c == 0)
                || (a == 198 && (b == 18 || b == 19)))
        }
        IpAddr::V6(v6) => {
            let [head, second, ..] = v6.segments();
            // Global unicast (2000::/3), except 6to4, Teredo and documentation ranges.
            (head & 0xe000) == 0x2000
                && head != 0x2002
                && !(head == 0x2001 && (second == 0 || second == 0x0db8))
                && v6 != Ipv6Addr::UNSPECIFIED
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permits(rules: &[&str], address: &str) -> bool {
        Allow::new(rules.iter().map(|r| r.parse().unwrap()).collect())
            .permits(address.parse().unwrap())
    }

    #[test]
    fn only_public_addresses_are_called_unless_the_operator_adds_more() {
        for address in ["8.8.8.8", "2606:4700::1111"] {
            assert!(permits(&[], address), "{address}");
        }
        for address in [
            "127.0.0.1",
            "::1",
            "10.0.0.1",
            "172.16.0.1",
            "192.168.1.1",
            "169.254.169.254",
            "100.64.0.1",
            "0.0.0.0",
            "255.255.255.255",
            "::",
            "fe80::1",
            "fd00::1",
            "::ffff:10.0.0.1",
            "::ffff:127.0.0.1",
            "2002:7f00:1::",
            "64:ff9b::7f00:1",
        ] {
            assert!(!permits(&[], address), "{address}");
        }
        assert!(permits(&["loopback"], "127.8.8.8") && !permits(&["loopback"], "10.0.0.1"));
        assert!(permits(&["private"], "10.0.0.1") && !permits(&["private"], "169.254.169.254"));
        assert!(permits(&["10.1.0.0/16"], "10.1.2.3") && !permits(&["10.1.0.0/16"], "10.2.0.1"));
    }

    #[test]
    fn an_invalid_rule_lists_the_valid_forms() {
        assert!(
            "lan"
                .parse::<Rule>()
                .unwrap_err()
                .to_string()
                .contains("loopback")
        );
        assert!("10.0.0.0/40".parse::<Rule>().is_err());
    }

    #[test]
    fn the_mesh_does_not_call_itself() {
        let allow =
            Allow::new(vec![Rule::Loopback]).except(vec!["127.0.0.1:8420".parse().unwrap()]);
        for url in [
            "http://127.0.0.1:8420/agents/loop",
            "http://localhost:8420/",
            "http://[::ffff:127.0.0.1]:8420/",
            "http://0.0.0.0:8420/",
        ] {
            assert!(
                matches!(allow.check_url(url), Err(EgressError::Own(_))),
                "{url}"
            );
        }
        assert!(allow.check_url("http://127.0.0.1:8421/").is_ok());
    }

    #[test]
    fn another_loopback_address_with_the_meshs_port_is_another_server() {
        for (own, host, is_own) in [
            ("127.0.0.1:84", "127.0.0.2", false),
            ("127.0.0.2:84", "127.0.0.1", false),
            ("127.0.0.2:84", "localhost", false),
            ("127.0.0.2:84", "127.0.0.2", true),
            ("0.0.0.0:84", "127.0.0.2", true),
            ("0.0.0.0:84", "localhost", true),
            ("[::]:84", "127.0.0.2", true),
            ("[::1]:84", "localhost", true),
            ("[::1]:84", "[::]", true),
        ] {
            let allow = Allow::new(vec![Rule::Loopback]).except(vec![own.parse().unwrap()]);
            let url = format!("http://{host}:84/");
            let expected = is_own.then(|| EgressError::Own(url.clone()));
            assert_eq!(allow.check_url(&url).err(), expected, "{own} {host}");
        }
    }

    #[test]
    fn own_listeners_are_detected_after_connecting() {
        for (own, peer, local, is_own) in [
            ("127.0.0.1:84", "127.0.0.1:84", "127.0.0.1:5000", true),
            ("127.0.0.1:84", "127.0.0.1:85", "127.0.0.1:5000", false),
            ("127.0.0.1:84", "10.0.0.1:84", "10.0.0.1:5000", false),
            ("10.0.0.1:84", "10.0.0.1:84", "10.0.0.1:5000", true),
            ("0.0.0.0:84", "10.0.0.1:84", "10.0.0.1:5000", true),
            ("0.0.0.0:84", "10.0.0.2:84", "10.0.0.1:5000", false),
            ("[::]:84", "[::ffff:10.0.0.1]:84", "10.0.0.1:5000", true),
        ] {
            let allow = Allow::default().except(vec![own.parse().unwrap()]);
            let checked = allow.check_peer(peer.parse().unwrap(), local.parse().unwrap());
            assert_eq!(checked.is_err(), is_own, "{own} {peer} {local}");
        }
    }

    #[test]
    fn ip_literals_in_urls_are_checked() {
        let allow = Allow::default();
        assert!(allow.check_url("http://[::1]:80/").is_err());
        assert!(allow.check_url("http://10.0.0.1/x").is_err());
        assert!(allow.check_url("http://agent.example/x").is_ok());
        assert!(allow.check_url("/x").is_err());
    }

    #[test]
    fn a_non_http_url_gets_a_scheme_hint() {
        let allow = Allow::default();
        for url in ["file:///etc/passwd", "ftp://8.8.8.8/", "http://", "x", ""] {
            let denied = allow.check_url(url).unwrap_err();
            assert_eq!(denied, EgressError::Url(url.to_owned()));
            assert!(denied.hint().contains("https"), "{url}");
        }
        let denied = allow.check_url("https://10.0.0.1/x").unwrap_err();
        assert!(denied.hint().contains("upstreams.allow"), "{denied}");
    }
}
