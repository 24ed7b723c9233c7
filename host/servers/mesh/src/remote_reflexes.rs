//! Polls Spin applications for remote reflexes. Their actions are authorized, executed and
//! recorded locally; only the reaction is a remote request.
//!
//! While an application is down, its deny rules stay deployed and refuse the requests that they
//! see. Their manifests are stored, so this also holds after a restart or a failover. Its other rules
//! are inactive. Until an application has answered once, its rules are unknown, and every call is
//! refused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use kgents_engine::checksummed::Digest;
use kgents_engine::reflexes::{Manifest, RemoteReflex};
use kgents_engine::{Remote, RemoteError};
use kgents_reflex_host::reflexes::{
    FailedLoad, GuardedCalls, MissingCause, MissingGuard, Owner, Reflexes,
};
use kgents_storage_api::Documents;
use kgents_types::error_chain;
use parking_lot::Mutex;

use crate::deciders::{ClientError, HttpRemote, TransportError};
use kgents_config::values::HttpUrl;

/// How often an application's health and list of reflexes are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Shorter while it is down, since its deny rules refuse requests until it recovers.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The deny rules of each application, in a document named by its URL's digest.
const FOLDER: &str = "reflexes/elsewhere";
/// Short, since a caller's request may be waiting for the reaction.
const REACTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The problem of each application at its last poll, by URL.
pub type Problems = Arc<Mutex<BTreeMap<String, String>>>;

/// A client that fails fast after a reaction has timed out, until a poll succeeds.
struct CircuitBreaker {
    http: HttpRemote,
    is_silent: AtomicBool,
    /// The thread that polls the application; a timeout wakes it.
    poller: OnceLock<Thread>,
}

impl CircuitBreaker {
    fn new(url: &str) -> Result<Self, ClientError> {
        Ok(Self {
            http: HttpRemote::new(url)?,
            is_silent: AtomicBool::new(false),
            poller: OnceLock::new(),
        })
    }
}

impl Remote for CircuitBreaker {
    fn url(&self) -> &str {
        self.http.url()
    }

    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, RemoteError> {
        if body.is_none() {
            let list = self.http.ask(path, None)?;
            self.is_silent.store(false, Ordering::Relaxed);
            return Ok(list);
        }
        if self.is_silent() {
            return Err(TransportError::ApplicationSilent.into());
        }
        let started = Instant::now();
        let answer = self.http.ask_with_timeout(REACTION_TIMEOUT, path, body);
        if answer.is_err() && started.elapsed() >= REACTION_TIMEOUT {
            self.is_silent.store(true, Ordering::Relaxed);
            self.poller.get().into_iter().for_each(Thread::unpark);
        }
        answer
    }

    fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }
}

/// Creates a client for the application at `url`, with a short timeout for reactions.
pub fn client(url: &str) -> Result<Arc<dyn Remote>, ClientError> {
    Ok(Arc::new(CircuitBreaker::new(url)?))
}

/// Asks the application at `url` for its reflexes. Blocks.
///
/// # Errors
/// If it does not list them.
pub fn probe_application(url: &str) -> Result<Vec<Manifest>, ClientError> {
    let listed = RemoteReflex::all(client(url)?).map_err(ClientError::Reflexes)?;
    Ok(listed
        .iter()
        .map(|reflex| reflex.manifest().clone())
        .collect())
}

/// The state of a remote application as of its last poll.
struct Application {
    remote: Arc<dyn Remote>,
    reflexes: Weak<Reflexes>,
    /// The reflexes that it has deployed, each with all its versions since the mesh started.
    versions_by_name: BTreeMap<String, BTreeSet<String>>,
    problems: Problems,
    /// The guards of its last list, and the document that stores them. `None` until it has answered.
    deny_rules: Option<Vec<Manifest>>,
    folder: Documents,
    name: String,
    is_saved: bool,
}

