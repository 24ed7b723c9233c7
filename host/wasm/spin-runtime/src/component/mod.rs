//! Runs a request in a loaded component, with one instance per request.

mod instance_pool;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use http::{HeaderMap, Request, Response, header};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::task::JoinError;
use wasmtime::{PoolConcurrencyLimitError, Store, Trap};
use wasmtime_wasi_http::p2::bindings::http::types::{ErrorCode, Scheme};
use wasmtime_wasi_http::p2::bindings::{Proxy, ProxyPre};
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use wasmtime_wasi_http::{WasiBody, WasiHttpView as _};

use crate::body::{RunnerBody, StreamProgress};
use crate::engine::Engine;
use crate::guest_stdio::LogDecision;
use crate::low_priority_pool::{CpuUsage, Demotable};
use crate::outbound::{Dispatch, Outbound};
use crate::permissions::Permissions;
use crate::state::Guest;

pub(crate) use instance_pool::{IDLE_MAX, InstancePool};

/// Why a component gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// No instance was free in time.
    #[error("timed out waiting for a free instance")]
    Busy,
    /// The component took longer than it may.
    #[error("no response within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The runner is being closed.
    #[error("the runner is shutting down")]
    Closing,
    /// It trapped, gave up, or did not answer.
    #[error("{0}")]
    Failed(String),
}

/// An instance, with all that belongs to it.
pub(crate) struct Instance {
    store: Store<Guest>,
    proxy: Proxy,
    /// Requests it has served.
    served: u32,
    // Dropped after the store, whose memory it stands for.
    pub(crate) place: OwnedSemaphorePermit,
}

/// A request on its way, and what came of it.
type Work = Demotable<Done>;

struct Done {
    live: Option<Instance>,
    result: wasmtime::Result<()>,
    /// Whether it asked for more memory than it may hold.
    memory_refused: bool,
}

impl Done {
    fn of(done: Result<Self, JoinError>) -> Self {
        done.unwrap_or_else(|error| Self {
            live: None,
            result: Err(error.into()),
            memory_refused: false,
        })
    }
}

/// The head of an answer, or what a component said instead of one.
type Head = Result<Response<HyperOutgoingBody>, ErrorCode>;

/// A request for a component.
pub(crate) struct Call {
    /// With a whole address, and the headers that a component is told.
    pub(crate) request: Request<WasiBody>,
    /// How many components called each other until this one.
    pub(crate) depth: u8,
    /// Held while the request is under way.
    pub(crate) running: OwnedSemaphorePermit,
    /// Of the component's share, held as long; calls between components have none.
    pub(crate) share: Option<OwnedSemaphorePermit>,
}

/// A component that was loaded.
pub(crate) struct LoadedComponent {
    pub(crate) permissions: Arc<Permissions>,
    pub(crate) pre: ProxyPre<Guest>,
    pub(crate) engine: Engine,
    pub(crate) cpu_usage: Arc<CpuUsage>,
    pub(crate) idle: InstancePool,
    /// One permit for each instance of this component that may run: who has many
    /// requests leaves room for its neighbours.
    pub(crate) share: Arc<Semaphore>,
}

