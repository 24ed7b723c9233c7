//! The variables in scope for a rule's trigger and memory, and the fields of the built-in
//! records.

use kgents_engine::reflexes::{CallKind, CallTrigger, Cell, Phase, Scalar, Trigger};

use crate::program::{Field, Kind, Record, Type};

/// The names that an expression can use.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The rule's trigger, which determines its variables.
    pub trigger: &'a Trigger,
    /// The trigger's `calls`, if it has them.
    pub calls: Option<&'a CallTrigger>,
    /// The declared memory cells.
    pub memory: &'a [Cell],
    /// Memory cells with an invalid declaration. Their uses are not reported as further errors.
    pub invalid_cells: &'a [String],
}

/// All variables, each with a description of the rules that have it.
const NAMES: [(&str, &str); 7] = [
    ("now", "every rule"),
    ("memory", "rules that declare `memory`"),
    ("sensed", "rules with a `sense` trigger"),
    ("group", "rules whose trigger has `group_by`"),
    ("request", "rules with a `request` or `response` trigger"),
    ("response", "rules with a `response` trigger"),
    ("health", "rules with a `health` trigger"),
];

impl Scope<'_> {
    /// Resolves a variable. `memory` by itself is not one.
    pub fn variable(&self, name: &str) -> Option<(Kind, Type)> {
        Some(match (name, self.trigger) {
            ("now", _) => (Kind::Now, Type::Timestamp),
            ("sensed", Trigger::Sense { .. }) => {
                let pheromone = Type::Record(Record::Pheromone);
                (Kind::Sensed, Type::List(Box::new(pheromone)))
            }
            (
                "group",
                Trigger::Sense {
                    group_by: Some(_), ..
                },
            ) => (Kind::Group, Type::String),
            ("group", _) if self.calls?.group_by.is_some() => (Kind::Group, Type::String),
            ("request", _) if self.calls.is_some() => (Kind::Request, Type::Record(Record::Call)),
            ("response", _) if self.is_response() => {
                (Kind::Response, Type::Record(Record::Response))
            }
            ("request", Trigger::Request { .. }) => (Kind::Request, Type::Record(Record::Request)),
            ("health", Trigger::Health { .. }) => (Kind::Health, Type::Record(Record::Change)),
            _ => return None,
        })
    }

    /// Whether the trigger is `response`.
    pub fn is_response(&self) -> bool {
        self.calls
            .is_some_and(|calls| calls.phase == Phase::Response)
    }

    /// Whether the trigger's `calls` has this kind.
    pub fn sees(&self, kind: CallKind) -> bool {
        self.calls.is_some_and(|calls| calls.kinds.contains(&kind))
    }

    /// Explains why a field of `request` never has a value in this rule.
    pub fn lacks(&self, field: Field) -> Option<&'static str> {
        self.calls?;
        match field {
            Field::RequestText | Field::CallTextByRole if self.is_response() => {
                Some("is not available in a `response` rule; read `response.text`")
            }
            Field::CallTool | Field::CallArguments if !self.sees(CallKind::Tools) => {
                Some("is always empty unless the trigger's `calls` has `tools`")
            }
            Field::CallModel if !self.sees(CallKind::Models) => {
                Some("is always empty unless the trigger's `calls` has `models`")
            }
            Field::RequestTarget | Field::RequestSkill
                if !self.sees(CallKind::Messages) && !self.sees(CallKind::Tools) =>
            {
                Some("is never set for a model call; read `request.model`")
            }
            _ => None,
        }
    }

    /// Returns the index and type of `memory.NAME`.
    pub fn remembered(&self, name: &str) -> Option<(usize, Type)> {
        let index = self.memory.iter().position(|cell| cell.name == name)?;
        let cell = self.memory.get(index)?;
        Some((index, scalar(cell.of)))
    }

    /// Whether the rule declares any memory, valid or not.
    pub const fn remembers(&self) -> bool {
        !self.memory.is_empty() || !self.invalid_cells.is_empty()
    }

    /// The names that can be used here.
    pub fn names(&self) -> Vec<&'static str> {
        let memory = self.remembers();
        let is_available =
            |name: &&str| self.variable(name).is_some() || (*name == "memory" && memory);
        NAMES
            .into_iter()
            .map(|(name, _)| name)
            .filter(is_available)
            .collect()
    }
}

