//! Lowers and lifts the records of `wit/reflex` by the component model's 32-bit canonical
//! ABI:
//! <https://github.com/WebAssembly/component-model/blob/main/design/mvp/CanonicalABI.md>.
//!
//! The bindings ask the guest for room for every text and list, and look up a dozen things
//! about the component for each; that was most of what a reaction took. What our own compiler
//! makes forgets everything before the next call, so all of it may come in one piece.
//!
//! Numbers below are bytes from a record's beginning. INVARIANT: they are those of
//! `reflex.wit`; a test has every record go both ways, and be the same.

use super::{
    Action, Allowance, Cause, Change, Count, Emission, Entry, Fault, Level, Limit, Line, Mark,
    Message, Moment, Pheromone, Rate, Reaction, Request, Status, Stimulus, Value,
};

/// The arguments of `react`: a stimulus, and a list of entries.
const ARGUMENTS: usize = 96;
const ENTRY: usize = 32;
const PHEROMONE: usize = 56;
const HEADER: usize = 16;
const ACTION: usize = 96;
/// What every record may be aligned to.
pub(super) const ALIGN: usize = 8;

/// An answer that is none: it points out of the memory, or is no text, or too large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed result: {0}")]
pub(super) struct Unreadable(&'static str);

type Read<T> = Result<T, Unreadable>;

/// Writes the arguments of `react` as they are to lie at this address, which is a multiple
/// of [`ALIGN`].
pub(super) fn write(at: u32, stimulus: &Stimulus, memory: &[Entry], bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.resize(ARGUMENTS, 0);
    let mut writing = Writer { at, bytes };
    writing.moment(0, stimulus.now);
    writing.maybe(16, stimulus.group.as_deref());
    match &stimulus.cause {
        Cause::Sense(sensed) => {
            writing.put(28, [0]);
            writing.list(32, sensed, PHEROMONE, Writer::pheromone);
        }
        Cause::Request(request) => {
            writing.put(28, [1]);
            writing.request(32, request);
        }
        Cause::Schedule => writing.put(28, [2]),
        Cause::Health(change) => {
            writing.put(28, [3]);
            writing.change(32, change);
        }
    }
    writing.list(88, memory, ENTRY, Writer::entry);
}

struct Writer<'a> {
    /// Where the first byte will lie.
    at: u32,
    bytes: &'a mut Vec<u8>,
}

impl Writer<'_> {
    fn put<const N: usize>(&mut self, at: usize, bytes: [u8; N]) {
        if let Some(place) = self.bytes.get_mut(at..at + N) {
            place.copy_from_slice(&bytes);
        }
    }

    /// Where what comes next will lie, and how many there are of it.
    fn refer(&mut self, at: usize, count: usize) {
        let next = self.at.wrapping_add(self.bytes.len() as u32);
        self.put(at, next.to_le_bytes());
        self.put(at + 4, (count as u32).to_le_bytes());
    }

    fn text(&mut self, at: usize, text: &str) {
        self.refer(at, text.len());
        self.bytes.extend(text.as_bytes());
    }

    fn maybe(&mut self, at: usize, text: Option<&str>) {
        if let Some(text) = text {
            self.put(at, [1]);
            self.text(at + 4, text);
        }
    }

    fn list<T>(
        &mut self,
        at: usize,
        items: &[T],
        each: usize,
        write: impl Fn(&mut Self, usize, &T),
    ) {
        self.bytes
            .resize(self.bytes.len().next_multiple_of(ALIGN), 0);
        self.refer(at, items.len());
        let first = self.bytes.len();
        self.bytes.resize(first + items.len() * each, 0);
        for (place, item) in items.iter().enumerate() {
            write(self, first + place * each, item);
        }
    }

    fn moment(&mut self, at: usize, moment: Moment) {
        self.put(at, moment.seconds.to_le_bytes());
        self.put(at + 8, moment.nanoseconds.to_le_bytes());
    }

    fn pheromone(&mut self, at: usize, one: &Pheromone) {
        self.text(at, &one.kind);
        self.text(at + 8, &one.source);
        self.maybe(at + 16, one.target.as_deref());
        self.put(at + 32, one.intensity.to_le_bytes());
        self.moment(at + 40, one.emitted_at);
    }

    fn request(&mut self, at: usize, request: &Request) {
        self.text(at, &request.method);
        self.text(at + 8, &request.caller);
        self.maybe(at + 16, request.target.as_deref());
        self.maybe(at + 28, request.skill.as_deref());
        self.text(at + 40, &request.text);
        self.list(
            at + 48,
            &request.headers,
            HEADER,
            |it, at, (name, value)| {
                it.text(at, name);
                it.text(at + 8, value);
            },
        );
    }

    fn change(&mut self, at: usize, change: &Change) {
        self.text(at, &change.agent);
        self.put(at + 8, [change.was as u8]);
        self.put(at + 9, [change.status as u8]);
        self.text(at + 12, &change.reason);
    }

    fn entry(&mut self, at: usize, entry: &Entry) {
        self.text(at, &entry.name);
        let (tag, at) = (at + 8, at + 16);
        match &entry.value {
            Value::Truth(truth) => {
                self.put(tag, [0]);
                self.put(at, [u8::from(*truth)]);
            }
            Value::Whole(number) => {
                self.put(tag, [1]);
                self.put(at, number.to_le_bytes());
            }
            Value::Natural(number) => {
                self.put(tag, [2]);
                self.put(at, number.to_le_bytes());
            }
            Value::Real(number) => {
                self.put(tag, [3]);
                self.put(at, number.to_le_bytes());
            }
            Value::Text(text) => {
                self.put(tag, [4]);
                self.text(at, text);
            }
            Value::Moment(moment) => {
                self.put(tag, [5]);
                self.moment(at, *moment);
            }
            Value::Span(span) => {
                self.put(tag, [6]);
                self.put(at, span.to_le_bytes());
            }
        }
    }
}

