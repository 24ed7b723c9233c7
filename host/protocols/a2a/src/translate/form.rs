//! Declarative field mappings between A2A versions, and the walker that applies them in either
//! direction.

use std::borrow::Cow;

use kgents_types::json::members::Fault;
use kgents_types::json::{self, clip};
use serde_json::value::RawValue;

use crate::timestamp::Timestamp;

/// Members named in [`Translation::lost`], at most.
const LOST_MAX: usize = 16;

/// Which way an object is translated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// To A2A 1.0.
    Current,
    /// From A2A 1.0 to the older dialect.
    Old,
}

/// What becomes of one kind of object.
pub(super) struct Form {
    /// What it is called in messages.
    pub at: &'static str,
    /// The older dialect's `kind`, by which it tells objects apart.
    pub kind: Option<&'static str>,
    /// The members that change. All others stay.
    pub members: &'static [Member],
    /// What the older dialect cannot leave out, and what an absent one means; ProtoJSON
    /// leaves out what is empty.
    pub required: &'static [(&'static str, &'static str)],
    /// All that the older dialect knows, where it is ProtoJSON: that refuses what it does not
    /// know, and takes each by the proto's own name too.
    pub only: Option<&'static [&'static str]>,
    /// What no table can say; called when the members are done.
    pub whole: Option<fn(&mut Translation, &mut Record<'_>)>,
}

impl Form {
    /// Whether the older dialect has a member of this name that changes.
    fn is_old(&self, name: &str) -> bool {
        self.members.iter().any(|member| member.old == name)
    }
}

/// An object of which nothing changes.
pub(super) const PLAIN: Form = Form {
    at: "",
    kind: None,
    members: &[],
    required: &[],
    only: None,
    whole: None,
};

/// A member that changes.
pub(super) struct Member {
    /// Its name in the older dialect.
    pub old: &'static str,
    /// Its name in A2A 1.0.
    pub new: &'static str,
    /// What becomes of its value.
    pub value: Value,
}

