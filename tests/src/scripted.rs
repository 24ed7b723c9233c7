//! A mock HTTP server on loopback whose responses come from a closure. Tests use it for peers
//! that deviate from a protocol.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};

/// A request that the server received.
#[derive(Clone, Debug, Default)]
pub struct Received {
    /// Its method.
    pub method: String,
    /// Its path and query.
    pub path: String,
    /// Its headers, by their names in lower case.
    pub headers: HashMap<String, String>,
    /// Its body.
    pub body: String,
}

impl Received {
    /// The body as JSON, or null if it is invalid.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// A header's value; empty if it is absent.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// The JSON-RPC response with this result.
    pub fn result(&self, result: &Value) -> Value {
        json!({"jsonrpc": "2.0", "id": self.json()["id"], "result": result})
    }
}

/// Writes one response, which ends when the connection closes.
pub struct Reply(TcpStream);

impl Reply {
    /// Writes the status line and headers.
    pub fn head(&mut self, status: u16, headers: &[(&str, &str)]) {
        let lines: String = headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect();
        self.write(&format!(
            "HTTP/1.1 {status} Status\r\nconnection: close\r\n{lines}\r\n"
        ));
    }

    /// Writes a complete JSON response.
    pub fn json(&mut self, body: &Value) {
        self.head(200, &[("content-type", "application/json")]);
        self.write(&body.to_string());
    }

    /// Writes part of the body.
    pub fn write(&mut self, text: &str) {
        // Ignore a disconnected peer; the test checks for that.
        let _ = self.0.write_all(text.as_bytes());
    }

    /// Blocks until the peer closes the connection.
    pub fn wait_for_close(&mut self) {
        let _ = self.0.read_to_end(&mut Vec::new());
    }
}

/// The server; it stops when dropped.
pub struct Scripted {
    /// `http://127.0.0.1:PORT`
    pub url: String,
    received: Arc<Mutex<Vec<Received>>>,
    is_stopped: Arc<AtomicBool>,
}

impl Scripted {
    /// Starts a server that calls `answer` on a new thread for each request.
    pub fn start(answer: impl Fn(&Received, &mut Reply) + Send + Sync + 'static) -> Self {
        Self::on(TcpListener::bind("127.0.0.1:0").unwrap(), answer)
    }

    /// Like [`Scripted::start`], on a listener that is already bound.
    pub fn on(
        listener: TcpListener,
        answer: impl Fn(&Received, &mut Reply) + Send + Sync + 'static,
    ) -> Self {
        let server = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            received: Arc::default(),
            is_stopped: Arc::default(),
        };
        let answer = Arc::new(answer);
        let is_stopped = Arc::clone(&server.is_stopped);
        let received = Arc::clone(&server.received);
        thread::spawn(move || {
            let running = |_: &TcpStream| !is_stopped.load(Ordering::SeqCst);
            for stream in listener.incoming().flatten().take_while(running) {
                let answer = Arc::clone(&answer);
                let received = Arc::clone(&received);
                thread::spawn(move || {
                    if let Some(request) = read(&stream) {
                        received.lock().unwrap().push(request.clone());
                        answer(&request, &mut Reply(stream));
                    }
                });
            }
        });
        server
    }

    /// The requests so far, in order.
    pub fn received(&self) -> Vec<Received> {
        self.received.lock().unwrap().clone()
    }
}

impl Drop for Scripted {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        // Wakes the accepting thread.
        let _ = TcpStream::connect(self.url.trim_start_matches("http://"));
    }
}

fn read(stream: &TcpStream) -> Option<Received> {
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines().map_while(Result::ok);
    let first = lines.next()?;
    let mut words = first.split(' ').map(str::to_owned);
    let mut request = Received {
        method: words.next()?,
        path: words.next()?,
        ..Received::default()
    };
    for line in lines.take_while(|line| !line.is_empty()) {
        let (name, value) = line.split_once(':')?;
        request
            .headers
            .insert(name.to_lowercase(), value.trim().to_owned());
    }
    let length = request.header("content-length").parse().unwrap_or(0);
    let mut body = Vec::new();
    reader.take(length).read_to_end(&mut body).ok()?;
    request.body = String::from_utf8_lossy(&body).into_owned();
    Some(request)
}
