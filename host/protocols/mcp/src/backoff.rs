//! The backoff before resubscribing to a server that ended its stream, for example on a
//! restart.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The initial delay.
const WAIT: Duration = Duration::from_secs(1);
/// The maximum delay; each attempt writes an audit event. A stream that lasts longer resets it.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The exponential backoff of one subscriber.
pub(crate) struct Backoff {
    /// When the last subscription started.
    since: Instant,
    wait: Duration,
}

impl Backoff {
    pub fn new() -> Self {
        Self {
            since: Instant::now(),
            wait: WAIT,
        }
    }

    /// Sleeps until the next attempt is due.
    pub async fn wait(&mut self) {
        if self.since.elapsed() > WAIT_MAX {
            self.wait = WAIT;
        }
        sleep(self.wait).await;
        self.wait = WAIT_MAX.min(self.wait * 2);
        self.since = Instant::now();
    }
}
