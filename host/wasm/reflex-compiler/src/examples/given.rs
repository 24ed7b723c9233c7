//! Builds a stimulus and memory from an example's `given`, with defaults for omitted fields.

use std::collections::BTreeMap;

use kgents_engine::reflexes::{
    Cause, Change, Entry, GroupBy, InvalidMoment, Moment, Pheromone, Request, Scalar, Status,
    Stimulus, Trigger, Value,
};

use crate::cel::scope::Scope;
use crate::diagnostic::Mistake;
use crate::diagnostic::unknown;
use crate::formats;
use crate::rule::Reader;
use crate::rule::part::Part;
use crate::spec::{self, Fact};
use crate::time;

/// The default time, 2026-01-01T00:00:00Z (a Thursday). It is fixed so that examples are repeatable.
const NOW: Moment = Moment {
    seconds: 1_767_225_600,
    nanoseconds: 0,
};

/// The default name of a caller, source or agent.
pub(super) const DEFAULT_NAME: &str = "somebody";

impl Reader<'_> {
    /// Builds the stimulus from an example's `given`; `None` if it is invalid.
    pub(super) fn given(
        &mut self,
        example: &Part<'_>,
        given: spec::Given,
        scope: Scope<'_>,
    ) -> Option<Stimulus> {
        self.headers(example);
        let now = given.now.as_deref().map_or(NOW, moment);
        let group = given.group.clone();
        let mut report_field = |name: &str, message: String| {
            let part = example.get("given").unwrap_or_else(|| example.clone());
            let part = part.get(name).unwrap_or(part);
            self.report(Mistake::at(part.node, part.path, message));
        };
        let is_grouped = scope.variable("group").is_some();
        if is_grouped && group.is_none() {
            report_field(
                "group",
                "`group` is required, because this rule runs once per group".into(),
            );
        }
        let (sense, request, health) = match scope.trigger {
            Trigger::Sense { .. } => (true, false, false),
            Trigger::Request { .. } => (false, true, false),
            Trigger::Health { .. } => (false, false, true),
            Trigger::Schedule(_) => (false, false, false),
        };
        for (name, is_given, fits) in [
            ("group", group.is_some(), is_grouped),
            ("sensed", given.sensed.is_some(), sense),
            ("request", given.request.is_some(), request),
            ("response", given.response.is_some(), scope.is_response()),
            ("health", given.health.is_some(), health),
        ] {
            if is_given && !fits {
                report_field(name, format!("`{name}` does not match this rule's trigger"));
            }
        }
        if health && given.health.is_none() {
            report_field(
                "health",
                "give the health change, for example `health: { status: failed }`".into(),
            );
        }
        let cause = match scope.trigger {
            Trigger::Sense { kind, group_by, .. } => {
                let defaults = PheromoneDefaults {
                    kind,
                    source: group.clone().filter(|_| *group_by == Some(GroupBy::Source)),
                    target: group.clone().filter(|_| *group_by == Some(GroupBy::Target)),
                    now,
                };
                let sensed = given.sensed.unwrap_or_default().into_iter();
                let mut sensed: Vec<Pheromone> =
                    sensed.map(|sensed| defaults.pheromone(sensed)).collect();
                sensed.sort_by(|a, b| b.intensity.total_cmp(&a.intensity));
                if let Some(group) = &group {
                    let has_foreign = sensed.iter().any(|pheromone| match group_by {
                        Some(GroupBy::Source) => pheromone.source != *group,
                        _ => pheromone.target.as_ref() != Some(group),
                    });
                    if has_foreign {
                        report_field(
                            "sensed",
                            format!("not all of these pheromones belong to group `{group}`"),
                        );
                    }
                }
                Cause::Sense(sensed)
            }
            Trigger::Request { to, from } => {
                let given_request = given.request.unwrap_or_default();
                let request = request_of(given_request, to.as_ref(), from.as_ref());
                for (filter, value) in
                    [(to, &request.target), (from, &Some(request.caller.clone()))]
                {
                    if filter.is_some() && filter != value {
                        report_field(
                            "request",
                            "this request does not match the rule's trigger".into(),
                        );
                    }
                }
                Cause::Request(request)
            }
            Trigger::Schedule(_) => Cause::Schedule,
            Trigger::Health { agent } => {
                let changed = given.health?;
                let agent_name = changed.agent.or_else(|| agent.clone());
                let agent_name = agent_name.unwrap_or_else(|| DEFAULT_NAME.to_owned());
                if agent.as_ref().is_some_and(|agent| *agent != agent_name) {
                    report_field(
                        "health",
                        "this health change does not match the rule's trigger".into(),
                    );
                }
                Cause::Health(Change {
                    agent: agent_name,
                    was: status(changed.was),
                    status: status(changed.status),
                    reason: changed.reason,
                })
            }
        };
        Some(Stimulus { now, group, cause })
    }

    /// Reports header names that rules can never see.
    fn headers(&mut self, example: &Part<'_>) {
        let headers = ["given", "request", "headers"]
            .into_iter()
            .try_fold(example.clone(), |part, name| part.get(name));
        for (key, part) in headers.map_or_else(Vec::new, |part| part.entries()) {
            if let Err(error) = formats::header(&key.name) {
                let mut mistake = Mistake::at(part.node, part.path, error.to_string());
                mistake.line = key.line;
                mistake.column = key.column;
                self.report(mistake);
            }
        }
    }

    /// Reads memory values by name. `at` is their path in the example.
    pub(super) fn facts(
        &mut self,
        example: &Part<'_>,
        at: &str,
        facts: &BTreeMap<String, Fact>,
        scope: Scope<'_>,
    ) -> Vec<Entry> {
        let part = at
            .split('.')
            .try_fold(example.clone(), |part, name| part.get(name))
            .unwrap_or_else(|| example.clone());
        let mut found = Vec::new();
        for (name, fact) in facts
            .iter()
            .filter(|(name, _)| !scope.invalid_cells.contains(name))
        {
            let part = part.get(name).unwrap_or_else(|| part.clone());
            let cell = scope.memory.iter().find(|cell| cell.name == *name);
            let read = match cell {
                None if scope.memory.is_empty() => Err("this rule declares no `memory`".to_owned()),
                None => Err(unknown(
                    name,
                    scope.memory.iter().map(|cell| cell.name.as_str()),
                )),
                Some(cell) => value(fact, cell.of).map_err(|error| error.to_string()),
            };
            match read {
                Ok(value) => found.push(Entry {
                    name: name.clone(),
                    value,
                }),
                Err(message) => self.report(Mistake::at(part.node, part.path, message)),
            }
        }
        found
    }
}

