//! Typed expressions.

use crate::pattern::Automaton;
use crate::pattern::nfa::Nfa;
use crate::spec::Detector;

/// The type of a value. Source: the CEL specification's types, without `dyn`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Type {
    /// `bool`
    Bool,
    /// `int`, 64 bits
    Int,
    /// `uint`, 64 bits
    Uint,
    /// `double`
    Double,
    /// `string`, of Unicode code points
    String,
    /// `bytes`
    Bytes,
    /// `google.protobuf.Timestamp`, years 1 to 9999, nanoseconds
    Timestamp,
    /// `google.protobuf.Duration`: 64 bits of nanoseconds, some 292 years either way
    Duration,
    /// `list(T)`
    List(Box<Type>),
    /// `map(K, V)`, K one of bool, int, uint, string
    Map(Box<Type>, Box<Type>),
    /// A built-in record.
    Record(Record),
}

/// The built-in records. [`Field`] lists their fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// A signal between agents.
    Pheromone,
    /// A request on its way through the mesh.
    Request,
    /// A change of an agent's health.
    Change,
    /// The request of a rule with `calls`.
    Call,
    /// The response to a call.
    Response,
}

/// A member of a record. Each belongs to one record and has one type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Field {
    /// `type` of a pheromone: string.
    PheromoneType,
    /// `source` of a pheromone: string.
    PheromoneSource,
    /// `target` of a pheromone: string; absent for a broadcast.
    PheromoneTarget,
    /// `intensity` of a pheromone: double.
    PheromoneIntensity,
    /// `emitted_at` of a pheromone: timestamp.
    PheromoneEmittedAt,
    /// `method` of a request: string.
    RequestMethod,
    /// `caller` of a request: string.
    RequestCaller,
    /// `target` of a request: string; absent if the caller named no agent.
    RequestTarget,
    /// `skill` of a request: string; absent if no skill was named.
    RequestSkill,
    /// `text` of a request: string.
    RequestText,
    /// `headers` of a request: map(string, string).
    RequestHeaders,
    /// `kind` of a call: string, one of message, tool, model.
    CallKind,
    /// `tool` of a call: string.
    CallTool,
    /// `arguments` of a call: map(string, string).
    CallArguments,
    /// `model` of a call: string.
    CallModel,
    /// `groups` of a call: list(string).
    CallGroups,
    /// `origin` of a call: string.
    CallOrigin,
    /// `budget_left` of a call: double.
    CallBudgetLeft,
    /// `text_by_role` of a call: map(string, string).
    CallTextByRole,
    /// `text` of a response: string.
    ResponseText,
    /// `outcome` of a response: string, one of ok, error, timeout.
    ResponseOutcome,
    /// `latency` of a response: duration.
    ResponseLatency,
    /// `agent` of a change: string.
    ChangeAgent,
    /// `was` of a change: string, one of unknown, healthy, degraded, failed.
    ChangeWas,
    /// `status` of a change: string, with the same values as `was`.
    ChangeStatus,
    /// `reason` of a change: string.
    ChangeReason,
}

/// A typed expression. An evaluation error (division by zero, a missing key) is a fault, which
/// `&&`, `||`, `all` and `exists` may absorb as CEL specifies.
#[derive(Clone, Debug, PartialEq)]
pub struct Expr {
    /// The operation and its operands.
    pub kind: Kind,
    /// The result type.
    pub of: Type,
    /// The source text of a top-level expression, for comments in generated code; otherwise empty.
    pub text: String,
}

impl Expr {
    /// Creates an expression with an empty `text`.
    pub const fn new(kind: Kind, of: Type) -> Self {
        Self {
            kind,
            of,
            text: String::new(),
        }
    }

    /// Returns the text of a string literal.
    pub fn literal_text(&self) -> Option<&str> {
        match &self.kind {
            Kind::Literal(Literal::String(text)) => Some(text),
            _ => None,
        }
    }

