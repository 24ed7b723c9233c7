//! The web console in Chromium, the terminal UI in tmux, and the dashboard in Prometheus.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kgents_tests::process::{Killed, free_address, has, run};
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, AgentOptions, Client, Mesh, binary, node, root, until, until_computed};
use serde_json::{Value, json};

use crate::agent_commands::fail_calls;
use crate::governance::inference::{chat, generate, serving};
use crate::governance::{assert_has, budget, setup};

/// Copies a script of tests/views next to its npm packages. Returns the script and that folder.
pub fn install_script(script: &str) -> Option<(PathBuf, PathBuf)> {
    let folder = node::installed("views")
        .inspect_err(|why| println!("skipped: npm: {why}"))
        .ok()?;
    fs::copy(root().join("tests/views").join(script), folder.join(script)).unwrap();
    Some((folder.join(script), folder))
}

#[track_caller]
fn run_ok(command: &mut Command) -> String {
    run(command).unwrap_or_else(|output| panic!("{output}"))
}

struct Prometheus(
    Client,
    #[allow(dead_code, reason = "it runs until this is dropped")] Killed,
);

impl Prometheus {
    /// Starts a Prometheus that scrapes the meshes with these data folders.
    fn start(dir: &Path, meshes: &[PathBuf]) -> Self {
        let admin = |data: &PathBuf| {
            let run: Value =
                serde_json::from_slice(&fs::read(data.join("run.json")).unwrap()).unwrap();
            run["admin"].as_str().unwrap().replace("http://", "")
        };
        let targets: Vec<String> = meshes.iter().map(admin).collect();
        let config = json!({ "global": { "scrape_interval": "1s" }, "scrape_configs": [{ "job_name": "kgents", "static_configs": [{ "targets": targets }] }] });
        fs::write(dir.join("prometheus.yml"), config.to_string()).unwrap();
        let address = free_address();
        let mut command = Command::new("prometheus");
        command.current_dir(dir).args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=tsdb",
            "--web.listen-address",
            &address,
        ]);
        Self(
            Client::new(&format!("http://{address}"), None),
            Killed::start(&mut command, &dir.join("prometheus.log")),
        )
    }

    /// Waits until the query's first result is a finite number, and returns it.
    fn value(&self, query: &str) -> f64 {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        until(query, || {
            let answer = self
                .0
                .request("GET", &format!("/api/v1/query?query={encoded}"))
                .try_send()
                .ok()
                .filter(|answer| answer.status == 200)?;
            answer.json()["data"]["result"][0]["value"][1]
                .as_str()?
                .parse()
                .ok()
                .filter(|value: &f64| value.is_finite())
        })
    }
}

/// The dashboard's queries for all clusters, by legend.
fn dashboard_queries() -> Vec<(String, String)> {
    let dashboard: Value = serde_json::from_slice(
        &fs::read(root().join("spinkube/chart/files/dashboard.json")).unwrap(),
    )
    .unwrap();
    let targets = dashboard["panels"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|panel| panel["targets"].as_array().unwrap());
    targets
        .map(|target| {
            (
                target["legendFormat"].as_str().unwrap().to_owned(),
                target["expr"].as_str().unwrap().replace("$cluster", ".*"),
            )
        })
        .collect()
}

/// A private tmux server that runs the terminal UI at 80×24.
struct Terminal(PathBuf);

impl Terminal {
    fn open(mesh: &Mesh) -> Self {
        let terminal = Self(mesh.scratch().join("tmux"));
        let line = format!(
            "USER=tester {} --data {} terrarium; echo \"exit $?\"; stty -a; read _",
            binary().display(),
            mesh.data().display()
        );
        terminal.tmux(&[
            "new-session",
            "-d",
            "-x",
            "80",
            "-y",
            "24",
            "sh",
            "-c",
            &line,
        ]);
        terminal
    }

    fn tmux(&self, args: &[&str]) -> String {
        run_ok(
            Command::new("tmux")
                .args(["-u", "-f", "/dev/null", "-S"])
                .arg(&self.0)
                .args(args),
        )
    }

    /// Presses keys and waits for a screen with this text. Returns it with whitespace collapsed.
    #[track_caller]
    fn press(&self, keys: &[&str], text: &str) -> String {
        self.tmux(&[&["send-keys"], keys].concat());
        until(text, || {
            Some(
                self.tmux(&["capture-pane", "-p"])
                    .split_whitespace()
                    .collect::<Vec<_>>()
                    .join(" "),
            )
            .filter(|screen| screen.contains(text))
        })
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let tmux = |args: &[&str]| run(Command::new("tmux").arg("-S").arg(&self.0).args(args));
        if std::thread::panicking() {
            eprintln!("{}", tmux(&["capture-pane", "-p"]).unwrap_or_default());
        }
        let _ = tmux(&["kill-server"]);
    }
}

