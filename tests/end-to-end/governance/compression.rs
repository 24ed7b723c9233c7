//! Compression of the audit log's finished segments.

use std::fs;
use std::process::Command;

use kgents_audit::segment::{Part, file_name};
use kgents_audit::{SegmentFile, Trail};
use kgents_storage_backend::State;
use kgents_tests::generated_trail::{START_MS, TrailWriter};
use kgents_tests::{Mesh, keep_state_in_folder, process, until};

use super::{assert_has, report, setup};

/// Only retention and archives finish a segment by its age.
pub const SEALING: &str = "seal_after: 1s, retention: 400d";

fn trail(mesh: &Mesh) -> Trail {
    State::of(&mesh.data()).unwrap().trail().into()
}

pub fn is_compressed(mesh: &Mesh, segment: u64) -> bool {
    let trail = trail(mesh);
    let file = SegmentFile::open(trail.disk(), &file_name(segment, Part::Log));
    file.is_ok_and(|file| file.is_compressed())
}

pub fn plain(mesh: &Mesh, segment: u64) -> Vec<u8> {
    let name = file_name(segment, Part::Log);
    trail(mesh).read_file(&name, 0..u64::MAX).unwrap()
}

fn call(mesh: &Mesh) {
    mesh.client()
        .say("/agents/b-gent", "how many tokens are left?");
}

/// Calls an agent until the first segments are compressed.
pub fn until_compressed(mesh: &Mesh) {
    until("two compressed segments", || {
        call(mesh);
        (is_compressed(mesh, 0) && is_compressed(mesh, 1)).then_some(())
    });
}

/// Calls an agent until the first segment has been finished for some rounds of compression.
pub fn stays_plain(mesh: &Mesh) -> bool {
    until("a fourth segment", || {
        call(mesh);
        trail(mesh).disk().find(&file_name(3, Part::Log)).ok()
    });
    !is_compressed(mesh, 0)
}

/// Checks that every reader finds the first segment's call.
pub fn check_readers(mesh: &Mesh) {
    let mut events = mesh.trail().into_iter();
    let event = events.find(|event| event["spec"]["action"]["target"] == "b-gent");
    let event = event.unwrap()["metadata"]["name"].take();
    let event = event.as_str().unwrap();
    mesh.verified();
    let found = mesh.json(&["audit", "search", "--target", "b-gent", "-n", "1000"]);
    assert_has(found.to_string(), event);
    assert_has(mesh.json(&["audit", "prove", event]).to_string(), event);
    assert_has(mesh.json(&["audit", "tree", event]).to_string(), event);
    assert!(report(mesh, &[])["proof"]["signature"].is_string());
    let copy = tempfile::tempdir_in(mesh.scratch()).unwrap();
    mesh.json(&["audit", "copy", copy.path().to_str().unwrap()]);
    let copy = copy.path().join("audit");
    assert!(kgents_audit::verify(&copy).unwrap().ok);
    assert!(fs::read(copy.join(file_name(0, Part::Log))).unwrap() == plain(mesh, 0));
}

#[test]
fn compressed_segments_are_searched_proved_copied_and_restored() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::with(setup(&format!("audit: {{ {SEALING} }}"), &[]));
    until_compressed(&mesh);
    check_readers(&mesh);
    mesh.json(&["backup", "mesh.tar"]);
    mesh.kill();
    fs::remove_dir_all(mesh.data()).unwrap();
    mesh.json(&["restore", "mesh.tar", "--yes"]);
    assert!(is_compressed(&mesh, 0));
    mesh.up();
    check_readers(&mesh);

    let name = file_name(0, Part::Log);
    let path = mesh.data().join("audit").join(&name);
    let stored = fs::read(&path).unwrap();
    fs::write(&path, &stored[..stored.len() - 1]).unwrap();
    let verified = mesh.cli(&["audit", "verify", "--output", "json"]).ended(1);
    assert_has(&verified.stdout, &name);
    assert_has(&verified.stdout, "the compressed file is truncated");
}

#[test]
fn the_status_names_a_damaged_segment_instead_of_waiting_for_it() {
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::with(setup(&format!("audit: {{ {SEALING} }}"), &[]));
    until_compressed(&mesh);
    mesh.stop();
    let path = mesh.data().join("audit").join(file_name(0, Part::Log));
    let mut stored = fs::read(&path).unwrap();
    let middle = stored.len() / 2;
    stored[middle] ^= 0xff;
    fs::write(&path, stored).unwrap();
    mesh.up();
    until("the alert", || {
        let alerts = mesh.json(&["status"])["alerts"].to_string();
        alerts.contains("kgents audit verify").then_some(())
    });
}

#[test]
fn segments_stay_plain_until_the_setting_allows_compression() {
    let _folder = keep_state_in_folder();
    let yaml = |compress| format!("audit: {{ {SEALING}, compress: {compress} }}");
    let mut mesh = Mesh::with(setup(&yaml(false), &[]));
    assert!(stays_plain(&mesh));
    let path = mesh.data().join("audit").join(file_name(0, Part::Log));
    let before = fs::read(&path).unwrap();
    mesh.write("mesh.yaml", &yaml(true));
    mesh.restart();
    until_compressed(&mesh);
    assert!(plain(&mesh, 0) == before && fs::read(&path).unwrap().len() < before.len());
}

#[test]
fn zstd_restores_the_plain_segments_as_the_manual_says() {
    if !process::has("zstd") {
        return;
    }
    let _folder = keep_state_in_folder();
    let mut mesh = Mesh::with(setup(&format!("audit: {{ {SEALING} }}"), &[]));
    until_compressed(&mesh);
    mesh.stop();
    let before = (plain(&mesh, 0), mesh.verified());
    let manual = fs::read_to_string(kgents_tests::root().join("docs/internals/audit.md")).unwrap();
    let recipe = manual.lines().find(|line| line.contains("zstd -dcf"));
    let mut shell = Command::new("sh");
    shell
        .args(["-ec", recipe.unwrap()])
        .current_dir(mesh.data());
    process::run(&mut shell).unwrap();
    let stored = fs::read(mesh.data().join("audit").join(file_name(0, Part::Log)));
    assert!((stored.unwrap(), mesh.verified()) == before);
}

#[test]
fn compression_frees_space_within_the_capacity() {
    let _folder = keep_state_in_folder();
    let yaml = |compress| {
        format!("cluster: eu\naudit: {{ capacity: 2000000, seal_after: 1s, compress: {compress} }}")
    };
    let mut mesh = Mesh::folders(setup(&yaml(false), &[]));
    for _ in 0..2 {
        let mut writer = TrailWriter::open_with(&mesh.data(), "eu", Some(1));
        (0..2_000).for_each(|_| writer.call(START_MS, ("b-gent", "l-gent"), |_| ()));
    }
    let is_filling = |mesh: &Mesh| {
        mesh.json(&["status"])["alerts"]
            .to_string()
            .contains("DiskFilling")
    };
    mesh.up();
    until("the alert", || is_filling(&mesh).then_some(()));
    assert_has(mesh.cli(&["check"]).stdout, "audit.capacity");
    mesh.write("mesh.yaml", &yaml(true));
    mesh.restart();
    until("the first segment's compression", || {
        is_compressed(&mesh, 0).then_some(())
    });
    until("room within the capacity", || {
        let found = mesh.cli(&["check"]).stdout;
        (!found.contains("audit.capacity") && !is_filling(&mesh)).then_some(())
    });
}
