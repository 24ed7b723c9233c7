//! The public address of the mesh, or of an agent behind it.

use std::fmt;
use std::ops::Deref;

use http::header::USER_AGENT;
use http::{HeaderMap, Uri};

use crate::head::VERSION_HEADER;

/// A base URL, and whether gRPC is served there too. Dereferences to the URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    url: String,
    grpc: Option<GrpcForm>,
}

/// How a card writes the gRPC address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GrpcForm {
    /// `host:port`, which gRPC libraries take.
    Target,
    /// `http://host:port`.
    Url,
}

impl Address {
    /// Creates an address that serves gRPC, in the form that the client accepts.
    ///
    /// ADK rejects a card unless every interface has an HTTP URL, and gRPC libraries accept only
    /// `host:port`. ADK sends what the A2A Python SDK sends: httpx's `User-Agent` and `A2A-Version`.
    #[must_use]
    pub fn for_client(url: String, headers: &HeaderMap) -> Self {
        let is_httpx = headers
            .get(USER_AGENT)
            .is_some_and(|name| name.as_bytes().starts_with(b"python-httpx"));
        let may_be_adk = is_httpx && headers.contains_key(VERSION_HEADER);
        let grpc = Some(if may_be_adk {
            GrpcForm::Url
        } else {
            GrpcForm::Target
        });
        Self { url, grpc }
    }

    /// Returns the address of an agent, given that this is the mesh's.
    #[must_use]
    pub fn of_agent(&self, name: &str) -> Self {
        let url = format!("{}/agents/{name}", self.url.trim_end_matches('/'));
        Self { url, ..*self }
    }

    /// Returns the gRPC address and the `tenant` that names the agent, which is empty for the
    /// mesh itself. Returns `None` if gRPC is not served, or if the mesh is below a path prefix,
    /// which gRPC cannot express.
    pub(crate) fn grpc(&self) -> Option<(String, &str)> {
        let form = self.grpc?;
        let uri: Uri = self.url.parse().ok()?;
        let default_port = if uri.scheme_str()? == "https" {
            443
        } else {
            80
        };
        let port = uri.port_u16().unwrap_or(default_port);
        let path = self
            .url
            .split_once("://")?
            .1
            .split_once('/')
            .map_or("", |(_, path)| path);
        let tenant = match path.trim_end_matches('/') {
            "" => "",
            path => path
                .strip_prefix("agents/")
                .filter(|name| !name.contains('/'))?,
        };
        let address = match form {
            GrpcForm::Target => format!("{}:{port}", uri.host()?),
            GrpcForm::Url => format!("{}://{}:{port}", uri.scheme_str()?, uri.host()?),
        };
        Some((address, tenant))
    }
}

impl Deref for Address {
    type Target = str;

    fn deref(&self) -> &str {
        &self.url
    }
}

impl fmt::Display for Address {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.url)
    }
}

/// Without gRPC.
impl From<String> for Address {
    fn from(url: String) -> Self {
        Self { url, grpc: None }
    }
}

/// Without gRPC.
impl From<&str> for Address {
    fn from(url: &str) -> Self {
        url.to_owned().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grpc_address_is_a_url_only_for_a_client_that_may_be_adk() {
        for (user_agent, has_version, expected) in [
            ("python-httpx/0.28.1", true, "http://mesh:80"),
            ("python-httpx/0.28.1", false, "mesh:80"),
            ("Go-http-client/1.1", true, "mesh:80"),
            ("node", true, "mesh:80"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(USER_AGENT, user_agent.parse().unwrap());
            if has_version {
                headers.insert(VERSION_HEADER, "1.0".parse().unwrap());
            }
            let agent = Address::for_client("http://mesh".to_owned(), &headers).of_agent("a");
            assert_eq!(agent.grpc().unwrap().0, expected, "{headers:?}");
        }
    }

    #[test]
    fn the_agent_path_becomes_the_grpc_tenant() {
        let of = |url: &str| Address::for_client(url.to_owned(), &HeaderMap::new());
        let grpc = |address: &Address| address.grpc().map(|(at, tenant)| format!("{at} {tenant}"));
        let mesh = of("http://mesh:8420/");
        assert_eq!(grpc(&mesh).as_deref(), Some("mesh:8420 "));
        assert_eq!(
            grpc(&mesh.of_agent("echo")).as_deref(),
            Some("mesh:8420 echo")
        );
        assert_eq!(
            mesh.of_agent("echo").to_string(),
            "http://mesh:8420/agents/echo"
        );
        assert_eq!(grpc(&of("https://mesh")).as_deref(), Some("mesh:443 "));
        assert_eq!(
            grpc(&of("http://[::1]").of_agent("a")).as_deref(),
            Some("[::1]:80 a")
        );
        for address in [of("http://host/mesh"), of("mesh"), "http://mesh".into()] {
            assert_eq!(grpc(&address), None, "{address}");
        }
    }
}