    /// Returns the direct subexpressions, in source order.
    pub fn parts(&self) -> Vec<&Self> {
        match &self.kind {
            Kind::Literal(_)
            | Kind::Now
            | Kind::Group
            | Kind::Sensed
            | Kind::Request
            | Kind::Response
            | Kind::Health
            | Kind::Local(_)
            | Kind::Memory(_)
            | Kind::HasMemory(_) => Vec::new(),
            Kind::Field(on, _)
            | Kind::HasField(on, _)
            | Kind::HasKey(on, _)
            | Kind::Matches(on, _)
            | Kind::MatchesNfa(on, _)
            | Kind::Detects(on, _) => vec![on],
            Kind::And(left, right) | Kind::Or(left, right) => vec![left, right],
            Kind::If(test, yes, no) => vec![test, yes, no],
            Kind::List(parts) | Kind::Join(parts) | Kind::Call(_, parts) => parts.iter().collect(),
            Kind::Map(entries) => entries.iter().flat_map(|(k, v)| [k, v]).collect(),
            Kind::Over(over) => {
                let each = over.test.iter().chain(&over.each);
                std::iter::once(&over.over).chain(each).collect()
            }
        }
    }
}

/// The kinds of expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    /// A value as written.
    Literal(Literal),
    /// `now`: timestamp.
    Now,
    /// `group`: string; only where the trigger groups.
    Group,
    /// `sensed`: list(pheromone); only with a sense trigger.
    Sensed,
    /// `request`; only with a request trigger.
    Request,
    /// `response`; only with a response trigger.
    Response,
    /// `health`: change; only with a health trigger.
    Health,
    /// The variable of a comprehension, by its number, unique in the program.
    Local(u32),
    /// `memory.NAME`, by its index in [`Program::memory`]; a fault if it is not set.
    Memory(usize),
    /// `has(memory.NAME)`.
    HasMemory(usize),
    /// `record.field`; a fault when it is absent.
    Field(Box<Expr>, Field),
    /// `has(record.field)`.
    HasField(Box<Expr>, Field),
    /// `has(map.key)`.
    HasKey(Box<Expr>, String),
    /// `a && b`: false if either operand is, even if the other faults.
    And(Box<Expr>, Box<Expr>),
    /// `a || b`: true if either operand is, even if the other faults.
    Or(Box<Expr>, Box<Expr>),
    /// `a ? b : c`; only the chosen one is evaluated.
    If(Box<Expr>, Box<Expr>, Box<Expr>),
    /// `[a, b]`
    List(Vec<Expr>),
    /// `{k: v}`; a duplicate key is a fault.
    Map(Vec<(Expr, Expr)>),
    /// A call of a function or operator. The operand types select the overload.
    Call(Function, Vec<Expr>),
    /// `text.matches('pattern')`: whether the pattern matches anywhere in the text.
    Matches(Box<Expr>, Automaton),
    /// Like `Matches`, for a pattern whose DFA would be too large.
    MatchesNfa(Box<Expr>, Box<Nfa>),
    /// `detects(text, 'secret')`: whether the detector finds anything in the text.
    Detects(Box<Expr>, Detector),
    /// A comprehension.
    Over(Box<Comprehension>),
    /// `"${a} and ${b}"`: the concatenation of `string()` of each part.
    Join(Vec<Expr>),
}

/// A macro such as `list.filter(x, …)`, over a list or a map's keys.
#[derive(Clone, Debug, PartialEq)]
pub struct Comprehension {
    /// Which macro it is.
    pub of: Macro,
    /// The list or map to iterate. A map yields its keys.
    pub over: Expr,
    /// The number of its variable.
    pub local: u32,
    /// The variable's name in the source, for readable generated code.
    pub name: String,
    /// The predicate; `None` for `map(x, e)`.
    pub test: Option<Expr>,
    /// The transform of `map`; `None` for other macros.
    pub each: Option<Expr>,
}

