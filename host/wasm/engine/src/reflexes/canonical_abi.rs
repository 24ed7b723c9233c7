//! Lowers and lifts the records of `wit/reflex` by the component model's 32-bit canonical
//! ABI:
//! <https://github.com/WebAssembly/component-model/blob/main/design/mvp/CanonicalABI.md>.
//!
//! The generated bindings call the guest's allocator for every string and list, with a dozen
//! lookups each, which dominates the cost of a call. Reflexes from our compiler reset their heap
//! between calls, so this module writes all arguments into a single allocation.
//!
//! INVARIANT: the numbers below are byte offsets within the records of `reflex.wit`. A test
//! passes every record through both this module and the bindings, and compares the results.

use super::{
    Action, Allowance, Cause, Change, Count, Emission, Entry, Fault, Level, Limit, Line, Mark,
    Message, Moment, Pheromone, Rate, Reaction, Request, Status, Stimulus, Value,
};

/// Size of the arguments of `react`: a stimulus and a list of entries.
const ARGUMENTS_BYTES: usize = 96;
const ENTRY_BYTES: usize = 32;
const PHEROMONE_BYTES: usize = 56;
const HEADER_BYTES: usize = 16;
const ACTION_BYTES: usize = 96;
/// An alignment that suits every record.
pub(super) const ALIGN: usize = 8;

/// The guest's result is invalid: a bad pointer or tag, invalid UTF-8, or too much data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed result: {0}")]
pub(super) struct DecodeError(&'static str);

type Decoded<T> = Result<T, DecodeError>;

/// Encodes the arguments of `react` into `bytes`, for placement at guest address `at`. The
/// address must be a multiple of [`ALIGN`].
pub(super) fn write(at: u32, stimulus: &Stimulus, memory: &[Entry], bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.resize(ARGUMENTS_BYTES, 0);
    let mut writer = Writer { at, bytes };
    writer.moment(0, stimulus.now);
    writer.option(16, stimulus.group.as_deref());
    match &stimulus.cause {
        Cause::Sense(sensed) => {
            writer.put(28, [0]);
            writer.list(32, sensed, PHEROMONE_BYTES, Writer::pheromone);
        }
        Cause::Request(request) => {
            writer.put(28, [1]);
            writer.request(32, request);
        }
        Cause::Schedule => writer.put(28, [2]),
        Cause::Health(change) => {
            writer.put(28, [3]);
            writer.change(32, change);
        }
    }
    writer.list(88, memory, ENTRY_BYTES, Writer::entry);
}

struct Writer<'a> {
    /// Guest address of the first byte.
    at: u32,
    bytes: &'a mut Vec<u8>,
}

