//! Decides when to connect to the nucleus again. A Service sends connections to a dead pod for a
//! moment, and a NetworkPolicy admits a new gateway pod only after a delay.

use std::time::Duration;

/// Longer than the connect timeout, so that a connection to a lost node is tried twice.
const RETRY_TIME: Duration = Duration::from_secs(6);
const DELAY_MIN: Duration = Duration::from_millis(50);
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The delay before the next attempt, for a request that has found no connection in `elapsed`.
/// `None` once the request must fail.
pub fn delay(elapsed: Duration) -> Option<Duration> {
    (elapsed < RETRY_TIME).then(|| (elapsed / 2).clamp(DELAY_MIN, DELAY_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_grows_to_a_second_and_the_attempts_end() {
        for (elapsed_ms, expected_ms) in [
            (0, Some(50)),
            (400, Some(200)),
            (5000, Some(1000)),
            (6000, None),
        ] {
            let expected = expected_ms.map(Duration::from_millis);
            assert_eq!(delay(Duration::from_millis(elapsed_ms)), expected);
        }
    }
}
