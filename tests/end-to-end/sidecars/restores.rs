//! The audit trail after a data folder is restored from an earlier copy.

use std::fs;
use std::path::Path;
use std::process::Command;

use kgents_tests::{Mesh, Sidecar, until};

use super::{Pair, event_of, setup};

fn save_copy(data: &Path) {
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(data).arg(data.with_extension("copy"));
    assert!(copy.status().unwrap().success());
}

fn restore_copy(data: &Path) {
    fs::remove_dir_all(data).unwrap();
    fs::rename(data.with_extension("copy"), data).unwrap();
}

impl Pair {
    fn calls(&self, count: usize) -> Vec<String> {
        (0..count).map(|_| event_of(&self.say("hello"))).collect()
    }

    /// Reads the segment, since `audit tail` shows one event for both ends of a call.
    fn has_all(&self, events: &[String]) -> bool {
        let segment = self.mesh.data().join(format!("audit/{:020}.log", 0));
        let trail = String::from_utf8_lossy(&fs::read(segment).unwrap()).into_owned();
        events.iter().all(|event| {
            let count = trail.matches(&format!(r#""name":"{event}""#)).count();
            assert!(count <= 1, "{event} is in the trail {count} times");
            count == 1
        })
    }

    fn gaps(&self) -> Vec<String> {
        let mut trail = self.mesh.trail();
        trail.retain(|event| event["spec"]["action"]["type"] == "GAP");
        let reasons = trail
            .iter()
            .map(|event| &event["spec"]["decision"]["reason"]);
        reasons
            .map(|reason| reason.as_str().unwrap().to_owned())
            .collect()
    }

    fn until_in_trail(&self, events: &[String]) {
        until("the calls in the trail", || {
            self.has_all(events).then_some(())
        });
    }

    /// Restores the nucleus to a copy from before some shipped calls, and returns their events.
    fn restore_nucleus(&mut self) -> Vec<String> {
        self.mesh.kill();
        save_copy(&self.mesh.data());
        self.mesh.up();
        self.until_answered();
        let events = self.calls(10);
        self.until_in_trail(&events);
        assert!(self.gaps().is_empty());
        self.mesh.kill();
        restore_copy(&self.mesh.data());
        self.mesh.up();
        events
    }
}

#[test]
#[ignore = "slow"]
fn idle_sidecars_ship_again_what_a_restored_nucleus_lacks() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut pair = Pair::start("");
    let events = pair.restore_nucleus();
    pair.until_in_trail(&events);
    assert_eq!(pair.gaps(), ["NUCLEUS_RESTORED"]);
    pair.mesh.verified();
}

#[test]
#[ignore = "slow"]
fn stopping_sidecars_resend_records_that_a_restored_nucleus_lacks() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut pair = Pair::start("");
    let events = pair.restore_nucleus();
    pair.planner.stop();
    pair.parrot.stop();
    assert!(pair.has_all(&events));
}

#[test]
#[ignore = "slow"]
fn the_calls_of_a_restored_sidecar_reach_the_trail() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut pair = Pair::start("");
    pair.planner.stop();
    save_copy(&pair.planner.data());
    pair.planner.up();
    pair.until_answered();
    let mut events = pair.calls(10);
    pair.planner.stop();
    assert!(pair.gaps().is_empty());
    restore_copy(&pair.planner.data());
    pair.planner.up();
    pair.until_answered();
    events.extend(pair.calls(3));
    pair.until_in_trail(&events);
    assert_eq!(pair.gaps(), ["SIDECAR_RESTORED"]);
    pair.mesh.verified();
}

#[test]
#[ignore = "slow"]
fn a_restored_log_that_has_passed_the_trail_is_shipped_from_where_it_diverged() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut pair = Pair::start("");
    let data = pair.planner.data();
    pair.planner.stop();
    save_copy(&data);
    // One copy of the log grows while the nucleus is down.
    pair.planner.up();
    pair.until_answered();
    pair.mesh.kill();
    let mut events = pair.calls(8);
    pair.planner.kill();
    let longer = data.with_extension("longer");
    fs::rename(&data, &longer).unwrap();
    // The other ships fewer records under the same numbers.
    fs::rename(data.with_extension("copy"), &data).unwrap();
    pair.mesh.up();
    pair.planner.up();
    pair.until_answered();
    events.extend(pair.calls(2));
    pair.planner.stop();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(longer, &data).unwrap();
    pair.planner.up();
    pair.until_in_trail(&events);
    assert!(pair.gaps().contains(&"SIDECAR_RESTORED".to_owned()));
}

#[test]
#[ignore = "slow"]
fn a_sidecar_that_joined_after_the_backup_joins_again_or_the_status_says_how() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::with(setup(""));
    mesh.cli(&["backup", "mesh.tar"]).ended(0);
    let with_token = Sidecar::join(&mesh, "early", None);
    let token = mesh.cli(&["identity", "join", "late"]).ended(0).stdout;
    let mut first = Sidecar::new(&mesh, &["--join", token.trim()]);
    first.up();
    first.stop();
    let mut without_token = Sidecar::new(&mesh, &[]);
    fs::rename(first.data(), without_token.data()).unwrap();
    without_token.up();

    mesh.kill();
    let restored = mesh.json(&["restore", "mesh.tar", "--yes"]);
    assert_eq!(
        restored["undone"]["sidecar_joins"],
        serde_json::json!(["early", "late"])
    );
    mesh.up();
    until("the join", || {
        let joined = fs::read_to_string(mesh.data().join("identity/joined.json"));
        joined.ok().filter(|joined| joined.contains("early"))
    });
    until("the advice", || {
        let texts = [mesh.cli(&["status"]).stdout, without_token.log()];
        let has_advice = |text: &String| text.contains("kgents identity join AGENT");
        texts.iter().all(has_advice).then_some(())
    });
    assert!(!with_token.log().contains("kgents identity join"));
}