/// Describes the rules that have the variable `name`, if any do.
pub fn triggers_with(name: &str) -> Option<&'static str> {
    let known = NAMES.into_iter().find(|(known, _)| *known == name);
    known.map(|(_, rules)| rules)
}

/// Returns the CEL type of a memory cell.
pub const fn scalar(of: Scalar) -> Type {
    match of {
        Scalar::Bool => Type::Bool,
        Scalar::Int => Type::Int,
        Scalar::Uint => Type::Uint,
        Scalar::Double => Type::Double,
        Scalar::String => Type::String,
        Scalar::Timestamp => Type::Timestamp,
        Scalar::Duration => Type::Duration,
    }
}

/// The members of a record, by their names.
pub const fn members(record: Record) -> &'static [(&'static str, Field)] {
    match record {
        Record::Pheromone => &[
            ("type", Field::PheromoneType),
            ("source", Field::PheromoneSource),
            ("target", Field::PheromoneTarget),
            ("intensity", Field::PheromoneIntensity),
            ("emitted_at", Field::PheromoneEmittedAt),
        ],
        Record::Request => &[
            ("method", Field::RequestMethod),
            ("caller", Field::RequestCaller),
            ("target", Field::RequestTarget),
            ("skill", Field::RequestSkill),
            ("text", Field::RequestText),
            ("headers", Field::RequestHeaders),
        ],
        Record::Call => &[
            ("kind", Field::CallKind),
            ("method", Field::RequestMethod),
            ("caller", Field::RequestCaller),
            ("groups", Field::CallGroups),
            ("origin", Field::CallOrigin),
            ("target", Field::RequestTarget),
            ("skill", Field::RequestSkill),
            ("tool", Field::CallTool),
            ("arguments", Field::CallArguments),
            ("model", Field::CallModel),
            ("budget_left", Field::CallBudgetLeft),
            ("text", Field::RequestText),
            ("text_by_role", Field::CallTextByRole),
            ("headers", Field::RequestHeaders),
        ],
        Record::Response => &[
            ("text", Field::ResponseText),
            ("outcome", Field::ResponseOutcome),
            ("latency", Field::ResponseLatency),
        ],
        Record::Change => &[
            ("agent", Field::ChangeAgent),
            ("was", Field::ChangeWas),
            ("status", Field::ChangeStatus),
            ("reason", Field::ChangeReason),
        ],
    }
}

/// The type of a member.
pub fn member(field: Field) -> Type {
    match field {
        Field::PheromoneIntensity | Field::CallBudgetLeft => Type::Double,
        Field::ResponseLatency => Type::Duration,
        Field::CallGroups => Type::List(Box::new(Type::String)),
        Field::PheromoneEmittedAt => Type::Timestamp,
        Field::RequestHeaders | Field::CallArguments | Field::CallTextByRole => {
            Type::Map(Box::new(Type::String), Box::new(Type::String))
        }
        Field::PheromoneType
        | Field::PheromoneSource
        | Field::PheromoneTarget
        | Field::RequestMethod
        | Field::RequestCaller
        | Field::RequestTarget
        | Field::RequestSkill
        | Field::RequestText
        | Field::CallKind
        | Field::CallTool
        | Field::CallModel
        | Field::CallOrigin
        | Field::ResponseText
        | Field::ResponseOutcome
        | Field::ChangeAgent
        | Field::ChangeWas
        | Field::ChangeStatus
        | Field::ChangeReason => Type::String,
    }
}
