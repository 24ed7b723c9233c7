//! Sets up a stopped mesh from a release's `stored.tgz`.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

use kgents_tests::{Mesh, Postgres, Setup, process};

use super::expected::{Dump, Expected};
use crate::sidecars::identity::now_ms;

/// Permissions that the checks need and the stored policies do not grant.
const POLICIES: &str = r#"
@id("govern") permit (principal is Reflex, action in [Action::"govern"], resource);
@id("review") permit (principal is User, action == Action::"approve", resource);
"#;

/// The releases whose data expires, and a time shortly after it was written.
const CLOCKS: [(&str, &str); 5] = [
    ("release-2", "2026-12-27T11:00:00Z"),
    ("release-3", "2026-12-29T05:00:00Z"),
    ("release-4", "2027-01-02T03:00:00Z"),
    ("release-5", "2027-01-04T09:00:00Z"),
    ("release-6", "2027-01-08T22:00:00Z"),
];

/// Environment variables.
pub type Env = Vec<(String, String)>;

/// The form in which the mesh gets the release's state.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    /// The data folder.
    Folder,
    /// The data folder, imported into this database.
    Import(&'a Postgres),
    /// This archive, restored to an empty data folder.
    Backup(&'a str),
    /// This dump, loaded into this database.
    Dump(&'a Dump, &'a Postgres),
}

/// Waits until no other test uses the release's fixed ports. Dropping the file ends the lock.
pub fn lock(release: &Path) -> File {
    let file = File::open(release.join("stored.tgz")).unwrap();
    file.lock().unwrap();
    file
}

pub fn unpack(release: &Path, expected: &Expected, source: Source, clock: &Env) -> Mesh {
    let variables = clock.iter().map(|(name, value)| format!("{name}={value}"));
    let mut mesh = Mesh::folders(Setup {
        operator: Some(expected.operator.clone()),
        // Without a compiler the reflex can only run from the stored component.
        env: vec![("PATH".to_owned(), String::new())],
        // Unlike `env`, this also applies to commands.
        launcher: ["/usr/bin/env".to_owned()]
            .into_iter()
            .chain(variables)
            .collect(),
        args: match source {
            Source::Dump(_, server) => server.arguments(&server.url()),
            _ => Vec::new(),
        },
        ..Setup::default()
    });
    fs::remove_dir_all(mesh.dir()).unwrap();
    // `-m` resets modification times, because caches evict files unused for 30 days.
    let status = Command::new("tar")
        .arg("-xzmf")
        .arg(release.join("stored.tgz"))
        .current_dir(mesh.scratch())
        .status();
    assert!(status.unwrap().success());
    mesh.write("policies/checks.cedar", POLICIES);
    match source {
        Source::Folder => {}
        Source::Import(server) => import(&mesh, server),
        Source::Backup(archive) => {
            fs::remove_dir_all(mesh.data()).unwrap();
            mesh.json(&["restore", archive, "--yes"]);
        }
        Source::Dump(dump, server) => load(&mut mesh, dump, server),
    }
    mesh
}

/// The environment that gives processes a shared clock at the time of the release's data. It is
/// empty if the data does not expire, and `None` if the release must be skipped.
pub fn clock(release: &Path) -> Option<Env> {
    let Some((_, time)) = CLOCKS.iter().find(|(name, _)| release.ends_with(name)) else {
        return Some(Env::new());
    };
    let time = humantime::parse_rfc3339(time).unwrap();
    let seconds = time.duration_since(UNIX_EPOCH).unwrap().as_secs();
    let offset = i128::from(seconds) - i128::from(now_ms() / 1000);
    let variables = [
        // The dynamic linker expands `$LIB`.
        ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("FAKETIME", &format!("{offset:+}")),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    process::has("faketime").then(|| variables.into())
}

fn import(mesh: &Mesh, server: &Postgres) {
    let events = mesh.trail();
    let (url, key) = (server.url(), server.key_file().display().to_string());
    mesh.json(&["state", "import", "--state", &url, "--state-key", &key]);
    assert!(!mesh.data().join("audit/vkey").exists());
    assert_eq!(mesh.trail(), events);
}

/// Loads the dump as the mesh's database user, and links an empty data folder to the database.
fn load(mesh: &mut Mesh, dump: &Dump, server: &Postgres) {
    fs::remove_dir_all(mesh.data()).unwrap();
    fs::copy(mesh.scratch().join(&dump.key), server.key_file()).unwrap();
    let sql = fs::read_to_string(mesh.scratch().join(&dump.sql)).unwrap();
    // Older versions of `psql` do not know these commands.
    let is_portable =
        |line: &&str| !line.starts_with(r"\restrict") && !line.starts_with(r"\unrestrict");
    let mut lines = vec![r"\set ON_ERROR_STOP on", "set role kgents;"];
    lines.extend(sql.lines().filter(is_portable));
    // `psql` runs in the server's folder, possibly as another user.
    let script = server.key_file().with_file_name("dump.sql");
    fs::write(&script, lines.join("\n")).unwrap();
    fs::set_permissions(&script, Permissions::from_mode(0o644)).unwrap();
    server.sql(r"\include dump.sql");
    if dump.has_configuration {
        // An invalid file is not stored, so the policies can only be the stored ones.
        fs::remove_file(mesh.dir().join("policies/checks.cedar")).unwrap();
        for file in fs::read_dir(mesh.dir().join("policies")).unwrap() {
            fs::write(file.unwrap().path(), "forbid (").unwrap();
        }
    }
    mesh.up();
    mesh.terminate();
    assert!(mesh.ended().success());
}
