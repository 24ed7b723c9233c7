//! The stdio transport for MCP servers that the mesh runs as child processes. A process starts
//! on the first request and is restarted after it exits. It gets only its configured
//! environment variables and the few that `launch` passes on.

use super::launch::{self, LastOutput};
use super::multiplexer::{AHEAD, PendingRequests, is_handshake};
use super::process_group::ProcessGroup;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kgents_mcp::message::Message;
use kgents_mcp::remote::{Outgoing, Received, Wire};
use kgents_types::resources::Program;

use kgents_mcp::{Fault, fault};

use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStderr, ChildStdin};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

/// Longest message that is read,
const LINE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// and so much of a line that is for people.
const WORDS_BYTES_MAX: usize = 4096;
/// A process that ended is started again after this at the earliest,
const REST_MIN: Duration = Duration::from_millis(500);
/// and after twice as long each time that it does not live, up to this.
const REST_MAX: Duration = Duration::from_secs(60);
/// Whoever lives so long was well.
const WELL: Duration = Duration::from_secs(30);

/// A way to a server that is a process of ours.
pub(super) struct StdioTransport(Arc<Supervisor>);

struct Supervisor {
    name: String,
    program: Program,
    state: tokio::sync::Mutex<State>,
    /// Told of each process.
    started: watch::Sender<()>,
    output: Arc<LastOutput>,
}

#[derive(Default)]
struct State {
    running: Option<Running>,
    /// When it was started last, and how long to wait before the next time.
    started: Option<Instant>,
    rest: Duration,
}

struct Running {
    lines: mpsc::Sender<Bytes>,
    pending: Arc<PendingRequests>,
    /// What reads and writes its streams,
    streams: JoinSet<()>,
    /// and of that what holds its input.
    input: AbortHandle,
    /// None once it is being ended.
    process: Option<ProcessGroup>,
}

impl Running {
    /// Ends its input, and by that the process.
    fn end(&mut self) -> BoxFuture<'static, ()> {
        self.pending.close();
        self.input.abort();
        let (process, streams) = (self.process.take(), std::mem::take(&mut self.streams));
        Box::pin(async move {
            // Its last words are read: it may fail where nobody does.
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
        // Where nothing runs any more, it is killed at once.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(ending);
        }
    }
}

impl StdioTransport {
    /// Tells `started` of each process.
    pub fn new(
        name: String,
        program: Program,
        started: watch::Sender<()>,
        output: Arc<LastOutput>,
    ) -> Self {
        Self(Arc::new(Supervisor {
            name,
            program,
            state: tokio::sync::Mutex::default(),
            started,
            output,
        }))
    }
}

impl Wire for StdioTransport {
    fn send(&self, out: Outgoing) -> BoxFuture<'static, Result<Received, Fault>> {
        let keeper = Arc::clone(&self.0);
        Box::pin(async move { keeper.send(out).await })
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let keeper = Arc::clone(&self.0);
        Box::pin(async move {
            let running = keeper.state.lock().await.running.take();
            if let Some(mut running) = running {
                running.end().await;
            }
        })
    }
}

impl Supervisor {
    async fn send(&self, out: Outgoing) -> Result<Received, Fault> {
        let is_handshake = out.body.as_deref().is_some_and(is_handshake);
        let (lines, pending) = self.running(is_handshake).await?;
        pending
            .send(out, lines)
            .await
            .ok_or_else(|| self.not_sent())
    }

    /// Nothing of a request has reached it, so that it can be sent to the next.
    fn not_sent(&self) -> Fault {
        Fault::unsent(format!("MCP server `{}` is not running", self.name))
    }

    /// The process; started if need be, by a message that one begins with.
    async fn running(
        &self,
        is_handshake: bool,
    ) -> Result<(mpsc::Sender<Bytes>, Arc<PendingRequests>), Fault> {
        let mut state = self.state.lock().await;
        if let Some(running) = state
            .running
            .as_ref()
            .filter(|running| !running.lines.is_closed() && !running.pending.is_closed())
        {
            return Ok((running.lines.clone(), Arc::clone(&running.pending)));
        }
        state.running = None;
        if !is_handshake {
            return Err(self.not_sent());
        }
        let now = Instant::now();
        if let Some(started) = state.started {
            let lived = now.saturating_duration_since(started);
            if lived < state.rest {
                return Err(not_running(&self.name));
            }
            state.rest = if lived >= WELL {
                REST_MIN
            } else {
                (state.rest * 2).clamp(REST_MIN, REST_MAX)
            };
        }
        state.started = Some(now);
        let running = self.start()?;
        let found = (running.lines.clone(), Arc::clone(&running.pending));
        state.running = Some(running);
        self.started.send_replace(());
        Ok(found)
    }

