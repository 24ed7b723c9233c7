//! Tests the router commands on files and against a fake mesh.

#[allow(dead_code, reason = "other tests need more of it")]
use crate::fake;

use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fake::{FakeMesh, ReceivedRequest, Reply, kgents};
use serde_json::{Value, json};

/// The training data: three routes with four questions each.
const TRAINING: [(&str, [&str; 4]); 3] = [
    (
        "book flight",
        [
            "book me a flight to rome",
            "i need a plane ticket to oslo",
            "find flights to lisbon for monday",
            "reserve a seat on the flight to berlin",
        ],
    ),
    (
        "bank_balance",
        [
            "how much money is in my account",
            "what is my bank balance",
            "show me the balance of my savings",
            "tell me how much i have in checking",
        ],
    ),
    (
        "weather",
        [
            "will it rain tomorrow",
            "what is the weather in paris",
            "how warm is it outside",
            "is it going to snow this weekend",
        ],
    ),
];

fn line(query: &str, route: Option<&str>) -> String {
    format!("{}\n", json!({ "query": query, "route": route }))
}

/// Creates a folder with a training file and a test file.
fn files() -> (tempfile::TempDir, PathBuf, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let train = dir.path().join("train.jsonl");
    let data = dir.path().join("data.jsonl");
    let lines = TRAINING.iter().flat_map(|(route, queries)| {
        let line = |query: &&str| line(query, Some(route));
        queries.iter().map(line).collect::<Vec<_>>()
    });
    std::fs::write(&train, lines.collect::<String>()).unwrap();
    let questions = [
        line("please book a flight to madrid", Some("book flight")),
        line("is there rain in rome tomorrow", Some("weather")),
        line("my bank account balance please", Some("bank_balance")),
        line("who painted the night watch", None),
    ];
    std::fs::write(&data, questions.concat()).unwrap();
    (dir, train, data)
}

/// Runs without the sentence encoder, wherever the tests run.
fn run(dir: &Path, arguments: &[&str]) -> Output {
    kgents(dir, arguments)
}

fn parsed(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn questions_are_measured_without_a_mesh() {
    let (dir, train, data) = files();
    for tier in ["static", "search"] {
        let output = run(
            dir.path(),
            &[
                "router",
                "eval",
                "--train",
                path(&train),
                "--data",
                path(&data),
                "--tier",
                tier,
                "--output",
                "json",
            ],
        );
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let result = parsed(&output);
        for figure in [
            "accuracy",
            "macro_f1",
            "oos_auroc",
            "oos_f1",
            "fpr95",
            "ece",
            "us_per_query",
        ] {
            assert!(result[figure].is_number(), "{tier}: {figure} in {result}");
        }
        assert_eq!(result["tier"], tier);
        assert_eq!(result["encoder"], json!(null));
        assert_eq!(result["counts"]["routes"], 3);
        assert_eq!(result["counts"]["out_of_scope"], 1);
        assert_eq!(result["accuracy"], 1.0, "{tier}: {result}");
        assert_eq!(result["model"].is_object(), tier == "static");
    }
}

#[test]
fn the_same_questions_give_the_same_figures() {
    let (dir, train, data) = files();
    let arguments = [
        "router",
        "eval",
        "--train",
        path(&train),
        "--data",
        path(&data),
        "--tier",
        "static",
        "-o",
        "json",
    ];
    let result = || {
        let mut result = parsed(&run(dir.path(), &arguments));
        let members = result.as_object_mut().unwrap();
        // Timings differ between runs.
        members.retain(|name, _| !name.starts_with("us"));
        result
    };
    assert_eq!(result(), result());
}

#[test]
fn too_few_examples_use_the_default_threshold() {
    let dir = tempfile::tempdir().unwrap();
    let train = dir.path().join("train.jsonl");
    let lines = [
        line("book me a flight to rome", Some("book flight")),
        line("will it rain tomorrow", Some("weather")),
    ];
    std::fs::write(&train, lines.concat()).unwrap();
    let file = path(&train);
    let arguments = [
        "router", "eval", "--train", file, "--data", file, "--tier", "static", "-o", "json",
    ];
    let result = parsed(&run(dir.path(), &arguments));
    assert_eq!(result["model"]["calibrated"], "shipped", "{result}");
    assert_eq!(result["threshold"]["from"], "default", "{result}");
}

#[test]
fn overlap_with_the_calibration_set_is_reported() {
    let (dir, train, data) = files();
    let train = path(&train);
    let data = path(&data);
    for (calibrate, expects_note) in [(data, true), (train, false)] {
        let arguments = [
            "router",
            "eval",
            "--train",
            train,
            "--data",
            data,
            "--calibrate",
            calibrate,
        ];
        let output = run(dir.path(), &arguments);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let notes = String::from_utf8(output.stderr).unwrap();
        assert_eq!(
            notes.contains("4 of the 4 questions"),
            expects_note,
            "{notes}"
        );
    }
}

#[test]
fn agents_from_a_file_are_routed_by_their_descriptions() {
    let (dir, _, data) = files();
    let cards = dir.path().join("cards.jsonl");
    let card = |name: &str, description: &str| {
        format!("{}\n", json!({ "name": name, "description": description }))
    };
    let agents = [
        card("book flight", "Books flights and plane tickets"),
        card("bank_balance", "Tells the balance of a bank account"),
        card("weather", "Tells the weather: rain, snow and sun"),
    ];
    std::fs::write(&cards, agents.concat()).unwrap();
    let output = run(
        dir.path(),
        &[
            "router",
            "eval",
            "--cards",
            path(&cards),
            "--data",
            path(&data),
            "-o",
            "json",
        ],
    );
    let result = parsed(&output);
    assert_eq!(result["accuracy"], 1.0, "{result}");
    let output = run(
        dir.path(),
        &["router", "lint", "--cards", path(&cards), "--strict"],
    );
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("few examples  weather"), "{text}");
    let output = run(dir.path(), &["router", "lint", "--cards", path(&cards)]);
    assert_eq!(output.status.code(), Some(0));
}

