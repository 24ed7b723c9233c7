//! One process that was started on demand, and the record of its use.

use super::choice::{Capabilities, Owner};
use crate::dial::child::StdioTransport;
use futures_util::StreamExt as _;
use kgents_mcp::remote::{PROBE, Remote};
use kgents_mcp::{Ask, Service as _};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// As many requests as one caller may have waiting for input.
const SUSPENDED_MAX: usize = 64;

pub(super) struct Process {
    /// Unique in the pool.
    pub id: u64,
    /// The [`super::ProgramServer::id`] of its server.
    pub server: u64,
    pub owner: Owner,
    /// The client capabilities that it was initialized with.
    pub told: Capabilities,
    pub transport: StdioTransport,
    pub remote: Remote,
    pub usage: Mutex<Usage>,
    /// The session whose roots have narrowed its folders, so that it no longer suits others.
    pub rooted_for: OnceLock<String>,
    /// The `requestState` of its latest requests that wait for their client's input.
    pub suspended: Mutex<VecDeque<String>>,
}

pub(super) struct Usage {
    pub requests: usize,
    pub last: Instant,
}

/// Keeps a process from being stopped as idle.
pub(super) struct InUse(pub Arc<Process>);

impl InUse {
    pub fn new(process: &Arc<Process>) -> Self {
        let mut usage = process.usage.lock();
        usage.requests += 1;
        usage.last = Instant::now();
        Self(Arc::clone(process))
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let mut usage = self.0.usage.lock();
        usage.requests -= 1;
        usage.last = Instant::now();
    }
}

impl Process {
    /// How long it has been unused; `None` during a request, also while that waits for input.
    pub fn idle(&self) -> Option<Duration> {
        let usage = self.usage.lock();
        let is_idle = usage.requests == 0 && !self.transport.is_busy();
        is_idle.then(|| usage.last.elapsed())
    }

    /// Remembers a request that continues in this process once its client has answered.
    pub fn note_suspended(&self, request_state: String) {
        let mut suspended = self.suspended.lock();
        suspended.truncate(SUSPENDED_MAX - 1);
        suspended.push_front(request_state);
    }

    /// Whether it has ended. One that has never answered may still be started by its request.
    pub fn is_lost(&self) -> bool {
        let is_starting = self.usage.lock().requests > 0 && !self.transport.has_answered();
        !is_starting && !self.transport.is_running()
    }

    /// Stops it if it has sent nothing for `timeout`, and does not answer a ping either.
    pub async fn stop_if_hung(&self, timeout: Duration) {
        if self.transport.silence() < Some(timeout) {
            return;
        }
        let ping = self.remote.answer(Ask {
            method: "ping".to_owned(),
            ..Ask::default()
        });
        let _ = tokio::time::timeout(PROBE.min(timeout), ping.count()).await;
        self.transport.stop_if_hung(timeout).await;
    }
}
