//! The transport to one remote decider: retries, a periodic probe and a circuit breaker.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kgents_decide_wire::{DigestResponse, from_json, path};
use kgents_engine::{Remote, RemoteError};
use kgents_status::Component;
use kgents_types::error_chain;
use parking_lot::Mutex;

use super::error::{ClientError, TransportError};
use super::remote::{HttpRemote, REQUEST_TIMEOUT};

/// Deciders are pure, so a request may be repeated. With one of a Service's two pods gone but still
/// listed, one request in 65,000 fails.
const ATTEMPTS: usize = 16;
/// The status is about this fresh.
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// After this many probes in a row have timed out, requests fail at once. Each would block a thread.
const TIMEOUTS_MAX: u32 = 2;

/// A remote decider, with the result of its latest probe.
pub struct RemoteDecider {
    name: &'static str,
    http: HttpRemote,
    probed: Mutex<Probed>,
}

#[derive(Default)]
struct Probed {
    digest: Option<String>,
    problem: Option<String>,
    timeouts: u32,
}

impl RemoteDecider {
    /// Creates a client of the decider `name`, without connecting.
    ///
    /// # Errors
    /// As [`HttpRemote::new`].
    pub fn new(name: &'static str, url: &str) -> Result<Self, ClientError> {
        // People copy the URL of the list of deciders.
        let url = url.trim_end_matches('/').trim_end_matches("/v1/decide");
        Ok(Self {
            name,
            http: HttpRemote::new(url)?.with_attempts(ATTEMPTS),
            probed: Mutex::default(),
        })
    }

    /// Probes the decider on a thread, until it is dropped.
    pub(super) fn keep_probing(self) -> Result<Arc<Self>, ClientError> {
        let decider = Arc::new(self);
        let weak = Arc::downgrade(&decider);
        let probe = move || {
            while weak
                .upgrade()
                .map(|decider| decider.record_probe())
                .is_some()
            {
                std::thread::sleep(PROBE_EVERY);
            }
        };
        let thread = std::thread::Builder::new().name("decider-probe".to_owned());
        thread.spawn(probe).map_err(ClientError::Thread)?;
        Ok(decider)
    }

    pub(super) const fn name(&self) -> &'static str {
        self.name
    }

    /// Checks that the decider answers, and returns its digest if it reports one. Blocks.
    ///
    /// # Errors
    /// If it does not answer or is no decider.
    pub fn probe(&self) -> Result<Option<String>, ClientError> {
        let get = |page| self.http.ask(&format!("{}/{page}", path(self.name)), None);
        if !String::from_utf8_lossy(&get("schema")?).contains("\"oneOf\"") {
            return Err(ClientError::NotADecider);
        }
        // Earlier releases do not have this page.
        let reported = get("digest").ok();
        Ok(reported.and_then(|body| from_json::<DigestResponse>(&body).ok()?.digest))
    }

    fn record_probe(&self) {
        let began = Instant::now();
        let result = self.probe().map_err(|error| error_chain(&error));
        let mut probed = self.probed.lock();
        let decider = self.name;
        let url = self.http.url();
        match (&result, &probed.problem) {
            (Err(problem), None) => {
                tracing::error!(decider, url, problem, "a remote decider is down")
            }
            (Ok(_), Some(_)) => tracing::info!(decider, url, "a remote decider is up"),
            _ => {}
        }
        let has_timed_out = result.is_err() && began.elapsed() >= REQUEST_TIMEOUT;
        *probed = Probed {
            timeouts: if has_timed_out {
                probed.timeouts + 1
            } else {
                0
            },
            digest: result.clone().ok().flatten(),
            problem: result.err(),
        };
    }

    pub(super) fn status(&self) -> Component {
        let probed = self.probed.lock();
        Component {
            name: self.name.to_owned(),
            location: self.http.url().to_owned(),
            digest: probed.digest.clone(),
            problem: probed.problem.clone(),
            ..Component::default()
        }
    }
}

impl Remote for RemoteDecider {
    fn url(&self) -> &str {
        self.http.url()
    }

    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, RemoteError> {
        if self.is_silent() {
            Err(TransportError::DeciderSilent.into())
        } else {
            self.http.ask(path, body)
        }
    }

    fn is_silent(&self) -> bool {
        self.probed.lock().timeouts >= TIMEOUTS_MAX
    }
}
