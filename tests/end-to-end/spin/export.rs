//! `kgents app export`, and a nucleus that serves only gateways.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use kgents_tests::process::free_address;
use kgents_tests::{Client, Mesh, Setup, until};

use super::with_flags;
use crate::governance::assert_has;

#[test]
fn an_export_overwrites_no_changed_file_without_force() {
    let mesh = Mesh::folders(Setup::default());
    mesh.cli(&["app", "export", "my suite"]).ended(0);
    mesh.cli(&["app", "export", "my suite"]).ended(0);
    let manifest = mesh.scratch().join("my suite/spin.toml");
    let exported = fs::read_to_string(&manifest).unwrap();
    for of_checkout in ["target/", "cargo", "= \"\" }"] {
        assert!(!exported.contains(of_checkout), "{of_checkout}: {exported}");
    }
    fs::write(&manifest, "mine").unwrap();
    assert_has(
        mesh.cli(&["app", "export", "my suite"]).ended(1).stderr,
        "--force",
    );
    assert_eq!(fs::read_to_string(&manifest).unwrap(), "mine");
    mesh.cli(&["app", "export", "my suite", "--force"]).ended(0);
    assert_eq!(fs::read_to_string(&manifest).unwrap(), exported);
}

#[test]
fn an_export_adds_the_env_file_to_an_existing_gitignore() {
    let mesh = Mesh::folders(Setup::default());
    let file = mesh.scratch().join(".gitignore");
    fs::write(&file, ".spin\r\nsecrets/").unwrap();
    for _ in 0..2 {
        mesh.cli(&["app", "export", "."]).ended(0);
        let text = fs::read_to_string(&file).unwrap();
        assert_eq!(text, ".spin\r\nsecrets/\n.env\n");
    }
}

#[test]
fn the_env_file_is_private_and_stays_valid_after_a_restart() {
    let mut mesh = Mesh::folders(Setup {
        listen: Some(free_address()),
        ..with_flags("", &["--gateway-only", "--env-file", ".env"])
    });
    let file = mesh.scratch().join(".env");
    fs::write(&file, "MINE=1\n").unwrap();
    let mut written = || {
        fs::write(&file, "MINE=1\n").unwrap();
        mesh.up();
        let text = until("the variables", || {
            fs::read_to_string(&file)
                .ok()
                .filter(|text| text.contains("TOKEN='kgk_"))
        });
        mesh.stop();
        text
    };
    let first = written();
    assert!(first.starts_with("MINE=1\n"), "{first}");
    assert_eq!(written(), first);
    assert_eq!(
        fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert!(!mesh.log().contains("kgk_"));
}

#[test]
fn check_reports_a_revoked_gateway_key_until_a_start_replaces_it() {
    let mut mesh = Mesh::with(with_flags("", &["--gateway-only"]));
    let is_reported = |mesh: &Mesh| mesh.cli(&["check"]).stdout.contains("is revoked");
    assert!(!is_reported(&mesh));
    let keys = mesh.json(&["keys", "list"])["keys"].take();
    let id = keys[0]["id"].as_str().unwrap();
    mesh.cli(&["keys", "revoke", id]).ended(0);
    assert_has(
        mesh.cli(&["check"]).stdout,
        &format!("the gateway's API key {id} is revoked"),
    );
    mesh.restart();
    assert!(!is_reported(&mesh));
}

#[test]
#[ignore = "slow"]
fn a_nucleus_that_serves_only_gateways_prints_no_url_that_it_refuses() {
    let mesh = Mesh::with(with_flags("", &["--gateway-only"]));
    assert!(mesh.json(&["mcp", "serve"])["url"].is_null());
    mesh.cli(&["card", "verify", "echo", "--served"]).ended(0);
    let url = mesh.json(&["ui", "--no-open"])["url"].take();
    assert_has(url.as_str().unwrap(), &format!("{}/ui/#token=", mesh.url()));
    if let Some(panels) = crate::views::browse(&mesh, "panels") {
        assert_has(panels, "nucleus sha256:");
    }

    let yaml = "public_url: https://mesh.example";
    let mesh = Mesh::with(with_flags(yaml, &["--gateway-only"]));
    assert_eq!(
        mesh.json(&["mcp", "serve"])["url"],
        "https://mesh.example/mcp"
    );
    assert_eq!(Client::new(mesh.url(), None).get("/ui/").status, 200);
}
