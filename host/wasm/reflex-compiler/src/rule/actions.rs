//! Reads and type-checks the actions under `then`.

use kgents_engine::reflexes::{Trigger, kubernetes};

use super::Reader;
use super::changes::is_change;
use super::part::Part;
use crate::cel::scope::Scope;
use crate::cel::types::of_literal;
use crate::cel::value::ExpectedType;
use crate::diagnostic::Mistake;
use crate::diagnostic::unknown;
use crate::formats;
use crate::program::{Action, Allowance, Expr, Kind, Level, Literal, Step, Type};

/// Maximum duration of a limit or a mark, in hours: a week.
const DURATION_HOURS_MAX: i64 = 7 * 24;
/// Maximum half-life and TTL of a pheromone, in hours: a hundred years.
const PHEROMONE_HOURS_MAX: i64 = 100 * 365 * 24;

impl Reader<'_> {
    /// Reads the actions in order, skipping invalid ones.
    pub fn actions(&mut self, spec: &Part<'_>, scope: Scope<'_>) -> Vec<Step> {
        let Some(then) = spec.get("then") else {
            return Vec::new();
        };
        let io_pattern = spec.get("io_pattern").and_then(|part| part.node.text());
        let has_no_io = io_pattern.is_none_or(|pattern| pattern == "none");
        let mut steps = Vec::new();
        let mut verdict = None;
        for (place, part) in then.items().into_iter().enumerate() {
            let mut entries = part.entries();
            entries.retain(|(key, _)| key.name != "when");
            let [(key, of)] = entries.as_slice() else {
                if self.passed_schema(&part) {
                    let message =
                        "expected one action per list item; start each action with its own `-`";
                    self.report(Mistake::at(part.node, part.path, message));
                }
                continue;
            };
            let name = key.name.as_str();
            let mut report_action = |message: String, hint: &str| {
                self.report(Mistake::at(part.node, &*part.path, message).hint(hint));
            };
            if has_no_io && matches!(name, "emit" | "call" | "propose") {
                let message = format!(
                    "`{name}` affects other agents, which this rule's `io_pattern` does not allow"
                );
                report_action(message, "set `io_pattern: mesh-only` under `spec`");
            }
            if io_pattern != Some("k8s-api") && matches!(name, "event" | "annotate" | "scale") {
                let message = format!(
                    "`{name}` calls the Kubernetes API, which this rule's `io_pattern` does not \
                     allow"
                );
                report_action(message, "set `io_pattern: k8s-api` under `spec`");
            }
            if matches!(name, "route" | "allow" | "deny") && !is_change(name, of, scope) {
                if !matches!(scope.trigger, Trigger::Request { .. }) {
                    let message = format!(
                        "`{name}` requires a request, and this rule is not triggered by one"
                    );
                    report_action(message, "use a `request` trigger, or use `limit`");
                }
                if let Some(first) = verdict {
                    let message = format!(
                        "`{first}` already decides the request, so `{name}` cannot follow it"
                    );
                    report_action(
                        message,
                        "use only one of `route`, `allow` and `deny` in a rule",
                    );
                }
                verdict = verdict.or(Some(name));
            }
            // Check the action even if the schema rejected part of it, to report its other errors.
            let when = part.get("when").and_then(|_| self.when(&part, scope));
            if let Some(action) = self.action(name, of, scope)
                && self.passed_schema(&part)
            {
                if let Some(message) = super::redact::conflict(&steps, &action) {
                    self.report(Mistake::at(of.node, &*of.path, message));
                }
                steps.push(Step {
                    place,
                    action,
                    when,
                });
            }
        }
        steps
    }

    fn action(&mut self, name: &str, of: &Part<'_>, scope: Scope<'_>) -> Option<Action> {
        let mut values = Values {
            reader: self,
            of,
            scope,
            is_valid: true,
        };
        let action = values.action(name);
        action.filter(|_| values.is_valid)
    }
}

/// The values of one action.
pub(super) struct Values<'r, 'a> {
    pub(super) reader: &'r mut Reader<'a>,
    pub(super) of: &'r Part<'r>,
    pub(super) scope: Scope<'r>,
    /// Whether all fields read so far are valid.
    pub(super) is_valid: bool,
}

