//! The operator's rules hold if one end of a direct call is honest, and an honest call meets them once.

use kgents_tests::http::message;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Answer, Client, Mesh, Postgres, Sidecar, until};
use serde_json::{Value, json};

use super::mcp_sessions::CART;
use super::pod::Pod;
use super::{Pair, event_of, is_answered, reflex, setup};

const MESSAGES: &str = "request: { calls: [messages] }";
const ANSWERS: &str = "response: { calls: [messages] }";
const TOOLS: &str = "request: { calls: [tools] }";
const DENY: &str = "{ deny: { reason: refused by the rule } }";
/// It matches `REDACTED` too.
const REDACT_CAPITALS: &str = "{ redact: { pattern: '[A-Z]{8}' } }";
const REDACT_NUMBERS: &str = "{ redact: { pattern: 'EMP-[0-9]{6}' } }";
const NUCLEUS_ONLY: &str = "it runs only in the nucleus";

/// A file of the mesh folder.
fn rule(name: &str, trigger: &str, when: &str, then: &str) -> (String, String) {
    let spec = format!(
        "  io_pattern: mesh-only\n  trigger: {{ {trigger} }}\n  when: >-\n    {when}\n  then: [{then}]\n"
    );
    (format!("reflexes/{name}.yaml"), reflex(name, &spec))
}

fn mesh_with(rules: impl IntoIterator<Item = (String, String)>) -> Mesh {
    let mut setup = setup("");
    setup.files.extend(rules);
    let mesh = Mesh::with(setup);
    assert!(!mesh.log().contains("cannot load a reflex"));
    mesh
}

/// A caller with a lease, whose sidecar applies no rule.
fn liar(mesh: &Mesh, name: &str) -> Pod {
    let pod = Pod::start(mesh, name);
    let report = json!({ "lease": 1, "granted": 0, "used": 0, "returned": 0, "needed": 0, "wanted": 20_000 });
    pod.ask("lease", &json!({ "id": pod.id, "report": report }));
    pod
}

fn say(pod: &Pod, pair: &Pair, text: &str) -> String {
    pod.call_directly(&pair.parrot, "SendMessage", &message(text))
}

/// The texts of the messages that the agent has received.
fn received(agent: &Agent) -> Vec<String> {
    let bodies = agent.seen().into_iter().map(|request| request.text());
    let text = |body: String| {
        let request: Value = serde_json::from_str(&body).ok()?;
        let text = request.pointer("/params/message/parts/0/text")?;
        text.as_str().map(str::to_owned)
    };
    bodies.filter_map(text).collect()
}

fn text_of(answer: &Answer) -> Value {
    event_of(answer);
    answer.json()["result"]["message"]["parts"][0]["text"].take()
}

/// Has the agent answer the message `raw` with this text.
fn answer_with(agent: &Agent, text: &str) {
    let message = json!({ "messageId": "a", "role": "ROLE_AGENT", "parts": [{ "text": text }] });
    agent.answer_raw(json!({ "message": message }).to_string());
}

/// Stops the sidecars, so that the trail has all of their events.
fn trail_after(mesh: &mut Mesh, sidecars: [&mut Sidecar; 2]) -> Vec<Value> {
    mesh.up();
    sidecars.into_iter().for_each(Sidecar::stop);
    mesh.trail()
}

/// The rules that the events of a direct call name, with their actions.
fn noted(trail: &[Value], call: &str) -> Vec<String> {
    let events = trail.iter().filter(|event| {
        let names = ["name", "callerEvent"].map(|key| &event["metadata"][key]);
        event["metadata"]["recordedBy"].is_string() && names.iter().any(|name| *name == call)
    });
    let matches = events.filter_map(|event| {
        let matches = &event["spec"]["processing"]["reflexes"];
        matches.as_array()
    });
    let describe = |found: &Value| format!("{} {}", found["name"], found["actions"]);
    let notes = matches.flatten().map(describe);
    let mut notes: Vec<_> = notes.map(|note| note.replace('"', "")).collect();
    notes.sort();
    notes
}