/// The comprehension macros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Macro {
    /// `all`: false if any item fails the predicate, otherwise a fault if one occurred.
    All,
    /// `exists`: true if any item passes the predicate, otherwise a fault if one occurred.
    Exists,
    /// `exists_one`: true if exactly one item passes the predicate; a fault if any item faults.
    ExistsOne,
    /// `filter`: the items that pass the predicate.
    Filter,
    /// `map`: the transformed items, after the optional predicate.
    Map,
}

/// A value as written.
#[derive(Clone, Debug, PartialEq)]
pub enum Literal {
    /// bool
    Bool(bool),
    /// int
    Int(i64),
    /// uint
    Uint(u64),
    /// double
    Double(f64),
    /// string
    String(String),
    /// bytes
    Bytes(Vec<u8>),
    /// timestamp: seconds since the epoch, and non-negative nanoseconds
    Timestamp(i64, u32),
    /// duration: seconds and nanoseconds, both with the same sign
    Duration(i64, i32),
}

/// CEL's functions and operators. The operand types select the overload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Function {
    /// `==`, on operands of the same type. Lists and maps compare by members; NaN equals nothing.
    Equal,
    /// `!=`
    NotEqual,
    /// `<`, on bool, strings, bytes, times, and numbers of any two types.
    Less,
    /// `<=`
    LessEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterEqual,
    /// `+`: numbers, strings, bytes, lists, times
    Add,
    /// `-`: numbers, times
    Subtract,
    /// `*`
    Multiply,
    /// `/`; integer division by zero is a fault
    Divide,
    /// `%`, on integers
    Modulo,
    /// `-x`
    Negate,
    /// `!x`
    Not,
    /// `x in list`, `key in map`
    In,
    /// `list[i]`, `map[key]`
    Index,
    /// `size(x)`: code points, bytes, members
    Size,
    /// `hash(text)`: a non-negative int that is stable across releases
    Hash,
    /// `a.contains(b)`
    Contains,
    /// `a.startsWith(b)`
    StartsWith,
    /// `a.endsWith(b)`
    EndsWith,
    /// `bool(x)`, `int(x)`, …: converts to the expression's result type.
    Convert,
    /// `a.lowerAscii()`
    LowerAscii,
    /// `a.upperAscii()`
    UpperAscii,
    /// `a.trim()`
    Trim,
    /// `a.replace(b, c)`
    Replace,
    /// `a.split(b)`
    Split,
    /// `list.join()`, `list.join(b)`
    JoinWith,
    /// `t.getFullYear()`. This and the following getters take an optional time zone operand: an int
    /// literal (offset in seconds) or a bytes literal (table of offsets).
    FullYear,
    /// `t.getMonth()`, 0 to 11
    Month,
    /// `t.getDayOfMonth()`, 0 to 30
    DayOfMonth,
    /// `t.getDate()`, 1 to 31
    Date,
    /// `t.getDayOfWeek()`, 0 (Sunday) to 6
    DayOfWeek,
    /// `t.getDayOfYear()`, 0 to 365
    DayOfYear,
    /// `t.getHours()`; the total for a duration
    Hours,
    /// `t.getMinutes()`; the total for a duration
    Minutes,
    /// `t.getSeconds()`; the total for a duration
    Seconds,
    /// `t.getMilliseconds()`; the fractional second for a duration
    Milliseconds,
}

impl std::fmt::Display for Type {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Timestamp => "timestamp",
            Self::Duration => "duration",
            Self::List(of) => return write!(formatter, "list({of})"),
            Self::Map(key, value) => return write!(formatter, "map({key}, {value})"),
            Self::Record(Record::Pheromone) => "pheromone",
            Self::Record(Record::Request | Record::Call) => "request",
            Self::Record(Record::Response) => "response",
            Self::Record(Record::Change) => "health change",
        })
    }
}
