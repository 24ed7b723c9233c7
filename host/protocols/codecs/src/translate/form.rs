//! Declarative field mappings between A2A versions, and the walker that applies them in either
//! direction.
//!
//! Values stay raw JSON text, one object level at a time. A `serde_json::Value` would reformat the
//! numbers in unknown fields and hide duplicate keys.

use std::borrow::Cow;

use kgents_types::json::members::Fault;
use kgents_types::json::{self, clip};
use serde_json::value::RawValue;

use crate::Timestamp;

/// The maximum number of fields listed in [`Translation::lost`].
const LOST_MAX: usize = 16;

/// Which way an object is translated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// To A2A 1.0.
    Current,
    /// From A2A 1.0 to the older dialect.
    Old,
}

/// The mapping of one object type between A2A 1.0 and an older dialect.
pub(super) struct Form {
    /// The object's path, for error messages.
    pub at: &'static str,
    /// The object's `kind` discriminator in the older dialect.
    pub kind: Option<&'static str>,
    /// The fields that differ between the dialects. All others are copied.
    pub members: &'static [Member],
    /// The fields that the older dialect requires, with their defaults. ProtoJSON omits them if
    /// they are empty.
    pub required: &'static [(&'static str, &'static str)],
    /// All fields of the older dialect, if it is ProtoJSON. Its parsers reject unknown fields, and
    /// also accept each field's snake_case name.
    pub only: Option<&'static [&'static str]>,
    /// Custom translation, run after the members are mapped.
    pub custom: Option<fn(&mut Translation, &mut Record<'_>)>,
}

impl Form {
    /// Whether `name` is the older dialect's name of a mapped field.
    fn is_old(&self, name: &str) -> bool {
        self.members.iter().any(|member| member.old == name)
    }
}

/// A mapping that changes nothing.
pub(super) const PLAIN: Form = Form {
    at: "",
    kind: None,
    members: &[],
    required: &[],
    only: None,
    custom: None,
};

/// The mapping of a field that differs between the dialects.
pub(super) struct Member {
    /// Its name in the older dialect.
    pub old: &'static str,
    /// Its name in A2A 1.0.
    pub new: &'static str,
    /// How its value is converted.
    pub value: Value,
}

/// How a value is converted. A value of an unexpected type is left unchanged.
pub(super) enum Value {
    /// Unchanged.
    Same,
    /// An enum: pairs of the older name and the 1.0 name, in the order of their numbers.
    Enum(&'static [(&'static str, &'static str)]),
    /// A negated boolean.
    Not,
    /// A timestamp, which 1.0 requires in UTC. An invalid one is dropped, because a client would
    /// reject the whole object for it.
    Time,
    /// An object.
    One(&'static Form),
    /// An array of objects.
    Each(&'static Form),
}

/// Maps a field that keeps its name but has its value converted.
pub(super) const fn converted(name: &'static str, value: Value) -> Member {
    renamed(name, name, value)
}

/// Maps a field that is renamed.
pub(super) const fn renamed(old: &'static str, new: &'static str, value: Value) -> Member {
    Member { old, new, value }
}

/// The members of one object, in order: names, and values as JSON text.
#[derive(Default)]
pub(super) struct Record<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

/// The state of one translation.
pub(super) struct Translation {
    pub direction: Direction,
    /// The first ambiguity found.
    pub fault: Option<Fault>,
    /// The fields that the target dialect cannot represent.
    pub lost: Vec<String>,
}

impl Translation {
    pub(super) const fn new(direction: Direction) -> Self {
        Self {
            direction,
            fault: None,
            lost: Vec::new(),
        }
    }

    /// Records a dropped field.
    pub(super) fn lose(&mut self, at: &str, name: &str) {
        if self.lost.len() < LOST_MAX {
            let name = clip(name, 64);
            self.lost.push(match at {
                "" => name,
                _ => format!("{at}.{name}"),
            });
        }
    }

    /// Translates an object. Any other value is returned unchanged.
    pub(super) fn object<'a>(&mut self, form: &Form, text: &'a str) -> Cow<'a, str> {
        let Some(mut entries) = Record::of(text) else {
            return text.into();
        };
        if self.direction == Direction::Current {
            self.by_json_names(form, &mut entries);
        }
        let mut record = Record(Vec::with_capacity(entries.0.len() + 1));
        if let Some(kind) = form.kind.filter(|_| self.direction == Direction::Old) {
            record.put("kind", quoted(kind));
        }
        let mut seen = 0_u32;
        for (name, value) in entries.0 {
            if form.kind.is_some() && name == "kind" {
                continue;
            }
            match self.member(form, &name, &mut seen) {
                Some(member) => {
                    let name = match self.direction {
                        Direction::Current => member.new,
                        Direction::Old => member.old,
                    };
                    if let Some(value) = self.value(&member.value, value) {
                        record.0.push((name.into(), value));
                    }
                }
                // This name has a meaning in the older dialect that the mesh did not authorize.
                None if self.direction == Direction::Old && form.is_old(&name) => {
                    self.lose(form.at, &name)
                }
                None => record.0.push((name, value)),
            }
        }
        if let Some(custom) = form.custom {
            custom(self, &mut record);
        }
        if self.direction == Direction::Old {
            self.complete(form, &mut record);
        }
        record.text().into()
    }

    /// Renames snake_case members to camelCase: `message_id` to `messageId`.
    fn by_json_names(&mut self, form: &Form, record: &mut Record<'_>) {
        for &known in form.only.unwrap_or_default() {
            let mut count = 0_u32;
            for (name, _) in &mut record.0 {
                if *name == known || json::is_proto_name(name, known) {
                    *name = known.into();
                    count += 1;
                }
            }
            if count > 1 {
                let at = form.at;
                let name = known;
                self.fault.get_or_insert(Fault::Duplicate { at, name });
            }
        }
    }

    /// Looks up a member's mapping. Towards A2A 1.0 a duplicate or lookalike is a fault, because the
    /// mesh authorizes the translation while an agent may receive the original.
    fn member<'f>(&mut self, form: &'f Form, name: &str, seen: &mut u32) -> Option<&'f Member> {
        if self.direction == Direction::Old {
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

    /// Adds the fields that the older dialect requires, and removes those that it rejects.
    fn complete(&mut self, form: &Form, record: &mut Record<'_>) {
        for (name, value) in form.required {
            if record.get(name).is_none() {
                record.0.retain(|(other, _)| other != name);
                record.0.push(((*name).into(), (*value).into()));
            }
        }
        if let Some(only) = form.only {
            record.0.retain(|(name, value)| {
                let is_known = only.contains(&name.as_ref());
                if !is_known && value != "null" {
                    self.lose(form.at, name);
                }
                is_known
            });
        }
    }

    /// Converts a value. Returns `None` if it is dropped.
    fn value<'a>(&mut self, value: &Value, text: Cow<'a, str>) -> Option<Cow<'a, str>> {
        Some(match value {
            Value::Same => text,
            Value::Enum(variants) => convert_enum(self.direction, variants, text),
            Value::Not => match text.as_ref() {
                "true" => "false".into(),
                "false" => "true".into(),
                _ => text,
            },
            Value::Time if self.direction == Direction::Current => in_utc(&text)?.into(),
            Value::Time => text,
            Value::One(form) => self.object(form, &text).into_owned().into(),
            Value::Each(form) => self.each(form, &text).into_owned().into(),
        })
    }

    /// Translates an array of objects.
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

