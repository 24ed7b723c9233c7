//! Forwards MCP messages to the mesh unchanged.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, header};
use reqwest::Body;

use crate::client::{Client, JSON};
use crate::error::Error;

pub use kgents_codecs::passthrough::MCP_PATH;

const ACCEPTED: HeaderValue = HeaderValue::from_static("application/json, text/event-stream");

impl Client {
    /// Posts a message, or with GET opens the notification stream. `path` is [`MCP_PATH`], with
    /// any query.
    ///
    /// # Errors
    /// When the mesh is unreachable.
    pub async fn mcp(
        &self,
        method: Method,
        path: &str,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Body>, Error> {
        headers.insert(header::ACCEPT, ACCEPTED);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
        let request = self.request(method, path)?.headers(headers).body(body);
        Ok(self.start(request).await?.into())
    }
}
