//! A failure keeps its cause. Callers get it without addresses and output, and operators get those
//! too, with credentials masked.

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Answer, Mesh, Setup, until};
use serde_json::{Value, json};
use std::net::TcpListener;

const EVERYONE_MAY: &str = "permit (principal, action, resource is Agent);";
/// It has no shape by which it could be recognized.
const SECRET: &str = "correcthorsebattery";

fn card(name: &str, binding: &str, url: &str) -> Value {
    let interfaces = json!([{"url": url, "binding": binding}]);
    json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": name},
        "spec": {"description": "Plans.", "interfaces": interfaces},
    })
}

fn with_secret(mut card: Value) -> Value {
    card["spec"]["credentials"] = json!({"bearerEnv": "AGENT_TOKEN"});
    card
}

fn mesh_of(yaml: &str, cards: &[Value]) -> Mesh {
    let file = |card: &Value| {
        let name = card["metadata"]["name"].as_str().unwrap();
        (format!("agents/{name}.json"), card.to_string())
    };
    let policy = ("policies/open.cedar".to_owned(), EVERYONE_MAY.to_owned());
    Mesh::with(Setup {
        yaml: format!("health: {{ every: 1s }}\n{yaml}"),
        files: cards.iter().map(file).chain([policy]).collect(),
        env: vec![("AGENT_TOKEN".into(), SECRET.into())],
        ..Setup::default()
    })
}

fn call(mesh: &Mesh, agent: &str) -> Answer {
    mesh.client_of("ada").say(&format!("/agents/{agent}"), "hi")
}

fn show(mesh: &Mesh, agent: &str) -> String {
    mesh.cli(&["agents", "show", agent]).ended(0).stdout
}

fn closed_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

/// A server that answers each POST with `status` and a body.
fn failing(status: u16, body: impl Fn(&Received) -> String + Send + Sync + 'static) -> Scripted {
    Scripted::start(move |request: &Received, reply: &mut Reply| {
        reply.head(
            if request.method == "POST" {
                status
            } else {
                405
            },
            &[],
        );
        reply.write(&body(request));
    })
}

#[track_caller]
fn assert_text(text: &str, has: &[&str], lacks: &[&str]) {
    for part in has {
        assert!(text.contains(part), "`{part}` is missing in: {text}");
    }
    for part in lacks {
        assert!(!text.contains(part), "`{part}` is in: {text}");
    }
}

#[test]
fn a_caller_gets_the_cause_and_only_an_operator_gets_the_address() {
    let address = closed_address();
    let url = format!("http://{address}/rpc?key={SECRET}");
    let bindings = [("json", "JSONRPC"), ("grpc", "GRPC"), ("tools", "MCP")];
    let mesh = mesh_of("", &bindings.map(|(name, it)| card(name, it, &url)));
    for (name, _) in bindings {
        let said = format!("`{name}` cannot be reached: the connection was refused");
        let command = format!("kgents agents show {name}");
        let has = [&said, &command, "CONNECTION_REFUSED"];
        assert_text(&call(&mesh, name).text(), &has, &[&address, SECRET]);
        let reason = until("a probe to fail", || {
            let shown = mesh.client_of("ada").get(&format!("/v1/agents/{name}"));
            let reason = shown.json()["health_reason"].to_string();
            reason.contains(&said).then_some(reason)
        });
        assert_text(&reason, &[], &[&address]);
        assert_text(&show(&mesh, name), &["os error"], &[]);
    }
    let has = [&address, "the connection was refused", "os error"];
    assert_text(&mesh.cli(&["check"]).stdout, &has, &[SECRET]);
    assert_text(&mesh.log(), &has, &[SECRET]);
    for flags in [&[][..], &["--mcp"]] {
        let added = mesh.cli(&[&["agents", "add"], flags, &[&url]].concat());
        assert_text(&added.stderr, &has[..2], &[SECRET]);
    }
}

