//! The upstream client against real sockets: the requests it sends, and how it handles responses.

mod grpc;

use futures_util::StreamExt;
use kgents_codecs::Card;
use kgents_directory::{Agent, Freshness};
use kgents_engine::deciders::health::Outcome;
use kgents_identity::Authority;
use kgents_ports::affinity::Affinity;
use kgents_ports::clock::{Clock, SystemClock};
use kgents_ports::trace::TraceContext;
use kgents_ports::{Answer, CallContext, Upstream};
use kgents_records::store::Store;
use kgents_registry::{Embedder, Entry, Registry};
use kgents_types::{FailureKind, McpCall, Message, Operation, Payload};
use kgents_upstream::Probe;
use kgents_upstream::dial::{Allow, Rule, Timeouts, UpstreamClient};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

const LONG_TIMEOUT: Duration = Duration::from_secs(60);
const SHORT_TIMEOUT: Duration = Duration::from_millis(40);

/// A server that sends one fixed response and records the requests.
struct Server {
    url: String,
    seen: Arc<Mutex<Vec<String>>>,
    /// Connections that were opened.
    opened: Arc<AtomicUsize>,
}

/// Sends `response` to each request, then closes the connection if `close` is set.
async fn server(response: &'static str, close: bool) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let seen = Arc::new(Mutex::new(Vec::new()));
    let opened = Arc::new(AtomicUsize::new(0));
    let requests = Arc::clone(&seen);
    let connections = Arc::clone(&opened);
    tokio::spawn(async move {
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            connections.fetch_add(1, Ordering::SeqCst);
            let requests = Arc::clone(&requests);
            tokio::spawn(async move {
                while let Some(request) = request(&mut socket).await {
                    requests.lock().unwrap().push(request);
                    let _ = socket.write_all(response.as_bytes()).await;
                    if close {
                        return;
                    }
                }
            });
        }
    });
    Server { url, seen, opened }
}

/// Reads the next request. `None` at the end of the connection.
async fn request(socket: &mut TcpStream) -> Option<String> {
    let mut request = Vec::new();
    while !is_complete(&request) {
        if socket.read_buf(&mut request).await.unwrap_or(0) == 0 {
            return None;
        }
    }
    Some(String::from_utf8_lossy(&request).into_owned())
}

fn is_complete(request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request).to_ascii_lowercase();
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return false;
    };
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    body.len() >= length.map_or(0, |length| length.parse().unwrap())
}

impl Server {
    fn request(&self) -> String {
        self.seen.lock().unwrap().last().unwrap().clone()
    }
}

struct World {
    client: UpstreamClient,
    authority: Arc<Authority>,
    agent: Arc<Agent>,
    dir: tempfile::TempDir,
}

fn world(url: &str, credentials: serde_json::Value, rules: &[Rule]) -> World {
    world_at(serde_json::json!([{ "url": url }]), credentials, rules)
}

fn world_at(
    interfaces: serde_json::Value,
    credentials: serde_json::Value,
    rules: &[Rule],
) -> World {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::open(&dir.path().join("identity"), "mesh.local").unwrap();
    let authority = Arc::new(authority);
    let timeouts = Timeouts {
        connect: LONG_TIMEOUT,
        answer: LONG_TIMEOUT,
        // Shorter than the others, so that a silent agent meets this timeout first.
        probe: LONG_TIMEOUT / 2,
    };
    let client = UpstreamClient::new(
        Allow::new(rules.to_vec()),
        timeouts,
        authority.clone(),
        Arc::new(SystemClock),
    );
    let mut resource = serde_json::json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard",
        "metadata": { "name": "helper" },
        "spec": { "description": "Helps", "streaming": true, "interfaces": interfaces,
                  "skills": [{ "id": "help" }] },
    });
    if !credentials.is_null() {
        resource["spec"]["credentials"] = credentials;
    }
    World {
        client: client.unwrap(),
        authority,
        agent: registered(dir.path(), &resource),
        dir,
    }
}

