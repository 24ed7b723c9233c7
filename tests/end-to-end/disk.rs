//! On a full disk the mesh rejects what it cannot audit, and recovers when space is freed. It warns
//! before that, and retention frees space by itself.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use kgents_tests::{Agent, Answer, Mesh, Setup, until};

use crate::governance::assert_has;

/// A small tmpfs, unmounted on drop.
pub struct SmallDisk {
    folder: tempfile::TempDir,
}

impl SmallDisk {
    /// Returns `None` if mounting is not permitted.
    pub fn mount() -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let mut mount = Command::new("mount");
        // With `--spin`, 8 MiB of a data folder are the application.
        let size = if kgents_tests::suite::is_requested() {
            "size=16m"
        } else {
            "size=8m"
        };
        mount
            .args(["-t", "tmpfs", "-o", size, "tmpfs"])
            .arg(folder.path());
        let mounted = mount.output().is_ok_and(|output| output.status.success());
        mounted.then_some(Self { folder })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Fills the disk with one file, and returns its path.
    pub fn fill(&self) -> PathBuf {
        let path = self.path().join("ballast");
        let mut file = File::create(&path).unwrap();
        for size in [65_536, 4096, 1] {
            while file.write_all(&vec![b'x'; size]).is_ok() {}
        }
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount")
            .arg("--lazy")
            .arg(self.folder.path())
            .status();
    }
}

#[test]
fn a_full_disk_stops_calls_before_they_are_made_and_service_returns_with_the_space() {
    let _folder = kgents_tests::keep_state_in_folder();
    let Some(disk) = SmallDisk::mount() else {
        println!("skipped: full-disk: `mount` is missing, or may not mount a tmpfs");
        return;
    };
    let agent = Agent::start();
    let mut mesh = Mesh::with(Setup {
        data: Some(disk.path().join("data")),
        ..Setup::default()
    });
    mesh.add(&agent);
    let client = mesh.client();
    let say = || client.say("/agents/parrot", "hello");
    let mut acknowledged = vec![event_of(&say())];
    let filler = disk.fill();
    // The log's preallocated space may serve some more calls.
    let refused = (0..20_000).find_map(|_| {
        let answer = say();
        if answer.status == 200 {
            acknowledged.push(event_of(&answer));
        }
        (answer.status != 200).then_some(answer)
    });
    let refusal = refused.expect("a full disk was never noticed").refusal();
    assert_eq!(
        (refusal.status, &*refusal.reason),
        (503, "UNAVAILABLE"),
        "{refusal:?}"
    );
    assert!(!refusal.hint.is_empty(), "{refusal:?}");
    for _ in 0..3 {
        let answer = say();
        assert_eq!(answer.status, 503, "{}", answer.text());
    }
    let rest = client.rest(
        "POST",
        "/agents/echo/message:send",
        Some(&kgents_tests::http::message("hi")),
    );
    assert_eq!(rest.refusal().status, 503, "{}", rest.text());
    assert_eq!(mesh.page("/healthz").status, 200, "the mesh is still alive");
    let cli_call = mesh.cli(&["call", "parrot", "hello", "-o", "json"]);
    assert_eq!(cli_call.code, 5, "{cli_call:?}");
    fs::remove_file(filler).unwrap();
    let answer = kgents_tests::until("service to return", || {
        let answer = say();
        (answer.status == 200).then_some(answer)
    });
    acknowledged.push(event_of(&answer));
    assert_audited(&mesh, &agent, &acknowledged);
    mesh.verified();
    mesh.restart();
    mesh.verified();
    assert_eq!(
        mesh.client().say("/agents/parrot", "hello").words(),
        "hello"
    );
}

/// Starts a mesh on a small disk, or says that the test is skipped.
fn mesh_on_small_disk(yaml: &str) -> Option<(Mesh, SmallDisk)> {
    let Some(disk) = SmallDisk::mount() else {
        println!("skipped: full-disk: `mount` is missing, or may not mount a tmpfs");
        return None;
    };
    let mesh = Mesh::with(Setup {
        data: Some(disk.path().join("data")),
        yaml: yaml.into(),
        ..Setup::default()
    });
    Some((mesh, disk))
}

/// Writes records that are worth deleting, and then fills the disk until calls are refused.
fn call_until_full(mesh: &Mesh, disk: &SmallDisk) {
    // The records of a data subject also make expiry write to the store.
    let client = mesh.client().with("x-kgents-subject", "customer-7");
    for _ in 0..300 {
        assert_eq!(client.say("/agents/echo", "hello").status, 200);
    }
    disk.fill();
    until("a refusal", || {
        (client.say("/agents/echo", "hello").status == 503).then_some(())
    });
}

fn assert_retention_frees_space(mesh: &mut Mesh) {
    // Single calls also succeed earlier, while retention has the reserve's space.
    until("the expiry", || {
        mesh.data().join("audit/retention").exists().then_some(())
    });
    let client = mesh.client();
    until("calls to go on", || {
        (client.say("/agents/echo", "hello").status == 200).then_some(())
    });
    mesh.cli(&["keys", "create", "--user", "sam"]).ended(0);
    mesh.stop();
    mesh.verified();
    let trail = mesh.trail();
    assert!(
        trail
            .iter()
            .any(|event| event["spec"]["action"]["type"] == "EXPIRE")
    );
}