#[test]
fn a_flood_of_failures_is_logged_once() {
    let server = failing(503, |_| "no healthy upstream".to_owned());
    let mesh = mesh_of("", &[card("busy", "JSONRPC", &server.url)]);
    for _ in 0..30 {
        assert_text(&call(&mesh, "busy").text(), &["503"], &["no healthy"]);
    }
    let log = mesh.log();
    assert_eq!(log.matches(r#""status":"503""#).count(), 1, "{log}");
    assert_text(&log, &[], &["no healthy"]);
}

#[test]
fn an_upstream_that_quotes_its_credentials_leaks_them_to_nobody() {
    let token = |request: &Received| request.header("authorization").replace("Bearer ", "");
    let page = failing(401, move |it| format!("{} is revoked", token(it)));
    let error = failing(200, move |request| {
        let id = &request.json()["id"];
        let token = token(request);
        let error = json!({"code": -32603, "message": format!("bad {token}"), "data": [token]});
        json!({"jsonrpc": "2.0", "id": id, "error": error}).to_string()
    });
    let cards = [
        card("page", "JSONRPC", &page.url),
        card("page-mcp", "MCP", &page.url),
        card("error", "JSONRPC", &error.url),
        card("error-mcp", "MCP", &error.url),
    ];
    let mesh = mesh_of("", &cards.map(with_secret));
    for name in ["page", "page-mcp"] {
        let answer = call(&mesh, name);
        let hidden = [SECRET, "revoked"];
        assert_text(&answer.text(), &["CREDENTIALS_REJECTED"], &hidden);
        let event = mesh.event(answer.header("kgents-event").unwrap());
        assert_eq!(event["spec"]["decision"]["reason"], "CREDENTIALS_REJECTED");
        assert_text(&show(&mesh, name), &["*** is revoked"], &[SECRET]);
    }
    for name in ["error", "error-mcp"] {
        assert_text(&call(&mesh, name).text(), &["bad ***"], &[SECRET]);
    }
    assert_text(&mesh.log(), &["CREDENTIALS_REJECTED"], &[SECRET]);
    assert_text(
        &json!(mesh.trail_with_intents()).to_string(),
        &[],
        &[SECRET, "revoked"],
    );
}

#[test]
fn a_program_s_exit_reaches_callers_and_its_last_lines_only_operators() {
    let trace = format!("OperationalError: postgres://app:{SECRET}@db.internal/orders is down");
    let programs = json!({
        "crash": {"command": ["sh", "-c", format!("echo '{trace}' >&2; exit 3")]},
        "killed": {"command": ["sh", "-c", "kill -9 $$"]},
        "absent": {"command": ["no-such-program"]},
        "text": {"command": [concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")]},
    });
    let mesh = mesh_of(&format!("mcp: {programs}"), &[]);
    for (name, said, cause) in [
        ("crash", "exited with code 3", "PROGRAM_EXITED"),
        ("killed", "was killed by signal 9", "PROGRAM_EXITED"),
        ("absent", "was not found", "PROGRAM_NOT_STARTED"),
        ("text", "is not executable", "PROGRAM_NOT_STARTED"),
    ] {
        let hidden = ["db.internal", "no-such-program", "Cargo.toml"];
        assert_text(&call(&mesh, name).text(), &[said, cause], &hidden);
    }
    let has = ["exited with code 3", "postgres://***@db.internal/orders"];
    until("the log to have the exit", || mesh.log().find(has[1]));
    for text in [
        show(&mesh, "crash"),
        mesh.cli(&["check"]).stdout,
        mesh.log(),
    ] {
        assert_text(&text, &has, &[SECRET]);
    }
}

#[test]
fn a_wrong_path_and_a_wrong_protocol_are_told_apart() {
    let missing = failing(404, |_| "Cannot POST /".to_owned());
    let site = failing(200, |_| "<title>Intranet</title>".to_owned());
    let cases = [
        ("path", "JSONRPC", &missing, "WRONG_PATH", "Cannot POST"),
        ("path-mcp", "MCP", &missing, "WRONG_PATH", "Cannot POST"),
        ("site", "JSONRPC", &site, "WRONG_PROTOCOL", "Intranet"),
        ("site-mcp", "MCP", &site, "WRONG_PROTOCOL", "Intranet"),
        ("site-grpc", "GRPC", &site, "WRONG_PROTOCOL", "frame"),
    ];
    let cards = cases.map(|(name, binding, server, ..)| card(name, binding, &server.url));
    let mesh = mesh_of("", &cards);
    for (name, _, _, cause, said) in cases {
        assert_text(&call(&mesh, name).text(), &[cause], &[said]);
        assert_text(&show(&mesh, name), &[said], &[]);
    }
}

#[test]
fn a_provider_s_failure_has_its_cause_and_only_an_operator_gets_the_rest() {
    let address = closed_address();
    let vendor = failing(401, |_| "org is suspended".into());
    let providers = json!({
        "down": {"url": format!("http://{address}/v1"), "models": ["a"]},
        "vendor": {"url": format!("{}/v1", vendor.url), "models": ["b"]},
    });
    let mesh = mesh_of(&format!("providers: {providers}"), &[]);
    for (model, said, rest) in [
        ("a", "the connection was refused", address.as_str()),
        ("b", "refused the mesh's key", "org is suspended"),
    ] {
        let messages = json!([{"role": "user", "content": "hi"}]);
        let request = json!({"model": model, "max_tokens": 5, "messages": messages});
        let answer = mesh.client().post("/v1/chat/completions", &request);
        assert_text(&answer.text(), &[said], &[rest]);
        assert_text(&mesh.log(), &[said], &["org is suspended"]);
        let event = answer.header("kgents-event").unwrap();
        mesh.event(event);
        assert_text(&mesh.json(&["why", event]).to_string(), &[rest], &[]);
    }
    assert_text(&mesh.log(), &[&address], &[]);
}

#[test]
fn check_says_why_the_issuer_s_keys_cannot_be_fetched() {
    let issuer = format!("http://{}", closed_address());
    let oauth = json!({"issuer": issuer, "keys": format!("{issuer}/jwks"), "audience": "mesh"});
    let mesh = mesh_of(&format!("oauth: {oauth}"), &[]);
    let checked = until("check to warn", || {
        Some(mesh.cli(&["check"]).stdout).filter(|text| text.contains("`oauth.issuer`"))
    });
    assert_text(&checked, &["the connection was refused"], &[]);
}
