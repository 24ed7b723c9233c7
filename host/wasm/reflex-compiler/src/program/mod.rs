//! The typed intermediate representation of a rule, with names resolved and literals parsed. It
//! is the only interface between the checker and the emitter.

mod expression;

pub use expression::{Comprehension, Expr, Field, Function, Kind, Literal, Macro, Record, Type};

use std::fmt;

use kgents_engine::reflexes::{CallTrigger, Cell, Mode, Trigger};

pub use crate::pattern::Automaton;
use crate::pattern::nfa::Nfa;
use crate::spec::{Detector, Role};

/// A rule, ready to be written as Rust.
#[derive(Clone, PartialEq)]
pub struct Program {
    /// `metadata.name`, an RFC 1123 label.
    pub name: String,
    /// `spec.description`.
    pub description: String,
    /// `spec.trigger`.
    pub trigger: Trigger,
    /// `spec.memory`, in source order.
    pub memory: Vec<Cell>,
    /// `spec.when`, of type [`Type::Bool`]; without one it is always true.
    pub when: Expr,
    /// `spec.then`, in order.
    pub then: Vec<Step>,
    /// The worst-case cost of one run, in steps; see `cost`.
    pub cost: u64,
    /// The trigger's `calls` and `group_by`. Only the manifest has its `reads` and `categories`.
    pub calls: Option<CallTrigger>,
    /// `spec.mode`.
    pub mode: Mode,
}

impl Program {
    /// Returns the condition and the expressions of all actions.
    pub fn values(&self) -> impl Iterator<Item = &Expr> {
        self.then.iter().flat_map(Step::values).chain([&self.when])
    }
}

/// Omits `calls` and `mode` unless they are set, so that rules without them keep their versions.
impl fmt::Debug for Program {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("Program");
        fields
            .field("name", &self.name)
            .field("description", &self.description)
            .field("trigger", &self.trigger)
            .field("memory", &self.memory)
            .field("when", &self.when)
            .field("then", &self.then)
            .field("cost", &self.cost);
        if let Some(calls) = &self.calls {
            fields.field("calls", calls);
        }
        if !self.mode.is_enforce() {
            fields.field("mode", &self.mode);
        }
        fields.finish()
    }
}

/// An action with its position, which faults report as `then[2]`.
#[derive(Clone, PartialEq)]
pub struct Step {
    /// The index in `spec.then`.
    pub place: usize,
    /// The action to take.
    pub action: Action,
    /// The action's own condition, of type [`Type::Bool`].
    pub when: Option<Expr>,
}

impl Step {
    /// Returns its condition and the expressions of its action.
    pub fn values(&self) -> impl Iterator<Item = &Expr> {
        self.when.iter().chain(self.action.values())
    }
}

/// Omits `when` unless it is set, so that rules without one keep their versions.
impl fmt::Debug for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("Step");
        fields
            .field("place", &self.place)
            .field("action", &self.action);
        if let Some(when) = &self.when {
            fields.field("when", when);
        }
        fields.finish()
    }
}

/// An action. Each field's comment gives the type of its expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Emits a pheromone.
    Emit {
        /// string
        kind: Expr,
        /// string
        target: Option<Expr>,
        /// double
        intensity: Option<Expr>,
        /// duration
        half_life: Option<Expr>,
        /// duration
        ttl: Option<Expr>,
        /// A JSON object: names as written, values of any scalar type.
        payload: Vec<(String, Expr)>,
    },
    /// Sends an agent a message.
    Call {
        /// string
        agent: Expr,
        /// string
        text: Expr,
    },
    /// Routes the request to an agent.
    Route {
        /// string
        agent: Expr,
    },
    /// Lets the request pass.
    Allow,
    /// Refuses the request.
    Deny {
        /// string
        reason: Expr,
    },
    /// Sets a temporary rate limit.
    Limit {
        /// string: an agent, a tool or a model, in the text form of the engine's `LimitTarget`
        agent: Option<Expr>,
        /// string
        caller: Option<Expr>,
        /// How much traffic is allowed.
        allowance: Allowance,
        /// duration
        lasts: Expr,
    },
    /// Sets an agent's health for a while.
    Mark {
        /// string
        agent: Expr,
        /// string: unknown, healthy, degraded or failed
        status: Expr,
        /// duration
        lasts: Expr,
        /// string
        reason: Expr,
    },
    /// Updates memory cells, by index in [`Program::memory`].
    Remember(Vec<(usize, Expr)>),
    /// Writes a line into the log.
    Log {
        /// The log level.
        level: Level,
        /// string
        text: Expr,
    },
    /// Adds to a counter.
    Count {
        /// The counter's name: lower case, with underscores.
        name: String,
        /// uint
        by: Expr,
    },
    /// Replaces parts of a call's text.
    Redact(Redact),
    /// Changes a request in another way.
    Change(Change),
}

