//! Decides whether the stdio proxy sends a message again, because the mesh may be starting.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use kgents_mcp::message::Message;

use crate::client::{ConnectError, Error};
use crate::exit::Exit;

/// How long a message waits for the mesh. Desktop clients wait 30 s to 60 s, and only once.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// The time between two attempts.
pub const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Whether a start of the mesh can end this error. The message has then not been sent.
pub fn is_mesh_down(error: &ConnectError) -> bool {
    match error {
        ConnectError::NotRunning(_) | ConnectError::Starting(_) | ConnectError::Gone { .. } => true,
        ConnectError::State(failure) | ConnectError::Login(failure) => {
            failure.exit == Exit::Unavailable
        }
        ConnectError::Client(error @ Error::Unreachable { .. }) => !error.is_untrusted(),
        _ => false,
    }
}

/// Whether to send `body` again. Behind a proxy or a container's port, a starting mesh seems to fail
/// after it got the message. Only a message without an effect is repeated then.
pub fn should_retry(outcome: Result<StatusCode, &ConnectError>, body: &Bytes) -> bool {
    match outcome {
        Ok(status) => matches!(status.as_u16(), 502..=504) && is_repeatable(body),
        Err(ConnectError::Client(Error::Disconnected { .. })) => is_repeatable(body),
        Err(error) => is_mesh_down(error),
    }
}

fn is_repeatable(body: &Bytes) -> bool {
    let Ok(Message::Request { method, .. }) = Message::read(body) else {
        return false;
    };
    ["initialize", "server/discover", "ping"].contains(&&*method) || method.ends_with("/list")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_may_have_reached_the_mesh_is_never_sent_again() {
        let url = String::new;
        let refused = ConnectError::Client(Error::Unreachable {
            url: url(),
            source: "refused".into(),
        });
        let lost = ConnectError::Client(Error::Disconnected {
            url: url(),
            source: "reset".into(),
        });
        let empty_token = ConnectError::EmptyToken("KGENTS_TOKEN");
        for (outcome, expected) in [
            (Err(&refused), [true, true]),
            (Err(&lost), [true, false]),
            (Ok(StatusCode::BAD_GATEWAY), [true, false]),
            (Ok(StatusCode::UNAUTHORIZED), [false, false]),
            (Err(&empty_token), [false, false]),
        ] {
            let retries = ["initialize", "tools/call"].map(|method| {
                let body = format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}"}}"#);
                should_retry(outcome, &body.into())
            });
            assert_eq!(retries, expected, "{outcome:?}");
        }
    }
}
