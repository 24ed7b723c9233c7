//! Runs a training at low or normal CPU priority.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// How soon a training that has become useless is noticed.
const SUPERVISE_EVERY: Duration = Duration::from_millis(100);

/// Nice increment of background work: half way to the lowest priority.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// The CPU priority of a training.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// Yields to request handling, on Linux.
    Low,
    /// For a training that a request waits for, which a busy machine would otherwise starve.
    Normal,
}

impl Priority {
    /// Runs `work` and waits for its result or its panic. The work gets a thread of its own, because
    /// an unprivileged thread cannot raise its priority again. Calls `supervise` regularly meanwhile.
    ///
    /// # Errors
    /// When the thread cannot be spawned.
    pub(super) fn run<T: Send>(
        self,
        work: impl FnOnce() -> T + Send,
        supervise: impl Fn(),
    ) -> io::Result<thread::Result<T>> {
        let (running, ended) = mpsc::channel::<()>();
        thread::scope(|scope| {
            let thread = thread::Builder::new().name("training".to_owned());
            let thread = thread.spawn_scoped(scope, move || {
                let _running = running;
                if self == Self::Low {
                    lower_priority();
                }
                work()
            })?;
            while ended.recv_timeout(SUPERVISE_EVERY) == Err(RecvTimeoutError::Timeout) {
                supervise();
            }
            Ok(thread.join())
        })
    }
}

fn lower_priority() {
    // On other systems, `nice` affects the whole process.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(NICENESS) {
        tracing::debug!(%error, "cannot lower the priority of the training thread");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn work_at_normal_priority_can_follow_work_at_low_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let normal = niceness();
        let low = Priority::Low.run(niceness, || {}).unwrap().unwrap();
        assert_eq!(low, (normal + NICENESS).min(19));
        assert_eq!(
            Priority::Normal.run(niceness, || {}).unwrap().unwrap(),
            normal
        );
    }

    #[test]
    fn work_is_supervised_while_it_runs() {
        let (sender, receiver) = mpsc::channel();
        let work = move || receiver.recv_timeout(Duration::from_secs(120));
        let result = Priority::Normal.run(work, || _ = sender.send(()));
        assert_eq!(result.unwrap().unwrap(), Ok(()));
    }

    #[test]
    fn a_panic_is_returned_to_the_caller() {
        let result = Priority::Low
            .run(|| panic!("broken training"), || {})
            .unwrap();
        assert!(result.is_err());
    }
}