/// A `redact` or `truncate` action.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Redact {
    /// The built-in detectors, each once.
    pub detectors: Vec<Detector>,
    /// A pattern that never matches the empty text.
    pub pattern: Option<Nfa>,
    /// The roles whose text is scanned.
    pub roles: Vec<Role>,
    /// Whether `secret` also scans tool definitions, as it does unless the rule names its roles.
    pub scans_definitions: bool,
    /// The replacement; `[REDACTED:CATEGORY]` if `None`.
    pub with: Option<String>,
    /// The patterns of the values that are left as they are.
    pub except: Vec<Nfa>,
    /// Whether the host masks the values, and restores them in the answer.
    pub restores: bool,
    /// The tools that get values back; all if `None`.
    pub restore_in: Option<Vec<String>>,
    /// The hosts that get values without a pairing.
    pub restore_at: Vec<String>,
    /// The tools that may be called with a placeholder.
    pub allow_in: Vec<String>,
    /// For `truncate`: the characters that are kept of each text.
    pub chars_max: Option<u32>,
}

impl Redact {
    /// Returns the category of each detector, and then the pattern's, or else that of a cut.
    pub fn categories(&self) -> impl Iterator<Item = &'static str> {
        let detectors = self.detectors.iter().map(|detector| detector.name());
        let pattern = self.pattern.as_ref().map(|_| "pattern");
        detectors
            .chain(pattern)
            .chain(self.chars_max.map(|_| "length"))
    }

    /// Returns the replacement that the component gives for a category.
    pub fn replacement(&self, category: &str) -> String {
        match &self.with {
            Some(with) => with.clone(),
            None if self.restores => format!("MASKED_{}", category.to_uppercase()),
            None => format!("[REDACTED:{category}]"),
        }
    }

    /// Returns the manifest's entry for each category.
    pub fn placeholders(&self) -> impl Iterator<Item = kgents_engine::reflexes::Placeholder> {
        self.categories()
            .map(|category| kgents_engine::reflexes::Placeholder {
                category: category.to_owned(),
                text: (!self.restores).then(|| self.replacement(category)),
                restore_in: self.restore_in.clone(),
                restore_at: self.restore_at.clone(),
                allow_in: self.allow_in.clone(),
            })
    }
}

/// A change to a request. Each field's comment gives the type of its expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Sets a tool's argument.
    SetArgument {
        /// string
        name: Expr,
        /// Any scalar; or, if `is_json`, a string with the JSON text.
        value: Expr,
        /// Whether `value` is already encoded.
        is_json: bool,
        /// Whether the caller's value is kept.
        is_default: bool,
    },
    /// Caps a model's output.
    CapOutput {
        /// uint
        tokens: Expr,
        /// Whether the caller's cap is kept.
        is_default: bool,
    },
    /// Calls another model.
    RouteModel {
        /// string
        model: Expr,
    },
    /// Sends a share of new conversations to another agent.
    Canary {
        /// string
        agent: Expr,
        /// double
        share: Expr,
    },
}

impl Action {
    /// Returns the expressions of all its fields.
    pub fn values(&self) -> Vec<&Expr> {
        match self {
            Self::Emit {
                kind,
                target,
                intensity,
                half_life,
                ttl,
                payload,
            } => {
                let given = [target, intensity, half_life, ttl].into_iter().flatten();
                let payload_values = payload.iter().map(|(_, value)| value);
                std::iter::once(kind)
                    .chain(given)
                    .chain(payload_values)
                    .collect()
            }
            Self::Call { agent, text } => vec![agent, text],
            Self::Route { agent } => vec![agent],
            Self::Allow | Self::Redact(_) => Vec::new(),
            Self::Deny { reason } => vec![reason],
            Self::Limit {
                agent,
                caller,
                allowance,
                lasts,
            } => {
                let allowance = match allowance {
                    Allowance::Factor(factor) => vec![factor],
                    Allowance::Rate {
                        requests,
                        per,
                        burst,
                    } => [requests, per].into_iter().chain(burst).collect(),
                };
                let scope = [agent, caller].into_iter().flatten();
                scope.chain(allowance).chain([lasts]).collect()
            }
            Self::Mark {
                agent,
                status,
                lasts,
                reason,
            } => vec![agent, status, lasts, reason],
            Self::Remember(values) => values.iter().map(|(_, value)| value).collect(),
            Self::Log { text, .. } => vec![text],
            Self::Count { by, .. } => vec![by],
            Self::Change(Change::SetArgument { name, value, .. }) => vec![name, value],
            Self::Change(Change::CapOutput { tokens, .. }) => vec![tokens],
            Self::Change(Change::RouteModel { model }) => vec![model],
            Self::Change(Change::Canary { agent, share }) => vec![agent, share],
        }
    }
}

/// How much traffic a limit allows.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a rule has only a few actions")]
pub enum Allowance {
    /// double, 0.0 to 1.0: this share of recent traffic.
    Factor(Expr),
    /// A fixed rate.
    Rate {
        /// uint
        requests: Expr,
        /// duration
        per: Expr,
        /// uint; defaults to `requests`
        burst: Option<Expr>,
    },
}

/// A log level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// `debug`
    Debug,
    /// `info`
    Info,
    /// `warn`
    Warn,
    /// `error`
    Error,
}
