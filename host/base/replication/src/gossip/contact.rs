//! Tracks a peer's liveness, faults and message rate. Times use the local monotonic clock.

/// Messages that a peer may send in a second. A round takes fewer than ten.
const MESSAGES_PER_SECOND_MAX: u32 = 50;

/// The reason for refusing a peer's message or entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// A signature or key is wrong.
    #[error("sent an entry with an invalid signature")]
    Forged,
    /// An entry is older than one that the peer has already received.
    #[error("replayed an old entry")]
    Replayed,
    /// A message cannot be decoded.
    #[error("sent a malformed message")]
    Malformed,
    /// A message or entry exceeds a limit.
    #[error("sent an entry or message above the size limit")]
    TooLarge,
    /// Too many messages.
    #[error("sent more than {MESSAGES_PER_SECOND_MAX} messages in a second")]
    Flooding,
    /// There is no room for another cluster, or for more items.
    #[error("sent more clusters or cards than a federation may have")]
    Full,
    /// Another member has that name or trust domain.
    #[error("sent a cluster with the name or trust domain of another member")]
    NameTaken,
}

/// Whether calls can reach a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reachability {
    /// The peer responds.
    Live,
    /// Exchanges have failed for [`Timing::stale_ms`], or none has succeeded since a restart.
    Stale,
    /// Exchanges have failed for twice [`Timing::stale_ms`].
    Unavailable,
    /// Exchanges have failed for [`Timing::expire_ms`].
    Expired,
}

/// The timeouts for an unresponsive peer.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Milliseconds until the peer is stale.
    pub stale_ms: u64,
    /// Milliseconds until the peer is expired.
    pub expire_ms: u64,
}

/// The connection state of a peer.
#[derive(Clone, Debug, Default)]
pub struct Contact {
    /// When the peer's last message arrived.
    pub last_message_ms: Option<u64>,
    /// When the peer and this cluster last had the same heads.
    pub agreed_ms: Option<u64>,
    /// How far its wall clock is ahead.
    pub skew_ms: i64,
    /// Its last fault, and how many it has had.
    pub fault: Option<(Fault, u64)>,
    /// Whether it signs with a key that it has rotated away, so that its heads are ignored.
    pub has_void_key: bool,
    /// The start of the current run of failed outgoing exchanges. Idle time does not count, because
    /// two clusters of a large federation seldom gossip directly.
    pub(super) failing_since_ms: Option<u64>,
    pub(super) tried_ms: u64,
    /// Whether it was restored from disk, and has not answered since.
    pub(super) is_unconfirmed: bool,
    window: (u64, u32),
}

impl Contact {
    /// Returns the peer's reachability at `now_ms`.
    pub fn reachability(&self, timing: Timing, now_ms: u64) -> Reachability {
        match self
            .failing_since_ms
            .map_or(0, |since| now_ms.saturating_sub(since))
        {
            silence if silence >= timing.expire_ms => Reachability::Expired,
            silence if silence >= timing.stale_ms.saturating_mul(2) => Reachability::Unavailable,
            silence if silence >= timing.stale_ms || self.is_unconfirmed => Reachability::Stale,
            _ => Reachability::Live,
        }
    }

    /// Records the result of an outgoing exchange that began at `began_ms`.
    pub fn ended(&mut self, began_ms: u64, was_answered: bool) {
        self.failing_since_ms = (!was_answered).then(|| self.failing_since_ms.unwrap_or(began_ms));
        self.is_unconfirmed &= !was_answered;
    }

    /// Records a fault of the peer.
    pub fn record_fault(&mut self, fault: Fault) {
        self.fault = Some((fault, self.fault.map_or(0, |(_, count)| count) + 1));
    }

    /// Counts a message. Returns false if it exceeds the rate limit.
    pub fn admit(&mut self, now_ms: u64) -> bool {
        let (second, count) = self.window;
        self.window = (
            now_ms / 1000,
            if second == now_ms / 1000 {
                count.saturating_add(1)
            } else {
                1
            },
        );
        let is_admitted = self.window.1 <= MESSAGES_PER_SECOND_MAX;
        if !is_admitted {
            self.record_fault(Fault::Flooding);
        }
        is_admitted
    }
}
