//! What editors, Kubernetes and incomplete machines do to the folder of rules.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};

use kgents_tests::{Mesh, Setup, until};

use super::loading::{for_echo, statuses, until_failed};
use super::{FILE, mesh_with};
use crate::governance::assert_has;

/// Waits until no rule is loading or has failed.
fn until_settled(mesh: &Mesh) {
    until("the rules to settle", || {
        let list = mesh.client().get("/v1/reflexes").json();
        list.get("unloaded").is_none().then_some(())
    });
    assert_eq!(statuses(mesh), [200; 3]);
}

#[test]
#[ignore = "slow"]
fn no_call_stays_blocked_after_an_editor_or_a_config_map_has_changed_the_folder() {
    let mesh = mesh_with(&[], true);
    let folder = mesh.dir().join("reflexes");
    let until_refused = |text: &str| {
        let is_refused = || mesh.client().say("/agents/echo", text).text();
        until(text, || is_refused().contains("no gossip").then_some(()));
    };
    for name in [".a.yaml.swp", "a.yaml~", "#a.yaml#", "4913", "a.yaml.tmp"] {
        mesh.write(&format!("reflexes/{name}"), "{{{");
    }
    symlink("ada@host.1", folder.join(".#a.yaml")).unwrap();
    mesh.write(FILE, &for_echo("'gossip'"));
    until_refused("gossip");
    until_settled(&mesh);

    mesh.write("reflexes/b.yaml", "{{{");
    until_failed(&mesh, "b.yaml");
    fs::rename(folder.join("b.yaml"), folder.join("b.yaml.off")).unwrap();
    until_settled(&mesh);

    // Each update of a volume is a new hidden folder, and a replaced link to it.
    fs::remove_file(mesh.dir().join(FILE)).unwrap();
    symlink("..data/c.yaml", folder.join("c.yaml")).unwrap();
    for word in ["goss", "some"] {
        let rule = for_echo(&format!("'{word}'"));
        mesh.write(&format!("reflexes/..{word}/c.yaml"), &rule);
        symlink(format!("..{word}"), folder.join("..data_tmp")).unwrap();
        fs::rename(folder.join("..data_tmp"), folder.join("..data")).unwrap();
        until_refused(word);
        until_settled(&mesh);
    }
}

#[test]
#[ignore = "slow"]
fn an_unreadable_file_refuses_calls_but_does_not_lock_the_operator_out() {
    let mut mesh = mesh_with(&[], false);
    let path = mesh.dir().join(FILE);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    symlink("/nonexistent", &path).unwrap();
    for _ in 0..2 {
        let list = until_failed(&mesh, "cannot be read");
        assert!(!list.contains("---missing"), "{list}");
        assert_eq!(statuses(&mesh), [503, 403, 403]);
        let refused = mesh.client().say("/agents/echo", "hello");
        let why = mesh.cli(&["why", refused.header("kgents-event").unwrap()]);
        assert_has(&why.stdout, "kgents reflex list");
        until("the alert to name the file", || {
            mesh.cli(&["status"]).stdout.contains(FILE).then_some(())
        });
        // Clients of earlier releases know a missing guard only by its placeholder.
        let listed = mesh.client().get("/v1/reflexes").json();
        assert_has(listed["reflexes"].to_string(), "---missing");
        mesh.restart();
    }
    fs::remove_file(path).unwrap();
    until_settled(&mesh);
}

#[test]
#[ignore = "slow"]
fn a_missing_webassembly_target_is_named_at_once_and_after_a_restart() {
    let sysroot = tempfile::tempdir().unwrap();
    let bin = sysroot.path().join("bin");
    let script = format!(
        "#!/bin/sh\nif [ \"$1\" = -vV ]; then echo 'release: 1.99.0'; else echo '{}'; fi\n",
        sysroot.path().display()
    );
    fs::create_dir(&bin).unwrap();
    fs::write(bin.join("rustc"), script).unwrap();
    fs::set_permissions(bin.join("rustc"), Permissions::from_mode(0o755)).unwrap();
    let mut mesh = Mesh::with(Setup {
        env: vec![("PATH".into(), bin.display().to_string())],
        ..Setup::default()
    });
    mesh.write(FILE, &for_echo("'gossip'"));
    for _ in 0..2 {
        until_failed(&mesh, "rustup target add wasm32-unknown-unknown");
        assert_eq!(statuses(&mesh), [503, 403, 200]);
        let refused = mesh.client().say("/agents/echo", "hello");
        assert_has(refused.text(), "wasm32-unknown-unknown");
        mesh.restart();
    }
}