#[test]
fn an_example_that_contradicts_its_own_card_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let cards = dir.path().join("cards.jsonl");
    let card = |name: &str, about: &str, skill_description: &str, examples: [&str; 2]| {
        let skill = json!({"id": name, "name": name, "description": skill_description, "tags": [], "examples": examples});
        let card = json!({"name": name, "description": about, "skills": [skill]});
        format!("{card}\n")
    };
    let agents = [
        card(
            "weather",
            "Tells the weather: rain, snow and sun",
            "Tells whether it rains or snows",
            ["is the weather rain or snow", "rain or snow in the sun"],
        ),
        card(
            "bank",
            "Keeps money and pays bills",
            "Transfers money between bank accounts",
            [
                "transfer money to another bank account",
                "will it rain or snow",
            ],
        ),
    ];
    std::fs::write(&cards, agents.concat()).unwrap();
    let arguments = ["router", "lint", "--cards", path(&cards), "-o", "json"];
    let result = parsed(&run(dir.path(), &arguments));
    let findings = result["findings"].as_array().unwrap().iter();
    let found: Vec<&Value> = findings
        .filter(|finding| finding["kind"] == "contradiction")
        .collect();
    assert_eq!(found.len(), 1, "{result}");
    assert_eq!(
        (&found[0]["agent"], &found[0]["other"]),
        (&json!("bank"), &json!("weather"))
    );
}

#[test]
fn copies_of_a_card_are_one_finding() {
    let dir = tempfile::tempdir().unwrap();
    let cards = dir.path().join("cards.jsonl");
    let card = |name: &str, (skill_description, examples): &(&str, [&str; 4])| {
        let skill = json!({"id": "s", "name": skill_description, "description": skill_description, "tags": [], "examples": examples});
        let card = json!({"name": name, "description": skill_description, "skills": [skill]});
        format!("{card}\n")
    };
    let [flight, bank, weather] = &TRAINING;
    let copies = (1..=8).map(|number| card(&format!("copy-{number}"), weather));
    let others = [card("flight", flight), card("bank", bank)];
    let agents: String = copies.chain(others).collect();
    std::fs::write(&cards, agents).unwrap();
    let arguments = ["router", "lint", "--cards", path(&cards), "-o", "json"];
    let result = parsed(&run(dir.path(), &arguments));
    let findings = result["findings"].as_array().unwrap().iter();
    let kinds: Vec<&Value> = findings
        .filter(|finding| finding["agent"].as_str().unwrap().starts_with("copy"))
        .map(|finding| &finding["kind"])
        .collect();
    assert_eq!(kinds, ["alike"], "{result}");
}

