//! Push notification configurations from callers, and notifications from agents.
//! Source: A2A 1.0.1, TaskPushNotificationConfig and §4.3.

use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::payload::Payload;
use crate::protocol::A2A_VERSION_OLD;
use crate::task::PushCall;
use crate::validate::{invalid, missing};

/// The header that carries a configuration's token. Source: the official SDKs.
pub const TOKEN_HEADER: &str = "x-a2a-notification-token";
/// The size limit of a token or credential. Cloud providers' tokens have a few thousand bytes.
const SECRET_BYTES_MAX: usize = 8192;
/// The size limit of a configuration, which is stored in full for the lifetime of its task.
const CONFIG_BYTES_MAX: usize = 32 * 1024;

/// The internal field that marks a configuration as created by an A2A 0.3 caller.
const VERSION: &str = "kgents.io/version";

/// A push notification from an agent to the mesh. Its `Debug` omits the secret.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct PushNotification {
    /// The secret that the mesh gave the agent for this task; authenticates the sender.
    pub secret: String,
    /// A `StreamResponse`.
    pub event: Payload,
}

impl std::fmt::Debug for PushNotification {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = formatter.debug_struct("PushNotification");
        shown.field("event", &self.event).finish_non_exhaustive()
    }
}

/// A caller's webhook and its credentials. Holds secrets, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PushTarget {
    /// Where notifications are posted.
    #[serde(default)]
    pub url: String,
    /// Sent in [`TOKEN_HEADER`].
    #[serde(default)]
    pub token: Option<String>,
    /// Sent in `Authorization`.
    #[serde(default)]
    pub authentication: Option<Authentication>,
    /// The A2A version of the notifications, if not 1.0.
    #[serde(default, rename = "kgents.io/version")]
    version: Option<String>,
}

/// How the mesh authenticates to the webhook.
#[derive(Clone, PartialEq, Eq, Deserialize)]
pub struct Authentication {
    /// An HTTP authentication scheme, for example `Bearer`.
    #[serde(default)]
    pub scheme: String,
    /// The value after the scheme.
    #[serde(default)]
    pub credentials: Option<String>,
}

impl Authentication {
    /// Whether the receiver wants a token that the mesh signs: `Bearer`, without credentials
    /// of its own. Source: A2A 1.0.1 §6.6.
    #[must_use]
    pub fn wants_signature(&self) -> bool {
        self.lacks_credentials() && self.scheme.eq_ignore_ascii_case("bearer")
    }

    fn lacks_credentials(&self) -> bool {
        self.credentials.as_deref().is_none_or(str::is_empty)
    }
}

impl PushTarget {
    /// Parses a configuration sent by a caller. In addition to [`PushTarget::of`], it enforces the
    /// size limit and requires credentials for every scheme but `Bearer`.
    pub fn from_request(config: &Payload) -> Result<Self, Failure> {
        if config.as_bytes().len() > CONFIG_BYTES_MAX {
            return Err(invalid(format!(
                "`taskPushNotificationConfig` exceeds {CONFIG_BYTES_MAX} bytes"
            )));
        }
        let target = Self::of(config)?;
        if let Some(authentication) = &target.authentication
            && authentication.lacks_credentials()
            && !authentication.wants_signature()
        {
            return Err(missing("authentication.credentials").hint(
                "provide credentials, or use the `Bearer` scheme to have the mesh sign a \
                     token",
            ));
        }
        Ok(target)
    }

    /// Parses a `TaskPushNotificationConfig`. Does not check whether its URL is allowed.
    ///
    /// # Errors
    /// `InvalidParams`, naming the field and never its value.
    pub fn of(config: &Payload) -> Result<Self, Failure> {
        let wrong = "`taskPushNotificationConfig` must be an object whose `url` and `token` are \
                     strings, and whose `authentication` has a `scheme`";
        // serde would also accept an array of the field values.
        let is_object = config.as_bytes().trim_ascii_start().starts_with(b"{");
        let read = serde_json::from_slice::<Self>(config.as_bytes()).ok();
        let target = read.filter(|_| is_object).ok_or_else(|| invalid(wrong))?;
        if target.url.is_empty() {
            return Err(missing("url"));
        }
        check_secret("token", target.token.as_deref())?;
        if let Some(Authentication {
            scheme,
            credentials,
        }) = &target.authentication
        {
            let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+".contains(&byte);
            if scheme.is_empty() || !scheme.bytes().all(is_token) {
                return Err(invalid(
                    "`authentication.scheme` must be an HTTP authentication scheme",
                )
                .hint("for example Bearer"));
            }
            check_secret("authentication.credentials", credentials.as_deref())?;
        }
        Ok(target)
    }

    /// Whether notifications use A2A 0.3, which sends the task instead of an event.
    #[must_use]
    pub fn is_old(&self) -> bool {
        self.version.as_deref() == Some(A2A_VERSION_OLD)
    }
}

