//! The backoff before resubscribing to a server that ended its stream, for example on a
//! restart.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The first wait,
const WAIT: Duration = Duration::from_secs(1);
/// and the longest, since each time leaves its line in the trail. A stream that lasted longer has
/// the next wait begin anew.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The waits of one listener.
pub(crate) struct Backoff {
    /// When it listened last.
    since: Instant,
    wait: Duration,
}

impl Backoff {
    /// Of a listener that begins now.
    pub fn new() -> Self {
        Self {
            since: Instant::now(),
            wait: WAIT,
        }
    }

    /// Waits until it may listen again.
    pub async fn wait(&mut self) {
        if self.since.elapsed() > WAIT_MAX {
            self.wait = WAIT;
        }
        sleep(self.wait).await;
        self.wait = WAIT_MAX.min(self.wait * 2);
        self.since = Instant::now();
    }
}
