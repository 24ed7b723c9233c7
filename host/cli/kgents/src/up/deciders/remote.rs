//! A blocking HTTP client for remote deciders and reflexes.
//!
//! The nucleus calls its deciders synchronously on a runtime worker, sometimes with a lock
//! held. The connections therefore run on a thread with its own runtime: a caller waits only
//! for that thread, and cannot deadlock on a worker that needs its lock.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, header};
use http_body_util::{BodyExt as _, Limited};
use kgents_engine::Remote;
use kgents_http_client::Roots;
use reqwest::{Client, redirect};
use serde::Deserialize;
use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::client::chain;

/// They are in the same cluster; a connection that takes longer is none.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// From question to answer. Longer than loading as many policies as fit into a
/// body takes; a caller that waited longer would have given up.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Largest answer that is read: every policy considered for every query of the
/// largest body.
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// What of a foreign answer is repeated in a message.
const QUOTED_CHARS_MAX: usize = 200;
/// What has to be there.
const NAMES: [&str; 4] = ["router", "policy", "pheromone", "health"];

type Answer = Result<Bytes, String>;

/// The way to them.
pub struct HttpRemote {
    /// Without a slash at the end.
    url: String,
    jobs: UnboundedSender<Job>,
}

struct Job {
    method: Method,
    url: String,
    body: Vec<u8>,
    within: Duration,
    answer: SyncSender<Answer>,
}

impl HttpRemote {
    /// The way to the deciders at `url`; nothing is asked yet.
    ///
    /// # Errors
    /// When the URL has a query, certificates cannot be read for an `https` one,
    /// or no thread can be had.
    pub fn new(url: &str) -> Result<Self, String> {
        if url.contains(['?', '#']) {
            return Err("the URL must not contain `?` or `#`".to_owned());
        }
        let http = client(url.starts_with("https:"))?;
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| error.to_string())?;
        let (jobs, arriving) = unbounded_channel();
        std::thread::Builder::new()
            .name("deciders".to_owned())
            .spawn(move || runtime.block_on(work(http, arriving)))
            .map_err(|error| error.to_string())?;
        Ok(Self {
            url: url.trim_end_matches('/').to_owned(),
            jobs,
        })
    }

    /// Whether the four deciders are there. Blocks.
    ///
    /// # Errors
    /// Why not.
    pub fn check(&self) -> Result<(), String> {
        let body = self.ask(kgents_decide_wire::PATH, None)?;
        let list: List = serde_json::from_slice(&body).map_err(|_| {
            format!(
                "the response from {} is not a list of deciders",
                kgents_decide_wire::PATH
            )
        })?;
        let is_there = |name: &&str| list.deciders.iter().any(|decider| decider.name == **name);
        match NAMES.iter().find(|name| !is_there(name)) {
            None => Ok(()),
            Some(missing) => Err(format!("the decider `{missing}` is missing")),
        }
    }

    /// Asks as [`Remote::ask`] does, and waits no longer than this.
    ///
    /// # Errors
    /// Why there is no answer, in words.
    pub fn ask_within(
        &self,
        within: Duration,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Vec<u8>, String> {
        let (answer, answered) = sync_channel(1);
        let job = Job {
            method: body.as_ref().map_or(Method::GET, |_| Method::POST),
            url: format!("{}{path}", self.url),
            body: body.unwrap_or_default(),
            within,
            answer,
        };
        let gone = || "the HTTP client thread has stopped".to_owned();
        self.jobs.send(job).map_err(|_| gone())?;
        let wait = || answered.recv().unwrap_or_else(|_| Err(gone()));
        let answer = match Handle::try_current().map(|handle| handle.runtime_flavor()) {
            // The worker's other tasks go on without it.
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

    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, String> {
        self.ask_within(REQUEST_TIMEOUT, path, body)
    }
}

/// What of the list of deciders is read here.
#[derive(Deserialize)]
struct List {
    deciders: Vec<ListEntry>,
}

#[derive(Deserialize)]
struct ListEntry {
    name: String,
}

/// What of an error is read here.
#[derive(Deserialize)]
struct ErrorBody {
    error: ErrorDetail,
}

#[derive(Deserialize)]
struct ErrorDetail {
    message: String,
}

fn client(tls: bool) -> Result<Client, String> {
    let tls = kgents_http_client::client_config(if tls { Roots::System } else { Roots::Empty })
        .map_err(|error| format!("cannot load the system's root certificates: {error}"))?;
    Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .build()
        .map_err(|error| chain(&error))
}

/// Asks what arrives, side by side, until nobody can ask any more.
async fn work(http: Client, mut arriving: UnboundedReceiver<Job>) {
    while let Some(job) = arriving.recv().await {
        let http = http.clone();
        tokio::spawn(async move {
            let asking = ask(&http, job.method, &job.url, job.body);
            let answer = tokio::time::timeout(job.within, asking).await;
            let late = || Err(format!("timed out after {}", shown(job.within)));
            // Who no longer waits does not want to know.
            let _ = job.answer.send(answer.unwrap_or_else(|_| late()));
        });
    }
}

async fn ask(http: &Client, method: Method, url: &str, body: Vec<u8>) -> Answer {
    let request = http
        .request(method, url)
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::ACCEPT, "application/json")
        .body(body);
    let response = request.send().await;
    let response = Response::from(response.map_err(|error| chain(&error.without_url()))?);
    let status = response.status();
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX)
        .collect()
        .await
        .map_err(|error| format!("cannot read the response: {}", chain(&*error)))?
        .to_bytes();
    if status.is_success() {
        return Ok(body);
    }
    let told = match serde_json::from_slice::<ErrorBody>(&body) {
        Ok(refused) => refused.error.message,
        Err(_) => String::from_utf8_lossy(&body).into_owned(),
    };
    let told: String = told.chars().take(QUOTED_CHARS_MAX).collect();
    Err(format!("the server returned {status}: {}", told.trim()))
}

