//! A YAML or JSON document as a tree with line and column numbers. Key order is preserved.

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, SerializeMap, SerializeSeq, Serializer};
use serde_saphyr::Spanned;

/// The maximum bytes of text that aliases may add to a file. Each `*name` repeats all of its
/// `&name`, so a small file could otherwise expand into a huge document.
const REPEATED_BYTES_MAX: usize = 1024 * 1024;
/// The most lists, maps and scalars in a file.
const NODES_MAX: usize = 250_000;

/// A value and its position in the file.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The parsed value.
    pub value: Value,
    /// 1-based; 0 when the parser does not know.
    pub line: u64,
    /// In characters, 1-based; 0 when the parser does not know.
    pub column: u64,
}

/// A YAML value that JSON can also represent.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// An empty value, or `null`.
    Null,
    /// `true` or `false`.
    Truth(bool),
    /// A negative integer.
    Negative(i64),
    /// A non-negative integer.
    Whole(u64),
    /// A floating-point number.
    Real(f64),
    /// Text.
    Text(String),
    /// A sequence.
    List(Vec<Node>),
    /// A mapping, in the order of the file; keys are unique.
    Map(Vec<(Key, Node)>),
}

/// A mapping key and its position in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// As written.
    pub name: String,
    /// 1-based; 0 when the parser does not know.
    pub line: u64,
    /// In characters, 1-based; 0 when the parser does not know.
    pub column: u64,
}

/// An error in a configuration file, with its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// 1-based; 0 when it concerns the whole file.
    pub line: u64,
    /// In characters, 1-based; 0 when it concerns the whole line.
    pub column: u64,
    /// The dotted path of the field, such as `upstreams.allow[1]`; empty for the whole file.
    pub path: String,
    /// The problem, and how to fix it.
    pub message: String,
}

impl Node {
    pub(crate) fn parse_document(text: &str) -> Result<Self, Mistake> {
        // Errors give the line number instead of a snippet. Tags are rejected, because ignoring
        // them would turn `!a && b` into `b`.
        let options = serde_saphyr::options! {
            with_snippet: false,
            reject_unsupported_tags: true,
            budget: serde_saphyr::budget! {
                max_nodes: NODES_MAX,
                max_total_scalar_bytes: text.len().saturating_add(REPEATED_BYTES_MAX),
            },
        };
        match serde_saphyr::from_str_with_options::<Self>(&crate::spaces::normalize(text), options)
        {
            Ok(node) => Ok(node),
            Err(error) => Err(Mistake {
                line: error.location().map_or(0, |location| location.line()),
                column: error.location().map_or(0, |location| location.column()),
                path: String::new(),
                message: friendly_message(&error.to_string()),
            }),
        }
    }

    /// Returns the value of the key `name`, if this node is a mapping.
    pub fn get(&self, name: &str) -> Option<&Self> {
        match &self.value {
            Value::Map(entries) => entries
                .iter()
                .find(|(key, _)| key.name == name)
                .map(|(_, node)| node),
            _ => None,
        }
    }

    /// Returns the string, if this node is one.
    pub fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Names the value's type for error messages.
    pub const fn kind(&self) -> &'static str {
        match self.value {
            Value::Null => "nothing",
            Value::Truth(_) => "true or false",
            Value::Negative(_) | Value::Whole(_) => "a whole number",
            Value::Real(_) => "a number",
            Value::Text(_) => "text",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        }
    }

    /// Serializes the node as JSON, with keys in file order.
    pub fn to_json(&self) -> String {
        // Every value here has a JSON form: the parser refuses NaN and infinity.
        serde_json::to_string(self).unwrap_or_else(|_| "null".to_owned())
    }
}

