//! Routes a request by method and path, and calls the reflex.

use kgents_decide_wire::{Answer, Body, Refusal, from_json, to_json};
use serde::de::DeserializeOwned;

use crate::ask::{Ask, AskAboutCall, Entry, Fault, Reaction, Stimulus, call};

/// Path of the reflex list. Each reflex is at `/reflexes/NAME`.
const PATH: &str = "/reflexes";
/// The error for an unknown path.
const NOT_FOUND: Refusal = Refusal::Path { list: PATH };
const STIMULUS_HINT: &str = "the body must be {\"stimulus\": …, \"memory\": […]}, with the records \
     of `kgents:reflex/react`";
const CALL_HINT: &str = "the body must be {\"call\": …, \"memory\": […]}, with the records of \
     `kgents:call-reflex/inspect`";

/// The environment variables that the application's manifest sets for a component.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a> {
    /// The name of the component's reflex.
    pub own: Option<&'a str>,
    /// The manifests of all reflexes as a JSON array, for the component that serves the list.
    pub list: Option<&'a str>,
}

/// Whether the request body must be read to produce the response.
#[must_use]
pub fn has_body(method: &str, target: &str) -> bool {
    method == "POST" && !matches!(name(target), Ok(None) | Err(_))
}

/// Answers one request. `target` is the path with its query, as received. `run` runs the reflex.
#[must_use]
pub fn handle(
    method: &str,
    target: &str,
    names: Names<'_>,
    run: impl FnOnce() -> Result<Vec<u8>, Refusal>,
) -> Answer {
    let json = name(target).and_then(|name| match (name, method) {
        // HEAD is GET without its body, which the server leaves out.
        (None, "GET" | "HEAD") => {
            let list = names.list.ok_or(NOT_FOUND)?;
            Ok(format!("{{\"reflexes\":{list}}}").into_bytes())
        }
        (None, _) => Err(Refusal::Method { allowed: "GET" }),
        _ if name != names.own => Err(NOT_FOUND),
        (_, "POST") => run(),
        _ => Err(Refusal::Method { allowed: "POST" }),
    });
    json.map_or_else(|refusal| refusal.answer(), Answer::ok)
}

/// Runs a reflex without `calls` on a request's body, and returns its result as JSON.
///
/// # Errors
/// If the body is not a stimulus with a memory.
pub fn react(
    body: Body<'_>,
    reflex: impl FnOnce(&Stimulus, &[Entry]) -> Result<Reaction, Fault>,
) -> Result<Vec<u8>, Refusal> {
    let Ask { stimulus, memory } = parse(body, STIMULUS_HINT)?;
    to_json(&reflex(&stimulus, &memory)).map_err(Refusal::Unwritable)
}

/// Runs a reflex with `calls` on a request's body, and returns its result as JSON.
///
/// # Errors
/// If the body is not a call with a memory.
pub fn inspect(
    body: Body<'_>,
    reflex: impl FnOnce(&call::Call, &[call::Entry]) -> Result<call::Reaction, call::Fault>,
) -> Result<Vec<u8>, Refusal> {
    let AskAboutCall { call, memory } = parse(body, CALL_HINT)?;
    to_json(&reflex(&call, &memory)).map_err(Refusal::Unwritable)
}

fn parse<T: DeserializeOwned>(body: Body<'_>, hint: &str) -> Result<T, Refusal> {
    from_json(body.whole()?).map_err(|wrong| Refusal::Body {
        wrong,
        hint: hint.to_owned(),
    })
}

