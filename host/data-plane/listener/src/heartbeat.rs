//! Adds heartbeats to an idle stream, so that proxies keep it open and a disconnected caller is
//! noticed. Also forwards the agent's keep-alives.

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::{self, BoxStream, StreamExt};
use kgents_ports::activity::Activity;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// Inserts `keep_alive` whenever the agent has sent one.
pub(super) fn with_keep_alives(
    chunks: BoxStream<'static, Bytes>,
    keep_alive: Bytes,
    activity: Option<Activity>,
) -> BoxStream<'static, Bytes> {
    let Some(activity) = activity else {
        return chunks;
    };
    let next = |(mut chunks, keep_alive, activity): (
        BoxStream<'static, Bytes>,
        Bytes,
        Activity,
    )| async move {
        let chunk = tokio::select! {
            biased;
            chunk = chunks.next() => chunk?,
            () = activity.recorded() => keep_alive.clone(),
        };
        Some((chunk, (chunks, keep_alive, activity)))
    };
    stream::unfold((chunks, keep_alive, activity), next).boxed()
}

/// Inserts `heartbeat` whenever `chunks` is idle for `interval`.
pub(super) fn with_heartbeats(
    chunks: BoxStream<'static, Bytes>,
    heartbeat: Bytes,
    interval: Duration,
) -> BoxStream<'static, Bytes> {
    let timer = Box::pin(tokio::time::sleep(interval));
    WithHeartbeats {
        chunks,
        heartbeat,
        interval,
        timer,
    }
    .boxed()
}

struct WithHeartbeats {
    chunks: BoxStream<'static, Bytes>,
    heartbeat: Bytes,
    interval: Duration,
    timer: Pin<Box<Sleep>>,
}

impl Stream for WithHeartbeats {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let next = match self.chunks.poll_next_unpin(context) {
            Poll::Ready(chunk) => chunk,
            Poll::Pending => match self.timer.as_mut().poll(context) {
                Poll::Ready(()) => Some(self.heartbeat.clone()),
                Poll::Pending => return Poll::Pending,
            },
        };
        let until = Instant::now() + self.interval;
        self.timer.as_mut().reset(until);
        Poll::Ready(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;

    fn open(interval: Duration) -> (mpsc::UnboundedSender<Bytes>, BoxStream<'static, Bytes>) {
        let (sender, receiver) = mpsc::unbounded_channel::<Bytes>();
        let chunks = futures_util::stream::unfold(receiver, |mut receiver| async move {
            let chunk = receiver.recv().await?;
            Some((chunk, receiver))
        });
        let heartbeat = Bytes::from_static(b"beat");
        (sender, with_heartbeats(chunks.boxed(), heartbeat, interval))
    }

    #[tokio::test]
    async fn heartbeats_repeat_while_the_stream_is_idle() {
        let (sender, mut stream) = open(Duration::from_millis(1));
        for _ in 0..3 {
            assert_eq!(stream.next().await.unwrap(), "beat");
        }
        sender.send(Bytes::from_static(b"word")).unwrap();
        assert_eq!(stream.next().await.unwrap(), "word");
        assert_eq!(stream.next().await.unwrap(), "beat");
        drop(sender);
        assert_eq!(stream.next().await, None);
    }

    #[tokio::test]
    async fn data_precedes_a_due_heartbeat() {
        let (sender, mut stream) = open(Duration::ZERO);
        for word in ["a", "b"] {
            sender.send(Bytes::from_static(word.as_bytes())).unwrap();
        }
        assert_eq!(stream.next().await.unwrap(), "a");
        assert_eq!(stream.next().await.unwrap(), "b");
        assert_eq!(stream.next().await.unwrap(), "beat");
    }

    #[tokio::test]
    async fn an_active_stream_gets_no_heartbeat() {
        let (sender, mut stream) = open(Duration::from_secs(3600));
        sender.send(Bytes::from_static(b"word")).unwrap();
        drop(sender);
        assert_eq!(stream.next().await.unwrap(), "word");
        assert_eq!(stream.next().await, None);
    }
}
