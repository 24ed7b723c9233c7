//! Moves CPU-bound guests off the threads that serve requests: a multilevel feedback queue.
//!
//! A busy guest yields at each 10 ms tick, which is too slow for a neighbour that needs 50
//! microseconds. A guest that runs for a while without waiting therefore continues on a thread of
//! this pool. If its request goes on computing, the guest moves to a low-priority thread.

use std::future::{Future, poll_fn};
use std::io;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinError, JoinHandle};

/// A guest counts as CPU-bound after two consecutive polls this long. It is half the epoch tick.
const CPU_BOUND_POLL: Duration = Duration::from_millis(5);

/// The CPU time that a request gets in the pool at normal priority. A low-priority thread has a few
/// percent of a busy machine, where a content rule would time out over a long text.
const NORMAL_PRIORITY_CPU: Duration = Duration::from_secs(1);

/// How long a component stays demoted after it was last CPU-bound. Meanwhile its requests start
/// in the pool, so a flood of them does not delay other components.
const DEMOTION_PERIOD: Duration = Duration::from_secs(10);

/// Nice value of the low-priority threads. It is below the maximum of 19 to limit priority
/// inversion: they share the locks of the memory allocator and the instance pool with other threads.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The Tokio runtimes of CPU-bound guests.
pub(crate) struct ComputePool {
    normal_priority: Option<Runtime>,
    low_priority: Option<Runtime>,
}

impl ComputePool {
    /// Starts the pool for an application of `components` components. A lone component keeps its
    /// priority, which it would lose only to other processes.
    pub(crate) fn new(components: usize) -> io::Result<Self> {
        let runtime = |on_thread_start: fn()| {
            Builder::new_multi_thread()
                .worker_threads(available_parallelism().map_or(1, usize::from))
                .thread_name("kgents-compute")
                .on_thread_start(on_thread_start)
                // Demoted guests still need timers and I/O.
                .enable_all()
                .build()
        };
        let mut pool = Self {
            normal_priority: Some(runtime(|| ())?),
            low_priority: None,
        };
        if components > 1 {
            pool.low_priority = Some(runtime(lower_priority)?);
        }
        Ok(pool)
    }

    /// The runtime for a request that has used this much CPU time in the pool.
    fn runtime(&self, cpu_time: Duration) -> Option<&Runtime> {
        self.low_priority
            .as_ref()
            .filter(|_| cpu_time >= NORMAL_PRIORITY_CPU)
            .or(self.normal_priority.as_ref())
    }
}

impl Drop for ComputePool {
    fn drop(&mut self) {
        // Do not block: the drop may happen in async code, even on one of the pool's threads.
        let runtimes = [self.normal_priority.take(), self.low_priority.take()];
        for runtime in runtimes.into_iter().flatten() {
            runtime.shutdown_background();
        }
    }
}

fn lower_priority() {
    // Linux applies this to the calling thread. Other systems would apply it to the process.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(NICENESS) {
        tracing::debug!(%error, "cannot lower the priority of CPU-bound guests");
    }
}

/// Tracks whether a component was recently CPU-bound.
pub(crate) struct CpuUsage {
    pool: Arc<ComputePool>,
    started: Instant,
    /// When it was last CPU-bound, in milliseconds since `started`, plus 1. 0 means never.
    cpu_bound_at_ms: AtomicU64,
}

