//! Polls Spin applications for remote reflexes, which stay active while their application
//! responds. Their actions are authorized, executed and recorded locally; only the reaction
//! is a remote request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use kgents_engine::Remote;
use kgents_engine::reflexes::Elsewhere;
use kgents_reflex_host::reflexes::Reflexes;
use parking_lot::Mutex;

use super::HttpRemote;
use crate::config::values::HttpUrl;

/// Between two looks at an application at most: whether it answers, and which reflexes it has.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Longest wait for a reaction: callers wait for those to their requests.
const REACTION_TIMEOUT: Duration = Duration::from_secs(1);

/// What is wrong with applications, by their URL, as of the last look at each.
pub type Problems = Arc<Mutex<BTreeMap<String, String>>>;

/// The way to an application. After it did not react in time nobody waits for it, until it
/// has answered a look.
struct CircuitBreaker {
    http: HttpRemote,
    is_silent: AtomicBool,
}

impl CircuitBreaker {
    fn new(url: &str) -> Result<Self, String> {
        Ok(Self {
            http: HttpRemote::new(url)?,
            is_silent: AtomicBool::new(false),
        })
    }
}

impl Remote for CircuitBreaker {
    fn url(&self) -> &str {
        self.http.url()
    }

    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, String> {
        if body.is_none() {
            let list = self.http.ask(path, None)?;
            self.is_silent.store(false, Ordering::Relaxed);
            return Ok(list);
        }
        if self.is_silent() {
            return Err(
                "the application timed out, and is skipped until it responds again".to_owned(),
            );
        }
        let asked = Instant::now();
        let answer = self.http.ask_within(REACTION_TIMEOUT, path, body);
        if answer.is_err() && asked.elapsed() >= REACTION_TIMEOUT {
            self.is_silent.store(true, Ordering::Relaxed);
        }
        answer
    }

    fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }
}

/// A client of the application at `url`, with a short timeout for reactions.
///
/// # Errors
/// When the URL cannot be used.
pub fn client(url: &str) -> Result<Arc<dyn Remote>, String> {
    Ok(Arc::new(CircuitBreaker::new(url)?))
}

/// An application of reflexes, as it was last seen.
struct Application {
    remote: Arc<dyn Remote>,
    mesh: Weak<Reflexes>,
    /// Those that are in force because of it, with their versions since the start.
    ours: BTreeMap<String, BTreeSet<String>>,
    problems: Problems,
}

/// Watches these applications from now on, each on a thread of its own that looks at once when
/// it is unparked. Gives what is wrong with them from then on.
///
/// # Errors
/// When a URL cannot be used, or the system gives no thread.
pub fn watch(mesh: &Arc<Reflexes>, urls: &[HttpUrl]) -> anyhow::Result<(Problems, Vec<Thread>)> {
    let problems = Problems::default();
    let mut threads = Vec::new();
    for url in urls {
        let remote = CircuitBreaker::new(url.get()).map_err(anyhow::Error::msg);
        let remote =
            remote.with_context(|| format!("`reflexes.elsewhere`: cannot use `{}`", url.get()))?;
        let mut application = Application {
            remote: Arc::new(remote),
            mesh: Arc::downgrade(mesh),
            ours: BTreeMap::new(),
            problems: Arc::clone(&problems),
        };
        let poller = thread::Builder::new()
            .name("elsewhere".to_owned())
            .spawn(move || {
                while application.sync() {
                    thread::park_timeout(POLL_INTERVAL);
                }
            })?;
        threads.push(poller.thread().clone());
    }
    Ok((problems, threads))
}

impl Application {
    /// Brings what is there into force; false when the mesh is gone.
    fn sync(&mut self) -> bool {
        let found = Elsewhere::all(Arc::clone(&self.remote));
        let Some(mesh) = self.mesh.upgrade() else {
            return false;
        };
        let (there, mut problem) = match found {
            Ok(there) => (there, None),
            Err(error) => (Vec::new(), Some(error.to_string())),
        };
        let names: BTreeSet<&str> = there.iter().map(|one| &*one.manifest().name).collect();
        let (url, is_down) = (self.remote.url(), problem.is_some());
        self.ours.retain(|name, versions| {
            let stays = names.contains(&**name);
            if !stays && is_one_of(&mesh, name, versions) {
                if is_down && mesh.may_deny(name) {
                    tracing::warn!(
                        reflex = name,
                        url,
                        "remote reflex is down; requests that it might deny are allowed"
                    );
                }
                mesh.withdraw(name);
            }
            stays
        });
        for reflex in there {
            problem = self.deploy(&mesh, reflex).err().or(problem);
        }
        let mut problems = self.problems.lock();
        let before = problems.remove(self.remote.url());
        if let Some(problem) = problem {
            let url = self.remote.url();
            if before.as_ref() != Some(&problem) {
                tracing::error!(url, problem, "cannot load remote reflexes");
            }
            problems.insert(url.to_owned(), problem);
        }
        true
    }

    fn deploy(&mut self, mesh: &Reflexes, reflex: Elsewhere) -> Result<(), String> {
        let (name, version) = {
            let manifest = reflex.manifest();
            (manifest.name.clone(), manifest.version.clone())
        };
        let ours = self.ours.entry(name.clone()).or_default();
        if mesh.version(&name).is_some() && !is_one_of(mesh, &name, ours) {
            return Err(format!(
                "`{name}` is already active in this mesh, so the remote one is ignored"
            ));
        }
        let deployed = mesh.deploy(Arc::new(reflex));
        deployed.map_err(|error| format!("cannot deploy `{name}`: {error}"))?;
        ours.insert(version);
        Ok(())
    }
}

/// Whether the version in force is one of these.
fn is_one_of(mesh: &Reflexes, name: &str, versions: &BTreeSet<String>) -> bool {
    let version = mesh.version(name);
    version.is_some_and(|version| versions.contains(&version))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    #[test]
    fn an_application_that_hangs_is_waited_for_once_until_it_answers_a_look() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let remote =
            CircuitBreaker::new(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let react = || remote.ask("/reflexes/a", Some(b"{}".to_vec())).unwrap_err();
        // The system takes the connection, and nobody reads from it.
        assert_eq!(react(), "timed out after 1s");
        assert!(remote.is_silent());
        assert!(react().contains("is skipped"));
        let serving = thread::spawn(move || {
            let _hung = listener.accept().unwrap();
            let (mut stream, _) = listener.accept().unwrap();
            let (mut request, mut piece) = (Vec::new(), [0; 1024]);
            while !request.ends_with(b"\r\n\r\n") {
                let count = stream.read(&mut piece).unwrap();
                assert!(count > 0, "the next to ask is the look");
                request.extend(&piece[..count]);
            }
            let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
            stream.write_all(answer).unwrap();
            request
        });
        assert_eq!(remote.ask("/reflexes", None), Ok(b"{}".to_vec()));
        assert!(serving.join().unwrap().starts_with(b"GET /reflexes "));
        assert!(!remote.is_silent());
    }
}
