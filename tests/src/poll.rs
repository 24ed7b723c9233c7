//! Polls for a condition, with a timeout.

use std::thread;
use std::time::{Duration, Instant};

/// Generous, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The polling interval.
const INTERVAL: Duration = Duration::from_millis(10);
/// Compiling a component takes half a minute of CPU time, and a training at low priority gets a
/// few percent of a busy core.
const COMPUTATION_TIMEOUT: Duration = Duration::from_secs(600);
/// Long, so that polling leaves the CPU to the computation.
const COMPUTATION_INTERVAL: Duration = Duration::from_millis(100);
/// Short, because benchmarks time the wait.
const START_INTERVAL: Duration = Duration::from_millis(2);

/// Polls until the closure returns a value. Panics after two minutes, naming `what`.
#[track_caller]
pub fn until<T>(what: &str, poll: impl FnMut() -> Option<T>) -> T {
    poll_within(TIMEOUT, INTERVAL, what, poll)
}

/// Like [`until`], for a compilation or a training, whose duration depends on the machine's load.
/// Panics after ten minutes.
#[track_caller]
pub fn until_computed<T>(what: &str, poll: impl FnMut() -> Option<T>) -> T {
    poll_within(COMPUTATION_TIMEOUT, COMPUTATION_INTERVAL, what, poll)
}

/// Like [`until_computed`], for the start of a process. The closure must be cheap.
#[track_caller]
pub(crate) fn until_started<T>(what: &str, poll: impl FnMut() -> Option<T>) -> T {
    poll_within(COMPUTATION_TIMEOUT, START_INTERVAL, what, poll)
}

#[track_caller]
fn poll_within<T>(
    timeout: Duration,
    interval: Duration,
    what: &str,
    mut poll: impl FnMut() -> Option<T>,
) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(start.elapsed() < timeout, "timed out waiting for {what}");
        thread::sleep(interval);
    }
}
