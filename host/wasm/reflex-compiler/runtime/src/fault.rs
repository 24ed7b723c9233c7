//! CEL evaluation errors. A fault ends the rule unless `&&`, `||`, `all` or `exists` can decide
//! its result without the failed operand.

/// A value, or why there is none.
pub type Outcome<T> = Result<T, Fault>;

/// Why an expression has no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A number, a time or a conversion beyond what the type holds.
    Range,
    /// A whole number divided by zero.
    Zero,
    /// Nothing is remembered by that name, or a record has no such part.
    Absent,
    /// A map has no such key.
    Key,
    /// A map was given a key twice.
    Twice,
    /// A list has no such place.
    Place,
    /// A text that does not say what it is converted to.
    Unreadable,
    /// Bytes that are no UTF-8.
    NoText,
    /// The rule needs more memory than it may have.
    Memory,
    /// A share that is not between 0 and 1.
    Share,
    /// A number to remember that is infinite, or none.
    Infinite,
    /// A time that should last, and is zero or below.
    Past,
    /// Not one of an agent's states.
    Status,
    /// What woke the rule is not what its specification names.
    Cause,
}

impl Fault {
    /// In a few words.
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
    /// Where in the specification, for example `when`.
    pub place: &'a str,
    /// In a few words.
    pub reason: &'a str,
}

/// Says where in the specification a fault arose.
pub trait At<T> {
    /// The value, or a fault at `place`, for example `then[1].limit.factor`.
    ///
    /// # Errors
    /// The fault there was.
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