#[test]
#[ignore = "slow"]
fn retention_frees_a_full_disk_and_calls_go_on() {
    let _folder = kgents_tests::keep_state_in_folder();
    let Some((mut mesh, disk)) = mesh_on_small_disk("audit: {retention: 15s, seal_after: 15s}")
    else {
        return;
    };
    call_until_full(&mesh, &disk);
    assert_retention_frees_space(&mut mesh);
}

#[test]
#[ignore = "slow"]
fn retention_works_on_a_disk_that_filled_before_the_first_head() {
    let _folder = kgents_tests::keep_state_in_folder();
    let Some((mut mesh, disk)) = mesh_on_small_disk("audit: {retention: 3s, seal_after: 3s}")
    else {
        return;
    };
    assert_eq!(mesh.client().say("/agents/echo", "hello").status, 200);
    disk.fill();
    until("the expiry", || {
        mesh.data().join("audit/retention").exists().then_some(())
    });
    mesh.stop();
    mesh.verified();
}

#[test]
#[ignore = "slow"]
fn a_mesh_starts_on_a_full_disk_and_expires_what_no_hold_keeps() {
    let _folder = kgents_tests::keep_state_in_folder();
    let Some((mut mesh, disk)) = mesh_on_small_disk("{}") else {
        return;
    };
    mesh.cli(&["compliance", "hold", "case-17", "--reason", "litigation"])
        .ended(0);
    call_until_full(&mesh, &disk);
    mesh.write("mesh.yaml", "audit: {retention: 5s, seal_after: 1s}");
    // No start may use up the reserve.
    for _ in 0..2 {
        mesh.stop();
        disk.fill();
        mesh.up();
    }
    // Longer than the retention.
    std::thread::sleep(std::time::Duration::from_secs(7));
    assert!(!mesh.data().join("audit/retention").exists());
    mesh.stop();
    fs::remove_file(mesh.data().join("holds.json")).unwrap();
    disk.fill();
    mesh.up();
    assert_retention_frees_space(&mut mesh);
}

#[test]
#[ignore = "slow"]
fn the_store_works_again_after_a_commit_found_the_disk_full() {
    let Some(disk) = SmallDisk::mount() else {
        println!("skipped: full-disk: `mount` is missing, or may not mount a tmpfs");
        return;
    };
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::folders(Setup::default());
    // Only the store is on the small disk, so that the audit trail does not refuse the request first.
    mesh.up();
    mesh.stop();
    let link = mesh.data().join("state.redb");
    let file = disk.path().join("state.redb");
    fs::copy(&link, &file).unwrap();
    fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    mesh.up();
    let client = mesh.client();
    let body = serde_json::json!({ "user": "sam", "description": "x".repeat(200) });
    let create = || client.post("/v1/keys", &body).status;
    let filler = disk.fill();
    assert!((0..10_000).any(|_| create() == 503));
    fs::remove_file(filler).unwrap();
    assert!(create() < 300, "{}", mesh.log());
}

#[test]
#[ignore = "slow"]
fn a_disk_that_is_nearly_full_raises_an_alert_while_calls_still_work() {
    let _folder = kgents_tests::keep_state_in_folder();
    let Some((mesh, disk)) = mesh_on_small_disk("{}") else {
        return;
    };
    let client = mesh.client();
    let fires = || {
        mesh.json(&["status"])["alerts"]
            .to_string()
            .contains("DiskFilling")
    };
    assert!(!fires());
    let filler = File::options().write(true).open(disk.fill()).unwrap();
    filler
        .set_len(filler.metadata().unwrap().len() - 800_000)
        .unwrap();
    until("the alert", || fires().then_some(()));
    assert_eq!(client.say("/agents/echo", "hello").status, 200);
    assert_has(mesh.log(), "less than 15 % free");
    assert_has(mesh.cli(&["check"]).stdout, "less than 15 % free");
    filler.set_len(0).unwrap();
    until("the alert to end", || (!fires()).then_some(()));
}

#[track_caller]
fn event_of(answer: &Answer) -> String {
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.header("kgents-event").unwrap().to_owned()
}

/// Checks that every response, and every call that reached the agent, is in the audit log. A call
/// whose outcome could not be written is `unknown`.
fn assert_audited(mesh: &Mesh, agent: &Agent, acknowledged: &[String]) {
    let trail = mesh.trail_with_intents();
    for event in acknowledged {
        let found = trail.iter().any(|one| one["metadata"]["name"] == **event);
        assert!(found, "{event} is lost");
    }
    let recorded = trail.iter().filter(|one| {
        let target = one.pointer("/spec/action/target").or(one.get("target"));
        target.is_some_and(|target| target == "parrot")
    });
    let recorded = recorded.count();
    let calls = agent.seen().len();
    assert!(
        recorded >= calls,
        "{calls} calls reached the agent, but {recorded} are audited"
    );
}
