//! Runs the binary against a fake mesh, and checks its requests, output and exit code.

use crate::fake;

use std::io::Write as _;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use fake::{FakeMesh, Reply, claim, kgents};
use serde_json::{Value, json};

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

fn parsed(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

fn code(output: &Output) -> i32 {
    output.status.code().unwrap_or_else(|| panic!("{output:?}"))
}

const ROUTED_HEADERS: &[(&str, &str)] = &[
    ("kgents-agent", "b-gent"),
    ("kgents-cluster", "local"),
    ("kgents-method", "search"),
    ("kgents-confidence", "0.9300"),
    ("kgents-fallback", "false"),
    ("kgents-event", "evt-1"),
];

fn message(text: &str) -> Value {
    json!({"message": {"messageId": "m", "role": "ROLE_AGENT", "parts": [{"text": text}]}})
}

#[test]
fn ask_sends_an_a2a_message_as_the_operator_and_prints_who_answered() {
    let mesh = FakeMesh::start(|_| Reply::result(message("1,000 tokens")).with(ROUTED_HEADERS));
    let output = mesh.run(&["ask", "how many tokens are left?"]);
    assert_eq!(
        stdout(&output),
        "1,000 tokens\n— b-gent in local · search, 93 % confidence · evt-1\n"
    );
    assert_eq!(code(&output), 0);
    let seen = &mesh.seen()[0];
    assert_eq!(seen.line, "POST /");
    assert_eq!(seen.subject, "spiffe://mesh.test/users/ada");
    assert_eq!(seen.a2a_version, "1.0");
    assert_eq!(seen.body["method"], "SendMessage");
    assert_eq!(
        seen.body["params"]["message"]["parts"][0]["text"],
        "how many tokens are left?"
    );
}

#[test]
fn ask_as_json_has_the_head_and_the_whole_result() {
    let mesh = FakeMesh::start(|_| Reply::result(message("x")).with(ROUTED_HEADERS));
    let output = mesh.run(&["ask", "x", "--output", "json"]);
    assert_eq!(
        parsed(&output),
        json!({"agent": "b-gent", "cluster": "local", "method": "search", "confidence": 0.93,
               "fallback": false, "event": "evt-1", "result": message("x")})
    );
}

#[test]
fn an_answer_of_the_fallback_is_printed_and_exits_with_3() {
    let mesh = FakeMesh::start(|_| {
        Reply::result(message("?")).with(&[("kgents-agent", "echo"), ("kgents-fallback", "true")])
    });
    let output = mesh.run(&["ask", "x"]);
    assert_eq!(stdout(&output), "?\n— echo · fallback, no agent matched\n");
    assert_eq!(code(&output), 3);
}

#[test]
fn an_empty_message_has_the_same_hint_in_every_command() {
    let mesh = FakeMesh::start(|_| Reply::result(message("x")));
    for line in [&["ask", " "][..], &["route", ""], &["call", "b-gent", ""]] {
        let output = mesh.run(line);
        let printed = "error: the message is empty\nhint: pass the text in quotes, like \"who can translate?\"\n";
        assert_eq!((code(&output), &*stderr(&output)), (2, printed), "{line:?}");
    }
}

#[test]
fn call_sends_words_and_data_to_the_agent_named() {
    let mesh = FakeMesh::start(|_| Reply::result(message("done")));
    let output = mesh.run(&["call", "b-gent", "allocate", "--json", r#"{"tokens": 5.0}"#]);
    assert_eq!(code(&output), 0, "{output:?}");
    let seen = &mesh.seen()[0];
    assert_eq!(seen.line, "POST /agents/b-gent");
    assert_eq!(
        seen.body["params"]["message"]["parts"][1],
        json!({"data": {"tokens": 5.0}})
    );
}

#[test]
fn each_refusal_has_its_exit_code_message_and_hint() {
    for (status, rpc_code, reason, exit) in [
        (401, -32050, "UNAUTHENTICATED", 4),
        (403, -32051, "DENIED", 4),
        (404, -32052, "UNKNOWN_AGENT", 1),
        (200, -32053, "NOBODY_FOUND", 3),
        (429, -32054, "BUDGET_EXHAUSTED", 1),
        (200, -32055, "UNREACHABLE", 5),
        (200, -32056, "TIMED_OUT", 5),
        (503, -32057, "UNAVAILABLE", 5),
    ] {
        let mesh = FakeMesh::start(move |_| Reply::rpc_error(status, rpc_code, reason, "no way"));
        let output = mesh.run(&["call", "b-gent", "x", "--output", "json"]);
        assert_eq!(code(&output), exit, "{reason}");
        assert_eq!(stderr(&output), "error: no way\nhint: fix it\n");
        assert_eq!(
            parsed(&output),
            json!({"error": {"code": reason, "message": "no way", "hint": "fix it", "exit": exit}})
        );
    }
}

#[test]
fn a_stream_is_printed_regardless_of_chunk_boundaries() {
    let event = |result: Value| {
        format!(
            "data: {}\n\n",
            json!({"jsonrpc": "2.0", "id": 1, "result": result})
        )
    };
    let piece = |text: &str, append: bool| {
        event(
            json!({"artifactUpdate": {"taskId": "t", "contextId": "c", "append": append,
                     "artifact": {"artifactId": "a", "parts": [{"text": text}]}}}),
        )
    };
    let done = event(json!({"statusUpdate": {"taskId": "t", "contextId": "c",
                            "status": {"state": "TASK_STATE_COMPLETED"}}}));
    let text = format!(
        ": hello\n\n{}{}{done}",
        piece("Guten ", false),
        piece("Tag", true)
    );
    let (start, end) = text.split_at(text.len() / 2 + 7);
    let pieces = vec![start.to_owned(), end.to_owned()];
    let mesh = FakeMesh::start(move |_| {
        Reply {
            pieces: pieces.clone(),
            streams: true,
            ..Reply::default()
        }
        .with(ROUTED_HEADERS)
    });
    let output = mesh.run(&["call", "b-gent", "x", "--stream"]);
    assert_eq!(
        stdout(&output),
        "Guten Tag\n— b-gent in local · search, 93 % confidence · evt-1\n"
    );
    assert_eq!(code(&output), 0);
    assert_eq!(mesh.seen()[0].body["method"], "SendStreamingMessage");
    let output = mesh.run(&["call", "b-gent", "x", "--stream", "--output", "json"]);
    let lines: Vec<Value> = stdout(&output)
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(lines.len(), 3);
    assert_eq!(
        lines[2]["result"]["statusUpdate"]["status"]["state"],
        "TASK_STATE_COMPLETED"
    );
}

#[test]
fn a_stream_request_handles_a_refusal_or_a_unary_response() {
    let refused = FakeMesh::start(|_| Reply::rpc_error(403, -32051, "DENIED", "no"));
    assert_eq!(code(&refused.run(&["ask", "x", "--stream"])), 4);
    let at_once = FakeMesh::start(|_| Reply::result(message("here")).with(ROUTED_HEADERS));
    let output = at_once.run(&["ask", "x", "--stream"]);
    assert!(stdout(&output).starts_with("here\n— b-gent"), "{output:?}");
}

#[test]
fn a_task_that_failed_is_printed_and_exits_with_1() {
    let mesh = FakeMesh::start(|_| {
        Reply::result(json!({"task": {"id": "t", "contextId": "c", "status": {
            "state": "TASK_STATE_FAILED", "message": {"parts": [{"text": "disk full"}]}}}}))
    });
    let output = mesh.run(&["call", "b-gent", "x"]);
    assert_eq!(stdout(&output), "disk full\n— the mesh · failed\n");
    assert_eq!(code(&output), 1);
}

#[test]
fn route_prints_the_decision_unchanged_and_sets_the_exit_code() {
    let route = json!({"id": "evt-1", "agent": null, "cluster": null, "method": "fallback",
        "confidence": 0.0, "fallback": true, "reason": "nothing fits", "revision": 3, "encoder": null,
        "alternatives": [], "policy": {"allowed": false, "policy": "default-deny", "policies_checked": []}});
    let reply = route.clone();
    let mesh = FakeMesh::start(move |_| Reply::json(reply.clone()));
    let output = mesh.run(&["route", "mow the lawn", "--output", "json"]);
    assert_eq!(parsed(&output), route);
    assert_eq!(code(&output), 3);
    assert_eq!(mesh.seen()[0].line, "POST /v1/route");
    assert_eq!(mesh.seen()[0].body, json!({"text": "mow the lawn"}));
}

#[test]
fn agents_add_waits_until_the_policy_is_loaded() {
    let policies = std::sync::Arc::new(std::sync::OnceLock::<std::path::PathBuf>::new());
    let watched = std::sync::Arc::clone(&policies);
    let polls = AtomicUsize::new(0);
    let mesh = FakeMesh::start(move |seen| match seen.line.as_str() {
        "POST /v1/agents" => {
            Reply::json(json!({"name": "planner", "revision": 7, "created": true}))
        }
        // Like the folder watcher: the policy is active one poll after the file appears.
        "GET /policies"
            if polls.fetch_add(1, Ordering::Relaxed) > 0
                && watched.get().is_some_and(|path| path.exists()) =>
        {
            Reply::json(json!({"ids": ["operator", "allow-planner"]}))
        }
        "GET /policies" => Reply::json(json!({"ids": ["operator"]})),
        _ => Reply::rpc_error(404, -32052, "UNKNOWN_AGENT", "no such agent"),
    });
    let file = mesh.mesh_dir.path().join("policies/allow-planner.cedar");
    policies.set(file.clone()).unwrap();
    let url = "http://127.0.0.1:9/.well-known/agent-card.json";
    let output = mesh.run(&[
        "agents", "add", url, "--allow", "everyone", "--output", "json",
    ]);
    assert_eq!(code(&output), 0, "{output:?}");
    assert_eq!(
        parsed(&output),
        json!({"name": "planner", "revision": 7, "created": true,
               "policy": file.to_str().unwrap(), "in_force": true})
    );
    let text = std::fs::read_to_string(&file).unwrap();
    assert!(
        text.contains(r#"principal in Group::"everyone""#)
            && text.contains(r#"resource == Agent::"planner""#)
    );
    let seen = mesh.seen();
    assert_eq!(seen[0].body, json!({"url": url, "probe": true}));
    assert_eq!(seen[0].subject, "spiffe://mesh.test/users/ada");
    assert_eq!(seen.len(), 3, "{seen:?}");
    assert_eq!(
        seen[1].subject,
        "spiffe://mesh.test/gateways/kgents-admin-reader"
    );
}

#[test]
fn agents_are_listed_shown_and_removed() {
    let agent = json!({"name": "planner", "description": "Plans.", "version": "1", "cluster": "local",
        "health": "healthy", "health_reason": "fast", "skills": [], "interfaces": [], "source": "file"});
    let listing = json!({"revision": 1, "agents": [agent.clone()]});
    let mesh = FakeMesh::start(move |seen| match seen.line.as_str() {
        "GET /v1/agents" => Reply::json(listing.clone()),
        "GET /v1/agents/planner" => Reply::json(agent.clone()),
        _ => Reply {
            status: 204,
            ..Reply::default()
        },
    });
    let output = mesh.run(&["agents", "list"]);
    assert_eq!(
        stdout(&output),
        "NAME     HEALTH   SKILLS  CLUSTER  SIGNED BY  DESCRIPTION\nplanner  healthy  0       local    nobody     Plans.\n"
    );
    assert_eq!(
        parsed(&mesh.run(&["agents", "list", "-o", "json"]))["revision"],
        1
    );
    assert!(stdout(&mesh.run(&["agents", "show", "planner"])).contains("healthy (fast)"));
    let output = mesh.run(&["agents", "remove", "planner"]);
    assert_eq!(
        (stdout(&output).as_str(), code(&output)),
        ("removed planner\n", 0)
    );
    assert_eq!(
        mesh.seen().last().unwrap().line,
        "DELETE /v1/agents/planner"
    );
}

#[test]
fn a_malformed_response_is_an_error() {
    for (status, body, exit) in [(200, "<html>", 1), (502, "<html>", 5), (200, "{}", 1)] {
        let mesh = FakeMesh::start(move |_| Reply {
            status,
            pieces: vec![body.to_owned()],
            ..Reply::default()
        });
        let output = mesh.run(&["call", "b-gent", "x"]);
        assert_eq!(
            (code(&output), stdout(&output).as_str()),
            (exit, ""),
            "{status} {body}"
        );
        assert!(stderr(&output).starts_with("error: "));
    }
}

#[test]
fn an_unavailable_mesh_exits_with_5_and_a_hint() {
    let dir = tempfile::tempdir().unwrap();
    let check = |message: &str| {
        let output = kgents(dir.path(), &["agents", "list"]);
        assert_eq!(code(&output), 5);
        assert!(stderr(&output).contains(message), "{output:?}");
        assert!(stderr(&output).contains("hint: "), "{output:?}");
    };
    check("no mesh is running");
    let port = kgents_free_port::free_port();
    let lock = claim(dir.path(), port, dir.path());
    check("cannot reach the mesh");
    let (run, aside) = (dir.path().join("run.json"), dir.path().join("aside"));
    std::fs::rename(&run, &aside).unwrap();
    check("one is starting");
    std::fs::rename(&aside, &run).unwrap();
    drop(lock);
    check("is no longer running");
    std::fs::write(dir.path().join("run.json"), "{").unwrap();
    check("cannot read");
}

#[test]
fn a_usage_error_exits_with_2_and_honours_json_output() {
    let dir = tempfile::tempdir().unwrap();
    let output = kgents(dir.path(), &["agents", "add", "--output", "json"]);
    assert_eq!(code(&output), 2);
    assert_eq!(parsed(&output)["error"]["code"], "USAGE");
    for arguments in [
        ["call", "NOT A NAME", "x"],
        ["token", "--ttl", "soon"],
        ["ask", " ", "-v"],
    ] {
        assert_eq!(code(&kgents(dir.path(), &arguments)), 2, "{arguments:?}");
    }
}

#[test]
fn token_prints_only_a_token_for_the_requested_subject() {
    let dir = tempfile::tempdir().unwrap();
    let output = kgents(dir.path(), &["token"]);
    let token = stdout(&output);
    assert_eq!(token.trim().split('.').count(), 3, "{output:?}");
    // A newly created key usually means the wrong data folder, so there is a note.
    assert_eq!(stderr(&output).lines().count(), 1, "{output:?}");
    assert!(stderr(&output).contains("had no key"), "{output:?}");
    assert_eq!(stderr(&kgents(dir.path(), &["token"])), "");
    assert_eq!(token.lines().count(), 1);
    let check = |arguments: &[&str], subject: &str, audience: &str| {
        let output = kgents(
            dir.path(),
            &[&["token", "--output", "json"], arguments].concat(),
        );
        let token = parsed(&output);
        assert_eq!(
            (&token["subject"], &token["audience"]),
            (&json!(subject), &json!(audience))
        );
    };
    check(&[], "spiffe://mesh.local/users/ada", "mesh.local");
    check(
        &["--user", "eve"],
        "spiffe://mesh.local/users/eve",
        "mesh.local",
    );
    check(
        &["--agent", "x", "--audience", "y"],
        "spiffe://mesh.local/agents/x",
        "y",
    );
    assert_eq!(
        code(&kgents(
            dir.path(),
            &["token", "--user", "a", "--agent", "b"]
        )),
        2
    );
    assert_eq!(code(&kgents(dir.path(), &["token", "--user", "a/b"])), 2);
}

#[test]
fn pheromones_are_emitted_and_listed() {
    let mesh = FakeMesh::start(|seen| {
        if seen.line.starts_with("GET") {
            Reply::json(
                json!({"pheromones": [{"type": "WARNING", "intensity": 0.5, "source": "ada"}]}),
            )
        } else {
            Reply::json(json!({"id": "p-1"}))
        }
    });
    let output = mesh.run(&[
        "pheromones",
        "emit",
        "WARNING",
        "--target",
        "planner",
        "--payload",
        "[1]",
    ]);
    assert_eq!(stdout(&output), "emitted WARNING\n");
    assert_eq!(
        mesh.seen()[0].body,
        json!({"type": "WARNING", "target": "planner", "payload": [1]})
    );
    assert!(stdout(&mesh.run(&["pheromones", "list"])).contains("WARNING  50 %"));
    assert_eq!(mesh.seen()[1].line, "GET /v1/pheromones?limit=100");
}

#[test]
fn check_reports_problems_and_sets_its_exit_code() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("m");
    assert_eq!(code(&kgents(dir.path(), &["init", "m", "--no-encoder"])), 0);
    std::fs::write(folder.join("mesh.yaml"), "listen: here\n").unwrap();
    let output = kgents(dir.path(), &["check", "m", "--output", "json"]);
    let report = parsed(&output);
    assert_eq!((code(&output), &report["ok"]), (1, &json!(false)));
    let findings = report["findings"].as_array().unwrap();
    let wrong: Vec<&Value> = findings
        .iter()
        .filter(|one| one["level"] == "fail")
        .collect();
    assert_eq!(wrong.len(), 1, "{report}");
    assert!(
        wrong[0]["message"]
            .as_str()
            .unwrap()
            .contains("line 1: listen")
    );
}

#[test]
fn check_reports_policies_and_reflexes_despite_other_errors() {
    let dir = tempfile::tempdir().unwrap();
    for (file, text) in [
        ("m/mesh.yaml", "listen: here\n"),
        ("m/policies/a.cedar", "permit (everyone);"),
        ("m/reflexes/a.yaml", "a: 1\n"),
    ] {
        let path = dir.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    // Not UTF-8.
    std::fs::write(dir.path().join("m/policies/b.cedar"), [0xff]).unwrap();
    let report = parsed(&kgents(dir.path(), &["check", "m", "--output", "json"]));
    let findings = report["findings"].as_array().unwrap().iter();
    let wrong = findings.filter(|one| one["level"] == "fail");
    let subjects: Vec<&Value> = wrong.map(|one| &one["subject"]).collect();
    assert_eq!(
        subjects,
        ["mesh folder", "mesh folder", "policies", "reflexes"],
        "{report}"
    );
}

#[test]
fn check_names_missing_keys_that_would_prevent_startup() {
    let dir = tempfile::tempdir().unwrap();
    let yaml = "cards: {signers: {a: gone.pem}}\n\
                oauth: {issuer: 'https://a.example', keys: gone.json}\n";
    std::fs::write(dir.path().join("mesh.yaml"), yaml).unwrap();
    let output = kgents(dir.path(), &["check", "--output", "json"]);
    let report = parsed(&output);
    assert_eq!(code(&output), 1, "{report}");
    let findings = report["findings"].as_array().unwrap().iter();
    let wrong = findings.filter(|one| one["level"] == "fail");
    let messages: Vec<&str> = wrong.filter_map(|one| one["message"].as_str()).collect();
    assert_eq!(messages.len(), 2, "{report}");
    assert!(messages[0].contains("`cards.signers.a`"), "{report}");
    assert!(messages[1].contains("`oauth.keys`"), "{report}");
}

#[test]
fn check_probes_the_shared_route_cache() {
    let dir = tempfile::tempdir().unwrap();
    // Nothing listens on this port.
    let yaml = "decisions: {shared: 'redis://127.0.0.1:1'}\n";
    std::fs::write(dir.path().join("mesh.yaml"), yaml).unwrap();
    let report = parsed(&kgents(dir.path(), &["check", "--output", "json"]));
    let mut findings = report["findings"].as_array().unwrap().iter();
    let shared = findings.find(|one| one["subject"] == "decisions");
    assert_eq!(shared.unwrap()["level"], "warn", "{report}");
}

#[test]
fn check_asks_the_running_mesh_whether_it_is_ready() {
    for (status, body, level) in [
        (200, "ready\n", "ok"),
        (
            200,
            "ready, but the newest policies are not in force\n",
            "warn",
        ),
        (503, "not yet\n", "fail"),
    ] {
        let mesh = FakeMesh::start(move |_| Reply {
            status,
            pieces: vec![body.to_owned()],
            ..Reply::default()
        });
        std::fs::write(mesh.mesh_dir.path().join("mesh.yaml"), "").unwrap();
        let report = parsed(&mesh.run(&["check", "--output", "json"]));
        let findings = report["findings"].as_array().unwrap();
        let readiness = findings
            .iter()
            .find(|one| one["subject"] == "readiness")
            .unwrap();
        assert_eq!(readiness["level"], level);
        assert_eq!(mesh.seen()[0].line, "GET /readyz");
    }
}

#[test]
fn completions_exist_for_every_shell() {
    let dir = tempfile::tempdir().unwrap();
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = kgents(dir.path(), &["completions", shell]);
        assert!(stdout(&output).contains("pheromones"), "{shell}");
    }
}

#[test]
fn a_closed_pipe_does_not_panic() {
    let data = tempfile::tempdir().unwrap();
    std::fs::write(data.path().join("wrong.yaml"), "kind: Reflex\n").unwrap();
    for arguments in [
        // Prints its errors on stderr.
        &["reflex", "test", "wrong.yaml"][..],
        &["reflex", "check", "wrong.yaml"],
        &["schema", "reflex"],
        &["completions", "bash"],
        &["--help"],
        &["nonsense"],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let status = Command::new(env!("CARGO_BIN_EXE_kgents"))
            .args(arguments)
            .env("KGENTS_DATA", data.path())
            .current_dir(data.path())
            .stdout(writer.try_clone().unwrap())
            .stderr(writer)
            .status()
            .unwrap();
        assert!(
            matches!(status.code(), Some(0..=2)),
            "{arguments:?}: {status}"
        );
    }
}

#[test]
fn an_unreadable_reflex_does_not_hide_the_others() {
    let data = tempfile::tempdir().unwrap();
    let rules = data.path().join("rules");
    std::fs::create_dir(&rules).unwrap();
    std::fs::write(rules.join("a.yaml"), b"kind: R\xe9flex\n").unwrap();
    std::fs::write(rules.join("b.yaml"), "knd: Reflex\n").unwrap();
    std::os::unix::fs::symlink("/dev/null", rules.join("c.yaml")).unwrap();
    std::fs::write(rules.join("d.yaml"), b"\0asm\x0d\0\x01\0\xff").unwrap();
    let pipe = rules.join("e.yaml");
    assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());
    let output = kgents(data.path(), &["reflex", "check", "rules"]);
    let printed = stdout(&output);
    for part in [
        "invalid UTF-8\n --> rules/a.yaml:1:8",
        "unknown key `knd`; did you mean `kind`?",
        "`rules/c.yaml` is not a regular file",
        "expected YAML source, found a compiled reflex",
        "`rules/e.yaml` is not a regular file",
    ] {
        assert!(printed.contains(part), "no {part} in {printed}");
    }
    assert_eq!(code(&output), 1);
    let output = kgents(data.path(), &["reflex", "test", "rules"]);
    let printed = stdout(&output);
    for file in ["a.yaml", "b.yaml", "c.yaml", "d.yaml", "e.yaml"] {
        assert!(
            printed.contains(&format!("failed  rules/{file} (")),
            "no {file} in {printed}"
        );
    }
    assert_eq!(code(&output), 1);
}

#[test]
fn valid_reflexes_are_tested_despite_an_invalid_one() {
    let data = tempfile::tempdir().unwrap();
    for name in ["one", "two"] {
        let new = kgents(data.path(), &["reflex", "new", name, "--on", "request"]);
        assert_eq!(code(&new), 0, "{new:?}");
    }
    std::fs::write(data.path().join("bad.yaml"), "knd: Reflex\n").unwrap();
    let files = ["one.yaml", "bad.yaml", "two.yaml"];
    let output = kgents(
        data.path(),
        &[&["reflex", "test", "-o", "json"][..], &files].concat(),
    );
    assert_eq!(code(&output), 1, "{output:?}");
    let printed = parsed(&output);
    for (place, (file, ok)) in files.into_iter().zip([true, false, true]).enumerate() {
        let one = &printed[place];
        assert_eq!((&one["file"], &one["ok"]), (&json!(file), &json!(ok)));
        assert_eq!(one["examples"] == 0, !ok, "{printed}");
    }
    assert_eq!(printed[1]["mistakes"][0]["line"], 1, "{printed}");
}

#[test]
fn reflex_run_exits_with_1_after_invalid_input() {
    let data = tempfile::tempdir().unwrap();
    let new = kgents(data.path(), &["reflex", "new", "quiet", "--on", "request"]);
    assert_eq!(code(&new), 0, "{new:?}");
    for (lines, expected) in [("{}\n", 0), ("{ bad\n{}\n", 1)] {
        let mut repl = Command::new(env!("CARGO_BIN_EXE_kgents"))
            .args(["reflex", "run", "quiet.yaml", "-o", "json"])
            .env("KGENTS_DATA", data.path())
            .current_dir(data.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut input = repl.stdin.take().unwrap();
        input.write_all(lines.as_bytes()).unwrap();
        drop(input);
        let output = repl.wait_with_output().unwrap();
        assert_eq!(code(&output), expected, "{lines}: {output:?}");
    }
}

#[test]
fn reflex_build_does_not_overwrite_its_source() {
    let data = tempfile::tempdir().unwrap();
    let new = kgents(data.path(), &["reflex", "new", "quiet", "--on", "request"]);
    assert_eq!(code(&new), 0, "{new:?}");
    let file = data.path().join("quiet.yaml");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::hard_link(&file, data.path().join("linked")).unwrap();
    let absolute = file.to_str().unwrap();
    for out in ["quiet.yaml", "./quiet.yaml", absolute, "linked"] {
        let build = ["reflex", "build", "quiet.yaml", "--emit", "rust", "-o", out];
        let output = kgents(data.path(), &build);
        assert_eq!(code(&output), 2, "{output:?}");
        assert!(
            stderr(&output).contains("would overwrite the source"),
            "{output:?}"
        );
        assert_eq!(std::fs::read_to_string(&file).unwrap(), text, "{out}");
    }
}

#[test]
fn a_new_rule_that_check_would_refuse_is_not_written() {
    let data = tempfile::tempdir().unwrap();
    for (description, why) in [
        ("long ".repeat(80), "400 characters"),
        ("a\u{202e}b".to_owned(), "U+202E"),
    ] {
        let argument = format!("--description={description}");
        let output = kgents(
            data.path(),
            &["reflex", "new", "quiet", "--on=request", &argument],
        );
        assert_eq!(code(&output), 1, "{output:?}");
        assert!(stderr(&output).contains(why), "{output:?}");
        assert!(!data.path().join("quiet.yaml").exists());
    }
}

#[test]
fn damaged_history_differs_from_missing_history() {
    let data = tempfile::tempdir().unwrap();
    std::fs::write(
        data.path().join("tried.yaml"),
        "thresholds: { accept: 0.5 }\n",
    )
    .unwrap();
    let replay = || {
        let arguments = [
            "router",
            "replay",
            "--with",
            "tried.yaml",
            "--output",
            "json",
        ];
        parsed(&kgents(data.path(), &arguments))["error"].clone()
    };
    assert_eq!(replay()["code"], "NO_HISTORY");
    let history = data.path().join("history");
    std::fs::create_dir(&history).unwrap();
    std::fs::write(history.join("00000001795500000000.jsonl"), "garbage\n").unwrap();
    let printed = replay();
    assert_eq!(printed["code"], "HISTORY_DAMAGED", "{printed}");
    assert!(
        !printed["hint"].as_str().unwrap().contains("history.days"),
        "{printed}"
    );
}

/// Runs `kgents mcp serve --stdio` with `request` as its stdin.
fn run_mcp_stdio(mesh: &FakeMesh, request: &[u8]) -> Output {
    let mut client = Command::new(env!("CARGO_BIN_EXE_kgents"))
        .args(["mcp", "serve", "--stdio"])
        .env("KGENTS_DATA", mesh.data.path())
        .env("USER", "ada")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = client.stdin.take().unwrap();
    input.write_all(request).unwrap();
    drop(input);
    client.wait_with_output().unwrap()
}

#[test]
fn a_stdio_client_can_call_a_tool_without_listing_it() {
    let is_listed = AtomicBool::new(false);
    let mesh = FakeMesh::start(move |seen| {
        if seen.body["method"] == "tools/list" {
            is_listed.store(true, Ordering::SeqCst);
            let region = json!({ "type": "string", "x-mcp-header": "Region" });
            let schema = json!({ "properties": { "region": region } });
            return Reply::result(json!({ "tools": [{ "name": "find", "inputSchema": schema }] }));
        }
        if is_listed.load(Ordering::SeqCst) {
            Reply::result(json!({ "content": [] }))
        } else {
            Reply::rpc_error(400, -32020, "X", "the header is missing")
        }
    });
    let params = json!({ "name": "find", "arguments": { "region": "a" }, "_meta": {} });
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
    let output = run_mcp_stdio(&mesh, call.to_string().as_bytes());
    let printed = stdout(&output);
    assert!(printed.contains(r#""content":[]"#), "{printed}");
}

#[test]
fn the_stdio_proxy_writes_only_messages() {
    let result = r#"{"jsonrpc":"2.0","id":1,"result":{}}"#;
    let mesh = FakeMesh::start(move |_| Reply {
        streams: true,
        pieces: vec![
            "id: 0/0\nretry: 1000\ndata: \n\n".to_owned(),
            format!("id: 0/1\nevent: message\ndata: {result}\n\n"),
        ],
        ..Reply::default()
    });
    let output = run_mcp_stdio(
        &mesh,
        b"\"\xff\"\n{\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"ping\"}\r\n",
    );
    let printed = stdout(&output);
    let (refused, answered) = printed.split_once('\n').unwrap();
    assert!(refused.contains("-32700"), "{refused}");
    assert_eq!(answered, format!("{result}\n"));
}

#[test]
fn a_stdio_batch_is_forwarded_if_the_revision_supports_batches() {
    let answer = r#"{"jsonrpc":"2.0","id":2,"result":{}}"#;
    let mesh = FakeMesh::start(move |seen| {
        if seen.body.is_array() {
            Reply {
                streams: true,
                pieces: vec![format!("event: message\ndata: {answer}\n\n")],
                ..Reply::default()
            }
        } else {
            Reply::result(json!({}))
        }
    });
    for (version, has_batches) in [("2025-03-26", true), ("2025-06-18", false)] {
        let params = json!({ "protocolVersion": version });
        let opening =
            json!({ "jsonrpc": "2.0", "id": 1, "method": "initialize", "params": params });
        let batch = json!([{ "jsonrpc": "2.0", "id": 2, "method": "ping" }]);
        let output = run_mcp_stdio(&mesh, format!("{opening}\n{batch}\n").as_bytes());
        let printed = stdout(&output);
        assert_eq!(printed.contains(answer), has_batches, "{printed}");
        assert_eq!(printed.contains("-32600"), !has_batches, "{printed}");
    }
}