/// What becomes of a value. One that is of another kind stays as it is.
pub(super) enum Value {
    /// Nothing.
    Same,
    /// A word of an enum: the older one and that of 1.0, in the order of their numbers.
    Word(&'static [(&'static str, &'static str)]),
    /// Yes is no.
    Not,
    /// A point in time, which 1.0 demands in UTC. What is none is left out there, or the
    /// whole would be refused.
    Time,
    /// An object.
    One(&'static Form),
    /// An array of objects.
    Each(&'static Form),
}

/// A member of which only the value changes.
pub(super) const fn inside(name: &'static str, value: Value) -> Member {
    renamed(name, name, value)
}

/// A member that changes its name.
pub(super) const fn renamed(old: &'static str, new: &'static str, value: Value) -> Member {
    Member { old, new, value }
}

/// The members of one object, in order: names, and values as JSON text.
#[derive(Default)]
pub(super) struct Record<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

/// One walk.
pub(super) struct Translation {
    pub way: Direction,
    /// The first thing that can be read in two ways.
    pub fault: Option<Fault>,
    /// What there is no place for.
    pub lost: Vec<String>,
}

impl Translation {
    pub(super) const fn new(way: Direction) -> Self {
        Self {
            way,
            fault: None,
            lost: Vec::new(),
        }
    }

    /// Notes a member that there is no place for.
    pub(super) fn lose(&mut self, at: &str, name: &str) {
        if self.lost.len() < LOST_MAX {
            let name = clip(name, 64);
            self.lost.push(match at {
                "" => name,
                _ => format!("{at}.{name}"),
            });
        }
    }

    /// An object by its form; what is none stays as it is.
    pub(super) fn object<'a>(&mut self, form: &Form, text: &'a str) -> Cow<'a, str> {
        let Some(mut entries) = Record::of(text) else {
            return text.into();
        };
        if self.way == Direction::Current {
            self.by_json_names(form, &mut entries);
        }
        let mut record = Record(Vec::with_capacity(entries.0.len() + 1));
        if let Some(kind) = form.kind.filter(|_| self.way == Direction::Old) {
            record.put("kind", quoted(kind));
        }
        let mut seen = 0_u32;
        for (name, value) in entries.0 {
            if form.kind.is_some() && name == "kind" {
                continue;
            }
            match self.member(form, &name, &mut seen) {
                Some(member) => {
                    let name = match self.way {
                        Direction::Current => member.new,
                        Direction::Old => member.old,
                    };
                    if let Some(value) = self.value(&member.value, value) {
                        record.0.push((name.into(), value));
                    }
                }
                // The mesh did not judge it as what the older dialect takes this name for.
                None if self.way == Direction::Old && form.is_old(&name) => {
                    self.lose(form.at, &name)
                }
                None => record.0.push((name, value)),
            }
        }
        if let Some(whole) = form.whole {
            whole(self, &mut record);
        }
        if self.way == Direction::Old {
            self.complete(form, &mut record);
        }
        record.text().into()
    }

    /// Gives members the names that JSON has for them: `messageId` for `message_id`.
    fn by_json_names(&mut self, form: &Form, record: &mut Record<'_>) {
        for &known in form.only.unwrap_or_default() {
            let mut given = 0_u32;
            for (name, _) in &mut record.0 {
                if *name == known || json::is_proto_name(name, known) {
                    *name = known.into();
                    given += 1;
                }
            }
            if given > 1 {
                let (at, name) = (form.at, known);
                self.fault.get_or_insert(Fault::Duplicate { at, name });
            }
        }
    }

    /// What the table says of a member. Towards A2A 1.0 it may have one meaning only: the
    /// mesh judges what it becomes, and an agent may get what it was.
    fn member<'f>(&mut self, form: &'f Form, name: &str, seen: &mut u32) -> Option<&'f Member> {
        if self.way == Direction::Old {
            return form.members.iter().find(|member| member.new == name);
        }
        let at = form.at;
        let Some(index) = form.members.iter().position(|member| member.old == name) else {
            let mut members = form.members.iter();
            if let Some(like) = members.find(|member| json::looks_like(name, member.old)) {
                let (name, found) = (like.old, clip(name, 64));
                self.fault
                    .get_or_insert(Fault::Lookalike { at, name, found });
            }
            return None;
        };
        let bit = 1_u32.checked_shl(index as u32).unwrap_or(0);
        let member = form.members.get(index)?;
        if *seen & bit != 0 {
            let name = member.old;
            self.fault.get_or_insert(Fault::Duplicate { at, name });
        }
        *seen |= bit;
        Some(member)
    }

    /// Adds what the older dialect demands, takes out what it refuses.
    fn complete(&mut self, form: &Form, record: &mut Record<'_>) {
        for (name, value) in form.required {
            if record.get(name).is_none() {
                record.0.retain(|(other, _)| other != name);
                record.0.push(((*name).into(), (*value).into()));
            }
        }
        if let Some(only) = form.only {
            record.0.retain(|(name, value)| {
                let fits = only.contains(&name.as_ref());
                if !fits && value != "null" {
                    self.lose(form.at, name);
                }
                fits
            });
        }
    }

    /// What becomes of a value; none where it is left out.
    fn value<'a>(&mut self, value: &Value, text: Cow<'a, str>) -> Option<Cow<'a, str>> {
        Some(match value {
            Value::Same => text,
            Value::Word(words) => word(self.way, words, text),
            Value::Not => match text.as_ref() {
                "true" => "false".into(),
                "false" => "true".into(),
                _ => text,
            },
            Value::Time if self.way == Direction::Current => in_utc(&text)?.into(),
            Value::Time => text,
            Value::One(form) => self.object(form, &text).into_owned().into(),
            Value::Each(form) => self.each(form, &text).into_owned().into(),
        })
    }

    /// An array of objects.
    pub(super) fn each<'a>(&mut self, form: &Form, text: &'a str) -> Cow<'a, str> {
        let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(text) else {
            return text.into();
        };
        let mut out = String::with_capacity(text.len() + 16);
        out.push('[');
        for (index, element) in elements.into_iter().enumerate() {
            if index > 0 {
                out.push(',');
            }
            out.push_str(&self.object(form, element.get()));
        }
        out.push(']');
        out.into()
    }
}

