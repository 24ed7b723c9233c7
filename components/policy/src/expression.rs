//! Reads and builds expressions in Cedar's JSON policy format.
//! Source: <https://docs.cedarpolicy.com/policies/json-format.html>.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use serde_json::{Number, Value, json};

use crate::comparison::{Comparison, Test, View};
use crate::logic::Logic;

/// The context attribute with the arguments.
pub(crate) const ARGUMENTS: &str = "args";
/// The context attributes that show the arguments, in the order of [`View`].
pub(crate) const VIEWS: [&str; 5] = [ARGUMENTS, "path_of", "host_of", "domain_of", "lowercase"];
/// The context attributes that describe a call.
pub(crate) const CALL: [&str; 9] = {
    let [args, path, host, domain, lowercase] = VIEWS;
    [
        "tool",
        "prompt",
        "uri",
        "annotations",
        args,
        path,
        host,
        domain,
        lowercase,
    ]
};

/// The view of the arguments that a context attribute gives.
pub(crate) fn view(attribute: &str) -> Option<View> {
    let views = [
        View::Written,
        View::Path,
        View::Host,
        View::Domain,
        View::Lowercase,
    ];
    let mut named = VIEWS.into_iter().zip(views);
    named.find_map(|(name, view)| (name == attribute).then_some(view))
}

/// An expression's operator and its operands.
pub(crate) fn parts(expression: &Value) -> Option<(&str, &Value)> {
    let (operator, operands) = expression.as_object()?.iter().next()?;
    Some((operator, operands))
}

/// Calls `visit` for every JSON value in `expression`.
pub(crate) fn walk<'a>(expression: &'a Value, mut visit: impl FnMut(&'a Value)) {
    let mut pending = vec![expression];
    while let Some(value) = pending.pop() {
        visit(value);
        match value {
            Value::Array(elements) => pending.extend(elements),
            Value::Object(members) => pending.extend(members.values()),
            _ => {}
        }
    }
}

/// Whether an expression accesses an attribute with one of these names. No entity has such an
/// attribute, so this also finds `context` behind an `if` or in a record.
pub(crate) fn reads(expression: &Value, names: &[&str]) -> bool {
    let mut is_found = false;
    walk(expression, |value| {
        let name = value.get("attr").map(|name| name.get(0).unwrap_or(name));
        is_found |= name
            .and_then(Value::as_str)
            .is_some_and(|name| names.contains(&name));
    });
    is_found
}

/// The view and the path of each argument that an expression reads. An empty path stands for all.
pub(crate) fn argument_paths(expression: &Value) -> Vec<(View, Vec<String>)> {
    let mut paths = Vec::new();
    let mut pending = vec![expression];
    while let Some(value) = pending.pop() {
        if let Some(path) = context_path(value) {
            let split = path.split_first();
            paths.extend(split.and_then(|(first, rest)| Some((view(first)?, rest.to_vec()))));
            continue;
        }
        // Here `context` is behind an `if` or in a record.
        let name = value.get("attr").map(|name| name.get(0).unwrap_or(name));
        paths.extend(name.and_then(|name| Some((view(name.as_str()?)?, Vec::new()))));
        match value {
            Value::Array(elements) => pending.extend(elements),
            Value::Object(members) => pending.extend(members.values()),
            _ => {}
        }
    }
    paths
}

/// The attribute names of `context.a.b` or `context.a has b`.
pub(crate) fn context_path(expression: &Value) -> Option<Vec<String>> {
    match parts(expression)? {
        ("Var", name) => (name == "context").then(Vec::new),
        ("." | "has", operands) => {
            let mut path = context_path(operands.get("left")?)?;
            let names = operands.get("attr")?;
            let names = names
                .as_array()
                .map_or(std::slice::from_ref(names), Vec::as_slice);
            path.extend(names.iter().filter_map(Value::as_str).map(str::to_owned));
            Some(path)
        }
        _ => None,
    }
}

/// The context path and the test of a `like`, or of an equality or ordering against literals.
pub(crate) fn comparison(expression: &Value) -> Option<(Vec<String>, Logic<Test>)> {
    let (operator, operands) = parts(expression)?;
    let accessed = |side: &Value| side.get(".").and_then(|_| context_path(side));
    let left = operands.get("left").or(operands.get(0))?;
    if operator == "like" {
        return Some((accessed(left)?, Logic::Atom(Test::Like(pattern(operands)?))));
    }
    let right = operands.get("right").or(operands.get(1))?;
    let (path, other, is_reversed) = match accessed(left) {
        Some(path) => (path, right, false),
        None => (accessed(right)?, left, true),
    };
    let order = |accepted: &'static [Ordering], reversed| {
        let accepted = if is_reversed { reversed } else { accepted };
        Some(Test::Order(accepted, number(other)?))
    };
    let test = match (operator, is_reversed) {
        ("<" | "lessThan", _) => order(&[Less], &[Greater])?,
        (">" | "greaterThan", _) => order(&[Greater], &[Less])?,
        ("<=" | "lessThanOrEqual", _) => order(&[Less, Equal], &[Greater, Equal])?,
        (">=" | "greaterThanOrEqual", _) => order(&[Greater, Equal], &[Less, Equal])?,
        ("==" | "!=", _) | ("contains", false) => Test::OneOf(vec![literal(other)?]),
        ("contains" | "containsAll", true) | ("containsAny", _) => {
            let elements = other.get("Set")?.as_array()?.iter();
            Test::OneOf(elements.map(literal).collect::<Option<_>>()?)
        }
        _ => return None,
    };
    Some(match operator {
        "!=" => (path, Logic::Atom(test).negated()),
        _ => (path, Logic::Atom(test)),
    })
}

