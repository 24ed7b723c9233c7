//! `kgents mcp serve`: a stdio-to-HTTP proxy for MCP clients that spawn their servers. It
//! forwards messages to the running mesh as the local operator, and makes no decisions itself.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use kgents_mcp::ask::META;
use kgents_mcp::legacy::SESSION;
use kgents_mcp::message::{self, Id, Message};
use kgents_mcp::reply::one_line;
use kgents_mcp::{Fault, Object, fault, header_params, modern, version};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Stdout};
use tokio::sync::{Mutex, oneshot};

use super::Context;
use crate::cli::{McpCommand, McpServeArgs};
use crate::client::{Body, ConnectError, Events, MCP_PATH, chain};
use crate::exit::{Exit, Failure};

/// Before the stream of changes is opened again that ended.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);

/// Runs a command of `kgents mcp`.
pub async fn run(command: McpCommand, context: &Context) -> Result<Exit, Failure> {
    let McpCommand::Serve(McpServeArgs { stdio }) = command;
    let mesh = context.mesh()?;
    if stdio {
        return StdioProxy::new(context).serve().await;
    }
    let url = format!("{}{MCP_PATH}", mesh.run().listen);
    let program = context.environment.program.clone();
    let mut args = match &context.remote {
        Some(remote) => remote.target.arguments(),
        None => Vec::new(),
    };
    args.extend(["mcp", "serve", "--stdio"].map(str::to_owned));
    if context.remote.is_none() {
        args.extend(["--data".to_owned(), context.data_dir.display().to_string()]);
    }
    let config = json!({ "mcpServers": { "kgents": {
        "command": program.unwrap_or_else(|| "kgents".into()),
        "args": args,
    }}});
    let told = json!({ "url": url, "config": config });
    context.output.show(&told, |style| {
        format!(
            "the mesh serves MCP at {}; authenticate with `Authorization: Bearer $(kgents \
             token)`\nconfiguration for stdio clients:\n{config:#}",
            style.bold(&url)
        )
    });
    Ok(Exit::Done)
}

/// Carries the messages of one client.
struct StdioProxy<'a> {
    context: &'a Context,
    /// Of a client of an earlier revision.
    session: RefCell<Option<HeaderValue>>,
    /// What that client began with, to begin anew where the mesh was restarted.
    initialize_request: RefCell<Bytes>,
    /// Schemas of tools of which some arguments go beside the message over HTTP, by name.
    tool_schemas: RefCell<HashMap<String, Object>>,
    out: Mutex<Stdout>,
}

impl<'a> StdioProxy<'a> {
    fn new(context: &'a Context) -> Self {
        Self {
            context,
            session: RefCell::default(),
            initialize_request: RefCell::default(),
            tool_schemas: RefCell::default(),
            out: Mutex::new(tokio::io::stdout()),
        }
    }