/// Polls each application on its own thread. Returns their problems, which stay current, and the
/// threads. Unparking a thread makes it poll immediately.
///
/// # Errors
/// If a URL is invalid, stored rules cannot be read, or a thread cannot be started.
pub fn watch(
    reflexes: &Arc<Reflexes>,
    urls: &[HttpUrl],
    documents: &Documents,
) -> anyhow::Result<(Problems, Vec<Thread>)> {
    let problems = Problems::default();
    let mut threads = Vec::new();
    for url in urls.iter().map(HttpUrl::get) {
        let remote = CircuitBreaker::new(url)
            .with_context(|| format!("`reflexes.elsewhere`: cannot use `{url}`"))?;
        let remote = Arc::new(remote);
        let name = format!("{}.json", Digest::of(remote.url().as_bytes()));
        let folder = documents.folder(FOLDER);
        let deny_rules = read(&folder, &name).with_context(|| {
            let file = folder.place(&name);
            format!("cannot read the deny rules of `{url}`; start it and delete {file}")
        })?;
        let mut application = Application {
            remote: Arc::clone(&remote) as _,
            reflexes: Arc::downgrade(reflexes),
            versions_by_name: BTreeMap::new(),
            problems: Arc::clone(&problems),
            deny_rules,
            folder,
            name,
            is_saved: true,
        };
        // The first poll precedes serving, so that no request bypasses a rule.
        let mut wait = application.sync();
        let poller = thread::Builder::new()
            .name("elsewhere".to_owned())
            .spawn(move || {
                while let Some(interval) = wait {
                    thread::park_timeout(interval);
                    wait = application.sync();
                }
            })?;
        threads.push(
            remote
                .poller
                .get_or_init(|| poller.thread().clone())
                .clone(),
        );
    }
    Ok((problems, threads))
}

