//! Finds comparisons with a value that the other side can never have, such as
//! `health.status == "down"`. They type-check, and the rule then silently never fires.

use std::ops::RangeInclusive;

use kgents_engine::reflexes::{CallKind, Trigger};
use kgents_types::{McpCall, PushVerb};

use super::scope::Scope;
use crate::formats::STATUSES;
use crate::program::{Expr, Field, Function, Kind, Literal, Type};

/// The request methods that reflexes see, apart from push notification and MCP methods.
const METHODS: [&str; 7] = [
    "SendMessage",
    "SendStreamingMessage",
    "GetTask",
    "CancelTask",
    "SubscribeToTask",
    "ListTasks",
    "Route",
];

/// The methods of calls to models.
const MODEL_METHODS: [&str; 10] = [
    "CreateChatCompletion",
    "CreateResponse",
    "CreateEmbedding",
    "CreateMessage",
    "CountMessageTokens",
    "GetResponse",
    "DeleteResponse",
    "ListResponseInputItems",
    "CompactResponse",
    "CountResponseInputTokens",
];
const OUTCOMES: [&str; 3] = ["ok", "error", "timeout"];
/// The value of `request.kind` for each kind of call.
const KINDS: [(CallKind, &str); 3] = [
    (CallKind::Messages, "message"),
    (CallKind::Tools, "tool"),
    (CallKind::Models, "model"),
];

/// If the call compares with an impossible value, returns an explanation.
pub(super) fn comparison(
    function: Function,
    operands: &[Expr],
    scope: Scope<'_>,
) -> Option<String> {
    use Function as F;
    let [left, right] = operands else {
        return None;
    };
    let equal = |value: &Expr, literal: &Expr| {
        wrong_text(value, literal, scope, |known, text| known == text)
            .or_else(|| out_of_range(value, literal, |range, n| range.contains(&n)))
    };
    match (function, &right.kind) {
        (F::Equal | F::NotEqual, _) => equal(left, right).or_else(|| equal(right, left)),
        (F::In, Kind::List(items)) => items.iter().find_map(|item| equal(left, item)),
        (F::Contains, _) => wrong_text(left, right, scope, |known, text| known.contains(text)),
        (F::StartsWith, _) => wrong_text(left, right, scope, |known, text| known.starts_with(text)),
        (F::EndsWith, _) => wrong_text(left, right, scope, |known, text| known.ends_with(text)),
        (F::Greater, _) => less(right, left, false),
        (F::GreaterEqual, _) => less(right, left, true),
        (F::Less, _) => less(left, right, false),
        (F::LessEqual, _) => less(left, right, true),
        _ => None,
    }
}

fn less(small: &Expr, large: &Expr, or_equal: bool) -> Option<String> {
    let holds = |a: f64, b: f64| a < b || (or_equal && a <= b);
    out_of_range(small, large, |range, n| holds(*range.start(), n))
        .or_else(|| out_of_range(large, small, |range, n| holds(n, *range.end())))
}

/// If the operands of `a && b && …` contradict each other, as in `hour >= 22 && hour < 6`, returns
/// an explanation.
pub(super) fn conjunction(all: &Expr) -> Option<String> {
    let mut pending = vec![all];
    let mut seen = Vec::new();
    while let Some(part) = pending.pop() {
        if let Kind::And(left, right) = &part.kind {
            pending.extend([&**left, &**right]);
        } else if let Some((value, bounds)) = bounds(part) {
            let is_disjoint = |(other, range): &(&Expr, RangeInclusive<f64>)| {
                *other == value && (range.end() < bounds.start() || bounds.end() < range.start())
            };
            if seen.iter().any(is_disjoint) {
                return Some(
                    "no number satisfies all of these conditions; did you mean `||`?".to_owned(),
                );
            }
            seen.push((value, bounds));
        }
    }
    None
}

/// Returns the expression that is compared with a number, and the range in which the comparison holds.
fn bounds(comparison: &Expr) -> Option<(&Expr, RangeInclusive<f64>)> {
    let Kind::Call(function, operands) = &comparison.kind else {
        return None;
    };
    let [value, literal] = operands.as_slice() else {
        return None;
    };
    let number = number(literal)?;
    let range = match function {
        Function::Equal => number..=number,
        Function::Less => f64::NEG_INFINITY..=number.next_down(),
        Function::LessEqual => f64::NEG_INFINITY..=number,
        Function::Greater => number.next_up()..=f64::INFINITY,
        Function::GreaterEqual => number..=f64::INFINITY,
        _ => return None,
    };
    Some((value, range))
}

/// The value of a literal; `None` for an int that a double may not hold exactly.
fn number(literal: &Expr) -> Option<f64> {
    match literal.kind {
        Kind::Literal(Literal::Double(number)) => Some(number),
        Kind::Literal(Literal::Int(number)) => i32::try_from(number).ok().map(f64::from),
        _ => None,
    }
}

