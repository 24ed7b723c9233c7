//! A blocking HTTP client for remote deciders and reflexes.
//!
//! The nucleus calls its deciders synchronously on a runtime worker, sometimes with a lock
//! held. The connections therefore run on a thread with its own runtime: a caller waits only
//! for that thread, and cannot deadlock on a worker that needs its lock.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use kgents_engine::{Remote, RemoteError};
use kgents_http_client::Roots;
use reqwest::{Client, redirect};
use serde::Deserialize;
use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::error::{ClientError, TransportError};

/// Short, since remote deciders run in the same cluster.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Long enough to evaluate the most policies that a set can have.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Fits the largest response: every policy listed for every query of the largest request.
const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// How much of an error response is quoted in a message.
const QUOTED_CHARS_MAX: usize = 200;

type Answer = Result<Bytes, RemoteError>;

/// A client of a server that hosts deciders or reflexes.
pub struct HttpRemote {
    /// The base URL, without a trailing slash.
    url: String,
    /// How often a request is sent if its connection fails.
    attempts: usize,
    jobs: UnboundedSender<Job>,
}

struct Job {
    method: Method,
    url: String,
    body: Bytes,
    timeout: Duration,
    attempts: usize,
    answer: SyncSender<Answer>,
}

impl HttpRemote {
    /// Creates a client for the server at `url`, without connecting.
    ///
    /// # Errors
    /// If the URL has a query or fragment, root certificates cannot be read for `https`, or the thread
    /// cannot be started.
    pub fn new(url: &str) -> Result<Self, ClientError> {
        if url.contains(['?', '#']) {
            return Err(ClientError::InvalidUrl);
        }
        let http = client(url.starts_with("https:"))?;
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(ClientError::Thread)?;
        let (jobs, receiver) = unbounded_channel();
        std::thread::Builder::new()
            .name("deciders".to_owned())
            .spawn(move || runtime.block_on(run_jobs(http, receiver)))
            .map_err(ClientError::Thread)?;
        Ok(Self {
            url: url.trim_end_matches('/').to_owned(),
            attempts: 1,
            jobs,
        })
    }

    /// Sends a request up to `attempts` times within its timeout, if its connection fails.
    #[must_use]
    pub(super) fn with_attempts(self, attempts: usize) -> Self {
        Self { attempts, ..self }
    }

    /// Like [`Remote::ask`], with the given timeout.
    pub fn ask_with_timeout(
        &self,
        timeout: Duration,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Vec<u8>, RemoteError> {
        let (answer, response_receiver) = sync_channel(1);
        let job = Job {
            method: body.as_ref().map_or(Method::GET, |_| Method::POST),
            url: format!("{}{path}", self.url),
            body: body.unwrap_or_default().into(),
            timeout,
            attempts: self.attempts,
            answer,
        };
        let stopped = || RemoteError::from(TransportError::Stopped);
        self.jobs.send(job).map_err(|_| stopped())?;
        let wait = || response_receiver.recv().unwrap_or_else(|_| Err(stopped()));
        let answer = match Handle::try_current().map(|handle| handle.runtime_flavor()) {
            // Moves the worker's other tasks to another thread while this one blocks.
            Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
            _ => wait(),
        };
        answer.map(Vec::from)
    }
}

impl Remote for HttpRemote {
    fn url(&self) -> &str {
        &self.url
    }

    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, RemoteError> {
        self.ask_with_timeout(REQUEST_TIMEOUT, path, body)
    }
}

/// An error response.
#[derive(Deserialize)]
struct ErrorBody {
    error: ErrorDetail,
}

#[derive(Deserialize)]
struct ErrorDetail {
    message: String,
}

fn client(tls: bool) -> Result<Client, ClientError> {
    let tls = kgents_http_client::client_config(if tls { Roots::System } else { Roots::Empty })
        .map_err(ClientError::RootCertificates)?;
    Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .build()
        .map_err(ClientError::Setup)
}

/// Runs requests concurrently until the client is dropped.
async fn run_jobs(http: Client, mut receiver: UnboundedReceiver<Job>) {
    while let Some(job) = receiver.recv().await {
        let http = http.clone();
        tokio::spawn(async move {
            let request = send(&http, &job);
            let answer = tokio::time::timeout(job.timeout, request).await;
            let timed_out = || Err(RemoteError::Timeout(job.timeout));
            // Fails only if the caller has stopped waiting.
            let _ = job.answer.send(answer.unwrap_or_else(|_| timed_out()));
        });
    }
}

async fn send(http: &Client, job: &Job) -> Answer {
    let mut result = attempt(http, job).await;
    for _ in 1..job.attempts {
        if result.is_err() {
            result = attempt(http, job).await;
        }
    }
    let (status, body) = result?;
    if status.is_success() {
        return Ok(body);
    }
    let message = match serde_json::from_slice::<ErrorBody>(&body) {
        Ok(response) => response.error.message,
        Err(_) => String::from_utf8_lossy(&body).into_owned(),
    };
    let message: String = message.chars().take(QUOTED_CHARS_MAX).collect();
    Err(RemoteError::Status {
        code: status.as_u16(),
        reason: status.canonical_reason().unwrap_or("<unknown status code>"),
        message: message.trim().to_owned(),
    })
}

/// Sends a request once. Fails if no complete response arrives.
async fn attempt(http: &Client, job: &Job) -> Result<(StatusCode, Bytes), TransportError> {
    let request = http
        .request(job.method.clone(), &job.url)
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::ACCEPT, "application/json")
        .body(job.body.clone());
    let response = request.send().await;
    let response =
        Response::from(response.map_err(|error| TransportError::Send(error.without_url()))?);
    let status = response.status();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
        .collect()
        .await
        .map_err(TransportError::Read)?;
    Ok((status, body.to_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_types::error_chain;
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::Arc;

    /// Starts a server that sends this response to one request. Its thread returns the request.
    fn serve_once(answer: &'static str) -> (String, std::thread::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/base/", listener.local_addr().unwrap());
        let serving = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            let mut piece = [0; 1024];
            // Every test request ends with a JSON body or with its headers.
            while !request.ends_with(b"}") && !request.ends_with(b"\r\n\r\n") {
                let count = stream.read(&mut piece).unwrap();
                request.extend(&piece[..count]);
                if count == 0 {
                    break;
                }
            }
            stream.write_all(answer.as_bytes()).unwrap();
            String::from_utf8(request).unwrap()
        });
        (url, serving)
    }

