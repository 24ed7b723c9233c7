//! Backoff after failures.

use std::time::Duration;

const DELAY_INITIAL: Duration = Duration::from_millis(500);
/// A repaired cluster is noticed within this time.
const DELAY_MAX: Duration = Duration::from_secs(15);

/// Exponential backoff.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Counts a failure, and returns the time to wait.
    pub fn next(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        let factor = 2_u32.saturating_pow(self.failures - 1);
        DELAY_INITIAL.saturating_mul(factor).min(DELAY_MAX)
    }

    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next()).await;
    }

    pub fn has_failed(self) -> bool {
        self.failures > 0
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_a_limit() {
        let mut backoff = Backoff::default();
        let waits: Vec<Duration> = (0..100).map(|_| backoff.next()).collect();
        assert_eq!(waits[..2], [DELAY_INITIAL, DELAY_INITIAL * 2]);
        assert_eq!(waits[99], DELAY_MAX);
    }
}
