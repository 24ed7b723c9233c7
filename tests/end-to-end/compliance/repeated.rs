//! A repeated report relies on earlier verification only while the sealed segments are unchanged.

use std::fs;
use std::path::PathBuf;

use kgents_audit::segment::{Part, file_name};
use kgents_tests::generated_trail::{START_MS, TrailWriter, deny};
use kgents_tests::{Mesh, Setup};
use serde_json::Value;

use super::{DECEMBER, report, verify};
use crate::governance::{assert_has, is_stored};

fn writer(mesh: &Mesh) -> TrailWriter {
    TrailWriter::open_with(&mesh.data(), "eu", Some(1 << 20))
}

/// A stopped mesh with several segments, and its first report.
fn reported_mesh() -> (Mesh, Value) {
    let mesh = Mesh::folders(Setup::default());
    writer(&mesh).fill(20_000);
    let (first, relied) = figures(&mesh, &[]);
    assert_eq!(relied, 0);
    (mesh, first)
}

/// A report without its signature, and the number of records that it did not verify again.
fn figures(mesh: &Mesh, extra_args: &[&str]) -> (Value, u64) {
    let mut found = mesh.json(&[&DECEMBER, extra_args].concat());
    let proof = found["proof"].as_object_mut().unwrap();
    proof.remove("signature");
    let relied = proof.remove("verified_earlier").and_then(|it| it.as_u64());
    (found, relied.unwrap_or(0))
}

fn first_segment(mesh: &Mesh) -> PathBuf {
    mesh.data().join("audit").join(file_name(0, Part::Log))
}

#[test]
#[ignore = "slow"]
fn a_repeated_report_has_the_figures_of_a_full_one_also_after_the_trail_has_grown() {
    let (mesh, first) = reported_mesh();
    let (repeated, relied) = figures(&mesh, &[]);
    assert!(relied > 0 && repeated == first);
    assert_has(
        report(&mesh, &[]).stdout,
        "Relies on earlier verification: for",
    );

    let mut trail = writer(&mesh);
    for number in 0..10_000 {
        trail.call(START_MS + number, ("late", "b-gent"), deny);
    }
    drop(trail);
    // The first resumes before newly sealed segments, and the second has other settings.
    for args in [&[][..], &["--tz", "Asia/Tokyo"], &["--tz", "Asia/Tokyo"]] {
        let (found, count) = figures(&mesh, args);
        assert!(count >= relied && found != first);
        assert_eq!(
            figures(&mesh, &[args, &["--verify-all"]].concat()),
            (found, 0)
        );
    }
    // This recomputes it without the cache.
    assert_has(
        verify(&mesh, &mesh.json(&DECEMBER)).ended(0).stdout,
        "signed by",
    );
}

#[test]
#[ignore = "slow"]
fn a_changed_truncated_or_replaced_segment_is_noticed() {
    let (mesh, first) = reported_mesh();
    let path = first_segment(&mesh);
    let other = mesh.data().join("other");
    let original = fs::read(&path).unwrap();
    let mut changed = original.clone();
    changed[original.len() - 10] ^= 1;
    let truncated = original[..original.len() - 10].to_vec();
    for (bytes, is_replaced) in [(&changed, false), (&truncated, false), (&changed, true)] {
        let modified = path.metadata().unwrap().modified().unwrap();
        let file = if is_replaced { &other } else { &path };
        fs::write(file, bytes).unwrap();
        let opened = fs::File::options().write(true).open(file).unwrap();
        opened.set_modified(modified).unwrap();
        fs::rename(file, &path).unwrap();
        assert_has(report(&mesh, &[]).ended(1).stderr, "damaged");
        fs::write(&path, &original).unwrap();
        assert_eq!(figures(&mesh, &[]), (first.clone(), 0));
        assert!(figures(&mesh, &[]).1 > 0);
    }
}

#[test]
#[ignore = "slow"]
fn a_cache_reveals_no_caller_and_is_useless_once_altered_or_expired() {
    let (mesh, first) = reported_mesh();
    let cache = mesh.data().join("report.cache");
    let mut bytes = fs::read(&cache).unwrap();
    let copy = tempfile::tempdir().unwrap();
    fs::write(copy.path().join("cache"), &bytes).unwrap();
    assert!(!is_stored(copy.path(), "b-gent"));
    bytes[0] ^= 1;
    fs::write(&cache, bytes).unwrap();
    assert_eq!(figures(&mesh, &[]), (first, 0));

    writer(&mesh).expire_first_segment();
    let (found, relied) = figures(&mesh, &[]);
    assert!(relied == 0 && found["proof"]["checkpoints"][0]["expired"].is_u64());
    assert_eq!(figures(&mesh, &[]).0, found);
}

#[test]
#[ignore = "slow"]
fn the_api_relies_on_earlier_verification_unless_asked_not_to() {
    let mesh = Mesh::with(crate::governance::setup(
        "audit: { seal_after: 1s, retention: 400d }",
        &[],
    ));
    let operator = mesh.client();
    operator.say("/agents/b-gent", "how many tokens are left?");
    let get = |rest: &str| {
        operator.get(&format!(
            "/v1/compliance/report?start=2025-01-01&end=9000-01-01{rest}"
        ))
    };
    kgents_tests::until("a sealed segment", || {
        get("").json()["proof"]["verified_earlier"].as_u64()
    });
    let full = get("&verify_all=true").json();
    assert!(full["proof"]["signature"].is_string() && full["proof"]["verified_earlier"].is_null());
    assert_eq!(get("&verify_all=yes").status, 400);
}
