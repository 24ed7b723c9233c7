//! MCP requests, which a gateway proxies to the nucleus without decoding. `Authorization` stays
//! the caller's, so the gateway sends its own token in another header. It also forwards the
//! host name that the caller used, which the nucleus validates.

use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue};
use kgents_types::is_label;

use crate::headers::{strip_hop, strip_ours};

/// Where the mesh speaks the protocol; below an agent's address that one server by itself.
pub const MCP_PATH: &str = "/mcp";
/// Where clients find out who gives tokens for a server, whose path follows.
/// Source: RFC 9728 §3.1.
pub const METADATA_PATH: &str = "/.well-known/oauth-protected-resource";
/// What the gateway shows of itself: as in `Authorization`.
pub const GATEWAY: HeaderName = HeaderName::from_static("kgents-gateway");
/// The `Host` that the caller sent, empty where that was none.
pub const CALLED: HeaderName = HeaderName::from_static("kgents-host");

/// Whom a client speaks with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server<'a> {
    /// The mesh, with all there is.
    Mesh,
    /// One server of tools, by the name that it has as an agent.
    Agent(&'a str),
}

/// The server that a path leads to, if any.
#[must_use]
pub fn server(path: &str) -> Option<Server<'_>> {
    let path = path.strip_suffix('/').unwrap_or(path);
    if path == MCP_PATH {
        return Some(Server::Mesh);
    }
    let agent = path.strip_prefix("/agents/")?.strip_suffix(MCP_PATH)?;
    is_label(agent).then_some(Server::Agent(agent))
}

/// The path of the server that a metadata document is about: the mesh's, where its own path
/// names none.
#[must_use]
pub fn described(path: &str) -> Option<&str> {
    match path.strip_prefix(METADATA_PATH)? {
        "" | "/" => Some(MCP_PATH),
        about => server(about).map(|_| about),
    }
}

/// Whether requests to a path pass.
#[must_use]
pub fn is_passed(path: &str) -> bool {
    server(path).is_some() || described(path).is_some()
}

/// The headers of a caller's request on its way to the nucleus. `authorization` is the
/// gateway's own, `host` what the caller calls it.
#[must_use]
pub fn toward_nucleus(
    caller: &HeaderMap,
    host: Option<&str>,
    authorization: &HeaderValue,
) -> HeaderMap {
    let mut headers = caller.clone();
    strip_hop(&mut headers);
    strip_ours(&mut headers);
    headers.remove(HOST);
    let host = host.and_then(|host| HeaderValue::from_str(host).ok());
    headers.insert(CALLED, host.unwrap_or(HeaderValue::from_static("")));
    headers.insert(GATEWAY, authorization.clone());
    headers
}

/// At the nucleus: the headers as the caller sent them.
pub fn arrived(headers: &mut HeaderMap) {
    headers.remove(GATEWAY);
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
        for (about, expected) in [
            ("", Some("/mcp")),
            ("/", Some("/mcp")),
            ("/mcp", Some("/mcp")),
            ("/agents/files/mcp", Some("/agents/files/mcp")),
            ("/v1/agents", None),
            ("x", None),
        ] {
            let path = format!("{METADATA_PATH}{about}");
            assert_eq!(described(&path), expected, "{path}");
            assert_eq!(is_passed(&path), expected.is_some(), "{path}");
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
        let own = HeaderValue::from_static("Bearer gateway");
        let mut headers = toward_nucleus(&caller, Some("mesh.example"), &own);
        assert_eq!(headers.get(GATEWAY), Some(&own));
        assert_eq!(headers.get(CALLED).unwrap(), "mesh.example");
        assert!(!headers.contains_key(HOST), "it is the nucleus's own there");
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
    fn who_names_no_host_has_not_called_the_nucleus_by_its_own() {
        let own = HeaderValue::from_static("Bearer gateway");
        let mut headers = toward_nucleus(&HeaderMap::new(), None, &own);
        headers.insert(HOST, HeaderValue::from_static("127.0.0.1:8420"));
        arrived(&mut headers);
        assert_eq!(headers.get(HOST).unwrap(), "");
    }
}
