//! The clock for a request's timeout. It stops while the guest waits for a thread.
//!
//! Busy guests take turns, so in a burst each takes as long as the whole burst. By the wall clock,
//! they would all time out together, and the work already done for them would be lost.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Measures the time that one request's guest has run, or waited for I/O.
pub(crate) struct RequestClock {
    started: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The sum of the finished waits for a thread.
    queued: Duration,
    /// When the guest became ready to run, if it has not run since.
    ready_since: Option<Instant>,
    /// The task that runs the guest; `None` once the guest has finished.
    task: Option<Waker>,
}

impl State {
    fn current_wait(&self) -> Duration {
        self.ready_since
            .map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl RequestClock {
    pub(crate) fn start() -> Arc<Self> {
        Arc::new(Self {
            started: Instant::now(),
            state: Mutex::default(),
        })
    }

    /// The time since the start, without the waits for a thread.
    pub(crate) fn elapsed(&self) -> Duration {
        let state = self.state.lock();
        let queued = state.queued + state.current_wait();
        self.started.elapsed().saturating_sub(queued)
    }

    /// Waits until [`Self::elapsed`] reaches `time`.
    pub(crate) async fn reach(&self, time: Duration) {
        loop {
            let left = time.saturating_sub(self.elapsed());
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left).await;
        }
    }

    /// Runs `guest`, and stops the clock from each of its wake-ups until its next poll.
    pub(crate) fn measure<F: Future>(
        self: Arc<Self>,
        mut guest: Pin<Box<F>>,
    ) -> impl Future<Output = F::Output> {
        self.state.lock().ready_since = Some(self.started);
        let waker = Waker::from(Arc::clone(&self));
        poll_fn(move |cx| {
            self.begin_poll(cx.waker());
            let polled = guest.as_mut().poll(&mut Context::from_waker(&waker));
            self.end_poll(polled.is_ready());
            polled
        })
    }

    fn begin_poll(&self, task: &Waker) {
        let mut state = self.state.lock();
        let waited = state.current_wait();
        state.queued += waited;
        state.ready_since = None;
        state.task = Some(task.clone());
    }

    fn end_poll(&self, has_finished: bool) {
        let mut state = self.state.lock();
        if has_finished {
            state.ready_since = None;
            state.task = None;
        } else if state.ready_since.is_some() {
            // It was woken while it ran. Otherwise a guest could hide its work by waking itself first.
            state.ready_since = Some(Instant::now());
        }
    }
}

impl Wake for RequestClock {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let Some(task) = state.task.clone() else {
            return;
        };
        state.ready_since.get_or_insert_with(Instant::now);
        drop(state);
        task.wake();
    }
}
