//! Runs a real PostgreSQL server on a loopback port, in a temporary folder.

use std::cell::Cell;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

use crate::process::{free_address, run};
use crate::{target, until};

/// The password of the superuser, and of the mesh's user.
pub const PASSWORD: &str = "password-of-the-database";
/// The content of [`Postgres::key_file`].
pub const STATE_KEY: &str = "a state key for tests, which has over 32 bytes";
/// The user and group that run the server for root, since it refuses to run as root.
const NOBODY: u32 = 65_534;
const VERSION_MIN: u32 = 15;
/// Only processes crash in tests, so nothing is lost without `fsync`.
const SETTINGS: &str = "
fsync = off
shared_buffers = 8MB
max_connections = 60
unix_socket_directories = ''
dynamic_shared_memory_type = mmap
wal_keep_size = 64MB
wal_retrieve_retry_interval = 100ms
";

thread_local! {
    static NEEDS_FOLDER: Cell<bool> = const { Cell::new(false) };
}

/// The guard of [`keep_state_in_folder`].
#[derive(Debug)]
#[must_use]
pub struct StateInFolder(bool);

/// Until the guard is dropped, meshes that this thread first starts ignore `KGENTS_TEST_STATE`. It is
/// for tests that handle the files of a data folder, or whose meshes cannot reach a database.
pub fn keep_state_in_folder() -> StateInFolder {
    StateInFolder(NEEDS_FOLDER.replace(true))
}

impl Drop for StateInFolder {
    fn drop(&mut self) {
        NEEDS_FOLDER.set(self.0);
    }
}

/// A server with an empty database that an ordinary user owns. Dropping it stops and deletes it.
#[derive(Debug)]
pub struct Postgres {
    programs: PathBuf,
    folder: TempDir,
    address: String,
    child: Option<Child>,
}

/// The folder of the server's programs: Debian's latest version, the one that `cargo xtask test`
/// has installed, or the one on the PATH.
fn find_programs() -> Option<PathBuf> {
    let entries = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let mut versions: Vec<u32> = entries
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter(|version| *version >= VERSION_MIN)
        .collect();
    versions.sort_unstable();
    let debian = |version| PathBuf::from(format!("/usr/lib/postgresql/{version}/bin"));
    let folders = versions.into_iter().rev().map(debian);
    crate::process::search_path(folders.chain([target().join("postgresql/bin")]))
        .into_iter()
        .find(|folder| folder.join("postgres").is_file())
}

impl Postgres {
    /// Starts a server. If none is installed, this prints the line that marks the test as skipped.
    pub fn start() -> Option<Self> {
        let Some(programs) = find_programs() else {
            println!("skipped: postgres: not installed");
            return None;
        };
        let mut server = Self::without_data(programs);
        if let Err(error) = run(server.command("postgres").arg("--version")) {
            let folder = server.programs.display();
            let why = error.trim();
            println!("skipped: postgres: an ordinary user cannot run it in {folder}: {why}");
            return None;
        }
        fs::write(server.file("password"), PASSWORD).unwrap();
        server.hand_over("password");
        let mut initdb = server.command("initdb");
        initdb.args(["-D", "data", "-U", "postgres", "--pwfile=password"]);
        initdb.args(["--auth=scram-sha-256", "--encoding=UTF8", "--no-locale"]);
        run(initdb.args(["--no-sync", "--wal-segsize=1"])).unwrap();
        let (host, _) = server.address.split_once(':').unwrap();
        let settings = format!("{SETTINGS}listen_addresses = '{host}'\n");
        fs::write(server.file("data/postgresql.conf"), settings).unwrap();
        server.up();
        server.sql(&format!(
            "create role kgents login password '{PASSWORD}'; alter database postgres owner to kgents"
        ));
        Some(server)
    }

    /// A server for a new mesh, if `KGENTS_TEST_STATE` is `postgres` and the test allows it.
    pub(crate) fn if_requested() -> Option<Self> {
        let state = env::var("KGENTS_TEST_STATE").ok()?;
        assert_eq!(state, "postgres", "unknown KGENTS_TEST_STATE");
        (!NEEDS_FOLDER.get()).then(Self::start).flatten()
    }