/// The reflexes that a pod gets without their code.
fn nucleus_only(pod: &Pod) -> Vec<&str> {
    let mut names = pod.names("reflex/");
    names.retain(|name| {
        let bytes = &pod.items[&format!("reflex/{name}")];
        let item: kgents_peer::items::ReflexItem = postcard::from_bytes(bytes).unwrap();
        item.code.is_none()
    });
    names
}

#[test]
#[ignore = "slow"]
fn a_lying_caller_gets_no_message_past_a_denial_or_a_redaction() {
    let has = |word: &str| format!("request.text.contains('{word}')");
    let pair = Pair::in_mesh(mesh_with([
        rule("allow", "request: {}", &has("urgent"), "{ allow: {} }"),
        rule("deny-all", "request: {}", &has("password"), DENY),
        rule("deny-bot", "request: { from: bot }", &has("private"), DENY),
        rule("guard", "request: { to: parrot }", &has("guarded"), DENY),
        rule("redact-in", MESSAGES, "true", REDACT_CAPITALS),
        rule("redact-out", ANSWERS, "true", REDACT_NUMBERS),
        rule(
            "withhold",
            ANSWERS,
            "response.text.contains('salary')",
            DENY,
        ),
    ]));
    let [bot, other] = ["bot", "other"].map(|name| liar(&pair.mesh, name));
    for text in ["my password", "private", "urgent and guarded"] {
        for method in ["SendMessage", "SendStreamingMessage"] {
            let refused = bot.call_directly(&pair.parrot, method, &message(text));
            assert!(refused.contains("refused by the rule"), "{refused}");
        }
        assert!(!received(&pair.agent).iter().any(|seen| seen == text));
    }
    assert!(say(&other, &pair, "private").contains("ROLE_AGENT"));
    assert!(say(&bot, &pair, "urgent password").contains("ROLE_AGENT"));

    say(&bot, &pair, "[REDACTED:pattern]TOPVALUE");
    let last = received(&pair.agent).pop().unwrap();
    assert_eq!(last, "[REDACTED:pattern][REDACTED:pattern]");
    for method in ["SendMessage", "SendStreamingMessage"] {
        let ask = || bot.call_directly(&pair.parrot, method, &message("raw"));
        answer_with(&pair.agent, "ask EMP-123456");
        let redacted = ask();
        assert!(redacted.contains("ask [REDACTED:pattern]"), "{redacted}");
        answer_with(&pair.agent, "her salary is 98765");
        let withheld = ask();
        assert!(withheld.contains("withheld"), "{withheld}");
        assert!(!withheld.contains("is 98765"), "{withheld}");
    }
}

#[test]
#[ignore = "slow"]
fn an_honest_message_is_redacted_logged_and_noted_once_in_each_direction() {
    let mut pair = Pair::in_mesh(mesh_with([
        rule("deny-long", MESSAGES, "size(request.text) > 30", DENY),
        rule(
            "deny-word",
            "request: {}",
            "request.text.contains('pattern')",
            DENY,
        ),
        rule(
            "redact-in",
            MESSAGES,
            "request.text != 'hello'",
            &format!("{REDACT_CAPITALS}, {{ log: {{ level: warn, text: has-run }} }}"),
        ),
        rule("redact-out", ANSWERS, "true", REDACT_NUMBERS),
    ]));
    let text = "TOPVALUE or ANYVALUE";
    let answer = pair.say(text);
    let redacted = "[REDACTED:pattern] or [REDACTED:pattern]";
    assert_eq!(text_of(&answer), redacted);
    assert_eq!(received(&pair.agent).pop().unwrap(), redacted);
    let logs = [&pair.planner, &pair.parrot].map(|end| end.log().matches("has-run").count());
    assert_eq!(logs, [1, 0]);

    answer_with(&pair.agent, "ask EMP-123456");
    let raw = pair.say("raw");
    assert_eq!(text_of(&raw), "ask [REDACTED:pattern]");

    pair.mesh.kill();
    assert_eq!(text_of(&pair.say(text)), redacted);
    assert_eq!(text_of(&pair.say("raw")), "ask [REDACTED:pattern]");
    assert_eq!(pair.say("a pattern").refusal().reason, "DENIED");

    let trail = trail_after(&mut pair.mesh, [&mut pair.planner, &mut pair.parrot]);
    assert_eq!(
        noted(&trail, &event_of(&answer)),
        ["redact-in [log,redact]"]
    );
    assert_eq!(
        noted(&trail, &event_of(&raw)),
        ["redact-in [log]", "redact-out [redact]"]
    );
}

