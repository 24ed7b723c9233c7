//! The stdio transport for MCP servers that the mesh runs as child processes. A process starts
//! on the first request and is restarted after it exits, hangs, or gets a new secret. It gets only
//! its configured environment variables and the few that `launch` passes on.

use super::exit_report::{self, ExitReport, not_running};
use super::launch::{self, LastOutput, next_line};
use super::multiplexer::{Audience, PendingRequests, QUEUE_CAPACITY, is_handshake};
use super::process_group::ProcessGroup;
use super::programs::{Site, SpawnError};
use super::sent_secrets::Sent;
use crate::masking::Secrets;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _, ready};
use kgents_mcp::Fault;
use kgents_mcp::ask::Client;
use kgents_mcp::message::Message;
use kgents_mcp::remote::{Outgoing, Received, Wire};
use kgents_types::cause::{mask_credentials, mask_secrets};
use kgents_types::resources::Program;
use kgents_types::{Cause, Failure};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStderr, ChildStdin};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

/// The largest JSON-RPC message that is read.
const LINE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Lines on standard error are truncated to this.
const STDERR_LINE_BYTES_MAX: usize = 4096;
/// The shortest restart backoff.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
/// The longest restart backoff. It doubles after each early exit.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A process that ran this long resets the backoff.
const HEALTHY_UPTIME: Duration = Duration::from_secs(30);
/// A process may download its packages before it first answers.
const STARTUP_MAX: Duration = Duration::from_secs(300);
/// How often a replaced process is checked for its last call.
const DRAIN_POLL: Duration = Duration::from_millis(100);

/// The transport to an MCP server that runs as a child process.
#[derive(Clone)]
pub(super) struct StdioTransport(Arc<Supervisor>);

/// The configuration of a transport's process.
pub(super) struct Launch {
    /// The server's name.
    pub name: String,
    pub program: Program,
    pub site: Site,
    /// The client that the process is told of.
    pub client: Client,
    pub audience: Audience,
    /// Notified on each process start.
    pub started: watch::Sender<()>,
    pub output: Arc<LastOutput>,
    /// Gets the credentials of each process.
    pub sent: Arc<Sent>,
}

struct Supervisor {
    launch: Launch,
    state: tokio::sync::Mutex<State>,
    /// Unlike `state`, it can be read during a start or stop.
    latest: parking_lot::Mutex<Option<Latest>>,
}

/// The latest process.
#[derive(Clone)]
struct Latest {
    pending: Arc<PendingRequests>,
    /// This process's stderr. [`Launch::output`] mixes all processes of the server.
    output: Arc<LastOutput>,
    /// Whether it only finishes its calls.
    is_stopping: bool,
}

#[derive(Default)]
struct State {
    running: Option<Running>,
    /// The time of the last start. The next must be at least `backoff` later.
    started: Option<Instant>,
    backoff: Duration,
    /// Why the last start failed, or how its process ended.
    report: Option<ExitReport>,
}

struct Running {
    lines: mpsc::Sender<Bytes>,
    pending: Arc<PendingRequests>,
    report: ExitReport,
    /// The tasks that read and write its standard streams.
    streams: JoinSet<()>,
    /// The task that owns its standard input.
    input: AbortHandle,
    /// `None` once it is being stopped.
    process: Option<ProcessGroup>,
    /// The program's stderr before its first response. Later lines can quote callers.
    startup: Arc<LastOutput>,
    /// See [`launch::file_values`].
    file_values: Option<Vec<String>>,
}

/// The handles of a process that a request uses.
type Connection = (mpsc::Sender<Bytes>, Arc<PendingRequests>, ExitReport);

impl Running {
    fn connection(&self) -> Connection {
        (
            self.lines.clone(),
            Arc::clone(&self.pending),
            self.report.clone(),
        )
    }

    /// Stops the process, starting by closing its standard input.
    fn end(&mut self) -> BoxFuture<'static, ()> {
        self.pending.close();
        self.input.abort();
        let process = self.process.take();
        let streams = std::mem::take(&mut self.streams);
        Box::pin(async move {
            // Keep reading its output: a closed pipe could make it fail while it exits.
            let _streams = streams;
            if let Some(process) = process {
                process.end().await;
            }
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let ending = self.end();
        // Without a runtime, dropping the future kills the process.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(ending);
        }
    }
}