#[test]
fn fitting_on_few_questions_warns() {
    let (dir, train, data) = files();
    let output = run(
        dir.path(),
        &[
            "router",
            "fit",
            "--train",
            path(&train),
            "--data",
            path(&data),
            "--tier",
            "static",
            "--target-precision",
            "0.9",
            "-o",
            "json",
        ],
    );
    let result = parsed(&output);
    let reached = result["accept"].is_number();
    assert_eq!(output.status.code(), Some(i32::from(!reached)), "{result}");
    assert!(
        result["warnings"].as_array().unwrap().len() >= 2,
        "{result}"
    );
    assert_eq!(result["mesh_yaml"].is_string(), reached);
}

#[test]
fn a_file_error_names_file_line_and_field() {
    let (dir, train, data) = files();
    let bad = dir.path().join("bad.jsonl");
    let check = |content: &[u8], words: &[&str]| {
        std::fs::write(&bad, content).unwrap();
        for (train, data) in [(&bad, &data), (&train, &bad)] {
            let output = run(
                dir.path(),
                &[
                    "router",
                    "eval",
                    "--train",
                    path(train),
                    "--data",
                    path(data),
                    "--tier",
                    "static",
                ],
            );
            let result = String::from_utf8(output.stderr).unwrap();
            assert_eq!(output.status.code(), Some(1), "{result}");
            for word in words.iter().chain(&["bad.jsonl", "hint:"]) {
                assert!(result.contains(word), "no {word} in {result}");
            }
        }
    };
    check(b"", &["no lines"]);
    check(b"{\"query\": \"a\"\n", &["line 1", "invalid JSON"]);
    check(b"{\"route\": \"a\"}\n", &["line 1", "`query` is missing"]);
    check(
        b"\n{\"query\": \"a\", \"route\": 1}\n",
        &[
            "line 2",
            "`route` must be a string, a list of strings or null, found a number",
        ],
    );
    check(
        b"{\"query\": \"\xff\", \"route\": null}",
        &["line 1", "UTF-8"],
    );
}

#[test]
fn an_unknown_route_is_reported_before_training() {
    let (dir, train, _) = files();
    let data = dir.path().join("other.jsonl");
    std::fs::write(&data, line("fly", Some("fly away"))).unwrap();
    let output = run(
        dir.path(),
        &[
            "router",
            "eval",
            "--train",
            path(&train),
            "--data",
            path(&data),
            "-o",
            "json",
        ],
    );
    let error = &parsed(&output)["error"];
    assert_eq!(error["code"], "FILE");
    assert!(
        error["message"].as_str().unwrap().contains("`fly away`"),
        "{error}"
    );
    assert!(
        error["hint"].as_str().unwrap().contains("bank_balance"),
        "{error}"
    );
}

#[test]
fn without_a_mesh_the_hint_suggests_train() {
    let (dir, _, data) = files();
    let output = run(dir.path(), &["router", "eval", "--data", path(&data)]);
    let result = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(5), "{result}");
    assert!(result.contains("--train"), "{result}");
}

