//! The sentence encoder's file changes while a mesh runs.

use std::fs;

use kgents_tests::{Mesh, Setup, until};

use super::{Agents, OFFICE, route};

#[test]
#[ignore = "slow"]
fn check_names_an_overwritten_model_and_a_new_copy_needs_no_restart() {
    let variable = std::env::var_os;
    let installed = kgents_encoder::default_path(
        variable("XDG_CACHE_HOME").as_deref(),
        variable("HOME").as_deref(),
    );
    let Some(installed) = installed.filter(|path| path.is_file()) else {
        println!("skipped: model: not installed; `kgents encoder install` does it");
        return;
    };
    let agents = Agents::start();
    let mut mesh = Mesh::folders(agents.with(Setup::default(), &OFFICE));
    let folder = mesh.scratch().join("cache/kgents/models");
    let path = folder.join(installed.file_name().unwrap());
    fs::create_dir_all(&folder).unwrap();
    fs::copy(&installed, &path).unwrap();
    mesh.up();
    mesh.until_trained(|model| model["encoder"].is_string());
    let is_reported = || mesh.cli(&["check"]).stdout.contains("overwritten");
    let degraded = |text| route(&mesh.client(), text)["degraded"].take();
    let has_alert = || mesh.cli(&["status"]).stdout.contains("EncoderFailing");
    assert!(!has_alert());

    fs::write(&path, "").unwrap();
    assert!(degraded("will there be snow in Parma").is_string());
    assert!(is_reported());
    until("the alert", || has_alert().then_some(()));

    fs::remove_file(&path).unwrap();
    fs::copy(&installed, &path).unwrap();
    assert!(!is_reported());
    assert!(degraded("how cold does it get in Tartu").is_null());
    until("the alert's end", || (!has_alert()).then_some(()));
}