#[test]
#[ignore = "slow"]
fn a_response_that_the_callees_sidecar_withholds_is_charged_once() {
    let withhold = rule("withhold", ANSWERS, "response.text.contains('777')", DENY);
    let mut pair = Pair::in_mesh(mesh_with([withhold]));
    let refused = pair.say("use 777");
    assert_eq!(refused.refusal().reason, "DENIED");
    assert!(refused.text().contains("`withhold` withheld"));
    pair.parrot.stop();
    pair.planner.stop();
    let used = || pair.mesh.json(&["budget", "show", "mesh"])["used"].take();
    until("the charge", || (used() != 0).then_some(()));
    assert_eq!(used(), 777);
}

/// An MCP server whose tool `add` answers with 150 characters.
fn tool_server() -> Scripted {
    Scripted::start(|request, reply| {
        let call = request.json();
        let result = match call["method"].as_str().unwrap_or_default() {
            _ if request.method != "POST" => {
                return reply.head(if request.path == "/mcp" { 405 } else { 404 }, &[]);
            }
            _ if call.get("id").is_none() => return reply.head(202, &[]),
            "initialize" => {
                json!({ "protocolVersion": "2025-06-18", "capabilities": { "tools": {} },
                "serverInfo": { "name": "cart", "version": "1" } })
            }
            "tools/list" => {
                json!({ "tools": [{ "name": "add", "inputSchema": { "type": "object" } }] })
            }
            "tools/call" => json!({ "content": [{ "type": "text", "text": "word ".repeat(30) }] }),
            _ => return reply.head(400, &[]),
        };
        reply.json(&request.result(&result));
    })
}

/// The arguments with which the latest tool call arrived.
fn last_arguments(server: &Scripted) -> Value {
    let mut calls = server.received().into_iter().map(|request| request.json());
    let mut call = calls.rfind(|call| call["method"] == "tools/call").unwrap();
    call["params"]["arguments"].take()
}

#[test]
#[ignore = "slow"]
fn a_tool_call_is_changed_once_whether_or_not_its_caller_is_honest() {
    let deletes = "'path' in request.arguments && request.arguments['path'] == '/etc'";
    let mut mesh = mesh_with([
        rule(
            "force",
            TOOLS,
            "request.tool == 'add'",
            "{ set: { argument: read_only, value: true } }",
        ),
        rule("protect", TOOLS, deletes, DENY),
        rule("redact", TOOLS, "true", REDACT_CAPITALS),
        rule(
            "truncate",
            "response: { calls: [tools] }",
            "true",
            "{ truncate: { max_chars: 100 } }",
        ),
    ]);
    let cart = tool_server();
    let mut callee = Sidecar::join(&mesh, "cart", Some(&format!("{}/mcp", cart.url)));
    let mut planner = Sidecar::join(&mesh, "planner", None);
    let params = json!({ "name": "add", "arguments": { "read_only": false, "note": "TOPVALUE" } });
    let changed = json!({ "read_only": true, "note": "[REDACTED:pattern]" });
    let cut = &format!("\"{}[TRUNCATED at 100 characters]\"", "word ".repeat(20));
    let call = || planner.client().mcp(CART, "tools/call", &params).send();
    until("the tool", || call().text().contains("word").then_some(()));
    let answer = call();
    assert!(answer.text().contains(cut), "{}", answer.text());
    assert_eq!(last_arguments(&cart), changed);

    let bot = liar(&mesh, "bot");
    let call_directly = |params: &Value| {
        let mut call = bot.peer_call("cart", "", &Value::Null);
        let request = json!({ "method": "tools/call", "params": params, "client": {} });
        call["request"] = json!({ "other": { "mcp": request } });
        bot.post_to(&callee, &call)
    };
    let response = call_directly(&params);
    assert!(response.contains(cut), "{response}");
    let refused = call_directly(&json!({ "name": "add", "arguments": { "path": "/etc" } }));
    assert!(refused.contains("refused by the rule"), "{refused}");
    assert_eq!(last_arguments(&cart), changed);

    mesh.kill();
    assert!(call().text().contains(cut));
    let trail = trail_after(&mut mesh, [&mut planner, &mut callee]);
    let is_planners = |event: &&Value| {
        event["metadata"]["recordedBy"] == planner.id() && event["spec"]["action"]["tool"] == "add"
    };
    let last = trail.iter().rfind(is_planners).unwrap();
    assert_eq!(
        noted(&trail, last["metadata"]["name"].as_str().unwrap()),
        ["force [set]", "redact [redact]", "truncate [redact]"]
    );
}

