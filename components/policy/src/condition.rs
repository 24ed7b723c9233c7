//! A policy's conditions as one formula, and what they say about a call whose arguments are unknown.

use serde_json::{Value, json};

use crate::comparison::Test;
use crate::expression::{self, ARGUMENTS, CALL, binary, context, has, not, parts, reads};
use crate::logic::{Logic, Signed};
use crate::spelling::is_like;

/// Its atoms are expressions in Cedar's JSON format.
pub(crate) type Condition = Logic<Value>;

/// The kind of a request, and the name of its item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Call<'a> {
    Tool(&'a str),
    Prompt(&'a str),
    Resource,
    /// The action `list`.
    List,
}

impl Condition {
    /// Reads the `when` and `unless` clauses of a policy.
    pub fn of(policy: &Value) -> Self {
        let clauses = policy.get("conditions").and_then(Value::as_array);
        Self::all(clauses.into_iter().flatten().map(|clause| {
            let body = Self::parse(clause.get("body").unwrap_or(&Value::Null), false);
            if clause.get("kind").is_some_and(|kind| kind == "when") {
                body
            } else {
                body.negated()
            }
        }))
    }

    /// The condition of an `if` is copied. Copying no deeper keeps the size linear.
    fn parse(expression: &Value, is_copied: bool) -> Self {
        let atom = || Self::Atom(expression.clone());
        let Some((operator, operands)) = parts(expression) else {
            return atom();
        };
        let operand =
            |name, is_copied| Self::parse(operands.get(name).unwrap_or(&Value::Null), is_copied);
        let sides = || ["left", "right"].map(|name| operand(name, is_copied));
        match operator {
            "&&" => Self::all(sides()),
            "||" => Self::any(sides()),
            "!" => operand("arg", is_copied).negated(),
            "if-then-else" if !is_copied && reads(expression, &CALL) => {
                let condition = operand("if", true);
                Self::any([
                    Self::all([condition.clone(), operand("then", false)]),
                    Self::all([condition.negated(), operand("else", false)]),
                ])
            }
            // Tools and prompts always have arguments, so this reads none.
            "has" if *expression == has(context(), ARGUMENTS) => {
                Self::any(["tool", "prompt"].map(|name| Self::Atom(has(context(), name))))
            }
            _ => atom(),
        }
    }

    /// The formula as one expression.
    pub fn to_json(&self) -> Value {
        let chain = |operator, operands: &[Self], empty: bool| {
            let operands = operands.iter().map(Self::to_json);
            let joined = operands.reduce(|left, right| binary(operator, left, right));
            joined.unwrap_or_else(|| json!({ "Value": empty }))
        };
        match self {
            Self::Atom(atom) => atom.clone(),
            Self::Not(operand) => not(operand.to_json()),
            Self::All(operands) => chain("&&", operands, true),
            Self::Any(operands) => chain("||", operands, false),
        }
    }

    /// The operands of the outermost conjunction.
    pub fn conjuncts(&self) -> &[Self] {
        match self {
            Self::All(operands) => operands,
            other => std::slice::from_ref(other),
        }
    }

    /// The result for a call, if that alone decides it, and otherwise the atoms that can change it.
    pub fn for_call(&self, call: Call<'_>) -> (Option<bool>, Vec<Signed<'_, Value>>) {
        self.evaluate(|(atom, _)| value(atom, call))
    }
}

/// Evaluates an atom exactly as Cedar would, if the call decides it.
fn value(atom: &Value, call: Call<'_>) -> Option<bool> {
    let (operator, operands) = parts(atom)?;
    if operator == "Value" {
        return operands.as_bool();
    }
    if operator == "has" {
        let has_arguments = matches!(call, Call::Tool(_) | Call::Prompt(_));
        return match expression::context_path(atom)?.as_slice() {
            [name] if name == "tool" || name == "annotations" => {
                Some(matches!(call, Call::Tool(_)))
            }
            [name] if name == "prompt" => Some(matches!(call, Call::Prompt(_))),
            [name] if name == "uri" => Some(call == Call::Resource),
            [name, ..] if expression::view(name).is_some() && !has_arguments => Some(false),
            _ => None,
        };
    }
    if matches!(operator, "==" | "!=") && operands.get("left")? == &json!({ "Var": "action" }) {
        let action = if call == Call::List { "list" } else { "invoke" };
        return Some(
            (operands.pointer("/right/Value/__entity/id")? == action) == (operator == "=="),
        );
    }
    let (path, test) = expression::comparison(atom)?;
    let name = match (path.as_slice(), call) {
        ([attribute], Call::Tool(name)) if attribute == "tool" => name,
        ([attribute], Call::Prompt(name)) if attribute == "prompt" => name,
        _ => return None,
    };
    let matches = |(test, _): Signed<'_, Test>| match test {
        Test::Like(pattern) => Some(is_like(name, pattern)),
        Test::OneOf(literals) => Some(literals.iter().any(|literal| literal == name)),
        Test::Order(..) => None,
    };
    test.evaluate(matches).0
}
