//! How much of a task's history an answer has. In A2A 1.0 a length of 0 is none of it, in
//! 0.3 it is all: an agent of 0.3 cannot be told to leave it out.

use kgents_types::Payload;

use super::Object;

/// Whether a request object of A2A 1.0 wants no history.
pub(crate) fn wants_no_history(asked: Object, params: &Payload) -> bool {
    let length = match asked {
        Object::Send => params
            .member("configuration")
            .and_then(|configuration| configuration.member("historyLength")),
        Object::TaskQuery => params.member("historyLength"),
        _ => None,
    };
    length.is_some_and(|length| length.as_bytes() == "0")
}

/// An answer of A2A 1.0 without the history of its task.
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
