//! Notifies reviewers of new approvals. The notification has no arguments, since it leaves the mesh.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderValue, header};
use kgents_approvals::{Approval, Kind};
use kgents_ports::blocking;
use kgents_upstream::dial::InternalHttpClient;
use serde_json::json;

use crate::governance::approvals::ApprovalService;

const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The operator's URL for notifications.
pub(crate) struct Webhook {
    url: String,
    client: InternalHttpClient,
}

impl Webhook {
    pub fn new(url: String) -> Result<Self, String> {
        let client = InternalHttpClient::new(TIMEOUT)
            .map_err(|error| format!("cannot set up TLS: {error}"))?;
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
                        let store = Arc::clone(&service.store);
                        has_failed |= blocking(move || store.announced(&approval.id))
                            .await
                            .is_err();
                    }
                    Err(cause) => {
                        tracing::warn!(
                            approval = approval.id,
                            cause,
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

    /// The error never has the URL, which is often the secret.
    async fn post(&self, approval: &Approval, cluster: &str) -> Result<(), String> {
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
            Ok(Ok(response)) => Err(format!("it answered {}", response.status())),
            Ok(Err(_)) => Err("it cannot be reached".to_owned()),
            Err(_) => Err("it timed out".to_owned()),
        }
    }
}

/// One line for a chat. Names come from servers and tenants, so they lose what could be markup.
fn text(approval: &Approval) -> String {
    let plain = |name: &str| -> String {
        let is_plain = |c: &char| c.is_alphanumeric() || "_-./".contains(*c);
        name.chars().filter(is_plain).take(128).collect()
    };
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
    let origin = approval.on_behalf_of().map(plain);
    let origin = origin.map(|name| format!(" on behalf of `{name}`"));
    let origin = origin.unwrap_or_default();
    let event = match approval.kind {
        Kind::Call => format!("`{}` wants to call {target}{origin}", plain(caller)),
        Kind::Tool => format!("The tool {target} is new or has changed"),
    };
    let warning = if approval.is_repeated() {
        " again, after an identical call has run"
    } else {
        ""
    };
    format!("{event}{warning}. Review it with `kgents approvals show {id}`.")
}
