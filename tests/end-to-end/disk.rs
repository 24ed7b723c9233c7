//! On a full disk the mesh rejects what it cannot audit, and recovers when space is freed.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use kgents_tests::{Agent, Answer, Mesh, Setup};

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
        // Strict mode audits every call first, including the one that finds the disk full.
        yaml: "audit: {strict: true}\n".into(),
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

#[track_caller]
fn event_of(answer: &Answer) -> String {
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.header("kgents-event").unwrap().to_owned()
}

/// Checks that every response, and every call that reached the agent, is in the audit log. A call
/// whose outcome could not be written is `unknown`.
fn assert_audited(mesh: &Mesh, agent: &Agent, acknowledged: &[String]) {
    let trail = mesh.trail();
    for event in acknowledged {
        let found = trail.iter().any(|one| one["metadata"]["name"] == **event);
        assert!(found, "{event} is lost");
    }
    let recorded = trail.iter().filter(|one| {
        let target = one.pointer("/spec/action/target").or(one.get("target"));
        target.is_some_and(|target| target == "parrot")
    });
    let (recorded, calls) = (recorded.count(), agent.seen().len());
    assert!(
        recorded >= calls,
        "{calls} calls reached the agent, but {recorded} are audited"
    );
}
