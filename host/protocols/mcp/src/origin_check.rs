//! Checks `Origin` and `Host` to block cross-site requests and DNS rebinding against a local
//! mesh. Browsers always send both headers; other clients send no `Origin`. Source: MCP
//! 2026-07-28, "Security & Endpoint".

use std::net::IpAddr;

use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Uri, header};

/// The hosts and origins that may reach this server.
#[derive(Clone, Debug, Default)]
pub struct OriginCheck {
    /// Configured host names in lower case. Loopback names are always allowed.
    pub hosts: Vec<String>,
    /// Origins of pages that may call, such as `https://console.example`.
    pub origins: Vec<String>,
    /// Whether the server can be reached from this machine only.
    pub is_local: bool,
}

/// Why a request may not reach this server. The message is for the caller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OriginError {
    /// The request's host, cut to 128 characters, is not one of this server's.
    #[error(
        "`{0}` is not a known host name of this mesh; to allow it, set `public_url` in mesh.yaml"
    )]
    UnknownHost(String),
    /// The request comes from a page of another origin.
    #[error("cross-origin requests to this mesh are not allowed")]
    ForeignOrigin,
}

impl OriginError {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::UnknownHost(_) => "unknown-host",
            Self::ForeignOrigin => "foreign-origin",
        }
    }
}

impl OriginCheck {
    /// Checks a request's host and origin. `authority` is the host of an HTTP/2 request.
    ///
    /// # Errors
    /// When the host is unknown, or the origin is foreign.
    pub fn check(&self, headers: &HeaderMap, authority: Option<&str>) -> Result<(), OriginError> {
        let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        let host = text(header::HOST).or(authority).unwrap_or_default();
        let host_name = host.parse::<Authority>().ok();
        let host_name = host_name.as_ref().map(|host| normalize_host(host.host()));
        if !host_name.is_some_and(|name| self.is_allowed_host(&name)) {
            return Err(OriginError::UnknownHost(host.chars().take(128).collect()));
        }
        let Some(origin) = text(header::ORIGIN) else {
            return Ok(());
        };
        let name = origin.parse::<Uri>().ok();
        let name = name.as_ref().and_then(Uri::host).map(normalize_host);
        let is_known = self
            .origins
            .iter()
            .any(|known| known.eq_ignore_ascii_case(origin));
        if is_known || name.is_some_and(|name| self.is_trusted_name(&name)) {
            Ok(())
        } else {
            Err(OriginError::ForeignOrigin)
        }
    }

    /// Returns the request's `Origin` if it is one of the configured origins.
    #[must_use]
    pub fn page(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let origin = headers.get(header::ORIGIN)?;
        let text = origin.to_str().ok()?;
        let mut known = self.origins.iter();
        let is_known = known.any(|known| known.eq_ignore_ascii_case(text));
        is_known.then(|| origin.clone())
    }

    /// An IP address cannot be DNS-rebound. A server that is not local accepts any name, since it
    /// may sit behind a Service or proxy.
    fn is_allowed_host(&self, name: &str) -> bool {
        !self.is_local || self.is_trusted_name(name) || name.parse::<IpAddr>().is_ok()
    }

    fn is_trusted_name(&self, name: &str) -> bool {
        let is_loopback = name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        is_loopback || name == "localhost" || self.hosts.iter().any(|host| host == name)
    }
}

/// Adds the CORS headers that let `page` send the requested headers and read the response.
/// Source: Fetch Standard, "CORS protocol".
pub fn share(answer: &mut HeaderMap, page: HeaderValue, requested: Option<HeaderValue>) {
    answer.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, page);
    answer.append(header::VARY, HeaderValue::from_static("origin"));
    let exposed = HeaderValue::from_static("mcp-session-id, www-authenticate");
    answer.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
    if let Some(requested) = requested {
        answer.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, requested);
        let methods = HeaderValue::from_static("GET, POST, DELETE");
        answer.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    }
}

/// Lower-cases a host, and strips the brackets of an IPv6 address.
fn normalize_host(host: &str) -> String {
    host.trim_start_matches('[')
        .trim_end_matches(']')
        .to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(guard: &OriginCheck, host: &'static str, origin: Option<&'static str>) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, HeaderValue::from_static(host));
        if let Some(origin) = origin {
            headers.insert(header::ORIGIN, HeaderValue::from_static(origin));
        }
        guard.check(&headers, None).is_ok()
    }

    #[test]
    fn dns_rebinding_and_foreign_origins_are_rejected() {
        let guard = OriginCheck {
            hosts: vec!["mesh.example".to_owned()],
            origins: vec!["https://console.example".to_owned()],
            is_local: true,
        };
        for (host, origin) in [
            ("localhost:8420", None),
            ("127.0.0.1:8420", Some("http://localhost:3000")),
            ("[::1]:8420", None),
            ("Mesh.Example", Some("https://mesh.example")),
            ("10.1.2.3", None),
            ("localhost", Some("https://console.example")),
        ] {
            assert!(passes(&guard, host, origin), "{host} {origin:?}");
        }
        for (host, origin) in [
            ("evil.example.com", None),
            ("evil.example.com", Some("http://evil.example.com")),
            ("localhost", Some("http://evil.example.com")),
            ("localhost", Some("null")),
            ("localhost", Some("http://localhost.evil.example")),
            ("a b", None),
        ] {
            assert!(!passes(&guard, host, origin), "{host} {origin:?}");
        }
    }

    #[test]
    fn only_configured_origins_get_cors_access() {
        let guard = OriginCheck {
            origins: vec!["https://console.example".to_owned()],
            ..OriginCheck::default()
        };
        let page = |origin| {
            let origin = HeaderValue::from_static(origin);
            guard.page(&HeaderMap::from_iter([(header::ORIGIN, origin)]))
        };
        assert!(page("https://console.example").is_some());
        for other in [
            "http://localhost:3000",
            "https://console.example.evil",
            "null",
        ] {
            assert_eq!(page(other), None, "{other}");
        }
    }

    #[test]
    fn a_non_local_server_checks_origins_but_not_hosts() {
        let guard = OriginCheck::default();
        assert!(passes(&guard, "kgents.mesh.svc", None));
        assert!(!passes(
            &guard,
            "kgents.mesh.svc",
            Some("http://evil.example.com")
        ));
    }
}
