//! The first commands: `init` and the sentence encoder, `up --init`, and a port that is in use.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Output};

use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, Setup, binary};

/// Runs `kgents init` without a sentence encoder, with `hub` as its mirror. It must succeed.
fn init(hub: &str, configure: impl FnOnce(&mut Command) -> &mut Command) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(binary());
    command
        .args(["init", "mesh", "--output", "json"])
        .current_dir(&folder)
        .env("XDG_CACHE_HOME", folder.path().join("cache"))
        .env("HF_ENDPOINT", hub)
        .env_remove("HF_TOKEN")
        .env_remove("HF_HUB_OFFLINE")
        .env_remove("KGENTS_NO_ENCODER");
    let output = configure(&mut command).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(folder.path().join("mesh/mesh.yaml").is_file());
    output
}

#[test]
fn init_succeeds_if_the_hub_fails_or_is_silent() {
    let failing = Scripted::start(|_, reply| reply.head(503, &[]));
    let wrong = Scripted::start(|_, reply| reply.json(&"other weights".into()));
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_url = format!("http://{}", silent.local_addr().unwrap());
    let plain = init(&failing.url, |command| command.arg("--no-encoder"));
    for hub in [&failing.url, &wrong.url, &silent_url] {
        let output = init(hub, |command| command);
        assert_eq!(output.stdout, plain.stdout);
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(stderr.contains("`kgents encoder install`"), "{stderr}");
    }
}

#[test]
fn init_downloads_nothing_if_it_is_told_not_to() {
    let hub = Scripted::start(|_, reply| reply.head(503, &[]));
    init(&hub.url, |command| command.arg("--no-encoder"));
    init(&hub.url, |command| command.env("KGENTS_NO_ENCODER", "1"));
    init(&hub.url, |command| command.env("HF_HUB_OFFLINE", "TRUE"));
    assert!(hub.received().is_empty());
}

#[test]
fn up_creates_a_missing_folder_and_keeps_an_existing_one() {
    let mut mesh = Mesh::folders(Setup {
        args: vec!["--init".to_owned()],
        ..Setup::default()
    });
    fs::remove_dir_all(mesh.dir()).unwrap();
    mesh.up();
    mesh.cli(&["agents", "list"]).ended(0);
    let edited = "drain_timeout: 3s\n";
    mesh.write("mesh.yaml", edited);
    mesh.restart();
    assert_eq!(
        fs::read_to_string(mesh.dir().join("mesh.yaml")).unwrap(),
        edited
    );
}

#[test]
fn the_next_command_says_that_the_port_was_in_use() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let mesh = Mesh::folders(Setup {
        listen: Some(address.clone()),
        ..Setup::default()
    });
    for failed in [
        mesh.refuses_to_start().ended(1),
        mesh.cli(&["agents", "list"]).ended(5),
    ] {
        assert!(failed.stderr.contains(&address), "{failed:?}");
        assert!(failed.stderr.contains("--listen 127.0.0.1:0"), "{failed:?}");
    }
}
