//! Runs the real binary in temporary folders and drives it by its CLI and over HTTP.

use std::any::Any;
use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;

use serde_json::Value;
use tempfile::TempDir;

use crate::http::{Answer, Client};
use crate::process::{Killed, free_port};
use crate::{Agent, CommandOutput, Postgres, binary, suite, until, until_computed};

/// The local operator, unless [`Setup::operator`] names another.
pub const OPERATOR: &str = "tester";

/// How a mesh is started.
#[derive(Debug, Default)]
pub struct Setup {
    /// The content of mesh.yaml. If empty, `init` writes it.
    pub yaml: String,
    /// More files of the mesh folder, by their path in it.
    pub files: Vec<(String, String)>,
    /// More arguments of `up`.
    pub args: Vec<String>,
    /// Environment of the mesh process.
    pub env: Vec<(String, String)>,
    /// The data folder; a temporary one by default.
    pub data: Option<PathBuf>,
    /// Whether to use the installed sentence encoder. Without it, routing is lexical and the same
    /// on every machine.
    pub model: bool,
    /// The local operator; [`OPERATOR`] when none.
    pub operator: Option<String>,
    /// A fixed address to listen on, also after a restart.
    pub listen: Option<String>,
    /// A wrapper command for the binary, such as `nsenter …`.
    pub launcher: Vec<String>,
    /// The binary of another release, until [`Mesh::set_binary`].
    pub binary: Option<PathBuf>,
}

/// A mesh and its folders. Dropping it kills it.
#[derive(Debug)]
pub struct Mesh {
    folder: TempDir,
    setup: Setup,
    child: Option<Child>,
    /// The server, while it runs in the test process.
    in_process: Option<Box<dyn Any + Send + Sync>>,
    run: Value,
    database: OnceLock<Option<Postgres>>,
    nucleus_port: OnceLock<u16>,
}

impl Mesh {
    /// Starts a mesh with the files of `kgents init`.
    pub fn start() -> Self {
        Self::with(Setup::default())
    }

    /// Starts a mesh with this setup.
    pub fn with(setup: Setup) -> Self {
        let mut mesh = Self::folders(setup);
        mesh.up();
        mesh
    }

    /// Creates the folders without starting the mesh.
    pub fn folders(setup: Setup) -> Self {
        assert!(
            binary().is_file(),
            "there is no {}; run `cargo xtask test`",
            binary().display()
        );
        let mesh = Self {
            folder: tempfile::tempdir().unwrap(),
            setup,
            child: None,
            in_process: None,
            run: Value::Null,
            database: OnceLock::new(),
            nucleus_port: OnceLock::new(),
        };
        let dir = mesh.dir();
        mesh.cli(&["init", dir.to_str().unwrap()]).ended(0);
        if !mesh.setup.yaml.is_empty() {
            mesh.write("mesh.yaml", &mesh.setup.yaml);
        }
        for (path, text) in &mesh.setup.files {
            mesh.write(path, text);
        }
        mesh
    }

    /// Starts the process and waits until it listens.
    pub fn up(&mut self) {
        assert!(self.try_up(), "the mesh has ended:\n{}", self.log());
    }