impl PushCall {
    /// Returns the requested page of a task's configurations, or all of them without a `pageSize`.
    /// The page token is an offset.
    ///
    /// # Errors
    /// `InvalidParams` for an invalid `pageSize` or `pageToken`.
    pub fn page(&self, configs: &[Payload]) -> Result<Payload, Failure> {
        let number = |name: &str, proto_name: &str| {
            let given = self
                .params
                .member(name)
                .or_else(|| self.params.member(proto_name));
            let text = given
                .as_ref()
                .map(|value| String::from_utf8_lossy(value.as_bytes()));
            match text.as_deref().map_or("", |text| text.trim_matches('"')) {
                "" | "null" => Ok(0),
                text => text.parse::<usize>().map_err(|_| {
                    invalid(format!("invalid `{name}` for this list")).hint(
                        "use an integer `pageSize` and the `nextPageToken` of the previous \
                             page",
                    )
                }),
            }
        };
        let from = number("pageToken", "page_token")?.min(configs.len());
        let to = match number("pageSize", "page_size")? {
            0 => configs.len(),
            size => from.saturating_add(size).min(configs.len()),
        };
        let next = Some(to).filter(|to| *to < configs.len());
        let next = next.map(|to| to.to_string()).unwrap_or_default();
        let page = Payload::of(&configs.get(from..to).unwrap_or_default());
        Ok(Payload::of(&serde_json::json!({ "nextPageToken": next }))
            .amended(&[("configs", Some(page))]))
    }
}

/// Marks a configuration as received in A2A 0.3.
pub(crate) fn marked_old(config: &Payload) -> Payload {
    config.amended(&[(VERSION, Some(Payload::of(&A2A_VERSION_OLD)))])
}

/// Removes the internal version mark, before a configuration is shown to a caller.
#[must_use]
pub fn unmarked(config: &Payload) -> Payload {
    config.amended(&[(VERSION, None)])
}

/// Checks that a secret is a valid header value within the size limit.
fn check_secret(field: &str, text: Option<&str>) -> Result<(), Failure> {
    let text = text.unwrap_or_default();
    if text.len() > SECRET_BYTES_MAX || !text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return Err(invalid(format!(
            "`{field}` must be printable ASCII of at most {SECRET_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

/// Wraps a task as a stream event.
#[must_use]
pub fn task_event(task: &Payload) -> Payload {
    Payload::of(&serde_json::Map::new()).amended(&[("task", Some(task.clone()))])
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn of(json: &str) -> Payload {
        Payload::parse(Bytes::copy_from_slice(json.as_bytes())).unwrap()
    }

    #[test]
    fn a_configuration_is_refused_by_its_field_and_without_its_secrets() {
        let long = format!(r#"{{"url":"https://a/","token":"{}"}}"#, "s".repeat(9000));
        let wide = format!(r#"{{"url":"https://a/","x":"{}"}}"#, "s".repeat(32 * 1024));
        for (config, named) in [
            ("[]", "taskPushNotificationConfig"),
            (wide.as_str(), "32768 bytes"),
            ("{}", "url"),
            (r#"{"url":"https://a/","token":"s3cret\n"}"#, "token"),
            (long.as_str(), "token"),
            (
                r#"{"url":"https://a/","authentication":{"credentials":"s3cret"}}"#,
                "scheme",
            ),
            (
                r#"{"url":"https://a/","authentication":{"scheme":"B c","credentials":"s3cret"}}"#,
                "scheme",
            ),
            (
                r#"{"url":"https://a/","authentication":{"scheme":"Bearer","credentials":"s3cret\r\nX: 1"}}"#,
                "credentials",
            ),
            (
                r#"{"url":"https://a/","authentication":{"scheme":"Basic"}}"#,
                "credentials",
            ),
        ] {
            let failed = PushTarget::from_request(&of(config)).err().unwrap();
            assert!(failed.message.contains(named), "{}", failed.message);
            assert!(!failed.message.contains("s3cret"), "{}", failed.message);
        }
        let complete = r#"{"id":"1","url":"https://a/","token":"t","authentication":{"scheme":"Bearer","credentials":"c"}}"#;
        let target = PushTarget::of(&of(complete)).ok().unwrap();
        assert_eq!(
            (target.url.as_str(), target.token.as_deref()),
            ("https://a/", Some("t"))
        );
    }

    #[test]
    fn configurations_are_listed_in_pages() {
        let configs = ["1", "2", "3"].map(of);
        for (params, expected) in [
            ("{}", Some(("[1,2,3]", ""))),
            (r#"{"pageSize":2,"pageToken":""}"#, Some(("[1,2]", "2"))),
            (r#"{"page_size":"2","pageToken":"2"}"#, Some(("[3]", ""))),
            (r#"{"pageToken":"9"}"#, Some(("[]", ""))),
            (r#"{"pageToken":"junk"}"#, None),
            (r#"{"pageSize":-1}"#, None),
        ] {
            let call = PushCall {
                verb: crate::task::PushVerb::List,
                task_id: "t".into(),
                id: None,
                params: of(params),
            };
            let fields =
                |page: Payload| ["configs", "nextPageToken"].map(|name| page.member(name).unwrap());
            let expected = expected.map(|(page, next)| [of(page), Payload::of(&next)]);
            assert_eq!(call.page(&configs).ok().map(fields), expected, "{params}");
        }
    }
}