/// Parses a timestamp that the schema has already validated.
fn moment(text: &str) -> Moment {
    text.parse().unwrap_or(NOW)
}

/// Defaults for the omitted fields of a pheromone.
struct PheromoneDefaults<'a> {
    kind: &'a str,
    source: Option<String>,
    target: Option<String>,
    now: Moment,
}

impl PheromoneDefaults<'_> {
    fn pheromone(&self, sensed: spec::Sensed) -> Pheromone {
        let source = sensed.source.or_else(|| self.source.clone());
        Pheromone {
            kind: self.kind.to_owned(),
            source: source.unwrap_or_else(|| DEFAULT_NAME.to_owned()),
            target: sensed.target.or_else(|| self.target.clone()),
            intensity: sensed.intensity.unwrap_or(1.0),
            emitted_at: sensed.emitted_at.as_deref().map_or(self.now, moment),
        }
    }
}

fn request_of(
    given_request: spec::GivenRequest,
    to: Option<&String>,
    from: Option<&String>,
) -> Request {
    let caller = given_request.caller.or_else(|| from.cloned());
    Request {
        method: given_request
            .method
            .unwrap_or_else(|| "SendMessage".to_owned()),
        caller: caller.unwrap_or_else(|| DEFAULT_NAME.to_owned()),
        target: given_request.target.or_else(|| to.cloned()),
        skill: given_request.skill,
        text: given_request.text,
        headers: given_request.headers.into_iter().collect(),
    }
}

/// Converts a status to the engine's type.
pub const fn status(status: spec::Status) -> Status {
    match status {
        spec::Status::Unknown => Status::Unknown,
        spec::Status::Healthy => Status::Healthy,
        spec::Status::Degraded => Status::Degraded,
        spec::Status::Failed => Status::Failed,
    }
}

/// A YAML value does not fit its memory cell.
#[derive(Debug, thiserror::Error)]
enum CellError {
    #[error(transparent)]
    Moment(#[from] InvalidMoment),
    #[error(transparent)]
    Duration(#[from] time::DurationError),
    #[error("expected a value of type {}, as declared under `memory`", crate::cel::scope::scalar(*.0))]
    Type(Scalar),
}

/// Converts a YAML value to a memory cell's type.
fn value(fact: &Fact, of: Scalar) -> Result<Value, CellError> {
    Ok(match (fact, of) {
        (Fact::Truth(truth), Scalar::Bool) => Value::Truth(*truth),
        (Fact::Whole(number), Scalar::Int) => Value::Whole(*number),
        (Fact::Whole(number), Scalar::Uint) if *number >= 0 => {
            Value::Natural(number.unsigned_abs())
        }
        (Fact::Natural(number), Scalar::Uint) => Value::Natural(*number),
        (Fact::Whole(number), Scalar::Double) => Value::Real(*number as f64),
        (Fact::Natural(number), Scalar::Double) => Value::Real(*number as f64),
        (Fact::Real(number), Scalar::Double) => Value::Real(*number),
        (Fact::Text(text), Scalar::String) => Value::Text(text.clone()),
        (Fact::Text(text), Scalar::Timestamp) => Value::Moment(text.parse()?),
        (Fact::Text(text), Scalar::Duration) => Value::Span(time::nanos(text)?),
        _ => return Err(CellError::Type(of)),
    })
}