impl Values<'_, '_> {
    fn action(&mut self, name: &str) -> Option<Action> {
        Some(match name {
            "emit" => {
                let kind = self.checked("type", formats::pheromone);
                Action::Emit {
                    target: self.name("target"),
                    intensity: self.field("intensity", &ExpectedType::Exactly(Type::Double)),
                    half_life: self.span("half_life", PHEROMONE_HOURS_MAX),
                    ttl: self.span("ttl", PHEROMONE_HOURS_MAX),
                    payload: self.payload(),
                    kind: kind?,
                }
            }
            "call" => {
                let agent = self.name("agent");
                let text = self.field("text", &ExpectedType::Text);
                Action::Call {
                    agent: agent?,
                    text: text?,
                }
            }
            "route" => self.route()?,
            "redact" => Action::Redact(self.redact()?),
            "truncate" => Action::Redact(self.truncate()?),
            "set" => Action::Change(self.set()?),
            "allow" => Action::Allow,
            "deny" => Action::Deny {
                reason: self.field("reason", &ExpectedType::Text)?,
            },
            "limit" => {
                let agent = self.limit_target();
                let caller = self.name("caller");
                let allowance = self.allowance();
                let lasts = self.span("for", DURATION_HOURS_MAX);
                Action::Limit {
                    agent,
                    caller,
                    allowance: allowance?,
                    lasts: lasts?,
                }
            }
            "mark" => {
                let agent = self.name("agent");
                let status = self.checked("status", formats::status);
                let lasts = self.span("for", DURATION_HOURS_MAX);
                let reason = self.field("reason", &ExpectedType::Text);
                Action::Mark {
                    agent: agent?,
                    status: status?,
                    lasts: lasts?,
                    reason: reason?,
                }
            }
            "remember" => Action::Remember(self.remembered()),
            "log" => Action::Log {
                level: self.level(),
                text: self.field("text", &ExpectedType::Text)?,
            },
            "count" => {
                let by = self.field("by", &ExpectedType::Exactly(Type::Uint));
                let name = self.of.get("name")?.node.text()?.to_owned();
                Action::Count {
                    name,
                    by: by.unwrap_or_else(|| of_literal(Literal::Uint(1))),
                }
            }
            "event" | "annotate" | "scale" | "propose" => self.reserved_emission(name)?,
            _ => return None,
        })
    }

    /// Reads a Kubernetes action, and encodes it as an emission with a reserved type.
    fn reserved_emission(&mut self, name: &str) -> Option<Action> {
        let fields = [
            ("reason", ExpectedType::Text),
            ("text", ExpectedType::Text),
            ("warning", ExpectedType::Exactly(Type::Bool)),
            ("key", ExpectedType::Text),
            ("value", ExpectedType::Text),
            ("replicas", ExpectedType::Exactly(Type::Uint)),
            ("target", ExpectedType::Text),
            ("content", ExpectedType::Text),
        ];
        let agent = (name != "propose").then(|| self.name("agent"));
        let payload = fields
            .iter()
            .filter_map(|(field, want)| Some(((*field).to_owned(), self.field(field, want)?)))
            .collect();
        let (kind, target) = match agent {
            Some(agent) => (format!("{}{name}", kubernetes::PREFIX), Some(agent?)),
            None => (kubernetes::PROPOSE.to_owned(), None),
        };
        Some(Action::Emit {
            kind: of_literal(Literal::String(kind)),
            target,
            intensity: None,
            half_life: None,
            ttl: None,
            payload,
        })
    }

    /// Reads the field `name`, if it is present.
    pub(super) fn field(&mut self, name: &str, want: &ExpectedType) -> Option<Expr> {
        let part = self.of.get(name)?;
        self.value(&part, want)
    }

    pub(super) fn value(&mut self, part: &Part<'_>, want: &ExpectedType) -> Option<Expr> {
        let value = if self.reader.passed_schema(part) {
            self.reader.value(part, want, self.scope)
        } else {
            None
        };
        self.is_valid &= value.is_some();
        value
    }

    fn span(&mut self, name: &str, hours_max: i64) -> Option<Expr> {
        let part = self.of.get(name)?;
        self.bounded_duration(&part, hours_max)
    }

    /// Reads a duration, and checks its range if it is a literal.
    fn bounded_duration(&mut self, part: &Part<'_>, hours_max: i64) -> Option<Expr> {
        let value = self.value(part, &ExpectedType::Exactly(Type::Duration))?;
        if let Kind::Literal(Literal::Duration(seconds, nanos)) = value.kind
            && !((0, 1)..=(hours_max * 3_600, 0)).contains(&(seconds, nanos))
        {
            let message = format!("must be greater than 0 and at most {hours_max}h");
            self.reader
                .report(Mistake::at(part.node, &*part.path, message));
            self.is_valid = false;
            return None;
        }
        Some(value)
    }