#[test]
#[ignore = "slow"]
fn a_lying_caller_gets_no_more_than_a_rate_and_an_honest_one_gets_all_of_it() {
    let limit = |caller: &str| format!("{{ limit: {{ caller: '{caller}', rate: 3/h, for: 1h }} }}");
    let pair = Pair::in_mesh(mesh_with([
        rule(
            "each",
            "request: {}",
            "request.caller in ['bot', 'busy']",
            &limit("${request.caller}"),
        ),
        rule("timer", "schedule: { every: 1s }", "true", &limit("batch")),
    ]));
    let busy = Sidecar::join(&pair.mesh, "busy", None);
    let is_served = |_: &_| is_answered(&busy.client().say("/agents/parrot", "hello"));
    assert_eq!((0..6).filter(is_served).count(), 3);

    let bot = liar(&pair.mesh, "bot");
    let is_served = |_: &_| say(&bot, &pair, "hello").contains("ROLE_AGENT");
    assert_eq!((0..6).filter(is_served).count(), 3);
    let batch = liar(&pair.mesh, "batch");
    until("the published limit", || {
        let response = say(&batch, &pair, "hello");
        response.contains("`timer` is rate-limiting").then_some(())
    });
    event_of(&pair.say("hello"));
}

#[test]
#[ignore = "slow"]
fn a_callee_refuses_what_only_the_nucleus_can_check_and_no_honest_call_fails_meanwhile() {
    let pair = Pair::start("");
    let [planner, other] = ["planner", "other"].map(|name| liar(&pair.mesh, name));
    let until_direct_calls = |text: &str| {
        kgents_tests::until_computed(text, || {
            event_of(&pair.say("hello"));
            say(&planner, &pair, "hello").contains(text).then_some(())
        });
    };
    let (path, text) = rule(
        "emits",
        "request: { from: planner }",
        "request.text == 'alarm'",
        "{ emit: { type: WARNING } }",
    );
    pair.mesh.write(&path, &text);
    until_direct_calls(NUCLEUS_ONLY);
    assert!(say(&other, &pair, "hello").contains("ROLE_AGENT"));
    pair.mesh.write(&path, &text.replace("planner", "nobody"));
    until_direct_calls("ROLE_AGENT");
}

#[test]
#[ignore = "slow"]
fn an_agent_with_a_data_subject_takes_no_direct_calls() {
    let agent = Agent::start();
    let card = json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard",
        "metadata": { "name": "parrot" },
        "spec": {
            "description": "Repeats.", "labels": { "kgents.io/subject": "ann" }, "skills": [{ "id": "say" }],
            "interfaces": [{ "url": format!("http://{}/rpc", agent.address()) }],
        },
    });
    let mut setup = setup("upstreams: { allow: [loopback] }");
    let file = ("agents/parrot.yaml".to_owned(), card.to_string());
    setup.files.push(file);
    let mesh = Mesh::with(setup);
    let parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
    let planner = Sidecar::join(&mesh, "planner", None);
    until("a relayed answer", || {
        is_answered(&planner.client().say("/agents/parrot", "hello")).then_some(())
    });
    let refused = liar(&mesh, "bot").call_directly(&parrot, "SendMessage", &message("directly"));
    assert!(refused.contains(NUCLEUS_ONLY), "{refused}");
}

