//! Compares a call's arguments where Cedar cannot: fractions, lists, and values that a server may
//! read in more than one way.
//!
//! A test is part of a denylist if passing it makes the call harder to allow, and otherwise part of
//! an allowlist. A value that cannot be judged passes the first kind and fails the second.

use std::cmp::Ordering;

use serde_json::{Number, Value};

use crate::logic::{Logic, Signed};
use crate::spelling::{self, Url, folded, is_like, is_path_like, may_be_like};

/// Tests between one value of the call and literals.
#[derive(Debug, Clone)]
pub(crate) struct Comparison {
    /// Attribute names from `context`, such as `args`, `order`, `amount`.
    pub path: Vec<String>,
    pub view: View,
    pub tests: Logic<Test>,
    /// Whether the value is used as a set, as in `args.tags.contains("a")`.
    pub needs_list: bool,
    /// The result that makes the call harder to allow. It is used if the values disagree.
    pub strict_result: bool,
}

/// The part or form of a string that is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum View {
    Written,
    Path,
    Host,
    Domain,
    Lowercase,
}

/// What a value is tested for.
#[derive(Debug, Clone)]
pub(crate) enum Test {
    /// The literal parts of a pattern, with a wildcard between each two.
    Like(Vec<String>),
    /// Equality with one of these strings, numbers or Booleans.
    OneOf(Vec<Value>),
    /// The accepted orderings of the value against the number.
    Order(&'static [Ordering], Number),
}

impl Comparison {
    /// Each test, and whether it is part of a denylist.
    pub fn signed_tests(&self) -> impl Iterator<Item = Signed<'_, Test>> {
        let atoms = self.tests.atoms().into_iter();
        atoms.map(|(test, is_positive)| (test, is_positive == self.strict_result))
    }

    /// Tests every value at the path, through lists. `None` if one is missing, or has a type that
    /// `like`, `contains` or an ordering does not apply to.
    pub fn evaluate(&self, context: &Value) -> Option<bool> {
        let mut is_strict = false;
        let mut pending = vec![(context, self.path.as_slice(), self.needs_list)];
        while let Some((value, path, needs_list)) = pending.pop() {
            match (value, path) {
                (Value::Array(elements), _) => {
                    pending.extend(elements.iter().map(|element| (element, path, false)));
                }
                (_, [name, rest @ ..]) => {
                    pending.push((
                        value.get(name).filter(|it| !it.is_null())?,
                        rest,
                        needs_list,
                    ));
                }
                (_, []) if needs_list => return None,
                (_, []) => match self.readings(value) {
                    Some(readings) => {
                        for reading in &readings {
                            is_strict |= self.test(reading)? == self.strict_result;
                        }
                    }
                    None => is_strict = true,
                },
            }
        }
        Some(is_strict == self.strict_result)
    }

    /// The possible interpretations of a value. `None` if it cannot be parsed unambiguously.
    fn readings(&self, value: &Value) -> Option<Vec<Value>> {
        let Value::String(text) = value else {
            return (self.view == View::Written).then(|| vec![value.clone()]);
        };
        let texts = match self.view {
            View::Written => {
                let patterns = self.signed_tests().filter_map(|(test, _)| match test {
                    Test::Like(parts) => Some(parts),
                    _ => None,
                });
                spelling::readings(text, &patterns.flatten().cloned().collect::<Vec<_>>())
            }
            View::Path => spelling::paths(text)?,
            View::Host => vec![Url::parse(text)?.host],
            View::Domain => spelling::domains(text)?,
            View::Lowercase => vec![text.to_lowercase()],
        };
        Some(texts.into_iter().map(Value::from).collect())
    }

    fn test(&self, value: &Value) -> Option<bool> {
        let result = self.tests.evaluate(|(test, is_positive)| {
            let is_denylist = is_positive == self.strict_result;
            let matches =
                |text: &str, parts: &[String]| self.view.matches(text, parts, is_denylist);
            match test {
                Test::Like(parts) => Some(matches(value.as_str()?, parts)),
                Test::OneOf(literals) => {
                    Some(literals.iter().any(|literal| match (value, literal) {
                        (Value::String(text), Value::String(literal)) => {
                            matches(text, std::slice::from_ref(literal))
                        }
                        _ if is_denylist => may_equal(value, literal),
                        _ => value == literal,
                    }))
                }
                Test::Order(accepted, literal) => {
                    Some(accepted.contains(&order(&number(value)?, literal)?))
                }
            }
        });
        result.0
    }
}

impl View {
    fn matches(self, text: &str, pattern: &[String], is_denylist: bool) -> bool {
        let each = |change: fn(&str) -> String| -> Vec<String> {
            pattern.iter().map(|part| change(part)).collect()
        };
        match (self, is_denylist) {
            (Self::Written, true) => may_be_like(text, pattern),
            (Self::Written, false) => is_like(text, pattern),
            (Self::Path, _) => {
                let pattern = each(|part| part.replace('\\', "/"));
                // Some file systems ignore case, the encoding of accents, and final dots and spaces.
                let folded_pattern = || pattern.iter().map(|part| folded(part)).collect::<Vec<_>>();
                let folded_text = || folded(text.trim_end_matches(['.', ' ']));
                is_path_like(text, &pattern)
                    || (is_denylist && is_path_like(&folded_text(), &folded_pattern()))
            }
            (_, true) => {
                let text = folded(text);
                let pattern = each(folded);
                is_like(&text, &pattern) || is_like(text.trim(), &pattern)
            }
            (_, false) => is_like(text, &each(str::to_lowercase)),
        }
    }
}

/// Whether a server that converts between types could take the value for the literal.
fn may_equal(value: &Value, literal: &Value) -> bool {
    match (value, literal) {
        (Value::Null, _) => false,
        (Value::Bool(truth), Value::Bool(literal)) => truth == literal,
        (Value::Bool(truth), Value::String(text)) => text.eq_ignore_ascii_case(&truth.to_string()),
        (Value::Number(given), Value::Number(_) | Value::String(_)) => {
            number(literal).is_some_and(|literal| order(given, &literal) == Some(Ordering::Equal))
        }
        (Value::String(text), Value::Number(literal)) => match number(value) {
            Some(given) => order(&given, literal) == Some(Ordering::Equal),
            // `07`, `7e0` and `0x7` are numbers too, and JavaScript reads a blank as 0.
            None => text.contains(char::is_numeric) || text.trim().is_empty(),
        },
        _ => true,
    }
}

/// A number, or a string with one in plain decimal notation.
fn number(value: &Value) -> Option<Number> {
    match value {
        Value::String(text) if !text.contains(['e', 'E']) => text.parse().ok(),
        _ => value.as_number().cloned(),
    }
}

fn order(value: &Number, literal: &Number) -> Option<Ordering> {
    match (value.as_i128(), literal.as_i128()) {
        (Some(value), Some(literal)) => Some(value.cmp(&literal)),
        _ => value.as_f64()?.partial_cmp(&literal.as_f64()?),
    }
}
