//! Moves CPU-bound guests to a pool of low-priority threads.
//!
//! A busy guest yields at each 10 ms tick, which is too slow for a neighbour that needs 50
//! microseconds. A guest that runs for a while without waiting therefore continues on a
//! low-priority thread, which the operating system preempts for all other work.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinError, JoinHandle};

/// Computing without a wait for this long, twice in a row, makes a guest one that
/// computes for long: half of the tick that makes it give way.
const LONG: Duration = Duration::from_millis(5);

/// How long a component is remembered for it, after the last time it did: its
/// requests begin in the lane. So a flood of requests that compute costs its
/// neighbours nothing either.
const REMEMBERED: Duration = Duration::from_secs(10);

/// How much its threads stand back, from 0 (not) to 19. Not all the way: they share
/// locks with the others (memory, the pool), and who is put aside for long while
/// it holds one holds everybody up.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// The threads.
pub(crate) struct LowPriorityPool {
    runtime: Option<Runtime>,
}

impl LowPriorityPool {
    /// # Errors
    /// When there are no more threads to be had.
    pub(crate) fn new() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(available_parallelism().map_or(1, usize::from))
            .thread_name("kgents-compute")
            .on_thread_start(lower_priority)
            // Guests go on waiting for time and sockets there.
            .enable_all()
            .build()?;
        Ok(Self {
            runtime: Some(runtime),
        })
    }

    fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<JoinHandle<T>> {
        Some(self.runtime.as_ref()?.spawn(work))
    }
}

impl Drop for LowPriorityPool {
    fn drop(&mut self) {
        // It may be dropped where nothing may block, and even by one of its own
        // threads.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn lower_priority() {
    // Of this thread alone, on Linux; elsewhere it would be the whole process.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(NICENESS) {
        tracing::debug!(%error, "cannot lower the priority of CPU-bound guests");
    }
}

/// How one component computes.
pub(crate) struct CpuUsage {
    pool: Arc<LowPriorityPool>,
    began: Instant,
    /// When it last computed for long, in milliseconds since `began`, and one more;
    /// 0: never.
    long_ms: AtomicU64,
}

impl CpuUsage {
    pub(crate) fn new(pool: Arc<LowPriorityPool>) -> Self {
        Self {
            pool,
            began: Instant::now(),
            long_ms: AtomicU64::new(0),
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn remember(&self) {
        let now = self.now_ms().saturating_add(1);
        self.long_ms.store(now, Ordering::Relaxed);
    }

    fn remembered(&self) -> bool {
        let long = self.long_ms.load(Ordering::Relaxed);
        // No clock is read for those who never computed for long.
        long != 0 && {
            let since = self.now_ms().saturating_add(1).saturating_sub(long);
            u128::from(since) < REMEMBERED.as_millis()
        }
    }
}

/// Work that goes to the lane once it computes for long. Dropping it stops it.
pub(crate) struct Demotable<T> {
    cpu_usage: Arc<CpuUsage>,
    place: Placement<T>,
    /// It was long at work without a wait; whether it computed or the machine had
    /// other things to do is measured the next time.
    suspect: bool,
}

enum Placement<T> {
    Inline(Pin<Box<dyn Future<Output = T> + Send>>),
    Demoted(JoinHandle<T>),
    /// It was finished.
    Finished,
}

impl<T: Send + 'static> Demotable<T> {
    pub(crate) fn new(
        work: Pin<Box<dyn Future<Output = T> + Send>>,
        cpu_usage: &Arc<CpuUsage>,
    ) -> Self {
        let mut paced = Self {
            cpu_usage: Arc::clone(cpu_usage),
            place: Placement::Inline(work),
            suspect: false,
        };
        if cpu_usage.remembered() {
            paced.demote();
        }
        paced
    }

    fn demote(&mut self) {
        if let Placement::Inline(work) = std::mem::replace(&mut self.place, Placement::Finished) {
            let cpu_usage = Arc::clone(&self.cpu_usage);
            let work = Metered { cpu_usage, work };
            if let Some(handle) = self.cpu_usage.pool.spawn(work) {
                self.place = Placement::Demoted(handle);
            }
        }
    }
}

impl<T: Send + 'static> Future for Demotable<T> {
    /// An error when the work panicked or the lane was closed.
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if let Placement::Inline(work) = &mut this.place {
            let began = Instant::now();
            let before = this.suspect.then(computed);
            if let Poll::Ready(done) = work.as_mut().poll(cx) {
                this.place = Placement::Finished;
                return Poll::Ready(Ok(done));
            }
            if began.elapsed() < LONG {
                this.suspect = false;
                return Poll::Pending;
            }
            let long = before.is_some_and(|before| computed().saturating_sub(before) >= LONG);
            this.suspect = true;
            if !long {
                return Poll::Pending;
            }
            this.cpu_usage.remember();
            this.demote();
        }
        match &mut this.place {
            Placement::Demoted(handle) => Pin::new(handle).poll(cx),
            Placement::Inline(_) | Placement::Finished => Poll::Pending,
        }
    }
}