    #[test]
    fn a_request_is_posted_and_its_response_returned() {
        let (url, serving) = serve_once("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}");
        let remote = HttpRemote::new(&url).unwrap();
        assert_eq!(
            remote
                .ask("/v1/decide/health", Some(b"{\"x\":1}".to_vec()))
                .unwrap(),
            b"{}"
        );
        let request = serving.join().unwrap();
        assert!(
            request.starts_with("POST /base/v1/decide/health HTTP/1.1\r\n"),
            "{request}"
        );
        assert!(
            request.contains("content-type: application/json"),
            "{request}"
        );
        assert!(request.ends_with("{\"x\":1}"), "{request}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_request_with_a_contended_lock_held_does_not_deadlock() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let remote = HttpRemote::new(&url).unwrap();
        let (asked, was_asked) = tokio::sync::oneshot::channel();
        let (waits, is_waited_for) = sync_channel(1);
        // Responds only once another task is waiting for the lock.
        let serving = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            // The client would reject a response that precedes its request.
            let read = stream.read(&mut [0; 1024]).unwrap();
            assert!(read > 0);
            asked.send(()).unwrap();
            is_waited_for.recv().unwrap();
            stream
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
                .unwrap();
        });
        let held = Arc::new(std::sync::Mutex::new(()));
        let lock = Arc::clone(&held);
        let first = tokio::spawn(async move {
            let _held = held.lock().unwrap();
            remote.ask("/v1/decide/health", Some(b"{}".to_vec()))
        });
        let second = tokio::spawn(async move {
            was_asked.await.unwrap();
            waits.send(()).unwrap();
            drop(lock.lock().unwrap());
        });
        assert_eq!(first.await.unwrap().unwrap(), b"{}");
        second.await.unwrap();
        serving.join().unwrap();
    }

    #[test]
    fn an_error_response_is_quoted() {
        let (url, serving) = serve_once(
            "HTTP/1.1 413 Payload Too Large\r\nconnection: close\r\n\r\n{\"error\":{\"code\":413,\"message\":\"the body is above 1048576 bytes\"}}",
        );
        let message = HttpRemote::new(&url)
            .unwrap()
            .ask("/v1/decide/router", Some(b"{}".to_vec()));
        assert_eq!(
            error_chain(&message.unwrap_err()),
            "the server returned 413 Payload Too Large: the body is above 1048576 bytes"
        );
        serving.join().unwrap();
    }

    #[test]
    fn a_refused_connection_is_reported() {
        let url = format!("http://{}", kgents_free_port::free_address());
        let message = error_chain(&HttpRemote::new(&url).unwrap().ask("/", None).unwrap_err());
        assert!(message.contains("refused"), "{message}");
    }

    #[test]
    fn a_truncated_response_is_an_error() {
        let (url, serving) = serve_once("HTTP/1.1 200 OK\r\ncontent-length: 20\r\n\r\n{}");
        let message = HttpRemote::new(&url)
            .unwrap()
            .ask("/v1/decide/router", Some(b"{}".to_vec()));
        assert!(error_chain(&message.unwrap_err()).starts_with("cannot read the response: "));
        serving.join().unwrap();
    }

    #[test]
    fn a_request_whose_connection_fails_is_sent_again() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let serving = std::thread::spawn(move || {
            for answer in ["", "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}"] {
                let (mut stream, _) = listener.accept().unwrap();
                assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
                stream.write_all(answer.as_bytes()).unwrap();
            }
        });
        let remote = HttpRemote::new(&url).unwrap().with_attempts(2);
        assert_eq!(remote.ask("/", None).unwrap(), b"{}");
        serving.join().unwrap();
    }

    #[test]
    fn an_address_with_a_query_is_refused() {
        for url in ["http://a.example/?x", "http://a.example/#x"] {
            assert!(HttpRemote::new(url).is_err(), "{url}");
        }
    }
}
