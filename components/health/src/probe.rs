//! Health types: probe outcomes, limits and the verdict.

/// How one probe ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// A valid response, with its latency in milliseconds.
    Answered(u32),
    /// A response with a non-success HTTP status.
    Status(u16),
    /// The connection was refused or broke.
    Unreachable,
    /// No response within this timeout, in milliseconds.
    TimedOut(u32),
    /// The response was not a valid agent response.
    Malformed,
}

/// One probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Probe {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// How it ended.
    pub outcome: Outcome,
}

/// Health thresholds. A limit of 0 is treated as 1; otherwise every probe would be slow, failed
/// or stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Latency in milliseconds above which an agent is degraded.
    pub slow_ms: u32,
    /// Number of consecutive failures at which an agent is failed.
    pub failures: u32,
    /// A last probe older than this, in milliseconds, is stale.
    pub stale_ms: u64,
}

/// An agent's health status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// There are no probes, or all are stale.
    Unknown,
    /// The last probe got a valid, timely response.
    Healthy,
    /// Slow, or failing but still below the failure limit.
    Degraded,
    /// Consecutive failures reached the limit.
    Failed,
}

/// A health status with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// The state.
    pub status: Status,
    /// A human-readable sentence with the numbers that determined the status.
    pub reason: String,
}
