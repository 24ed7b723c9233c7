//! The web console in Chromium, the terminal UI in tmux, and the dashboard in Prometheus.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kgents_tests::process::{Killed, free_address, has, run};
use kgents_tests::{Agent, AgentOptions, Client, Mesh, binary, node, root, until};
use serde_json::{Value, json};

use crate::governance::{assert_has, budget, setup};

/// Runs a script of tests/views beside the packages that it imports.
fn beside_packages(script: &str) -> Option<(PathBuf, PathBuf)> {
    let folder = node::installed("views")
        .inspect_err(|why| println!("skipped: npm: {why}"))
        .ok()?;
    fs::copy(root().join("tests/views").join(script), folder.join(script)).unwrap();
    Some((folder.join(script), folder))
}

#[track_caller]
fn succeeds(command: &mut Command) -> String {
    run(command).unwrap_or_else(|output| panic!("{output}"))
}

struct Prometheus(
    Client,
    #[allow(dead_code, reason = "it runs until this is dropped")] Killed,
);

impl Prometheus {
    /// Scrapes the meshes of these data folders.
    fn start(dir: &Path, meshes: &[PathBuf]) -> Self {
        let admin = |data: &PathBuf| {
            let run: Value =
                serde_json::from_slice(&fs::read(data.join("run.json")).unwrap()).unwrap();
            run["admin"].as_str().unwrap().replace("http://", "")
        };
        let targets: Vec<String> = meshes.iter().map(admin).collect();
        let config = json!({ "global": { "scrape_interval": "1s" }, "scrape_configs": [{ "job_name": "kgents", "static_configs": [{ "targets": targets }] }] });
        fs::write(dir.join("prometheus.yml"), config.to_string()).unwrap();
        let (address, mut command) = (free_address(), Command::new("prometheus"));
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

    /// Waits until a query has a result that is a number, and returns its first.
    fn value(&self, query: &str) -> f64 {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        until(query, || {
            let answer = self
                .0
                .request("GET", &format!("/api/v1/query?query={encoded}"))
                .try_send()
                .ok()
                .filter(|it| it.status == 200)?;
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
        .map(|it| {
            (
                it["legendFormat"].as_str().unwrap().to_owned(),
                it["expr"].as_str().unwrap().replace("$cluster", ".*"),
            )
        })
        .collect()
}

/// A tmux server of its own, with the terminal UI at 80×24 in a shell.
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

    fn tmux(&self, words: &[&str]) -> String {
        succeeds(
            Command::new("tmux")
                .args(["-u", "-f", "/dev/null", "-S"])
                .arg(&self.0)
                .args(words),
        )
    }

    /// Presses keys, and waits for a screen with this text. Returns it with single spaces.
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
        let tmux = |words: &[&str]| run(Command::new("tmux").arg("-S").arg(&self.0).args(words));
        if std::thread::panicking() {
            eprintln!("{}", tmux(&["capture-pane", "-p"]).unwrap_or_default());
        }
        let _ = tmux(&["kill-server"]);
    }
}

/// A mesh with known figures, and a proposal that waits for the operator.
fn busy_mesh() -> (Mesh, Agent) {
    let mesh = Mesh::with(setup(
        "health: { every: 200ms }",
        &[(
            "policies/a.cedar",
            r#"permit (principal, action == Action::"propose", resource);"#,
        )],
    ));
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
        Some(mesh.json(&["status"]))
            .filter(|it| it["agents"]["unknown"] == 0 && it["routing"]["decisions"] == 4)
    });
    (mesh, agent)
}

fn browse(mesh: &Mesh, mode: &str) -> Option<String> {
    let (script, folder) = has("chromium").then(|| beside_packages("console.mjs"))??;
    let url = mesh.json(&["ui", "--no-open"])["url"]
        .as_str()
        .unwrap()
        .to_owned();
    Some(succeeds(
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
    let (terminal, status, queries) = (
        Terminal::open(&mesh),
        mesh.json(&["status"]),
        dashboard_queries(),
    );
    let screen = terminal.press(&["1"], "Agent health");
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
        [1234.0, 1e6, 1.0, 0.0]
    );
    for text in [
        &hits,
        &p99,
        &healthy,
        "1,234",
        "Daily budget 1,000,000",
        "Review queue 1",
        "Fallback rate 0.0%",
    ] {
        assert_has(&panels, text);
        assert_has(&screen, text);
    }
    browse(&mesh, "tour");

    terminal.press(&["2", "/", "markup", "Enter"], "<img src=x");
    terminal.press(&["Enter"], "health_reason");
    terminal.press(&["q", "a", "how many tokens are left?", "Enter"], "1,234");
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
fn every_query_of_the_dashboard_has_data_from_the_live_demo() {
    if !(has("prometheus") && has("promtool")) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (log, mut command) = (dir.path().join("demo.log"), Command::new(binary()));
    command
        .args(["demo", "--live", "-o", "json"])
        .env("TMPDIR", dir.path())
        .env("XDG_CACHE_HOME", dir.path());
    let mut demo = Killed::start(&mut command, &log);
    let ready = until("the demo", || {
        fs::read_to_string(&log)
            .unwrap()
            .lines()
            .find_map(|line| serde_json::from_str::<Value>(line).ok())
    });
    let prometheus = Prometheus::start(
        dir.path(),
        &serde_json::from_value::<Vec<PathBuf>>(ready["data"].clone()).unwrap(),
    );
    dashboard_queries()
        .iter()
        .for_each(|(_, query)| assert!(prometheus.value(query) >= 0.0));
    prometheus.value("count(count by (mesh_cluster) (kgents_status_agents)) == 3");
    let (rules, runbook) = (
        fs::read_to_string(root().join("spinkube/chart/files/alerts.yaml")).unwrap(),
        fs::read_to_string(root().join("docs/observability.md")).unwrap(),
    );
    for name in rules
        .lines()
        .filter_map(|line| line.split_once("alert: Kgents"))
        .map(|(_, name)| name)
    {
        assert_has(&runbook, &format!("| `{name}` |"));
    }
    for query in rules
        .lines()
        .filter_map(|line| line.split_once("expr: max")?.1.strip_suffix("== 1"))
    {
        prometheus.value(&format!("max{query}"));
    }
    succeeds(
        Command::new("promtool")
            .args(["test", "rules"])
            .arg(root().join("tests/views/alerts.test.yaml")),
    );
    rustix::process::kill_process(
        rustix::process::Pid::from_child(&demo.0),
        rustix::process::Signal::TERM,
    )
    .unwrap();
    demo.0.wait().unwrap();
}

#[test]
fn the_console_passes_the_linter_and_the_type_checker() {
    let Some((config, folder)) = beside_packages("eslint.config.mjs") else {
        return;
    };
    let tool = |name: &str| {
        let mut command = Command::new(node::program(&folder));
        command
            .current_dir(root())
            .arg(folder.join("node_modules/.bin").join(name));
        command
    };
    succeeds(
        tool("eslint")
            .arg("--config")
            .arg(config)
            .args(["host/data-plane/listener/console", "tests/views"]),
    );
    succeeds(tool("tsc").args(["--project", "host/data-plane/listener/console"]));
}
