//! The signals that stop a process: SIGTERM, Ctrl-C and SIGHUP.
//!
//! Invariants:
//! - SIGHUP begins a drain, but never cuts one short. A closing terminal sends it twice, and
//!   systemd's `SendSIGHUP` sends it right after SIGTERM.
//! - A process that starts with SIGHUP ignored, as under `nohup`, keeps ignoring it.

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives the stop signals from its creation on.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// `None` if SIGHUP is ignored.
    hangup: Option<Signal>,
}

impl Signals {
    /// Installs the handlers, which stay for the life of the process.
    ///
    /// # Errors
    /// If the operating system refuses a handler.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn install() -> std::io::Result<Self> {
        let hangup = (!is_hangup_ignored()).then(|| signal(SignalKind::hangup()));
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: hangup.transpose()?,
        })
    }

    /// Resolves at the next signal that begins a drain: SIGTERM, Ctrl-C or SIGHUP.
    pub async fn stop(&mut self) {
        let hangup = async { self.hangup.as_mut()?.recv().await };
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            Some(()) = hangup => {}
        }
    }

    /// Resolves at the next signal that cuts a drain short: SIGTERM or Ctrl-C.
    pub async fn abort(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

#[expect(
    unsafe_code,
    reason = "the only portable way to read a signal's action"
)]
fn is_hangup_ignored() -> bool {
    // SAFETY: zeroes are a valid `sigaction`. Without a new action, the call only fills `current`.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut current) == 0
            && current.sa_sigaction == libc::SIG_IGN
    }
}