    fn without_data(programs: PathBuf) -> Self {
        let server = Self {
            programs,
            folder: tempfile::tempdir().unwrap(),
            address: free_address(),
            child: None,
        };
        server.hand_over("");
        fs::write(server.key_file(), STATE_KEY).unwrap();
        server
    }

    /// Starts the stopped server on its address, and waits until it accepts logins.
    pub fn up(&mut self) {
        let mut options = fs::File::options();
        let log = options.create(true).append(true).open(self.file("log"));
        let (_, port) = self.address.split_once(':').unwrap();
        let mut command = self.command("postgres");
        command.args(["-D", "data", "-p", port]);
        command.stdout(Stdio::null()).stderr(log.unwrap());
        self.child = Some(command.spawn().unwrap());
        until("PostgreSQL to start", || {
            let ended = self.child.as_mut()?.try_wait().unwrap();
            assert_eq!(ended, None, "{}", self.log());
            self.try_sql("select 1").ok()
        });
    }

    /// Restarts with PostgreSQL's defaults for `fsync`, buffers and log segments, for benchmarks.
    pub fn use_production_settings(&mut self) {
        self.sql("alter system set fsync = on");
        self.sql("alter system set shared_buffers = '128MB'");
        self.stop();
        let mut reset = self.command("pg_resetwal");
        run(reset.args(["--wal-segsize=16", "data"])).unwrap();
        self.up();
    }

    /// The id of the server's main process, if it runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Shuts the server down cleanly.
    pub fn stop(&mut self) {
        self.end(Signal::INT);
    }

    /// Ends all of the server's processes at once, so that its next start is a crash recovery.
    /// SIGKILL would leave its children and its shared memory behind.
    pub fn kill(&mut self) {
        self.end(Signal::QUIT);
    }

    fn end(&mut self, signal: Signal) {
        if let Some(mut child) = self.child.take()
            && matches!(child.try_wait(), Ok(None))
        {
            let _ = kill_process(Pid::from_child(&child), signal);
            let _ = child.wait();
        }
    }

