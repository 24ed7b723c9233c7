//! Messages of the Model Context Protocol, carried to the mesh as they are.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, header};
use http_body_util::Full;
use hyper::body::Incoming;

use super::error::Error;
use super::mesh::Mesh;

pub use kgents_gateway::pass::MCP_PATH;

const ACCEPTED: HeaderValue = HeaderValue::from_static("application/json, text/event-stream");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

impl Mesh {
    /// Sends a message, or by GET opens the stream of what changes.
    ///
    /// # Errors
    /// When the mesh cannot be reached.
    pub async fn mcp(
        &self,
        method: Method,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Incoming>, Error> {
        headers.insert(header::ACCEPT, ACCEPTED);
        headers.insert(header::CONTENT_TYPE, JSON);
        if let Some(token) = &self.token
            && let Ok(value) = HeaderValue::try_from(format!("Bearer {token}"))
        {
            headers.insert(header::AUTHORIZATION, value);
        }
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{MCP_PATH}", self.run.listen));
        let mut request = request
            .body(Full::new(body))
            .map_err(|error| self.unreachable(error))?;
        request.headers_mut().extend(headers);
        let answered = self.http.request(request).await;
        answered.map_err(|error| self.unreachable(error))
    }
}
