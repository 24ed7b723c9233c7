//! CEL evaluation errors. A fault ends the rule unless `&&`, `||`, `all` or `exists` can decide
//! its result without the failed operand.

/// The result of evaluating an expression.
pub type Outcome<T> = Result<T, Fault>;

/// Why an expression could not be evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A number, time or conversion overflowed its type.
    Range,
    /// Integer division by zero.
    Zero,
    /// A memory cell or an optional field is not set.
    Absent,
    /// A map has no such key.
    Key,
    /// A map literal has a duplicate key.
    Twice,
    /// A list index is out of range.
    Place,
    /// A string cannot be parsed as the requested type.
    Unreadable,
    /// Bytes are not valid UTF-8.
    NoText,
    /// The rule exceeded its memory limit.
    Memory,
    /// An intensity or factor is not between 0 and 1.
    Share,
    /// A number to remember is infinite or NaN.
    Infinite,
    /// A duration is zero or negative.
    Past,
    /// A string is not the name of a health status.
    Status,
    /// The stimulus does not match the rule's trigger.
    Cause,
}

impl Fault {
    /// Returns the message for the operator.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Range => "out of range",
            Self::Zero => "division by zero",
            Self::Absent => "value is not set; check with `has(…)` first",
            Self::Key => "no such key; check with `key in map` first",
            Self::Twice => "duplicate map key",
            Self::Place => "list index out of range",
            Self::Unreadable => "string cannot be converted",
            Self::NoText => "bytes are not valid UTF-8",
            // INVARIANT: the engine recognizes this fault by its text.
            Self::Memory => "more memory than a reflex may have",
            Self::Share => "not between 0.0 and 1.0",
            Self::Infinite => "not a finite number",
            Self::Past => "duration must be positive",
            Self::Status => "not one of unknown, healthy, degraded, failed",
            Self::Cause => "event does not match the rule's trigger",
        }
    }
}

/// A fault and where it arose, laid out as its record in `wit/reflex`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Failure<'a> {
    /// The path in the specification, for example `when`.
    pub place: &'a str,
    /// The message from [`Fault::reason`].
    pub reason: &'a str,
}

/// Attaches a specification path to a fault.
pub trait At<T> {
    /// Converts a fault to a [`Failure`] at `place`, for example `then[1].limit.factor`.
    fn at(self, place: &'static str) -> Result<T, Failure<'static>>;
}

impl<T> At<T> for Outcome<T> {
    fn at(self, place: &'static str) -> Result<T, Failure<'static>> {
        self.map_err(|fault| Failure {
            place,
            reason: fault.reason(),
        })
    }
}