/// Substrings of parser messages, each with a user-friendly replacement. The first match wins.
const PARSER_MESSAGES: &[(&str, &str)] = &[
    ("unsupported tag", TAG_UNSUPPORTED),
    (
        "unexpected character: ``",
        "unexpected backtick; remove the lines of a Markdown code fence, or put the string in quotes",
    ),
    ("budget breached", TOO_LARGE),
    ("exceeded", TOO_LARGE),
    ("exceeds", TOO_LARGE),
    ("invalid indentation", "invalid indentation"),
    ("a tab", "tabs are not allowed here; use spaces"),
    ("tabs disallowed", "tabs are not allowed here; use spaces"),
    ("tab cannot", "tabs are not allowed here; use spaces"),
    (
        "mapping values are not allowed",
        "unexpected `: `; put a string that contains it in quotes",
    ),
    ("mapping keys are not allowed", "a key is not allowed here"),
    (
        "did not find expected key",
        "the indentation differs from that of the previous keys",
    ),
    (
        "did not find expected '-'",
        "the indentation differs from that of the previous items, or a `-` is missing",
    ),
    ("expected ',' or ']'", "a `,` or `]` is missing"),
    ("expected ',' or '}'", "a `,` or `}` is missing"),
    ("expected node content", "a value is missing"),
    ("expected ':'", "a `:` is missing after this"),
    ("EOF", "unexpected end of file"),
    ("unexpected eof", "unexpected end of file"),
    ("unexpected end of input", "unexpected end of file"),
    (
        "trailing content",
        "unexpected text after the closing quote",
    ),
    ("document indicator", "a quote is not closed"),
    (
        "parsing a quoted scalar",
        "invalid `\\` escape in double quotes; use single quotes for a literal backslash",
    ),
    (
        "block scalar",
        "the content of a `|` or `>` block must start on the next line, indented with spaces",
    ),
    (
        "plain scalar",
        "a string that starts with this character needs quotes",
    ),
    (
        "anchor",
        "`&` and `*` start YAML anchors and aliases; put a string that starts with one in quotes",
    ),
    (" tag", TAG_UNSUPPORTED),
    (
        "directive",
        "`%` starts a YAML directive; put a string that starts with it in quotes",
    ),
    (
        "multiple",
        "unexpected second document; a file may contain only one",
    ),
    ("non-finite", "the number must be finite"),
    ("null into string", "a key is missing"),
];
const TOO_LARGE: &str = "the file is too large or nested too deeply";
const TAG_UNSUPPORTED: &str = "`!` starts a YAML tag, and tags are not supported; put a string that starts with it in \
     quotes";

/// Rewrites a parser message for users. Drops the position, which [`Mistake`] holds separately.
fn friendly_message(message: &str) -> String {
    let line = message.lines().next().unwrap_or_default();
    if let Some((_, key)) = line.split_once("duplicate mapping key: ") {
        let key = key.split(", set DuplicateKeyPolicy").next();
        return format!("duplicate key `{}`", key.unwrap_or_default());
    }
    let end = line.find(" at line ").unwrap_or(line.len());
    let summary = line.get(..end).unwrap_or(line);
    match PARSER_MESSAGES
        .iter()
        .find(|(part, _)| summary.contains(part))
    {
        Some((_, friendly_message)) => (*friendly_message).to_owned(),
        None => summary.trim_end_matches([':', ' ']).to_owned(),
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spanned = Spanned::<Value>::deserialize(deserializer)?;
        Ok(Self {
            value: spanned.value,
            line: spanned.referenced.line(),
            column: spanned.referenced.column(),
        })
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a YAML value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Truth(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(u64::try_from(value).map_or(Value::Negative(value), Value::Whole))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::Whole(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Value::Real(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element::<Node>()? {
            list.push(item);
        }
        Ok(Value::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Vec::new();
        while let Some(key) = entries.next_key::<Spanned<String>>()? {
            let line = key.referenced.line();
            let column = key.referenced.column();
            map.push((
                Key {
                    name: key.value,
                    line,
                    column,
                },
                entries.next_value::<Node>()?,
            ));
        }
        Ok(Value::Map(map))
    }
}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.value {
            Value::Null => serializer.serialize_unit(),
            Value::Truth(value) => serializer.serialize_bool(*value),
            Value::Negative(value) => serializer.serialize_i64(*value),
            Value::Whole(value) => serializer.serialize_u64(*value),
            Value::Real(value) => serializer.serialize_f64(*value),
            Value::Text(value) => serializer.serialize_str(value),
            Value::List(items) => {
                let mut list = serializer.serialize_seq(Some(items.len()))?;
                for item in items {
                    list.serialize_element(item)?;
                }
                list.end()
            }
            Value::Map(entries) => {
                let mut map = serializer.serialize_map(Some(entries.len()))?;
                for (key, node) in entries {
                    map.serialize_entry(&key.name, node)?;
                }
                map.end()
            }
        }
    }
}

impl Mistake {
    /// Creates an error that has no position in the file.
    pub fn whole(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            line: 0,
            column: 0,
            path: path.into(),
            message: message.into(),
        }
    }

    /// Creates an error at the position of `node`.
    pub fn at(node: &Node, path: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            line: node.line,
            column: node.column,
            path: path.into(),
            message: message.into(),
        }
    }
}

