//! Sends SIGTERM to another process. The standard library can only send SIGKILL.

/// Sends SIGTERM to a process. Returns false if there is no such process.
#[cfg(unix)]
pub fn process(id: u32) -> bool {
    use rustix::process::{Pid, Signal, kill_process};
    let pid = i32::try_from(id).ok().and_then(Pid::from_raw);
    pid.is_some_and(|pid| kill_process(pid, Signal::TERM).is_ok())
}

/// Does nothing: without signals, a process can only be killed, which callers do next.
#[cfg(not(unix))]
pub fn process(_id: u32) -> bool {
    false
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    #[test]
    fn sigterm_ends_a_process() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        assert!(process(child.id()));
        assert_eq!(child.wait().unwrap().signal(), Some(15));
    }
}