impl StdioTransport {
    /// Creates the transport without starting the process.
    pub fn new(launch: Launch) -> Self {
        Self(Arc::new(Supervisor {
            launch,
            state: tokio::sync::Mutex::default(),
            latest: parking_lot::Mutex::default(),
        }))
    }

    fn open(&self) -> Option<Arc<PendingRequests>> {
        let latest = self.0.latest.lock().clone()?;
        (!latest.is_stopping && !latest.pending.is_closed()).then_some(latest.pending)
    }

    /// Whether the latest process has ever sent a message.
    pub fn has_answered(&self) -> bool {
        let latest = self.0.latest.lock();
        latest
            .as_ref()
            .is_some_and(|latest| latest.pending.has_answered())
    }

    /// Forgets what the latest process has printed.
    pub fn forget_output(&self) {
        if let Some(latest) = &*self.0.latest.lock() {
            latest.output.clear();
        }
    }

    /// Whether a process is running and takes requests.
    pub fn is_running(&self) -> bool {
        self.open().is_some()
    }

    /// Whether a request waits for its response.
    pub fn is_busy(&self) -> bool {
        self.open().is_some_and(|pending| pending.is_busy())
    }

    /// How long the process has sent nothing, although it was sent a request.
    pub fn silence(&self) -> Option<Duration> {
        self.open()?.silence()
    }

    /// Stops the process. The next request starts a new one, without a backoff.
    pub async fn stop(&self, why: &str) {
        self.stop_if(why, Duration::ZERO, |_| true).await;
        self.0.state.lock().await.started = None;
    }

    /// Stops a process that has sent nothing for `timeout`. No call can still be waiting for it then.
    pub async fn stop_if_hung(&self, timeout: Duration) {
        let is_hung = |running: &Running| {
            if running.pending.has_answered() {
                running.pending.silence() >= Some(timeout)
            } else {
                running.pending.silence() >= Some(timeout.max(STARTUP_MAX))
            }
        };
        self.stop_if("it hangs", Duration::ZERO, is_hung).await;
    }

    /// Replaces a process whose secret files have changed. Its calls get `timeout` to end.
    pub async fn stop_if_secrets_changed(&self, timeout: Duration) {
        let is_stale = |running: &Running| {
            let values = launch::file_values(&self.0.launch.program);
            values.is_some() && values != running.file_values
        };
        self.stop_if("a secret file has changed", timeout, is_stale)
            .await;
    }

    async fn stop_if(&self, why: &str, grace: Duration, condition: impl FnOnce(&Running) -> bool) {
        let mut state = self.0.state.lock().await;
        let Some(mut running) = state.running.take_if(|running| condition(running)) else {
            return;
        };
        let output = loggable(&running.startup, &running.pending);
        tracing::warn!(
            server = self.0.launch.name,
            output,
            "restarting the MCP server: {why}"
        );
        state.started = None;
        if let Some(latest) = &mut *self.0.latest.lock() {
            latest.is_stopping = true;
        }
        if grace.is_zero() || !running.pending.is_busy() {
            // Under the lock, since the next process may need this one's port or files.
            return running.end().await;
        }
        let deadline = Instant::now() + grace;
        tokio::spawn(async move {
            while running.pending.is_busy() && Instant::now() < deadline {
                tokio::time::sleep(DRAIN_POLL).await;
            }
            running.end().await;
        });
    }
}

impl Wire for StdioTransport {
    fn send(&self, outgoing: Outgoing) -> BoxFuture<'static, Result<Received, Fault>> {
        let supervisor = Arc::clone(&self.0);
        Box::pin(async move { supervisor.send(outgoing).await })
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn shared_client(&self) -> Client {
        self.0.launch.client.clone()
    }

    fn has_one_user(&self) -> bool {
        self.0.launch.audience == Audience::OneUser
    }

    fn ends_with_mesh(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let supervisor = Arc::clone(&self.0);
        Box::pin(async move {
            let running = supervisor.state.lock().await.running.take();
            if let Some(mut running) = running {
                running.end().await;
            }
        })
    }
}

impl Supervisor {
    async fn send(&self, outgoing: Outgoing) -> Result<Received, Fault> {
        let is_handshake = outgoing.body.as_deref().is_some_and(is_handshake);
        let (lines, pending, report) = self.running(is_handshake).await?;
        let expects_response = outgoing.id.is_some();
        let Some(mut received) = pending.send(outgoing, lines).await else {
            return Err(self.not_sent().because(report.await));
        };
        if expects_response {
            received.messages = exit_report::unless_answered(received.messages, report);
        }
        Ok(received)
    }