fn call_model(mesh: &Mesh, model: &str, is_stream: bool) {
    let answer = mesh
        .client_of("kim")
        .post("/v1/chat/completions", &chat(model, is_stream));
    assert_eq!(answer.status, 200, "{}", answer.text());
}

/// A mesh with known figures, and a proposal that waits for the operator.
fn busy_mesh() -> (Mesh, Agent) {
    let provider = Scripted::start(generate);
    let mut setup = serving(&[&provider], "tokens: 1000000");
    let policy = r#"permit (principal, action == Action::"propose", resource);"#;
    setup.yaml.push_str("health: { every: 200ms }\n");
    setup.files.extend([
        ("policies/a.cedar".into(), policy.into()),
        // The status counts a monthly budget's use today, but not its limit.
        (
            "budgets/kim.yaml".into(),
            budget("kim", "tokens: 1000000000, window: month"),
        ),
    ]);
    let mesh = Mesh::with(setup);
    call_model(&mesh, "m-1", true);
    call_model(&mesh, "m-2", false);
    let agent = Agent::with(AgentOptions {
        name: "markup",
        description: "<img src=x onerror=alert(1)>",
        ..AgentOptions::default()
    });
    mesh.add(&agent);
    let client = mesh.client();
    client.say("/agents/markup", "use 1234");
    (0..4).for_each(|_| drop(client.say("/", "how many tokens are left?")));
    let draft = json!({ "target": "Budget/planner", "content": budget("planner", "tokens: 500"), "reason": "a test" });
    mesh.client_of("ada").post("/v1/proposals", &draft);
    until("all agents to be healthy", || {
        Some(mesh.json(&["status"])).filter(|status| {
            status["agents"]["unknown"] == 0 && status["routing"]["decisions"] == 4
        })
    });
    (mesh, agent)
}

pub fn browse(mesh: &Mesh, mode: &str) -> Option<String> {
    let (script, folder) = has("chromium").then(|| install_script("console.mjs"))??;
    let url = mesh.json(&["ui", "--no-open"])["url"]
        .as_str()
        .unwrap()
        .to_owned();
    Some(run_ok(
        Command::new(node::program(&folder))
            .arg(script)
            .args([&url, mode])
            .args(std::env::var_os("SCREENSHOTS")),
    ))
}

#[test]
fn console_terminal_and_prometheus_agree_and_both_views_can_be_operated() {
    if !(has("tmux") && has("prometheus")) {
        return;
    }
    let (mut mesh, _agent) = busy_mesh();
    let prometheus = Prometheus::start(mesh.scratch(), &[mesh.data()]);
    let Some(panels) = browse(&mesh, "panels") else {
        return;
    };
    let terminal = Terminal::open(&mesh);
    let status = mesh.json(&["status"]);
    let queries = dashboard_queries();
    // A frame reaches the terminal in parts, from the top. This panel is below all the figures.
    let screen = terminal.press(&["1"], "Cross-cluster traffic");
    let figure = |legend: &str, pointer: &str| {
        let value = prometheus.value(&queries.iter().find(|(known, _)| known == legend).unwrap().1);
        assert_eq!(
            Some(value),
            status.pointer(pointer).unwrap().as_f64(),
            "{legend}"
        );
        value
    };
    let hits = format!(
        "{:.1}%",
        100.0 * figure("Cache hit rate", "/routing/cache_hit_rate")
    );
    let p99 = format!(
        "P99 latency {:.2} ms",
        1000.0 * prometheus.value("kgents_status_routing_p99_seconds")
    );
    let healthy = format!(
        "{0}/{0}",
        prometheus.value("kgents_status_agents{health='healthy'}")
    );
    assert_eq!(
        [
            figure("Used", "/tokens/used"),
            figure("Daily budget", "/tokens/budget"),
            figure("Review queue", "/proposals/human_queue"),
            figure("Fallback rate", "/routing/fallback_rate")
        ],
        [1454.0, 1e6, 1.0, 0.0]
    );
    for text in [
        &hits,
        &p99,
        &healthy,
        "1,454",
        "Daily budget 1,000,000",
        "Review queue 1",
        "Waiting approvals 0",
        "Fallback rate 0.0%",
    ] {
        assert_has(&panels, text);
        assert_has(&screen, text);
    }
    browse(&mesh, "tour");

    terminal.press(&["2", "/", "markup", "Enter"], "<img src=x");
    terminal.press(&["Enter"], "health_reason");
    terminal.press(&["q", "a", "how many tokens are left?", "Enter"], "1,454");
    let draft = json!({ "target": "Budget/second", "content": budget("second", "tokens: 5"), "reason": "a test" });
    mesh.client_of("ada").post("/v1/proposals", &draft);
    terminal.press(&["q", "5"], "Budget/second");
    let newer = json!({ "target": "Budget/third", "content": budget("third", "tokens: 5"), "reason": "a test" });
    mesh.client_of("ada").post("/v1/proposals", &newer);
    terminal.press(&[], "Budget/third");
    terminal.press(&["p", "y"], "Budget/second: Merged");
    terminal.tmux(&["resize-window", "-x", "12", "-y", "3"]);
    terminal.tmux(&["resize-window", "-x", "120", "-y", "40"]);
    mesh.kill();
    terminal.press(&["q", "1"], "stale");
    mesh.up();
    terminal.press(&["1"], "live");
    assert_has(terminal.press(&["q"], "icanon"), "exit 0");
    assert_has(terminal.press(&[], "icanon"), " icanon");
}

