//! Typed expressions.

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
    /// One of the mesh's own records.
    Record(Record),
}

/// The mesh's own records; what they hold is in [`Field`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// A signal between agents.
    Pheromone,
    /// A request on its way through the mesh.
    Request,
    /// A change of an agent's health.
    Change,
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
    /// `target` of a request: string; absent where nobody was named.
    RequestTarget,
    /// `skill` of a request: string; absent where none was named.
    RequestSkill,
    /// `text` of a request: string.
    RequestText,
    /// `headers` of a request: map(string, string).
    RequestHeaders,
    /// `agent` of a change: string.
    ChangeAgent,
    /// `was` of a change: string, one of unknown, healthy, degraded, failed.
    ChangeWas,
    /// `status` of a change: string, likewise.
    ChangeStatus,
    /// `reason` of a change: string.
    ChangeReason,
}

/// An expression with its type. Whatever has no value (a division by zero, a missing
/// key) is a fault, which `&&`, `||`, `all` and `exists` may absorb as CEL says.
#[derive(Clone, Debug, PartialEq)]
pub struct Expr {
    /// What it is.
    pub kind: Kind,
    /// What it gives.
    pub of: Type,
    /// A whole expression as the specification writes it, for whoever reads the Rust;
    /// empty for its parts.
    pub text: String,
}

impl Expr {
    /// A part of an expression; a whole one is given its `text` afterwards.
    pub const fn new(kind: Kind, of: Type) -> Self {
        Self {
            kind,
            of,
            text: String::new(),
        }
    }

    /// The expressions that it is made of, one level down, in the order of the text.
    pub fn parts(&self) -> Vec<&Self> {
        match &self.kind {
            Kind::Literal(_)
            | Kind::Now
            | Kind::Group
            | Kind::Sensed
            | Kind::Request
            | Kind::Health
            | Kind::Local(_)
            | Kind::Memory(_)
            | Kind::HasMemory(_) => Vec::new(),
            Kind::Field(on, _)
            | Kind::HasField(on, _)
            | Kind::HasKey(on, _)
            | Kind::Matches(on, _) => vec![on],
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

/// What an expression is.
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
    /// `health`: change; only with a health trigger.
    Health,
    /// The variable of a comprehension, by its number, unique in the program.
    Local(u32),
    /// `memory.NAME`, by its place in [`Program::memory`]; a fault when nothing is there.
    Memory(usize),
    /// `has(memory.NAME)`.
    HasMemory(usize),
    /// `record.field`; a fault when it is absent.
    Field(Box<Expr>, Field),
    /// `has(record.field)`.
    HasField(Box<Expr>, Field),
    /// `has(map.key)`.
    HasKey(Box<Expr>, String),
    /// `a && b`: false if either is, whatever the other.
    And(Box<Expr>, Box<Expr>),
    /// `a || b`: true if either is, whatever the other.
    Or(Box<Expr>, Box<Expr>),
    /// `a ? b : c`; only the chosen one is evaluated.
    If(Box<Expr>, Box<Expr>, Box<Expr>),
    /// `[a, b]`
    List(Vec<Expr>),
    /// `{k: v}`; a key twice is a fault.
    Map(Vec<(Expr, Expr)>),
    /// A function or operator, by its operands' types.
    Call(Function, Vec<Expr>),
    /// `text.matches('pattern')`: found anywhere in it.
    Matches(Box<Expr>, Automaton),
    /// A comprehension.
    Over(Box<Comprehension>),
    /// `"${a} and ${b}"`: texts and values, each as `string()` has it, joined.
    Join(Vec<Expr>),
}

/// `list.filter(x, …)` and its like; over a map's keys as well.
#[derive(Clone, Debug, PartialEq)]
pub struct Comprehension {
    /// What of it is wanted.
    pub of: Macro,
    /// A list, or a map, whose keys it goes over.
    pub over: Expr,
    /// The number of its variable.
    pub local: u32,
    /// The name of its variable as written, for whoever reads the Rust.
    pub name: String,
    /// The condition; of `map(x, e)` without one: none.
    pub test: Option<Expr>,
    /// What `map` makes of each; none for the others.
    pub each: Option<Expr>,
}

/// What a comprehension gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Macro {
    /// `all`: bool; false as soon as one is, else a fault if there was one.
    All,
    /// `exists`: bool; true as soon as one is, else a fault if there was one.
    Exists,
    /// `exists_one`: bool; a fault if there was one.
    ExistsOne,
    /// `filter`: the list of those for which it holds.
    Filter,
    /// `map`: the list of what became of each (that passed the condition).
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
    /// timestamp: seconds since the epoch, nanoseconds counted forwards
    Timestamp(i64, u32),
    /// duration: seconds and nanoseconds of one sign
    Duration(i64, i32),
}

/// Functions and operators of CEL, whatever the types; the operands tell those.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Function {
    /// `==`, on two of one type; lists and maps by their members, NaN equals nothing.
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
    /// `/`; by zero a fault for whole numbers
    Divide,
    /// `%`, on whole numbers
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
    /// `hash(text)`: an int that is not negative, the same in every version
    Hash,
    /// `a.contains(b)`
    Contains,
    /// `a.startsWith(b)`
    StartsWith,
    /// `a.endsWith(b)`
    EndsWith,
    /// `bool(x)`, `int(x)`, …: to the type of the expression.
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
    /// `t.getFullYear()`; of this and the following the second operand, if there is
    /// one, is the zone: a literal int, its offset in seconds, or literal bytes, its table of offsets.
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
    /// `t.getHours()`; of a duration all of them
    Hours,
    /// `t.getMinutes()`; of a duration all of them
    Minutes,
    /// `t.getSeconds()`; of a duration all of them
    Seconds,
    /// `t.getMilliseconds()`; of a duration those below a second
    Milliseconds,
}

/// A regular expression as a table, so that matching takes one step a byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Automaton {
    /// The pattern, for whoever reads the Rust.
    pub pattern: String,
    /// Class of each byte, below `width - 1`; the last class is the end of the text.
    pub classes: Vec<u8>,
    /// Classes in one row, the end included.
    pub width: u16,
    /// Next state by state and class: `next[state * width + class]`. State 0 has
    /// failed for good, state 1 has matched for good; no other needs looking at.
    pub next: Vec<u16>,
    /// Where it starts.
    pub start: u16,
}
