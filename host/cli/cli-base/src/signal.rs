//! Process signals.

use kgents_signal::Signals;

/// Resolves at the next Ctrl-C, SIGTERM or SIGHUP. The handlers are installed by this call, not by the
/// first poll. So a server that calls this before it announces itself always stops in order.
///
/// # Panics
/// Outside a Tokio runtime.
pub fn shutdown_signal() -> impl Future<Output = ()> {
    let signals = Signals::install();
    async move {
        match signals {
            Ok(mut signals) => signals.stop().await,
            Err(_) => drop(tokio::signal::ctrl_c().await),
        }
    }
}

/// Like [`shutdown_signal`], for cutting a drain short, which SIGHUP does not.
pub fn abort_signal() -> impl Future<Output = ()> {
    let signals = Signals::install();
    async move {
        match signals {
            Ok(mut signals) => signals.abort().await,
            Err(_) => drop(tokio::signal::ctrl_c().await),
        }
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