#[test]
#[ignore = "slow"]
fn the_console_and_the_terminal_show_failing_and_paused_agents() {
    let mesh = Mesh::start();
    let parrot = Agent::start();
    let idle = Agent::named("idle");
    mesh.add(&parrot);
    mesh.add(&idle);
    mesh.client().say("/agents/parrot", "hello");
    fail_calls(&mesh, "parrot");
    mesh.cli(&["agents", "pause", "idle"]).ended(0);
    if has("tmux") {
        let terminal = Terminal::open(&mesh);
        terminal.press(&["1"], "Paused 1 (idle)");
        terminal.press(&["2"], "idle ● paused");
        let screen = terminal.press(&["/", "parrot", "Enter"], "LAST FAILURE MALFORMED, ");
        assert_has(screen, "16.7%");
        terminal.tmux(&["resize-window", "-x", "140", "-y", "24"]);
        terminal.press(&[], "SUCCESS P50 P95 LAST FAILURE DESCRIPTION");
    }
    browse(&mesh, "health");
}

#[test]
#[ignore = "slow"]
fn the_console_acts_with_the_rights_of_its_viewer() {
    let script = has("chromium").then(|| {
        install_script("agents.mjs")?;
        install_script("actions.mjs")
    });
    let Some((script, folder)) = script.flatten() else {
        return;
    };
    let policies = fs::read_to_string(root().join("tests/views/actions.cedar")).unwrap();
    let mesh = Mesh::with(setup(
        "health: { every: 200ms }",
        &[
            ("policies/team.cedar", policies.as_str()),
            (
                "budgets/planner.yaml",
                budget("planner", "tokens: 500").as_str(),
            ),
        ],
    ));
    let tokens = json!({
        "operator": mesh.token(&[]),
        "ada": mesh.token(&["--user", "ada"]),
        "grace": mesh.token(&["--user", "grace"]),
    });
    run_ok(
        Command::new(node::program(&folder))
            .arg(script)
            .arg(mesh.url())
            .args(std::env::var_os("SCREENSHOTS"))
            .env("TOKENS", tokens.to_string()),
    );
}

#[test]
fn a_policys_text_is_listed_only_for_its_possible_approvers() {
    let rights = r#"permit (principal == User::"ada", action == Action::"explain", resource);
        permit (principal == User::"ada", action == Action::"approve", resource)
        when { context.target == "Policy/team" };"#;
    let other = r#"@id("other") forbid (principal == User::"eve", action, resource);"#;
    let mesh = Mesh::with(setup(
        "",
        &[
            ("policies/team.cedar", rights),
            ("policies/team/other.cedar", other),
        ],
    ));
    let listed = |client: &Client, name: &str| {
        let all = client.get("/v1/policies").json();
        let mut policies = all["policies"].as_array().unwrap().iter();
        let policy = policies.find(|policy| policy["name"] == name).unwrap();
        json!([policy["target"], policy["text"]])
    };
    let operator = mesh.client();
    let ada = mesh.client_of("ada");
    assert_eq!(listed(&ada, "team.cedar"), json!(["Policy/team", rights]));
    assert_eq!(listed(&ada, "team/other.cedar"), json!([null, null]));
    assert_eq!(listed(&operator, "team/other.cedar"), json!([null, other]));
    assert_eq!(mesh.client_of("bob").get("/v1/policies").status, 403);

    mesh.write("policies/broken.cedar", "permit (");
    let problem = |client: &Client| {
        let all = client.get("/v1/policies").json();
        all["problems"][0].as_str().map(str::to_owned)
    };
    assert_has(until("the load error", || problem(&operator)), "broken");
    assert_has(problem(&ada).unwrap(), "the details need");
}

