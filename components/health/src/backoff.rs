//! Decides how long a 429 makes an agent scarce for its caller.

/// For a 429 without `Retry-After`.
const SCARCE_SECONDS: u32 = 30;
/// A longer `Retry-After` is cut, so that the agent is used within two minutes of its recovery.
const SCARCE_SECONDS_MAX: u32 = 90;

/// Returns the lifetime of the SCARCITY pheromone for a 429 with this `Retry-After`.
#[must_use]
pub fn scarce_seconds(retry_after_seconds: Option<u32>) -> u32 {
    retry_after_seconds.map_or(SCARCE_SECONDS, |seconds| {
        seconds.clamp(1, SCARCE_SECONDS_MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_is_scarce_for_its_retry_after_within_limits() {
        let asked = [None, Some(0), Some(17), Some(u32::MAX)];
        assert_eq!(asked.map(scarce_seconds), [30, 1, 17, 90]);
    }
}