/// Reads what `react` answered at this address; at most so many bytes of it.
///
/// # Errors
/// [`Unreadable`].
pub(super) fn read(memory: &[u8], at: u32, bytes_max: usize) -> Read<Result<Reaction, Fault>> {
    let mut reading = Reader {
        memory,
        left: bytes_max,
    };
    let at = at as usize;
    match reading.tag(at)? {
        0 => Ok(Ok(Reaction {
            fired: reading.flag(at + 4)?,
            actions: reading.list(at + 8, ACTION, Reader::action)?,
            memory: match reading.flag(at + 16)? {
                true => Some(reading.list(at + 20, ENTRY, Reader::entry)?),
                false => None,
            },
        })),
        1 => Ok(Err(Fault {
            place: reading.text(at + 4)?,
            reason: reading.text(at + 12)?,
        })),
        _ => Err(NO_CASE),
    }
}

const NO_CASE: Unreadable = Unreadable("unknown variant tag");

struct Reader<'a> {
    memory: &'a [u8],
    /// Bytes that may still be copied: one text can be named many times.
    left: usize,
}

impl Reader<'_> {
    fn get<const N: usize>(&self, at: usize) -> Read<[u8; N]> {
        let bytes = self.memory.get(at..).and_then(<[u8]>::first_chunk);
        bytes.copied().ok_or(Unreadable("pointer out of bounds"))
    }

    fn tag(&self, at: usize) -> Read<u8> {
        let [tag] = self.get(at)?;
        Ok(tag)
    }

    fn flag(&self, at: usize) -> Read<bool> {
        Ok(self.tag(at)? != 0)
    }

    fn word(&self, at: usize) -> Read<u32> {
        Ok(u32::from_le_bytes(self.get(at)?))
    }

    fn long(&self, at: usize) -> Read<i64> {
        Ok(i64::from_le_bytes(self.get(at)?))
    }

    fn float(&self, at: usize) -> Read<f64> {
        Ok(f64::from_le_bytes(self.get(at)?))
    }

    /// Takes so much from what may be copied.
    fn spend(&mut self, bytes: usize) -> Read<()> {
        let left = self.left.checked_sub(bytes);
        self.left = left.ok_or(Unreadable("size limit exceeded"))?;
        Ok(())
    }

    fn text(&mut self, at: usize) -> Read<String> {
        let (start, length) = (self.word(at)? as usize, self.word(at + 4)? as usize);
        self.spend(length)?;
        let bytes = self.memory.get(start..start.saturating_add(length));
        let bytes = bytes.ok_or(Unreadable("string out of bounds"))?;
        let text = std::str::from_utf8(bytes).map_err(|_| Unreadable("string is not UTF-8"))?;
        Ok(text.to_owned())
    }

    fn maybe<T>(
        &mut self,
        at: usize,
        behind: usize,
        read: impl FnOnce(&mut Self, usize) -> Read<T>,
    ) -> Read<Option<T>> {
        match self.flag(at)? {
            true => read(self, at + behind).map(Some),
            false => Ok(None),
        }
    }

    fn list<T>(
        &mut self,
        at: usize,
        each: usize,
        read: impl Fn(&mut Self, usize) -> Read<T>,
    ) -> Read<Vec<T>> {
        let (start, count) = (self.word(at)? as usize, self.word(at + 4)? as usize);
        self.spend(count.saturating_mul(each))?;
        let places = (0..count).map(|place| start.saturating_add(place * each));
        places.map(|at| read(self, at)).collect()
    }

    fn action(&mut self, at: usize) -> Read<Action> {
        let (tag, at) = (self.tag(at)?, at + 8);
        Ok(match tag {
            0 => Action::Emit(Emission {
                kind: self.text(at)?,
                target: self.maybe(at + 8, 4, Self::text)?,
                intensity: self.maybe(at + 24, 8, |it, at| it.float(at))?,
                half_life: self.maybe(at + 40, 8, |it, at| it.long(at))?,
                ttl: self.maybe(at + 56, 8, |it, at| it.long(at))?,
                payload: self.maybe(at + 72, 4, Self::text)?,
            }),
            1 => Action::Call(Message {
                agent: self.text(at)?,
                text: self.text(at + 8)?,
            }),
            2 => Action::Route(self.text(at)?),
            3 => Action::Allow,
            4 => Action::Deny(self.text(at)?),
            5 => Action::Limit(Limit {
                agent: self.maybe(at, 4, Self::text)?,
                caller: self.maybe(at + 12, 4, Self::text)?,
                allowance: self.allowance(at + 24)?,
                lasts: self.long(at + 56)?,
            }),
            6 => Action::Mark(Mark {
                agent: self.text(at)?,
                status: self.status(at + 8)?,
                lasts: self.long(at + 16)?,
                reason: self.text(at + 24)?,
            }),
            7 => Action::Log(Line {
                level: self.level(at)?,
                text: self.text(at + 4)?,
            }),
            8 => Action::Count(Count {
                name: self.text(at)?,
                by: self.long(at + 8)?.cast_unsigned(),
            }),
            _ => return Err(NO_CASE),
        })
    }

    fn allowance(&self, at: usize) -> Read<Allowance> {
        match self.tag(at)? {
            0 => Ok(Allowance::Factor(self.float(at + 8)?)),
            1 => Ok(Allowance::Rate(Rate {
                requests: self.word(at + 8)?,
                per: self.long(at + 16)?,
                burst: self.word(at + 24)?,
            })),
            _ => Err(NO_CASE),
        }
    }

    fn status(&self, at: usize) -> Read<Status> {
        Ok(match self.tag(at)? {
            0 => Status::Unknown,
            1 => Status::Healthy,
            2 => Status::Degraded,
            3 => Status::Failed,
            _ => return Err(NO_CASE),
        })
    }

    fn level(&self, at: usize) -> Read<Level> {
        Ok(match self.tag(at)? {
            0 => Level::Debug,
            1 => Level::Info,
            2 => Level::Warn,
            3 => Level::Error,
            _ => return Err(NO_CASE),
        })
    }

    fn entry(&mut self, at: usize) -> Read<Entry> {
        let name = self.text(at)?;
        let (tag, at) = (self.tag(at + 8)?, at + 16);
        let value = match tag {
            0 => Value::Truth(self.flag(at)?),
            1 => Value::Whole(self.long(at)?),
            2 => Value::Natural(self.long(at)?.cast_unsigned()),
            3 => Value::Real(self.float(at)?),
            4 => Value::Text(self.text(at)?),
            5 => Value::Moment(Moment {
                seconds: self.long(at)?,
                nanoseconds: self.word(at + 8)?,
            }),
            6 => Value::Span(self.long(at)?),
            _ => return Err(NO_CASE),
        };
        Ok(Entry { name, value })
    }
}