impl std::fmt::Display for Mistake {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.line > 0 {
            write!(formatter, "line {}: ", self.line)?;
        }
        if !self.path.is_empty() {
            write!(formatter, "{}: ", self.path)?;
        }
        formatter.write_str(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn nodes_keep_their_lines_and_key_order() {
        let node = Node::parse("b: 1\na:\n  - x\n  - -2\n").unwrap();
        assert_eq!(node.to_json(), r#"{"b":1,"a":["x",-2]}"#);
        let Some(Node {
            value: Value::List(items),
            ..
        }) = node.get("a")
        else {
            panic!()
        };
        assert_eq!(
            items.iter().map(|item| item.line).collect::<Vec<_>>(),
            [3, 4]
        );
    }

    #[test]
    fn broken_yaml_names_the_line_where_the_parser_stopped() {
        let mistake = Node::parse("a: 1\nb: [1, 2\nc: 3\n").unwrap_err();
        assert!(mistake.line >= 2, "{mistake}");
        assert!(!mistake.message.contains(" at line "), "{mistake}");
    }

    #[test]
    fn an_oversized_document_gives_a_readable_error() {
        let mistake = Node::parse(&"- a\n".repeat(300_000)).unwrap_err();
        assert_eq!(
            mistake.message,
            "the file is too large or nested too deeply"
        );
    }

    #[test]
    fn alias_expansion_is_limited() {
        let text = "x".repeat(100_000);
        let repeated = |times| format!("a: &a {text}\nb: [{}]\n", vec!["*a"; times].join(", "));
        assert!(Node::parse(&repeated(9)).is_ok());
        let mistake = Node::parse(&repeated(12)).unwrap_err();
        assert_eq!(
            mistake.message,
            "the file is too large or nested too deeply"
        );
        // Literal text is not limited here; the caller limits the file size.
        assert!(Node::parse(&format!("a: {}\n", text.repeat(20))).is_ok());
    }

    #[test]
    fn a_duplicate_key_is_an_error() {
        let mistake = Node::parse("a: 1\na: 2\n").unwrap_err();
        assert_eq!(mistake.line, 2, "{mistake}");
    }

    #[test]
    fn syntax_errors_avoid_parser_jargon() {
        for (text, expected) in [
            ("a: 1\na: 2\n", "duplicate key `a`"),
            ("a: [1, 2\n", ""),
            ("a: {b: 1\n", ""),
            ("a: b: c\n", ""),
            ("a:\n  - 1\n b: 2\n", ""),
            ("a: 'b\n", ""),
            ("a: \"\\q\"\n", ""),
            ("a: 'b' c\n", ""),
            ("a: |x\n  b\n", ""),
            ("a: *b\n", ""),
            ("a: @b\n", ""),
            ("a:\n\t- b\n", ""),
            ("a: 1\n---\nb: 2\n", ""),
            ("a: .nan\n", ""),
            // Ignoring these tags would drop half of the condition.
            ("a: !b && c\n", "`!` starts a YAML tag"),
            ("a: !b(c)\n", "`!` starts a YAML tag"),
        ] {
            let message = Node::parse(text).unwrap_err().message;
            assert!(message.starts_with(expected), "{text}: {message}");
            for word in [
                "scalar", "parsing", "scanning", "EOF", "Options", "policy", "mapping",
            ] {
                assert!(!message.contains(word), "{text}: {message}");
            }
        }
    }

    #[test]
    fn non_finite_numbers_are_rejected() {
        for number in [".nan", ".inf", "-.inf"] {
            assert!(Node::parse(&format!("a: {number}\n")).is_err());
        }
    }

    #[test]
    fn json_round_trips() {
        let text = r#"{"name":"x","n":1.5,"deep":{"z":[true,null],"a":""}}"#;
        assert_eq!(Node::parse(text).unwrap().to_json(), text);
    }

    proptest! {
        #[test]
        fn no_yaml_like_text_makes_the_parser_panic(text in "[a-c:\\-\\[\\]{}&*!|>'\"#%@ \n,?0-9~<.]{0,120}") {
            if let Ok(node) = Node::parse(&text) {
                let _ = node.to_json();
            }
        }
    }
}
