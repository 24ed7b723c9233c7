//! The audit archive, against a mock S3 bucket. `third_party` tests a real one.

use std::collections::HashMap;
use std::sync::Mutex;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, Setup, until};

use super::compression::{SEALING, plain, until_compressed};
use super::{assert_has, setup};

const KEYS: [(&str, &str); 2] = [("ACCESS_KEY_ID", "test"), ("SECRET_ACCESS_KEY", "test")];

/// A setup that archives to `server`. The instance metadata endpoint also points there, so that
/// no test reaches the machine's own.
fn archive_setup(server: &Scripted, variables: &[(&str, &str)]) -> Setup {
    let mut setup = setup("audit: { seal_after: 1s, archive: 's3://trails/k' }", &[]);
    let fixed = [
        ("ENDPOINT", &*server.url),
        ("METADATA_ENDPOINT", &*server.url),
        ("ALLOW_HTTP", "true"),
    ];
    let all = fixed.iter().chain(variables);
    setup.env = all
        .map(|(name, value)| (format!("AWS_{name}"), (*value).to_owned()))
        .collect();
    setup
}

/// A bucket with Object Lock. Between the first read of the key file and its upload, another
/// writer stores `race`, or else the same bytes.
fn bucket(race: Option<&'static str>) -> Scripted {
    let objects = Mutex::new(HashMap::<String, String>::new());
    Scripted::start(move |request, reply| {
        let mut objects = objects.lock().unwrap();
        let is_put = request.method == "PUT";
        if is_put && request.path.ends_with("vkey") {
            let body = race.map_or_else(|| request.body.clone(), str::to_owned);
            objects.insert(request.path.clone(), body);
        }
        let (status, body) = match (is_put, objects.get(&request.path)) {
            (true, _) if request.header("x-amz-checksum-sha256").is_empty() => (400, ""),
            (true, Some(_)) if request.header("if-none-match") == "*" => (412, ""),
            (true, _) => (200, ""),
            (false, Some(body)) => (200, body.as_str()),
            (false, None) => (404, ""),
        };
        let length = body.len().to_string();
        reply.head(
            status,
            &[
                ("etag", "\"1\""),
                ("content-length", &length),
                ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT"),
            ],
        );
        reply.write(body);
    })
}

#[test]
fn the_archive_works_with_object_lock_and_never_replaces_an_object() {
    let _folder = kgents_tests::keep_state_in_folder();
    for race in [None, Some("another trail's key")] {
        let bucket = bucket(race);
        let mesh = Mesh::with(archive_setup(&bucket, &KEYS));
        mesh.client()
            .say("/agents/b-gent", "how many tokens are left?");
        let outcome = until("the first segment's upload to end", || {
            let is_archived = mesh.data().join("archived").exists();
            (is_archived || mesh.log().contains("cannot archive")).then_some(is_archived)
        });
        assert_eq!(outcome, race.is_none(), "{}", mesh.log());
        assert_eq!(
            mesh.log().contains("the archive has another"),
            race.is_some()
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_archive_gets_the_note_of_a_key_rotation() {
    let bucket = bucket(None);
    let mesh = Mesh::with(archive_setup(&bucket, &KEYS));
    mesh.json(&["audit", "rotate-key"]);
    mesh.client()
        .say("/agents/b-gent", "how many tokens are left?");
    until("the note's upload", || {
        let mut requests = bucket.received().into_iter();
        requests.find(|it| it.method == "PUT" && it.path.ends_with("/audit/rotation.1"))
    });
}

#[test]
fn the_archive_uses_neither_plaintext_nor_instance_metadata_unasked() {
    let server = Scripted::start(|_, reply| reply.head(404, &[]));
    for (variables, expected) in [
        (
            &[KEYS[0], KEYS[1], ("ALLOW_HTTP", "false")][..],
            "AWS_ALLOW_HTTP=true",
        ),
        (&[("WEB_IDENTITY_TOKEN_FILE", "token")], "AWS_ROLE_ARN"),
    ] {
        let ran = Mesh::folders(archive_setup(&server, variables)).refuses_to_start();
        assert_has(ran.stdout + ran.stderr.as_str(), expected);
    }
    assert!(server.received().is_empty());
}

#[test]
fn the_archive_gets_a_compressed_segment_as_it_was_written() {
    let _folder = kgents_tests::keep_state_in_folder();
    let bucket = bucket(None);
    let mut mesh = Mesh::with(Setup {
        yaml: format!("audit: {{ {SEALING} }}"),
        ..archive_setup(&bucket, &KEYS)
    });
    until_compressed(&mesh);
    mesh.write("mesh.yaml", &archive_setup(&bucket, &KEYS).yaml);
    mesh.restart();
    let upload = until("the first segment's upload", || {
        let mut requests = bucket.received().into_iter();
        requests.find(|request| request.method == "PUT" && request.path.ends_with("0.log"))
    });
    assert_eq!(upload.body, String::from_utf8_lossy(&plain(&mesh, 0)));
}

#[test]
#[ignore = "slow"]
fn after_a_restore_or_a_rollback_the_archive_continues_in_a_new_folder() {
    let _folder = kgents_tests::keep_state_in_folder();
    // This store ignores `If-None-Match`. It has the bodies as text, so they never equal a segment.
    let objects = Mutex::new(HashMap::<String, String>::new());
    let bucket = Scripted::start(move |request, reply| {
        let mut objects = objects.lock().unwrap();
        let found = if request.method == "PUT" {
            objects.insert(request.path.clone(), request.body.clone());
            Some("")
        } else {
            objects.get(&request.path).map(String::as_str)
        };
        let length = found.unwrap_or_default().len().to_string();
        let headers = [
            ("etag", "\"1\""),
            ("content-length", &length),
            ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT"),
        ];
        reply.head(if found.is_some() { 200 } else { 404 }, &headers);
        reply.write(found.unwrap_or_default());
    });
    let uploads = || {
        let requests = bucket.received().into_iter();
        Vec::from_iter(requests.filter(|request| request.method == "PUT"))
    };
    let folder_of_next_call = |mesh: &Mesh| {
        let answer = mesh
            .client()
            .say("/agents/b-gent", "how many tokens are left?");
        let event = answer.header("kgents-event").unwrap();
        until("the call's upload", || {
            let upload = uploads().into_iter().find(|it| it.body.contains(event))?;
            Some(upload.path.split_once("/audit/")?.0.to_owned())
        })
    };
    let mut mesh = Mesh::with(archive_setup(&bucket, &KEYS));
    mesh.json(&["backup", "mesh.tar"]);
    let first = folder_of_next_call(&mesh);
    mesh.stop();
    mesh.json(&["restore", "mesh.tar", "--yes"]);
    mesh.up();
    mesh.stop();
    let copy = mesh.scratch().join("copy");
    let mut command = std::process::Command::new("cp");
    command.arg("-a").arg(mesh.data()).arg(&copy);
    assert!(command.status().unwrap().success());
    mesh.up();
    let second = folder_of_next_call(&mesh);
    mesh.stop();
    std::fs::remove_dir_all(mesh.data()).unwrap();
    std::fs::rename(copy, mesh.data()).unwrap();
    mesh.up();
    let third = folder_of_next_call(&mesh);
    assert!(second.starts_with(&format!("{first}/since-")), "{second}");
    assert!(third.starts_with(&format!("{first}/since-")) && third != second);
    let paths = Vec::from_iter(uploads().into_iter().map(|upload| upload.path));
    let distinct = std::collections::BTreeSet::from_iter(&paths);
    assert_eq!(distinct.len(), paths.len(), "{paths:?}");
}