impl CpuUsage {
    pub(crate) fn new(pool: Arc<ComputePool>) -> Self {
        Self {
            pool,
            started: Instant::now(),
            cpu_bound_at_ms: AtomicU64::new(0),
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn mark_cpu_bound(&self) {
        let now = self.now_ms().saturating_add(1);
        self.cpu_bound_at_ms.store(now, Ordering::Relaxed);
    }

    fn is_demoted(&self) -> bool {
        let cpu_bound_at_ms = self.cpu_bound_at_ms.load(Ordering::Relaxed);
        // Skip the clock read for components that were never CPU-bound.
        cpu_bound_at_ms != 0 && {
            let since = self
                .now_ms()
                .saturating_add(1)
                .saturating_sub(cpu_bound_at_ms);
            u128::from(since) < DEMOTION_PERIOD.as_millis()
        }
    }
}

/// A future that moves to the pool once it is CPU-bound. Dropping it cancels it.
pub(crate) struct Demotable<T> {
    cpu_usage: Arc<CpuUsage>,
    placement: Placement<T>,
    /// The last poll was slow in wall time. The next one is measured in CPU time, to tell a busy
    /// guest from a busy machine.
    last_poll_was_slow: bool,
}

enum Placement<T> {
    Inline(Work<T>),
    Demoted(JoinHandle<ControlFlow<T, Work<T>>>),
    /// The future has completed.
    Finished,
}

impl<T: Send + 'static> Demotable<T> {
    pub(crate) fn new(work: Work<T>, cpu_usage: &Arc<CpuUsage>) -> Self {
        let mut demotable = Self {
            cpu_usage: Arc::clone(cpu_usage),
            placement: Placement::Inline(work),
            last_poll_was_slow: false,
        };
        if cpu_usage.is_demoted() {
            demotable.demote();
        }
        demotable
    }

    fn demote(&mut self) {
        if let Placement::Inline(work) = std::mem::replace(&mut self.placement, Placement::Finished)
        {
            self.spawn(work, Duration::ZERO);
        }
    }

    fn spawn(&mut self, work: Work<T>, cpu_time: Duration) {
        let metered = run_metered(work, cpu_time, Arc::clone(&self.cpu_usage));
        self.placement = match self.cpu_usage.pool.runtime(cpu_time) {
            Some(runtime) => Placement::Demoted(runtime.spawn(metered)),
            None => Placement::Finished,
        };
    }
}

impl<T: Send + 'static> Future for Demotable<T> {
    /// Fails if the work panicked or the pool shut down.
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if let Placement::Inline(work) = &mut this.placement {
            let started = Instant::now();
            let before = this.last_poll_was_slow.then(thread_cpu_time);
            if let Poll::Ready(done) = work.as_mut().poll(cx) {
                this.placement = Placement::Finished;
                return Poll::Ready(Ok(done));
            }
            if started.elapsed() < CPU_BOUND_POLL {
                this.last_poll_was_slow = false;
                return Poll::Pending;
            }
            let is_cpu_bound = before
                .is_some_and(|before| thread_cpu_time().saturating_sub(before) >= CPU_BOUND_POLL);
            this.last_poll_was_slow = true;
            if !is_cpu_bound {
                return Poll::Pending;
            }
            this.cpu_usage.mark_cpu_bound();
            this.demote();
        }
        while let Placement::Demoted(handle) = &mut this.placement {
            match ready!(Pin::new(handle).poll(cx))? {
                ControlFlow::Break(done) => return Poll::Ready(Ok(done)),
                ControlFlow::Continue(work) => this.spawn(work, NORMAL_PRIORITY_CPU),
            }
        }
        Poll::Pending
    }
}

impl<T> Drop for Demotable<T> {
    fn drop(&mut self) {
        if let Placement::Demoted(handle) = &self.placement {
            handle.abort();
        }
    }
}

/// Runs demoted work, and extends its component's demotion while it stays CPU-bound. Hands the work
/// back when its `cpu_time` reaches [`NORMAL_PRIORITY_CPU`].
async fn run_metered<T>(
    mut work: Work<T>,
    mut cpu_time: Duration,
    cpu_usage: Arc<CpuUsage>,
) -> ControlFlow<T, Work<T>> {
    let has_normal_priority = cpu_time < NORMAL_PRIORITY_CPU;
    let done = poll_fn(|cx| {
        let before = thread_cpu_time();
        let polled = work.as_mut().poll(cx);
        let used = thread_cpu_time().saturating_sub(before);
        if used >= CPU_BOUND_POLL {
            cpu_usage.mark_cpu_bound();
        }
        cpu_time += used;
        if polled.is_pending() && has_normal_priority && cpu_time >= NORMAL_PRIORITY_CPU {
            return Poll::Ready(None);
        }
        polled.map(Some)
    })
    .await;
    done.map_or(ControlFlow::Continue(work), ControlFlow::Break)
}

