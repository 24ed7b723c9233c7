//! The table of requests.

use kgents_tests::http::message;

/// Columns: name, caller, method and path, expected status, body. `$send TEXT` is a SendMessage
/// call, `$message TEXT` its params, and `$call METHOD PARAMS` any call. Headers follow the path in
/// braces.
pub const REQUESTS: &str = r#"
the mesh's card                | nobody   | GET /.well-known/agent-card.json                | 200 |
a built-in agent's card        | operator | GET /agents/b-gent/.well-known/agent-card.json  | 200 |
an agent's card                | user     | GET /agents/parrot/.well-known/agent-card.json  | 200 |
a card without identity        | nobody   | GET /agents/parrot/.well-known/agent-card.json  | 401 |
an unknown agent's card        | operator | GET /agents/nobody/.well-known/agent-card.json  | 404 |
the catalog without identity   | nobody   | GET /.well-known/ai-catalog.json                | 401 |
the catalog                    | user     | GET /.well-known/ai-catalog.json                | 200 |
card signing keys              | nobody   | GET /.well-known/jwks.json                      | 200 |
notification signing keys      | nobody   | GET /.well-known/notifications-jwks.json        | 200 |
token verification keys        | nobody   | GET /.well-known/svid-jwks.json                 | 200 |
the OpenAPI document           | nobody   | GET /v1/openapi.json                            | 200 |
an agent's original card       | user     | GET /v1/agents/parrot/card                      | 200 |
a built-in's original card     | operator | GET /v1/agents/b-gent/card                      | 404 |
a hidden agent's original card | user     | GET /v1/agents/b-gent/card                      | 404 |
health check                   | nobody   | GET /healthz                                    | 200 |
HEAD of the mesh's card        | nobody   | HEAD /.well-known/agent-card.json               | 200 |
HEAD of an agent's card        | user     | HEAD /agents/parrot/.well-known/agent-card.json | 200 |
HEAD of a hidden card          | nobody   | HEAD /agents/parrot/.well-known/agent-card.json | 401 |
HEAD of the agent list         | operator | HEAD /v1/agents                                 | 200 |
HEAD of an unknown task        | operator | HEAD /tasks/t-1                                 | 404 |
HEAD of a POST-only path       | operator | HEAD /agents/parrot                             | 405 |
HEAD of the health check       | nobody   | HEAD /healthz                                   | 200 |
a message                      | user     | POST /agents/parrot                             | 200 | $send hello
a message with a slash         | user     | POST /agents/parrot/                            | 200 | $send hello
a message over HTTP+JSON       | user     | POST /agents/parrot/message:send                | 200 | $message hello
ünïcode 🦜                     | user     | POST /agents/parrot                             | 200 | $send ünïcode 🦜 \u0000
a question to the mesh         | operator | POST /                                          | 200 | $send repeat after me: parrot
a question over HTTP+JSON      | operator | POST /message:send                              | 200 | $message repeat after me: parrot
a question over REST           | operator | POST /v1/route                                  | 200 | {"text":"how many tokens are left?"}
a built-in agent               | operator | POST /agents/b-gent                             | 200 | $send how many tokens are left?
the agents                     | operator | GET /v1/agents                                  | 200 |
one agent                      | operator | GET /v1/agents/parrot                           | 200 |
pheromones                     | operator | GET /v1/pheromones                              | 200 |
a stream that ends at once     | user     | POST /agents/parrot                             | 200 | $call SendStreamingMessage $message hello
a stream over HTTP+JSON        | user     | POST /agents/parrot/message:stream              | 200 | $message hello
a stream that is refused       | user     | POST /agents/parrot                             | 200 | $call SendStreamingMessage {}
a stream of an unknown agent   | operator | POST /agents/nobody                             | 404 | $call SendStreamingMessage $message hello
denied                         | user     | POST /agents/b-gent                             | 404 | $send allocate 5 tokens to a
denied over HTTP+JSON          | user     | POST /agents/b-gent/message:send                | 404 | $message allocate 5 tokens to a
denied by REST                 | user     | DELETE /v1/agents/parrot                        | 403 |
without identity               | nobody   | POST /agents/parrot                             | 401 | $send hello
without identity over REST     | nobody   | GET /v1/agents                                  | 401 |
with a forged token            | forged   | POST /agents/parrot                             | 401 | $send hello
with a forged token, HTTP+JSON | forged   | POST /agents/parrot/message:send                | 401 | $message hello
malformed without identity     | nobody   | POST /                                          | 401 | {"jsonrpc":
malformed                      | operator | POST /                                          | 200 | {"jsonrpc":
malformed over HTTP+JSON       | operator | POST /message:send                              | 400 | {]
no body                        | operator | POST /                                          | 200 |
no JSON-RPC                    | operator | POST /                                          | 200 | {"method":"SendMessage"}
an invalid JSON-RPC id         | operator | POST /                                          | 200 | {"jsonrpc":"2.0","id":{},"method":"GetTask"}
a batch                        | operator | POST /                                          | 200 | []
an unknown method              | operator | POST /                                          | 200 | $call Dance {}
no message                     | operator | POST /                                          | 200 | $call SendMessage {}
a duplicate id field           | operator | POST /                                          | 200 | $call GetTask {"id":"a","id":"b"}
an unknown agent               | operator | POST /agents/nobody                             | 404 | $send hello
an invalid agent name          | operator | POST /agents/No%20Body                          | 404 | $send hello
an unknown path                | operator | POST /agents/parrot/dance                       | 404 | {}
a path of dots                 | operator | GET /agents/../v1/agents                        | 404 |
an unknown task                | operator | POST /                                          | 200 | $call GetTask {"id":"t-1"}
an unknown task over HTTP+JSON | operator | GET /tasks/t-1                                  | 404 |
a wrong HTTP method            | operator | DELETE /agents/parrot                           | 405 |
an unknown HTTP method         | operator | BREW /agents/parrot                             | 405 |
an unsupported version         | operator | POST /agents/parrot {a2a-version: 0.2}          | 200 | $send hello
an unsupported content type    | operator | POST /message:send {content-type: text/plain}   | 415 | hello
an agent that fails            | user     | POST /agents/parrot                             | 200 | $send fail
an invalid agent response      | user     | POST /agents/parrot                             | 200 | $send garbage
a truncated agent response     | user     | POST /agents/parrot                             | 200 | $send break
an empty question              | operator | POST /v1/route                                  | 400 | {"text":" "}
an unknown member              | operator | POST /v1/route                                  | 400 | {"txet":"hi"}
our headers from a caller      | user     | POST /agents/parrot {kgents-agent: me}          | 200 | $send hello
a deep document                | operator | POST /                                          | 200 | [[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[
"#;

/// The caller of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerKind {
    /// May do everything.
    Operator,
    /// May use `parrot`.
    User,
    /// Has an invalid token.
    Forger,
    /// Has no token.
    Nobody,
}

/// A parsed row.
pub struct Request {
    pub name: String,
    pub who: CallerKind,
    pub method: String,
    pub path: String,
    pub headers: Vec<(String, String)>,
    pub status: u16,
    pub body: String,
}

/// Reads a row.
#[track_caller]
pub fn read(row: &str) -> Request {
    let cells: Vec<&str> = row.splitn(5, '|').map(str::trim).collect();
    let [name, who, target, status, rest @ ..] = cells.as_slice() else {
        panic!("malformed row: {row}");
    };
    let (target, header) = target.split_once(" {").unwrap_or((target, ""));
    let (method, path) = target.split_once(' ').unwrap();
    let body = body(rest.first().copied().unwrap_or_default());
    let mut headers = vec![
        ("a2a-version".to_owned(), "1.0".to_owned()),
        ("content-type".to_owned(), content_type(path).to_owned()),
    ];
    if let Some((name, value)) = header.trim_end_matches('}').split_once(": ") {
        headers.retain(|(other, _)| other != name);
        headers.push((name.to_owned(), value.to_owned()));
    }
    Request {
        name: (*name).to_owned(),
        who: match *who {
            "operator" => CallerKind::Operator,
            "user" => CallerKind::User,
            "forged" => CallerKind::Forger,
            _ => CallerKind::Nobody,
        },
        method: method.to_owned(),
        path: path.to_owned(),
        headers,
        status: status.parse().unwrap(),
        body,
    }
}

/// A message slightly above this size.
pub fn large(who: CallerKind, bytes: usize) -> Request {
    let mut request = read("large | nobody | POST /agents/parrot | 413 |");
    request.who = who;
    request.body = call("SendMessage", &message(&"x".repeat(bytes)).to_string());
    request
}

fn content_type(path: &str) -> &'static str {
    if path.contains("message:") {
        "application/a2a+json"
    } else {
        "application/json"
    }
}

fn call(method: &str, params: &str) -> String {
    format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{params}}}"#)
}

/// Expands the table's notation into a request body.
fn body(written: &str) -> String {
    let (word, rest) = written.split_once(' ').unwrap_or((written, ""));
    match word {
        "$send" => call("SendMessage", &message(rest).to_string()),
        "$message" => message(rest).to_string(),
        "$call" => {
            let (method, params) = rest.split_once(' ').unwrap();
            call(method, &body(params))
        }
        _ => written.to_owned(),
    }
}