fn shown(duration: Duration) -> String {
    humantime::format_duration(duration).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::Arc;

    /// A server that takes one request and answers it so.
    fn answers(answer: &'static str) -> (String, std::thread::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/base/", listener.local_addr().unwrap());
        let serving = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let (mut request, mut piece) = (Vec::new(), [0; 1024]);
            // Every request here ends with a brace or with its head.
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

    const LIST: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{\"deciders\":[{\"name\":\"router\"},{\"name\":\"policy\"},{\"name\":\"pheromone\"},{\"name\":\"health\",\"url\":\"x\"}]}";

    #[test]
    fn a_question_is_posted_and_its_answer_returned() {
        let (url, serving) = answers("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}");
        let remote = HttpRemote::new(&url).unwrap();
        assert_eq!(
            remote.ask("/v1/decide/health", Some(b"{\"x\":1}".to_vec())),
            Ok(b"{}".to_vec())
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
    async fn a_worker_may_ask_while_it_holds_what_others_wait_for() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let remote = HttpRemote::new(&url).unwrap();
        let (asked, was_asked) = tokio::sync::oneshot::channel();
        let (waits, is_waited_for) = sync_channel(1);
        // Answers only once the runtime's other worker waits for the lock, too.
        let serving = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            // An answer that comes before its question is none.
            let read = stream.read(&mut [0; 1024]).unwrap();
            assert!(read > 0);
            asked.send(()).unwrap();
            is_waited_for.recv().unwrap();
            stream
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
                .unwrap();
        });
        let held = Arc::new(std::sync::Mutex::new(()));
        let wanted = Arc::clone(&held);
        let first = tokio::spawn(async move {
            let _held = held.lock().unwrap();
            remote.ask("/v1/decide/health", Some(b"{}".to_vec()))
        });
        let second = tokio::spawn(async move {
            was_asked.await.unwrap();
            waits.send(()).unwrap();
            drop(wanted.lock().unwrap());
        });
        assert_eq!(first.await.unwrap(), Ok(b"{}".to_vec()));
        second.await.unwrap();
        serving.join().unwrap();
    }

    #[test]
    fn a_refusal_is_told_in_its_own_words() {
        let (url, serving) = answers(
            "HTTP/1.1 413 Payload Too Large\r\nconnection: close\r\n\r\n{\"error\":{\"code\":413,\"message\":\"the body is above 1048576 bytes\"}}",
        );
        let told = HttpRemote::new(&url)
            .unwrap()
            .ask("/v1/decide/router", Some(b"{}".to_vec()));
        assert_eq!(
            told.unwrap_err(),
            "the server returned 413 Payload Too Large: the body is above 1048576 bytes"
        );
        serving.join().unwrap();
    }

    #[test]
    fn nobody_there_is_said_so() {
        let url = {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            format!("http://{}", listener.local_addr().unwrap())
        };
        let told = HttpRemote::new(&url).unwrap().check().unwrap_err();
        assert!(told.contains("refused"), "{told}");
    }

    #[test]
    fn a_connection_that_is_cut_is_no_answer() {
        let (url, serving) = answers("HTTP/1.1 200 OK\r\ncontent-length: 20\r\n\r\n{}");
        let told = HttpRemote::new(&url)
            .unwrap()
            .ask("/v1/decide/router", Some(b"{}".to_vec()));
        assert!(told.unwrap_err().starts_with("cannot read the response"));
        serving.join().unwrap();
    }

    #[test]
    fn only_what_lists_the_four_is_deciders() {
        let other = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n";
        for (answer, told) in [
            (LIST.to_owned(), None),
            (
                LIST.replace("pheromone", "x"),
                Some("the decider `pheromone` is missing"),
            ),
            (
                format!("{other}hello"),
                Some("the response from /v1/decide is not a list of deciders"),
            ),
        ] {
            let (url, serving) = answers(answer.leak());
            let checked = HttpRemote::new(&url).unwrap().check();
            assert_eq!(checked.err().as_deref(), told);
            serving.join().unwrap();
        }
    }

    #[test]
    fn an_address_with_a_query_is_refused() {
        for url in ["http://a.example/?x", "http://a.example/#x"] {
            assert!(HttpRemote::new(url).is_err(), "{url}");
        }
    }
}
