//! Routes a request by method and path, and calls the reflex.

use kgents_decide_wire::{Answer, Body, Refusal, from_json, to_json};
use serde::Deserialize;

use crate::ask::{Ask, Entry, Fault, Reaction, Stimulus};

/// Where the list of reflexes is; each is below it, under its name.
const PATH: &str = "/reflexes";
/// What a path is told that leads to nothing.
const NOWHERE: Refusal = Refusal::Path { list: PATH };

/// The reflexes of the application.
pub trait Reflexes {
    /// Which there are.
    fn list(&self) -> &List;

    /// Lets the one of this place in the list react.
    ///
    /// # Errors
    /// When its rule has no value for this.
    fn react(&self, place: usize, stimulus: &Stimulus, memory: &[Entry])
    -> Result<Reaction, Fault>;
}

/// What the reflexes say of themselves, as JSON, and their names from it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List {
    text: String,
    names: Vec<String>,
}

/// What of a manifest is read here.
#[derive(Deserialize)]
struct Named {
    name: String,
}

impl List {
    /// Reads a JSON list of manifests; what is none is an empty one.
    #[must_use]
    pub fn read(text: String) -> Self {
        match serde_json::from_str::<Vec<Named>>(&text) {
            Ok(all) => Self {
                names: all.into_iter().map(|one| one.name).collect(),
                text,
            },
            Err(_) => Self {
                text: "[]".to_owned(),
                names: Vec::new(),
            },
        }
    }
}

/// Whether the answer depends on the body; else it need not be read.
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
    let mut names = reflexes.list().names.iter();
    let place = names.position(|known| known == name).ok_or(NOWHERE)?;
    if method != "POST" {
        return Err(Refusal::Method { allowed: "POST" });
    }
    let Ask { stimulus, memory } = from_json(body.whole()?).map_err(|wrong| Refusal::Body {
        wrong,
        hint: "the body must be {\"stimulus\": …, \"memory\": […]}, with the records of \
             `kgents:reflex/react`"
            .to_owned(),
    })?;
    to_json(&reflexes.react(place, &stimulus, &memory)).map_err(Refusal::Unwritable)
}

/// The reflex that is asked; `None` for their list.
fn name(target: &str) -> Result<Option<&str>, Refusal> {
    let (path, query) = match target.split_once('?') {
        Some((path, query)) => (path, query),
        None => (target, ""),
    };
    let below = path.strip_prefix(PATH).ok_or(NOWHERE)?;
    let name = match below {
        "" | "/" => None,
        _ => Some(below.strip_prefix('/').ok_or(NOWHERE)?),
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

    const LISTED: &str = r#"[{"name": "first", "cost": 1}, {"name": "second"}]"#;

    /// Two reflexes: the first fires and gives its memory back, the second cannot.
    struct Two(List);

    impl Reflexes for Two {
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
    }

    fn check(method: &str, target: &str, body: &Value, status: u16, expected: &Value) {
        let two = Two(List::read(LISTED.to_owned()));
        let body = body.to_string();
        let answer = handle(method, target, Body::Whole(body.as_bytes()), &two);
        let told: Value = serde_json::from_slice(&answer.body).unwrap();
        assert_eq!(answer.status, status, "{method} {target}: {told}");
        let told = match told.pointer("/error/details/0/reason") {
            Some(reason) => reason,
            None => &told,
        };
        assert_eq!(told, expected, "{method} {target}");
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
        let list = json!({"reflexes": [{"name": "first", "cost": 1}, {"name": "second"}]});
        check("GET", "/reflexes/", &Value::Null, 200, &list);
    }

    #[test]
    fn what_cannot_be_answered_says_why() {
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