/// Returns the values that `request.method` can have.
fn methods(scope: Scope<'_>) -> Vec<&'static str> {
    let mut methods = Vec::new();
    let has_tools = scope.calls.is_none() || scope.sees(CallKind::Tools);
    // An A2A message to an MCP server is a tool call.
    if has_tools || scope.sees(CallKind::Messages) {
        let push = [
            PushVerb::Create,
            PushVerb::Get,
            PushVerb::List,
            PushVerb::Delete,
        ];
        methods.extend(METHODS.into_iter().chain(push.map(PushVerb::method)));
    }
    if has_tools {
        methods.extend(McpCall::METHODS.into_iter().chain([McpCall::OTHER]));
    }
    if scope.sees(CallKind::Models) {
        methods.extend(MODEL_METHODS);
    }
    methods
}

/// Reports a string `literal` that no possible value of `value` matches.
fn wrong_text(
    value: &Expr,
    literal: &Expr,
    scope: Scope<'_>,
    matches: fn(&str, &str) -> bool,
) -> Option<String> {
    let Kind::Literal(Literal::String(text)) = &literal.kind else {
        return None;
    };
    let (name, known): (&str, Vec<&str>) = match (&value.kind, scope.trigger) {
        (Kind::Field(_, Field::ChangeStatus | Field::ChangeWas), _) => {
            ("a status", STATUSES.to_vec())
        }
        (Kind::Field(_, Field::RequestMethod), _) => ("`request.method`", methods(scope)),
        (Kind::Field(_, Field::ResponseOutcome), _) => ("an outcome", OUTCOMES.to_vec()),
        (Kind::Field(_, Field::CallKind), _) => {
            let seen = KINDS.into_iter().filter(|(kind, _)| scope.sees(*kind));
            (
                "with this trigger, `request.kind`",
                seen.map(|(_, name)| name).collect(),
            )
        }
        (Kind::Field(_, Field::PheromoneType), Trigger::Sense { kind, .. }) if !kind.is_empty() => {
            ("the sensed pheromone type", vec![kind])
        }
        (Kind::Field(_, Field::RequestTarget | Field::ChangeAgent), _)
            if text.contains(|c: char| !matches!(c, 'a'..='z' | '0'..='9' | '-')) =>
        {
            return Some(format!(
                "an agent name contains only a-z, 0-9 and `-`, so it never matches `{text}`"
            ));
        }
        (Kind::Call(Function::LowerAscii, operands), _)
            if is_computed(operands) && text.contains(|c: char| c.is_ascii_uppercase()) =>
        {
            return Some(format!("a lower-case string never matches `{text}`"));
        }
        (Kind::Call(Function::UpperAscii, operands), _)
            if is_computed(operands) && text.contains(|c: char| c.is_ascii_lowercase()) =>
        {
            return Some(format!("an upper-case string never matches `{text}`"));
        }
        _ => return None,
    };
    (!known.iter().any(|known| matches(known, text))).then(|| {
        format!(
            "{name} never matches `{text}`; it is one of {}",
            known.join(", ")
        )
    })
}

/// Reports a comparison with a number that can never be true for the range of `value`, according
/// to `can_hold`.
fn out_of_range(
    value: &Expr,
    literal: &Expr,
    can_hold: impl Fn(&RangeInclusive<f64>, f64) -> bool,
) -> Option<String> {
    let number = number(literal)?;
    let (name, range) = match &value.kind {
        Kind::Call(Function::Modulo, operands)
            if matches!(operands.first()?.kind, Kind::Call(Function::Hash, _)) =>
        {
            (
                "hash(…) % n",
                0.0..=self::number(operands.get(1)?)?.abs() - 1.0,
            )
        }
        Kind::Field(_, Field::PheromoneIntensity) => ("intensity", 0.0..=1.0),
        Kind::Field(_, Field::CallBudgetLeft) => ("budget_left", 0.0..=1.0),
        Kind::Call(part, operands)
            if operands.first()?.of == Type::Timestamp && is_computed(operands) =>
        {
            let range = match part {
                Function::Hours => 0.0..=23.0,
                Function::Minutes | Function::Seconds => 0.0..=59.0,
                Function::DayOfWeek => 0.0..=6.0,
                Function::Month => 0.0..=11.0,
                Function::Date => 1.0..=31.0,
                Function::DayOfMonth => 0.0..=30.0,
                _ => return None,
            };
            (super::functions::written(*part), range)
        }
        _ => return None,
    };
    let least = range.start();
    let most = range.end();
    (!can_hold(&range, number)).then(|| {
        format!(
            "`{name}` is between {least} and {most}, so this comparison with {number} always has \
         the same result"
        )
    })
}

/// Whether the receiver is not a literal. A call on a literal is assumed to be a test of the function.
fn is_computed(operands: &[Expr]) -> bool {
    operands
        .first()
        .is_some_and(|operands| !matches!(operands.kind, Kind::Literal(_)))
}
