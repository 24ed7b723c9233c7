//! Measures a routing decision's latency, and the encoder's share of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kgents_encoder::{Embedding, Whitening};
use kgents_registry::{Encode, EncodeError, Remote};

/// The latency of a decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// The total.
    pub whole: Duration,
    /// The time spent in the sentence encoder.
    pub encode: Duration,
}

impl Times {
    /// The time spent outside the sentence encoder.
    pub fn outside_encoder(&self) -> Duration {
        self.whole.saturating_sub(self.encode)
    }
}

/// Wraps an encoder and sums the time of its calls.
pub struct Timed {
    encoder: Arc<dyn Encode>,
    nanoseconds: AtomicU64,
}

impl Timed {
    /// Wraps `encoder`, starting at zero.
    pub fn new(encoder: Arc<dyn Encode>) -> Self {
        Self {
            encoder,
            nanoseconds: AtomicU64::new(0),
        }
    }

    /// Returns the total time of all calls so far.
    pub fn spent(&self) -> Duration {
        Duration::from_nanos(self.nanoseconds.load(Ordering::Relaxed))
    }

    fn timed<T>(&self, call: impl FnOnce(&dyn Encode) -> T) -> T {
        let began = Instant::now();
        let result = call(&*self.encoder);
        let took = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.nanoseconds.fetch_add(took, Ordering::Relaxed);
        result
    }
}

impl Encode for Timed {
    fn name(&self) -> Option<&str> {
        self.encoder.name()
    }

    fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
        self.timed(|encoder| encoder.encode(texts))
    }

    fn encode_question(&self, text: &str) -> Result<Vec<Embedding>, EncodeError> {
        self.timed(|encoder| encoder.encode_question(text))
    }

    fn whitening(&self) -> Option<Arc<Whitening>> {
        self.encoder.whitening()
    }

    fn remote(&self) -> Option<Remote> {
        self.encoder.remote()
    }

    fn encode_within(
        &self,
        texts: &[&str],
        limit: Duration,
    ) -> Result<Vec<Embedding>, EncodeError> {
        self.timed(|encoder| encoder.encode_within(texts, limit))
    }
}
