//! Runs each SpinApp as the `kgents` executor would: pulled from a registry, with spin-operator's
//! arguments and the manifest's variables. Spin, if installed, must load the same image.

use std::path::Path;
use std::process::Command;

use kgents_tests::app::{App, Runtime};
use kgents_tests::{binary, root, until};
use serde_json::Value;

use crate::docker::Registry;
use crate::{apps, texts};

/// The SpinApp's image, after `kustomize edit set image` has named the registry.
fn image_in(registry: &Registry, app: &Value) -> String {
    let image = app["spec"]["image"].as_str().unwrap();
    image.replace("kgents.invalid", &registry.host)
}

/// The SpinApps of this checkout and of the last release.
fn current_and_released_apps() -> Vec<Value> {
    let path = root().join("tests/compatibility/release-4/spinapps.yaml");
    let released = std::fs::read_to_string(path).unwrap();
    let released = released.split("---\n");
    let released = released.map(|text| serde_saphyr::from_str(text).unwrap());
    apps().into_values().chain(released).collect()
}

/// Pushes the suite.
fn push(registry: &Registry) {
    let image = format!("{}/suite:{}", registry.host, env!("CARGO_PKG_VERSION"));
    let folder = tempfile::tempdir().unwrap();
    let pushed = Command::new(binary())
        .args(["app", "push", &image, "--output", "json", "--from"])
        .arg(root())
        .arg("--data")
        .arg(folder.path())
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&pushed.stderr);
    assert!(pushed.status.success(), "{stderr}");
    let report: Value = serde_json::from_slice(&pushed.stdout).unwrap();
    assert_eq!(report["reference"], image);
    let own: Vec<String> = apps().values().map(|app| image_in(registry, app)).collect();
    assert_eq!(texts(&report["artifacts"]), own);
}

/// Starts the pod of `app` and runs its probes.
pub fn check(runtime: &Runtime, image: &str, app: &Value) {
    let variables: Vec<(&str, &str)> = app["spec"]["variables"]
        .as_array()
        .into_iter()
        .flatten()
        // No probe needs the value of a Secret.
        .map(|one| {
            (
                one["name"].as_str().unwrap(),
                one["value"].as_str().unwrap_or("secret"),
            )
        })
        .collect();
    let mut args = match runtime {
        // SpinKube passes this path even if the file does not exist.
        Runtime::Ours => vec!["--runtime-config-file", "/runtime-config.toml"],
        Runtime::Spin(_) => vec!["--insecure"],
    };
    for id in texts(&app["spec"]["components"]) {
        args.extend(["--component-id", id]);
    }
    let pod = App::with(runtime, Path::new(image), &variables, &args);
    let client = pod.client(None);
    for check in ["liveness", "readiness"] {
        let path = &app["spec"]["checks"][check]["httpGet"]["path"];
        let path = path.as_str().unwrap();
        until(&format!("{} to answer {check}", runtime.name()), || {
            let answer = client.get(path);
            (answer.status == 200).then_some(())
        });
    }
}

#[test]
fn a_pod_of_each_current_and_released_spinapp_answers_its_checks() {
    let Some(registry) = Registry::start(false) else {
        return;
    };
    push(&registry);
    for app in current_and_released_apps() {
        let image = image_in(&registry, &app);
        check(&Runtime::Ours, &image, &app);
    }
}

#[test]
fn spin_loads_what_was_pushed() {
    let Some(spin) = Runtime::spin() else {
        println!("skipped: spin: no `spin` on the path (cargo xtask test --spin PATH)");
        return;
    };
    let Some(registry) = Registry::start(false) else {
        return;
    };
    push(&registry);
    for app in current_and_released_apps() {
        let image = image_in(&registry, &app);
        check(&spin, &image, &app);
    }
}

#[test]
fn the_artifact_of_a_decider_has_nothing_else_and_needs_no_variable() {
    let Some(registry) = Registry::start(false) else {
        return;
    };
    push(&registry);
    let image = image_in(&registry, &apps()["spinapp-health.yaml"]);
    let pod = App::start(&Runtime::Ours, Path::new(&image), &[]);
    for (path, status) in [
        ("/v1/decide/health/schema", 200),
        ("/v1/decide/policy/schema", 404),
        ("/v1/decide", 404),
    ] {
        assert_eq!(pod.client(None).get(path).status, status, "{path}");
    }
}
