//! Notifies reviewers of new approvals. The notification has no arguments, since it leaves the mesh.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderValue, header};
use kgents_approvals::{Approval, Kind};
use kgents_ports::blocking;
use kgents_types::caller::{PrincipalKind, display_path};
use kgents_upstream::dial::InternalHttpClient;
use serde_json::json;

use crate::governance::approvals::ApprovalService;

const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// Why a notification was not delivered. It has no source, since that would have the URL, which is
/// often the secret.
#[derive(Debug, thiserror::Error)]
enum PostError {
    #[error("it answered {0}")]
    Status(http::StatusCode),
    #[error("it cannot be reached")]
    Unreachable,
    #[error("it timed out")]
    Timeout,
}

/// The operator's URL for notifications.
pub(crate) struct Webhook {
    url: String,
    client: InternalHttpClient,
}

impl Webhook {
    pub fn new(url: String) -> std::io::Result<Self> {
        let client = InternalHttpClient::new(TIMEOUT)?;
        Ok(Self { url, client })
    }

    /// Posts each pending approval until the webhook accepts it. Never returns.
    pub async fn run(&self, service: &ApprovalService) {
        let mut changes = service.store.changes();
        loop {
            let mut has_failed = false;
            for approval in service.store.unannounced(service.context.now_ms()) {
                match self.post(&approval, service.context.cluster()).await {
                    Ok(()) => {
                        tracing::debug!(approval = approval.id, "notified the approvals webhook");
                        let store = Arc::clone(&service.store);
                        has_failed |= blocking(move || store.announced(&approval.id))
                            .await
                            .is_err();
                    }
                    Err(cause) => {
                        tracing::warn!(
                            approval = approval.id,
                            cause = cause.to_string(),
                            "cannot notify `approvals.webhook`; retrying"
                        );
                        has_failed = true;
                    }
                }
            }
            if has_failed {
                service.context.clock().sleep(RETRY_DELAY).await
            } else {
                drop(changes.changed().await)
            }
        }
    }

    async fn post(&self, approval: &Approval, cluster: &str) -> Result<(), PostError> {
        let body = json!({ "text": text(approval), "cluster": cluster, "approval": approval });
        let headers = HeaderMap::from_iter([(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        )]);
        let posting = self.client.post(
            self.url.clone(),
            headers,
            body.to_string().into(),
            RESPONSE_BYTES_MAX,
        );
        match tokio::time::timeout(TIMEOUT, posting).await {
            Ok(Ok(response)) if response.status().is_success() => Ok(()),
            Ok(Ok(response)) => Err(PostError::Status(response.status())),
            Ok(Err(_)) => Err(PostError::Unreachable),
            Err(_) => Err(PostError::Timeout),
        }
    }
}

/// One line for a chat. Names come from servers and tenants, so they lose what could be markup.
fn text(approval: &Approval) -> String {
    let Approval {
        id,
        caller,
        agent,
        tool,
        ..
    } = approval;
    let target = match tool {
        Some(tool) => format!("`{}` of `{agent}`", plain(tool)),
        None => format!("`{agent}`"),
    };
    let origin = approval.on_behalf_of().map(caller_name);
    let origin = origin.map(|name| format!(" on behalf of `{name}`"));
    let origin = origin.unwrap_or_default();
    let event = match approval.kind {
        Kind::Call => format!("`{}` wants to call {target}{origin}", caller_name(caller)),
        Kind::Tool => format!("The tool {target} is new or has changed"),
    };
    let warning = if approval.is_repeated() {
        " again, after an identical call has run"
    } else {
        ""
    };
    format!("{event}{warning}. Review it with `kgents approvals show {id}`.")
}

fn plain(name: &str) -> String {
    let is_plain = |character: &char| character.is_alphanumeric() || "_-./".contains(*character);
    name.chars().filter(is_plain).take(128).collect()
}

/// Writes a user's email address in full. A display name cannot end the code span around it.
fn caller_name(owner: &str) -> String {
    match PrincipalKind::split_owner(owner) {
        Some((kind @ PrincipalKind::User, id)) if display_path(id) != id => {
            kind.owner(&display_path(id))
        }
        _ => plain(owner),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notification_has_the_address_and_no_markup() {
        for (owner, expected) in [
            ("user/ada_40example.com", "user/ada@example.com"),
            ("user/a_60b_40example.com", "user/a_60b_40example.com"),
            ("agent/`<!here>`", "agent/here"),
        ] {
            assert_eq!(caller_name(owner), expected);
        }
    }
}