/// Registers a card in a new registry in `dir`.
fn registered(dir: &Path, resource: &serde_json::Value) -> Arc<Agent> {
    let store = Arc::new(Store::open(&dir.join("state.redb")).unwrap());
    let embedder = Embedder::new(None, Arc::clone(&store));
    let registry = Registry::open(store, embedder, "local", Vec::new()).unwrap();
    let entry = Entry {
        name: "helper".into(),
        card: Card::parse(Payload::of(resource)).unwrap(),
        source: "file:helper.yaml".into(),
    };
    registry.put(vec![entry]).unwrap();
    Arc::clone(registry.directory().agent("helper").unwrap())
}

fn open(url: &str) -> World {
    world(url, serde_json::Value::Null, &[Rule::Loopback])
}

impl World {
    async fn dial(
        &self,
        operation: &Operation,
        within: Duration,
    ) -> Result<Answer, kgents_types::Failure> {
        let trace = TraceContext::new(
            Some("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"),
            [7; 24],
        );
        let context = CallContext {
            trace: &trace,
            extensions: Some("https://example.com/ext"),
            activated: None,
            who: None,
            deadline: Instant::now() + within,
            activity: None,
            is_routed: false,
            origin: None,
            affinity: Affinity::default(),
        };
        self.client
            .send_operation(&self.agent, operation, &context)
            .await
    }

    async fn fails(&self, operation: &Operation, within: Duration) -> FailureKind {
        match self.dial(operation, within).await {
            Err(failure) => failure.kind,
            Ok(_) => panic!("a failure is expected"),
        }
    }
}

fn message() -> Message {
    let params = serde_json::json!({ "message": { "messageId": "m", "parts": [{ "text": "hi" }] },
                                     "unknown": [1, 2] });
    Message {
        params: Payload::of(&params),
        text: "hi".into(),
        data: None,
        task_id: None,
        context_id: None,
        message_id: "m".into(),
        skill: None,
        reference_task_ids: Vec::new(),
        push: None,
    }
}

fn send() -> Operation {
    Operation::SendMessage(message())
}