/// Responds as a mesh with two agents, and as an embeddings endpoint.
fn trips_and_sums(seen: &ReceivedRequest) -> Reply {
    match seen.line.as_str() {
        "GET /v1/agents" => Reply::json(json!({"revision": 1, "agents": [
            {"name": "trips", "description": ""}, {"name": "sums", "description": ""}]})),
        "POST /v1/embeddings" => {
            let texts = seen.body["input"].as_array().unwrap().iter();
            let vector = |text: &Value| {
                let text = text.as_str().unwrap();
                let count = |letter: char| text.matches(letter).count() + 1;
                json!({"embedding": [count('t'), count('s'), count('e')]})
            };
            Reply::json(json!({"data": texts.map(vector).collect::<Vec<_>>()}))
        }
        line => {
            let name = line.split('/').nth(2).unwrap_or_default().to_owned();
            let examples = match name.as_str() {
                "trips" => ["plan a trip to rome", "find me a train to oslo"],
                _ => ["what is seven times eight", "add two and three"],
            };
            Reply::json(json!({
                "name": name, "description": "d", "version": "1",
                "supportedInterfaces": [{"url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC",
                                         "protocolVersion": "1.0"}],
                "skills": [{"id": "s", "name": "s", "description": "s", "tags": [], "examples": examples}],
            }))
        }
    }
}

/// Writes a file of questions for those two agents.
fn write_questions(mesh: &FakeMesh) -> PathBuf {
    let data = mesh.data.path().join("data.jsonl");
    let questions = [
        line("plan a trip to oslo", Some("trips")),
        line("add seven and two", Some("sums")),
    ];
    std::fs::write(&data, questions.concat()).unwrap();
    data
}

#[test]
fn the_agents_of_a_running_mesh_are_asked_for_their_cards() {
    let mesh = FakeMesh::start(trips_and_sums);
    let data = write_questions(&mesh);
    let output = mesh.run(&[
        "router",
        "eval",
        "--data",
        path(&data),
        "--tier",
        "static",
        "-o",
        "json",
    ]);
    let result = parsed(&output);
    assert_eq!(result["counts"]["examples"], 4, "{result}");
    assert_eq!(result["accuracy"], 1.0, "{result}");
    let lines: Vec<String> = mesh.seen().into_iter().map(|seen| seen.line).collect();
    assert_eq!(
        lines,
        [
            "GET /v1/agents",
            "GET /agents/trips/.well-known/agent-card.json",
            "GET /agents/sums/.well-known/agent-card.json",
            "GET /v1/router/feedback"
        ]
    );
}

#[test]
fn the_questions_of_a_mesh_are_measured_with_its_own_encoder() {
    let is_down = Arc::new(AtomicBool::new(false));
    let fails = Arc::clone(&is_down);
    let mesh = FakeMesh::start(move |seen| {
        let is_question = seen.body["input"] == json!(["add seven and two"]);
        if is_question && fails.load(Ordering::SeqCst) {
            Reply {
                status: 503,
                ..Reply::default()
            }
        } else {
            trips_and_sums(seen)
        }
    });
    let data = write_questions(&mesh);
    let run = std::fs::read(mesh.data.path().join("run.json")).unwrap();
    let run: Value = serde_json::from_slice(&run).unwrap();
    let host = run["listen"].as_str().unwrap().replace("http://", "");
    let configured = |url: &str| {
        let yaml = format!("encoder: {{url: '{url}', model: m}}\n");
        std::fs::write(mesh.mesh_dir.path().join("mesh.yaml"), yaml).unwrap();
    };
    let eval = |tier: &str| {
        let arguments = ["router", "eval", "--data", path(&data), "--tier", tier];
        mesh.run(&[&arguments[..], &["-o", "json"][..]].concat())
    };
    configured(&format!("http://{host}/v1"));
    let result = parsed(&eval("full"));
    assert_eq!(result["encoder"], format!("openai:{host}/m/3"), "{result}");

    // The endpoint fails while questions are being routed.
    is_down.store(true, Ordering::SeqCst);
    assert_eq!(parsed(&eval("full"))["error"]["code"], "ENCODER");

    // Nothing listens on this port.
    configured("http://127.0.0.1:1/v1");
    let output = eval("full");
    let error = &parsed(&output)["error"];
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert_eq!(error["code"], "ENCODER", "{error}");
    let message = error["message"].as_str().unwrap();
    assert!(message.contains("http://127.0.0.1:1/v1"), "{message}");
    assert_eq!(parsed(&eval("static"))["encoder"], Value::Null);
}