    /// The name of an agent or a caller.
    pub(super) fn name(&mut self, name: &str) -> Option<Expr> {
        self.checked(name, formats::name)
    }

    /// Reads a string, and validates it with `validate` if it is a literal.
    fn checked(
        &mut self,
        name: &str,
        validate: fn(&str) -> Result<(), formats::FormatError>,
    ) -> Option<Expr> {
        let part = self.of.get(name)?;
        let value = self.value(&part, &ExpectedType::Exactly(Type::String))?;
        if let Kind::Literal(Literal::String(text)) = &value.kind
            && let Err(error) = validate(text)
        {
            self.reader
                .report(Mistake::at(part.node, part.path, error.to_string()));
            self.is_valid = false;
            return None;
        }
        Some(value)
    }

    fn payload(&mut self) -> Vec<(String, Expr)> {
        let entries = self
            .of
            .get("payload")
            .map_or_else(Vec::new, |part| part.entries());
        let value = |(key, part): (&kgents_config_yaml::Key, Part<'_>)| {
            Some((key.name.clone(), self.value(&part, &ExpectedType::Scalar)?))
        };
        entries.into_iter().filter_map(value).collect()
    }

    fn remembered(&mut self) -> Vec<(usize, Expr)> {
        let mut found = Vec::new();
        for (key, part) in self.of.entries() {
            if self.scope.invalid_cells.contains(&key.name) {
                self.is_valid = false;
                continue;
            }
            let Some((place, of)) = self.scope.remembered(&key.name) else {
                let known = self.scope.memory.iter().map(|cell| cell.name.as_str());
                let message = if self.scope.memory.is_empty() {
                    format!("`{}` is not declared in this rule's memory", key.name)
                } else {
                    unknown(&key.name, known)
                };
                let mut mistake = Mistake::at(part.node, &*self.of.path, message);
                mistake.line = key.line;
                mistake.column = key.column;
                self.reader
                    .report(mistake.hint("declare it under `memory`"));
                self.is_valid = false;
                continue;
            };
            let value = self.value(&part, &ExpectedType::Exactly(of));
            found.extend(value.map(|value| (place, value)));
        }
        found
    }

    fn allowance(&mut self) -> Option<Allowance> {
        let factor = self.of.get("factor");
        let rate = self.of.get("rate");
        match (factor, rate) {
            (Some(factor), None) => {
                let factor = self.value(&factor, &ExpectedType::Exactly(Type::Double))?;
                Some(Allowance::Factor(factor))
            }
            (None, Some(rate)) => self.rate(&rate),
            // The missing field may be misspelled, which the schema has already reported.
            (None, None) if !self.reader.passed_schema(self.of) => None,
            _ => {
                let message = "a limit needs exactly one of `factor` and `rate`";
                let mistake = Mistake::at(self.of.node, &*self.of.path, message);
                self.reader.report(mistake);
                None
            }
        }
    }

    fn rate(&mut self, rate: &Part<'_>) -> Option<Allowance> {
        if let Some(text) = rate.node.text() {
            // Already validated by the schema.
            let (requests, (seconds, nanos)) = formats::rate(text).ok()?;
            return Some(Allowance::Rate {
                requests: of_literal(Literal::Uint(requests.into())),
                per: of_literal(Literal::Duration(seconds, nanos)),
                burst: None,
            });
        }
        let mut part = |name: &str, of: Type| {
            let part = rate.get(name)?;
            self.value(&part, &ExpectedType::Exactly(of))
        };
        let requests = part("requests", Type::Uint);
        let burst = part("burst", Type::Uint);
        let per = rate.get("per");
        let per = per.and_then(|per| self.bounded_duration(&per, formats::RATE_HOURS_MAX));
        Some(Allowance::Rate {
            requests: requests?,
            per: per?,
            burst,
        })
    }

    fn level(&self) -> Level {
        let level = self.of.get("level");
        match level.as_ref().and_then(|part| part.node.text()) {
            Some("debug") => Level::Debug,
            Some("warn") => Level::Warn,
            Some("error") => Level::Error,
            _ => Level::Info,
        }
    }
}
