//! Parses the messages, enums and methods of `a2a.proto`, once, on first use.

use std::sync::LazyLock;

/// The normative source, as it is at tag v1.0.1 of a2aproject/A2A (Apache-2.0).
const A2A: &str = include_str!("a2a.proto");
/// The details of google.rpc.Status that are translated member by member.
/// Source: google/rpc/error_details.proto.
const DETAILS: &str = "
    message ErrorInfo { string reason = 1; string domain = 2; map<string, string> metadata = 3; }
    message FieldViolation { string field = 1; string description = 2; string reason = 3; }
    message BadRequest { repeated FieldViolation field_violations = 1; }
";

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| Schema::read(&[A2A, DETAILS]));

/// The parsed `.proto` files.
#[derive(Debug, Default)]
struct Schema {
    messages: Vec<Message>,
    enums: Vec<Enum>,
    methods: Vec<Method>,
}

/// A message type.
#[derive(Debug)]
pub struct Message {
    /// Its name, without package.
    pub name: &'static str,
    /// Its fields, in the order of the file.
    pub(crate) fields: Vec<Field>,
}

/// A method of `A2AService`.
#[derive(Debug)]
pub struct Method {
    /// Its name, which JSON-RPC uses too.
    pub name: &'static str,
    /// The name of its request type.
    pub request: &'static str,
    /// The name of its response type.
    pub response: &'static str,
    /// Whether the response is a stream.
    pub streams: bool,
}

#[derive(Debug)]
pub(crate) struct Field {
    pub number: u32,
    /// The lowerCamelCase JSON name.
    pub json: String,
    /// The name in the `.proto` file, which ProtoJSON accepts too.
    pub name: &'static str,
    pub kind: Kind,
    pub shape: Shape,
    /// Which of the message's `oneof`s it belongs to.
    pub group: Option<usize>,
    /// Whether an explicit default value differs from an absent field.
    pub presence: bool,
    /// Whether A2A requires it in JSON even when it is empty.
    pub required: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    One,
    Many,
    /// A map with string keys.
    Map,
}

/// The type of a value, or of a map's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    Bytes,
    Bool,
    Int32,
    Enum(usize),
    Message(usize),
    Struct,
    Value,
    Timestamp,
}

#[derive(Debug)]
pub(crate) struct Enum {
    name: &'static str,
    values: Vec<(&'static str, i32)>,
}

/// A message by its name.
#[must_use]
pub fn message(name: &str) -> Option<&'static Message> {
    SCHEMA.messages.iter().find(|message| message.name == name)
}

/// A method by its name.
#[must_use]
pub fn method(name: &str) -> Option<&'static Method> {
    SCHEMA.methods.iter().find(|method| method.name == name)
}

/// All methods.
#[must_use]
pub fn methods() -> &'static [Method] {
    &SCHEMA.methods
}

/// Resolves the index in [`Kind::Message`].
pub(crate) fn nested(index: usize) -> Option<&'static Message> {
    SCHEMA.messages.get(index)
}

/// The number of an enumeration's value.
pub(crate) fn number_of(index: usize, name: &str) -> Option<i32> {
    let values = &SCHEMA.enums.get(index)?.values;
    values
        .iter()
        .find(|value| value.0 == name)
        .map(|value| value.1)
}

/// The name of an enumeration's value.
pub(crate) fn name_of(index: usize, number: i32) -> Option<&'static str> {
    let values = &SCHEMA.enums.get(index)?.values;
    values
        .iter()
        .find(|value| value.1 == number)
        .map(|value| value.0)
}