    /// The fault for a request that was not sent, and so is safe to retry.
    fn not_sent(&self) -> Fault {
        Fault::unsent(format!("`{}` is not running", self.launch.name))
    }

    /// Returns the running process. Only a handshake message starts a new one.
    async fn running(&self, is_handshake: bool) -> Result<Connection, Fault> {
        let mut state = self.state.lock().await;
        if let Some(running) = state
            .running
            .as_ref()
            .filter(|running| !running.lines.is_closed() && !running.pending.is_closed())
        {
            return Ok(running.connection());
        }
        state.running = None;
        if !is_handshake {
            return Err(self.not_sent());
        }
        let now = Instant::now();
        if let Some(started) = state.started {
            let uptime = now.saturating_duration_since(started);
            if let Some(report) = state.report.clone().filter(|_| uptime < state.backoff) {
                drop(state);
                return Err(Fault::unreachable(report.await));
            }
            state.backoff = if uptime >= HEALTHY_UPTIME {
                BACKOFF_MIN
            } else {
                (state.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX)
            };
        }
        let running = self.start().await;
        state.started = Some(now);
        let running = running.map_err(|failure| {
            state.report = Some(ready(failure.clone()).boxed().shared());
            Fault::unreachable(failure)
        })?;
        let found = running.connection();
        state.report = Some(running.report.clone());
        state.running = Some(running);
        self.launch.started.send_replace(());
        Ok(found)
    }

    async fn start(&self) -> Result<Running, Failure> {
        let failed = |what: &str, why: String| {
            tracing::error!(
                server = self.launch.name,
                why,
                "failed to start the MCP server"
            );
            let failure =
                not_running(&self.launch.name, what, Cause::ProgramNotStarted).with_detail(&why);
            self.launch.output.push(why, true);
            failure
        };
        // Read first, so that a change during the start is noticed later.
        let file_values = launch::file_values(&self.launch.program);
        let (command, values) = launch::command(&self.launch.program).map_err(|error| {
            failed(
                "the `env` or `cwd` of its program cannot be used",
                kgents_types::error_chain(&error),
            )
        })?;
        let secrets = launch::credentials(&self.launch.program, &values);
        let given = (&self.launch.program.command, &values);
        self.launch.sent.note("program", given, || secrets.clone());
        let spawned = self.launch.site.spawn(&self.launch.program, command).await;
        let mut process = spawned.map_err(|error| {
            let what = match &error {
                SpawnError::Exposed { .. } => "its program is given the mesh's own files",
                SpawnError::Start { source, .. } if source.kind() == ErrorKind::NotFound => {
                    "its program was not found"
                }
                SpawnError::Start { source, .. }
                    if source.kind() == ErrorKind::PermissionDenied =>
                {
                    "its program is not executable"
                }
                _ => "its program cannot be started",
            };
            failed(what, kgents_types::error_chain(&error))
        })?;
        let (stderr_open, stderr_end) = oneshot::channel();
        let exit = process.exit();
        let name = self.launch.name.clone();
        let last = Arc::<LastOutput>::default();
        let report = exit_report::of_process(name.clone(), exit, stderr_end, Arc::clone(&last));
        let child = process.first();
        let (Some(input), Some(output), Some(errors)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(failed(
                "its program cannot be started",
                "cannot open its standard streams".to_owned(),
            ));
        };
        tracing::info!(server = self.launch.name, pid = child.id(), "started");
        let (lines, to_write) = mpsc::channel(QUEUE_CAPACITY);
        let pending = PendingRequests::new(self.launch.audience);
        *self.latest.lock() = Some(Latest {
            pending: Arc::clone(&pending),
            output: Arc::clone(&last),
            is_stopping: false,
        });
        let mut streams = JoinSet::new();
        let input = streams.spawn(write(input, to_write));
        let reading = read(name.clone(), output, Arc::clone(&pending), lines.clone());
        let logged = report.clone();
        let stderr = Stderr {
            name,
            secrets,
            values: Vec::from_iter(values.iter().flat_map(|all| all.lines()).map(str::to_owned)),
            last,
            of_server: Arc::clone(&self.launch.output),
            startup: Arc::default(),
            pending: Arc::clone(&pending),
        };
        let startup = Arc::clone(&stderr.startup);
        let of_process = (Arc::clone(&startup), Arc::clone(&pending));
        streams.spawn(async move {
            if reading.await {
                // Detached, since the next request drops these tasks.
                tokio::spawn(logged.map(move |failure| {
                    let output = loggable(&of_process.0, &of_process.1);
                    tracing::warn!(problem = failure.message, output, "MCP server exited");
                }));
            }
        });
        streams.spawn(stderr.read(errors).map(|()| drop(stderr_open)));
        Ok(Running {
            lines,
            pending,
            report,
            streams,
            input,
            process: Some(process),
            startup,
            file_values,
        })
    }
}