impl Writer<'_> {
    fn put<const N: usize>(&mut self, at: usize, bytes: [u8; N]) {
        if let Some(target) = self.bytes.get_mut(at..at + N) {
            target.copy_from_slice(&bytes);
        }
    }

    /// Writes a pointer to the end of the buffer, where the data is appended next, and its length.
    fn pointer_and_length(&mut self, at: usize, count: usize) {
        let next = self.at.wrapping_add(self.bytes.len() as u32);
        self.put(at, next.to_le_bytes());
        self.put(at + 4, (count as u32).to_le_bytes());
    }

    fn text(&mut self, at: usize, text: &str) {
        self.pointer_and_length(at, text.len());
        self.bytes.extend(text.as_bytes());
    }

    fn option(&mut self, at: usize, text: Option<&str>) {
        if let Some(text) = text {
            self.put(at, [1]);
            self.text(at + 4, text);
        }
    }

    fn list<T>(
        &mut self,
        at: usize,
        items: &[T],
        item_bytes: usize,
        write: impl Fn(&mut Self, usize, &T),
    ) {
        self.bytes
            .resize(self.bytes.len().next_multiple_of(ALIGN), 0);
        self.pointer_and_length(at, items.len());
        let first = self.bytes.len();
        self.bytes.resize(first + items.len() * item_bytes, 0);
        for (index, item) in items.iter().enumerate() {
            write(self, first + index * item_bytes, item);
        }
    }

    fn moment(&mut self, at: usize, moment: Moment) {
        self.put(at, moment.seconds.to_le_bytes());
        self.put(at + 8, moment.nanoseconds.to_le_bytes());
    }

    fn pheromone(&mut self, at: usize, pheromone: &Pheromone) {
        self.text(at, &pheromone.kind);
        self.text(at + 8, &pheromone.source);
        self.option(at + 16, pheromone.target.as_deref());
        self.put(at + 32, pheromone.intensity.to_le_bytes());
        self.moment(at + 40, pheromone.emitted_at);
    }

    fn request(&mut self, at: usize, request: &Request) {
        self.text(at, &request.method);
        self.text(at + 8, &request.caller);
        self.option(at + 16, request.target.as_deref());
        self.option(at + 28, request.skill.as_deref());
        self.text(at + 40, &request.text);
        self.list(
            at + 48,
            &request.headers,
            HEADER_BYTES,
            |writer, at, (name, value)| {
                writer.text(at, name);
                writer.text(at + 8, value);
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
        let tag = at + 8;
        let at = at + 16;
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

/// Decodes the result of `react` at guest address `at`, copying at most `bytes_max` bytes.
pub(super) fn read(memory: &[u8], at: u32, bytes_max: usize) -> Decoded<Result<Reaction, Fault>> {
    let mut reader = Reader {
        memory,
        remaining: bytes_max,
    };
    let at = at as usize;
    match reader.tag(at)? {
        0 => Ok(Ok(Reaction {
            fired: reader.flag(at + 4)?,
            actions: reader.list(at + 8, ACTION_BYTES, Reader::action)?,
            memory: if reader.flag(at + 16)? {
                Some(reader.list(at + 20, ENTRY_BYTES, Reader::entry)?)
            } else {
                None
            },
        })),
        1 => Ok(Err(Fault {
            place: reader.text(at + 4)?,
            reason: reader.text(at + 12)?,
        })),
        _ => Err(UNKNOWN_TAG),
    }
}

const UNKNOWN_TAG: DecodeError = DecodeError("unknown variant tag");

struct Reader<'a> {
    memory: &'a [u8],
    /// Bytes that may still be copied. Many pointers can refer to the same string.
    remaining: usize,
}

impl Reader<'_> {
    fn get<const N: usize>(&self, at: usize) -> Decoded<[u8; N]> {
        let bytes = self.memory.get(at..).and_then(<[u8]>::first_chunk);
        bytes.copied().ok_or(DecodeError("pointer out of bounds"))
    }

    fn tag(&self, at: usize) -> Decoded<u8> {
        let [tag] = self.get(at)?;
        Ok(tag)
    }

    fn flag(&self, at: usize) -> Decoded<bool> {
        Ok(self.tag(at)? != 0)
    }

    fn read_u32(&self, at: usize) -> Decoded<u32> {
        Ok(u32::from_le_bytes(self.get(at)?))
    }

    fn read_i64(&self, at: usize) -> Decoded<i64> {
        Ok(i64::from_le_bytes(self.get(at)?))
    }

    fn read_f64(&self, at: usize) -> Decoded<f64> {
        Ok(f64::from_le_bytes(self.get(at)?))
    }

    /// Deducts `bytes` from the copy budget.
    fn spend(&mut self, bytes: usize) -> Decoded<()> {
        let remaining = self.remaining.checked_sub(bytes);
        self.remaining = remaining.ok_or(DecodeError("size limit exceeded"))?;
        Ok(())
    }

    fn text(&mut self, at: usize) -> Decoded<String> {
        let start = self.read_u32(at)? as usize;
        let length = self.read_u32(at + 4)? as usize;
        self.spend(length)?;
        let bytes = self.memory.get(start..start.saturating_add(length));
        let bytes = bytes.ok_or(DecodeError("string out of bounds"))?;
        let text = std::str::from_utf8(bytes).map_err(|_| DecodeError("string is not UTF-8"))?;
        Ok(text.to_owned())
    }

    fn option<T>(
        &mut self,
        at: usize,
        payload_offset: usize,
        read: impl FnOnce(&mut Self, usize) -> Decoded<T>,
    ) -> Decoded<Option<T>> {
        if self.flag(at)? {
            read(self, at + payload_offset).map(Some)
        } else {
            Ok(None)
        }
    }

    fn list<T>(
        &mut self,
        at: usize,
        item_bytes: usize,
        read: impl Fn(&mut Self, usize) -> Decoded<T>,
    ) -> Decoded<Vec<T>> {
        let start = self.read_u32(at)? as usize;
        let count = self.read_u32(at + 4)? as usize;
        self.spend(count.saturating_mul(item_bytes))?;
        let addresses = (0..count).map(|index| start.saturating_add(index * item_bytes));
        addresses.map(|at| read(self, at)).collect()
    }

    fn action(&mut self, at: usize) -> Decoded<Action> {
        let tag = self.tag(at)?;
        let at = at + 8;
        Ok(match tag {
            0 => Action::Emit(Emission {
                kind: self.text(at)?,
                target: self.option(at + 8, 4, Self::text)?,
                intensity: self.option(at + 24, 8, |reader, at| reader.read_f64(at))?,
                half_life: self.option(at + 40, 8, |reader, at| reader.read_i64(at))?,
                ttl: self.option(at + 56, 8, |reader, at| reader.read_i64(at))?,
                payload: self.option(at + 72, 4, Self::text)?,
            }),
            1 => Action::Call(Message {
                agent: self.text(at)?,
                text: self.text(at + 8)?,
            }),
            2 => Action::Route(self.text(at)?),
            3 => Action::Allow,
            4 => Action::Deny(self.text(at)?),
            5 => Action::Limit(Limit {
                agent: self.option(at, 4, Self::text)?,
                caller: self.option(at + 12, 4, Self::text)?,
                allowance: self.allowance(at + 24)?,
                lasts: self.read_i64(at + 56)?,
            }),
            6 => Action::Mark(Mark {
                agent: self.text(at)?,
                status: self.status(at + 8)?,
                lasts: self.read_i64(at + 16)?,
                reason: self.text(at + 24)?,
            }),
            7 => Action::Log(Line {
                level: self.level(at)?,
                text: self.text(at + 4)?,
            }),
            8 => Action::Count(Count {
                name: self.text(at)?,
                by: self.read_i64(at + 8)?.cast_unsigned(),
            }),
            _ => return Err(UNKNOWN_TAG),
        })
    }

    fn allowance(&self, at: usize) -> Decoded<Allowance> {
        match self.tag(at)? {
            0 => Ok(Allowance::Factor(self.read_f64(at + 8)?)),
            1 => Ok(Allowance::Rate(Rate {
                requests: self.read_u32(at + 8)?,
                per: self.read_i64(at + 16)?,
                burst: self.read_u32(at + 24)?,
            })),
            _ => Err(UNKNOWN_TAG),
        }
    }

    fn status(&self, at: usize) -> Decoded<Status> {
        Ok(match self.tag(at)? {
            0 => Status::Unknown,
            1 => Status::Healthy,
            2 => Status::Degraded,
            3 => Status::Failed,
            _ => return Err(UNKNOWN_TAG),
        })
    }

    fn level(&self, at: usize) -> Decoded<Level> {
        Ok(match self.tag(at)? {
            0 => Level::Debug,
            1 => Level::Info,
            2 => Level::Warn,
            3 => Level::Error,
            _ => return Err(UNKNOWN_TAG),
        })
    }

    fn entry(&mut self, at: usize) -> Decoded<Entry> {
        let name = self.text(at)?;
        let tag = self.tag(at + 8)?;
        let at = at + 16;
        let value = match tag {
            0 => Value::Truth(self.flag(at)?),
            1 => Value::Whole(self.read_i64(at)?),
            2 => Value::Natural(self.read_i64(at)?.cast_unsigned()),
            3 => Value::Real(self.read_f64(at)?),
            4 => Value::Text(self.text(at)?),
            5 => Value::Moment(Moment {
                seconds: self.read_i64(at)?,
                nanoseconds: self.read_u32(at + 8)?,
            }),
            6 => Value::Span(self.read_i64(at)?),
            _ => return Err(UNKNOWN_TAG),
        };
        Ok(Entry { name, value })
    }
}