impl Message {
    pub(crate) fn by_number(&self, number: u32) -> Option<(usize, &Field)> {
        let mut fields = self.fields.iter().enumerate();
        fields.find(|(_, field)| field.number == number)
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<(usize, &Field)> {
        let mut fields = self.fields.iter().enumerate();
        fields.find(|(_, field)| field.json == name || field.name == name)
    }
}

/// The kind of block that encloses a statement.
enum Block {
    Message { oneof: Option<usize> },
    Enum,
    Other,
}

impl Schema {
    fn read(files: &[&'static str]) -> Self {
        let mut schema = Self::default();
        // A type may be used before its definition, so types are resolved at the end.
        let mut types: Vec<Vec<&'static str>> = Vec::new();
        for file in files {
            let mut blocks: Vec<Block> = Vec::new();
            let mut groups = 0;
            for (statement, end) in statements(file) {
                let mut words = statement.split_whitespace();
                let first = words.next();
                let second = words.next().unwrap_or_default();
                match (end, blocks.last()) {
                    ('}', _) => drop(blocks.pop()),
                    ('{', _) => blocks.push(match first {
                        Some("message") => {
                            schema.messages.push(Message {
                                name: second,
                                fields: Vec::new(),
                            });
                            types.push(Vec::new());
                            Block::Message { oneof: None }
                        }
                        Some("oneof") => {
                            groups += 1;
                            Block::Message {
                                oneof: Some(groups),
                            }
                        }
                        Some("enum") => {
                            schema.enums.push(Enum {
                                name: second,
                                values: Vec::new(),
                            });
                            Block::Enum
                        }
                        Some("rpc") => {
                            schema.methods.extend(rpc(statement));
                            Block::Other
                        }
                        _ => Block::Other,
                    }),
                    (_, Some(Block::Message { oneof })) => {
                        let message = schema.messages.last_mut().zip(types.last_mut());
                        if let (Some((message, types)), Some((field, kind))) =
                            (message, field(statement, *oneof))
                        {
                            message.fields.push(field);
                            types.push(kind);
                        }
                    }
                    (_, Some(Block::Enum)) => {
                        let value = statement.split_once('=').and_then(|(name, number)| {
                            Some((name.trim(), number.trim().parse().ok()?))
                        });
                        if let Some(current) = schema.enums.last_mut() {
                            current.values.extend(value);
                        }
                    }
                    _ => {}
                }
            }
        }
        schema.resolve(&types);
        schema
    }

    /// Resolves the fields' type names. A field of an undefined type is dropped, and so treated as
    /// unknown; a test checks that there is none.
    fn resolve(&mut self, types: &[Vec<&str>]) {
        let messages: Vec<&str> = self.messages.iter().map(|message| message.name).collect();
        let enums: Vec<&str> = self.enums.iter().map(|known| known.name).collect();
        let index = |names: &[&str], name: &str| names.iter().position(|known| *known == name);
        for (message, types) in self.messages.iter_mut().zip(types) {
            let mut types = types.iter();
            message.fields.retain_mut(|field| {
                let kind = types.next().and_then(|name| {
                    Some(match *name {
                        "string" => Kind::Text,
                        "bytes" => Kind::Bytes,
                        "bool" => Kind::Bool,
                        "int32" => Kind::Int32,
                        "google.protobuf.Struct" => Kind::Struct,
                        "google.protobuf.Value" => Kind::Value,
                        "google.protobuf.Timestamp" => Kind::Timestamp,
                        _ => match index(&messages, name) {
                            Some(index) => Kind::Message(index),
                            None => Kind::Enum(index(&enums, name)?),
                        },
                    })
                });
                if let Some(kind) = kind {
                    field.kind = kind;
                    let is_message = !matches!(
                        kind,
                        Kind::Text | Kind::Bytes | Kind::Bool | Kind::Int32 | Kind::Enum(_)
                    );
                    field.presence |= is_message;
                }
                kind.is_some()
            });
        }
    }
}

/// Parses a field. Also returns its type name, from which `kind` is resolved later.
fn field(statement: &'static str, group: Option<usize>) -> Option<(Field, &'static str)> {
    let (declared, rest) = statement.split_once('=')?;
    let number = rest.split('[').next()?.trim().parse().ok()?;
    let (mut kind, name) = declared.trim().rsplit_once(char::is_whitespace)?;
    let mut shape = Shape::One;
    let mut presence = group.is_some();
    if let Some(rest) = kind.strip_prefix("repeated ") {
        kind = rest;
        shape = Shape::Many;
    } else if let Some(rest) = kind.strip_prefix("optional ") {
        kind = rest;
        presence = true;
    } else if let Some(rest) = kind.strip_prefix("map<string,") {
        kind = rest.strip_suffix('>')?;
        shape = Shape::Map;
    }
    let field = Field {
        number,
        json: camel(name),
        name,
        kind: Kind::Text,
        shape,
        group,
        presence,
        required: rest.contains("REQUIRED"),
    };
    Some((field, kind.trim()))
}

/// Parses `rpc Name(Request) returns (stream Response)`.
fn rpc(statement: &'static str) -> Option<Method> {
    let mut parts = statement
        .strip_prefix("rpc")?
        .split(['(', ')'])
        .map(str::trim);
    let (name, request, _, response) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    let single = response.strip_prefix("stream ");
    Some(Method {
        name,
        request,
        response: single.unwrap_or(response),
        streams: single.is_some(),
    })
}

fn camel(name: &str) -> String {
    let mut upper = false;
    let mut camel = String::with_capacity(name.len());
    for char in name.chars() {
        if char == '_' {
            upper = true;
        } else if std::mem::take(&mut upper) {
            camel.push(char.to_ascii_uppercase());
        } else {
            camel.push(char);
        }
    }
    camel
}

/// Splits a file into statements, each with its terminating `;`, `{` or `}`. Comments are skipped
/// only between statements, which suffices for `a2a.proto`.
fn statements(file: &'static str) -> impl Iterator<Item = (&'static str, char)> {
    let mut rest = file;
    std::iter::from_fn(move || {
        loop {
            rest = rest.trim_start();
            match rest.strip_prefix("//") {
                Some(comment) => rest = comment.split_once('\n').map_or("", |(_, rest)| rest),
                None => break,
            }
        }
        let mut quoted = false;
        let (at, end) = rest.char_indices().find(|(_, char)| {
            quoted ^= *char == '"';
            !quoted && matches!(char, ';' | '{' | '}')
        })?;
        let statement = rest.get(..at)?;
        rest = rest.get(at + 1..)?;
        Some((statement, end))
    })
}