    fn start(&self) -> Result<Running, Fault> {
        let failed = |why: &dyn std::fmt::Display| {
            tracing::error!(server = self.name, %why, "failed to start the MCP server");
            self.output.push(why.to_string(), true);
            not_running(&self.name)
        };
        let (mut command, secrets) = launch::command(&self.program).map_err(|why| failed(&why))?;
        let mut process = ProcessGroup::start(&mut command).map_err(|error| {
            let program = command.as_std().get_program().display();
            failed(&format!("cannot start `{program}`: {error}"))
        })?;
        let child = process.first();
        let (Some(input), Some(output), Some(errors)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(failed(&"cannot open the standard streams of the process"));
        };
        tracing::info!(server = self.name, pid = child.id(), "started");
        let (lines, to_write) = mpsc::channel(AHEAD);
        let pending = Arc::<PendingRequests>::default();
        let mut streams = JoinSet::new();
        let input = streams.spawn(write(input, to_write));
        let heard = (Arc::clone(&pending), lines.clone());
        streams.spawn(read(self.name.clone(), output, heard));
        streams.spawn(log_stderr(
            self.name.clone(),
            errors,
            secrets,
            Arc::clone(&self.output),
        ));
        Ok(Running {
            lines,
            pending,
            streams,
            input,
            process: Some(process),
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

async fn read(
    name: String,
    output: impl AsyncRead + Unpin,
    (pending, lines): (Arc<PendingRequests>, mpsc::Sender<Bytes>),
) {
    let mut output = BufReader::new(output);
    while let Some(line) = next_line(&mut output, LINE_BYTES_MAX).await {
        match Message::read(&line) {
            Ok(message) => pending.take(message, &lines),
            Err(unread) => {
                tracing::warn!(
                    server = name,
                    "MCP server wrote a line that is not a JSON-RPC message"
                );
                // Other lines are for people, by programs that write to the wrong stream.
                if unread.id.is_some() || line.len() >= LINE_BYTES_MAX {
                    pending.fail_unparsable(unread.id.as_ref());
                }
            }
        }
    }
    if !pending.is_closed() {
        tracing::warn!(server = name, "MCP server exited");
        pending.close();
    }
}

/// Logs what it says to people, and keeps the last lines, with `secrets` masked.
async fn log_stderr(
    name: String,
    errors: ChildStderr,
    secrets: Vec<String>,
    output: Arc<LastOutput>,
) {
    // The last line of a program that exits may have no line end.
    let mut errors = BufReader::new(errors.chain(b"\n".as_slice()));
    let mut is_first = true;
    while let Some(line) = next_line(&mut errors, WORDS_BYTES_MAX).await {
        let line = launch::masked(&String::from_utf8_lossy(&line), &secrets);
        tracing::debug!(server = name, %line, "MCP server stderr");
        output.push(line, std::mem::take(&mut is_first));
    }
}

/// The next line that is not blank, as far as it has `max` bytes; nothing at the end.
async fn next_line(output: &mut (impl AsyncBufRead + Unpin), max: usize) -> Option<Vec<u8>> {
    let mut line = Vec::new();
    loop {
        let piece = output.fill_buf().await.ok()?;
        if piece.is_empty() {
            return None;
        }
        let end = piece.iter().position(|byte| *byte == b'\n');
        let taken = end.map_or(piece.len(), |end| end + 1);
        let fits = end.unwrap_or(taken).min(max.saturating_sub(line.len()));
        line.extend_from_slice(piece.get(..fits).unwrap_or_default());
        output.consume(taken);
        if end.is_some() {
            if !line.trim_ascii().is_empty() {
                return Some(line);
            }
            line.clear();
        }
    }
}

fn not_running(name: &str) -> Fault {
    Fault::new(
        fault::INTERNAL,
        format!("MCP server `{name}` is not running"),
    )
    .status(http::StatusCode::BAD_GATEWAY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;
    use kgents_mcp::Object;
    use kgents_mcp::message::{self, Id};
    use kgents_types::resources::EnvValue;
    use std::collections::BTreeMap;

    /// Answers once, and ends.
    #[cfg(unix)]
    const ONCE: &str = r#"read line; echo '{"jsonrpc":"2.0","id":1,"result":{}}'"#;

    #[cfg(unix)]
    #[tokio::test]
    async fn a_process_that_has_ended_leaves_nobody_waiting() {
        let program = Program {
            cwd: None,
            command: ["sh", "-c", ONCE].map(str::to_owned).to_vec(),
            env: BTreeMap::new(),
        };
        let wire = StdioTransport::new(
            "once".to_owned(),
            program,
            watch::Sender::default(),
            Arc::default(),
        );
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
        // Whether it is told before it has asked, or after.
        match send(2, "tools/list").await {
            Ok(received) => assert_eq!(received.messages.count().await, 0),
            Err(fault) => assert!(fault.is_unsent()),
        }
    }

    /// Ends with its input, but for what it has started.
    #[cfg(unix)]
    const LEAVES: &str = r#"(echo up; exec sleep 1000) > "$PIPE" & cat > /dev/null"#;

    #[cfg(unix)]
    #[tokio::test]
    async fn what_a_process_has_started_ends_with_it() {
        use std::io::Read;
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        let mut made = std::process::Command::new("mkfifo");
        assert!(made.arg(&pipe).status().unwrap().success());
        let program = Program {
            cwd: None,
            command: ["sh", "-c", LEAVES].map(str::to_owned).to_vec(),
            env: BTreeMap::from([(
                "PIPE".to_owned(),
                EnvValue::Text(pipe.display().to_string()),
            )]),
        };
        // The pipe ends when nobody is left who has it open.
        let (tell, mut told) = mpsc::channel(1);
        std::thread::spawn(move || {
            let mut pipe = std::fs::File::open(pipe).unwrap();
            pipe.read_exact(&mut [0; 3]).unwrap();
            tell.blocking_send(()).unwrap();
            pipe.read_to_end(&mut Vec::new()).unwrap();
        });
        let wire = StdioTransport::new(
            "leaves".to_owned(),
            program,
            watch::Sender::default(),
            Arc::default(),
        );
        let id = Id::number(1);
        let asked = wire.send(Outgoing {
            body: Some(message::request(
                id.as_ref(),
                "initialize",
                &Object::default(),
            )),
            id,
            ..Outgoing::default()
        });
        let _asked = asked.await.unwrap();
        assert_eq!(told.recv().await, Some(()));
        wire.close().await;
        let left = tokio::time::timeout(Duration::from_secs(60), told.recv());
        assert_eq!(left.await, Ok(None), "it still runs");
    }

    #[tokio::test]
    async fn lines_are_told_apart_and_cut_where_they_are_too_long() {
        let mut said: &[u8] = b"one\n\n \r\ntwo and more\nthree\nfour";
        let mut lines = Vec::new();
        while let Some(line) = next_line(&mut said, 5).await {
            lines.push(String::from_utf8(line).unwrap());
        }
        assert_eq!(lines, ["one", "two a", "three"]);
    }

    #[tokio::test]
    async fn whoever_waits_for_an_answer_that_cannot_be_read_is_told() {
        let large = vec![b'x'; LINE_BYTES_MAX + 1];
        let null = br#"{"jsonrpc":"2.0","id":1,"result":null}"#;
        for (said, is_told) in [
            (null.as_slice(), true),
            (large.as_slice(), true),
            (b"listening".as_slice(), false),
        ] {
            let (pending, (lines, _written)) =
                (Arc::<PendingRequests>::default(), mpsc::channel(1));
            let (to, mut from) = mpsc::channel(AHEAD);
            let id = Id::number(1).unwrap();
            let body = message::request(Some(&id), "tools/list", &Object::default());
            let _asked = pending.wait((id, None), body, to, lines.clone()).unwrap();
            let line = [said, b"\n"].concat();
            read("files".to_owned(), line.as_slice(), (pending, lines)).await;
            let told = from.recv().await;
            let is_failure = matches!(
                told,
                Some(Message::Response {
                    outcome: Err(_),
                    ..
                })
            );
            assert_eq!(is_failure, is_told, "{} bytes", said.len());
        }
    }

    #[test]
    fn what_is_shown_of_a_program_holds_no_secret() {
        let program = Program {
            cwd: None,
            command: vec!["server".to_owned(), "--key=hush".to_owned()],
            env: BTreeMap::from([("KEY".to_owned(), EnvValue::Text("hush".to_owned()))]),
        };
        assert!(!format!("{program:?}").contains("hush"));
    }
}
