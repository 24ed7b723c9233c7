//! Reads the actions that change a call, and the tools and models that `route` and `limit` name.

use kgents_config_yaml::Value;
use kgents_engine::reflexes::{CallKind, Trigger};

use super::actions::Values;
use super::part::Part;
use crate::cel::scope::Scope;
use crate::cel::types::of_literal;
use crate::cel::value::{ExpectedType, is_code};
use crate::diagnostic::Mistake;
use crate::program::{Action, Change, Expr, Kind, Literal, Type};

/// Whether this is a `route` to a model or a canary, which leaves the request undecided.
pub(super) fn is_change(name: &str, of: &Part<'_>, scope: Scope<'_>) -> bool {
    name == "route" && (of.get("model").is_some() || canary_for(scope).is_some())
}

/// Returns the agent whose conversations a `route` to an agent divides.
fn canary_for(scope: Scope<'_>) -> Option<&str> {
    match scope.trigger {
        Trigger::Request { to, .. } => scope.calls.and(to.as_deref()),
        _ => None,
    }
}

fn text(text: &str) -> Expr {
    of_literal(Literal::String(text.to_owned()))
}

impl Values<'_, '_> {
    /// Reports an error at the field `name`, or at the action if it has no such field.
    pub(super) fn refuse<T>(&mut self, name: &str, message: impl Into<String>) -> Option<T> {
        let part = self.of.get(name).unwrap_or_else(|| self.of.clone());
        // A misspelled field has been reported by the schema.
        if self.reader.passed_schema(&part) {
            self.reader
                .report(Mistake::at(part.node, part.path, message));
        }
        self.is_valid = false;
        None
    }

    /// Reports the field `name` unless the rule runs on requests of this kind.
    fn require(&mut self, name: &str, kind: CallKind) -> Option<()> {
        let calls = if kind == CallKind::Tools {
            "tools"
        } else {
            "models"
        };
        if self.scope.sees(kind) && !self.scope.is_response() {
            return Some(());
        }
        self.refuse(
            name,
            format!("`{name}` needs a `request` trigger whose `calls` has `{calls}`"),
        )
    }

    pub(super) fn route(&mut self) -> Option<Action> {
        if self.scope.is_response() {
            return self.refuse(
                "",
                "a `response` rule cannot `route`: the call has been made",
            );
        }
        let has = |name| self.of.get(name).is_some();
        let has_agent = has("agent");
        let has_model = has("model");
        let has_share = has("share");
        if has_agent == has_model {
            return self.refuse("", "a route needs exactly one of `agent` and `model`");
        }
        let named = canary_for(self.scope);
        if has_share && (has_model || named.is_none()) {
            let message =
                "`share` is for a canary: it needs `agent`, and a trigger with `calls` and `to`";
            return self.refuse("share", message);
        }
        if has_model {
            self.require("model", CallKind::Models)?;
            let model = self.name("model")?;
            return Some(Action::Change(Change::RouteModel { model }));
        }
        let agent = self.name("agent")?;
        let Some(named) = named else {
            if self
                .scope
                .calls
                .is_some_and(|calls| calls.kinds == [CallKind::Models])
            {
                return self.refuse("agent", "a model call cannot go to an agent; use `model`");
            }
            return Some(Action::Route { agent });
        };
        if agent.kind == text(named).kind {
            return self.refuse("agent", format!("`{named}` cannot be its own canary"));
        }
        let share = self.field("share", &ExpectedType::Exactly(Type::Double));
        let share = share.unwrap_or(of_literal(Literal::Double(1.0)));
        Some(Action::Change(Change::Canary { agent, share }))
    }

    pub(super) fn set(&mut self) -> Option<Change> {
        if self.scope.is_response() {
            return self.refuse("", "a `response` rule cannot `set`: the call has been made");
        }
        let entries = self.of.entries();
        let mut names: Vec<&str> = entries.iter().map(|(key, _)| key.name.as_str()).collect();
        names.sort_unstable();
        match names[..] {
            ["argument", name @ ("value" | "default")] => {
                self.require("argument", CallKind::Tools)?;
                let (_, part) = entries.iter().find(|(key, _)| key.name == name)?;
                self.argument(part, name == "default")
            }
            [name @ ("max_output_tokens" | "default_output_tokens")] => {
                self.require(name, CallKind::Models)?;
                let tokens = self.field(name, &ExpectedType::Exactly(Type::Uint))?;
                if tokens.kind == Kind::Literal(Literal::Uint(0)) {
                    return self.refuse(name, "must be at least 1; use `deny` to refuse the call");
                }
                let is_default = name == "default_output_tokens";
                Some(Change::CapOutput { tokens, is_default })
            }
            _ => self.refuse(
                "",
                "`set` needs `argument` with one of `value` and `default`, or only one of \
                 `max_output_tokens` and `default_output_tokens`",
            ),
        }
    }

    fn argument(&mut self, part: &Part<'_>, is_default: bool) -> Option<Change> {
        let name = self.field("argument", &ExpectedType::Exactly(Type::String));
        let is_json = !matches!(part.node.value, Value::Text(_));
        let value = if is_json {
            let json = self.reader.typed::<serde_json::Value>(part)?.to_string();
            if is_code(&json) {
                let message = "`${…}` is not evaluated inside a list or a mapping";
                return self.refuse(if is_default { "default" } else { "value" }, message);
            }
            text(&json.replace("$${", "${"))
        } else {
            self.value(part, &ExpectedType::Scalar)?
        };
        Some(Change::SetArgument {
            name: name?,
            value,
            is_json,
            is_default,
        })
    }

    /// Reads a limit's `agent`, `tool` and `model` into the text form of the engine's `LimitTarget`.
    pub(super) fn limit_target(&mut self) -> Option<Expr> {
        let parts = match (self.name("agent"), self.name("tool"), self.name("model")) {
            (agent, None, None) => return agent,
            (agent, Some(tool), None) => agent.into_iter().chain([text("#"), tool]).collect(),
            (None, None, Some(model)) => vec![text("model:"), model],
            _ => {
                return self.refuse(
                    "model",
                    "a limit on a `model` cannot have `agent` or `tool`",
                );
            }
        };
        Some(Expr::new(Kind::Join(parts), Type::String))
    }
}