    /// Until the client ends its stream; then what it still waits for is finished.
    async fn serve(&self) -> Result<Exit, Failure> {
        // Bytes: a line that is no text is a bad message, not the end of all.
        let mut lines = BufReader::new(tokio::io::stdin()).split(b'\n');
        let mut waiting: FuturesUnordered<LocalBoxFuture<'_, ()>> = FuturesUnordered::new();
        let mut listening: FuturesUnordered<LocalBoxFuture<'_, ()>> = FuturesUnordered::new();
        let mut running: HashMap<String, oneshot::Sender<()>> = HashMap::new();
        loop {
            let line = tokio::select! {
                line = lines.next_segment() => line,
                Some(()) = waiting.next() => continue,
                Some(()) = listening.next() => continue,
            };
            let line =
                line.map_err(|error| Failure::new(Exit::Failed, "STDIN", error.to_string()))?;
            let Some(line) = line else { break };
            if line.trim_ascii().is_empty() {
                continue;
            }
            let body = Bytes::from(line);
            match Message::read(&body) {
                Err(_) if message::is_batch(&body) && self.has_batches() => {
                    waiting.push(Box::pin(self.forward(None, HeaderMap::new(), body)));
                }
                Err(unread) => {
                    self.write_message(&message::response(unread.id.as_ref(), &Err(unread.fault)))
                        .await
                }
                Ok(Message::Request { id, method, .. }) if method == "initialize" => {
                    // What comes next belongs to the session that this one begins.
                    self.session.replace(None);
                    self.initialize_request.replace(body.clone());
                    self.forward(Some(id), HeaderMap::new(), body).await;
                }
                Ok(Message::Request { id, method, params }) => {
                    let (cancel, cancelled) = oneshot::channel();
                    running.retain(|_, running| !running.is_closed());
                    running.insert(id.as_str().to_owned(), cancel);
                    let headers = self.headers(&method, &params);
                    let carrying = Box::pin(async move {
                        tokio::select! {
                            () = self.forward(Some(id), headers, body) => {}
                            _ = cancelled => {}
                        }
                    });
                    let all = if method == modern::LISTEN {
                        &listening
                    } else {
                        &waiting
                    };
                    all.push(carrying);
                }
                Ok(Message::Notification { method, params }) => {
                    if method == "notifications/cancelled" && self.session.borrow().is_none() {
                        // Hanging up is how that is said over HTTP.
                        let id = params.get("requestId").map(|id| id.get());
                        id.and_then(|id| running.remove(id));
                        continue;
                    }
                    if method == "notifications/initialized" {
                        listening.push(Box::pin(self.listen()));
                    }
                    waiting.push(Box::pin(self.forward(None, HeaderMap::new(), body)));
                }
                Ok(Message::Response { .. }) => {
                    waiting.push(Box::pin(self.forward(None, HeaderMap::new(), body)));
                }
            }
        }
        while waiting.next().await.is_some() {}
        Ok(Exit::Done)
    }

    /// Whether the client began in the revision that has batches.
    fn has_batches(&self) -> bool {
        let initialize_request = Message::read(&self.initialize_request.borrow());
        let Ok(Message::Request { params, .. }) = initialize_request else {
            return false;
        };
        params.text("protocolVersion").as_deref() == Some(version::BATCHES)
    }

    /// Sends a message, or a batch, and says what comes back.
    async fn forward(&self, id: Option<Id>, headers: HeaderMap, body: Bytes) {
        let is_request = id.is_some() || message::is_batch(&body);
        let mut answered = self.send(Method::POST, headers.clone(), body.clone()).await;
        let status = answered.as_ref().map(Response::status).ok();
        let has_session = self.session.borrow().is_some();
        if has_session && status == Some(StatusCode::NOT_FOUND) && self.reinitialize().await {
            answered = self.send(Method::POST, headers, body).await;
        } else if status == Some(StatusCode::BAD_REQUEST)
            && let Some(headers) = self.refreshed_headers(&headers, &body).await
        {
            answered = self.send(Method::POST, headers, body).await;
        }
        let said = match answered {
            Ok(answer) => self.relay_response(answer, is_request).await,
            Err(error) => Err(chain(&error)),
        };
        if let (Err(why), true) = (said, is_request) {
            let fault = Fault::new(fault::INTERNAL, why);
            self.write_message(&message::response(id.as_ref(), &Err(fault)))
                .await;
        }
    }

