//! Skips the polls of a future that it did not ask for. hyper polls a request's future whenever its
//! connection is woken, as it is once the body has been read, and each such poll would pass through
//! the whole request path for nothing.

use futures_util::task::{ArcWake, AtomicWaker, waker_ref};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

/// Polls its future first, and then only after a wake-up.
pub(crate) struct WhenWoken<F> {
    future: F,
    state: Arc<State>,
}

struct State {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl<F> WhenWoken<F> {
    pub fn new(future: F) -> Self {
        let state = Arc::new(State {
            is_woken: AtomicBool::new(true),
            task: AtomicWaker::new(),
        });
        Self { future, state }
    }
}

impl ArcWake for State {
    fn wake_by_ref(state: &Arc<Self>) {
        state.is_woken.store(true, Ordering::Release);
        state.task.wake();
    }
}

impl<F: Future + Unpin> Future for WhenWoken<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, state } = self.get_mut();
        // Registered before the flag is read, so that no wake-up is missed.
        state.task.register(context.waker());
        if !state.is_woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        Pin::new(future).poll(&mut Context::from_waker(&waker_ref(state)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::future::poll_fn;
    use std::sync::atomic::AtomicUsize;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn a_future_is_polled_only_after_its_own_wake_up() {
        let (sender, mut receiver) = oneshot::channel();
        let polls = AtomicUsize::new(0);
        let mut future = WhenWoken::new(poll_fn(|context| {
            polls.fetch_add(1, Ordering::Relaxed);
            receiver.poll_unpin(context)
        }));
        for _ in 0..3 {
            assert_eq!((&mut future).now_or_never(), None);
        }
        tokio::spawn(async { sender.send(7) });
        assert_eq!(future.await, Ok(7));
        assert_eq!(polls.into_inner(), 2);
    }
}
