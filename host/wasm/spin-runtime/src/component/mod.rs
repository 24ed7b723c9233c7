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
use crate::compute_pool::{CpuUsage, Demotable};
use crate::engine::Engine;
use crate::guest_stdio::LogDecision;
use crate::outbound::{Dispatch, Outbound};
use crate::permissions::Permissions;
use crate::request_clock::RequestClock;
use crate::state::Guest;

pub(crate) use instance_pool::{IDLE_MAX, InstancePool};

/// An instance whose memory has grown by more is not reused. WebAssembly memory never shrinks, so
/// one large request would otherwise keep its memory for as long as the instance serves.
const GROWTH_BYTES_MAX: usize = 16 << 20;

/// The reason why a component gave no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// No instance was free in time.
    #[error("timed out waiting for a free instance")]
    Busy,
    /// The component exceeded its timeout.
    #[error("no response within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The runner is being closed.
    #[error("the runner is shutting down")]
    Closing,
    /// The component trapped, returned an error or sent no response.
    #[error("{0}")]
    Failed(String),
}

/// A component instance and its store.
pub(crate) struct Instance {
    store: Store<Guest>,
    proxy: Proxy,
    /// Requests it has served.
    served: u32,
    /// The size of its memories before the first request.
    initial_bytes: usize,
    // Declared after `store`, so the permit is released only after the memory is freed.
    pub(crate) permit: OwnedSemaphorePermit,
}

/// The future that runs one request in a component.
type Work = Demotable<RunOutcome>;

struct RunOutcome {
    instance: Option<Instance>,
    result: wasmtime::Result<()>,
    /// Whether the guest hit its memory limit.
    memory_refused: bool,
}

impl RunOutcome {
    fn of(done: Result<Self, JoinError>) -> Self {
        done.unwrap_or_else(|error| Self {
            instance: None,
            result: Err(error.into()),
            memory_refused: false,
        })
    }
}

/// The response that a component sets, before its body is written, or its error code.
type Head = Result<Response<HyperOutgoingBody>, ErrorCode>;

/// A request for a component.
pub(crate) struct Call {
    /// Has an absolute URI and the `spin-*` routing headers.
    pub(crate) request: Request<WasiBody>,
    /// Depth of service chaining; 0 for an external request.
    pub(crate) depth: u8,
    /// Counts the request as in flight, for graceful shutdown.
    pub(crate) running: OwnedSemaphorePermit,
    /// Permit from the component's concurrency limit. Chained calls take none.
    pub(crate) concurrency: Option<OwnedSemaphorePermit>,
}

/// A compiled and linked component.
pub(crate) struct LoadedComponent {
    pub(crate) permissions: Arc<Permissions>,
    pub(crate) pre: ProxyPre<Guest>,
    pub(crate) engine: Engine,
    pub(crate) cpu_usage: Arc<CpuUsage>,
    pub(crate) idle: InstancePool,
    /// Limits this component's concurrent instances, so that it cannot starve the others.
    pub(crate) concurrency: Arc<Semaphore>,
}

