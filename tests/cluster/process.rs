//! Runs programs, and polls for their effects.

use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use kgents_tests::process::free_port;

/// Generous enough for any step on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// Standard output on success; both outputs otherwise.
pub fn run(command: &mut Command, input: &str) -> Result<String, String> {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command
        .spawn()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let mut stdin = child.stdin.take().unwrap();
    let output = thread::scope(|threads| {
        threads.spawn(move || stdin.write_all(input.as_bytes()));
        child.wait_with_output().unwrap()
    });
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stdout) + &text(&output.stderr))
    }
}

#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    run(command, "").unwrap_or_else(|said| panic!("{command:?}\n{said}"))
}

/// Repeats `attempt` until it succeeds.
#[track_caller]
pub fn eventually<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(why) if began.elapsed() > PATIENCE => panic!("gave up waiting: {why}"),
            Err(_) => thread::sleep(Duration::from_millis(250)),
        }
    }
}

/// For [`eventually`]: checks that a text contains a substring.
pub fn has(text: impl AsRef<str>, part: &str) -> Result<(), String> {
    let text = text.as_ref();
    text.contains(part)
        .then_some(())
        .ok_or_else(|| format!("no `{part}` in: {text}"))
}

#[track_caller]
pub fn assert_has(text: impl AsRef<str>, part: &str) {
    has(text, part).unwrap();
}

/// A process that is killed when this is dropped.
pub struct Daemon(Child);

impl Daemon {
    pub fn start(command: &mut Command) -> Self {
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Self(child.unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// `kubectl port-forward` to a Service of the mesh, restarted when its pod goes.
pub struct Forward {
    pub url: String,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Forward {
    pub fn to(service: &str, port: u16) -> Self {
        let local = free_port();
        let stop = Arc::new(AtomicBool::new(false));
        let mut command = Command::new("kubectl");
        command.args([
            "-n",
            "kgents",
            "port-forward",
            &format!("service/{service}"),
        ]);
        command.arg(format!("{local}:{port}"));
        let stopped = Arc::clone(&stop);
        let url = format!("http://127.0.0.1:{local}");
        let probe = kgents_tests::http::Client::new(&url, None);
        let thread = thread::spawn(move || {
            let mut daemon = Daemon::start(&mut command);
            let mut answered = Instant::now();
            while !stopped.load(Ordering::Relaxed) {
                thread::sleep(Duration::from_millis(200));
                if probe.request("GET", "/healthz").try_send().is_ok() {
                    answered = Instant::now();
                }
                // kubectl can stay attached to a pod that was deleted by force.
                let is_stuck = answered.elapsed() > Duration::from_secs(10);
                if is_stuck || daemon.0.try_wait().unwrap().is_some() {
                    drop(daemon);
                    daemon = Daemon::start(&mut command);
                    answered = Instant::now();
                }
            }
        });
        let forward = Self {
            url,
            stop,
            thread: Some(thread),
        };
        let probe = kgents_tests::http::Client::new(&forward.url, None);
        eventually(|| {
            probe
                .request("GET", "/healthz")
                .try_send()
                .map_err(|error| error.to_string())
        });
        forward
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