/// Returns the calling thread's CPU time.
fn thread_cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(
        u64::try_from(time.tv_sec).unwrap_or(0),
        u32::try_from(time.tv_nsec).unwrap_or(0),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;
    use tokio::sync::oneshot;

    fn name() -> String {
        thread::current().name().unwrap_or_default().to_owned()
    }

    /// Spins for `time` of CPU time.
    fn compute(time: Duration) {
        let started = thread_cpu_time();
        while thread_cpu_time().saturating_sub(started) < time {
            std::hint::spin_loop();
        }
    }

    fn cpu_usage() -> Arc<CpuUsage> {
        Arc::new(CpuUsage::new(Arc::new(ComputePool::new(2).unwrap())))
    }

    fn work(time: Duration) -> Pin<Box<dyn Future<Output = String> + Send>> {
        Box::pin(async move {
            for _ in 0..3 {
                compute(time);
                tokio::task::yield_now().await;
            }
            name()
        })
    }

    #[tokio::test]
    async fn only_cpu_bound_work_is_demoted() {
        let cpu_usage = cpu_usage();
        let short = Demotable::new(work(Duration::ZERO), &cpu_usage)
            .await
            .unwrap();
        assert_ne!(short, "kgents-compute");
        assert!(!cpu_usage.is_demoted());
        let long = Demotable::new(work(CPU_BOUND_POLL * 2), &cpu_usage)
            .await
            .unwrap();
        assert_eq!(long, "kgents-compute");
    }

    #[tokio::test]
    async fn a_cpu_bound_component_stays_demoted_for_a_while() {
        let cpu_usage = cpu_usage();
        cpu_usage.mark_cpu_bound();
        assert!(cpu_usage.is_demoted());
        let next = Demotable::new(work(Duration::ZERO), &cpu_usage)
            .await
            .unwrap();
        assert_eq!(next, "kgents-compute");
        // Short polls in the pool do not extend the demotion.
        let at = cpu_usage.cpu_bound_at_ms.load(Ordering::Relaxed);
        let next = Demotable::new(work(Duration::ZERO), &cpu_usage)
            .await
            .unwrap();
        assert_eq!(next, "kgents-compute");
        assert_eq!(cpu_usage.cpu_bound_at_ms.load(Ordering::Relaxed), at);
        let later = CpuUsage {
            started: cpu_usage.started.checked_sub(DEMOTION_PERIOD).unwrap(),
            pool: Arc::clone(&cpu_usage.pool),
            cpu_bound_at_ms: AtomicU64::new(1),
        };
        assert!(!later.is_demoted());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_a_long_computation_beside_other_components_loses_its_priority() {
        let niceness = || rustix::process::nice(0).unwrap();
        let usual = niceness();
        for (components, lowered) in [(1, usual), (2, (usual + NICENESS).min(19))] {
            let pool = Arc::new(ComputePool::new(components).unwrap());
            let cpu_usage = Arc::new(CpuUsage::new(pool));
            cpu_usage.mark_cpu_bound();
            for (time, expected) in [(NORMAL_PRIORITY_CPU / 3, lowered), (CPU_BOUND_POLL, usual)] {
                let request = Box::pin(async move {
                    work(time).await;
                    niceness()
                });
                assert_eq!(Demotable::new(request, &cpu_usage).await.unwrap(), expected);
            }
        }
    }

    #[tokio::test]
    async fn demoted_work_is_cancelled_on_drop() {
        let (held, gone) = oneshot::channel::<()>();
        let (name_sender, thread_name) = oneshot::channel();
        let work = Box::pin(async move {
            let _held = held;
            for _ in 0..3 {
                compute(CPU_BOUND_POLL * 2);
                tokio::task::yield_now().await;
            }
            let _ = name_sender.send(name());
            std::future::pending::<()>().await;
        });
        let demotable = Demotable::new(work, &cpu_usage());
        tokio::select! {
            _ = demotable => panic!("the work should never finish"),
            thread_name = thread_name => assert_eq!(thread_name.unwrap(), "kgents-compute"),
        }
        // Cancelling the future drops the sender that it holds.
        assert!(gone.await.is_err());
    }
}
