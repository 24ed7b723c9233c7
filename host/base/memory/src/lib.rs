//! Returns the memory that an idle process has freed to the operating system.
//!
//! mimalloc purges freed memory only during later allocations, and each thread only its own pages.
//! So a process that becomes idle would keep all that its last burst of work needed.
//!
//! Design:
//! - Purging on every free would make each large request fault its buffers in again. So a
//!   [`runtime`] purges only after a second in which the process was nearly idle.
//! - No thread can purge the pages of another. The runtime's workers purge theirs before they
//!   sleep, and each blocking thread gets a job for that when the process becomes idle.

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::spawn_blocking;

/// The period over which CPU use is measured.
const PERIOD: Duration = Duration::from_secs(1);

/// A process is idle below this share of a core. A mesh that only probes its agents uses less.
const IDLE_CPU_SHARE: f64 = 0.1;

/// An idle mesh has about 25 blocking jobs a second, which take the threads in turn. With Tokio's
/// default of 10 s, all threads of a burst would stay, each with its stack and its partly used pages.
const BLOCKING_THREAD_KEEP_ALIVE: Duration = Duration::from_millis(500);

/// More than an idle process keeps alive. Any others exit, which frees their pages.
const BLOCKING_THREADS_WOKEN_MAX: usize = 32;

thread_local! {
    /// The number of idle periods at this thread's last purge.
    static PURGED_AT: Cell<u64> = const { Cell::new(0) };
}

/// Purges the free pages of this thread, and those that no thread owns.
pub fn purge() {
    mimalloc::collect(true);
}

/// Builds a server's runtime, with I/O and timers, which purges while the process is idle.
///
/// # Errors
/// When the runtime's threads or its I/O driver cannot be created.
pub fn runtime(builder: &mut Builder) -> io::Result<Runtime> {
    build(builder, cpu_time, purge)
}

fn build(
    builder: &mut Builder,
    cpu_time: impl Fn() -> Duration + Send + 'static,
    purge: impl Fn() + Send + Sync + 'static,
) -> io::Result<Runtime> {
    let purger = Arc::new(Purger {
        idle_periods: AtomicU64::new(0),
        purge,
    });
    let of_workers = Arc::clone(&purger);
    let runtime = builder
        .enable_all()
        .thread_keep_alive(BLOCKING_THREAD_KEEP_ALIVE)
        .on_thread_park(move || _ = of_workers.purge_if_due())
        .build()?;
    runtime.spawn(purger.count_idle_periods(cpu_time));
    Ok(runtime)
}

struct Purger<Purge> {
    idle_periods: AtomicU64,
    purge: Purge,
}

impl<Purge: Fn() + Send + Sync + 'static> Purger<Purge> {
    /// Purges if this thread has not done so since the last idle period. Returns whether it did.
    fn purge_if_due(&self) -> bool {
        let now = self.idle_periods.load(Relaxed);
        let is_due = PURGED_AT.replace(now) != now;
        if is_due {
            (self.purge)();
        }
        is_due
    }

    async fn count_idle_periods(self: Arc<Self>, cpu_time: impl Fn() -> Duration) {
        let mut was_idle = false;
        loop {
            let began = Instant::now();
            let cpu_before = cpu_time();
            tokio::time::sleep(PERIOD).await;
            let cpu = cpu_time().saturating_sub(cpu_before);
            let is_idle = cpu < began.elapsed().mul_f64(IDLE_CPU_SHARE);
            if is_idle {
                self.idle_periods.fetch_add(1, Relaxed);
            }
            if is_idle && !was_idle {
                tracing::trace!(?cpu, "the process is idle; purging freed memory");
                Arc::clone(&self).wake_threads().await;
            }
            was_idle = is_idle;
        }
    }

    /// Wakes sleeping threads, so that they purge. Tokio may leave some asleep until they get work.
    async fn wake_threads(self: Arc<Self>) {
        for _ in 0..Handle::current().metrics().num_workers() {
            tokio::spawn(async {});
        }
        // Each job goes to the thread that has waited longest, until one gets its second.
        for _ in 0..BLOCKING_THREADS_WOKEN_MAX {
            let purger = Arc::clone(&self);
            let purged = spawn_blocking(move || purger.purge_if_due()).await;
            if !matches!(purged, Ok(true)) {
                return;
            }
        }
    }
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Turns a hang into a failure.
    const WATCHDOG: Duration = Duration::from_secs(60);

    #[test]
    fn a_process_purges_when_it_becomes_idle_and_not_while_it_is_busy() {
        // The clock is read twice in a period. It advances by an hour in each of the first two.
        let readings = Arc::new(AtomicU64::new(0));
        let cpu_time = {
            let readings = Arc::clone(&readings);
            move || Duration::from_secs(3600 * readings.fetch_add(1, Relaxed).min(4))
        };
        let (purged, purges) = mpsc::channel();
        let purge = move || purged.send(readings.load(Relaxed)).unwrap_or_default();
        let _runtime = build(&mut Builder::new_multi_thread(), cpu_time, purge).unwrap();
        let readings_at_first_purge = purges.recv_timeout(WATCHDOG).unwrap();
        assert!(readings_at_first_purge >= 6, "{readings_at_first_purge}");
    }
}
