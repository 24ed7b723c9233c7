//! An HTTP/1.1 client on a raw socket, so that a test controls every byte and sees every chunk.
//! HTTP/2, for gRPC, uses hyper.

mod answer;
mod http2;
pub mod openapi;

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};

use answer::find;
pub use answer::{Answer, Refusal, Stream};
pub use http2::Shared;

/// The read and write timeout of a connection.
const IO_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends requests to one address, each on a new connection.
#[derive(Clone, Debug)]
pub struct Client {
    address: String,
    headers: Vec<(String, String)>,
}

/// A request builder.
#[derive(Clone, Debug)]
pub struct Request {
    address: String,
    method: String,
    path: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

/// A persistent connection, for many requests or a stream.
#[derive(Debug)]
pub struct Connection {
    reader: BufReader<TcpStream>,
}

/// Pairs of a lower-case name and a value.
type Headers = Vec<(String, String)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Framing {
    Length(usize),
    Chunks,
    UntilClose,
    Ended,
}

impl Client {
    /// A client for `http://host:port`, with an optional bearer token.
    pub fn new(url: &str, token: Option<&str>) -> Self {
        let address = url.trim_start_matches("http://").trim_end_matches('/');
        let bearer = token.map(|token| ("authorization".to_owned(), format!("Bearer {token}")));
        Self {
            address: address.to_owned(),
            headers: bearer.into_iter().collect(),
        }
    }

    /// Adds a header to every request.
    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Starts building a request.
    pub fn request(&self, method: &str, path: &str) -> Request {
        Request {
            address: self.address.clone(),
            method: method.to_owned(),
            path: path.to_owned(),
            headers: self.headers.clone(),
            body: Vec::new(),
        }
    }

    /// Gets a resource.
    pub fn get(&self, path: &str) -> Answer {
        self.request("GET", path).send()
    }

    /// Posts JSON.
    pub fn post(&self, path: &str, body: &Value) -> Answer {
        self.request("POST", path).json(body).send()
    }

    /// A JSON-RPC call of A2A 1.0.
    pub fn rpc(&self, path: &str, method: &str, params: &Value) -> Answer {
        self.rpc_request(path, method, params).send()
    }

    /// Builds a JSON-RPC call without sending it.
    pub fn rpc_request(&self, path: &str, method: &str, params: &Value) -> Request {
        let body = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
        self.request("POST", path)
            .header("a2a-version", "1.0")
            .json(&body)
    }

    /// Builds an MCP request of revision 2026-07-28 without sending it.
    pub fn mcp(&self, path: &str, method: &str, params: &Value) -> Request {
        let version = "2026-07-28";
        let mut params = params.clone();
        params["_meta"] = json!({
            "io.modelcontextprotocol/protocolVersion": version,
            "io.modelcontextprotocol/clientCapabilities": {},
        });
        let request = self
            .request("POST", path)
            .header("accept", "application/json, text/event-stream")
            .header("mcp-protocol-version", version)
            .header("mcp-method", method)
            .json(&json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params }));
        match params["name"].as_str() {
            Some(name) => request.header("mcp-name", name),
            None => request,
        }
    }

    /// A call of A2A's HTTP+JSON binding.
    pub fn rest(&self, method: &str, path: &str, body: Option<&Value>) -> Answer {
        let request = self.request(method, path).header("a2a-version", "1.0");
        match body {
            Some(body) => request.a2a_json(body).send(),
            None => request.send(),
        }
    }

    /// Sends `text` to the agent at `path` over JSON-RPC.
    pub fn say(&self, path: &str, text: &str) -> Answer {
        self.rpc(path, "SendMessage", &message(text))
    }
}

/// A SendMessageRequest of one text part.
pub fn message(text: &str) -> Value {
    json!({"message": {"messageId": "m-1", "role": "ROLE_USER", "parts": [{"text": text}]}})
}