/// Converts an enum value; ProtoJSON allows its name or its number. An unknown value is kept towards
/// 1.0, and becomes the first variant ("unknown") towards the older dialect.
fn convert_enum<'a>(
    direction: Direction,
    variants: &[(&str, &str)],
    text: Cow<'a, str>,
) -> Cow<'a, str> {
    let inner = text.trim_matches('"');
    let found = match direction {
        _ if text == "null" => None,
        Direction::Current => {
            let known = variants.iter().rev().find(|(old, _)| *old == inner);
            known.map(|(_, new)| *new)
        }
        Direction::Old => {
            let number = inner.parse::<usize>().ok();
            let known = variants.iter().enumerate();
            let mut known =
                known.filter(|(index, (_, new))| *new == inner || Some(*index) == number);
            let known = known
                .next()
                .map(|(_, variants)| variants)
                .or(variants.first());
            known.map(|(old, _)| *old)
        }
    };
    found.map_or(text, |convert_enum| quoted(convert_enum).into())
}

/// Normalizes a timestamp to UTC; `None` if it is invalid. Source: A2A 1.0.1 §5.6.1.
fn in_utc(text: &str) -> Option<String> {
    let written: String = serde_json::from_str(text).ok()?;
    let moment = Timestamp::read_leniently(&written)?;
    moment.text().map(|text| quoted(&text))
}

/// Encodes a JSON string.
pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

impl<'a> Record<'a> {
    /// Parses the members of an object; `None` for any other value.
    pub(super) fn of(text: &'a str) -> Option<Self> {
        let entries: json::Entries<'a> = serde_json::from_str(text).ok()?;
        let entries = entries.0.into_iter();
        Some(Self(
            entries
                .map(|(name, raw)| (name, raw.get().into()))
                .collect(),
        ))
    }

    /// Returns a member; `null` counts as absent.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(other, _)| other == name);
        found
            .map(|(_, value)| value.as_ref())
            .filter(|value| *value != "null")
    }

    /// Returns a member if it is a non-empty string.
    pub(super) fn string(&self, name: &str) -> Option<String> {
        let text: String = serde_json::from_str(self.get(name)?).ok()?;
        (!text.is_empty()).then_some(text)
    }

    /// Removes a member; `null` counts as absent.
    pub(super) fn take(&mut self, name: &str) -> Option<Cow<'a, str>> {
        self.take_any(name).filter(|value| value != "null")
    }

    /// Removes a member, even if it is `null`.
    pub(super) fn take_any(&mut self, name: &str) -> Option<Cow<'a, str>> {
        let at = self.0.iter().position(|(other, _)| other == name)?;
        Some(self.0.remove(at).1)
    }

    /// The names, in order.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_ref())
    }

    /// Adds a member at the beginning.
    pub(super) fn prepend(&mut self, name: &'static str, value: impl Into<Cow<'a, str>>) {
        self.0.insert(0, (name.into(), value.into()));
    }

    /// Adds a member at the end.
    pub(super) fn put(&mut self, name: &'static str, value: impl Into<Cow<'a, str>>) {
        self.0.push((name.into(), value.into()));
    }

    /// Appends a member if `value` is present.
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

    /// Removes and returns the members with these names.
    pub(super) fn split_off(&mut self, names: &[&str]) -> Self {
        let all = std::mem::take(&mut self.0).into_iter();
        let (taken, remaining) = all.partition(|(name, _)| names.contains(&name.as_ref()));
        self.0 = remaining;
        Self(taken)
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