    /// The server's log so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.file("log")).unwrap_or_default()
    }

    /// Its `IP:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The URL for `--state`.
    pub fn url(&self) -> String {
        Self::url_of(&[&self.address])
    }

    /// The URL for `--state` with these hosts.
    pub fn url_of(addresses: &[&str]) -> String {
        let hosts = addresses.join(",");
        format!("postgres://kgents:{PASSWORD}@{hosts}/postgres")
    }

    /// A file for `--state-key`.
    pub fn key_file(&self) -> PathBuf {
        self.file("state.key")
    }

    /// `--state` with this URL, and `--state-key`.
    pub fn arguments(&self, url: &str) -> Vec<String> {
        let key_file = self.key_file().display().to_string();
        let arguments = ["--state", url, "--state-key", &key_file];
        arguments.map(str::to_owned).into()
    }

    /// Runs SQL as the superuser. Returns a line for each row, with `|` between columns.
    #[track_caller]
    pub fn sql(&self, sql: &str) -> String {
        self.try_sql(sql).unwrap()
    }

    fn try_sql(&self, sql: &str) -> Result<String, String> {
        let output = run(self.client("psql").args(["-XAtqc", sql]))?;
        Ok(output.trim().to_owned())
    }

    /// Runs a statement `count` times on one connection, each in its own transaction, and times them.
    pub fn time(&self, sql: &str, count: usize) -> Vec<Duration> {
        let mut psql = self.client("psql");
        psql.args(["-XAtqc", r"\timing on"]);
        let output = run(psql.args(["-c", sql].repeat(count))).unwrap();
        let times = output.lines().filter_map(|line| {
            let milliseconds: f64 = line
                .strip_prefix("Time: ")?
                .split(' ')
                .next()?
                .parse()
                .ok()?;
            Some(Duration::from_secs_f64(milliseconds / 1e3))
        });
        let times: Vec<_> = times.collect();
        assert_eq!(times.len(), count, "{output}");
        times
    }

    /// Waits until a query returns true.
    #[track_caller]
    pub fn until_true(&self, sql: &str) {
        until(sql, || (self.sql(sql) == "t").then_some(()));
    }

    /// Changes a setting of the running server. Later standbys inherit it.
    pub fn set(&self, name: &str, value: &str) {
        self.sql(&format!("alter system set {name} = '{value}'"));
        self.sql("select pg_reload_conf()");
        self.until_true(&format!("select current_setting('{name}') = '{value}'"));
    }

    /// The output of `pg_dump`, which has binary values in hexadecimal.
    pub fn dump(&self) -> String {
        run(&mut self.client("pg_dump")).unwrap()
    }

    /// Turns TLS on with a certificate of a new CA, and returns the CA's file. Needs `openssl`.
    pub fn enable_tls(&mut self, ca: &str) -> PathBuf {
        let issue = |arguments: String| {
            let mut command = Command::new("openssl");
            let fixed = "req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:P-256";
            command.args(fixed.split(' ')).args(arguments.split(' '));
            run(command.current_dir(self.folder.path())).unwrap();
        };
        let (host, _) = self.address.split_once(':').unwrap();
        issue(format!("-subj /CN={ca} -keyout {ca}.key -out {ca}.pem"));
        issue(format!(
            "-subj /CN=server -keyout data/server.key -out data/server.crt -CA {ca}.pem -CAkey {ca}.key \
             -addext subjectAltName=IP:{host} -addext basicConstraints=critical,CA:FALSE"
        ));
        self.hand_over("data/server.key");
        self.hand_over("data/server.crt");
        self.sql("alter system set ssl = on");
        self.stop();
        self.up();
        self.file(format!("{ca}.pem"))
    }

    /// Writes a private file into the server's data folder.
    pub fn put(&self, name: &str, text: &str) {
        let name = format!("data/{name}");
        fs::write(self.file(&name), text).unwrap();
        fs::set_permissions(self.file(&name), fs::Permissions::from_mode(0o600)).unwrap();
        self.hand_over(&name);
    }

    /// `psql`, without arguments and as the test's own user.
    pub fn psql(&self) -> Command {
        Command::new(self.programs.join("psql"))
    }

    /// Starts a streaming standby. It is synchronous if `synchronous_standby_names` is `*`.
    pub fn standby(&self) -> Self {
        let mut standby = Self::without_data(self.programs.clone());
        standby.follow(self);
        standby
    }

    /// Replaces this stopped server with a streaming standby of `primary`, on the same address.
    pub fn follow(&mut self, primary: &Self) {
        let _ = fs::remove_dir_all(self.file("data"));
        let mut backup = primary.client("pg_basebackup");
        backup.current_dir(self.folder.path());
        run(backup.args(["-D", "data", "-R", "--checkpoint=fast", "--no-sync"])).unwrap();
        self.up();
        self.catch_up(primary);
    }

    /// Waits until this standby has what `primary` has committed so far.
    pub fn catch_up(&self, primary: &Self) {
        let position = primary.sql("select pg_current_wal_flush_lsn()");
        self.until_true(&format!("select pg_last_wal_replay_lsn() >= '{position}'"));
    }

    /// Makes this standby a primary.
    pub fn promote(&self) {
        assert_eq!(self.sql("select pg_promote(true, 120)"), "t");
    }

    fn file(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Gives a file to the user that runs the server.
    fn hand_over(&self, name: &str) {
        if geteuid().is_root() {
            chown(self.file(name), Some(NOBODY), Some(NOBODY)).unwrap();
        }
    }

    fn client(&self, program: &str) -> Command {
        let mut command = self.command(program);
        let url = format!("postgres://postgres:{PASSWORD}@{}/postgres", self.address);
        command.args(["-d", &url]);
        command
    }

    /// The environment is empty, since `PG…` variables would override the settings.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.env_clear().env("LC_ALL", "C");
        command.current_dir(self.folder.path()).stdin(Stdio::null());
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.kill();
    }
}
