//! The connection to a mesh, and its REST endpoints.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode, header};
use kgents_codecs::passthrough;
use kgents_codecs::query::encode_into;
use kgents_http_client::Roots;
use kgents_types::{AdminRoute, TypedOperation};
use reqwest::{RequestBuilder, Response, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{Error, Refusal};
use crate::headers::Head;
use crate::message::A2A_VERSION;

/// Short, because the mesh is on this machine or in this cluster.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The default timeout of requests that call no agent.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const JSON: &str = "application/json";

/// A client of one listener of a mesh. Clones share their connections.
#[derive(Clone)]
pub struct Client {
    /// Without a trailing slash.
    url: String,
    token: Option<String>,
    timeout: Duration,
    gateway_token: Option<String>,
    data_class: Option<String>,
    calls_tool: bool,
    baggage: Option<String>,
    http: reqwest::Client,
}

impl Client {
    /// A client without a token for the listener at `url`. Does not connect.
    ///
    /// # Errors
    /// When the URL is `https` and the system has no root certificates.
    pub fn new(url: &str) -> Result<Self, Error> {
        let roots = if url.starts_with("https:") {
            Roots::System
        } else {
            Roots::Empty
        };
        let tls = kgents_http_client::client_config(roots);
        Self::with_tls(url, tls.map_err(|error| Error::unreachable(url, error))?)
    }

    /// Like [`Self::new`], with the caller's own TLS configuration.
    ///
    /// # Errors
    /// When the HTTP client cannot be set up.
    pub fn with_tls(url: &str, tls: rustls::ClientConfig) -> Result<Self, Error> {
        let http = kgents_http_client::builder_with(tls)
            .no_proxy()
            .connect_timeout(CONNECT_TIMEOUT)
            .build()
            .map_err(|error| Error::unreachable(url, error))?;
        Ok(Self {
            url: url.trim_end_matches('/').to_owned(),
            timeout: REQUEST_TIMEOUT,
            token: None,
            gateway_token: None,
            data_class: None,
            calls_tool: false,
            baggage: None,
            http,
        })
    }

    /// Marks every message as a call of a tool, which the mesh refuses to pass to an A2A agent.
    #[must_use]
    pub fn calling_tool(self) -> Self {
        Self {
            calls_tool: true,
            ..self
        }
    }

    /// Declares the data class of every request.
    #[must_use]
    pub fn with_data_class(self, class: Option<&str>) -> Self {
        Self {
            data_class: class.map(str::to_owned),
            ..self
        }
    }

    /// Sets the `baggage` header of every request. An agent passes on that of the call it serves.
    #[must_use]
    pub fn with_baggage(self, baggage: Option<String>) -> Self {
        Self { baggage, ..self }
    }

    /// Sets or clears the bearer token.
    #[must_use]
    pub fn with_token(self, token: Option<String>) -> Self {
        Self { token, ..self }
    }

    /// Sets the timeout for a complete response.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Makes the client act as its own gateway, for a mesh that serves only gateways.
    #[must_use]
    pub fn with_gateway_token(self, gateway_token: Option<String>) -> Self {
        Self {
            gateway_token,
            ..self
        }
    }

    /// Calls an admin operation. `id` is the parameter of its path, if that has one.
    pub async fn call<O: TypedOperation>(
        &self,
        id: &str,
        request: &O::Request,
    ) -> Result<O::Response, Error> {
        self.call_route(O::ROUTE, id, request).await
    }

    /// Calls an admin operation with types of the caller's choice. With `Value`, the response keeps
    /// the fields that only a later release knows.
    pub async fn call_route<T: DeserializeOwned>(
        &self,
        route: AdminRoute,
        id: &str,
        request: &impl Serialize,
    ) -> Result<T, Error> {
        let (path, body) =
            encode(&route, id, request).map_err(|e| Error::unreachable(&self.url, e))?;
        let method = route.method.parse::<Method>();
        let method = method.map_err(|error| Error::unreachable(&self.url, error))?;
        self.rest(method, &path, body).await
    }

    /// Gets a resource.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.rest(Method::GET, path, Vec::new()).await
    }

    /// Posts a JSON body.
    pub async fn post<T: DeserializeOwned>(&self, path: &str, body: Vec<u8>) -> Result<T, Error> {
        self.rest(Method::POST, path, body).await
    }

    /// Deletes a resource.
    pub async fn delete(&self, path: &str) -> Result<Value, Error> {
        self.rest(Method::DELETE, path, Vec::new()).await
    }

    /// Gets the status and body of a page. An error status is returned like any other.
    ///
    /// # Errors
    /// When the mesh is unreachable or times out.
    pub async fn probe(&self, path: &str) -> Result<(StatusCode, Bytes), Error> {
        let request = self.json_request(Method::GET, path, Vec::new(), JSON)?;
        let (status, _, body) = self.fetch(request).await?;
        Ok((status, body))
    }

    /// Gets a page as text, such as `/metrics` of the admin listener.
    ///
    /// # Errors
    /// When the mesh is unreachable, times out or returns an error status.
    pub async fn text(&self, path: &str) -> Result<String, Error> {
        let (status, _, body) = self.fetch(self.request(Method::GET, path)?).await?;
        if !status.is_success() {
            let refusal = Refusal::read(status, &body).unwrap_or_else(|| Refusal::bare(status));
            return Err(Error::Refused(refusal));
        }
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    async fn rest<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<T, Error> {
        let request = self.json_request(method, path, body, JSON)?;
        let (status, head, body) = self.fetch(request).await?;
        if !status.is_success() {
            let mut refusal = Refusal::read(status, &body).unwrap_or_else(|| Refusal::bare(status));
            // A provider's own error has the event only in its headers.
            refusal.origin.event = head.event.or(refusal.origin.event.take());
            return Err(Error::Refused(refusal));
        }
        // DELETE may succeed without a body.
        let body: &[u8] = if body.is_empty() { b"null" } else { &body };
        serde_json::from_slice(body).map_err(Error::malformed)
    }

    /// Sends a request and reads its whole response within the timeout.
    async fn fetch(&self, request: RequestBuilder) -> Result<(StatusCode, Head, Bytes), Error> {
        let failed = |error: reqwest::Error| {
            if error.is_timeout() && !error.is_connect() {
                Error::Timeout {
                    url: self.url.clone(),
                    seconds: self.timeout.as_secs(),
                }
            } else {
                self.unreachable(error)
            }
        };
        let response = request.timeout(self.timeout).send().await;
        let response = response.map_err(failed)?;
        let head = Head::read(response.headers());
        Ok((
            response.status(),
            head,
            response.bytes().await.map_err(failed)?,
        ))
    }

    /// Sends a request without a timeout, and returns when the response headers arrive.
    pub(crate) async fn start(&self, request: RequestBuilder) -> Result<Response, Error> {
        request.send().await.map_err(|e| self.unreachable(e))
    }

    pub(crate) fn json_request(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        accept: &str,
    ) -> Result<RequestBuilder, Error> {
        let request = self
            .request(method, path)?
            .header(header::ACCEPT, accept)
            .header("A2A-Version", A2A_VERSION);
        Ok(if body.is_empty() {
            request
        } else {
            request.header(header::CONTENT_TYPE, JSON).body(body)
        })
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> Result<RequestBuilder, Error> {
        let url = Url::parse(&format!("{}{path}", self.url));
        let url = url.map_err(|error| Error::unreachable(&self.url, error))?;
        // Parsing resolves `..`, so a name in the path could address another resource.
        let written = path.split_once('?').map_or(path, |(path, _)| path);
        if !url.path().ends_with(written) {
            let cause = format!("invalid request path `{path}`");
            return Err(Error::unreachable(&self.url, cause));
        }
        let host = url.authority().to_owned();
        let mut request = self.http.request(method, url);
        if let Some(token) = &self.gateway_token {
            request = request
                .header(passthrough::GATEWAY, format!("Bearer {token}"))
                .header(passthrough::CALLED, host);
        }
        if let Some(class) = &self.data_class {
            request = request.header(kgents_types::DATA_CLASS_HEADER, class);
        }
        if self.calls_tool {
            request = request.header(kgents_types::TOOL_CALL_HEADER, "true");
        }
        if let Some(baggage) = &self.baggage {
            request = request.header("baggage", baggage);
        }
        Ok(match &self.token {
            Some(token) => request.bearer_auth(token),
            None => request,
        })
    }

    pub(crate) fn unreachable(&self, error: reqwest::Error) -> Error {
        if error.is_connect() || error.is_builder() {
            return Error::unreachable(&self.url, error.without_url());
        }
        Error::Disconnected {
            url: self.url.clone(),
            source: error.without_url().into(),
        }
    }
}

/// Returns the path and body of a request. It is the body of a POST, and otherwise the query.
fn encode(
    route: &AdminRoute,
    id: &str,
    request: &impl Serialize,
) -> serde_json::Result<(String, Vec<u8>)> {
    let path = match route.split_path() {
        Some((before, after)) => format!("{before}{id}{after}"),
        None => route.path.to_owned(),
    };
    if route.method == "POST" {
        return Ok((path, serde_json::to_vec(request)?));
    }
    let fields = serde_json::to_value(request)?;
    let mut path = path;
    let given = fields.as_object().into_iter().flatten();
    for (index, (name, value)) in given.filter(|(_, value)| !value.is_null()).enumerate() {
        path.push_str(&format!("{}{name}=", if index == 0 { '?' } else { '&' }));
        match value {
            Value::String(text) => encode_into(&mut path, text),
            other => encode_into(&mut path, &other.to_string()),
        }
    }
    Ok((path, Vec::new()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc::{Receiver, channel};

    /// A client of a server that sends one response, and the request head that it read.
    fn serve(response: &'static str) -> (Client, Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::new(&format!("http://{}/", listener.local_addr().unwrap()));
        let (sender, request) = channel();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let _ = sender.send(head.join("\n"));
            stream.write_all(response.as_bytes()).unwrap();
        });
        (client.unwrap(), request)
    }

    #[tokio::test]
    async fn the_token_is_sent_and_an_empty_body_is_null() {
        let (client, request) = serve("HTTP/1.1 204 No Content\r\n\r\n");
        let client = client.with_token(Some("t".to_owned()));
        assert_eq!(client.delete("/v1/a?b=c").await.unwrap(), Value::Null);
        let request = request.try_recv().unwrap();
        assert!(request.starts_with("DELETE /v1/a?b=c "), "{request}");
        assert!(request.contains("authorization: Bearer t"), "{request}");
    }

    #[test]
    fn a_request_is_the_query_of_a_get_and_the_body_of_a_post() {
        use kgents_types::AdminOperation::{ReadTrailFile, RevokeKey, StopRequest};
        let fields = serde_json::json!({ "cluster": "a&b c", "none": null, "offset": 7 });
        let (path, body) = encode(&ReadTrailFile.route(), "vkey", &fields).unwrap();
        assert_eq!(path, "/v1/audit/files/vkey?cluster=a%26b%20c&offset=7");
        assert!(body.is_empty());
        let (path, body) = encode(&StopRequest.route(), "e", &fields).unwrap();
        assert_eq!(path, "/v1/requests/e/stop");
        assert_eq!(body, fields.to_string().into_bytes());
        assert_eq!(
            encode(&RevokeKey.route(), "k", &()).unwrap().0,
            "/v1/keys/k"
        );
    }

    #[tokio::test]
    async fn a_redirect_is_not_followed() {
        let (client, _) = serve("HTTP/1.1 302 Found\r\nlocation: /b\r\ncontent-length: 0\r\n\r\n");
        let error = client.get::<Value>("/a").await.unwrap_err();
        assert!(matches!(error, Error::Refused(Refusal { status: 302, .. })));
    }

    #[test]
    fn a_path_that_resolves_to_another_resource_is_refused() {
        let client = Client::new("http://mesh.example/base").unwrap();
        assert!(client.request(Method::GET, "/v1/agents/a?x=..").is_ok());
        for path in ["/v1/agents/..", "/v1/agents/../b", "/v1/agents/%2e%2e/b"] {
            assert!(client.request(Method::GET, path).is_err(), "{path}");
        }
    }
}
