//! Static worst-case cost of one run, in steps. A step is one numeric operation, at most a
//! nanosecond. Lists count at their maximum length, and a macro's body counts once per item.
//! String operations count at least two steps per nanosecond on their slowest input.

use std::collections::BTreeMap;

use kgents_engine::reflexes::SENSED_MAX;

use crate::program::{Action, Comprehension, Expr, Field, Function, Kind, Literal, Program, Type};

/// Most steps of one run: at a nanosecond each, what the engine lets one reaction take.
/// Two macros over all that is sensed, one within the other, still fit.
pub const STEPS_MAX: u64 = 20_000_000;

/// Members of a list that nobody can count beforehand.
const MEMBERS: u64 = SENSED_MAX as u64;
/// What it costs to search a name or to make one; to read or compare one costs no more than a
/// number. Measured with names of ten letters: 35 to 48 ns, and 1 ns.
const TEXT: u64 = 128;
/// Letters of a name, where each may be a piece or a name becomes part of a longer text.
const NAME: u64 = 64;
/// What it costs to look at one byte of a longer text, be it to find, match, count or compare
/// it. Each access checks where it goes, and a pattern's next state waits for the one before.
const BYTE: u64 = 16;
/// What it costs to cut a piece out of a text or to put one in, which may be for each byte.
const PIECE: u64 = 80;
/// What it costs to write a double or a time as text: about a microsecond.
const DIGITS: u64 = 4_096;
/// Most bytes of what callers write, of all headers, of a reason, and of a text that is
/// remembered: as much as the mesh shows and keeps.
const LONG: u64 = 16 * 1024;
/// Most headers of a request: each takes 32 of those bytes.
const HEADERS: u64 = LONG / 32;
/// Longest text that a run can make, in bytes: then its memory ends.
const ROOM: u64 = 1024 * 1024;

/// What one run costs at most, in steps.
pub fn of(program: &Program) -> u64 {
    let mut costs = Costs::default();
    let when = costs.expr(&program.when);
    let steps = program.then.iter().map(|step| costs.action(&step.action));
    steps.fold(when, u64::saturating_add)
}

/// Place in `spec.then` of the action that costs most; none where the condition costs more.
pub fn dearest(program: &Program) -> Option<usize> {
    let mut costs = Costs::default();
    let when = costs.expr(&program.when);
    let steps = program.then.iter();
    let dearest = steps
        .map(|step| (costs.action(&step.action), step.place))
        .max_by_key(|(cost, _)| *cost);
    dearest
        .filter(|(cost, _)| *cost > when)
        .map(|(_, place)| place)
}

/// How much there can be of a value.
#[derive(Clone, Copy, Default)]
struct Size {
    /// Of a list or a map; none of anything else.
    members: u64,
    /// Of all texts in it; of names none, since [`TEXT`] has them.
    bytes: u64,
}

impl Size {
    const fn text(bytes: u64) -> Self {
        Self { members: 0, bytes }
    }

    /// A member of a list. Where it is a list too, it may hold the pieces of a text.
    fn one(bytes: u64) -> Self {
        Self {
            members: bytes.max(MEMBERS),
            bytes,
        }
    }

    /// Bytes of all texts in it, names included.
    const fn letters(self) -> u64 {
        match (self.bytes, self.members) {
            (0, 0) => NAME,
            (0, members) => members.saturating_mul(NAME),
            (bytes, _) => bytes,
        }
    }
}

/// The variable of a comprehension.
struct Variable<'p> {
    /// What it goes over.
    over: &'p Expr,
    /// Its bytes: on average over the list, of which each member is looked at once.
    bytes: u64,
}

/// Counts the steps of one rule.
#[derive(Default)]
struct Costs<'p> {
    /// By their numbers.
    variables: BTreeMap<u32, Variable<'p>>,
}

impl<'p> Costs<'p> {
    fn action(&mut self, action: &'p Action) -> u64 {
        let facts = match action {
            Action::Emit { payload, .. } => payload.as_slice(),
            _ => &[],
        };
        let facts = total(facts.iter().map(|(_, value)| self.fact(value)));
        let values = self.sum(action.values());
        values.saturating_add(facts).saturating_add(TEXT)
    }

