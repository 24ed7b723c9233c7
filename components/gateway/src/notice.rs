//! Push notifications: whom a caller wants notified, and what agents send.
//! Source: A2A 1.0.1, TaskPushNotificationConfig and §4.3.

use serde::{Deserialize, Serialize};

use crate::call::{Dialect, Failure, Message, Payload, PushCall};
use crate::facts::{self, Shape};
use crate::head::A2A_VERSION_OLD;
use crate::json;
use crate::jsonrpc::ambiguous;
use crate::message::{check_id, failure, invalid, missing};
use crate::translate::{self, Object};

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
pub struct Notice {
    /// What the mesh gave the agent for this task; proves who sent it.
    pub secret: String,
    /// What it tells: a `StreamResponse`.
    pub event: Payload,
}

impl std::fmt::Debug for Notice {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = formatter.debug_struct("Notice");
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
    pub fn asked(config: &Payload) -> Result<Self, Failure> {
        if config.as_bytes().len() > CONFIG_BYTES_MAX {
            return Err(invalid(format!(
                "`taskPushNotificationConfig` has more than {CONFIG_BYTES_MAX} bytes"
            )));
        }
        let target = Self::of(config)?;
        if let Some(asked) = &target.authentication
            && asked.is_bare()
            && !asked.wants_signature()
        {
            return Err(missing("authentication.credentials")
                .hint("give them, or use the scheme Bearer: then the mesh signs a token"));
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
                return Err(invalid("`authentication.scheme` must be a scheme of HTTP")
                    .hint("for example Bearer"));
            }
            secret("authentication.credentials", credentials.as_deref())?;
        }
        Ok(target)
    }

    /// Whether it is told in A2A 0.3: what [`task_of_old`] makes of an event.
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
                    invalid(format!("`{name}` is not one of this list"))
                        .hint("give a whole `pageSize`, and the `nextPageToken` of the page before")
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

impl Message {
    /// The message as agents get it: whom the caller wants notified is the mesh's affair.
    #[must_use]
    pub fn without_push(&self) -> Self {
        const CONFIGURATION: &str = "configuration";
        let config = self.params.member(CONFIGURATION).map(|config| {
            config.amended(&[
                ("taskPushNotificationConfig", None),
                ("pushNotificationConfig", None),
            ])
        });
        Self {
            params: self.params.amended(&[(CONFIGURATION, config)]),
            push: None,
            ..self.clone()
        }
    }
}

/// Reads what an agent posts: a `StreamResponse`, a bare task, or what A2A 0.3 has.
pub(crate) fn notice(secret: &str, body: Payload) -> Result<Notice, Failure> {
    check_id("the path", secret)?;
    let text = json::text(body.as_bytes()).map_err(failure)?;
    let event = match facts::check(text, Shape::Stream) {
        Ok(()) => body,
        Err(_) if body.member("kind").is_some() => old(&body, text)?,
        Err(_) if facts::check(text, Shape::Task).is_ok() => body_of_task(&body),
        Err(what) => return Err(invalid(what)),
    };
    Ok(Notice {
        secret: secret.to_owned(),
        event,
    })
}

/// What an agent of A2A 0.3 posts: a task, which says itself that it is one.
fn old(body: &Payload, text: &str) -> Result<Payload, Failure> {
    let json = body.as_bytes();
    let event = translate::read(Dialect::Json03, Object::Outcome, json, text).map_err(ambiguous)?;
    let text = json::text(event.as_bytes()).map_err(failure)?;
    facts::check(text, Shape::Stream).map_err(invalid)?;
    Ok(event)
}

/// A task as an event of its own.
#[must_use]
pub fn body_of_task(task: &Payload) -> Payload {
    Payload::of(&serde_json::Map::new()).amended(&[("task", Some(task.clone()))])
}

/// An event as A2A 0.3 tells it: the task by itself, as far as the event knows it. None for
/// what tells no state, without which there is no task. Source: A2A 0.3.0 §9.5.
#[must_use]
pub fn task_of_old(event: &Payload) -> Option<Payload> {
    let task = match event.member("statusUpdate") {
        None => event.member("task")?,
        Some(update) => Payload::of(&serde_json::Map::new()).amended(&[
            ("id", update.member("taskId")),
            ("contextId", update.member("contextId")),
            ("status", Some(update.member("status")?)),
        ]),
    };
    let task = translate::answer(Dialect::Json03, Object::Task, &task);
    Some(Payload::trusted(task))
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
            let failed = PushTarget::asked(&of(config)).err().unwrap();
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
    fn an_agent_is_not_told_whom_its_caller_wants_notified() {
        let body = r#"{"message":{"messageId":"m","role":"ROLE_USER","parts":[{"text":"a"}]},
            "configuration":{"historyLength":2,"taskPushNotificationConfig":{"url":"https://a/","token":"s3cret"}}}"#;
        let body = Bytes::copy_from_slice(body.as_bytes());
        let text = std::str::from_utf8(&body).unwrap();
        let message = crate::message::message(&body, text).unwrap();
        assert!(message.push.is_some());
        let sent = message.without_push();
        let text = String::from_utf8_lossy(sent.params.as_bytes()).into_owned();
        assert!(
            !text.contains("s3cret") && text.contains(r#""historyLength":2"#),
            "{text}"
        );
        assert!(text.contains(r#""messageId":"m""#) && sent.push.is_none());
    }

    #[test]
    fn who_speaks_0_3_is_told_a_task() {
        let told = |event: &str| {
            let task = task_of_old(&of(event))?;
            serde_json::from_slice::<serde_json::Value>(task.as_bytes()).ok()
        };
        let expected = serde_json::json!({
            "kind": "task", "id": "t", "contextId": "c", "status": { "state": "completed" },
        });
        for event in [
            r#"{"task":{"id":"t","contextId":"c","status":{"state":"TASK_STATE_COMPLETED"}}}"#,
            r#"{"statusUpdate":{"taskId":"t","contextId":"c","status":{"state":"TASK_STATE_COMPLETED"}}}"#,
        ] {
            assert_eq!(told(event), Some(expected.clone()), "{event}");
        }
        let artifact = r#"{"artifactUpdate":{"taskId":"t","artifact":{"artifactId":"a"}}}"#;
        assert_eq!(told(artifact), None);
    }

    #[test]
    fn what_agents_post_is_an_event_or_a_task() {
        let task = r#"{"id":"t1","status":{"state":"TASK_STATE_WORKING"}}"#;
        let event = format!(r#"{{"task":{task}}}"#);
        for body in [task, &event] {
            let notice = notice("s", of(body)).unwrap();
            assert_eq!(notice.event, of(&event));
            assert!(!format!("{notice:?}").contains("secret"));
        }
        let old = r#"{"kind":"task","id":"t1","status":{"state":"working"}}"#;
        assert_eq!(notice("s", of(old)).unwrap().event, of(&event));
        for body in [
            "[]",
            "{}",
            r#"{"kind":"task"}"#,
            r#"{"task":{}}"#,
            r#"{"task":{},"message":{}}"#,
        ] {
            assert!(notice("s", of(body)).is_err(), "{body}");
        }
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
                verb: crate::call::PushVerb::List,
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
