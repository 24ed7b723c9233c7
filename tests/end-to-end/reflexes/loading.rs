//! Rules that are being loaded, or cannot be.

use std::fs;

use kgents_tests::{Mesh, until};

use super::{FILE, deny_reflex, mesh_with, until_ready};
use crate::governance::assert_has;

pub(super) fn for_echo(word: &str) -> String {
    deny_reflex(word).replace("request: {} }", "request: { to: echo } }")
}

/// The statuses of the readiness probe, a call of `echo`, and a call of another agent.
pub(super) fn statuses(mesh: &Mesh) -> [u16; 3] {
    let call = |agent| mesh.client().say(agent, "list agents").status;
    let calls = [call("/agents/echo"), call("/agents/l-gent")];
    [mesh.client().get("/readyz").status, calls[0], calls[1]]
}

/// Waits until `reflex list` has a rule that has failed, and returns its output.
pub(super) fn until_failed(mesh: &Mesh, cause: &str) -> String {
    until(cause, || {
        let list = mesh.cli(&["reflex", "list"]).stdout;
        (list.contains(cause) && !list.contains("being compiled")).then_some(list)
    })
}

#[test]
#[ignore = "slow"]
fn a_file_that_cannot_load_has_the_same_effect_at_once_as_after_a_restart() {
    let valid = for_echo("'gossip'");
    let unknown_key = valid.replace("  when:", "  wen:");
    let typo = valid.replace("request.text", "request.txet");
    let only_logs = typo.replace("deny: { reason:", "log: { text:");
    let of_echo = [503, 403, 200];
    let of_all = [503, 403, 403];
    let none = [200; 3];
    let mut mesh = mesh_with(&[], false);
    for (file, bytes, cause, expected) in [
        (FILE, typo.as_bytes(), "unknown name `txet`", of_echo),
        (FILE, unknown_key.as_bytes(), "unknown key `wen`", of_echo),
        (FILE, valid.as_bytes(), "rustc is not on the PATH", of_echo),
        (FILE, b"{{{", "line 1", of_all),
        (FILE, b"a: \xff", "UTF-8", of_all),
        ("reflexes/a.wasm", b"a", "component", of_all),
        (FILE, only_logs.as_bytes(), "unknown name `txet`", none),
        (FILE, b"", "is missing", none),
    ] {
        let path = mesh.dir().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, bytes).unwrap();
        let list = until_failed(&mesh, cause);
        assert_has(&list, "  failed  ");
        assert_has(&list, file);
        assert_eq!(list.contains("are refused"), expected != none, "{list}");
        assert_eq!(statuses(&mesh), expected, "{cause}");
        mesh.restart();
        assert_eq!(statuses(&mesh), expected, "{cause}");
        assert_eq!(mesh.cli(&["reflex", "list"]).stdout, list);
        fs::remove_file(path).unwrap();
        until("the failure to end", || {
            let list = mesh.json(&["reflex", "list"]);
            list.get("unloaded").is_none().then_some(())
        });
        assert_eq!(statuses(&mesh), none, "{cause}");
    }
}

#[test]
#[ignore = "slow"]
fn every_view_names_a_missing_rustc() {
    let mesh = mesh_with(&[], false);
    mesh.write(FILE, &for_echo("'gossip'"));
    assert_has(until_ready(&mesh, 503), "rustc");
    let refused = mesh.client().say("/agents/echo", "hello");
    assert_eq!(refused.status, 403);
    assert_has(refused.text(), "rustc");
    assert!(!refused.text().contains(FILE), "{}", refused.text());
    let why = mesh.cli(&["why", refused.header("kgents-event").unwrap()]);
    assert_has(&why.stdout, "rustc");
    assert_has(&why.stdout, "kgents reflex list");
    for arguments in [
        &["reflex", "list"][..],
        &["reflex", "explain", "no-gossip"],
        &["reflex", "explain", "no-gossip---missing"],
        &["check"],
    ] {
        let output = mesh.cli(arguments);
        assert_has(
            output.stdout + output.stderr.as_str(),
            "rustc is not on the PATH",
        );
    }
    until("the alert to name the rule", || {
        let status = mesh.json(&["status"]).to_string();
        (status.contains("`no-gossip` did not load") && status.contains("rustc")).then_some(())
    });
    let mut check = mesh.command();
    check.args(["reflex", "check"]).arg(mesh.dir().join(FILE));
    let output = check.env("PATH", "/nonexistent").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_has(String::from_utf8(output.stdout).unwrap(), "rustc");
}

#[test]
#[ignore = "slow"]
fn a_call_waits_for_a_saved_guard_and_the_list_shows_its_broken_edits_and_copies() {
    let mesh = mesh_with(&[], true);
    let say = |text| mesh.client().say("/agents/echo", text);
    let admin = mesh.admin_client();
    let version = || mesh.client().get("/v1/reflexes/no-gossip").json()["version"].take();
    let save = |word| {
        let before = version();
        mesh.write(FILE, &for_echo(word));
        until("the mesh to notice the file", || {
            let is_loading = admin.get("/reflexes").json()["loading"] == true;
            (is_loading || version() != before).then_some(())
        });
    };
    save("'gossip'");
    assert_eq!(mesh.client().get("/readyz").status, 200);
    std::thread::scope(|scope| {
        let harmless = scope.spawn(|| say("hello").status);
        assert_has(say("some gossip").text(), "no gossip");
        assert_eq!(harmless.join().unwrap(), 200);
    });
    // A stricter version is waited for too.
    save("'goss'");
    assert_has(say("goss").text(), "no gossip");

    mesh.write("reflexes/copy.yaml", &for_echo("'goss'"));
    until_failed(&mesh, "is already defined");
    assert_eq!(say("hello").status, 200, "an exact copy");
    mesh.write("reflexes/copy.yaml", &for_echo("'some'"));
    until_failed(&mesh, "are refused");
    assert_has(say("hello").text(), "another file uses its name");
    fs::remove_file(mesh.dir().join("reflexes/copy.yaml")).unwrap();

    mesh.write(FILE, &for_echo("7"));
    let list = until_failed(&mesh, "its previous version stays in force");
    assert_has(list, "line 7");
    assert_eq!([say("hello").status, say("goss").status], [200, 403]);
}

#[test]
fn a_start_deletes_the_work_folder_of_a_killed_compilation() {
    let mut mesh = Mesh::start();
    let work = mesh.data().join("reflexes/built/work-a1b2c3");
    fs::create_dir_all(&work).unwrap();
    fs::write(work.join("lib.rs"), "").unwrap();
    mesh.restart();
    assert!(!work.exists());
}
