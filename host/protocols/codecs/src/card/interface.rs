//! An agent's endpoints and bindings: parsed from its card, and replaced by the mesh's in the
//! card that callers get.

use std::borrow::Cow;

use http::Uri;
use kgents_types::json::clip;
use kgents_types::{A2A_VERSION, A2A_VERSION_OLD, Binding, Dialect, Failure};
use serde::Serialize;

use crate::card::address::Address;
use crate::card::declared_interface::DeclaredInterface;
use crate::card::fields::{Fields, ONE_LINE, refused};
use crate::card::legacy;
use crate::card::{INTERFACES_MAX, NAME_CHARS_MAX};
use crate::head::Version;

/// The size limit of an interface's URL.
pub const URL_BYTES_MAX: usize = 2048;

/// The URL prefix of MCP servers that the mesh starts.
pub const STDIO_SCHEME: &str = "stdio://";

/// The hint for a card that does not say where its agent listens.
pub(crate) const NO_ENDPOINT: &str =
    "add the agent's endpoint to the card, or give it with `kgents agents add FILE --url URL`";

/// One way to reach an agent.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Interface {
    /// An absolute http or https URL without user or fragment, and for HTTP+JSON without a query.
    /// For gRPC only the scheme, host and port are used.
    pub url: String,
    /// Its binding.
    pub binding: Binding,
    /// The A2A version as the card declares it: 1.x or 0.3.
    pub version: String,
    /// The agent's tenant at that URL. It is part of the address, like a path.
    pub tenant: Option<String>,
}

impl Interface {
    /// Whether it speaks A2A 0.3.
    #[must_use]
    pub fn is_old(&self) -> bool {
        Version::of_name(&self.version) == Some(Version::Old)
    }

    /// Returns the encoding that this interface uses.
    #[must_use]
    pub fn dialect(&self) -> Dialect {
        match self.binding {
            Binding::Grpc => Dialect::Protobuf,
            Binding::Mcp => Dialect::Json,
            _ if !self.is_old() => Dialect::Json,
            Binding::JsonRpc => Dialect::Json03,
            Binding::HttpJson => Dialect::Rest03,
        }
    }
}

/// An interface as written to a card.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CardInterface<'a> {
    pub url: Cow<'a, str>,
    pub protocol_binding: &'static str,
    pub protocol_version: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub tenant: &'a str,
}

/// Lists the mesh's interfaces at `address`: every binding in both versions, but gRPC only in 1.0.
pub(crate) fn mesh_interfaces<'a>(
    address: &'a Address,
    bindings: &[Binding],
) -> Vec<CardInterface<'a>> {
    let interface = |version, binding: &Binding| {
        let (url, tenant) = match binding {
            Binding::Grpc if version != A2A_VERSION => return None,
            Binding::Grpc => {
                let (url, tenant) = address.grpc()?;
                (Cow::Owned(url), tenant)
            }
            _ => (Cow::Borrowed(address.trim_end_matches('/')), ""),
        };
        Some(CardInterface {
            url,
            protocol_binding: binding.name(),
            protocol_version: version,
            tenant,
        })
    };
    // 1.0 comes first, because a client that ignores versions takes the first matching binding.
    let versions = [A2A_VERSION, A2A_VERSION_OLD].into_iter();
    versions
        .flat_map(|version| {
            bindings
                .iter()
                .filter_map(move |binding| interface(version, binding))
        })
        .collect()
}

/// Returns the card's interfaces that the mesh supports; at least one.
pub(crate) fn interfaces(fields: &Fields<'_>) -> Result<Vec<Interface>, Failure> {
    const AT: &str = "supportedInterfaces";
    let elements = fields.array(AT, INTERFACES_MAX)?;
    let mut declared = Vec::new();
    for (index, raw) in elements.into_iter().enumerate() {
        let at = format!("{AT}[{index}]");
        let fields = Fields::read(&at, raw.get())?;
        fields.strict(&["url", "protocolBinding", "protocolVersion", "tenant"])?;
        declared.push(DeclaredInterface {
            binding: fields.required("protocolBinding", NAME_CHARS_MAX, ONE_LINE)?,
            version: fields.required("protocolVersion", NAME_CHARS_MAX, ONE_LINE)?,
            tenant: fields.text("tenant", NAME_CHARS_MAX, ONE_LINE)?,
            url: fields.required("url", usize::MAX, ONE_LINE)?,
            at,
        });
    }
    if declared.is_empty() {
        declared = legacy::interfaces(fields, INTERFACES_MAX)?;
    }
    if declared.is_empty() {
        let is_old = fields.get(AT).is_none() && fields.get("protocolVersion").is_some();
        let field = if is_old { "url" } else { AT };
        return Err(refused(&format!("`{field}`"), "is missing or empty").hint(NO_ENDPOINT));
    }
    usable(declared)
}

