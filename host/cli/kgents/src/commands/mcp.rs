//! `kgents mcp serve`: a stdio-to-HTTP proxy for MCP clients that spawn their servers. It
//! forwards messages to the running mesh with its token, or else as the local operator, and makes no
//! decisions itself.

mod startup;

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use kgents_cli_base::given_token::{GivenToken, TOKEN_VARIABLE};
use kgents_mcp::ask::META;
use kgents_mcp::legacy::SESSION;
use kgents_mcp::message::{self, Id, Message};
use kgents_mcp::reply::one_line;
use kgents_mcp::{Fault, Object, fault, header_params, modern, version};
use kgents_types::error_chain;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Stdout};
use tokio::sync::{Mutex, oneshot};

use super::Context;
use crate::cli::{McpCommand, McpServeArgs, ToolsMode};
use crate::client::{Body, ConnectError, Events, MCP_PATH};
use crate::exit::{Exit, Failure};
use crate::remote::Target;

/// The delay before reopening a notification stream that ended.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);

/// Runs a command of `kgents mcp`.
pub async fn run(command: McpCommand, context: &Context) -> Result<Exit, Failure> {
    let McpCommand::Serve(McpServeArgs { stdio, tools }) = command;
    let (query, flags): (&str, &[&str]) = match tools {
        Some(ToolsMode::Search) => ("?tools=search", &["--tools", "search"]),
        None => ("", &[]),
    };
    let path = format!("{MCP_PATH}{query}");
    let mesh = match context.mesh() {
        Err(error) if !stdio || !startup::is_mesh_down(&error) => return Err(error.into()),
        Ok(mesh) if !stdio => mesh,
        _ => return StdioProxy::new(context, path).serve().await,
    };
    let base = mesh.run().url_for_callers();
    let url = base.map(|base| format!("{base}{path}"));
    let place = url
        .clone()
        .unwrap_or_else(|| format!("{path} of its gateway"));
    let config = client_settings(flags, context)?;
    let bearer = if context.has_token() {
        "TOKEN"
    } else {
        "$(kgents token)"
    };
    let rights = if context.remote.is_none() {
        ", which get the operator's rights unless you set KGENTS_TOKEN"
    } else {
        ""
    };
    let result = json!({ "url": url, "config": config });
    context.output.show(&result, |style| {
        format!(
            "the mesh serves MCP at {}; authenticate with `Authorization: Bearer {bearer}`\n\
             configuration for stdio clients{rights}:\n{config:#}",
            style.bold(&place)
        )
    });
    Ok(Exit::Done)
}

/// The settings with which a client starts the proxy, as the same caller as this command.
fn client_settings(flags: &[&str], context: &Context) -> Result<Value, ConnectError> {
    let target = context.remote.as_ref().map(|remote| &remote.target);
    let mut args = target.map(Target::arguments).unwrap_or_default();
    args.extend(["mcp", "serve", "--stdio"].map(str::to_owned));
    args.extend(flags.iter().copied().map(str::to_owned));
    if target.is_none() {
        args.extend(["--data".to_owned(), context.data_dir.display().to_string()]);
    }
    let program = context.environment.program.clone();
    let command = program.unwrap_or_else(|| "kgents".into());
    // A client does not inherit this shell's variables, and would otherwise start without the token.
    let server = match target.and_then(Target::given_token) {
        Some(token @ GivenToken::Variable(_)) => {
            json!({ "command": command, "args": args, "env": { TOKEN_VARIABLE: token.read()? } })
        }
        _ => json!({ "command": command, "args": args }),
    };
    Ok(json!({ "mcpServers": { "kgents": server } }))
}

