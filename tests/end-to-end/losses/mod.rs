//! A loss of audit records or of other stored data is never reported as health.

mod backups;
mod database;
mod log;
mod regions;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use kgents_tests::{CommandOutput, Mesh, until};
use serde_json::Value;

use crate::governance::assert_has;

const VERIFY: [&str; 2] = ["audit", "verify"];

/// Makes a call, and returns its event once that is signed.
fn signed_call(mesh: &Mesh) -> String {
    let answer = mesh
        .client()
        .say("/agents/b-gent", "how many tokens are left?");
    let event = answer.header("kgents-event").unwrap().to_owned();
    until("the call's checkpoint", || {
        (mesh.cli(&["audit", "prove", &event]).code == 0).then_some(())
    });
    event
}

fn first_segment(mesh: &Mesh) -> PathBuf {
    mesh.data().join("audit/00000000000000000000.log")
}

/// Changes one byte of a file, at the last place that has `text`.
fn damage(file: &Path, text: &str) {
    use std::os::unix::fs::FileExt as _;
    let at = memchr::memmem::rfind(&fs::read(file).unwrap(), text.as_bytes()).unwrap();
    let file = fs::File::options().write(true).open(file).unwrap();
    file.write_all_at(b"#", at as u64).unwrap();
}

fn report_of(mesh: &Mesh, day: &str) -> CommandOutput {
    mesh.cli(&["compliance", "report", "--start", day, "--end", day])
}

fn days_ago(days: u64) -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    kgents_audit::timestamp((now - days * 86_400) * 1000)[..10].to_string()
}

/// Asserts that the log verifies with gaps for these reasons, and that a report counts them.
#[track_caller]
fn assert_gaps(mesh: &Mesh, reasons: &[&str]) {
    signed_call(mesh);
    let verified = mesh.verified();
    let gaps = verified["gaps"].as_array().cloned().unwrap_or_default();
    let found: Vec<&Value> = gaps.iter().map(|gap| &gap["reason"]).collect();
    assert_eq!(found, reasons, "{verified}");
    assert!(
        gaps.iter().all(|gap| gap["event"].is_string()),
        "{verified}"
    );
    assert_eq!(verified["complete"], reasons.is_empty());
    let text = mesh.cli(&VERIFY).ended(0).stdout;
    assert_eq!(text.starts_with("ok"), reasons.is_empty(), "{text}");
    let report = report_of(mesh, &days_ago(0)).ended(0).stdout;
    assert_has(report, &format!("Gaps: {}", reasons.len()));
}

fn has_event(mesh: &Mesh, event: &str) -> bool {
    let mut trail = mesh.trail().into_iter();
    trail.any(|found| found["metadata"]["name"] == event)
}