/// ProtoJSON takes an enum's word or its number. What 1.0 does not know stays; what the
/// older dialect does not know is its first word, which says so.
fn word<'a>(way: Direction, words: &[(&str, &str)], text: Cow<'a, str>) -> Cow<'a, str> {
    let inner = text.trim_matches('"');
    let found = match way {
        _ if text == "null" => None,
        Direction::Current => {
            let known = words.iter().rev().find(|(old, _)| *old == inner);
            known.map(|(_, new)| *new)
        }
        Direction::Old => {
            let number = inner.parse::<usize>().ok();
            let known = words.iter().enumerate();
            let mut known =
                known.filter(|(index, (_, new))| *new == inner || Some(*index) == number);
            let known = known.next().map(|(_, words)| words).or(words.first());
            known.map(|(old, _)| *old)
        }
    };
    found.map_or(text, |word| quoted(word).into())
}

/// A point in time as 1.0 has it; none for what is none. Source: A2A 1.0.1 §5.6.1.
fn in_utc(text: &str) -> Option<String> {
    let told: String = serde_json::from_str(text).ok()?;
    let moment = Timestamp::read_leniently(&told)?;
    moment.text().map(|text| quoted(&text))
}

/// A text as JSON.
pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

impl<'a> Record<'a> {
    /// The members of an object; `None` for what is none.
    pub(super) fn of(text: &'a str) -> Option<Self> {
        let entries: json::Entries<'a> = serde_json::from_str(text).ok()?;
        let entries = entries.0.into_iter();
        Some(Self(
            entries
                .map(|(name, raw)| (name, raw.get().into()))
                .collect(),
        ))
    }

    /// A member; `null` is an absent one.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(other, _)| other == name);
        found
            .map(|(_, value)| value.as_ref())
            .filter(|value| *value != "null")
    }

    /// A member that is text and not empty.
    pub(super) fn string(&self, name: &str) -> Option<String> {
        let text: String = serde_json::from_str(self.get(name)?).ok()?;
        (!text.is_empty()).then_some(text)
    }

    /// Takes a member out; `null` is an absent one.
    pub(super) fn take(&mut self, name: &str) -> Option<Cow<'a, str>> {
        self.take_any(name).filter(|value| value != "null")
    }

    /// Takes a member out, `null` too.
    pub(super) fn take_any(&mut self, name: &str) -> Option<Cow<'a, str>> {
        let at = self.0.iter().position(|(other, _)| other == name)?;
        Some(self.0.remove(at).1)
    }

    /// The names, in order.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_ref())
    }

    /// Adds a member at the beginning.
    pub(super) fn lead(&mut self, name: &'static str, value: impl Into<Cow<'a, str>>) {
        self.0.insert(0, (name.into(), value.into()));
    }

    /// Adds a member at the end.
    pub(super) fn put(&mut self, name: &'static str, value: impl Into<Cow<'a, str>>) {
        self.0.push((name.into(), value.into()));
    }

    /// Adds a member at the end, where there is one.
    pub(super) fn put_some(&mut self, name: &'static str, value: Option<impl Into<Cow<'a, str>>>) {
        if let Some(value) = value {
            self.put(name, value);
        }
    }

    /// Adds all members of another object at the end.
    pub(super) fn extend(&mut self, other: Record<'_>) {
        let owned = other.0.into_iter().map(|(name, value)| {
            let name: Cow<'a, str> = name.into_owned().into();
            (name, value.into_owned().into())
        });
        self.0.extend(owned);
    }

    /// Takes out the members of these names.
    pub(super) fn split_off(&mut self, names: &[&str]) -> Self {
        let all = std::mem::take(&mut self.0).into_iter();
        let (theirs, ours) = all.partition(|(name, _)| names.contains(&name.as_ref()));
        self.0 = ours;
        Self(theirs)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The object as JSON.
    pub(super) fn text(&self) -> String {
        let bytes: usize = self.0.iter().map(|(n, v)| n.len() + v.len() + 4).sum();
        let mut out = String::with_capacity(bytes + 2);
        out.push('{');
        for (index, (name, value)) in self.0.iter().enumerate() {
            if index > 0 {
                out.push(',');
            }
            out.push_str(&quoted(name));
            out.push(':');
            out.push_str(value);
        }
        out.push('}');
        out
    }
}
