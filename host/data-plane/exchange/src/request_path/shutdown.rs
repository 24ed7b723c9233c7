//! Aborts requests in flight when the mesh shuts down.

use super::Exchange;
use tokio::sync::watch;

/// The shutdown flag.
pub(super) struct Stop(watch::Sender<bool>);

impl Default for Stop {
    fn default() -> Self {
        Self(watch::Sender::new(false))
    }
}

impl Exchange {
    /// Fails current and future requests with `Unavailable`, and audits that. Requests that modify
    /// the mesh still complete.
    pub fn cut_off(&self) {
        self.0.stop.0.send_replace(true);
    }

    /// Resolves once [`Self::cut_off`] is called.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stop = self.0.stop.0.subscribe();
        async move {
            // A dropped sender also means shutdown.
            let _ = stop.wait_for(|stop| *stop).await;
        }
    }
}
