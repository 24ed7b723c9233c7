//! Routes a request by method and path, and calls the reflex.

use kgents_decide_wire::{Answer, Body, Refusal, from_json, to_json};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::ask::{Ask, AskAboutCall, Entry, Fault, Reaction, Stimulus, call};

/// Path of the reflex list. Each reflex is at `/reflexes/NAME`.
const PATH: &str = "/reflexes";
/// The error for an unknown path.
const NOT_FOUND: Refusal = Refusal::Path { list: PATH };
const STIMULUS_HINT: &str = "the body must be {\"stimulus\": …, \"memory\": […]}, with the records \
     of `kgents:reflex/react`";
const CALL_HINT: &str = "the body must be {\"call\": …, \"memory\": […]}, with the records of \
     `kgents:call-reflex/inspect`";

/// The reflexes of the application.
pub trait Reflexes {
    /// Returns the list of reflexes.
    fn list(&self) -> &List;

    /// Runs the reflex at index `place` among the listed reflexes without `calls`.
    ///
    /// # Errors
    /// If the rule fails to evaluate for this input.
    fn react(&self, place: usize, stimulus: &Stimulus, memory: &[Entry])
    -> Result<Reaction, Fault>;

    /// Runs the reflex at index `place` among the listed reflexes with `calls`.
    ///
    /// # Errors
    /// If the rule fails to evaluate for this input.
    fn inspect(&self, place: usize, ask: &AskAboutCall) -> Result<call::Reaction, call::Fault>;
}

/// The reflex manifests as JSON text, and the names parsed from it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List {
    text: String,
    names: Vec<String>,
    /// The names of the reflexes with `calls`, which `names` omits.
    call_names: Vec<String>,
}

/// The manifest fields that routing needs.
#[derive(Deserialize)]
struct Named {
    name: String,
    calls: Option<IgnoredAny>,
}

impl List {
    /// Parses a JSON array of manifests. Invalid input gives an empty list.
    #[must_use]
    pub fn read(text: String) -> Self {
        let (all, text) = match serde_json::from_str::<Vec<Named>>(&text) {
            Ok(all) => (all, text),
            Err(_) => (Vec::new(), "[]".to_owned()),
        };
        let names = |has_calls: bool| {
            let of_world = all.iter().filter(|one| one.calls.is_some() == has_calls);
            of_world.map(|one| one.name.clone()).collect()
        };
        Self {
            text,
            names: names(false),
            call_names: names(true),
        }
    }
}

/// Whether the request body must be read to produce the response.
#[must_use]
pub fn has_body(method: &str, target: &str) -> bool {
    method == "POST" && !matches!(name(target), Ok(None) | Err(_))
}

/// Answers one request. `target` is the path with its query, as received.
#[must_use]
pub fn handle(method: &str, target: &str, body: Body<'_>, reflexes: &impl Reflexes) -> Answer {
    match answer(method, target, body, reflexes) {
        Ok(json) => Answer::ok(json),
        Err(refusal) => refusal.answer(),
    }
}

fn answer(
    method: &str,
    target: &str,
    body: Body<'_>,
    reflexes: &impl Reflexes,
) -> Result<Vec<u8>, Refusal> {
    let Some(name) = name(target)? else {
        // HEAD is GET without its body, which the server leaves out.
        return match method {
            "GET" | "HEAD" => Ok(format!("{{\"reflexes\":{}}}", reflexes.list().text).into_bytes()),
            _ => Err(Refusal::Method { allowed: "GET" }),
        };
    };
    let find = |names: &[String]| names.iter().position(|known| known == name);
    let list = reflexes.list();
    let call_place = find(&list.call_names);
    let place = call_place.or_else(|| find(&list.names)).ok_or(NOT_FOUND)?;
    if method != "POST" {
        return Err(Refusal::Method { allowed: "POST" });
    }
    let json = if call_place.is_some() {
        to_json(&reflexes.inspect(place, &parse(body, CALL_HINT)?))
    } else {
        let Ask { stimulus, memory } = parse(body, STIMULUS_HINT)?;
        to_json(&reflexes.react(place, &stimulus, &memory))
    };
    json.map_err(Refusal::Unwritable)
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

    /// Fake reflexes: `first` fires and returns its memory, `second` faults, and `guard` denies.
    struct Fakes(List);

    impl Reflexes for Fakes {
        fn list(&self) -> &List {
            &self.0
        }

        fn react(&self, place: usize, _: &Stimulus, memory: &[Entry]) -> Result<Reaction, Fault> {
            if place == 1 {
                return Err(Fault {
                    place: "when".into(),
                    reason: "division by zero".into(),
                });
            }
            Ok(Reaction {
                fired: true,
                actions: Vec::new(),
                memory: Some(memory.to_vec()),
            })
        }

        fn inspect(&self, place: usize, ask: &AskAboutCall) -> Result<call::Reaction, call::Fault> {
            let reason = format!("rule {place} saw {} bytes", ask.call.text.len());
            Ok(call::Reaction {
                fired: true,
                actions: vec![call::Action::Deny(reason)],
                changes: Vec::new(),
                memory: None,
            })
        }
    }

    fn check(method: &str, target: &str, body: &Value, status: u16, expected: &Value) {
        let fakes = Fakes(List::read(LISTED.to_owned()));
        let body = body.to_string();
        let answer = handle(method, target, Body::Whole(body.as_bytes()), &fakes);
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
        let actions = json!([{"deny": "rule 0 saw 4194304 bytes"}]);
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