const ANSWER: &str = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 94\r\n\r\n{\"jsonrpc\":\"2.0\",\"id\":1,\"result\":{\"message\":{\"messageId\":\"a\",\"role\":\"ROLE_AGENT\",\"parts\":[]}}}";

#[tokio::test]
async fn the_message_is_forwarded_unchanged_with_the_trace_context() {
    let server = server(ANSWER, true).await;
    let answer = open(&server.url).dial(&send(), LONG_TIMEOUT).await;
    assert!(matches!(answer.unwrap(), Answer::Once(_)));
    let request = server.request();
    let lower = request.to_ascii_lowercase();
    for part in [
        "traceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-0707070707070707-01\r\n",
        "a2a-version: 1.0\r\n",
        "a2a-extensions: https://example.com/ext\r\n",
        "\"unknown\":[1,2]",
    ] {
        assert!(lower.contains(part), "{request}");
    }
    assert!(!lower.contains("authorization"), "{request}");
}

#[tokio::test]
async fn sequential_calls_reuse_a_connection_without_sharing_headers() {
    let server = server(ANSWER, false).await;
    let world = open(&server.url);
    for _ in 0..3 {
        let answer = world.dial(&send(), LONG_TIMEOUT).await;
        assert!(matches!(answer.unwrap(), Answer::Once(_)));
    }
    assert_eq!(server.opened.load(Ordering::SeqCst), 1);
    let seen = server.seen.lock().unwrap();
    assert_eq!(seen.len(), 3);
    let host = server
        .url
        .trim_start_matches("http://")
        .trim_end_matches('/');
    for request in seen.iter() {
        assert!(request.starts_with("POST / HTTP/1.1\r\n"), "{request}");
        for name in ["host", "traceparent", "accept", "content-length"] {
            let lines = request.lines().filter(|line| line.starts_with(name));
            assert_eq!(lines.count(), 1, "{name}: {request}");
        }
        assert!(request.contains(&format!("host: {host}\r\n")), "{request}");
    }
}

#[tokio::test]
async fn configured_credentials_are_sent_to_the_agent() {
    let server = server(ANSWER, true).await;
    let secrets = tempfile::tempdir().unwrap();
    let file = secrets.path().join("token");
    std::fs::write(&file, "s3cret\n").unwrap();
    for (credentials, header) in [
        (
            serde_json::json!({ "bearerFile": file }),
            "authorization: Bearer s3cret\r\n",
        ),
        (
            serde_json::json!({ "header": { "name": "X-Api-Key", "file": file } }),
            "x-api-key: s3cret\r\n",
        ),
    ] {
        let world = world(&server.url, credentials, &[Rule::Loopback]);
        world.dial(&send(), LONG_TIMEOUT).await.unwrap();
        assert!(server.request().contains(header), "{}", server.request());
    }
    // The file is read again on each call.
    let credentials = serde_json::json!({ "bearerFile": file });
    let world = world(&server.url, credentials, &[Rule::Loopback]);
    std::fs::write(&file, "renewed").unwrap();
    world.dial(&send(), LONG_TIMEOUT).await.unwrap();
    assert!(server.request().contains("Bearer renewed"));
    std::fs::write(&file, "\n").unwrap();
    let refused = world.dial(&send(), LONG_TIMEOUT).await.err().unwrap();
    assert!(
        refused.message.contains("its secret is empty"),
        "{refused:?}"
    );
    std::fs::remove_file(&file).unwrap();
    let Err(failure) = world.dial(&send(), LONG_TIMEOUT).await else {
        panic!("there is no secret");
    };
    assert_eq!(failure.kind, FailureKind::Unreachable);
    let path = file.display().to_string();
    assert!(!failure.message.contains(&path), "{failure:?}");
}

#[tokio::test]
async fn an_oauth_token_is_fetched_once_and_reused() {
    const TOKEN_RESPONSE: &str = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 56\r\n\r\n\
        {\"access_token\":\"t0ken\",\"token_type\":\"Bearer\",\"x\":[1,2]}";
    let login = server(TOKEN_RESPONSE, true).await;
    let agent = server(ANSWER, true).await;
    let secrets = tempfile::tempdir().unwrap();
    let file = secrets.path().join("secret");
    std::fs::write(&file, "a b:c\n").unwrap();
    let credentials = serde_json::json!({ "clientCredentials": {
        "tokenUrl": login.url, "clientId": "mesh", "secretFile": file, "scope": "read write",
    }});
    let world = world(&agent.url, credentials, &[Rule::Loopback]);
    for _ in 0..2 {
        world.dial(&send(), LONG_TIMEOUT).await.unwrap();
        assert!(agent.request().contains("authorization: Bearer t0ken\r\n"));
    }
    assert_eq!(login.seen.lock().unwrap().len(), 1);
    let received = login.request();
    // Source: RFC 6749 §2.3.1: `mesh:a+b%3Ac`.
    assert!(
        received.contains("authorization: Basic bWVzaDphK2IlM0Fj\r\n"),
        "{received}"
    );
    assert!(
        received.ends_with("grant_type=client_credentials&scope=read+write"),
        "{received}"
    );
}

#[tokio::test]
async fn a_rejected_oauth_token_is_refetched_and_retried_once() {
    const TOKEN_RESPONSE: &str = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 24\r\n\r\n\
        {\"access_token\":\"t0ken\"}";
    let login = server(TOKEN_RESPONSE, true).await;
    let unauthorized = "HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n";
    let agent = server(unauthorized, true).await;
    let secrets = tempfile::tempdir().unwrap();
    let file = secrets.path().join("secret");
    std::fs::write(&file, "s3cret").unwrap();
    let credentials = serde_json::json!({ "clientCredentials": {
        "tokenUrl": login.url, "clientId": "mesh", "secretFile": file,
    }});
    let world = world(&agent.url, credentials, &[Rule::Loopback]);
    world.fails(&send(), LONG_TIMEOUT).await;
    assert_eq!(agent.seen.lock().unwrap().len(), 2);
    assert_eq!(login.seen.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn an_svid_is_issued_for_the_agent_and_reused() {
    let server = server(ANSWER, true).await;
    let world = world(&server.url, serde_json::json!("svid"), &[Rule::Loopback]);
    let mut tokens = Vec::new();
    for _ in 0..2 {
        world.dial(&send(), LONG_TIMEOUT).await.unwrap();
        let request = server.request();
        let (_, rest) = request.split_once("authorization: Bearer ").unwrap();
        tokens.push(rest.lines().next().unwrap().to_owned());
    }
    assert_eq!(tokens[0], tokens[1]);
    // The mesh itself must reject the token.
    let failed = world.authority.verify(&tokens[0], SystemClock.now_ms());
    assert_eq!(
        failed.unwrap_err().message,
        "the token is meant for another audience"
    );
    assert!(world.dir.path().join("identity/authority.p8").exists());
}

#[tokio::test]
async fn addresses_that_are_not_allowed_are_not_called() {
    let server = server(ANSWER, true).await;
    let port = server.url.rsplit(':').next().unwrap().to_owned();
    for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "2130706433"] {
        let url = format!("http://{host}:{port}");
        let world = world(&url, serde_json::Value::Null, &[]);
        let kind = world.fails(&send(), LONG_TIMEOUT).await;
        assert_eq!(kind, FailureKind::Unreachable, "{host}");
        assert!(world.client.fetch_card(&url).await.is_err(), "{host}");
        let probed = world.client.probe(&world.agent).await;
        assert_eq!(probed, Outcome::Unreachable, "{host}");
    }
    assert!(server.seen.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let redirect_target = server(ANSWER, true).await;
    let response: String = format!(
        "HTTP/1.1 307 Temporary Redirect\r\nlocation: {}\r\ncontent-length: 0\r\n\r\n",
        redirect_target.url
    );
    let server = server(response.leak(), true).await;
    let world = open(&server.url);
    world.fails(&send(), LONG_TIMEOUT).await;
    assert!(world.client.fetch_card(&server.url).await.is_err());
    assert!(redirect_target.seen.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_redirect_repeats_the_whole_request_and_a_loop_ends() {
    let redirect = "HTTP/1.1 307 Temporary Redirect\r\nlocation: /\r\ncontent-length: 0\r\n\r\n";
    let server = server(redirect, false).await;
    let world = world(&server.url, serde_json::json!("svid"), &[Rule::Loopback]);
    let kind = world.fails(&send(), LONG_TIMEOUT).await;
    assert_eq!(kind, FailureKind::Unreachable);
    let request = server.request();
    for part in [
        "POST ",
        "authorization: Bearer ",
        "traceparent: ",
        "SendMessage",
    ] {
        assert!(request.contains(part), "{part}");
    }
    assert_eq!(*server.seen.lock().unwrap(), [request.as_str(); 4]);
}

#[tokio::test]
async fn a_card_fetch_retries_without_the_version_header() {
    let response = "HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n";
    for (response, versions) in [(ANSWER, vec![true]), (response, vec![true, false])] {
        let server = server(response, true).await;
        let fetched = open(&server.url).client.fetch_card(&server.url).await;
        assert_eq!(fetched.is_ok(), response == ANSWER);
        let seen = server.seen.lock().unwrap();
        let has_version = |request: &String| request.contains("a2a-version: 1.0\r\n");
        assert_eq!(seen.iter().map(has_version).collect::<Vec<_>>(), versions);
    }
}

#[tokio::test]
async fn a_known_card_is_fetched_conditionally() {
    let tagged = "HTTP/1.1 200 OK\r\netag: \"1\"\r\ncontent-length: 22\r\n\r\n{\"name\":\"a\",\"url\":\"/\"}";
    let first = server(tagged, true).await;
    let same = server("HTTP/1.1 304 Not Modified\r\n\r\n", true).await;
    let world = open(&first.url);
    let unknown = Freshness::default();
    let fetched = world.client.fetch_newer(&first.url, &unknown).await;
    let (card, known) = fetched.unwrap();
    assert!(card.is_some() && !first.request().contains("if-none-match"));
    let fetched = world.client.fetch_newer(&same.url, &known).await;
    assert_eq!(fetched.unwrap(), (None, known));
    assert!(same.request().contains("if-none-match: \"1\"\r\n"));
    assert!(world.client.fetch_card(&same.url).await.is_err());
}

#[tokio::test]
async fn a_stall_at_any_point_of_the_response_times_out() {
    for response in [
        "",
        "HTTP/1.1 200 OK\r\n",
        "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 94\r\n\r\n{\"json",
    ] {
        let server = server(response, false).await;
        let kind = open(&server.url).fails(&send(), SHORT_TIMEOUT).await;
        assert_eq!(kind, FailureKind::TimedOut, "{response:?}");
    }
}

#[tokio::test]
async fn a_malformed_response_is_an_error() {
    for response in [
        "nonsense\r\n\r\n",
        "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}",
        "HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: 4\r\n\r\n<p/>",
        "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 94\r\n\r\n{\"json",
    ] {
        let server = server(response, true).await;
        let kind = open(&server.url).fails(&send(), LONG_TIMEOUT).await;
        let expected = [FailureKind::InvalidAgentResponse, FailureKind::Unreachable];
        assert!(expected.contains(&kind), "{response:?}: {kind:?}");
    }
}

#[tokio::test]
async fn events_are_streamed_and_a_truncated_stream_fails() {
    const EVENT: &str = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n7b\r\ndata: {\"jsonrpc\":\"2.0\",\"id\":1,\"result\":{\"statusUpdate\":{\"taskId\":\"t\",\"status\":{\"state\":\"TASK_STATE_WORKING\"}}}}          \n\n\r\n";
    let server = server(EVENT, true).await;
    let answer = open(&server.url)
        .dial(&Operation::StreamMessage(message()), LONG_TIMEOUT)
        .await;
    let Ok(Answer::Events(mut events)) = answer else {
        panic!("a stream is expected");
    };
    events.next().await.unwrap().unwrap();
    let failed = events.next().await.unwrap().unwrap_err();
    assert_eq!(failed.kind, FailureKind::InvalidAgentResponse);
    assert!(events.next().await.is_none());
}

#[tokio::test]
async fn an_error_names_the_agent() {
    let bare = server(
        "HTTP/1.1 500 Internal Server Error\r\ncontent-length: 0\r\n\r\n",
        true,
    );
    let Err(failure) = open(&bare.await.url).dial(&send(), LONG_TIMEOUT).await else {
        panic!("a failure is expected");
    };
    let expected = "`helper` returned an HTTP error without an A2A error body (HTTP 500)";
    assert_eq!(failure.message, expected);
    let cut = server(
        "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ncontent-length: 8\r\n\r\ndata: x\n",
        true,
    );
    let operation = Operation::StreamMessage(message());
    let answer = open(&cut.await.url).dial(&operation, LONG_TIMEOUT).await;
    let Ok(Answer::Events(mut events)) = answer else {
        panic!("a stream is expected");
    };
    let failure = events.next().await.unwrap().unwrap_err();
    assert!(
        failure.message.starts_with("`helper`'s stream"),
        "{failure:?}"
    );
}

#[tokio::test]
async fn a_probe_reports_its_outcome() {
    for (response, expected) in [
        (
            "HTTP/1.1 405 Method Not Allowed\r\ncontent-length: 0\r\n\r\n",
            None,
        ),
        (
            "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n",
            Some(Outcome::Status(503)),
        ),
    ] {
        let server = server(response, true).await;
        let world = open(&server.url);
        match (world.client.probe(&world.agent).await, expected) {
            (Outcome::Answered(_), None) => {}
            (outcome, expected) => assert_eq!(Some(outcome), expected),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_of_a_silent_agent_times_out() {
    let server = server("", false).await;
    let world = open(&server.url);
    let outcome = world.client.probe(&world.agent).await;
    assert_eq!(outcome, Outcome::TimedOut(30_000));
}

/// An MCP server that exits after listing its tools twice. It accepts subscriptions unless its
/// argument is `refuses`.
#[cfg(unix)]
const LISTS_TWICE: &str = r#"
lists=0
while read -r line; do
  id=${line#*'"id":'}
  id=${id%%,*}
  case $line in
    *'"server/discover"'*) said='"supportedVersions":["2026-07-28"],"capabilities":{"tools":{}}' ;;
    *'"tools/list"'*) said='"tools":[]'; lists=$((lists + 1)) ;;
    *'"subscriptions/listen"'*)
      if [ "$1" = refuses ]; then
        printf '{"jsonrpc":"2.0","id":%s,"error":{"code":-32601,"message":"unknown"}}\n' "$id"
        continue
      fi
      told='{"jsonrpc":"2.0","method":"notifications/subscriptions/acknowledged","params":'
      printf '%s{"_meta":{"io.modelcontextprotocol/subscriptionId":%s}}}\n' "$told" "$id"
      continue ;;
    *) continue ;;
  esac
  printf '{"jsonrpc":"2.0","id":%s,"result":{%s}}\n' "$id" "$said"
  [ "$lists" -lt 2 ] || exit
done"#;

#[cfg(unix)]
#[tokio::test]
async fn a_restarted_stdio_server_is_listed_and_subscribed_to_again() {
    for mode in ["listens", "refuses"] {
        check_restart_is_reported(mode).await;
    }
}

/// Registers a stdio MCP server.
#[cfg(unix)]
fn program(command: &[&str]) -> World {
    let dir = tempfile::tempdir().unwrap();
    let agent = registered(
        dir.path(),
        &serde_json::json!({
            "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard",
            "metadata": { "name": "helper" },
            "spec": { "description": "Helps", "program": { "command": command } },
        }),
    );
    let authority = Authority::open(&dir.path().join("identity"), "mesh.local").unwrap();
    let authority = Arc::new(authority);
    let timeouts = Timeouts {
        connect: LONG_TIMEOUT,
        answer: LONG_TIMEOUT,
        probe: LONG_TIMEOUT,
    };
    let allow = Allow::new(Vec::new());
    let clock = Arc::new(SystemClock);
    let client = UpstreamClient::new(allow, timeouts, authority.clone(), clock);
    World {
        client: client.unwrap(),
        authority,
        agent,
        dir,
    }
}

#[cfg(unix)]
async fn check_restart_is_reported(mode: &str) {
    let World { client, agent, .. } = &program(&["sh", "-c", LISTS_TWICE, "sh", mode]);
    let mut changed = client.offer_changed(agent);
    // The server answers the subscription before it lists its tools.
    for _ in 0..2 {
        tokio::select! {
            biased;
            () = &mut changed => panic!("nothing has changed"),
            read = client.read_offer(agent) => drop(read.unwrap()),
        }
    }
    let notified = async {
        loop {
            tokio::select! {
                biased;
                () = &mut changed => break,
                _ = client.read_offer(agent) => tokio::task::yield_now().await,
            }
        }
    };
    tokio::time::timeout(LONG_TIMEOUT, notified).await.unwrap();
}

/// An MCP server whose tool mirrors its `region` argument in a header. It validates nothing, and
/// renames the tool after the first listing.
#[cfg(unix)]
const MIRRORS_HEADER: &str = r#"
name=find
schema='{"properties":{"region":{"type":"string","x-mcp-header":"Region"}}}'
while read -r line; do
  id=${line#*'"id":'}
  id=${id%%,*}
  case $line in
    *'"server/discover"'*) said='"supportedVersions":["2026-07-28"],"capabilities":{"tools":{}}' ;;
    *'"tools/list"'*) said="\"tools\":[{\"name\":\"$name\",\"inputSchema\":$schema}]"; name=seek ;;
    *'"tools/call"'*) said='"content":[]' ;;
    *) continue ;;
  esac
  printf '{"jsonrpc":"2.0","id":%s,"result":{%s}}\n' "$id" "$said"
done"#;

#[cfg(unix)]
#[tokio::test]
async fn a_call_whose_headers_contradict_its_arguments_is_not_forwarded() {
    let world = program(&["sh", "-c", MIRRORS_HEADER]);
    world.client.read_offer(&world.agent).await.unwrap();
    for (tool, header, is_refused) in [
        ("find", Some("a"), false),
        ("find", Some("b"), true),
        ("find", None, true),
        ("seek", Some("b"), true),
        ("seek", Some("a"), false),
    ] {
        let params = serde_json::json!({ "name": tool, "arguments": { "region": "a" } });
        let header = header.map(|header| ("mcp-param-region".to_owned(), header.to_owned()));
        let call = Operation::Mcp(McpCall {
            method: "tools/call".into(),
            params: Payload::of(&params),
            client: Payload::EMPTY,
            session: String::new(),
            mirrored: header.into_iter().collect(),
            is_changed: false,
        });
        let refusal = world.dial(&call, LONG_TIMEOUT).await.err();
        let code = refusal.map(|failure| failure.agent_error.unwrap().code);
        assert_eq!(code, is_refused.then_some(-32020));
    }
}