impl LoadedComponent {
    /// Runs a request in the component. A failure after the response has started aborts the body
    /// instead of returning an error.
    pub(crate) async fn handle_request(
        self: &Arc<Self>,
        runner: &Weak<dyn Dispatch>,
        mut call: Call,
        mut stop: watch::Receiver<bool>,
    ) -> Result<Response<RunnerBody>, Failure> {
        let timeout = self.permissions.limits.timeout;
        if call.depth == 0 {
            let waiting = Arc::clone(&self.concurrency).acquire_owned();
            let waited = tokio::time::timeout(timeout, waiting).await;
            call.concurrency = Some(waited.ok().and_then(Result::ok).ok_or(Failure::Busy)?);
        }
        let permit = self.acquire_permit(call.depth).await?;
        let (sender, mut head) = oneshot::channel();
        let outbound = Outbound {
            runner: runner.clone(),
            permissions: Arc::clone(&self.permissions),
            depth: call.depth,
            bodies: 0,
        };
        let work = Box::pin(run_request(
            Arc::clone(self),
            permit,
            outbound,
            call,
            sender,
        ));
        let clock = RequestClock::start();
        let work = Box::pin(Arc::clone(&clock).measure(work));
        let mut work: Work = Demotable::new(work, &self.cpu_usage);
        let sent = tokio::select! {
            // Poll the component first, since most finish without ever yielding.
            biased;
            done = &mut work => return self.buffered_response(RunOutcome::of(done), head.try_recv().ok()),
            sent = &mut head => sent,
            () = clock.reach(timeout) => return Err(Failure::TimedOut(timeout)),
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
        let progress = StreamProgress::new(clock);
        let length = content_length(response.headers());
        let remainder = Arc::clone(self).finish_response(work, Arc::clone(&progress), stop);
        let task = tokio::spawn(remainder).abort_handle();
        Ok(response.map(|body| RunnerBody::streaming(body, length, progress, task)))
    }

    /// Acquires a permit from the engine's limit on running instances.
    async fn acquire_permit(&self, depth: u8) -> Result<OwnedSemaphorePermit, Failure> {
        let instance_permits = Arc::clone(self.engine.instance_permits());
        if depth > 0 {
            // The calling component already holds a permit, so waiting for another could deadlock.
            return instance_permits
                .try_acquire_owned()
                .map_err(|_| Failure::Busy);
        }
        let waiting = tokio::time::timeout(
            self.permissions.limits.timeout,
            instance_permits.acquire_owned(),
        );
        match waiting.await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) | Err(_) => Err(Failure::Busy),
        }
    }

    /// Builds a buffered response for a component that returned before streaming began.
    fn buffered_response(
        &self,
        done: RunOutcome,
        sent: Option<Head>,
    ) -> Result<Response<RunnerBody>, Failure> {
        let RunOutcome {
            instance,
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
        let (head, mut guest_body) = response.into_parts();
        let (mut body, ended) = RunnerBody::drain_ready(&mut guest_body);
        match (trapped, ended) {
            (Some(failure), false) => return Err(failure),
            (Some(failure), true) => self.log_failure(&failure, "after its response"),
            (None, true) => {
                if let Some(instance) = instance {
                    self.return_to_pool(instance);
                }
            }
            (None, false) => {
                // The component returned without finishing the body. As in Spin, the bytes
                // written so far are the response.
                drop(instance);
                let (more, _) = RunnerBody::drain_ready(&mut guest_body);
                body.append(more);
            }
        }
        Ok(Response::from_parts(head, body))
    }

    /// Keeps running a component while its response streams.
    async fn finish_response(
        self: Arc<Self>,
        mut work: Work,
        progress: Arc<StreamProgress>,
        mut stop: watch::Receiver<bool>,
    ) {
        let timeout = self.permissions.limits.timeout;
        let done = tokio::select! {
            biased;
            done = &mut work => RunOutcome::of(done),
            () = progress.stalled(timeout) => {
                // INVARIANT: abort before `work` is dropped, which drops the instance.
                progress.abort();
                return self.log_failure(&Failure::TimedOut(timeout), "during its response");
            }
            _ = stop.wait_for(|stop| *stop) => return progress.abort(),
        };
        if let Err(error) = &done.result {
            progress.abort();
            let failure = trapped(error, done.memory_refused);
            return self.log_failure(&failure, "during its response");
        }
        let Some(instance) = done.instance.filter(|_| self.idle.enabled()) else {
            return;
        };
        tokio::select! {
            () = progress.done() => self.return_to_pool(instance),
            () = progress.stalled(timeout) => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    fn return_to_pool(&self, instance: Instance) {
        let memory_bytes = instance.store.data().limiter.memory_bytes();
        if memory_bytes.saturating_sub(instance.initial_bytes) > GROWTH_BYTES_MAX {
            let component = &*self.permissions.logger.component;
            tracing::debug!(component, memory_bytes, "not reusing a large instance");
        } else if instance.served < self.permissions.limits.reuse.unwrap_or(0) {
            self.idle.put(instance, self.engine.idle());
        }
    }

    /// Logs a failed request.
    pub(crate) fn log_failure(&self, failure: &Failure, when: &str) {
        let logger = &self.permissions.logger;
        let message = format!("a component failed {when}: {failure}");
        // Any client can trigger this, so it counts against the component's log budget.
        if logger.budget.take(message.len(), Instant::now()) == LogDecision::Write {
            let app = &*logger.app;
            let component = &*logger.component;
            tracing::warn!(app, component, "{message}");
        }
    }

    async fn instantiate(
        &self,
        permit: OwnedSemaphorePermit,
        outbound: Outbound,
    ) -> wasmtime::Result<Instance> {
        if let Some(mut instance) = self.idle.take() {
            instance.permit = permit;
            instance.store.data_mut().outbound = outbound;
            instance.store.set_epoch_deadline(1);
            return Ok(instance);
        }
        let guest = Guest::new(&self.permissions, outbound)?;
        let mut store = Store::new(self.engine.wasmtime(), guest);
        store.limiter(|guest| &mut guest.limiter);
        store.set_epoch_deadline(1);
        // Yield at each tick, so that other tasks run and the request can be cancelled.
        store.epoch_deadline_async_yield_and_update(1);
        let proxy = self.pre.instantiate_async(&mut store).await?;
        Ok(Instance {
            initial_bytes: store.data().limiter.memory_bytes(),
            store,
            proxy,
            served: 0,
            permit,
        })
    }
}

/// Gets an instance and runs one request in it.
async fn run_request(
    loaded: Arc<LoadedComponent>,
    permit: OwnedSemaphorePermit,
    outbound: Outbound,
    call: Call,
    head: oneshot::Sender<Head>,
) -> RunOutcome {
    // Held until the component has finished.
    let _running = call.running;
    let _concurrency = call.concurrency;
    let mut instance = match loaded.instantiate(permit, outbound).await {
        Ok(instance) => instance,
        Err(error) => {
            return RunOutcome {
                instance: None,
                result: Err(error),
                memory_refused: false,
            };
        }
    };
    instance.served = instance.served.saturating_add(1);
    let result = handle(&mut instance, call.request, head).await;
    instance.store.data().end_request();
    RunOutcome {
        memory_refused: instance.store.data().limiter.refused(),
        instance: Some(instance),
        result,
    }
}

async fn handle(
    instance: &mut Instance,
    request: Request<WasiBody>,
    head: oneshot::Sender<Head>,
) -> wasmtime::Result<()> {
    let mut http = instance.store.data_mut().http();
    let request = http.new_incoming_request(Scheme::Http, request)?;
    let response_out = http.new_response_outparam(head)?;
    instance
        .proxy
        .wasi_http_incoming_handler()
        .call_handle(&mut instance.store, request, response_out)
        .await
}

/// Converts a trap into a [`Failure`].
fn trapped(error: &wasmtime::Error, memory_refused: bool) -> Failure {
    if error.is::<PoolConcurrencyLimitError>() {
        return Failure::Busy;
    }
    let reason = match error.downcast_ref::<Trap>() {
        Some(trap) => trap.to_string(),
        None => format!("{error:#}"),
    };
    Failure::Failed(if memory_refused {
        format!("{reason}; it exceeded its memory limit")
    } else {
        reason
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