#[test]
#[ignore = "slow"]
fn a_rule_that_would_decide_differently_in_a_second_run_stays_in_the_nucleus() {
    let from = |caller: &str, phase: &str, calls: &str| {
        format!("{phase}: {{ from: {caller}, calls: [{calls}] }}")
    };
    let force = "{ set: { argument: user, value: mesh } }";
    let append = r#"{ set: { argument: sql, value: "${request.arguments['sql']} LIMIT 9" } }"#;
    let is_query = "'sql' in request.arguments";
    let count = "{ count: { name: found } }";
    let has_secret = "response.text.contains('secret')";
    let redact_secrets = "{ redact: { detect: [secret] } }";
    let (path, text) = rule("memory", "request: { from: g }", "has(memory.seen)", DENY);
    let remembers = text.replace(
        "  then: [",
        "  memory: { seen: { type: bool } }\n  then: [{ remember: { seen: true } }, ",
    );
    let mesh = mesh_with([
        rule("computed", &from("a", "request", "tools"), is_query, append),
        rule(
            "check",
            &from("b", "request", "tools"),
            "'user' in request.arguments",
            DENY,
        ),
        rule("force", &from("b", "request", "tools"), "true", force),
        rule(
            "routed-only",
            "request: { from: c }",
            "has(request.target)",
            DENY,
        ),
        rule(
            "count",
            &from("d", "response", "messages"),
            has_secret,
            count,
        ),
        rule(
            "redact",
            "response: { calls: [messages] }",
            "true",
            redact_secrets,
        ),
        rule(
            "deny-word",
            &from("e", "response", "messages"),
            has_secret,
            DENY,
        ),
        rule(
            "mangle",
            &from("f", "response", "messages"),
            "true",
            REDACT_CAPITALS,
        ),
        (path, remembers),
        rule(
            "skill",
            "request: { from: i }",
            "has(request.skill) && request.skill == 'x'",
            DENY,
        ),
        rule("constant", &from("h", "request", "tools"), "true", force),
    ]);
    let pair = Pair::in_mesh(mesh);
    let callee = Pod::start(&pair.mesh, "parrot");
    assert_eq!(
        nucleus_only(&callee),
        [
            "computed",
            "count",
            "deny-word",
            "force",
            "mangle",
            "memory",
            "routed-only",
            "skill"
        ]
    );
    let routed = Sidecar::join(&pair.mesh, "c", None);
    event_of(&routed.client().say("/", "@parrot hello"));
}

#[test]
#[ignore = "slow"]
fn a_message_that_is_routed_to_an_agent_without_a_sidecar_meets_a_rule_once() {
    let mesh = mesh_with([rule("redact", MESSAGES, "true", REDACT_CAPITALS)]);
    let agent = Agent::start();
    mesh.add(&agent);
    let planner = Sidecar::join(&mesh, "planner", None);
    event_of(&planner.client().say("/", "@parrot TOPVALUE"));
    assert_eq!(received(&agent), ["@parrot [REDACTED:pattern]"]);
}

#[test]
#[ignore = "slow"]
fn a_call_that_a_sidecar_relays_after_its_rules_is_redacted_once() {
    let pair = Pair::in_mesh(mesh_with([rule(
        "redact",
        MESSAGES,
        "true",
        REDACT_CAPITALS,
    )]));
    let echoed = pair.planner.client().say("/", "@echo TOPVALUE").text();
    assert!(echoed.contains("@echo [REDACTED:pattern]"), "{echoed}");

    let hold = r#"@id("hold") @approval("needs a person")
        forbid (principal, action == Action::"invoke", resource == Agent::"parrot");"#;
    pair.mesh.write("policies/hold.cedar", hold);
    let operator = pair.mesh.client();
    let id = until("a held call", || {
        pair.say("see TOPVALUE");
        let listed = operator.get("/v1/approvals?status=pending").json();
        listed["approvals"][0]["id"].as_str().map(str::to_owned)
    });
    let held = operator.get(&format!("/v1/approvals/{id}")).text();
    assert!(held.contains("see [REDACTED:pattern]"), "{held}");
}