impl Request {
    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Removes a header, ignoring case.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        self.headers
            .retain(|(other, _)| !other.eq_ignore_ascii_case(name));
        self
    }

    /// A JSON body.
    #[must_use]
    pub fn json(self, body: &Value) -> Self {
        self.header("content-type", "application/json")
            .body(body.to_string())
    }

    /// A JSON body of A2A's HTTP+JSON binding.
    #[must_use]
    pub fn a2a_json(self, body: &Value) -> Self {
        self.header("content-type", "application/a2a+json")
            .body(body.to_string())
    }

    /// Sets a raw body.
    #[must_use]
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// Sends the request on a new connection and reads the complete response.
    ///
    /// # Panics
    /// On a connection error or a timeout.
    #[track_caller]
    pub fn send(self) -> Answer {
        let line = format!("{} {}", self.method, self.path);
        match self.try_send() {
            Ok(answer) => answer,
            Err(error) => panic!("{line}: {error}"),
        }
    }

    /// Like `send`, but returns connection errors.
    ///
    /// # Panics
    /// If the response does not match the OpenAPI document. Benchmarks skip that check.
    #[track_caller]
    pub fn try_send(self) -> io::Result<Answer> {
        let answer = Connection::open(&self.address)?.send(&self)?;
        if cfg!(debug_assertions)
            && let Err(problem) = openapi::check(&self.method, &self.path, &answer)
        {
            let line = format!("{} {}", self.method, self.path);
            let body = answer.text();
            panic!("{line} does not match docs/openapi.json: {problem}\n{body}");
        }
        Ok(answer)
    }

    /// Sends it and returns once the response head has arrived.
    #[track_caller]
    pub fn open(self) -> Stream {
        let line = format!("{} {}", self.method, self.path);
        let opened = Connection::open(&self.address).and_then(|mut connection| {
            connection.write(&self)?;
            connection.stream()
        });
        match opened {
            Ok(stream) => stream,
            Err(error) => panic!("{line}: {error}"),
        }
    }

    /// Sends it without reading, so that the test can drop the connection.
    pub fn start(self) -> io::Result<Connection> {
        let mut connection = Connection::open(&self.address)?;
        connection.write(&self)?;
        Ok(connection)
    }

    fn bytes(&self) -> Vec<u8> {
        let mut head = format!("{} {} HTTP/1.1\r\n", self.method, self.path);
        if !self.headers.iter().any(|(name, _)| name == "host") {
            head.push_str(&format!("host: {}\r\n", self.address));
        }
        if self.method != "GET" || !self.body.is_empty() {
            head.push_str(&format!("content-length: {}\r\n", self.body.len()));
        }
        for (name, value) in &self.headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        head.push_str("\r\n");
        [head.as_bytes(), &self.body].concat()
    }
}

impl Connection {
    /// Connects to `host:port`.
    pub fn open(address: &str) -> io::Result<Self> {
        let socket = TcpStream::connect(address)?;
        socket.set_read_timeout(Some(IO_TIMEOUT))?;
        socket.set_write_timeout(Some(IO_TIMEOUT))?;
        socket.set_nodelay(true)?;
        let reader = BufReader::new(socket);
        Ok(Self { reader })
    }

    /// Sends a request and reads the complete response.
    ///
    /// # Errors
    /// On a connection error or a timeout.
    pub fn send(&mut self, request: &Request) -> io::Result<Answer> {
        // A peer that refuses a long body may answer before it has read it all.
        let written = self.write(request);
        let (status, headers, mut framing) = self.head().map_err(|e| written.err().unwrap_or(e))?;
        if request.method == "HEAD" {
            // A response to HEAD has a length but no body.
            framing = Framing::Ended;
        }
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk(&mut framing)? {
            body.extend(chunk);
        }
        Ok(Answer {
            status,
            headers,
            body,
        })
    }

    /// Sends raw bytes.
    pub fn write_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.reader.get_mut().write_all(bytes)
    }

    fn write(&mut self, request: &Request) -> io::Result<()> {
        self.write_raw(&request.bytes())
    }

    /// Reads the head of the next response.
    pub fn stream(mut self) -> io::Result<Stream> {
        let (status, headers, framing) = self.head()?;
        Ok(Stream {
            status,
            headers,
            connection: self,
            framing,
            text: String::new(),
        })
    }

    fn head(&mut self) -> io::Result<(u16, Headers, Framing)> {
        let line = self.line()?;
        let status = line.split(' ').nth(1).and_then(|code| code.parse().ok());
        let status: u16 =
            status.ok_or_else(|| invalid_data(&format!("no status line: `{line}`")))?;
        let mut headers = Vec::new();
        loop {
            let line = self.line()?;
            if line.is_empty() {
                break;
            }
            let (name, value) = line.split_once(':').ok_or_else(|| invalid_data(&line))?;
            headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        let framing = match (
            find(&headers, "transfer-encoding"),
            find(&headers, "content-length"),
        ) {
            (Some("chunked"), _) => Framing::Chunks,
            (_, Some(length)) => Framing::Length(length.parse().map_err(|_| invalid_data(length))?),
            (_, None) if status == 204 || status == 304 => Framing::Ended,
            (_, None) => Framing::UntilClose,
        };
        Ok((status, headers, framing))
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.reader.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(line.trim_end().to_owned())
    }

    /// The next chunk of a body, or `None` at its end.
    fn chunk(&mut self, framing: &mut Framing) -> io::Result<Option<Vec<u8>>> {
        let mut data = Vec::new();
        match *framing {
            Framing::Ended => return Ok(None),
            Framing::UntilClose => {
                self.reader.read_to_end(&mut data)?;
                *framing = Framing::Ended;
            }
            Framing::Length(length) => {
                data.resize(length, 0);
                self.reader.read_exact(&mut data)?;
                *framing = Framing::Ended;
            }
            Framing::Chunks => {
                let line = self.line()?;
                let size = usize::from_str_radix(&line, 16).map_err(|_| invalid_data(&line))?;
                data.resize(size, 0);
                self.reader.read_exact(&mut data)?;
                self.line()?;
                if size == 0 {
                    *framing = Framing::Ended;
                    return Ok(None);
                }
            }
        }
        Ok(Some(data))
    }
}

fn invalid_data(detail: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, detail.to_owned())
}
