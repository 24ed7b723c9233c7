//! A common form for comparing actual and expected actions: the action's name, and its fields
//! under their names in the specification.

use std::fmt;

use kgents_engine::reflexes::{
    Action, Allowance, Entry, Level, LimitTarget, Moment, Status, Value, kubernetes,
};

/// An action, or the fields of one that an example asserts.
#[derive(Clone, Debug, PartialEq)]
pub struct ActionView {
    /// The action's name in the specification.
    pub action: &'static str,
    /// Field names and values. A payload field is named `payload.NAME`.
    pub fields: Vec<(String, ViewValue)>,
}

/// A value as examples compare it.
#[derive(Clone, Debug, PartialEq)]
pub enum ViewValue {
    /// A text, or the name of a state or level.
    Text(String),
    /// A whole number, signed or not.
    Whole(i128),
    /// Any other number.
    Number(f64),
    /// True or false.
    Truth(bool),
    /// A length of time in nanoseconds.
    Span(i64),
    /// A point in time.
    Moment(Moment),
}

impl ActionView {
    /// Creates an action without fields.
    pub const fn of(action: &'static str) -> Self {
        Self {
            action,
            fields: Vec::new(),
        }
    }

    /// Adds a field, if `value` is present.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: Option<impl Into<ViewValue>>) -> Self {
        let field = value.map(|value| (name.into(), value.into()));
        self.fields.extend(field);
        self
    }

    /// Whether `actual` is this action and has all of these fields.
    pub fn is(&self, actual: &Self) -> bool {
        self.action == actual.action
            && self.fields.iter().all(|(name, expected_value)| {
                let field = actual.fields.iter().find(|(known, _)| known == name);
                field.is_some_and(|(_, actual)| expected_value.is(actual))
            })
    }

    /// Represents a rule's memory as a `remember` action.
    pub fn memory(entries: &[Entry]) -> Self {
        entries.iter().fold(Self::of("remember"), |view, entry| {
            view.with(&*entry.name, Some(entry.value.clone()))
        })
    }
}

impl ViewValue {
    /// Compares integers exactly, and other numbers with a relative tolerance of 1e-9.
    fn is(&self, other: &Self) -> bool {
        if let (Self::Whole(a), Self::Whole(b)) = (self, other) {
            return a == b;
        }
        match (self.real(), other.real()) {
            (Some(a), Some(b)) => (a - b).abs() <= 1e-9 * a.abs().max(1.0),
            _ => self == other,
        }
    }

    /// Returns a number as the nearest double.
    const fn real(&self) -> Option<f64> {
        match self {
            Self::Whole(number) => Some(*number as f64),
            Self::Number(number) => Some(*number),
            _ => None,
        }
    }
}

impl From<&Action> for ActionView {
    fn from(action: &Action) -> Self {
        match action {
            Action::Emit(emission) => {
                let action = emission.kind.strip_prefix(kubernetes::PREFIX);
                let mut names = ["event", "annotate", "scale"].into_iter();
                let (view, prefix) = match names.find(|name| Some(*name) == action) {
                    Some(name) => (Self::of(name).with("agent", emission.target.as_deref()), ""),
                    None if emission.kind == kubernetes::PROPOSE => (Self::of("propose"), ""),
                    None => {
                        let view = Self::of("emit")
                            .with("type", Some(&*emission.kind))
                            .with("target", emission.target.as_deref())
                            .with("intensity", emission.intensity)
                            .with("half_life", emission.half_life.map(ViewValue::Span))
                            .with("ttl", emission.ttl.map(ViewValue::Span));
                        (view, "payload.")
                    }
                };
                let payload = emission.payload.as_deref().unwrap_or_default();
                let fields: serde_json::Map<String, serde_json::Value> =
                    serde_json::from_str(payload).unwrap_or_default();
                fields.into_iter().fold(view, |view, (name, fact)| {
                    view.with(format!("{prefix}{name}"), Some(fact))
                })
            }
            Action::Call(message) => Self::of("call")
                .with("agent", Some(&*message.agent))
                .with("text", Some(&*message.text)),
            Action::Route(agent) => Self::of("route").with("agent", Some(&**agent)),
            Action::Allow => Self::of("allow"),
            Action::Deny(reason) => Self::of("deny").with("reason", Some(&**reason)),
            Action::Limit(limit) => {
                let target = limit.agent.as_deref().map(LimitTarget::parse);
                let view = Self::of("limit").with("agent", target.and_then(LimitTarget::agent));
                let view = match target {
                    Some(LimitTarget::Tool { tool, .. }) => view.with("tool", Some(tool)),
                    Some(LimitTarget::Model(model)) => view.with("model", Some(model)),
                    _ => view,
                };
                let view = view
                    .with("caller", limit.caller.as_deref())
                    .with("for", Some(ViewValue::Span(limit.lasts)));
                match &limit.allowance {
                    Allowance::Factor(factor) => view.with("factor", Some(*factor)),
                    Allowance::Rate(rate) => view
                        .with("requests", Some(f64::from(rate.requests)))
                        .with("per", Some(ViewValue::Span(rate.per)))
                        .with("burst", Some(f64::from(rate.burst))),
                }
            }
            Action::Mark(mark) => Self::of("mark")
                .with("agent", Some(&*mark.agent))
                .with("status", Some(mark.status))
                .with("for", Some(ViewValue::Span(mark.lasts)))
                .with("reason", Some(&*mark.reason)),
            Action::Log(line) => Self::of("log")
                .with("text", Some(&*line.text))
                .with("level", Some(line.level)),
            Action::Count(count) => Self::of("count")
                .with("name", Some(&*count.name))
                .with("by", Some(ViewValue::Whole(count.by.into()))),
        }
    }
}

