//! `kgents reflex build --spin --push` pushes an application, and prints a SpinApp that runs it.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use kgents_tests::app::Runtime;
use kgents_tests::{binary, components};
use serde_json::Value;

use crate::docker::Registry;
use crate::pods;

/// `kgents reflex build --spin APP`, in `folder`.
pub fn build(folder: &Path, app: &str) -> Command {
    let mut command = Command::new(binary());
    command.current_dir(folder).env("DOCKER_CONFIG", folder);
    command.args(["--data", "data", "reflex", "build", "--spin", app]);
    command
}

/// A shipped rule's component.
pub fn compiled(rule: &str) -> PathBuf {
    components().join(format!("reflexes/{rule}.wasm"))
}

fn push(folder: &Path, app: &str, rule: &str, image: &str) -> Output {
    let mut command = build(folder, app);
    command.args(["--push", "--executor", "kgents", "--image", image]);
    command.arg(compiled(rule)).output().unwrap()
}

#[test]
fn the_printed_spinapp_runs_the_pushed_rule_and_changes_with_it() {
    let Some(registry) = Registry::start(false) else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let tag = format!("{}/rules:latest", registry.host);
    let images = ["limit-callers", "deny-secrets", "limit-callers"].map(|rule| {
        // YAML would read this name as a boolean, unless it is quoted.
        let output = push(folder.path(), "no", rule, &tag);
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let line = r#"reflexes: {elsewhere: ["http://no"]}"#;
        assert!(String::from_utf8_lossy(&output.stderr).contains(line));
        assert!(text.contains(line) && text.contains(r#"name: "no""#));
        let saved = std::fs::read_to_string(folder.path().join("no/spinapp.yaml"));
        assert_eq!(saved.unwrap(), text);
        let spinapp: Value = serde_saphyr::from_str(&text).unwrap();
        assert_eq!(spinapp["spec"]["executor"], "kgents");
        let image = spinapp["spec"]["image"].as_str().unwrap().to_owned();
        assert!(image.starts_with(&format!("{tag}@sha256:")), "{image}");
        for runtime in [Some(Runtime::Ours), Runtime::spin()].into_iter().flatten() {
            pods::check(&runtime, &image, &spinapp);
        }
        image
    });
    assert_ne!(images[0], images[1]);
    assert_eq!(images[0], images[2]);
}

#[test]
fn a_failed_push_gives_kubectl_nothing_to_apply() {
    let Some(registry) = Registry::start(true) else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let tag = format!("{}/rules:1", registry.host);
    let by_digest = format!("{tag}@sha256:{}", "0".repeat(64));
    for (app, image, cause) in [
        ("rules", &tag, "docker login"),
        ("rules", &by_digest, "expected a tag"),
        ("My_Rules", &tag, "not a valid name for a Service"),
        ("2nd-rules", &tag, "not a valid name for a Service"),
        ("policy", &tag, "reserved"),
        ("kgents-gateway", &tag, "reserved"),
    ] {
        let output = push(folder.path(), app, "limit-callers", image);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains(cause), "{app}: {stderr}");
        assert!(!output.status.success() && output.stdout.is_empty());
    }
}

#[test]
fn a_build_warns_of_a_folder_that_cannot_name_a_spinapp() {
    let folder = tempfile::tempdir().unwrap();
    for (app, warns) in [("team-rules", false), ("My_Rules", true), ("policy", true)] {
        let mut command = build(folder.path(), app);
        let output = command.arg(compiled("limit-callers")).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{app}: {stderr}");
        assert_eq!(stderr.contains("do not apply"), warns, "{app}: {stderr}");
    }
}

#[test]
fn a_build_overwrites_no_file_that_it_did_not_write() {
    // The second manifest is in Latin-1, so it cannot be read as text.
    for (app, file, bytes, cause) in [
        ("rule.yaml", "rule.yaml", &b"kind: Reflex"[..], "is a file"),
        (".", "spin.toml", b"# caf\xe9", "cannot read"),
        (".", "spin.toml", b"# cafe", "another application"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(file);
        std::fs::write(&file, bytes).unwrap();
        let mut command = build(folder.path(), app);
        let output = command.arg(compiled("limit-callers")).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains(cause), "{stderr}");
        assert_eq!(std::fs::read(file).unwrap(), bytes);
    }
}

#[test]
fn a_pull_secret_reaches_the_node_and_a_pod_that_pulls_by_itself() {
    let folder = tempfile::tempdir().unwrap();
    let spec = |executor: &str, secret: &str| {
        let mut command = build(folder.path(), "rules");
        command.args(["--executor", executor, "--pull-secret", secret]);
        kgents_tests::process::run(command.arg(compiled("limit-callers")))?;
        let text = std::fs::read_to_string(folder.path().join("rules/spinapp.yaml")).unwrap();
        Ok::<_, String>(serde_saphyr::from_str::<Value>(&text).unwrap()["spec"].take())
    };
    let shim = spec("containerd-shim-spin", "ghcr.io").unwrap();
    assert_eq!(shim["imagePullSecrets"][0]["name"], "ghcr.io");
    assert!(shim["volumes"].is_null());
    let ours = spec("kgents", "login").unwrap();
    assert_eq!(ours["imagePullSecrets"][0]["name"], "login");
    assert_eq!(ours["volumes"][0]["secret"]["secretName"], "login");
    let mount = &ours["volumeMounts"][0];
    assert_eq!(mount["mountPath"], "/var/lib/kgents/.docker");
    assert!(spec("kgents", "My Login").is_err());
}