/// Keeps the supported interfaces in the agent's order, but moves those of A2A 0.3 to the end.
fn usable(declared: Vec<DeclaredInterface>) -> Result<Vec<Interface>, Failure> {
    let mut usable = Vec::new();
    let mut unusable = Vec::new();
    // A card of A2A 0.3 has its preferred interface at the top level.
    let mut top_level = None;
    for DeclaredInterface {
        at,
        binding,
        version,
        tenant,
        url,
    } in declared
    {
        let Some(binding) = Binding::of_name(&binding) else {
            let problem = format!("is {}", clip(&binding, 32));
            if at.is_empty() {
                top_level = Some(("`preferredTransport`", problem));
            } else {
                unusable.push(format!("{at} {problem}"));
            }
            continue;
        };
        let is_old = Version::of_name(&version) == Some(Version::Old);
        let is_supported = match binding {
            Binding::Mcp => true,
            Binding::Grpc => is_supported_version(&version) && !is_old,
            _ => is_supported_version(&version),
        };
        if !is_supported {
            let version = clip(&version, 16);
            if at.is_empty() {
                top_level = Some((
                    "`protocolVersion`",
                    format!("is {version} with {}", binding.name()),
                ))
            } else {
                unusable.push(format!("{at} has version {version}"));
            }
            continue;
        }
        if tenant.contains(['/', '\\']) || matches!(tenant.as_str(), "." | "..") {
            return Err(refused(
                &format!("`{at}.tenant`"),
                "cannot be used in a URL path",
            ));
        }
        let url = absolute(url, binding);
        let field = format!("`{}url`", if at.is_empty() { at } else { at + "." });
        match check_url(&url, binding) {
            Ok(()) => {}
            // Some gRPC target names are not HTTP URLs, such as `dns:///agent:50051`.
            Err(problem) if binding == Binding::Grpc => {
                unusable.push(format!("{field} {problem}"));
                continue;
            }
            Err(problem) => return Err(refused(&field, &problem.to_string())),
        }
        usable.push(Interface {
            url,
            binding,
            version,
            tenant: Some(tenant).filter(|tenant| !tenant.is_empty()),
        });
    }
    if usable.is_empty() {
        return Err(none_usable(top_level, &unusable));
    }
    usable.sort_by_key(Interface::is_old);
    Ok(usable)
}

/// Returns the failure for a card without a usable interface. For an A2A 0.3 card, `top_level` is
/// the offending field and its problem.
fn none_usable(top_level: Option<(&str, String)>, unusable: &[String]) -> Failure {
    let failure = match top_level {
        Some((field, problem)) => refused(
            field,
            &format!("{problem}, which the mesh does not support"),
        ),
        None => {
            let problem = format!("has no supported interface: {}", unusable.join(", "));
            refused("`supportedInterfaces`", &problem)
        }
    };
    failure.hint(
        "the mesh supports JSONRPC, HTTP+JSON and GRPC for A2A 1.x, and the first two for 0.2 \
         and 0.3",
    )
}

/// Whether the mesh supports a version. Any 1.x is accepted; an agent without 1.0 support returns
/// its own error.
fn is_supported_version(version: &str) -> bool {
    let is_current = version.strip_prefix("1.").is_some_and(|minor| {
        !minor.is_empty()
            && minor
                .bytes()
                .all(|byte| byte.is_ascii_digit() || byte == b'.')
    });
    is_current || Version::of_name(version) == Some(Version::Old)
}

/// Adds a scheme to a gRPC address, which most cards give as `host:port`. Port 443 implies TLS.
fn absolute(url: String, binding: Binding) -> String {
    if binding != Binding::Grpc || url.contains("://") {
        return url;
    }
    let scheme = if url.ends_with(":443") {
        "https"
    } else {
        "http"
    };
    format!("{scheme}://{url}")
}

