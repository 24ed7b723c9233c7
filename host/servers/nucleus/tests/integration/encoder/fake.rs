//! A scriptable embeddings endpoint on a real socket.

use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

/// How the endpoint responds.
#[derive(Clone, Copy, Debug)]
pub enum Behavior {
    /// Vectors with this many dimensions.
    Vectors(usize),
    /// Like `Vectors`, but 400 if a text contains this string.
    Refuses(&'static str, usize),
    /// Like `Vectors`, but 413 for a batch above this size.
    Takes(usize, usize),
    /// Never responds.
    Silent,
    /// Only this status, with a `location` header.
    Status(u16),
    /// 200 with this body.
    Says(&'static str),
    /// One vector too few.
    Short,
    /// A body above the size limit.
    Huge,
    /// The first half of a valid response.
    Cut,
}

/// The endpoint. Dropping it closes all its connections.
pub struct Fake {
    pub address: SocketAddr,
    shared: Arc<Shared>,
    accepting: Option<JoinHandle<()>>,
}

struct Shared {
    behavior: Mutex<Behavior>,
    /// Head and JSON of each request.
    seen: Mutex<Vec<(String, Value)>>,
    open: Mutex<Vec<TcpStream>>,
    is_stopped: AtomicBool,
}

impl Fake {
    pub fn start(behavior: Behavior) -> Self {
        Self::at("127.0.0.1:0".parse().unwrap(), behavior)
    }

    /// Starts at the address of an earlier endpoint.
    pub fn at(address: SocketAddr, behavior: Behavior) -> Self {
        let listener = TcpListener::bind(address).unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared {
            behavior: Mutex::new(behavior),
            seen: Mutex::default(),
            open: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        });
        let serving = Arc::clone(&shared);
        let accepting = std::thread::spawn(move || {
            for stream in listener.incoming() {
                if serving.is_stopped.load(Ordering::SeqCst) {
                    return;
                }
                let stream = stream.unwrap();
                serving
                    .open
                    .lock()
                    .unwrap()
                    .push(stream.try_clone().unwrap());
                let serving = Arc::clone(&serving);
                std::thread::spawn(move || serve(&stream, &serving));
            }
        });
        Self {
            address,
            shared,
            accepting: Some(accepting),
        }
    }

    pub fn url(&self) -> String {
        format!("http://{}/v1/", self.address)
    }

    pub fn behavior(&self, behavior: Behavior) {
        *self.shared.behavior.lock().unwrap() = behavior;
    }

    /// Head and JSON of each request so far.
    pub fn seen(&self) -> Vec<(String, Value)> {
        self.shared.seen.lock().unwrap().clone()
    }

    /// All texts received so far.
    pub fn texts(&self) -> Vec<String> {
        let texts = |(_, query): &(String, Value)| {
            let input = query["input"].as_array().unwrap();
            let text = |text: &Value| text.as_str().unwrap().to_owned();
            input.iter().map(text).collect::<Vec<_>>()
        };
        self.seen().iter().flat_map(texts).collect()
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        // Unblocks the accepting thread.
        let _ = TcpStream::connect(self.address);
        self.accepting.take().unwrap().join().unwrap();
        for stream in self.shared.open.lock().unwrap().iter() {
            let _ = stream.shutdown(std::net::Shutdown::Both);
        }
    }
}

/// Answers on one connection until it ends.
fn serve(stream: &TcpStream, shared: &Shared) {
    let mut reader = BufReader::new(stream);
    while let Some((head, query)) = request(&mut reader) {
        shared.seen.lock().unwrap().push((head, query.clone()));
        let behavior = *shared.behavior.lock().unwrap();
        if answer(stream, behavior, &query).is_none() {
            return;
        }
    }
}

fn request(reader: &mut BufReader<&TcpStream>) -> Option<(String, Value)> {
    let mut head = String::new();
    let mut length = 0;
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line).unwrap_or(0) == 0 {
            return None;
        }
        if line == "\r\n" {
            break;
        }
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        head.push_str(&line);
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    Some((head, serde_json::from_slice(&body).unwrap()))
}

/// `None` when the connection is to end.
fn answer(stream: &TcpStream, behavior: Behavior, query: &Value) -> Option<()> {
    let input = query["input"].as_array().unwrap();
    let texts: Vec<&str> = input.iter().map(|text| text.as_str().unwrap()).collect();
    let vectors = |dimensions| vectors(&texts, dimensions).to_string();
    match behavior {
        Behavior::Vectors(dimensions) => respond(stream, 200, &vectors(dimensions)),
        Behavior::Refuses(word, _) if texts.iter().any(|text| text.contains(word)) => {
            respond(stream, 400, "{}")
        }
        Behavior::Takes(batch_max, _) if texts.len() > batch_max => respond(stream, 413, "{}"),
        Behavior::Refuses(_, dimensions) | Behavior::Takes(_, dimensions) => {
            respond(stream, 200, &vectors(dimensions))
        }
        Behavior::Silent => Some(()),
        Behavior::Status(status) => respond(stream, status, "{\"error\":\"sk-secret\"}"),
        Behavior::Says(body) => respond(stream, 200, body),
        Behavior::Short => {
            let mut answer = self::vectors(&texts, 4);
            answer["data"].as_array_mut().unwrap().pop();
            respond(stream, 200, &answer.to_string())
        }
        Behavior::Huge => respond(stream, 200, &" ".repeat(17 * 1024 * 1024)),
        Behavior::Cut => {
            let body = vectors(4);
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
            let mut stream = stream;
            let _ = stream.write_all(head.as_bytes());
            let _ = stream.write_all(&body.as_bytes()[..body.len() / 2]);
            let _ = stream.shutdown(std::net::Shutdown::Both);
            None
        }
    }
}

fn respond(mut stream: &TcpStream, status: u16, body: &str) -> Option<()> {
    let length = body.len();
    let head = format!(
        "HTTP/1.1 {status} So\r\ncontent-length: {length}\r\nlocation: /v1/embeddings\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).ok()?;
    stream.write_all(body.as_bytes()).ok()
}

/// Builds a response in which texts with common letters get similar vectors.
fn vectors(texts: &[&str], dimensions: usize) -> Value {
    let vector = |text: &str| {
        let mut vector = vec![0.0; dimensions];
        text.bytes()
            .for_each(|byte| vector[usize::from(byte) % dimensions] += 1.0);
        vector
    };
    let row = |(index, text): (usize, &&str)| json!({ "object": "embedding", "index": index, "embedding": vector(text) });
    // Reversed, because clients must order rows by `index`.
    let rows: Vec<Value> = texts.iter().enumerate().map(row).rev().collect();
    json!({ "object": "list", "data": rows, "model": "m", "usage": { "total_tokens": 1 } })
}