async fn write(mut input: ChildStdin, mut lines: mpsc::Receiver<Bytes>) {
    while let Some(line) = lines.recv().await {
        let written = async {
            input.write_all(&line).await?;
            input.write_all(b"\n").await?;
            input.flush().await
        };
        if written.await.is_err() {
            return;
        }
    }
}

/// Returns whether the output ended although the mesh had not stopped the process.
async fn read(
    name: String,
    output: impl AsyncRead + Unpin,
    pending: Arc<PendingRequests>,
    lines: mpsc::Sender<Bytes>,
) -> bool {
    let mut output = BufReader::new(output);
    while let Some(line) = next_line(&mut output, LINE_BYTES_MAX).await {
        match Message::read(&line) {
            Ok(message) => pending.take(message, &lines),
            Err(invalid) => {
                tracing::warn!(
                    server = name,
                    "MCP server wrote a line that is not a JSON-RPC message"
                );
                // Ignore other lines: some servers log to standard output.
                if invalid.id.is_some() || line.len() >= LINE_BYTES_MAX {
                    pending.fail_unparsable(invalid.id.as_ref());
                }
            }
        }
    }
    let has_exited = !pending.is_closed();
    pending.close();
    has_exited
}

/// The output of a process that has never answered, and so has had no call.
fn loggable(startup: &LastOutput, pending: &PendingRequests) -> Option<String> {
    (!pending.has_answered()).then(|| startup.tail())
}

/// Reads the standard error of one process.
struct Stderr {
    name: String,
    secrets: Secrets,
    /// The lines of all its variables. Only operators read the output, so settings are masked too.
    values: Vec<String>,
    last: Arc<LastOutput>,
    of_server: Arc<LastOutput>,
    startup: Arc<LastOutput>,
    pending: Arc<PendingRequests>,
}