    /// Like [`Self::up`]. Returns false if the process ends instead.
    pub fn try_up(&mut self) -> bool {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_path());
        let child = self
            .up_command()
            .stdout(Stdio::null())
            .stderr(log.unwrap())
            .spawn()
            .unwrap();
        let pid = child.id();
        self.child = Some(child);
        let file = self.data().join("run.json");
        let wait = if self.has_suite() {
            until_computed
        } else {
            until
        };
        let run = wait("the mesh to start", || {
            let run = fs::read(&file).ok();
            let run = run.and_then(|text| serde_json::from_slice::<Value>(&text).ok());
            if !self.is_running() {
                return Some(None);
            }
            run.filter(|run| run["pid"] == pid).map(Some)
        });
        run.map(|run| self.run = run).is_some()
    }

    /// Starts the mesh in the test process. Dropping the value that `start` returns must stop it.
    pub fn up_with<T: Any + Send + Sync>(&mut self, start: impl FnOnce(&Self, &Setup) -> T) {
        self.in_process = Some(Box::new(start(self, &self.setup)));
        self.run =
            serde_json::from_slice(&fs::read(self.data().join("run.json")).unwrap()).unwrap();
    }

    /// Starts the process and expects it to exit.
    #[track_caller]
    pub fn refuses_to_start(&self) -> CommandOutput {
        let mut command = self.up_command();
        command.args(["--output", "json"]);
        let stdout = self.scratch().join("out");
        let stderr = self.scratch().join("err");
        command.stdout(File::create(&stdout).unwrap());
        command.stderr(File::create(&stderr).unwrap());
        let mut child = Killed(command.spawn().unwrap());
        let status = until("the mesh to refuse to start", || {
            child.0.try_wait().unwrap()
        });
        CommandOutput {
            code: status.code().unwrap_or(-1),
            stdout: fs::read_to_string(stdout).unwrap(),
            stderr: fs::read_to_string(stderr).unwrap(),
        }
    }

    fn up_command(&self) -> Command {
        let mut command = self.command();
        command
            .arg("up")
            .arg(self.dir())
            .args([
                "--listen",
                self.setup.listen.as_deref().unwrap_or("127.0.0.1:0"),
            ])
            .args(["--admin", "127.0.0.1:0"])
            .args(&self.setup.args)
            .envs(self.setup.env.iter().map(|(name, value)| (name, value)));
        if !self.setup.args.iter().any(|it| it == "--state")
            && let Some(server) = self.database()
        {
            command.args(server.arguments(&server.url()));
        }
        if self.has_suite() {
            suite::compile();
            if !self.setup.env.iter().any(|(name, _)| name == "PATH") {
                command.env("PATH", suite::path_with_spin());
            }
            command.args(["--nucleus-listen", &self.nucleus_listen()]);
            if !self.has_flag("--spin") {
                command.arg("--spin");
            }
        }
        command
    }

    fn has_flag(&self, flag: &str) -> bool {
        self.setup.args.iter().any(|it| it == flag)
    }

    /// Whether its gateway and deciders run as a Spin application.
    pub fn has_suite(&self) -> bool {
        self.has_flag("--spin") || (suite::is_requested() && !self.has_flag("--gateway-only"))
    }

    /// The address of the nucleus behind a suite. It stays the same after a restart.
    pub fn nucleus_listen(&self) -> String {
        let listen = self.setup.listen.as_deref().unwrap_or("127.0.0.1:0");
        let (host, _) = listen.rsplit_once(':').unwrap();
        format!("{host}:{}", self.nucleus_port.get_or_init(free_port))
    }

    /// The database that `KGENTS_TEST_STATE` asks for.
    pub fn database(&self) -> Option<&Postgres> {
        self.database.get_or_init(Postgres::if_requested).as_ref()
    }

    /// The mesh folder.
    pub fn dir(&self) -> PathBuf {
        self.folder.path().join("mesh")
    }

    /// The data folder.
    pub fn data(&self) -> PathBuf {
        match &self.setup.data {
            Some(data) => data.clone(),
            None => self.folder.path().join("data"),
        }
    }

    /// A folder for the test's own files.
    pub fn scratch(&self) -> &Path {
        self.folder.path()
    }

    /// Atomically writes a file of the mesh folder.
    pub fn write(&self, path: &str, text: &str) {
        let path = self.dir().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let fresh = path.with_extension("new");
        fs::write(&fresh, text).unwrap();
        fs::rename(fresh, path).unwrap();
    }

    /// The URL of the public listener.
    pub fn url(&self) -> &str {
        self.run["listen"].as_str().unwrap()
    }

    /// The URL of the nucleus, for sidecars and gateways. It is [`Self::url`] without a suite.
    pub fn nucleus_url(&self) -> &str {
        self.run["nucleus"].as_str().unwrap_or(self.url())
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    /// The process's anonymous memory in bytes; `None` without `/proc`.
    pub fn memory(&self) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).ok()?;
        let mut lines = status.lines();
        let own = lines.find_map(|line| line.strip_prefix("RssAnon:"))?;
        let kibibytes: u64 = own.split_ascii_whitespace().next()?.parse().ok()?;
        Some(kibibytes * 1024)
    }

    /// A client with the operator's token.
    pub fn client(&self) -> Client {
        Client::new(self.url(), Some(&self.token(&[])))
    }

    /// A client for a user who has no policy of their own.
    pub fn client_of(&self, user: &str) -> Client {
        Client::new(self.url(), Some(&self.token(&["--user", user])))
    }

    /// A client without a token.
    pub fn anonymous_client(&self) -> Client {
        Client::new(self.url(), None)
    }

    /// Runs `kgents token` with these arguments.
    pub fn token(&self, args: &[&str]) -> String {
        let ran = self.cli(&[&["token"], args].concat()).ended(0);
        ran.stdout.trim().to_owned()
    }

    /// The text of `/metrics`.
    pub fn metrics(&self) -> String {
        Client::new(self.admin_url(), None).get("/metrics").text()
    }

    /// The operator's client of the admin listener.
    pub fn admin_client(&self) -> Client {
        Client::new(self.admin_url(), Some(&self.token(&[])))
    }

    /// The URL of the admin listener.
    pub fn admin_url(&self) -> &str {
        self.run["admin"].as_str().unwrap()
    }

    /// A page of the public listener, without identity.
    pub fn page(&self, path: &str) -> Answer {
        self.anonymous_client().get(path)
    }

    /// Runs a `kgents` command against this mesh.
    pub fn cli(&self, args: &[&str]) -> CommandOutput {
        let output = self.command().args(args).output().unwrap();
        CommandOutput {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// Runs a command that must succeed, and returns its JSON output.
    #[track_caller]
    pub fn json(&self, args: &[&str]) -> Value {
        self.cli(&[args, &["--output", "json"]].concat())
            .ended(0)
            .json()
    }

    /// Registers an agent by the URL of its card; everyone may use it.
    pub fn add(&self, agent: &Agent) {
        // The command waits only a few seconds for its policy.
        until("the agent's policy to be in force", || {
            let added = self.json(&["agents", "add", &agent.card_url(), "--allow", "everyone"]);
            (added["in_force"] == true).then_some(())
        });
    }

    /// Waits for a trained routing model whose report meets `is_expected`, and returns the report.
    #[track_caller]
    pub fn until_trained(&self, is_expected: impl Fn(&Value) -> bool) -> Value {
        let admin = self.admin_client();
        until_computed("the routing model to be trained", || {
            let mut status = admin.get("/model").json();
            (status["state"] == "learnt" && is_expected(&status["model"]))
                .then(|| status["model"].take())
        })
    }

    /// The audit events, oldest first. A call that has not ended has none yet, and a sidecar may
    /// ship a call's intent long before its event.
    pub fn trail(&self) -> Vec<Value> {
        let mut entries = self.trail_with_intents();
        entries.retain(|entry| entry["outcome"] != "unknown");
        entries
    }

    /// The audit events and the intents without an outcome, which have no `spec`.
    pub fn trail_with_intents(&self) -> Vec<Value> {
        let tail = self.json(&["audit", "tail", "-n", "1000000"]);
        tail["events"].as_array().unwrap().clone()
    }

    /// Waits for the audit event with this name.
    pub fn event(&self, name: &str) -> Value {
        until(&format!("event {name}"), || {
            let mut trail = self.trail().into_iter();
            trail.find(|event| event["metadata"]["name"] == name)
        })
    }

    /// Runs `kgents audit verify`, which must succeed, and returns its report.
    #[track_caller]
    pub fn verified(&self) -> Value {
        let report = self.json(&["audit", "verify"]);
        assert_eq!(report["ok"], true, "{report}");
        report
    }

    /// The mesh's log so far.
    pub fn log(&self) -> String {
        let bytes = fs::read(self.log_path()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Sends SIGKILL and waits.
    pub fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        if self.has_suite() {
            let address = self.url().trim_start_matches("http://");
            until("the gateway to end with its nucleus", || {
                TcpStream::connect(address).err()
            });
        }
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        self.signal("TERM");
    }

    /// Sends a signal, such as `STOP`.
    pub fn signal(&self, name: &str) {
        let line = format!("kill -{name} {}", self.pid());
        let sent = Command::new("sh").args(["-c", &line]).status().unwrap();
        assert!(sent.success());
    }

    /// Whether the process has been started, and has not exited.
    pub fn is_running(&mut self) -> bool {
        let child = self.child.as_mut();
        child.is_some_and(|child| child.try_wait().unwrap().is_none())
    }

    /// Waits until the process has exited.
    pub fn ended(&mut self) -> ExitStatus {
        let mut child = self.child.take().unwrap();
        until("the mesh to end", || child.try_wait().unwrap())
    }

    /// Stops the mesh in order, a process with SIGTERM, and waits.
    pub fn stop(&mut self) {
        if self.in_process.take().is_none() {
            self.terminate();
            assert!(self.ended().success(), "{}", self.log());
        }
    }

    /// Stops the mesh, and starts it again as a process.
    pub fn restart(&mut self) {
        self.stop();
        self.up();
    }

    /// Adds a variable to the environment of its next start.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.setup.env.push((name.to_owned(), value.to_owned()));
    }

    /// Chooses the release of its commands and its next start. `None` is the binary under test.
    pub fn set_binary(&mut self, binary: Option<&Path>) {
        self.setup.binary = binary.map(Path::to_owned);
    }

    /// The binary of another release, if it runs one.
    pub(crate) fn release(&self) -> Option<PathBuf> {
        self.setup.binary.clone()
    }

    /// The file that holds the mesh's log.
    pub fn log_path(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    /// The `kgents` command for this mesh, without a subcommand.
    pub fn command(&self) -> Command {
        let program = self.setup.binary.clone().unwrap_or_else(binary);
        let mut command = Command::new(&program);
        if let Some((launcher, arguments)) = self.setup.launcher.split_first() {
            command = Command::new(launcher);
            command.args(arguments).arg(program);
        }
        command
            .current_dir(self.folder.path())
            .arg("--data")
            .arg(self.data())
            .env("USER", self.setup.operator.as_deref().unwrap_or(OPERATOR))
            .env("KGENTS_NO_ENCODER", "1")
            .env(suite::COMPILE_CACHE, suite::compile_cache())
            .env_remove("KGENTS_DATA")
            .env_remove("KGENTS_STATE")
            .env_remove("KGENTS_STATE_KEY")
            .env_remove("KGENTS_LOG");
        if !self.setup.model {
            command.env("XDG_CACHE_HOME", self.folder.path().join("cache"));
        }
        command
    }
}

/// Whether a replica runs and is the leader.
pub fn leads(replica: &Mesh) -> bool {
    let request = Client::new(replica.admin_url(), None).request("GET", "/metrics");
    let metrics = request.try_send();
    metrics.is_ok_and(|metrics| metrics.text().contains("\nkgents_leader 1"))
}

impl Drop for Mesh {
    fn drop(&mut self) {
        self.in_process = None;
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().rev().take(40).collect();
            let lines: Vec<&str> = lines.into_iter().rev().collect();
            eprintln!("the mesh's log ends in\n{}", lines.join("\n"));
        }
    }
}