/// Extracts the reflex name from the path. Returns `None` for the path of the list.
fn name(target: &str) -> Result<Option<&str>, Refusal> {
    let (path, query) = match target.split_once('?') {
        Some((path, query)) => (path, query),
        None => (target, ""),
    };
    let suffix = path.strip_prefix(PATH).ok_or(NOT_FOUND)?;
    let name = match suffix {
        "" | "/" => None,
        _ => Some(suffix.strip_prefix('/').ok_or(NOT_FOUND)?),
    };
    if query.is_empty() {
        Ok(name)
    } else {
        Err(Refusal::Query)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const LISTED: &str =
        r#"[{"name": "first", "cost": 1}, {"name": "guard", "calls": {}}, {"name": "second"}]"#;

    /// Fires, and returns its memory.
    fn first(_: &Stimulus, memory: &[Entry]) -> Result<Reaction, Fault> {
        Ok(Reaction {
            fired: true,
            actions: Vec::new(),
            memory: Some(memory.to_vec()),
        })
    }

    fn second(_: &Stimulus, _: &[Entry]) -> Result<Reaction, Fault> {
        Err(Fault {
            place: "when".into(),
            reason: "division by zero".into(),
        })
    }

    fn guard(call: &call::Call, _: &[call::Entry]) -> Result<call::Reaction, call::Fault> {
        let reason = format!("the rule saw {} bytes", call.text.len());
        Ok(call::Reaction {
            fired: true,
            actions: vec![call::Action::Deny(reason)],
            changes: Vec::new(),
            memory: None,
        })
    }

    /// Routes as the application does: `first` has the wildcard route.
    fn check(method: &str, target: &str, body: &Value, status: u16, expected: &Value) {
        let text = body.to_string();
        let body = Body::Whole(text.as_bytes());
        let names = |own| Names {
            own: Some(own),
            list: Some(LISTED),
        };
        let answer = match target.trim_end_matches('?') {
            "/reflexes/guard" => handle(method, target, names("guard"), || inspect(body, guard)),
            "/reflexes/second" => handle(method, target, names("second"), || react(body, second)),
            _ => handle(method, target, names("first"), || react(body, first)),
        };
        let response: Value = serde_json::from_slice(&answer.body).unwrap();
        assert_eq!(answer.status, status, "{method} {target}: {response}");
        let response = match response.pointer("/error/details/0/reason") {
            Some(reason) => reason,
            None => &response,
        };
        assert_eq!(response, expected, "{method} {target}");
    }

    #[test]
    fn a_stimulus_is_answered_with_the_reaction() {
        let memory =
            json!([{"name": "last", "value": {"moment": {"seconds": 1, "nanoseconds": 0}}}]);
        let ask = json!({
            "stimulus": {"now": {"seconds": 7, "nanoseconds": 5}, "cause": {"sense": [{
                "kind": "WARNING", "source": "b-gent", "intensity": 0.5,
                "emittedAt": {"seconds": 6, "nanoseconds": 0},
            }]}},
            "memory": memory,
        });
        let ok = json!({"ok": {"fired": true, "actions": [], "memory": memory}});
        check("POST", "/reflexes/first", &ask, 200, &ok);
        let err = json!({"err": {"place": "when", "reason": "division by zero"}});
        check("POST", "/reflexes/second?", &ask, 200, &err);
        let list = json!({"reflexes": [{"name": "first", "cost": 1}, {"name": "guard", "calls": {}}, {"name": "second"}]});
        check("GET", "/reflexes/", &Value::Null, 200, &list);
    }

    #[test]
    fn a_call_with_four_mebibytes_of_escaped_text_is_inspected() {
        let ask = json!({"memory": [], "call": {
            "now": {"seconds": 7, "nanoseconds": 0}, "kind": "model", "method": "", "caller": "",
            "groups": [], "origin": "", "tool": "", "arguments": [], "model": "", "budgetLeft": 1.0,
            "headers": [], "text": "\n".repeat(4 << 20), "parts": [],
        }});
        let actions = json!([{"deny": "the rule saw 4194304 bytes"}]);
        let ok = json!({"ok": {"fired": true, "actions": actions, "changes": []}});
        check("POST", "/reflexes/guard", &ask, 200, &ok);
        check(
            "POST",
            "/reflexes/first",
            &ask,
            400,
            &json!("INVALID_PARAMS"),
        );
    }

    #[test]
    fn invalid_requests_get_a_status_and_a_reason() {
        let null = &Value::Null;
        for (method, target, status, reason) in [
            ("POST", "/reflexes/third", 404, "METHOD_NOT_FOUND"),
            ("POST", "/reflexes/first/", 404, "METHOD_NOT_FOUND"),
            ("GET", "/reflexesfirst", 404, "METHOD_NOT_FOUND"),
            ("GET", "/reflexes/first", 405, "METHOD_NOT_ALLOWED"),
            ("POST", "/reflexes", 405, "METHOD_NOT_ALLOWED"),
            ("POST", "/reflexes/first?now=1", 400, "INVALID_PARAMS"),
            ("POST", "/reflexes/first", 400, "INVALID_PARAMS"),
        ] {
            check(method, target, null, status, &json!(reason));
        }
        assert!(has_body("POST", "/reflexes/first"));
        assert!(!has_body("POST", "/reflexes") && !has_body("GET", "/reflexes/first"));
    }
}