/// A fault in the syntax of an upstream URL. The message follows the field's name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("is longer than {URL_BYTES_MAX} bytes")]
    TooLong,
    #[error("contains a character that is not allowed in a URL")]
    Character,
    #[error("has a fragment")]
    Fragment,
    #[error("is not a valid URL: `{0}`")]
    Syntax(String),
    #[error("must begin with http:// or https://")]
    Scheme,
    #[error("contains a user name; use `credentials` instead")]
    UserInfo,
    #[error("has no valid host: `{0}`")]
    Host(String),
    #[error("has a query string, so no path can be appended")]
    Query,
}

/// Checks the syntax of an upstream URL, rejecting forms on which parsers disagree. The egress
/// allowlist is checked later, when connecting.
pub(crate) fn check_url(url: &str, binding: Binding) -> Result<(), UrlError> {
    if url.len() > URL_BYTES_MAX {
        return Err(UrlError::TooLong);
    }
    if url
        .bytes()
        .any(|byte| !byte.is_ascii_graphic() || matches!(byte, b'\\' | b'"' | b'<' | b'>'))
    {
        return Err(UrlError::Character);
    }
    if url.contains('#') {
        return Err(UrlError::Fragment);
    }
    let stdio_name = url
        .strip_prefix(STDIO_SCHEME)
        .filter(|_| binding == Binding::Mcp);
    if stdio_name.is_some_and(kgents_types::is_label) {
        return Ok(());
    }
    let uri: Uri = url
        .parse()
        .map_err(|_| UrlError::Syntax(clip(url, 128).to_string()))?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err(UrlError::Scheme);
    }
    let authority = uri
        .authority()
        .map(http::uri::Authority::as_str)
        .unwrap_or_default();
    if authority.contains('@') {
        return Err(UrlError::UserInfo);
    }
    let host = uri.host().unwrap_or_default();
    let inner = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    let is_valid_host = match inner {
        Some(inner) => inner.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        }
    };
    let port = authority.strip_prefix(host).unwrap_or_default();
    let is_valid_port = port.is_empty()
        || port
            .strip_prefix(':')
            .is_some_and(|port| port.parse::<u16>().is_ok_and(|port| port > 0));
    if !is_valid_host || !is_valid_port {
        return Err(UrlError::Host(clip(authority, 128).to_string()));
    }
    if binding == Binding::HttpJson && uri.query().is_some() {
        return Err(UrlError::Query);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_of_grpc_becomes_a_url() {
        for (address, url) in [
            ("a:50051", "http://a:50051"),
            ("a:443", "https://a:443"),
            ("https://a", "https://a"),
        ] {
            assert_eq!(absolute(address.to_owned(), Binding::Grpc), url);
            assert_eq!(check_url(url, Binding::Grpc), Ok(()));
        }
        assert_eq!(absolute("a:80".to_owned(), Binding::JsonRpc), "a:80");
    }

    #[test]
    fn a_url_that_parsers_could_read_in_two_ways_is_refused() {
        let refused = [
            "",
            "agent.example",
            "ftp://a/",
            "file:///etc/passwd",
            "http://",
            "http:///x",
            "http://user@host/",
            "http://a:b@host/",
            "http://host\\@evil/",
            "http://host/#f",
            "http://ho st/",
            "http://host/\n",
            "http://host:0/",
            "http://host:/",
            "http://host:99999/",
            "http://[::1/",
            "http://[zz]/",
            "http://h%6fst/",
            "//host/",
        ];
        for url in refused {
            assert!(check_url(url, Binding::JsonRpc).is_err(), "{url}");
        }
        for url in [
            "http://127.0.0.1:9999",
            "https://agent.example/a2a/v1/",
            "http://[::1]:80/",
            "http://svc_a.ns.svc.cluster.local:8080/rpc?key=1",
        ] {
            assert_eq!(check_url(url, Binding::JsonRpc), Ok(()), "{url}");
        }
        assert!(check_url("http://host/?a=1", Binding::HttpJson).is_err());
        assert!(
            check_url(
                &format!("http://host/{}", "a".repeat(2048)),
                Binding::JsonRpc
            )
            .is_err()
        );
    }
}