    /// What it costs to write a fact of a payload: in JSON, up to six letters for one.
    fn fact(&self, value: &Expr) -> u64 {
        let letters = self.bytes(value).saturating_mul(2 * PIECE);
        let value = self.written([value]).saturating_add(TEXT);
        value.saturating_add(letters)
    }

    fn sum(&mut self, parts: impl IntoIterator<Item = &'p Expr>) -> u64 {
        total(parts.into_iter().map(|part| self.expr(part)))
    }

    /// What an expression costs at most.
    fn expr(&mut self, of: &'p Expr) -> u64 {
        let parts = match &of.kind {
            Kind::If(test, yes, no) => {
                let chosen = self.expr(yes).max(self.expr(no));
                self.expr(test).saturating_add(chosen)
            }
            // Whoever looks at a list as a whole may have to look at every member.
            Kind::Call(_, parts) => {
                let cost = self.sum(parts);
                let members = parts.iter().map(|part| self.members(part));
                members.fold(cost, u64::saturating_add)
            }
            Kind::Over(over) => self.comprehension(over),
            _ => self.sum(of.parts()),
        };
        let own = match &of.kind {
            Kind::Matches(text, _) => self.search([&**text]),
            Kind::Join(values) => self.written(values),
            Kind::Call(function, operands) => self.call(*function, operands, &of.of),
            _ => 0,
        };
        parts.saturating_add(own).saturating_add(1)
    }

    /// What a function costs that goes through texts, beyond its operands.
    fn call(&self, function: Function, operands: &[Expr], gives: &Type) -> u64 {
        use Function as F;
        let is_text = |of: &Type| matches!(of, Type::String | Type::Bytes);
        match (function, operands) {
            (F::Contains | F::Hash | F::LowerAscii | F::UpperAscii | F::Trim, _) => {
                self.search(operands)
            }
            (F::Size, [of]) if of.of == Type::String => self.search([of]),
            (F::Convert, _) if *gives == Type::String => self.written(operands),
            (F::Convert, [from]) if is_text(&from.of) => self.search([from]),
            (F::Add, _) if is_text(gives) => self.written(operands),
            (F::Split | F::Replace, [text, ..]) => {
                let pieces = self.size(text).letters().saturating_mul(PIECE);
                self.search(operands)
                    .saturating_add(pieces)
                    .saturating_add(TEXT)
            }
            (F::JoinWith, [list, ..]) => {
                let pieces = self.members(list).saturating_mul(PIECE);
                self.written(operands).saturating_add(pieces)
            }
            (F::In, [item, list]) => {
                let looked = self.bytes(item).saturating_mul(self.members(list));
                looked.min(self.bytes(list)).saturating_mul(BYTE)
            }
            (
                F::Equal
                | F::NotEqual
                | F::Less
                | F::LessEqual
                | F::Greater
                | F::GreaterEqual
                | F::StartsWith
                | F::EndsWith,
                [a, b],
            ) => self.bytes(a).min(self.bytes(b)).saturating_mul(BYTE),
            _ => 0,
        }
    }

