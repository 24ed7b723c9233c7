//! Decodes the push notifications that agents send, and encodes them for receivers of
//! A2A 0.3. Source: A2A 1.0.1 §4.3.

use kgents_types::push::task_event;
use kgents_types::result_metadata::{self, Shape};
use kgents_types::validate::{check_id, invalid};
use kgents_types::{Dialect, Failure, Payload, PushNotification, json};

use crate::jsonrpc::ambiguous;
use crate::message::failure;
use crate::translate::{self, Object};

/// Decodes an agent's notification: a `StreamResponse`, a bare task, or an A2A 0.3 object.
pub(crate) fn notification(secret: &str, body: Payload) -> Result<PushNotification, Failure> {
    check_id("the path", secret)?;
    let text = json::text(body.as_bytes()).map_err(failure)?;
    let event = match result_metadata::check(text, Shape::Stream) {
        Ok(()) => body,
        Err(_) if body.member("kind").is_some() => event_03(&body, text)?,
        Err(_) if result_metadata::check(text, Shape::Task).is_ok() => task_event(&body),
        Err(error) => return Err(invalid(error.to_string())),
    };
    Ok(PushNotification {
        secret: secret.to_owned(),
        event,
    })
}

/// Decodes an A2A 0.3 notification, which is recognized by its `kind`.
fn event_03(body: &Payload, text: &str) -> Result<Payload, Failure> {
    let json = body.as_bytes();
    let event = translate::read(Dialect::Json03, Object::Outcome, json, text).map_err(ambiguous)?;
    let text = json::text(event.as_bytes()).map_err(failure)?;
    result_metadata::check(text, Shape::Stream).map_err(|error| invalid(error.to_string()))?;
    Ok(event)
}

/// Converts an event to an A2A 0.3 notification, which is a bare task. Returns `None` for an event
/// without a status, which a task requires. Source: A2A 0.3.0 §9.5.
#[must_use]
pub fn notification_03(event: &Payload) -> Option<Payload> {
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
    fn the_callers_webhook_is_not_forwarded_to_the_agent() {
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
    fn a_receiver_of_0_3_gets_a_task() {
        let convert = |event: &str| {
            let task = notification_03(&of(event))?;
            serde_json::from_slice::<serde_json::Value>(task.as_bytes()).ok()
        };
        let expected = serde_json::json!({
            "kind": "task", "id": "t", "contextId": "c", "status": { "state": "completed" },
        });
        for event in [
            r#"{"task":{"id":"t","contextId":"c","status":{"state":"TASK_STATE_COMPLETED"}}}"#,
            r#"{"statusUpdate":{"taskId":"t","contextId":"c","status":{"state":"TASK_STATE_COMPLETED"}}}"#,
        ] {
            assert_eq!(convert(event), Some(expected.clone()), "{event}");
        }
        let artifact = r#"{"artifactUpdate":{"taskId":"t","artifact":{"artifactId":"a"}}}"#;
        assert_eq!(convert(artifact), None);
    }

    #[test]
    fn a_notification_is_an_event_or_a_task() {
        let task = r#"{"id":"t1","status":{"state":"TASK_STATE_WORKING"}}"#;
        let event = format!(r#"{{"task":{task}}}"#);
        for body in [task, &event] {
            let notice = notification("s", of(body)).unwrap();
            assert_eq!(notice.event, of(&event));
            assert!(!format!("{notice:?}").contains("secret"));
        }
        let old = r#"{"kind":"task","id":"t1","status":{"state":"working"}}"#;
        assert_eq!(notification("s", of(old)).unwrap().event, of(&event));
        for body in [
            "[]",
            "{}",
            r#"{"kind":"task"}"#,
            r#"{"task":{}}"#,
            r#"{"task":{},"message":{}}"#,
        ] {
            assert!(notification("s", of(body)).is_err(), "{body}");
        }
    }
}