impl From<&str> for ViewValue {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<f64> for ViewValue {
    fn from(number: f64) -> Self {
        Self::Number(number)
    }
}

impl From<Status> for ViewValue {
    fn from(status: Status) -> Self {
        Self::from(match status {
            Status::Unknown => "unknown",
            Status::Healthy => "healthy",
            Status::Degraded => "degraded",
            Status::Failed => "failed",
        })
    }
}

impl From<Level> for ViewValue {
    fn from(level: Level) -> Self {
        Self::from(match level {
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
        })
    }
}

impl From<Value> for ViewValue {
    fn from(value: Value) -> Self {
        match value {
            Value::Truth(truth) => Self::Truth(truth),
            Value::Whole(number) => Self::Whole(number.into()),
            Value::Natural(number) => Self::Whole(number.into()),
            Value::Real(number) => Self::Number(number),
            Value::Text(text) => Self::Text(text),
            Value::Moment(moment) => Self::Moment(moment),
            Value::Span(span) => Self::Span(span),
        }
    }
}

impl From<serde_json::Value> for ViewValue {
    fn from(value: serde_json::Value) -> Self {
        match value {
            serde_json::Value::Bool(truth) => Self::Truth(truth),
            serde_json::Value::Number(number) => {
                let natural = number.as_u64().map(i128::from);
                match natural.or_else(|| number.as_i64().map(i128::from)) {
                    Some(whole) => Self::Whole(whole),
                    None => Self::Number(number.as_f64().unwrap_or(f64::NAN)),
                }
            }
            serde_json::Value::String(text) => Self::Text(text),
            other => Self::Text(other.to_string()),
        }
    }
}

impl fmt::Display for ViewValue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(formatter, "`{text}`"),
            Self::Whole(number) => write!(formatter, "{number}"),
            Self::Number(number) => write!(formatter, "{number}"),
            Self::Truth(truth) => write!(formatter, "{truth}"),
            Self::Span(nanos) => formatter.write_str(&crate::time::written(*nanos)),
            Self::Moment(moment) => write!(formatter, "{moment}"),
        }
    }
}

impl fmt::Display for ActionView {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.action)?;
        for (index, (name, value)) in self.fields.iter().enumerate() {
            let between = if index == 0 { " with " } else { ", " };
            write!(formatter, "{between}{name} {value}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_compared_exactly() {
        let real = |number| ViewValue::from(Value::Real(number));
        let whole = |number| ViewValue::from(Value::Whole(number));
        let fact =
            |json: &str| ViewValue::from(serde_json::from_str::<serde_json::Value>(json).unwrap());
        for (expected_value, actual, expected) in [
            (whole(1 << 53), whole((1 << 53) + 1), false),
            (
                whole(1 << 53),
                ViewValue::from(Value::Natural(1 << 53)),
                true,
            ),
            (whole(1 << 53), fact("9007199254740993"), false),
            (whole(-3), fact("-3"), true),
            (whole(3), real(3.0), true),
            (real(0.3), real(0.1 + 0.2), true),
            (whole(1), ViewValue::Truth(true), false),
        ] {
            assert_eq!(
                expected_value.is(&actual),
                expected,
                "{expected_value} {actual}"
            );
        }
        let most = ViewValue::from(Value::Natural(u64::MAX));
        assert_eq!(most.to_string(), "18446744073709551615");
    }
}
