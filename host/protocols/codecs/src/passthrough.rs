//! MCP requests, which a gateway proxies to the nucleus without decoding. `Authorization` stays
//! the caller's, so the gateway sends its own token in another header. It also forwards the
//! host name that the caller used, which the nucleus validates.

use http::header::{HOST, ORIGIN};
use http::{HeaderMap, HeaderName, HeaderValue};
use kgents_types::is_label;

use crate::headers::{strip_hop, strip_reserved};

/// The mesh's MCP endpoint. Below an agent's path, it addresses only that server.
pub const MCP_PATH: &str = "/mcp";
/// The path prefix of OAuth protected resource metadata; the server's path follows it.
/// Source: RFC 9728 §3.1.
pub const METADATA_PATH: &str = "/.well-known/oauth-protected-resource";
/// The header with the gateway's token, in the syntax of `Authorization`.
pub const GATEWAY: HeaderName = HeaderName::from_static("kgents-gateway");
/// The header with the caller's original `Host`; empty if there was none.
pub const CALLED: HeaderName = HeaderName::from_static("kgents-host");

/// The header in which a gateway reports its component's digest: `sha256:HEX`, or empty.
pub const DIGEST: HeaderName = HeaderName::from_static("kgents-gateway-digest");
/// The web console's path.
pub const CONSOLE_PATH: &str = "/ui";
/// The path prefix of single sign-on and of OAuth redirects. These requests have no token.
pub const LOGIN_PREFIX: &str = "/login/";

/// The MCP server that a client addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server<'a> {
    /// The mesh, which aggregates all servers.
    Mesh,
    /// A single MCP server, by its agent name.
    Agent(&'a str),
}

/// Returns the server that a path addresses, if any.
#[must_use]
pub fn server(path: &str) -> Option<Server<'_>> {
    let path = path.strip_suffix('/').unwrap_or(path);
    if path == MCP_PATH {
        return Some(Server::Mesh);
    }
    let agent = path.strip_prefix("/agents/")?.strip_suffix(MCP_PATH)?;
    is_label(agent).then_some(Server::Agent(agent))
}

/// Returns the path of the server that a metadata path describes; the mesh's by default.
#[must_use]
pub fn described(path: &str) -> Option<&str> {
    match path.strip_prefix(METADATA_PATH)? {
        "" | "/" => Some(MCP_PATH),
        server_path => server(server_path).map(|_| server_path),
    }
}

/// Whether a gateway proxies requests to this path without decoding them.
#[must_use]
pub fn is_passed(path: &str) -> bool {
    server(path).is_some() || described(path).is_some()
}

/// Whether a path is the web console's, whose files a gateway fetches from the nucleus.
#[must_use]
pub fn is_console(path: &str) -> bool {
    let below = path.strip_prefix(CONSOLE_PATH);
    below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
}

/// Returns the caller's `Host` and `Origin` as headers for the nucleus, which checks them if the
/// caller is anonymous.
#[must_use]
pub fn origin_headers(caller: &HeaderMap, host: Option<&str>) -> HeaderMap {
    let host = host.and_then(|host| HeaderValue::from_str(host).ok());
    let origin = caller.get(ORIGIN).cloned();
    let headers = [(CALLED, host), (ORIGIN, origin)].into_iter();
    headers
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
}

/// Builds the headers for proxying a request to the nucleus. `authorization` is the gateway's
/// token, and `host` is the caller's `Host`.
#[must_use]
pub fn proxy_headers(
    caller: &HeaderMap,
    host: Option<&str>,
    authorization: &HeaderValue,
) -> HeaderMap {
    let mut headers = caller.clone();
    strip_hop(&mut headers);
    strip_reserved(&mut headers);
    headers.remove(HOST);
    let host = host.and_then(|host| HeaderValue::from_str(host).ok());
    headers.insert(CALLED, host.unwrap_or(HeaderValue::from_static("")));
    headers.insert(GATEWAY, authorization.clone());
    headers
}

/// Restores the caller's headers at the nucleus.
pub fn arrived(headers: &mut HeaderMap) {
    headers.remove(GATEWAY);
    headers.remove(DIGEST);
    let host = headers.remove(CALLED);
    headers.insert(HOST, host.unwrap_or(HeaderValue::from_static("")));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_lead_to_the_mesh_to_one_agent_or_elsewhere() {
        for (path, expected) in [
            ("/mcp", Some(Server::Mesh)),
            ("/mcp/", Some(Server::Mesh)),
            ("/agents/files/mcp", Some(Server::Agent("files"))),
            ("/agents/Files/mcp", None),
            ("/agents/a/b/mcp", None),
            ("/agents//mcp", None),
            ("/mcpx", None),
            ("/", None),
        ] {
            assert_eq!(server(path), expected, "{path}");
        }
        for (server_path, expected) in [
            ("", Some("/mcp")),
            ("/", Some("/mcp")),
            ("/mcp", Some("/mcp")),
            ("/agents/files/mcp", Some("/agents/files/mcp")),
            ("/v1/agents", None),
            ("x", None),
        ] {
            let path = format!("{METADATA_PATH}{server_path}");
            assert_eq!(described(&path), expected, "{path}");
            assert_eq!(is_passed(&path), expected.is_some(), "{path}");
        }
    }

    #[test]
    fn only_paths_below_ui_are_the_console() {
        for (path, expected) in [("/ui", true), ("/ui/app.js", true), ("/uix", false)] {
            assert_eq!(is_console(path), expected, "{path}");
        }
    }

    #[test]
    fn the_nucleus_sees_the_caller_s_headers_and_no_others() {
        let of = |pairs: &[(&'static str, &'static str)]| -> HeaderMap {
            pairs
                .iter()
                .map(|(n, v)| (HeaderName::from_static(n), HeaderValue::from_static(v)))
                .collect()
        };
        let caller = of(&[
            ("host", "mesh.example"),
            ("origin", "https://mesh.example"),
            ("authorization", "Bearer caller"),
            ("mcp-method", "tools/list"),
            ("connection", "keep-alive"),
            ("kgents-gateway", "Bearer forged"),
            ("kgents-host", "localhost"),
        ]);
        let gateway_token = HeaderValue::from_static("Bearer gateway");
        let mut headers = proxy_headers(&caller, Some("mesh.example"), &gateway_token);
        assert_eq!(headers.get(GATEWAY), Some(&gateway_token));
        assert_eq!(headers.get(CALLED).unwrap(), "mesh.example");
        assert!(
            !headers.contains_key(HOST),
            "the HTTP client sets the nucleus's host"
        );
        arrived(&mut headers);
        let expected = of(&[
            ("host", "mesh.example"),
            ("origin", "https://mesh.example"),
            ("authorization", "Bearer caller"),
            ("mcp-method", "tools/list"),
        ]);
        assert_eq!(headers, expected);
    }

    #[test]
    fn a_missing_host_is_not_replaced_by_that_of_the_nucleus() {
        let gateway_token = HeaderValue::from_static("Bearer gateway");
        let mut headers = proxy_headers(&HeaderMap::new(), None, &gateway_token);
        headers.insert(HOST, HeaderValue::from_static("127.0.0.1:8420"));
        arrived(&mut headers);
        assert_eq!(headers.get(HOST).unwrap(), "");
    }
}
