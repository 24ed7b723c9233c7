//! Process signals.

/// Resolves at the next Ctrl-C or SIGTERM. On Unix the handlers are installed by this call, not by the
/// first poll. So a server that calls this before it announces itself always stops in order.
///
/// # Panics
/// Outside a Tokio runtime.
pub fn shutdown_signal() -> impl Future<Output = ()> {
    #[cfg(unix)]
    let handlers = {
        use tokio::signal::unix::{SignalKind, signal};
        let install = |kind| signal(kind).ok();
        install(SignalKind::terminate()).zip(install(SignalKind::interrupt()))
    };
    async move {
        #[cfg(unix)]
        if let Some((mut terminate, mut interrupt)) = handlers {
            return tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            };
        }
        let _ = tokio::signal::ctrl_c().await;
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_signal_before_the_first_poll_does_not_kill_the_process() {
        for name in ["TERM", "INT"] {
            let signal = shutdown_signal();
            let line = format!("kill -{name} {}", std::process::id());
            let sent = std::process::Command::new("sh")
                .args(["-c", &line])
                .status();
            assert!(sent.unwrap().success());
            signal.await;
        }
    }
}