impl LoadedComponent {
    /// Have the component answer a request.
    ///
    /// # Errors
    /// [`Failure`], before any of the answer has left. What happens later breaks
    /// the body off.
    pub(crate) async fn answer(
        self: &Arc<Self>,
        runner: &Weak<dyn Dispatch>,
        mut call: Call,
        mut stop: watch::Receiver<bool>,
    ) -> Result<Response<RunnerBody>, Failure> {
        let timeout = self.permissions.limits.timeout;
        if call.depth == 0 {
            let waiting = Arc::clone(&self.share).acquire_owned();
            let waited = tokio::time::timeout(timeout, waiting).await;
            call.share = Some(waited.ok().and_then(Result::ok).ok_or(Failure::Busy)?);
        }
        let place = self.place(call.depth).await?;
        let (sender, mut head) = oneshot::channel();
        let outbound = Outbound {
            runner: runner.clone(),
            permissions: Arc::clone(&self.permissions),
            depth: call.depth,
            bodies: 0,
        };
        let work = Box::pin(work(Arc::clone(self), place, outbound, call, sender));
        let mut work: Work = Demotable::new(work, &self.cpu_usage);
        let sent = tokio::select! {
            // The component first: most have finished when they first wait.
            biased;
            done = &mut work => return self.finished(Done::of(done), head.try_recv().ok()),
            sent = &mut head => sent,
            () = tokio::time::sleep(timeout) => return Err(Failure::TimedOut(timeout)),
            _ = stop.wait_for(|stop| *stop) => return Err(Failure::Closing),
        };
        let response = match sent {
            Ok(Ok(response)) => response,
            Ok(Err(code)) => return Err(error_response_failure(&code)),
            Err(_) => {
                return Err(Failure::Failed(
                    "it dropped the request without a response".to_owned(),
                ));
            }
        };
        let flow = StreamProgress::new();
        let left = content_length(response.headers());
        let rest = Arc::clone(self).finish_response(work, Arc::clone(&flow), stop);
        let task = tokio::spawn(rest).abort_handle();
        Ok(response.map(|body| RunnerBody::written(body, left, flow, task)))
    }

    /// Wait for a place among the instances that run.
    async fn place(&self, depth: u8) -> Result<OwnedSemaphorePermit, Failure> {
        let places = Arc::clone(self.engine.places());
        if depth > 0 {
            // Who calls holds a place itself: were it to wait for another, all
            // could wait for each other.
            return places.try_acquire_owned().map_err(|_| Failure::Busy);
        }
        let waiting = tokio::time::timeout(self.permissions.limits.timeout, places.acquire_owned());
        match waiting.await {
            Ok(Ok(place)) => Ok(place),
            Ok(Err(_)) | Err(_) => Err(Failure::Busy),
        }
    }

    /// The component returned before any of its answer has left.
    fn finished(&self, done: Done, sent: Option<Head>) -> Result<Response<RunnerBody>, Failure> {
        let Done {
            live,
            result,
            memory_refused,
        } = done;
        let trapped = result.err().map(|error| trapped(&error, memory_refused));
        let response = match (sent, &trapped) {
            (Some(Ok(response)), _) => response,
            (_, Some(failure)) => return Err(failure.clone()),
            (Some(Err(code)), None) => return Err(error_response_failure(&code)),
            (None, None) => {
                return Err(Failure::Failed("it returned without a response".to_owned()));
            }
        };
        let (head, mut written) = response.into_parts();
        let (mut body, ended) = RunnerBody::taken(&mut written);
        match (trapped, ended) {
            (Some(failure), false) => return Err(failure),
            (Some(failure), true) => self.log_failure(&failure, "after its response"),
            (None, true) => {
                if let Some(live) = live {
                    self.return_to_pool(live);
                }
            }
            (None, false) => {
                // Nobody will finish it any more; what is there is the answer, as
                // in Spin.
                drop(live);
                let (more, _) = RunnerBody::taken(&mut written);
                body.append(more);
            }
        }
        Ok(Response::from_parts(head, body))
    }