/// Reads a formula whose atoms all compare the same argument, or the URI.
pub(crate) fn of_call(formula: &Logic<Value>, strict_result: bool) -> Option<Comparison> {
    let mut compared = None;
    let mut needs_list = false;
    let tests = formula.try_map(&mut |atom| {
        let (path, test) = comparison(atom)?;
        needs_list |= is_search(atom) || atom.get("containsAll").is_some();
        (*compared.get_or_insert_with(|| path.clone()) == path).then_some(test)
    })?;
    let mut path = compared?;
    let view = match path.as_mut_slice() {
        [only] if only == "uri" => View::Written,
        [first, _, ..] => view(&std::mem::replace(first, ARGUMENTS.to_owned()))?,
        _ => return None,
    };
    Some(Comparison {
        path,
        view,
        tests,
        // One string can have several addresses.
        needs_list: needs_list && view != View::Domain,
        strict_result,
    })
}

/// Whether a comparison asks if the compared list has some element, as `args.tags.contains("a")` does.
pub(crate) fn is_search(comparison: &Value) -> bool {
    comparison
        .pointer("/contains/left/.")
        .or(comparison.get("containsAny"))
        .is_some()
}

fn literal(expression: &Value) -> Option<Value> {
    match parts(expression)? {
        ("Value", literal) if literal.is_string() || literal.is_boolean() => Some(literal.clone()),
        ("Value" | "neg", _) => number(expression).map(Value::from),
        _ => None,
    }
}

/// The literal parts of a `like` pattern, with a wildcard between each two.
pub(crate) fn pattern(operands: &Value) -> Option<Vec<String>> {
    let mut parts = vec![String::new()];
    for element in operands.get("pattern")?.as_array()? {
        match element.get("Literal") {
            Some(literal) => parts.last_mut()?.push_str(literal.as_str()?),
            None => parts.push(String::new()),
        }
    }
    Some(parts)
}

fn number(expression: &Value) -> Option<Number> {
    match parts(expression)? {
        ("Value", literal) => literal.as_number().cloned(),
        ("neg", operand) => Some(number(operand.get("arg")?)?.as_i64()?.checked_neg()?.into()),
        ("decimal", arguments) => {
            Number::from_f64(arguments.pointer("/0/Value")?.as_str()?.parse().ok()?)
        }
        _ => None,
    }
}

/// The names and patterns that this one operation compares `context.tool` with.
pub(crate) fn tool_names(expression: &Value) -> Vec<String> {
    let Some((operator, operands)) = parts(expression) else {
        return Vec::new();
    };
    let is_tool = |side| {
        operands
            .get(side)
            .and_then(context_path)
            .is_some_and(|path| path == ["tool"])
    };
    let mut names = Vec::new();
    match operator {
        "like" if is_tool("left") => names.extend(pattern(operands).map(|parts| parts.join("*"))),
        "==" | "!=" | "contains" if is_tool("left") || is_tool("right") => {
            walk(operands, |value| {
                names.extend(
                    value
                        .get("Value")
                        .and_then(Value::as_str)
                        .map(str::to_owned),
                );
            })
        }
        _ => {}
    }
    names
}

pub(crate) fn context() -> Value {
    json!({ "Var": "context" })
}

pub(crate) fn attribute(of: Value, name: &str) -> Value {
    json!({ ".": { "left": of, "attr": name } })
}

pub(crate) fn has(of: Value, name: &str) -> Value {
    json!({ "has": { "left": of, "attr": name } })
}

/// `context has args.PATH`, for any names.
pub(crate) fn has_argument(path: &[String]) -> Logic<Value> {
    let mut holder = context();
    let names = [ARGUMENTS]
        .into_iter()
        .chain(path.iter().map(String::as_str));
    Logic::all(names.map(|name| {
        let inner = attribute(holder.clone(), name);
        Logic::Atom(has(std::mem::replace(&mut holder, inner), name))
    }))
}

pub(crate) fn not(operand: Value) -> Value {
    json!({ "!": { "arg": operand } })
}

pub(crate) fn binary(operator: &str, left: Value, right: Value) -> Value {
    json!({ operator: { "left": left, "right": right } })
}
