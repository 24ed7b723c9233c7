//! Finds names and comparisons that probably never match, such as `request.tool == "notes__write"`.
//! Unlike those in `impossible`, they are warnings: some can match, and releases accepted the rest.

use kgents_engine::reflexes::{CallKind, CallTrigger, Phase};

use super::impossible;
use super::scope::Scope;
use crate::program::{Expr, Field, Function, Kind, Literal};
use crate::spec::Role;

/// A warning's message and hint.
pub type Doubt = (String, String);

/// Checks the name of a tool.
pub fn tool(name: &str) -> Option<Doubt> {
    let (_, own) = name.rsplit_once("__")?;
    let message = format!("rules see a tool by its name at the server, not as `{name}`");
    let hint = match own {
        "" => "name the server with `to` in the trigger".to_owned(),
        _ => format!("write `{own}`, and name the server with `to` in the trigger"),
    };
    Some((message, hint))
}

/// Checks the agent in a trigger's `to`.
pub fn agent(to: &str, calls: Option<&CallTrigger>) -> Option<Doubt> {
    if let Some((server, tool)) = to.split_once("__") {
        let hint = format!("write `to: {server}`, and test `request.tool == \"{tool}\"` in `when`");
        return Some(("`to` names an agent, not a tool".to_owned(), hint));
    }
    calls?.kinds.contains(&CallKind::Models).then(|| {
        let message = "`to` names an agent, so this rule sees no model call";
        let hint = "remove `models` from `calls`, or remove `to` and test `request.model`";
        (message.to_owned(), hint.to_owned())
    })
}

/// Checks that the calls usually have text with one of these roles.
pub fn roles(roles: &[Role], calls: &CallTrigger) -> Option<Doubt> {
    let usual = calls
        .kinds
        .iter()
        .flat_map(|kind| match (kind, calls.phase) {
            (CallKind::Tools, _) => &["tool"][..],
            (CallKind::Messages, Phase::Request) => &["user"],
            (CallKind::Models, Phase::Request) => &Role::NAMES,
            (_, Phase::Response) => &["assistant", "tool"],
        });
    let names: Vec<String> = roles
        .iter()
        .map(|role| format!("{role:?}").to_lowercase())
        .collect();
    let usual: std::collections::BTreeSet<&str> = usual.copied().collect();
    names.iter().all(|name| !usual.contains(&**name)).then(|| {
        let names = names.join("` or `");
        let usual = Vec::from_iter(usual).join("` or `");
        let message = format!("with this trigger, text does not have the role `{names}`");
        (message, format!("use `{usual}`"))
    })
}

/// Checks a call of an operator or a function.
pub(super) fn call(function: Function, operands: &[Expr], scope: Scope<'_>) -> Option<Doubt> {
    use Function as F;
    let [left, right] = operands else {
        return None;
    };
    let compare = |value: &Expr, literal: &Expr| {
        let text = literal.literal_text()?;
        let has_capital = || text.contains(|c: char| c.is_ascii_uppercase());
        match value.kind {
            Kind::Field(_, Field::CallTool) => tool(text),
            _ => (is_lower_case(value) && has_capital()).then(|| capitals(text)),
        }
    };
    match (function, &left.kind, &right.kind) {
        (F::Equal | F::NotEqual | F::Contains | F::StartsWith | F::EndsWith, ..) => {
            compare(left, right).or_else(|| compare(right, left))
        }
        (F::In, _, Kind::List(items)) => items.iter().find_map(|item| compare(left, item)),
        (F::In, ..) => compare(right, left),
        (F::Index, Kind::Field(_, Field::CallTextByRole), _) => {
            let role = serde_json::from_value(right.literal_text()?.into()).ok()?;
            roles(&[role], scope.calls?)
        }
        _ => None,
    }
}

/// Checks `["a", "b"].exists(x, text.contains(x))` as if it were written out for each item.
pub(super) fn each_item(list: &Expr, local: u32, test: &Expr, scope: Scope<'_>) -> Option<Doubt> {
    let (Kind::List(items), Kind::Call(function, operands)) = (&list.kind, &test.kind) else {
        return None;
    };
    let position = operands
        .iter()
        .position(|operand| operand.kind == Kind::Local(local))?;
    let mut operands = operands.clone();
    items.iter().find_map(|item| {
        item.clone_into(operands.get_mut(position)?);
        let reason = || impossible::comparison(*function, &operands, scope);
        call(*function, &operands, scope).or_else(|| Some((reason()?, "correct that item".into())))
    })
}

/// Checks `text.matches(pattern)`.
pub(super) fn pattern(text: &Expr, pattern: &str) -> Option<Doubt> {
    if let Kind::Field(_, Field::CallTool) = text.kind {
        return tool(pattern);
    }
    // Capitals in a class, a flag, a group's name or an escape need not match themselves.
    let is_plain = !["(?", "[", r"\p", r"\P", r"\x"]
        .iter()
        .any(|syntax| pattern.contains(syntax));
    let mut pairs = " ".chars().chain(pattern.chars()).zip(pattern.chars());
    let has_capital = pairs.any(|(before, letter)| before != '\\' && letter.is_ascii_uppercase());
    (is_lower_case(text) && is_plain && has_capital).then(|| capitals(pattern))
}

/// Checks `x == "a" && x == "b"`, and with `NotEqual` its negation `x != "a" || x != "b"`.
pub(super) fn chain(all: &Expr, comparison: Function) -> Option<Doubt> {
    let mut pending = vec![all];
    let mut seen = Vec::<(&Expr, &str)>::new();
    while let Some(part) = pending.pop() {
        if std::mem::discriminant(&part.kind) == std::mem::discriminant(&all.kind) {
            pending.extend(part.parts());
        } else if let Kind::Call(function, operands) = &part.kind
            && *function == comparison
            && let [
                value,
                Expr {
                    kind: Kind::Literal(Literal::String(text)),
                    ..
                },
            ] = &operands[..]
        {
            if let Some((_, other)) = seen
                .iter()
                .find(|(earlier, other)| *earlier == value && other != text)
            {
                let message = format!(
                    "no value is both `{text}` and `{other}`, so this always has the same result"
                );
                return Some((
                    message,
                    "check the choice of `&&` and `||`, or use `in`".into(),
                ));
            }
            seen.push((value, text));
        }
    }
    None
}

fn is_lower_case(value: &Expr) -> bool {
    match &value.kind {
        Kind::Call(Function::LowerAscii, _) => true,
        Kind::Call(Function::Trim | Function::Split | Function::Index, operands) => {
            operands.first().is_some_and(is_lower_case)
        }
        _ => false,
    }
}

fn capitals(text: &str) -> Doubt {
    let message = format!("a lower-case string never matches the capitals in `{text}`");
    (message, "write it in lower case".to_owned())
}
