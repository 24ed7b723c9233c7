//! Runs every command of clap's tree with `--server` and with `--context`. Both point at a mock, and
//! no local mesh runs, so a command that ignores them neither reaches the mock nor names the option.

use std::fs::File;
use std::process::{Child, Command, Stdio};

use kgents_tests::scripted::Scripted;
use kgents_tests::{CommandOutput, Mesh, Setup, binary, until};
use serde_json::json;

/// Arguments for the commands that `x` for each required argument does not take as far as the mesh,
/// or whose other arguments decide whether they need one. A command may have several rows. `MOCK`
/// is the mock's address: even a command that wrongly runs reaches nothing else.
const SAMPLES: &[(&str, &str)] = &[
    ("access grant", "--user x --agent x"),
    ("access resume", "--all"),
    ("agents add", "http://MOCK/elsewhere"),
    ("agents add", "http://MOCK/elsewhere --allow everyone"),
    ("agents add", "--mcp --name x -- true"),
    ("app pull", "MOCK/elsewhere:1"),
    ("app push", "MOCK/elsewhere:1"),
    ("audit export", "out.jsonl"),
    ("call", "x hello"),
    ("card show", "x"),
    ("card show", "empty.json"),
    ("card verify", "x"),
    ("card verify", "empty.json"),
    ("check", ""),
    ("check", "mesh"),
    ("completions", "bash"),
    ("compliance report", "--start 2026-01-01 --end 2026-01-02"),
    ("compliance verify", "empty.json"),
    (
        "controller",
        "--nucleus http://MOCK/elsewhere --token-file x --identity x",
    ),
    ("encoder install", "--from x"),
    ("inject", "--file empty.json"),
    ("inject", "--file empty.json --config empty.json"),
    ("keys create", "--user x"),
    ("keys revoke", "key-0123456789ab"),
    ("login", "--no-open"),
    ("login", "http://MOCK/elsewhere --no-open"),
    ("pheromones emit", "WARNING"),
    ("policy replay", "--with mesh"),
    ("proposals create", "Policy/x --delete --reason x"),
    ("reflex explain", "x"),
    ("reflex explain", "x.yaml"),
    ("router eval", "--data questions.jsonl"),
    (
        "router eval",
        "--data questions.jsonl --train questions.jsonl",
    ),
    ("router fit", ""),
    ("router fit", "--train questions.jsonl"),
    ("router lint", ""),
    ("router lint", "--cards questions.jsonl"),
    ("router replay", "--with x"),
    ("schema", "mesh"),
    ("sidecar", "--server http://MOCK/elsewhere --agent x"),
    ("ui", "--no-open"),
    ("up", "--listen 127.0.0.1:0 --admin 127.0.0.1:0"),
    ("why", ""),
];

/// The command lines of the command `path` and all commands below it, from the help that clap renders.
fn lines(path: &str) -> Vec<String> {
    let help = run(Command::new(binary())
        .args(path.split_whitespace())
        .arg("-h"));
    let help = help.ended(0).stdout;
    let below = subcommands(&help);
    if !below.is_empty() {
        let of_one = |name: &&str| lines(format!("{path} {name}").trim());
        return below.iter().flat_map(of_one).collect();
    }
    let samples = SAMPLES.iter().filter(|(name, _)| *name == path);
    let rows: Vec<String> = samples.map(|(_, row)| format!("{path} {row}")).collect();
    if !rows.is_empty() {
        return rows;
    }
    let usage = help
        .lines()
        .find_map(|line| line.strip_prefix("Usage: kgents "));
    let words = usage.unwrap().split(' ');
    let required = words.filter(|word| !word.starts_with('['));
    let filled = required.map(|word| if word.starts_with('<') { "x" } else { word });
    vec![filled.collect::<Vec<_>>().join(" ")]
}

fn subcommands(help: &str) -> Vec<&str> {
    let sections = help
        .split("\n\n")
        .map(|section| section.trim_start().lines());
    let lists = sections.filter_map(|mut section| {
        section
            .next()?
            .to_lowercase()
            .ends_with("commands:")
            .then_some(section)
    });
    // A wrapped description is indented further than a name.
    let entries = lists.flatten().filter(|line| !line.starts_with("   "));
    let names = entries.filter_map(|line| line.split_whitespace().next());
    names.filter(|name| *name != "help").collect()
}

/// Kills a command that has wrongly started a server.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn run(command: &mut Command) -> CommandOutput {
    let folder = tempfile::tempdir().unwrap();
    let file = |name| File::create(folder.path().join(name)).unwrap();
    command.stdin(Stdio::null());
    command.stdout(file("stdout")).stderr(file("stderr"));
    let mut running = Running(command.spawn().unwrap());
    let status = until(&format!("{command:?} to end"), || {
        running.0.try_wait().unwrap()
    });
    let read = |name| std::fs::read_to_string(folder.path().join(name)).unwrap();
    CommandOutput {
        code: status.code().unwrap_or(-1),
        stdout: read("stdout"),
        stderr: read("stderr"),
    }
}

/// Folders with the files that the samples name, and a kubeconfig whose context `mock` is at `url`.
fn folders(url: &str) -> Mesh {
    let mesh = Mesh::folders(Setup::default());
    std::fs::create_dir_all(mesh.data()).unwrap();
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config",
        "clusters": [{"name": "mock", "cluster": {"server": url}}],
        "users": [{"name": "mock", "user": {}}],
        "contexts": [{"name": "mock", "context": {"cluster": "mock", "user": "mock"}}],
    });
    let question = json!({"query": "hello", "route": "x"});
    for (name, content) in [
        ("kubeconfig", kubeconfig),
        ("empty.json", json!({})),
        ("questions.jsonl", question),
    ] {
        std::fs::write(mesh.scratch().join(name), content.to_string()).unwrap();
    }
    mesh
}

