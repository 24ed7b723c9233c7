//! Runs the demo with the real binary, and checks that it cleans up.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

/// Builds a `kgents demo` command whose folders are all below `home`.
fn demo(home: &Path, arguments: &[&str]) -> Command {
    let scratch = home.join("tmp");
    std::fs::create_dir_all(&scratch).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_kgents"));
    command
        .arg("demo")
        .args(arguments)
        .env("USER", "ada")
        .env("TMPDIR", &scratch)
        .env("XDG_DATA_HOME", home.join("data"))
        // An empty cache has no model, so the test is the same on every machine.
        .env("XDG_CACHE_HOME", home.join("cache"))
        // The folder in which the end-to-end tests compile the suite.
        .env(
            "KGENTS_COMPILE_CACHE",
            Path::new(env!("CARGO_BIN_EXE_kgents")).with_file_name("../compiled-apps"),
        )
        .env_remove("KGENTS_DATA")
        .current_dir(home);
    command
}

fn left_over(home: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(home.join("tmp")).unwrap();
    entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

#[test]
fn the_demo_passes_every_step_and_leaves_nothing() {
    check_demo(&["--output", "json"]);
}

#[test]
fn the_demo_passes_every_step_through_the_suite() {
    check_demo(&["--output", "json", "--spin"]);
}

fn check_demo(arguments: &[&str]) {
    let home = tempfile::tempdir().unwrap();
    let output = demo(home.path(), arguments).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let problems: Vec<&Value> = report["steps"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|step| step["ok"] != true)
        .collect();
    assert!(problems.is_empty(), "{problems:#?}");
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(report["ok"], true);
    assert_eq!(report["encoder"], Value::Null);
    assert!(report["steps"].as_array().unwrap().len() >= 15);
    assert_eq!(left_over(home.path()), [""; 0]);
}

#[test]
fn piped_output_has_every_step_no_colours_and_ends_with_the_line_for_the_path() {
    let home = tempfile::tempdir().unwrap();
    // The binary's folder is on the PATH of a reader of the README.
    let binary = Path::new(env!("CARGO_BIN_EXE_kgents"));
    let path = std::env::var_os("PATH").unwrap();
    let path = std::env::split_paths(&path).filter(|folder| !folder.join("kgents").exists());
    let path = std::env::join_paths(path).unwrap();
    let output = demo(home.path(), &[]).env("PATH", path).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0), "{text}");
    for part in [
        "$ kgents call b-gent \"allocate 2000 tokens to translation\"",
        "allowed by operator",
        "refused:",
        "Do not send passwords to agents.",
        "demo at 127.0.0.1 (sha256:",
        "$ kgents audit tree evt-",
        "model:order-reader",
        "`visitor`, on whose behalf `clerk` calls, may not",
        "`calc` is ejected because its calls fail, so `calc-2` takes over",
        "changed or damaged at",
        "steps passed",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains('\u{1b}'), "{text:?}");
    let script = format!("{}\ncommand -v kgents", text.lines().last().unwrap());
    let found = Command::new("sh").args(["-c", &script]).output().unwrap();
    let found = String::from_utf8(found.stdout).unwrap();
    let found = Path::new(found.trim()).canonicalize().unwrap();
    assert_eq!(found, binary.canonicalize().unwrap());
}

#[test]
fn a_demo_that_cannot_start_says_why_and_leaves_nothing() {
    let home = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let output = demo(home.path(), &["--listen", &address]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(error.contains(&address), "{error}");
    assert_eq!(left_over(home.path()), [""; 0]);
}

#[cfg(unix)]
#[test]
fn an_interrupted_demo_stops_its_mesh_and_leaves_nothing() {
    let home = tempfile::tempdir().unwrap();
    let mut child = demo(home.path(), &[])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let announcement = lines
        .find_map(|line| {
            let line = line.unwrap();
            line.contains(" listens on ").then_some(line)
        })
        .unwrap();
    let mesh = announcement.split_whitespace().nth(1).unwrap().to_owned();
    let signalled = Command::new("sh")
        .args(["-c", "kill -TERM \"$1\"", "sh", &child.id().to_string()])
        .status()
        .unwrap();
    // On a fast machine the demo may already have finished.
    if signalled.success() {
        lines.for_each(drop);
    }
    let output = child.wait_with_output().unwrap();
    assert!(matches!(output.status.code(), Some(0 | 1)));
    assert_eq!(left_over(home.path()), [""; 0]);
    let is_alive = Command::new("sh")
        .args(["-c", "kill -0 \"$1\" 2>/dev/null", "sh", &mesh])
        .status()
        .unwrap();
    assert!(!is_alive.success(), "process {mesh} is still running");
}