/// `kgents demo --live`, which stops its clusters when this is dropped.
struct LiveDemo {
    process: Killed,
    /// The data folders. The first has the generated week.
    clusters: Vec<PathBuf>,
    dir: tempfile::TempDir,
}

impl LiveDemo {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("demo.log");
        let mut command = Command::new(binary());
        command
            .args(["demo", "--live", "-o", "json"])
            .env("TMPDIR", dir.path())
            .env("XDG_CACHE_HOME", dir.path());
        let mut demo = Self {
            process: Killed::start(&mut command, &log),
            clusters: Vec::new(),
            dir,
        };
        let ready = until_computed("the demo", || {
            let printed = fs::read_to_string(&log).unwrap();
            assert!(demo.process.0.try_wait().unwrap().is_none(), "{printed}");
            let mut lines = printed.lines();
            lines.find_map(|line| serde_json::from_str::<Value>(line).ok())
        });
        demo.clusters = serde_json::from_value(ready["data"].clone()).unwrap();
        demo
    }
}

impl Drop for LiveDemo {
    fn drop(&mut self) {
        if matches!(self.process.0.try_wait(), Ok(None)) {
            let pid = rustix::process::Pid::from_child(&self.process.0);
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
            let _ = self.process.0.wait();
        }
    }
}

/// Runs a script of tests/views against the live demo's first cluster.
fn browse_demo(script: &str) {
    let Some((script, folder)) = has("chromium").then(|| install_script(script)).flatten() else {
        return;
    };
    let demo = LiveDemo::start();
    run_ok(
        Command::new(node::program(&folder))
            .arg(script)
            .args(std::env::var_os("SCREENSHOTS"))
            .env("KGENTS", binary())
            .env("KGENTS_DATA", &demo.clusters[0]),
    );
}

#[test]
#[ignore = "slow"]
fn the_console_answers_a_leads_questions_about_a_week_and_passes_axe() {
    browse_demo("history.mjs");
}

#[test]
#[ignore = "slow"]
fn the_console_lists_requests_and_draws_their_waterfalls_and_the_map() {
    browse_demo("requests.mjs");
}

#[test]
#[ignore = "slow"]
fn every_query_of_the_dashboard_has_data_from_the_live_demo_and_a_model() {
    if !(has("prometheus") && has("promtool")) {
        return;
    }
    let demo = LiveDemo::start();
    let provider = Scripted::start(generate);
    let mut setup = serving(&[&provider], "tokens: 100000");
    setup.yaml.push_str("health: { every: 200ms }\n");
    let with_model = Mesh::with(setup);
    let agent = Agent::start();
    // The panels of agents need one with failed calls, and one that fails its probes.
    with_model.add(&agent);
    fail_calls(&with_model, "parrot");
    drop(agent);
    let mut meshes = demo.clusters.clone();
    meshes.push(with_model.data());
    let prometheus = Prometheus::start(demo.dir.path(), &meshes);
    // A rate needs a series that grows after its first scrape.
    call_model(&with_model, "m-1", true);
    prometheus.value("kgents_model_first_token_seconds_count");
    call_model(&with_model, "m-1", true);
    dashboard_queries()
        .iter()
        .for_each(|(_, query)| assert!(prometheus.value(query) >= 0.0));
    prometheus.value("count(count by (mesh_cluster) (kgents_status_agents)) == 4");
    let rules = fs::read_to_string(root().join("spinkube/chart/files/alerts.yaml")).unwrap();
    for query in rules
        .lines()
        .filter_map(|line| line.split_once("expr: max")?.1.strip_suffix("== 1"))
    {
        prometheus.value(&format!("max{query}"));
    }
    run_ok(
        Command::new("promtool")
            .args(["test", "rules"])
            .arg(root().join("tests/views/alerts.test.yaml")),
    );
}

#[test]
fn the_console_passes_the_linter_and_the_type_checker() {
    let Some((config, folder)) = install_script("eslint.config.mjs") else {
        return;
    };
    let tool = |name: &str| {
        let mut command = Command::new(node::program(&folder));
        command
            .current_dir(root())
            .arg(folder.join("node_modules/.bin").join(name));
        command
    };
    run_ok(tool("eslint").arg("--config").arg(config).args([
        "host/data-plane/listener/console",
        "tests/views",
        "tests/clients",
    ]));
    run_ok(tool("tsc").args(["--project", "host/data-plane/listener/console"]));
    run_ok(
        Command::new(node::program(&folder))
            .current_dir(root())
            .arg("host/data-plane/listener/console/display.test.mjs"),
    );
}
