//! A text of a response with the fields that it came from, and what is held back of it.

use std::ops::Range;

use crate::channel::{Channel, Kind};
use crate::field::{Field, Rank};
use crate::json;
use crate::run::Run;
use crate::splice::{self, Splice};

/// The released text that a rule sees again, for word boundaries and keywords.
const CONTEXT_BYTES: usize = 64;
/// The text of earlier messages in which a match may begin. It covers a token or a key.
const MESSAGES_TAIL_BYTES: usize = 256;
/// Longer held text is scanned again only when it has grown by a quarter.
const RESCAN_BYTES_MAX: usize = 1024;

/// The position of a field: the index of its event in the queue, and its index in that event.
pub(crate) type FieldId = (usize, usize);

pub(crate) struct Strand {
    pub run: Run,
    /// The fields of queued events, and their ranges in the run's text.
    pub pieces: Vec<(FieldId, Range<usize>)>,
    /// `None` for a field that stands alone.
    pub channel: Option<Box<Channel>>,
    /// The bytes that the last scan left held.
    scanned: usize,
    nesting: Nesting,
}

impl Strand {
    /// A strand without text, for fields like this one in a channel of this kind.
    pub fn new(field: &Field, kind: Option<Kind>) -> Self {
        let is_json = kind.map_or(field.is_json, |kind| kind == Kind::Json);
        let mut run = Run::new(String::new(), field.role, field.rank, is_json);
        run.is_open = matches!(kind, Some(Kind::Prose | Kind::Json));
        if kind == Some(Kind::Messages) {
            run.rank = Rank::Metadata;
            run.syntax = None;
        }
        run.source = field.source.clone();
        Self {
            run,
            pieces: Vec::new(),
            channel: None,
            scanned: 0,
            nesting: Nesting::default(),
        }
    }

    fn is(&self, kind: Kind) -> bool {
        self.channel
            .as_ref()
            .is_some_and(|channel| channel.kind == kind)
    }

    pub fn append(&mut self, id: FieldId, field: &mut Field) {
        let start = self.run.text.len();
        self.pieces.push((id, start..start + field.text.len()));
        if self.is(Kind::Json) {
            field.text.bytes().for_each(|byte| self.nesting.read(byte));
        }
        if self.is(Kind::Messages) {
            self.run.text.push_str(&field.text);
        } else if start == 0 {
            self.run.text = std::mem::take(&mut field.text);
        } else {
            self.run.text.push_str(&std::mem::take(&mut field.text));
        }
    }

    /// Whether the text is a JSON object or array that has ended.
    pub const fn is_complete(&self) -> bool {
        self.nesting.has_ended && self.nesting.depth == 0
    }

    /// The bytes that have not been released.
    pub fn held_bytes(&self) -> usize {
        if self.is(Kind::Messages) {
            0
        } else {
            self.run.text.len() - self.run.released
        }
    }

    /// The memory that the strand needs apart from held text.
    pub fn overhead_bytes(&self) -> usize {
        let bytes = |it: &Channel| it.key.len() + it.frame.head.len() + it.frame.before.len();
        size_of::<Self>() + self.channel.as_deref().map_or(0, bytes)
    }

    /// Returns the text to scan, or `None` to keep buffering.
    pub fn for_scan(&mut self) -> Option<&mut Run> {
        let held = self.held_bytes();
        if self.is(Kind::Messages) {
            let has_seam = self.pieces.last().is_some_and(|(_, range)| range.start > 0);
            return has_seam.then_some(&mut self.run);
        }
        let is_early = self.scanned > RESCAN_BYTES_MAX && held < self.scanned + self.scanned / 4;
        if self.run.is_open && (self.run.is_json || is_early) {
            self.run.hold = Some(self.run.released);
            return None;
        }
        self.scanned = 0;
        (held > 0).then_some(&mut self.run)
    }

    /// Releases the text before the hold, by giving each field its edits. Text that was held goes
    /// into the first field. Without a field, this returns an event for it.
    pub fn release(&mut self, mut edit: impl FnMut(FieldId, Vec<Splice>)) -> Option<String> {
        let is_messages = self.is(Kind::Messages);
        let run = &mut self.run;
        let pieces = std::mem::take(&mut self.pieces);
        let mut edits = std::mem::take(&mut run.edits);
        let end = run.text.len();
        let mut cut = run.hold.take().unwrap_or(end);
        if let Some(first) = edits.iter().position(|edit| edit.range.end > cut) {
            let dropped = edits.drain(first..).next();
            cut = dropped.map_or(cut, |edit| edit.range.start.min(cut));
        }
        if cut < end {
            edits.push(Splice::new(cut..end, ""));
        }
        let earlier = run.released..pieces.first().map_or(end, |(_, range)| range.start);
        let mut carried = if is_messages {
            // The earlier messages have been sent, so only the replacement can follow.
            let crosses = |it: &&Splice| it.range.start < earlier.end && it.range.end > earlier.end;
            let crossing = edits.iter().find(crosses);
            crossing.map(|edit| edit.text.clone()).unwrap_or_default()
        } else {
            let text = run.text.get(earlier.clone()).unwrap_or_default();
            splice::apply(text, &splice::clipped(&edits, &earlier))
        };
        for (id, range) in pieces {
            let mut own = splice::clipped(&edits, &range);
            if !carried.is_empty() {
                own.push(Splice::new(0..0, std::mem::take(&mut carried)));
            }
            edit(id, own);
        }
        self.keep_tail(cut);
        let frame = &self.channel.as_ref().filter(|_| !carried.is_empty())?.frame;
        let parts = [
            &*frame.head,
            &frame.before,
            &json::quote(&carried),
            &frame.after,
        ];
        Some(parts.concat())
    }

    /// Drops the text before `cut`, except for the context.
    fn keep_tail(&mut self, cut: usize) {
        let is_messages = self.is(Kind::Messages);
        let (run, kept) = if is_messages {
            (&mut self.run, MESSAGES_TAIL_BYTES)
        } else {
            (&mut self.run, CONTEXT_BYTES)
        };
        let sent = run.text.as_bytes().get(run.released..cut);
        run.syntax = run
            .syntax
            .map(|syntax| syntax.after(sent.unwrap_or_default()));
        let start = (cut.saturating_sub(kept)..cut).find(|at| run.text.is_char_boundary(*at));
        let start = start.unwrap_or(cut);
        if start > 0 {
            run.text = run.text.get(start..).unwrap_or_default().to_owned();
        }
        run.released = if is_messages { 0 } else { cut - start };
        if self.scanned == 0 {
            self.scanned = self.held_bytes();
        }
    }
}

/// Follows the brackets of JSON that arrives in pieces.
#[derive(Default)]
struct Nesting {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    has_ended: bool,
}

impl Nesting {
    const fn read(&mut self, byte: u8) {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' => self.is_escaped = true,
            b'"' => self.is_in_string = !self.is_in_string,
            _ if self.is_in_string => {}
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' if self.depth > 0 => (self.depth, self.has_ended) = (self.depth - 1, true),
            _ => {}
        }
    }
}