    /// What it costs to go through all of these texts once.
    fn search<'a>(&self, texts: impl IntoIterator<Item = &'a Expr>) -> u64 {
        let bytes = self.all_bytes(texts).saturating_mul(BYTE);
        bytes.saturating_add(TEXT)
    }

    /// What it costs to write these values behind one another.
    fn written<'a>(&self, values: impl IntoIterator<Item = &'a Expr>) -> u64 {
        total(values.into_iter().map(|value| match value.of {
            Type::Double | Type::Timestamp | Type::Duration => DIGITS,
            // They have to be UTF-8.
            Type::Bytes => self.search([value]),
            _ => self.bytes(value).saturating_add(TEXT),
        }))
    }

    fn comprehension(&mut self, over: &'p Comprehension) -> u64 {
        let list = self.expr(&over.over);
        let Size { members, bytes } = self.size(&over.over);
        let variable = Variable {
            over: &over.over,
            bytes: bytes.div_ceil(members.max(1)),
        };
        self.variables.insert(over.local, variable);
        let one = self.sum(over.test.iter().chain(&over.each));
        list.saturating_add(one.saturating_add(1).saturating_mul(members))
    }

    fn members(&self, of: &Expr) -> u64 {
        self.size(of).members
    }

    fn bytes(&self, of: &Expr) -> u64 {
        self.size(of).bytes
    }

    fn all_bytes<'a>(&self, parts: impl IntoIterator<Item = &'a Expr>) -> u64 {
        total(parts.into_iter().map(|part| self.bytes(part)))
    }

    /// How much there can be of a value. Looks at each part of it once, since they nest.
    fn size(&self, of: &Expr) -> Size {
        let is_text = match of.of {
            Type::String | Type::Bytes => true,
            Type::List(_) | Type::Map(..) => false,
            _ => return Size::default(),
        };
        let size = match &of.kind {
            Kind::Literal(_) => Size::text(literal(of).unwrap_or(0)),
            Kind::Memory(_) | Kind::Field(_, Field::RequestText | Field::ChangeReason) => {
                Size::text(LONG)
            }
            Kind::Field(_, Field::RequestHeaders) => Size {
                members: HEADERS,
                bytes: LONG,
            },
            Kind::Local(number) => {
                Size::one(self.variables.get(number).map_or(0, |local| local.bytes))
            }
            Kind::If(_, yes, no) => {
                let (yes, no) = (self.size(yes), self.size(no));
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
            Kind::Call(function, operands) => self.made(*function, operands),
            _ => Size {
                members: MEMBERS,
                bytes: 0,
            },
        };
        if is_text {
            return Size::text(size.bytes.min(ROOM));
        }
        size
    }

    /// Values behind one another, as a text.
    fn joined(&self, values: &[Expr]) -> Size {
        Size::text(total(values.iter().map(|value| self.put(value))))
    }

    /// Letters of a value that is put into a text.
    fn put(&self, value: &Expr) -> u64 {
        literal(value).unwrap_or_else(|| self.size(value).letters())
    }

    /// What a function makes of texts and lists.
    fn made(&self, function: Function, operands: &[Expr]) -> Size {
        match (function, operands) {
            (Function::Split, [text, ..]) => {
                let text = self.size(text);
                Size {
                    members: text.letters().saturating_add(1),
                    bytes: text.bytes,
                }
            }
            (Function::Replace, [text, old, new]) => {
                let (text, put) = (self.size(text), self.put(new));
                // It grows where more is put in than taken out.
                if put <= literal(old).unwrap_or(0) {
                    return text;
                }
                Size::text(text.letters().saturating_mul(put.saturating_add(1)))
            }
            (Function::JoinWith, [list, between @ ..]) => {
                let list = self.size(list);
                let put = total(between.iter().map(|between| self.put(between)));
                let between = put.saturating_mul(list.members);
                Size::text(list.letters().saturating_add(between))
            }
            (Function::Index, [all, key]) => {
                let own = self.own_value(all, key);
                Size::one(own.unwrap_or_else(|| self.bytes(all)))
            }
            // Only `+` makes a longer list of two.
            _ => {
                let sizes = operands.iter().map(|operand| self.size(operand));
                sizes.fold(Size::default(), |all, size| Size {
                    members: all.members.saturating_add(size.members),
                    bytes: all.bytes.saturating_add(size.bytes),
                })
            }
        }
    }

    /// Bytes of `map[key]` where a comprehension goes through that map by its keys: it looks
    /// at each value once.
    fn own_value(&self, map: &Expr, key: &Expr) -> Option<u64> {
        let Kind::Local(number) = &key.kind else {
            return None;
        };
        let key = self.variables.get(number)?;
        (key.over == map).then_some(key.bytes)
    }
}

/// Bytes of a text that is written there; none if it is computed.
fn literal(of: &Expr) -> Option<u64> {
    match &of.kind {
        Kind::Literal(Literal::String(text)) => Some(text.len() as u64),
        Kind::Literal(Literal::Bytes(bytes)) => Some(bytes.len() as u64),
        _ => None,
    }
}

fn total(costs: impl Iterator<Item = u64>) -> u64 {
    costs.fold(0, u64::saturating_add)
}