    async fn send(
        &self,
        method: Method,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Body>, ConnectError> {
        if let Some(session) = self.session.borrow().clone() {
            headers.insert(SESSION, session);
        }
        // Found each time: it may be another process by now, and tokens are short-lived.
        let answer = self.context.mesh()?.mcp(method, headers, body).await?;
        if let Some(session) = answer.headers().get(SESSION) {
            self.session.replace(Some(session.clone()));
        }
        Ok(answer)
    }

    /// A session that the mesh does not know any more.
    async fn reinitialize(&self) -> bool {
        self.session.replace(None);
        let initialize_request = self.initialize_request.borrow().clone();
        let begun = self
            .send(Method::POST, HeaderMap::new(), initialize_request)
            .await;
        begun.is_ok_and(|answer| answer.status().is_success())
    }

    /// Says what is in an answer. An answer to no request has nothing to say.
    async fn relay_response(&self, answer: Response<Body>, is_request: bool) -> Result<(), String> {
        let status = answer.status();
        let kind = answer.headers().get(header::CONTENT_TYPE);
        let streams = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"));
        let mut body = answer.into_body();
        if !streams {
            let body = body
                .collect()
                .await
                .map_err(|error| chain(&error))?
                .to_bytes();
            // A request that was cancelled has no answer either.
            if !is_request || status == StatusCode::ACCEPTED {
                return Ok(());
            }
            return match Message::read(&body) {
                Ok(Message::Response { id: Some(_), .. }) => {
                    self.write_message(&body).await;
                    Ok(())
                }
                Ok(Message::Response {
                    outcome: Err(fault),
                    ..
                }) => Err(fault.message),
                _ => Err(format!("the mesh returned {status}")),
            };
        }
        let mut events = Events::default();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| chain(&error))?;
            for event in events.push(frame.data_ref().map_or(&[], |data| data))? {
                self.write_message(&event).await;
            }
        }
        Ok(())
    }

    /// Tells a client of an earlier revision what changes, for as long as it is there.
    async fn listen(&self) {
        loop {
            if let Ok(answer) = self.send(Method::GET, HeaderMap::new(), Bytes::new()).await
                && answer.status().is_success()
            {
                let _ = self.relay_response(answer, false).await;
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    /// The headers that a request has over HTTP.
    fn headers(&self, method: &str, params: &Object) -> HeaderMap {
        let own = header_params::of(method, params).into_iter();
        let own = own.map(|(name, value)| (name.to_owned(), value));
        let tool = params.text("name").filter(|_| method == "tools/call");
        let schemas = self.tool_schemas.borrow();
        let schema = tool.and_then(|name| schemas.get(&name));
        let arguments =
            schema.map(|schema| header_params::arguments(schema, &params.object("arguments")));
        let pair = |(name, value): (String, String)| {
            let name = HeaderName::try_from(name).ok()?;
            Some((name, HeaderValue::try_from(value).ok()?))
        };
        let all = own.chain(arguments.into_iter().flatten());
        all.filter_map(pair).collect()
    }

    /// Remembers which arguments tools want beside the message: clients over standard streams
    /// need not know of that.
    fn cache_tool_schemas(&self, message: &Bytes) {
        let is_marked =
            std::str::from_utf8(message).is_ok_and(|text| text.contains(header_params::MARK));
        if !is_marked {
            return;
        }
        let Ok(Message::Response {
            outcome: Ok(result),
            ..
        }) = Message::read(message)
        else {
            return;
        };
        let tools: Vec<Object> = result.read("tools").unwrap_or_default();
        let schemas = tools.iter().filter_map(|tool| {
            let name = tool.text("name")?;
            Some((name, tool.object("inputSchema")))
        });
        self.tool_schemas.borrow_mut().extend(schemas);
    }

    /// Other headers for a tool's call that was refused with these. Whoever calls over standard
    /// streams need not have listed the tools, or not since one wants other arguments there.
    async fn refreshed_headers(&self, refused: &HeaderMap, call: &Bytes) -> Option<HeaderMap> {
        let Ok(Message::Request { id, method, params }) = Message::read(call) else {
            return None;
        };
        if method != "tools/call" || self.session.borrow().is_some() {
            return None;
        }
        let mut asked = Object::default();
        asked.set(META, &params.object(META));
        let headers = self.headers("tools/list", &asked);
        let list = message::request(Some(&id), "tools/list", &asked);
        let answer = self.send(Method::POST, headers, list).await.ok()?;
        let tools = answer.into_body().collect().await.ok()?.to_bytes();
        self.cache_tool_schemas(&tools);
        let headers = self.headers(&method, &params);
        (headers != *refused).then_some(headers)
    }

    async fn write_message(&self, message: &Bytes) {
        self.cache_tool_schemas(message);
        let mut line = one_line(message).to_vec();
        line.push(b'\n');
        let mut out = self.out.lock().await;
        // A client that does not read any more has its own reasons.
        let _ = out.write_all(&line).await;
        let _ = out.flush().await;
    }
}
