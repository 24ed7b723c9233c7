//! Tracks a peer's liveness, faults and message rate. Times use the local monotonic clock.

/// Messages that a peer may send in a second. A round takes fewer than ten.
const MESSAGES_PER_SECOND_MAX: u32 = 50;

/// Why something from a peer was refused.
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
    /// It answers.
    Live,
    /// It has not answered for [`Timing::stale_ms`].
    Stale,
    /// It has not answered for twice [`Timing::stale_ms`].
    Unavailable,
    /// It has not answered for [`Timing::expire_ms`].
    Expired,
}

/// How long a peer may be silent.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Until it is stale.
    pub stale_ms: u64,
    /// Until it is expired.
    pub expire_ms: u64,
}

/// The connection state of a peer.
#[derive(Clone, Debug, Default)]
pub struct Contact {
    /// When its last message came.
    pub heard_ms: Option<u64>,
    /// When the peer and this cluster last had the same heads.
    pub agreed_ms: Option<u64>,
    /// How far its wall clock is ahead.
    pub skew_ms: i64,
    /// Its last fault, and how many it has had.
    pub fault: Option<(Fault, u64)>,
    /// Since when outgoing exchanges have failed. Silence alone proves nothing, because in a
    /// large federation two clusters seldom exchange directly.
    pub(super) failing_since_ms: Option<u64>,
    pub(super) tried_ms: u64,
    /// Whether it was restored from disk, and has not answered since.
    pub(super) is_unconfirmed: bool,
    window: (u64, u32),
}

impl Contact {
    /// Whether calls can reach it.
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

    /// Notes a fault.
    pub fn blame(&mut self, fault: Fault) {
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
            self.blame(Fault::Flooding);
        }
        is_admitted
    }
}