/// Proxies the messages of one client.
struct StdioProxy<'a> {
    context: &'a Context,
    /// The endpoint's path and query.
    path: String,
    /// The session ID, if the client uses a session-based MCP revision.
    session: RefCell<Option<HeaderValue>>,
    /// The client's `initialize` request, replayed if the mesh restarts.
    initialize_request: RefCell<Bytes>,
    /// Held while a lost session is replaced, so that concurrent requests share the new one.
    reinitializing: Mutex<()>,
    /// The ids of the requests that wait for the mesh to start.
    waiting: RefCell<HashSet<String>>,
    /// By tool name, the input schemas that mirror arguments into HTTP headers.
    tool_schemas: RefCell<HashMap<String, Object>>,
    out: Mutex<Stdout>,
}

impl<'a> StdioProxy<'a> {
    fn new(context: &'a Context, path: String) -> Self {
        Self {
            context,
            path,
            session: RefCell::default(),
            initialize_request: RefCell::default(),
            reinitializing: Mutex::default(),
            waiting: RefCell::default(),
            tool_schemas: RefCell::default(),
            out: Mutex::new(tokio::io::stdout()),
        }
    }

    /// Proxies messages until stdin closes, then finishes the requests in flight.
    async fn serve(&self) -> Result<Exit, Failure> {
        // Read bytes, so that invalid UTF-8 fails one message rather than the stream.
        let mut lines = BufReader::new(tokio::io::stdin()).split(b'\n');
        let mut in_flight: FuturesUnordered<LocalBoxFuture<'_, ()>> = FuturesUnordered::new();
        let mut subscriptions: FuturesUnordered<LocalBoxFuture<'_, ()>> = FuturesUnordered::new();
        let mut cancellations: HashMap<String, oneshot::Sender<()>> = HashMap::new();
        loop {
            let line = tokio::select! {
                line = lines.next_segment() => line,
                Some(()) = in_flight.next() => continue,
                Some(()) = subscriptions.next() => continue,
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
                    in_flight.push(Box::pin(self.forward(None, HeaderMap::new(), body)));
                }
                Err(invalid) => {
                    self.write_message(&message::response(invalid.id.as_ref(), &Err(invalid.fault)))
                        .await
                }
                Ok(Message::Request { id, method, .. }) if method == "initialize" => {
                    // Await the response: later messages need the session that it creates.
                    self.session.replace(None);
                    self.initialize_request.replace(body.clone());
                    self.forward(Some(id), HeaderMap::new(), body).await;
                }
                Ok(Message::Request { id, method, params }) => {
                    let (cancel, cancelled) = oneshot::channel();
                    cancellations.retain(|_, cancellations| !cancellations.is_closed());
                    cancellations.insert(id.as_str().to_owned(), cancel);
                    let headers = self.headers(&method, &params);
                    let forwarding = Box::pin(async move {
                        tokio::select! {
                            () = self.forward(Some(id), headers, body) => {}
                            _ = cancelled => {}
                        }
                    });
                    let all = if method == modern::LISTEN {
                        &subscriptions
                    } else {
                        &in_flight
                    };
                    all.push(forwarding);
                }
                Ok(Message::Notification { method, params }) => {
                    let id = params.get("requestId").map(|id| id.get());
                    let was_waiting = || id.is_some_and(|id| self.waiting.borrow_mut().remove(id));
                    if method == "notifications/cancelled"
                        && (was_waiting() || self.session.borrow().is_none())
                    {
                        // Without a session, a request is cancelled by closing its connection. One
                        // that waits for the mesh must not be sent later.
                        id.and_then(|id| cancellations.remove(id));
                        continue;
                    }
                    if method == "notifications/initialized" {
                        subscriptions.push(Box::pin(self.listen()));
                    }
                    in_flight.push(Box::pin(self.forward(None, HeaderMap::new(), body)));
                }
                Ok(Message::Response { .. }) => {
                    in_flight.push(Box::pin(self.forward(None, HeaderMap::new(), body)));
                }
            }
        }
        while in_flight.next().await.is_some() {}
        Ok(Exit::Done)
    }

    /// Whether the client initialized with the MCP revision that supports batches.
    fn has_batches(&self) -> bool {
        let initialize_request = Message::read(&self.initialize_request.borrow());
        let Ok(Message::Request { params, .. }) = initialize_request else {
            return false;
        };
        params.text("protocolVersion").as_deref() == Some(version::BATCHES)
    }

    /// Sends a message or a batch to the mesh, and writes the response to stdout.
    async fn forward(&self, id: Option<Id>, headers: HeaderMap, body: Bytes) {
        let is_request = id.is_some() || message::is_batch(&body);
        let session = self.session.borrow().clone();
        let mut response = self.post(&headers, &body).await;
        let status = response.as_ref().map(Response::status).ok();
        if let Some(lost) = session.filter(|_| status == Some(StatusCode::NOT_FOUND))
            && self.reinitialize(&lost).await
        {
            if let Some(notice) = state_lost(response, &body).await {
                let notice = message::response(id.as_ref(), &Ok(notice));
                return self.write_message(&notice).await;
            }
            response = self.post(&headers, &body).await;
        } else if status == Some(StatusCode::BAD_REQUEST)
            && let Some(headers) = self.refreshed_headers(&headers, &body).await
        {
            response = self.post(&headers, &body).await;
        }
        let relayed = match response {
            Ok(answer) => self.relay_response(answer, is_request).await,
            Err(error) => Err(error_chain(&error)),
        };
        if let (Err(why), true) = (relayed, is_request) {
            let fault = Fault::new(fault::INTERNAL, why);
            self.write_message(&message::response(id.as_ref(), &Err(fault)))
                .await;
        }
    }

    /// Sends a message in the current session, and waits for a mesh that is starting.
    async fn post(
        &self,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Result<Response<Body>, ConnectError> {
        let deadline = Instant::now() + startup::TIMEOUT;
        let mut is_announced = false;
        loop {
            let headers = self.with_session(headers.clone());
            let response = self.send(Method::POST, headers, body.clone()).await;
            let outcome = response.as_ref().map(Response::status);
            if !startup::should_retry(outcome, body) || Instant::now() >= deadline {
                return response;
            }
            if !std::mem::replace(&mut is_announced, true) {
                let why = outcome.map_or_else(|error| error_chain(error), |got| got.to_string());
                let seconds = startup::TIMEOUT.as_secs();
                let note = format!("waiting up to {seconds} s for the mesh to start: {why}");
                self.context.output.note(&note);
            }
            let id = match Message::read(body) {
                Ok(Message::Request { id, .. }) => Some(id.as_str().to_owned()),
                _ => None,
            };
            self.waiting.borrow_mut().extend(id.clone());
            tokio::time::sleep(startup::RETRY_DELAY).await;
            if let Some(id) = id {
                self.waiting.borrow_mut().remove(&id);
            }
        }
    }

    fn with_session(&self, mut headers: HeaderMap) -> HeaderMap {
        if let Some(session) = self.session.borrow().clone() {
            headers.insert(SESSION, session);
        }
        headers
    }

    async fn send(
        &self,
        method: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Body>, ConnectError> {
        // Reconnect each time: the mesh may have restarted, and tokens are short-lived.
        let answer = self
            .context
            .mesh()?
            .mcp(method, &self.path, headers, body)
            .await?;
        if let Some(session) = answer.headers().get(SESSION) {
            self.session.replace(Some(session.clone()));
        }
        Ok(answer)
    }

    /// Starts a new session after the mesh lost the session `lost`. Returns whether there is a new one.
    async fn reinitialize(&self, lost: &HeaderValue) -> bool {
        let _guard = self.reinitializing.lock().await;
        if self.session.borrow().as_ref() != Some(lost) {
            return true;
        }
        let initialize_request = self.initialize_request.borrow().clone();
        let response = self
            .send(Method::POST, HeaderMap::new(), initialize_request)
            .await;
        response.is_ok_and(|answer| answer.status().is_success())
    }

    /// Writes a response's messages to stdout. The response to a notification has none.
    async fn relay_response(&self, answer: Response<Body>, is_request: bool) -> Result<(), String> {
        let status = answer.status();
        let kind = answer.headers().get(header::CONTENT_TYPE);
        let is_stream = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"));
        let mut body = answer.into_body();
        if !is_stream {
            let body = body
                .collect()
                .await
                .map_err(|error| error_chain(&error))?
                .to_bytes();
            // A cancelled request has no response either.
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
            let frame = frame.map_err(|error| error_chain(&error))?;
            let completed = events.push(frame.data_ref().map_or(&[], |data| data));
            for event in completed.map_err(|error| error.to_string())? {
                self.write_message(&event).await;
            }
        }
        Ok(())
    }

    /// Relays server notifications to a session-based client, reconnecting indefinitely.
    async fn listen(&self) {
        loop {
            let headers = self.with_session(HeaderMap::new());
            if let Ok(answer) = self.send(Method::GET, headers, Bytes::new()).await
                && answer.status().is_success()
            {
                let _ = self.relay_response(answer, false).await;
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    /// Builds the HTTP headers for a request.
    fn headers(&self, method: &str, params: &Object) -> HeaderMap {
        let standard = header_params::of(method, params).into_iter();
        let standard = standard.map(|(name, value)| (name.to_owned(), value));
        let tool = params.text("name").filter(|_| method == "tools/call");
        let schemas = self.tool_schemas.borrow();
        let schema = tool.and_then(|name| schemas.get(&name));
        let arguments =
            schema.map(|schema| header_params::arguments(schema, &params.object("arguments")));
        let pair = |(name, value): (String, String)| {
            let name = HeaderName::try_from(name).ok()?;
            Some((name, HeaderValue::try_from(value).ok()?))
        };
        let all = standard.chain(arguments.into_iter().flatten());
        all.filter_map(pair).collect()
    }

    /// Caches which tool arguments must also be sent as HTTP headers. Stdio clients do not need to
    /// know about those headers.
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

    /// Refetches the tool schemas after a call was refused, and returns the call's headers if they
    /// have changed. A stdio client may never have listed the tools, or the schema may have changed.
    async fn refreshed_headers(&self, refused: &HeaderMap, call: &Bytes) -> Option<HeaderMap> {
        let Ok(Message::Request { id, method, params }) = Message::read(call) else {
            return None;
        };
        if method != "tools/call" || self.session.borrow().is_some() {
            return None;
        }
        let mut list_params = Object::default();
        list_params.set(META, &params.object(META));
        let headers = self.headers("tools/list", &list_params);
        let list = message::request(Some(&id), "tools/list", &list_params);
        let answer = self.post(&headers, &list).await.ok()?;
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
        // Ignore write errors: the client has closed the pipe.
        let _ = out.write_all(&line).await;
        let _ = out.flush().await;
    }
}

/// The result of a tool call whose server has lost the session's state. Repeating such a call in a new
/// session could run it outside the transaction or page that it builds on.
async fn state_lost(
    refusal: Result<Response<Body>, ConnectError>,
    request: &[u8],
) -> Option<Object> {
    let refusal = refusal.ok()?.into_body().collect().await.ok()?.to_bytes();
    let is_lost = matches!(
        Message::read(&refusal),
        Ok(Message::Response { outcome: Err(fault), .. }) if fault.code == fault::SESSION_LOST
    );
    let is_call = matches!(Message::read(request), Ok(Message::Request { method, .. }) if method == "tools/call");
    let text = "the call has not run, because the server has lost its state since your last call \
        (repeat the call, after any steps that it builds on)";
    let result = json!({ "content": [{ "type": "text", "text": text }], "isError": true });
    (is_lost && is_call).then(|| Object::of(&result))
}
