//! The signatures of the supported functions and operators. Source: "List of Standard
//! Definitions" in the CEL language definition, and the parts of its strings extension named
//! below.

use crate::diagnostic::NO_MODEL;
use crate::program::{Function, Type};

/// Functions that are called on a value: `text.contains("x")`.
pub const METHODS: [(&str, Function); 20] = [
    ("size", Function::Size),
    ("contains", Function::Contains),
    ("startsWith", Function::StartsWith),
    ("endsWith", Function::EndsWith),
    ("lowerAscii", Function::LowerAscii),
    ("upperAscii", Function::UpperAscii),
    ("trim", Function::Trim),
    ("replace", Function::Replace),
    ("split", Function::Split),
    ("join", Function::JoinWith),
    ("getFullYear", Function::FullYear),
    ("getMonth", Function::Month),
    ("getDayOfMonth", Function::DayOfMonth),
    ("getDate", Function::Date),
    ("getDayOfWeek", Function::DayOfWeek),
    ("getDayOfYear", Function::DayOfYear),
    ("getHours", Function::Hours),
    ("getMinutes", Function::Minutes),
    ("getSeconds", Function::Seconds),
    ("getMilliseconds", Function::Milliseconds),
];

/// Global functions such as `size(list)`. Conversions are listed with their result type.
pub const GLOBAL_FUNCTIONS: [(&str, Option<Type>); 13] = [
    ("size", None),
    ("hash", None),
    ("has", None),
    ("matches", None),
    ("detects", None),
    ("bool", Some(Type::Bool)),
    ("int", Some(Type::Int)),
    ("uint", Some(Type::Uint)),
    ("double", Some(Type::Double)),
    ("string", Some(Type::String)),
    ("bytes", Some(Type::Bytes)),
    ("timestamp", Some(Type::Timestamp)),
    ("duration", Some(Type::Duration)),
];

/// CEL functions that reflexes do not support, each with a hint.
const UNSUPPORTED: [(&str, &str); 14] = [
    ("dyn", "every value in a reflex has a static type"),
    ("type", "every value in a reflex has a static type"),
    ("charAt", "use `startsWith`, `contains` or `matches`"),
    ("indexOf", "use `contains`, `matches` or `split`"),
    ("lastIndexOf", "use `contains`, `matches` or `split`"),
    ("substring", "use `split` or `replace`"),
    ("format", "use a string with `${…}` interpolation"),
    ("quote", "payloads are encoded as JSON automatically"),
    ("reverse", "`sensed` is already sorted, strongest first"),
    ("bind", "`cel.bind` is not available; repeat the expression"),
    ("sort", "`sensed` is already sorted, strongest first"),
    ("transformList", "use `map`"),
    ("transformMap", "use `map`, which returns a list"),
    ("optMap", "check with `has(…)` first"),
];

/// Returns the hint for a CEL function that reflexes do not support.
pub fn refused(name: &str) -> Option<&'static str> {
    let known = UNSUPPORTED.into_iter().find(|(known, _)| *known == name);
    known.map(|(_, hint)| hint)
}

/// Names that suggest a language model: substrings here, and exact names in the next list.
const MODEL_SUBSTRINGS: [&str; 5] = ["llm", "gpt", "prompt", "embed", "chat"];
const MODEL_NAMES: [&str; 9] = [
    "ask",
    "complete",
    "completion",
    "generate",
    "classify",
    "summarize",
    "summarise",
    "similarity",
    "translate",
];
/// Names that suggest network, file or shell access.
const IO_NAMES: [&str; 8] = [
    "fetch", "http", "https", "curl", "post", "exec", "shell", "sql",
];

/// Explains why no reflex can have this function, if its name suggests a model or I/O.
pub fn out_of_scope(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    if MODEL_SUBSTRINGS.iter().any(|part| name.contains(part))
        || MODEL_NAMES.contains(&name.as_str())
    {
        return Some(NO_MODEL);
    }
    IO_NAMES
        .contains(&name.as_str())
        .then_some("a reflex cannot do I/O: it has no network or file access")
}

