//! One HTTP/1.1 connection, without a task of its own. The task that awaits the response drives
//! it, so a response causes a single wakeup. An idle connection is not polled.

use super::connect::Socket;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http1::{Connection, SendRequest, handshake};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

/// A request with a buffered body.
pub(super) type FullRequest = Request<Full<Bytes>>;

/// A request failed before its response arrived.
pub(super) struct SendError {
    /// The request, if nothing of it was sent.
    pub unsent: Option<Box<FullRequest>>,
    /// The connection error.
    pub error: hyper::Error,
}

/// A connection, with the hyper future that drives it.
pub(super) struct Http1Connection {
    sender: SendRequest<Full<Bytes>>,
    /// `None` once it has ended.
    connection: Option<Connection<Socket, Full<Bytes>>>,
    relay: Arc<WakerRelay>,
    /// Wakes the relay.
    waker: Waker,
    /// Set if the connection ends at a proxy.
    pub proxy: Option<Box<hyper_util::client::proxy::matcher::Intercept>>,
}

impl Http1Connection {
    /// Starts HTTP/1.1 on a new socket.
    pub async fn open(socket: Socket) -> hyper::Result<Self> {
        let (sender, connection) = handshake(socket).await?;
        let relay = Arc::new(WakerRelay::default());
        Ok(Self {
            sender,
            connection: Some(connection),
            proxy: None,
            waker: Waker::from(Arc::clone(&relay)),
            relay,
        })
    }

    /// Sends a request and waits for the response head. If the future is dropped, the connection
    /// cannot be reused.
    pub async fn round_trip(
        &mut self,
        request: FullRequest,
    ) -> Result<Response<Incoming>, SendError> {
        let mut response = pin!(self.sender.try_send_request(request));
        let connection = &mut self.connection;
        let relay = &self.relay;
        let waker = &self.waker;
        poll_fn(|cx| relay.step(waker, cx, connection, |cx| response.as_mut().poll(cx)))
            .await
            .map_err(|mut error| SendError {
                unsent: error.take_message().map(Box::new),
                error: error.into_error(),
            })
    }

    /// The next frame of an answer's body; `None` at its end.
    pub async fn frame(
        &mut self,
        body: &mut Incoming,
    ) -> Option<Result<Frame<Bytes>, hyper::Error>> {
        let connection = &mut self.connection;
        let relay = &self.relay;
        let waker = &self.waker;
        poll_fn(|cx| {
            relay.step(waker, cx, connection, |cx| {
                Pin::new(&mut *body).poll_frame(cx)
            })
        })
        .await
    }

    /// Whether it can take another request. Drives it once if not, since hyper may still have to
    /// finish the previous response.
    pub fn is_idle(&mut self) -> bool {
        if !self.sender.is_ready() {
            self.drive();
        }
        self.sender.is_ready()
    }

    /// Whether the peer closed it while it was idle.
    pub fn is_over(&mut self) -> bool {
        self.drive();
        self.connection.is_none()
    }

    /// Closes it gracefully, with a TLS `close_notify`.
    pub fn end(self) {
        let Self {
            sender,
            mut connection,
            waker,
            ..
        } = self;
        drop(sender);
        drive(&mut connection, &mut Context::from_waker(&waker));
    }

    fn drive(&mut self) {
        drive(&mut self.connection, &mut Context::from_waker(&self.waker));
    }
}

type ConnectionDriver = Option<Connection<Socket, Full<Bytes>>>;

fn drive(connection: &mut ConnectionDriver, cx: &mut Context<'_>) {
    let Some(driven) = connection else { return };
    if let Poll::Ready(ended) = Pin::new(driven).poll(cx) {
        if let Err(error) = ended {
            tracing::debug!(%error, "HTTP/1.1 connection closed with an error");
        }
        // Dropping the driver fails any pending request.
        *connection = None;
    }
}

/// Forwards a connection's wakeups to the task that awaits it. While that task is polling, they
/// only set a flag: hyper's parts wake each other at every step, and each wakeup would
/// reschedule the task for nothing.
#[derive(Default)]
struct WakerRelay(Mutex<WakeState>);

#[derive(Default)]
struct WakeState {
    is_woken: bool,
    waiting: Option<Waker>,
}

impl WakerRelay {
    /// Calls `poll`; if it is pending, drives the connection and calls it again. `waker` must be
    /// this relay's.
    fn step<T>(
        &self,
        waker: &Waker,
        cx: &Context<'_>,
        connection: &mut ConnectionDriver,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.begin();
        let mut relayed = Context::from_waker(waker);
        if let Poll::Ready(value) = poll(&mut relayed) {
            return Poll::Ready(value);
        }
        drive(connection, &mut relayed);
        let polled = poll(&mut relayed);
        if polled.is_pending() {
            self.wait(cx.waker());
        }
        polled
    }

    /// Clears the flag, since the poll that follows sees all earlier events.
    fn begin(&self) {
        let mut state = self.0.lock();
        state.is_woken = false;
        let former = state.waiting.take();
        drop(state);
        drop(former);
    }

    fn wait(&self, task: &Waker) {
        let mut state = self.0.lock();
        if state.is_woken {
            drop(state);
            task.wake_by_ref();
        } else {
            state.waiting = Some(task.clone());
        }
    }
}

impl Wake for WakerRelay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.0.lock();
        state.is_woken = true;
        let waiting = state.waiting.take();
        drop(state);
        if let Some(task) = waiting {
            task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn relay() -> (Arc<WakerRelay>, Waker, Arc<Task>, Waker) {
        let relay = Arc::new(WakerRelay::default());
        let task = Arc::new(Task::default());
        let inner = Arc::clone(&relay).into();
        let outer = Arc::clone(&task).into();
        (relay, inner, task, outer)
    }

    #[test]
    fn many_wakeups_wake_the_task_once() {
        let (relay, inner, task, outer) = relay();
        relay.begin();
        relay.wait(&outer);
        for _ in 0..3 {
            inner.wake_by_ref();
        }
        assert_eq!(task.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn a_wakeup_during_a_poll_is_dropped_only_if_it_was_ready() {
        let (relay, inner, task, outer) = relay();
        relay.begin();
        inner.wake_by_ref();
        relay.wait(&outer);
        assert_eq!(task.0.load(Ordering::Relaxed), 1);

        relay.begin();
        inner.wake_by_ref();
        // The poll was ready, and the next one polls again before it waits.
        relay.begin();
        assert_eq!(task.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn an_idle_connection_wakes_no_task() {
        let (relay, inner, task, outer) = relay();
        let cx = Context::from_waker(&outer);
        let mut nothing = None;
        assert!(
            relay
                .step(&inner, &cx, &mut nothing, |_| Poll::<()>::Pending)
                .is_pending()
        );
        assert!(
            relay
                .step(&inner, &cx, &mut nothing, |_| Poll::Ready(()))
                .is_ready()
        );
        inner.wake();
        assert_eq!(task.0.load(Ordering::Relaxed), 0);
        assert_eq!(Arc::strong_count(&task), 2);
    }
}
