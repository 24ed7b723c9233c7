//! Upper bounds on the sizes of strings, lists and maps.

use super::{
    ARENA_BYTES, ARENA_BYTES_PER_BYTE, ARGUMENT_BYTES_MIN, Costs, HEADERS_MAX, LIST_ITEMS_MAX,
    NAME_BYTES, TEXT_BYTES_MAX, total,
};
use crate::program::{Expr, Field, Function, Kind, Literal, Type};
use crate::spec::Role;

/// An upper bound on the size of a value.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    /// Items of a list or map; 0 for other types.
    pub(super) members: u64,
    /// Bytes of all strings in it. Names count as 0, since `STRING_STEPS` covers them.
    pub(super) bytes: u64,
}

impl Size {
    const fn text(bytes: u64) -> Self {
        Self { members: 0, bytes }
    }

    /// The size of one list item. If that is itself a list, it may have one piece per byte.
    fn item(bytes: u64) -> Self {
        Self {
            members: bytes.max(LIST_ITEMS_MAX),
            bytes,
        }
    }

    /// Bytes of all texts in it, names included.
    pub(super) const fn total_bytes(self) -> u64 {
        match (self.bytes, self.members) {
            (0, 0) => NAME_BYTES,
            (0, members) => members.saturating_mul(NAME_BYTES),
            (bytes, _) => bytes,
        }
    }
}

impl Costs<'_> {
    /// Bounds the size of a value. Visits each subexpression once, to stay linear under nesting.
    pub(super) fn size(&self, of: &Expr) -> Size {
        let is_text = match of.of {
            Type::String | Type::Bytes => true,
            Type::List(_) | Type::Map(..) => false,
            _ => return Size::default(),
        };
        let size = match &of.kind {
            Kind::Literal(_) => Size::text(literal(of).unwrap_or(0)),
            Kind::Memory(_) | Kind::Field(_, Field::ChangeReason) => Size::text(TEXT_BYTES_MAX),
            Kind::Field(_, Field::RequestText | Field::ResponseText) => {
                Size::text(self.content_bytes)
            }
            Kind::Field(_, Field::CallTextByRole) => Size {
                members: Role::NAMES.len() as u64,
                bytes: self.content_bytes,
            },
            Kind::Field(_, Field::CallArguments) => Size {
                members: self.content_bytes / ARGUMENT_BYTES_MIN,
                bytes: self.content_bytes,
            },
            Kind::Field(_, Field::RequestHeaders) => Size {
                members: HEADERS_MAX,
                bytes: TEXT_BYTES_MAX,
            },
            Kind::Local(number) => {
                Size::item(self.variables.get(number).map_or(0, |local| local.bytes))
            }
            Kind::If(_, yes, no) => {
                let yes = self.size(yes);
                let no = self.size(no);
                Size {
                    members: yes.members.max(no.members),
                    bytes: yes.bytes.max(no.bytes),
                }
            }
            Kind::List(items) => Size {
                members: items.len() as u64,
                bytes: self.all_bytes(items),
            },
            Kind::Map(entries) => Size {
                members: entries.len() as u64,
                bytes: self.all_bytes(of.parts()),
            },
            Kind::Over(over) => {
                let Size { members, bytes } = self.size(&over.over);
                let each = over.each.as_ref().map(|each| self.bytes(each));
                Size {
                    members,
                    bytes: each.map_or(bytes, |each| each.saturating_mul(members)),
                }
            }
            Kind::Join(values) => self.joined(values),
            Kind::Call(Function::Add | Function::Convert, values) if is_text => self.joined(values),
            Kind::Call(function, operands) => self.result_size(*function, operands),
            _ => Size {
                members: LIST_ITEMS_MAX,
                bytes: 0,
            },
        };
        if is_text {
            let for_content = (self.content_bytes - TEXT_BYTES_MAX) * ARENA_BYTES_PER_BYTE;
            return Size::text(size.bytes.min(ARENA_BYTES + for_content));
        }
        size
    }

    /// Size of the concatenation of these values.
    fn joined(&self, values: &[Expr]) -> Size {
        Size::text(total(values.iter().map(|value| self.inserted_bytes(value))))
    }

    /// Bytes that a value adds to a string.
    fn inserted_bytes(&self, value: &Expr) -> u64 {
        literal(value).unwrap_or_else(|| self.size(value).total_bytes())
    }

    /// Size of a function's result.
    fn result_size(&self, function: Function, operands: &[Expr]) -> Size {
        match (function, operands) {
            (Function::Split, [text, ..]) => {
                let text = self.size(text);
                Size {
                    members: text.total_bytes().saturating_add(1),
                    bytes: text.bytes,
                }
            }
            (Function::Replace, [text, old, new]) => {
                let text = self.size(text);
                let inserted_bytes = self.inserted_bytes(new);
                // The string grows only if the replacement is longer than the pattern.
                if inserted_bytes <= literal(old).unwrap_or(0) {
                    return text;
                }
                Size::text(
                    text.total_bytes()
                        .saturating_mul(inserted_bytes.saturating_add(1)),
                )
            }
            (Function::JoinWith, [list, between @ ..]) => {
                let list = self.size(list);
                let inserted_bytes =
                    total(between.iter().map(|between| self.inserted_bytes(between)));
                let between = inserted_bytes.saturating_mul(list.members);
                Size::text(list.total_bytes().saturating_add(between))
            }
            (Function::Index, [all, key]) => {
                let extra = self.iterated_value_bytes(all, key);
                Size::item(extra.unwrap_or_else(|| self.bytes(all)))
            }
            // Only `+` concatenates two lists into a longer one.
            _ => {
                let sizes = operands.iter().map(|operand| self.size(operand));
                sizes.fold(Size::default(), |all, size| Size {
                    members: all.members.saturating_add(size.members),
                    bytes: all.bytes.saturating_add(size.bytes),
                })
            }
        }
    }

    /// Average bytes of `map[key]` inside a comprehension over that map, which visits each value once.
    pub(super) fn iterated_value_bytes(&self, map: &Expr, key: &Expr) -> Option<u64> {
        let Kind::Local(number) = &key.kind else {
            return None;
        };
        let key = self.variables.get(number)?;
        (key.over == map).then_some(key.bytes)
    }
}

/// Length of a string or bytes literal; `None` for other expressions.
fn literal(of: &Expr) -> Option<u64> {
    match &of.kind {
        Kind::Literal(Literal::String(text)) => Some(text.len() as u64),
        Kind::Literal(Literal::Bytes(bytes)) => Some(bytes.len() as u64),
        _ => None,
    }
}