fn assert_honoured_or_refused(option: &str) {
    let mock = Scripted::start(|_, reply| reply.head(404, &[]));
    let mesh = folders(&mock.url);
    let value = if option == "--server" {
        &mock.url
    } else {
        "mock"
    };
    let all = lines("");
    assert!(all.len() > 100, "{all:?}");
    let mut faults = Vec::new();
    for line in all {
        let line = line.replace("MOCK", mock.url.trim_start_matches("http://"));
        let mut words = vec![option, value];
        words.extend(line.split_whitespace());
        let before = mock.received().len();
        let mut command = mesh.command();
        // For `router eval`, whose --data is a file of questions.
        command.env("KGENTS_DATA", mesh.data());
        command.env("KUBECONFIG", mesh.scratch().join("kubeconfig"));
        let output = run(command.args(&words));
        if output.stderr.contains("try '--help'") {
            faults.push(format!("`{line}` needs a row in SAMPLES: {output:?}"));
            continue;
        }
        let requests = mock.received().split_off(before);
        let has_called = requests.iter().any(|one| !one.path.contains("elsewhere"));
        // `ui` and `mcp serve` only print where the mesh is. `terrarium` stops without a terminal.
        let is_honoured = has_called
            || output.code == 0 && output.stdout.contains(&mock.url)
            || output.stderr.contains("needs a terminal");
        let is_refused = output.code != 0 && output.stderr.contains(option);
        if !(is_honoured || is_refused) || output.stderr.contains("kgents init") {
            faults.push(format!("`{line}`: {output:?}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
#[ignore = "slow"]
fn every_command_honours_or_refuses_server() {
    assert_honoured_or_refused("--server");
}

#[test]
#[ignore = "slow"]
fn every_command_honours_or_refuses_context() {
    assert_honoured_or_refused("--context");
}

#[test]
#[ignore = "slow"]
fn no_command_with_a_token_acts_as_the_operator() {
    /// These start servers of their own, or call no mesh.
    const SKIPPED: [&str; 9] = [
        "app",
        "controller",
        "demo",
        "encoder",
        "inject",
        "login",
        "reflex run",
        "sidecar ",
        "up ",
    ];
    /// These only read or write the user's own files, or print the token again.
    const HARMLESS: [&str; 12] = [
        "card show empty.json",
        "completions",
        "init",
        "logout",
        "mcp serve",
        "policy check",
        "reflex new",
        "router eval --data questions.jsonl --train",
        "router fit --train",
        "router lint --cards",
        "schema",
        "ui",
    ];
    let mock = Scripted::start(|_, reply| reply.head(404, &[]));
    let mut mesh = folders(&mock.url);
    mesh.up();
    let is_among = |line: &str, starts: &[&str]| starts.iter().any(|start| line.starts_with(start));
    for line in lines("")
        .into_iter()
        .filter(|line| !is_among(line, &SKIPPED))
    {
        let line = line.replace("MOCK", mock.url.trim_start_matches("http://"));
        let mut command = mesh.command();
        command.env("KGENTS_DATA", mesh.data());
        command.env("KGENTS_TOKEN", "kgk_revoked");
        let output = run(command.args(line.split_whitespace()));
        assert!(
            output.code != 0 || is_among(&line, &HARMLESS),
            "`{line}`: {output:?}"
        );
    }
    for event in mesh.trail() {
        assert_ne!(
            event["spec"]["agent"]["name"],
            kgents_tests::mesh::OPERATOR,
            "{event}"
        );
    }
}

#[test]
fn the_variables_of_a_remote_mesh_break_no_local_command() {
    let mesh = Mesh::folders(Setup::default());
    let with_variables = |line: &str| {
        let mut command = mesh.command();
        command.env("KGENTS_SERVER", "not a URL");
        command.env("KGENTS_CONTEXT", "absent");
        run(command.args(line.split(' ')))
    };
    for line in [
        "init other",
        "schema mesh",
        "completions bash",
        "policy check mesh",
        "check mesh",
        "reflex new quiet --on request --description x",
        "reflex explain quiet.yaml",
        "logout",
    ] {
        with_variables(line).ended(0);
    }
    let refused = with_variables("audit tail").ended(2);
    assert!(refused.stderr.contains("KGENTS_SERVER"), "{refused:?}");
}

#[test]
fn reflex_list_and_router_eval_use_the_mesh_of_server() {
    let remote = Mesh::with(Setup {
        yaml: "reflexes: {shipped: [route-by-rule]}".to_owned(),
        ..Setup::default()
    });
    let local = Mesh::start();
    let question = json!({"query": "say it back", "route": "echo"});
    std::fs::write(local.scratch().join("q.jsonl"), question.to_string()).unwrap();
    let token = remote.token(&[]);
    let at_remote = |line: &str| {
        let mut command = local.command();
        command
            .env("KGENTS_TOKEN", &token)
            .env("KGENTS_DATA", local.data());
        run(command
            .args(["--server", remote.url()])
            .args(line.split(' ')))
    };
    let listed = at_remote("reflex list").ended(0).stdout;
    assert!(
        listed.contains("route-by-rule") && !listed.contains("limit-callers"),
        "{listed}"
    );
    let evaluated = at_remote("router eval --data q.jsonl --tier search").ended(0);
    assert!(
        evaluated.stderr.contains("the remote mesh's"),
        "{evaluated:?}"
    );
    let taught = at_remote("router teach echo hello").ended(1);
    assert!(
        taught.stderr.contains("--server does not reach"),
        "{taught:?}"
    );
}