/// Returns a function's result type for these operand types; `None` if no overload matches.
/// [`converts`] handles [`Function::Convert`].
pub fn result(function: Function, operands: &[Type]) -> Option<Type> {
    use Function as F;
    use Type::{Bool, Bytes, Double, Duration, Int, List, Map, Timestamp, Uint};
    let text = Type::String;
    let of = match (function, operands) {
        (F::Equal | F::NotEqual, [a, b]) if a == b => Bool,
        (F::Less | F::LessEqual | F::Greater | F::GreaterEqual, [a, b])
            if (a == b && ordered(a)) || (number(a) && number(b)) =>
        {
            Bool
        }
        (F::Add, [Timestamp, Duration] | [Duration, Timestamp]) => Timestamp,
        (F::Add, [a, b]) if a == b && (number(a) || matches!(a, Bytes | Duration | List(_))) => {
            a.clone()
        }
        (F::Add, [a, b]) if *a == text && *b == text => text,
        (F::Subtract, [Timestamp, Timestamp]) => Duration,
        (F::Subtract, [Timestamp, Duration]) => Timestamp,
        (F::Subtract, [a, b]) if a == b && (number(a) || *a == Duration) => a.clone(),
        (F::Multiply | F::Divide, [a, b]) if a == b && number(a) => a.clone(),
        (F::Modulo, [a @ (Int | Uint), b]) if a == b => a.clone(),
        (F::Negate, [a @ (Int | Double)]) => a.clone(),
        (F::Not, [Bool]) => Bool,
        (F::Hash, [Type::String]) => Int,
        (F::In, [a, List(of) | Map(of, _)]) if *a == **of => Bool,
        (F::Index, [List(of), Int]) => (**of).clone(),
        (F::Index, [Map(key, of), a]) if *a == **key => (**of).clone(),
        (F::Size, [Type::String | Bytes | List(_) | Map(..)]) => Int,
        (F::Contains | F::StartsWith | F::EndsWith, [a, b]) if *a == text && *b == text => Bool,
        (F::LowerAscii | F::UpperAscii | F::Trim, [a]) if *a == text => text,
        (F::Replace, [a, b, c]) if [a, b, c] == [&text; 3] => text,
        (F::Split, [a, b]) if *a == text && *b == text => List(Box::new(text)),
        (F::JoinWith, [List(of)]) if **of == text => text,
        (F::JoinWith, [List(of), b]) if **of == text && *b == text => text,
        (
            F::FullYear
            | F::Month
            | F::DayOfMonth
            | F::Date
            | F::DayOfWeek
            | F::DayOfYear
            | F::Hours
            | F::Minutes
            | F::Seconds
            | F::Milliseconds,
            [Timestamp] | [Timestamp, Int],
        )
        | (F::Hours | F::Minutes | F::Seconds | F::Milliseconds, [Duration]) => Int,
        _ => return None,
    };
    Some(of)
}

const fn number(of: &Type) -> bool {
    matches!(of, Type::Int | Type::Uint | Type::Double)
}

const fn ordered(of: &Type) -> bool {
    matches!(
        of,
        Type::Bool | Type::String | Type::Bytes | Type::Timestamp | Type::Duration
    )
}

/// Whether `to(x)` takes an `x` of type `from`.
pub fn converts(from: &Type, to: &Type) -> bool {
    use Type::{Bool, Bytes, Double, Duration, Int, Timestamp, Uint};
    from == to
        || match to {
            Bool | Bytes | Duration => *from == Type::String,
            Int => matches!(from, Uint | Double | Type::String | Timestamp),
            Uint | Double => number(from) || *from == Type::String,
            Timestamp => matches!(from, Type::String | Int),
            Type::String => scalar(from) || *from == Bytes,
            _ => false,
        }
}

/// Whether this is a scalar type.
pub const fn scalar(of: &Type) -> bool {
    number(of)
        || matches!(
            of,
            Type::Bool | Type::String | Type::Timestamp | Type::Duration
        )
}

/// Returns the CEL spelling of an operator or function.
pub fn written(function: Function) -> &'static str {
    let method = METHODS.iter().find(|(_, known)| *known == function);
    match function {
        Function::Equal => "==",
        Function::NotEqual => "!=",
        Function::Less => "<",
        Function::LessEqual => "<=",
        Function::Greater => ">",
        Function::GreaterEqual => ">=",
        Function::Add => "+",
        Function::Subtract | Function::Negate => "-",
        Function::Multiply => "*",
        Function::Divide => "/",
        Function::Modulo => "%",
        Function::Not => "!",
        Function::In => "in",
        Function::Hash => "hash",
        Function::Index => "[…]",
        _ => method.map_or("this", |(name, _)| name),
    }
}

/// Describes a function's operand types, for error messages.
pub const fn operand_types(function: Function) -> &'static str {
    match function {
        Function::Equal | Function::NotEqual => "two values of the same type",
        Function::Less | Function::LessEqual | Function::Greater | Function::GreaterEqual => {
            "two numbers, or two strings, bytes, bools, timestamps or durations"
        }
        Function::Add => {
            "two numbers, strings, bytes, lists or durations of the same type, or a timestamp \
             and a duration"
        }
        Function::Subtract => {
            "two numbers or durations of the same type, two timestamps, or a timestamp and a \
             duration"
        }
        Function::Multiply | Function::Divide => "two numbers of the same type",
        Function::Modulo => "two integers of the same type",
        Function::Negate => "an int or a double",
        Function::Not => "a bool",
        Function::Hash => "a string",
        Function::In => "a value and a list of such values, or a key and a map",
        Function::Index => "a list and an int, or a map and a key",
        Function::Size => "a string, bytes, a list or a map",
        Function::Contains | Function::StartsWith | Function::EndsWith => "two strings",
        Function::LowerAscii | Function::UpperAscii | Function::Trim => "a string and no arguments",
        Function::Replace => "a string, a substring and its replacement",
        Function::Split => "a string and a separator",
        Function::JoinWith => "a list of strings and an optional separator",
        Function::Convert => "one value",
        Function::Hours | Function::Minutes | Function::Seconds | Function::Milliseconds => {
            "a timestamp with an optional time zone such as \"Europe/Berlin\" or \"+02:00\", or \
             a duration"
        }
        _ => "a timestamp with an optional time zone such as \"Europe/Berlin\" or \"+02:00\"",
    }
}