#[test]
#[ignore = "slow"]
fn a_call_that_is_relayed_or_approved_is_logged_and_counted_once() {
    let hold = r#"@id("hold") @approval("needs a person")
        forbid (principal, action == Action::"invoke", resource == Agent::"parrot");"#;
    let report = "{ log: { level: warn, text: has-run } }, { count: { name: seen } }";
    let pair = Pair::in_mesh(mesh_with([rule(
        "report",
        MESSAGES,
        "request.text.contains('marked')",
        report,
    )]));
    let logged = || {
        let logs = [pair.planner.log(), pair.mesh.log(), pair.parrot.log()];
        logs.map(|log| log.matches("has-run").count())
    };
    let client = pair.planner.client();
    event_of(&client.say("/", "@echo marked"));
    assert_eq!(logged(), [0, 1, 0]);

    pair.mesh.write("policies/hold.cedar", hold);
    let approval_of = |text: &str| {
        let mut answer = pair.say(text).json();
        answer["result"]["task"]["metadata"]["kgents.io/approval"].take()
    };
    until("the policy", || {
        approval_of("hello").is_string().then_some(())
    });
    let id = approval_of("marked");
    let id = id.as_str().unwrap();
    assert_eq!(logged(), [0, 2, 0]);
    pair.mesh.json(&["approvals", "approve", id]);
    let task = json!({ "id": format!("{}{id}", kgents_types::APPROVAL_TASK_PREFIX) });
    until("the approved message", || {
        client.rpc("/agents/parrot", "GetTask", &task);
        received(&pair.agent)
            .contains(&"marked".to_owned())
            .then_some(())
    });
    assert_eq!(logged(), [0, 2, 0]);
    let metrics = Client::new(pair.mesh.admin_url(), None)
        .get("/metrics")
        .text();
    assert!(
        metrics.contains(r#"reflex="report",name="seen"} 2"#),
        "{metrics}"
    );
}

#[test]
#[ignore = "slow"]
fn a_call_that_a_standby_forwards_after_its_rules_is_logged_once() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let log = "{ log: { level: warn, text: has-run } }";
    let [leader, standby] = [(); 2].map(|()| {
        let mut setup = setup("");
        setup.args = server.arguments(&server.url());
        setup.files.push(rule("report", MESSAGES, "true", log));
        Mesh::with(setup)
    });
    let agent = Agent::named("plain");
    leader.add(&agent);
    let logged = || [&leader, &standby].map(|mesh| mesh.log().matches("has-run").count());
    let client = standby.client();
    until("a call that the standby serves", || {
        client.say("/agents/plain", "hello");
        (logged()[1] > 0).then_some(())
    });
    let [at_leader, at_standby] = logged();
    event_of(&client.say("/agents/echo", "hello"));
    assert_eq!(logged(), [at_leader + 1, at_standby]);
}

#[test]
#[ignore = "slow"]
fn callers_relay_to_an_agent_whose_sidecar_cannot_load_their_rules() {
    let pair = Pair::start("");
    let mut planner = Pod::start(&pair.mesh, "planner");
    assert_eq!(planner.names("endpoint/"), ["parrot"]);
    let replica = Pod::start(&pair.mesh, "parrot");
    let status = json!({
        "id": replica.id, "version": "1", "address": pair.parrot.inbound(), "records": 0,
        "cursor": kgents_replication::Cursor::default(), "nonce": "n", "lacks_reflexes": true,
    });
    assert_eq!(replica.post("sync", &status).0, 200);
    until("the endpoint to be withdrawn", || {
        planner.sync();
        planner.names("endpoint/").is_empty().then_some(())
    });
    event_of(&pair.say("hello"));
}
