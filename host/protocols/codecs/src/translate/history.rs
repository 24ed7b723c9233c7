//! Removes task history from responses. `historyLength: 0` means none in A2A 1.0 and all in
//! 0.3, so a 0.3 agent cannot be asked to omit it.

use kgents_types::Payload;

use super::Object;

/// Whether a request object of A2A 1.0 wants no history.
pub(crate) fn wants_no_history(object: Object, params: &Payload) -> bool {
    let length = match object {
        Object::Send => params
            .member("configuration")
            .and_then(|configuration| configuration.member("historyLength")),
        Object::TaskQuery => params.member("historyLength"),
        _ => None,
    };
    length.is_some_and(|length| length.as_bytes() == "0")
}

/// Removes the task's history from an A2A 1.0 response.
pub(crate) fn without_history(object: Object, payload: &Payload) -> Payload {
    let none = [("history", None)];
    if object == Object::Task {
        return payload.amended(&none);
    }
    let Some(task) = payload.member("task") else {
        return payload.clone();
    };
    payload.amended(&[("task", Some(task.amended(&none)))])
}