fn read(folder: &Documents, name: &str) -> anyhow::Result<Option<Vec<Manifest>>> {
    match folder.read(name)? {
        Some(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        None => Ok(None),
    }
}

impl Application {
    /// Deploys the application's rules. Returns the time until the next poll; `None` when the mesh
    /// is gone.
    fn sync(&mut self) -> Option<Duration> {
        let found = RemoteReflex::all(Arc::clone(&self.remote));
        let reflexes = self.reflexes.upgrade()?;
        let is_down = found.is_err();
        let (listed, mut problem) = match found {
            Ok(listed) => {
                let problem = self.store_deny_rules(&listed).err();
                (listed, problem.map(|error| error_chain(&*error)))
            }
            Err(error) => {
                let known = self.deny_rules.iter().flatten().cloned();
                let known = known.map(|item| RemoteReflex::new(item, Arc::clone(&self.remote)));
                (known.collect(), Some(error.to_string()))
            }
        };
        let names: BTreeSet<&str> = listed.iter().map(|item| &*item.manifest().name).collect();
        self.versions_by_name.retain(|name, versions| {
            let is_listed = names.contains(&**name);
            if !is_listed && is_active_version(&reflexes, name, versions) {
                reflexes.withdraw(name);
            }
            is_listed
        });
        let mut missing = Vec::new();
        if let (None, Some(problem)) = (&self.deny_rules, &problem) {
            let reason = format!("it has never answered, so its rules are unknown: {problem}");
            missing.push(missing_guard(
                self.remote.url(),
                GuardedCalls::all(),
                reason,
            ));
        }
        for reflex in listed {
            let name = reflex.manifest().name.clone();
            let version = reflex.manifest().version.clone();
            let calls = GuardedCalls::of_manifest(reflex.manifest());
            let Err(error) = self.deploy(&reflexes, reflex, is_down) else {
                continue;
            };
            let reason = error_chain(&*error);
            // A local rule replaces a remote guard. Another application's rule does not, unless it is
            // the same rule, and an older version of this application's own stays in force.
            let is_replaced = reflexes.owner(&name).is_some_and(|owner| match owner {
                Owner::Application => {
                    let own = self.versions_by_name.get(&name);
                    reflexes.version(&name).is_some_and(|active| {
                        active == version || own.is_some_and(|own| own.contains(&active))
                    })
                }
                _ => owner.tenant().is_none(),
            });
            let calls = calls.filter(|_| !is_replaced);
            missing.extend(calls.map(|calls| missing_guard(&name, calls, reason.clone())));
            problem.get_or_insert(reason);
        }
        reflexes.set_missing_guards(self.remote.url(), missing);
        let url = self.remote.url();
        let mut problems = self.problems.lock();
        let failed = problem.iter().map(|reason| FailedLoad {
            name: url.to_owned(),
            reason: reason.clone(),
            has_active_version: false,
            is_of_tenant: false,
        });
        reflexes.set_failed_loads(url, failed.collect());
        let before = problems.remove(url);
        if let Some(problem) = problem {
            if before.as_ref() != Some(&problem) {
                tracing::error!(url, problem, "cannot load remote reflexes");
            }
            problems.insert(url.to_owned(), problem);
        }
        Some(if is_down {
            RETRY_INTERVAL
        } else {
            POLL_INTERVAL
        })
    }

    /// Stores the deny rules among the listed reflexes.
    fn store_deny_rules(&mut self, listed: &[RemoteReflex]) -> anyhow::Result<()> {
        let manifests = listed.iter().map(RemoteReflex::manifest);
        let deny_rules = manifests.filter(|item| item.is_guard());
        let deny_rules = Some(deny_rules.cloned().collect());
        if deny_rules != self.deny_rules || !self.is_saved {
            self.deny_rules = deny_rules;
            self.is_saved = false;
            let text = serde_json::to_string(&self.deny_rules)?;
            self.folder
                .write(&self.name, text.as_bytes())
                .context("cannot store its deny rules")?;
            self.is_saved = true;
        }
        Ok(())
    }

    fn deploy(
        &mut self,
        reflexes: &Reflexes,
        reflex: RemoteReflex,
        is_down: bool,
    ) -> anyhow::Result<()> {
        let (name, version) = {
            let manifest = reflex.manifest();
            (manifest.name.clone(), manifest.version.clone())
        };
        let versions_by_name = self.versions_by_name.entry(name.clone()).or_default();
        let is_deployed = is_active_version(reflexes, &name, versions_by_name);
        // A tenant's reflex of the same name is replaced.
        if !is_deployed
            && reflexes
                .owner(&name)
                .is_some_and(|item| item.tenant().is_none())
        {
            anyhow::bail!(
                "`{name}` is already active in this mesh, so the remote one is ignored; rename one of them"
            );
        }
        let deployed = if !is_down {
            reflexes.deploy(Arc::new(reflex), Owner::Application)
        } else if is_deployed {
            return Ok(());
        } else {
            reflexes.redeploy(Arc::new(reflex), Owner::Application)
        };
        deployed.with_context(|| format!("cannot deploy `{name}`"))?;
        versions_by_name.insert(version);
        Ok(())
    }
}

fn missing_guard(name: &str, calls: GuardedCalls, reason: String) -> MissingGuard {
    MissingGuard {
        name: name.to_owned(),
        calls,
        reason,
        cause: MissingCause::Other,
        is_of_tenant: false,
    }
}

/// Whether the active version of a reflex is remote and among `versions`.
fn is_active_version(reflexes: &Reflexes, name: &str, versions: &BTreeSet<String>) -> bool {
    let version = reflexes.version(name);
    version.is_some_and(|version| versions.contains(&version))
        && reflexes.owner(name) == Some(Owner::Application)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    #[test]
    fn a_timeout_opens_the_circuit_until_a_poll_succeeds() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let remote =
            CircuitBreaker::new(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let react = || error_chain(&remote.ask("/reflexes/a", Some(b"{}".to_vec())).unwrap_err());
        // The kernel accepts the connection, but the test never reads from it.
        assert_eq!(react(), "timed out after 1s");
        assert!(remote.is_silent());
        assert!(react().contains("is skipped"));
        let serving = thread::spawn(move || {
            let _hung = listener.accept().unwrap();
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            let mut piece = [0; 1024];
            while !request.ends_with(b"\r\n\r\n") {
                let count = stream.read(&mut piece).unwrap();
                assert!(count > 0, "the next to ask is the look");
                request.extend(&piece[..count]);
            }
            let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
            stream.write_all(answer).unwrap();
            request
        });
        assert_eq!(remote.ask("/reflexes", None).unwrap(), b"{}");
        assert!(serving.join().unwrap().starts_with(b"GET /reflexes "));
        assert!(!remote.is_silent());
    }
}