impl Stderr {
    /// Keeps the last lines, masked, and logs each at the level `debug`.
    async fn read(self, errors: ChildStderr) {
        // The last line of a program that exits may have no line end.
        let mut errors = BufReader::new(errors.chain(b"\n".as_slice()));
        let mut is_first = true;
        while let Some(line) = next_line(&mut errors, STDERR_LINE_BYTES_MAX).await {
            let line = String::from_utf8_lossy(&line);
            let line = self.secrets.mask_error(line.trim_end());
            let line = mask_credentials(&mask_secrets(&line, &self.values));
            tracing::debug!(server = self.name, %line, "MCP server stderr");
            if !self.pending.has_answered() {
                self.startup.push(line.clone(), false);
            }
            self.last.push(line.clone(), false);
            self.of_server.push(line, std::mem::take(&mut is_first));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;
    use kgents_mcp::Object;
    use kgents_mcp::message::{self, Id};
    use kgents_types::resources::EnvValue;
    use std::collections::BTreeMap;

    #[cfg(unix)]
    fn transport(program: Program) -> StdioTransport {
        StdioTransport::new(Launch {
            name: "files".to_owned(),
            program,
            site: Site::default(),
            client: Client::default(),
            audience: Audience::ManyUsers,
            started: watch::Sender::default(),
            output: Arc::default(),
            sent: Arc::default(),
        })
    }

    /// Answers once, and ends.
    #[cfg(unix)]
    const ONCE: &str = r#"read line; echo '{"jsonrpc":"2.0","id":1,"result":{}}'"#;

    #[cfg(unix)]
    #[tokio::test]
    async fn an_exit_ends_pending_requests() {
        let program = Program {
            command: ["sh", "-c", ONCE].map(str::to_owned).to_vec(),
            ..Program::default()
        };
        let wire = transport(program);
        let send = |number, method| {
            let id = Id::number(number).unwrap();
            wire.send(Outgoing {
                body: Some(message::request(Some(&id), method, &Object::default())),
                id: Some(id),
                ..Outgoing::default()
            })
        };
        let mut first = send(1, "initialize").await.unwrap().messages;
        let answer = first.next().await;
        assert!(matches!(answer, Some(Ok(Message::Response { .. }))));
        // The exit may be noticed before or after the request is sent.
        match send(2, "tools/list").await {
            Ok(mut received) => {
                let fault = received.messages.next().await.unwrap().unwrap_err();
                assert!(fault.message.contains("exited with code 0"), "{fault:?}");
            }
            Err(fault) => assert!(fault.is_unsent()),
        }
    }

    /// Exits when its input closes, and leaves a child running.
    #[cfg(unix)]
    const LEAVES: &str = r#"(echo up; exec sleep 1000) > "$PIPE" & cat > /dev/null"#;

    #[cfg(unix)]
    #[tokio::test]
    async fn closing_kills_descendant_processes() {
        use std::io::Read;
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        let mut mkfifo = std::process::Command::new("mkfifo");
        assert!(mkfifo.arg(&pipe).status().unwrap().success());
        let program = Program {
            command: ["sh", "-c", LEAVES].map(str::to_owned).to_vec(),
            env: BTreeMap::from([(
                "PIPE".to_owned(),
                EnvValue::Text(pipe.display().to_string()),
            )]),
            ..Program::default()
        };
        // The pipe reaches its end once every process that holds it has exited.
        let (opened_tx, mut opened_rx) = mpsc::channel(1);
        std::thread::spawn(move || {
            let mut pipe = std::fs::File::open(pipe).unwrap();
            pipe.read_exact(&mut [0; 3]).unwrap();
            opened_tx.blocking_send(()).unwrap();
            pipe.read_to_end(&mut Vec::new()).unwrap();
        });
        let wire = transport(program);
        let id = Id::number(1);
        let request = wire.send(Outgoing {
            body: Some(message::request(
                id.as_ref(),
                "initialize",
                &Object::default(),
            )),
            id,
            ..Outgoing::default()
        });
        let _request = request.await.unwrap();
        assert_eq!(opened_rx.recv().await, Some(()));
        wire.close().await;
        let left = tokio::time::timeout(Duration::from_secs(60), opened_rx.recv());
        assert_eq!(left.await, Ok(None), "it still runs");
    }

    #[tokio::test]
    async fn lines_are_split_and_truncated() {
        let mut output: &[u8] = b"one\n\n \r\ntwo and more\nthree\nfour";
        let mut lines = Vec::new();
        while let Some(line) = next_line(&mut output, 5).await {
            lines.push(String::from_utf8(line).unwrap());
        }
        assert_eq!(lines, ["one", "two a", "three"]);
    }

    #[tokio::test]
    async fn an_unparsable_response_fails_its_request() {
        let large = vec![b'x'; LINE_BYTES_MAX + 1];
        let null = br#"{"jsonrpc":"2.0","id":1,"result":null}"#;
        for (output, expects_failure) in [
            (null.as_slice(), true),
            (large.as_slice(), true),
            (b"listening".as_slice(), false),
        ] {
            let pending = Arc::<PendingRequests>::default();
            let (lines, _written) = mpsc::channel(1);
            let (to, mut from) = mpsc::channel(QUEUE_CAPACITY);
            let id = Id::number(1).unwrap();
            let body = message::request(Some(&id), "tools/list", &Object::default());
            let _request = pending.wait(id, None, body, to, lines.clone()).unwrap();
            let line = [output, b"\n"].concat();
            read("files".to_owned(), line.as_slice(), pending, lines).await;
            let message = from.recv().await;
            let is_failure = matches!(
                message,
                Some(Message::Response {
                    outcome: Err(_),
                    ..
                })
            );
            assert_eq!(is_failure, expects_failure, "{} bytes", output.len());
        }
    }

    #[test]
    fn debug_output_hides_secrets() {
        let program = Program {
            command: vec!["server".to_owned(), "--key=hush".to_owned()],
            env: BTreeMap::from([("KEY".to_owned(), EnvValue::Text("hush".to_owned()))]),
            ..Program::default()
        };
        assert!(!format!("{program:?}").contains("hush"));
    }
}
