//! Concurrent streams stay separate, and a slow reader applies backpressure to the agent.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use kgents_codecs::sse::{Decoder, Event};
use kgents_tests::http::{Shared, message};
use kgents_tests::process::raise_file_limit;
use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::Value;
use tokio::runtime::Runtime;

const CALLERS: usize = 1000;
/// Number of connections that the callers share.
const CONNECTIONS: usize = 4;
/// One in this many callers stops reading after its first event.
const SLOW_ONE_OF: usize = 25;
/// Events for a reading caller.
const EVENTS: usize = 20;
/// Events for a slow caller: 16 MiB with [`PADDING`], more than socket buffers hold.
const EVENTS_UNREAD: usize = 4096;
/// Extra bytes in each event of a slow caller.
const PADDING: usize = 4096;
/// The allowed growth of the mesh's memory for all streams, in bytes: a quarter of the pending
/// data. Each connection buffers a few hundred kilobytes.
const BUFFERED_MAX: u64 = 160 * 1024 * 1024;
/// File descriptors that this process needs.
const FILES: u64 = 4096;
/// Polls without progress after which the agent counts as blocked.
const IDLE_POLLS: usize = 20;
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A caller and its unparsed stream data.
struct Caller {
    mark: String,
    body: Incoming,
    decoder: Decoder,
    ready: VecDeque<Event>,
}

impl Caller {
    /// Opens a stream of numbered events.
    async fn begin(client: &Client, mut connection: Shared, number: usize) -> Self {
        let (events, padding) = if is_slow(number) {
            (EVENTS_UNREAD, PADDING)
        } else {
            (EVENTS, 0)
        };
        let mark = format!("caller-{number}-{}", "x".repeat(padding));
        let params = message(&format!("count {events} {mark}"));
        let request = client.rpc_request("/agents/parrot", "SendStreamingMessage", &params);
        let mut caller = Self {
            mark,
            body: connection.send(request).await.into_body(),
            decoder: Decoder::new(1 << 20),
            ready: VecDeque::new(),
        };
        let first = caller.next().await.unwrap();
        assert!(first["task"].is_object(), "{first}");
        caller
    }

    /// The next event's result; none at the end.
    async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                let mut event: Value = serde_json::from_slice(&event.data).unwrap();
                assert!(event["error"].is_null(), "{event}");
                return Some(event["result"].take());
            }
            let frame = tokio::time::timeout(READ_TIMEOUT, self.body.frame()).await;
            let Ok(chunk) = frame.unwrap()?.unwrap().into_data() else {
                continue;
            };
            let ready = &mut self.ready;
            let fed = self.decoder.feed(&chunk, |event| ready.push_back(event));
            fed.unwrap();
        }
    }

    /// Reads these events, and checks that they are this caller's.
    async fn expect_events(&mut self, numbers: Range<usize>) {
        for number in numbers {
            let event = self.next().await.unwrap();
            let text = &event["artifactUpdate"]["artifact"]["parts"][0]["text"];
            assert_eq!(*text, format!("{} {number}", self.mark));
        }
    }

    async fn expect_all_events(mut self) {
        self.expect_events(0..EVENTS).await;
        let last = self.next().await.unwrap();
        let state = &last["statusUpdate"]["status"]["state"];
        assert_eq!(*state, "TASK_STATE_COMPLETED", "{last}");
        assert_eq!(self.next().await, None);
    }
}

fn is_slow(number: usize) -> bool {
    number.is_multiple_of(SLOW_ONE_OF)
}

/// Waits until backpressure blocks the agent.
fn wait_for_backpressure(agent: &Agent) {
    let mut counted = 0;
    let mut idle_polls = 0;
    until("the agent to be blocked", || {
        let now = agent.counted();
        idle_polls = if now == counted { idle_polls + 1 } else { 0 };
        counted = now;
        (idle_polls >= IDLE_POLLS).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn a_thousand_streams_stay_separate_and_slow_readers_use_bounded_memory() {
    if !raise_file_limit(FILES) {
        return println!("skipped: open-files: the hard limit is below {FILES}");
    }
    let agent = Agent::start();
    let mesh = Mesh::start();
    mesh.add(&agent);
    let client = mesh.client();
    let runtime = Runtime::new().unwrap();
    let callers = runtime.block_on(async {
        let any_request = client.request("GET", "/");
        let connections = join_all((0..CONNECTIONS).map(|_| Shared::open(&any_request))).await;
        let begin = |number: usize| {
            let connection = connections[number % CONNECTIONS].clone();
            Caller::begin(&client, connection, number)
        };
        join_all((0..CALLERS).map(begin)).await
    });
    // Every caller has received only its first event.
    let before = mesh.memory();
    for _ in 0..CALLERS {
        agent.release();
    }
    let numbered = callers.into_iter().enumerate();
    let (slow, quick): (Vec<_>, Vec<_>) = numbered.partition(|(number, _)| is_slow(*number));
    let readers = quick
        .into_iter()
        .map(|(_, caller)| caller.expect_all_events());
    runtime.block_on(join_all(readers));
    wait_for_backpressure(&agent);
    if let (Some(before), Some(now)) = (before, mesh.memory()) {
        let buffered = now.saturating_sub(before);
        assert!(
            buffered < BUFFERED_MAX,
            "{buffered} bytes are held for slow readers"
        );
    }
    // The remaining events arrive once the caller reads.
    let readers = slow.into_iter().map(|(_, mut caller)| async move {
        caller.expect_events(0..EVENTS_UNREAD / 8).await;
    });
    runtime.block_on(join_all(readers));
    assert_eq!(client.say("/agents/parrot", "hello").words(), "hello");
}
