//! The public address of the mesh, or of an agent behind it.

use std::fmt;
use std::ops::Deref;

use http::Uri;

/// A base URL, and whether gRPC is served there too. Dereferences to the URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    url: String,
    grpc: bool,
}

impl Address {
    /// Creates an address that also serves gRPC.
    #[must_use]
    pub fn with_grpc(url: String) -> Self {
        Self { url, grpc: true }
    }

    /// Returns the address of an agent, given that this is the mesh's.
    #[must_use]
    pub fn of_agent(&self, name: &str) -> Self {
        let url = format!("{}/agents/{name}", self.url.trim_end_matches('/'));
        Self { url, ..*self }
    }

    /// Returns the gRPC `host:port` and the `tenant` that names the agent, which is empty for the
    /// mesh itself. Returns `None` if gRPC is not served, or if the mesh is below a path prefix,
    /// which gRPC cannot express.
    pub(crate) fn grpc(&self) -> Option<(String, &str)> {
        let uri: Uri = self.url.parse().ok().filter(|_| self.grpc)?;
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
        Some((format!("{}:{port}", uri.host()?), tenant))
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
        Self { url, grpc: false }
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
    fn grpc_names_the_agent_where_http_has_a_path() {
        let of = |url: &str| Address::with_grpc(url.to_owned());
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