impl<T> Drop for Demotable<T> {
    fn drop(&mut self) {
        if let Placement::Demoted(handle) = &self.place {
            handle.abort();
        }
    }
}

/// Work in the lane: while it goes on computing for long, its component is
/// remembered for it.
struct Metered<T> {
    cpu_usage: Arc<CpuUsage>,
    work: Pin<Box<dyn Future<Output = T> + Send>>,
}

impl<T> Future for Metered<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let before = computed();
        let polled = self.work.as_mut().poll(cx);
        if computed().saturating_sub(before) >= LONG {
            self.cpu_usage.remember();
        }
        polled
    }
}

/// Processor time of this thread.
fn computed() -> Duration {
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

    /// Computes for so long without a wait.
    fn compute(time: Duration) {
        let began = computed();
        while computed().saturating_sub(began) < time {
            std::hint::spin_loop();
        }
    }

    fn cpu_usage() -> Arc<CpuUsage> {
        Arc::new(CpuUsage::new(Arc::new(LowPriorityPool::new().unwrap())))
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
    async fn only_who_computes_for_long_goes_elsewhere() {
        let cpu_usage = cpu_usage();
        let short = Demotable::new(work(Duration::ZERO), &cpu_usage)
            .await
            .unwrap();
        assert_ne!(short, "kgents-compute");
        assert!(!cpu_usage.remembered());
        let long = Demotable::new(work(LONG * 2), &cpu_usage).await.unwrap();
        assert_eq!(long, "kgents-compute");
    }

    #[tokio::test]
    async fn a_component_that_computed_for_long_is_remembered_for_a_while() {
        let cpu_usage = cpu_usage();
        cpu_usage.remember();
        assert!(cpu_usage.remembered());
        let next = Demotable::new(work(Duration::ZERO), &cpu_usage)
            .await
            .unwrap();
        assert_eq!(next, "kgents-compute");
        // What is short there does not keep the memory alive.
        let at = cpu_usage.long_ms.load(Ordering::Relaxed);
        let next = Demotable::new(work(Duration::ZERO), &cpu_usage)
            .await
            .unwrap();
        assert_eq!(next, "kgents-compute");
        assert_eq!(cpu_usage.long_ms.load(Ordering::Relaxed), at);
        let later = CpuUsage {
            began: cpu_usage.began.checked_sub(REMEMBERED).unwrap(),
            pool: Arc::clone(&cpu_usage.pool),
            long_ms: AtomicU64::new(1),
        };
        assert!(!later.remembered());
    }

    #[tokio::test]
    async fn who_went_elsewhere_is_stopped_when_nobody_waits() {
        let (held, gone) = oneshot::channel::<()>();
        let (told, there) = oneshot::channel();
        let work = Box::pin(async move {
            let _held = held;
            for _ in 0..3 {
                compute(LONG * 2);
                tokio::task::yield_now().await;
            }
            let _ = told.send(name());
            std::future::pending::<()>().await;
        });
        let paced = Demotable::new(work, &cpu_usage());
        tokio::select! {
            _ = paced => panic!("it never ends"),
            there = there => assert_eq!(there.unwrap(), "kgents-compute"),
        }
        // Its end is seen by what it held.
        assert!(gone.await.is_err());
    }
}
