//! Push notification configurations from callers, and notifications from agents.
//! Source: A2A 1.0.1, TaskPushNotificationConfig and §4.3.

use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::payload::Payload;
use crate::protocol::A2A_VERSION_OLD;
use crate::task::PushCall;
use crate::validate::{invalid, missing};

/// The header in which the token of a configuration comes. Source: the official SDKs.
pub const TOKEN_HEADER: &str = "x-a2a-notification-token";
/// Bytes of a secret of a configuration, at most; tokens of cloud providers have some
/// thousand.
const SECRET_BYTES_MAX: usize = 8192;
/// Bytes of a configuration, at most: it is kept for as long as its task, with all that is
/// in it.
const CONFIG_BYTES_MAX: usize = 32 * 1024;

/// The member by which a configuration says, within the mesh, that who gave it speaks
/// A2A 0.3.
const VERSION: &str = "kgents.io/version";

/// A notification on its way from an agent to the mesh. Holds a secret, so it has no
/// `Debug` of its own words.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct PushNotification {
    /// What the mesh gave the agent for this task; proves who sent it.
    pub secret: String,
    /// What it tells: a `StreamResponse`.
    pub event: Payload,
}

impl std::fmt::Debug for PushNotification {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = formatter.debug_struct("PushNotification");
        shown.field("event", &self.event).finish_non_exhaustive()
    }
}

/// Whom to notify, and how to prove who does. Holds secrets, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PushTarget {
    /// Where notifications are posted.
    #[serde(default)]
    pub url: String,
    /// Sent along in [`TOKEN_HEADER`].
    #[serde(default)]
    pub token: Option<String>,
    /// Sent along as `Authorization`.
    #[serde(default)]
    pub authentication: Option<Authentication>,
    /// The version of A2A in which notifications are told, where that is not 1.0.
    #[serde(default, rename = "kgents.io/version")]
    version: Option<String>,
}

/// How the receiver knows the mesh.
#[derive(Clone, PartialEq, Eq, Deserialize)]
pub struct Authentication {
    /// A scheme of HTTP, for example `Bearer`.
    #[serde(default)]
    pub scheme: String,
    /// What follows it.
    #[serde(default)]
    pub credentials: Option<String>,
}

impl Authentication {
    /// Whether the receiver wants a token that the mesh signs: `Bearer`, without credentials
    /// of its own. Source: A2A 1.0.1 §6.6.
    #[must_use]
    pub fn wants_signature(&self) -> bool {
        self.is_bare() && self.scheme.eq_ignore_ascii_case("bearer")
    }

    fn is_bare(&self) -> bool {
        self.credentials.as_deref().is_none_or(str::is_empty)
    }
}

impl PushTarget {
    /// Reads one that a caller sends, which has a limit; what the mesh adds has none.
    ///
    /// # Errors
    /// As [`PushTarget::of`], when it is too long, and for a scheme that nothing could follow.
    pub fn from_request(config: &Payload) -> Result<Self, Failure> {
        if config.as_bytes().len() > CONFIG_BYTES_MAX {
            return Err(invalid(format!(
                "`taskPushNotificationConfig` exceeds {CONFIG_BYTES_MAX} bytes"
            )));
        }
        let target = Self::of(config)?;
        if let Some(asked) = &target.authentication
            && asked.is_bare()
            && !asked.wants_signature()
        {
            return Err(missing("authentication.credentials").hint(
                "provide credentials, or use the `Bearer` scheme to have the mesh sign a \
                     token",
            ));
        }
        Ok(target)
    }

    /// Reads a `TaskPushNotificationConfig`. Whether its URL may be called is not said.
    ///
    /// # Errors
    /// `InvalidParams`, naming the field and never its value.
    pub fn of(config: &Payload) -> Result<Self, Failure> {
        let wrong = "`taskPushNotificationConfig` must be an object whose `url` and `token` are \
                     strings, and whose `authentication` has a `scheme`";
        // An array of its members would be read as well.
        let is_object = config.as_bytes().trim_ascii_start().starts_with(b"{");
        let read = serde_json::from_slice::<Self>(config.as_bytes()).ok();
        let target = read.filter(|_| is_object).ok_or_else(|| invalid(wrong))?;
        if target.url.is_empty() {
            return Err(missing("url"));
        }
        secret("token", target.token.as_deref())?;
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
            secret("authentication.credentials", credentials.as_deref())?;
        }
        Ok(target)
    }

    /// Whether it is told in A2A 0.3: the task alone, not an event.
    #[must_use]
    pub fn is_old(&self) -> bool {
        self.version.as_deref() == Some(A2A_VERSION_OLD)
    }
}

impl PushCall {
    /// The page of a task's configurations that a request for their list wants; without a
    /// `pageSize` all of them. A token is how many came before.
    ///
    /// # Errors
    /// `InvalidParams` for a `pageSize` or `pageToken` that is none.
    pub fn page(&self, configs: &[Payload]) -> Result<Payload, Failure> {
        let number = |name: &str, or: &str| {
            let given = self.params.member(name).or_else(|| self.params.member(or));
            let text = given
                .as_ref()
                .map(|it| String::from_utf8_lossy(it.as_bytes()));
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

/// A configuration that came in A2A 0.3.
pub(crate) fn marked_old(config: &Payload) -> Payload {
    config.amended(&[(VERSION, Some(Payload::of(&A2A_VERSION_OLD)))])
}

/// A configuration as callers see it, without what only the mesh says in it.
#[must_use]
pub fn unmarked(config: &Payload) -> Payload {
    config.amended(&[(VERSION, None)])
}

/// What can stand in a header.
fn secret(field: &str, text: Option<&str>) -> Result<(), Failure> {
    let text = text.unwrap_or_default();
    if text.len() > SECRET_BYTES_MAX || !text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return Err(invalid(format!(
            "`{field}` must be printable ASCII of at most {SECRET_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

/// A task as an event of its own.
#[must_use]
pub fn body_of_task(task: &Payload) -> Payload {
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
        let whole = r#"{"id":"1","url":"https://a/","token":"t","authentication":{"scheme":"Bearer","credentials":"c"}}"#;
        let target = PushTarget::of(&of(whole)).ok().unwrap();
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
            let told =
                |page: Payload| ["configs", "nextPageToken"].map(|name| page.member(name).unwrap());
            let expected = expected.map(|(page, next)| [of(page), Payload::of(&next)]);
            assert_eq!(call.page(&configs).ok().map(told), expected, "{params}");
        }
    }
}