    /// Run a component on whose answer has begun to leave.
    async fn finish_response(
        self: Arc<Self>,
        mut work: Work,
        flow: Arc<StreamProgress>,
        mut stop: watch::Receiver<bool>,
    ) {
        let timeout = self.permissions.limits.timeout;
        let done = tokio::select! {
            biased;
            done = &mut work => Done::of(done),
            () = flow.stalled(timeout) => {
                // INVARIANT: said before `work` is dropped, and the instance with it.
                flow.abort();
                return self.log_failure(&Failure::TimedOut(timeout), "during its response");
            }
            _ = stop.wait_for(|stop| *stop) => return flow.abort(),
        };
        if let Err(error) = &done.result {
            flow.abort();
            let failure = trapped(error, done.memory_refused);
            return self.log_failure(&failure, "during its response");
        }
        let Some(live) = done.live.filter(|_| self.idle.wanted()) else {
            return;
        };
        tokio::select! {
            () = flow.done() => self.return_to_pool(live),
            () = flow.stalled(timeout) => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    fn return_to_pool(&self, live: Instance) {
        if live.served < self.permissions.limits.reuse.unwrap_or(0) {
            self.idle.put(live, self.engine.idle());
        }
    }

    /// Say in the log what became of a request.
    pub(crate) fn log_failure(&self, failure: &Failure, when: &str) {
        let logger = &self.permissions.logger;
        let what = format!("a component failed {when}: {failure}");
        // Anybody who can send requests can make this happen, so it is bounded
        // with what the component says itself.
        if logger.budget.take(what.len(), Instant::now()) == LogDecision::Write {
            let (app, component) = (&*logger.app, &*logger.component);
            tracing::warn!(app, component, "{what}");
        }
    }

    async fn instantiate(
        &self,
        place: OwnedSemaphorePermit,
        outbound: Outbound,
    ) -> wasmtime::Result<Instance> {
        if let Some(mut live) = self.idle.take() {
            live.place = place;
            live.store.data_mut().outbound = outbound;
            live.store.set_epoch_deadline(1);
            return Ok(live);
        }
        let guest = Guest::new(&self.permissions, outbound)?;
        let mut store = Store::new(self.engine.wasmtime(), guest);
        store.limiter(|guest| &mut guest.limiter);
        store.set_epoch_deadline(1);
        // Whoever computes gives way at each tick: to others, and to its own end.
        store.epoch_deadline_async_yield_and_update(1);
        let proxy = self.pre.instantiate_async(&mut store).await?;
        Ok(Instance {
            store,
            proxy,
            served: 0,
            place,
        })
    }
}

/// All that a component does for one request.
async fn work(
    loaded: Arc<LoadedComponent>,
    place: OwnedSemaphorePermit,
    outbound: Outbound,
    call: Call,
    head: oneshot::Sender<Head>,
) -> Done {
    // Held until the component has finished.
    let (_running, _share) = (call.running, call.share);
    let mut live = match loaded.instantiate(place, outbound).await {
        Ok(live) => live,
        Err(error) => {
            return Done {
                live: None,
                result: Err(error),
                memory_refused: false,
            };
        }
    };
    live.served = live.served.saturating_add(1);
    let result = handle(&mut live, call.request, head).await;
    Done {
        memory_refused: live.store.data().limiter.refused(),
        live: Some(live),
        result,
    }
}

async fn handle(
    live: &mut Instance,
    request: Request<WasiBody>,
    head: oneshot::Sender<Head>,
) -> wasmtime::Result<()> {
    let mut http = live.store.data_mut().http();
    let request = http.new_incoming_request(Scheme::Http, request)?;
    let answer = http.new_response_outparam(head)?;
    live.proxy
        .wasi_http_incoming_handler()
        .call_handle(&mut live.store, request, answer)
        .await
}

/// What a component's end means.
fn trapped(error: &wasmtime::Error, memory_refused: bool) -> Failure {
    if error.is::<PoolConcurrencyLimitError>() {
        return Failure::Busy;
    }
    let why = match error.downcast_ref::<Trap>() {
        Some(trap) => trap.to_string(),
        None => format!("{error:#}"),
    };
    Failure::Failed(if memory_refused {
        format!("{why}; it exceeded its memory limit")
    } else {
        why
    })
}

fn error_response_failure(code: &ErrorCode) -> Failure {
    Failure::Failed(format!("it returned an error: {code}"))
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers
        .get(header::CONTENT_LENGTH)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}
