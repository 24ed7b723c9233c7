//! Checks `Origin` and `Host` to block cross-site requests and DNS rebinding against a local
//! mesh. Browsers always send both headers; other clients send no `Origin`. Source: MCP
//! 2026-07-28, "Security & Endpoint".

use std::net::IpAddr;

use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Uri, header};

/// Names under which callers may reach this server.
#[derive(Clone, Debug, Default)]
pub struct OriginCheck {
    /// Hosts, in lower case, that the operator says lead here, beside those of this
    /// machine.
    pub hosts: Vec<String>,
    /// Origins of pages that may call, such as `https://console.example`.
    pub origins: Vec<String>,
    /// Whether the server can be reached from this machine only.
    pub is_local: bool,
}

impl OriginCheck {
    /// Whether a request came by a name of ours and from no foreign page. `authority` is
    /// that of the request's target, where HTTP/2 has the host.
    ///
    /// # Errors
    /// What is wrong, as a sentence.
    pub fn check(&self, headers: &HeaderMap, authority: Option<&str>) -> Result<(), String> {
        let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        let host = text(header::HOST).or(authority).unwrap_or_default();
        let host_name = host.parse::<Authority>().ok();
        let host_name = host_name.as_ref().map(|host| plain(host.host()));
        if !host_name.is_some_and(|name| self.is_ours(&name)) {
            let host: String = host.chars().take(128).collect();
            return Err(format!(
                "`{host}` is not a known host name of this mesh; to allow it, set `public_url` \
                 in mesh.yaml"
            ));
        }
        let Some(origin) = text(header::ORIGIN) else {
            return Ok(());
        };
        let name = origin.parse::<Uri>().ok();
        let name = name.as_ref().and_then(Uri::host).map(plain);
        let is_known = self
            .origins
            .iter()
            .any(|known| known.eq_ignore_ascii_case(origin));
        if is_known || name.is_some_and(|name| self.is_home(&name)) {
            Ok(())
        } else {
            Err("cross-origin requests to this mesh are not allowed".to_owned())
        }
    }

    /// The page that calls, where the operator has named it.
    #[must_use]
    pub fn page(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let origin = headers.get(header::ORIGIN)?;
        let text = origin.to_str().ok()?;
        let mut known = self.origins.iter();
        let is_known = known.any(|known| known.eq_ignore_ascii_case(text));
        is_known.then(|| origin.clone())
    }

    /// An address is no name that somebody could have pointed here; where callers come from
    /// elsewhere, so may names that nobody told us of (a Service, a proxy).
    fn is_ours(&self, name: &str) -> bool {
        !self.is_local || self.is_home(name) || name.parse::<IpAddr>().is_ok()
    }

    fn is_home(&self, name: &str) -> bool {
        let is_loopback = name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        is_loopback || name == "localhost" || self.hosts.iter().any(|host| host == name)
    }
}

/// Has a browser let this page read an answer, and before that send the headers that it asks
/// for. Source: Fetch Standard, "CORS protocol".
pub fn share(answer: &mut HeaderMap, page: HeaderValue, asked: Option<HeaderValue>) {
    answer.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, page);
    answer.append(header::VARY, HeaderValue::from_static("origin"));
    let told = HeaderValue::from_static("mcp-session-id, www-authenticate");
    answer.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, told);
    if let Some(asked) = asked {
        answer.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, asked);
        let methods = HeaderValue::from_static("GET, POST, DELETE");
        answer.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    }
}

/// A host in lower case, an IPv6 address without its brackets.
fn plain(host: &str) -> String {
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
    fn a_page_whose_name_was_pointed_here_is_turned_away() {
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
    fn only_a_page_that_was_named_may_read_answers() {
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
    fn where_callers_come_from_elsewhere_names_are_not_known_but_pages_are() {
        let guard = OriginCheck::default();
        assert!(passes(&guard, "kgents.mesh.svc", None));
        assert!(!passes(
            &guard,
            "kgents.mesh.svc",
            Some("http://evil.example.com")
        ));
    }
}
