//! Polls for a condition, with a timeout.

use std::thread;
use std::time::{Duration, Instant};

/// Generous, because the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(120);
/// The polling interval.
const PAUSE: Duration = Duration::from_millis(10);

/// Polls until the closure returns a value. Panics after two minutes, naming `what`.
#[track_caller]
pub fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        assert!(began.elapsed() < PATIENCE, "waited in vain for {what}");
        thread::sleep(PAUSE);
    }
}
