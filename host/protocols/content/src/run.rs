//! Lays texts out for a rule, and assigns the rule's edits to them.

use std::ops::Range;

use crate::field::{self, Field, Fields, Rank};
use crate::json::Document;
use crate::places::Place;
use crate::source::Source;
use crate::splice::{self, Splice};
use crate::syntax::Syntax;
use crate::{Edits, Error, Part, Role, Text};

/// How PNG, JPEG, GIF, WebP or WAV, PDF, MP3, Ogg, ZIP and gzip begin in base64.
const MEDIA_STARTS: [&str; 9] = [
    "iVBORw0KGg",
    "/9j/",
    "R0lGOD",
    "UklGR",
    "JVBERi0",
    "SUQz",
    "T2dnUw",
    "UEsDB",
    "H4sI",
];
/// The smallest GIF has this many characters.
const MEDIA_BYTES_MIN: usize = 36;

/// One text as a client assembles it: a field, or the fields that a stream splits it into.
pub(crate) struct Run {
    pub text: String,
    pub role: Role,
    pub rank: Rank,
    pub source: Source,
    /// The state of the text as JSON at `released`; `None` if that text was not sent as one.
    pub syntax: Option<Syntax>,
    /// Whether the text is scanned as a document, if it parses.
    pub is_json: bool,
    pub is_open: bool,
    /// The length of the context at the start of `text`, which has been released.
    pub released: usize,
    /// The offset from which the text is held back.
    pub hold: Option<usize>,
    /// Splices of `text`, once the scan's edits are assigned.
    pub edits: Vec<Splice>,
    /// The fields of the document in `text`.
    inner: Option<Box<Fields>>,
}

impl Run {
    pub fn new(text: String, role: Role, rank: Rank, is_json: bool) -> Self {
        Self {
            text,
            role,
            rank,
            source: Source::default(),
            syntax: Some(Syntax::default()),
            is_json,
            is_open: false,
            released: 0,
            hold: None,
            edits: Vec::new(),
            inner: None,
        }
    }

    /// Takes the text out of a field.
    pub fn take(field: &mut Field) -> Self {
        let text = std::mem::take(&mut field.text);
        Self {
            source: std::mem::take(&mut field.source),
            ..Self::new(text, field.role, field.rank, field.is_json)
        }
    }

    /// Whether the text is one encoded picture, sound or archive. A change would corrupt it.
    fn is_media(&self, text: &str) -> bool {
        let url = text
            .strip_prefix("data:")
            .and_then(|rest| rest.split_once(";base64,"));
        let digits = url.map_or(text, |(_, digits)| digits);
        let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=-_\r\n".contains(&byte);
        !self.is_open
            && self.released == 0
            && digits.len() >= MEDIA_BYTES_MIN
            && url.is_none_or(|(kind, _)| kind.len() < 64 && !kind.contains(char::is_whitespace))
            && MEDIA_STARTS.iter().any(|start| digits.starts_with(start))
            && digits.bytes().all(is_digit)
    }

    /// Fits the edits to the text's syntax. An unfinished number or escape is held back, because a
    /// redaction replaces all of it.
    fn keep_json(&mut self) {
        let Some(syntax) = self.syntax else { return };
        let bytes = self.text.as_bytes();
        let from = self.released;
        let mut cut = self.hold.unwrap_or(bytes.len());
        while self.is_open {
            let state = syntax.after(bytes.get(from..cut).unwrap_or_default());
            cut = cut.saturating_sub(state.token_bytes()).max(from);
            self.hold = Some(cut);
            let kept = self.edits.partition_point(|edit| edit.range.end <= cut);
            match self.edits.drain(kept..).next() {
                Some(dropped) if dropped.range.start < cut => cut = dropped.range.start,
                _ => break,
            }
        }
        self.edits = syntax.fit(bytes, from, std::mem::take(&mut self.edits));
    }

    /// The run's own text and edits, or those of an inner field.
    fn target(&mut self, inner: Option<usize>) -> (&str, &mut Vec<Splice>) {
        let fields = self.inner.as_mut().zip(inner);
        match fields.and_then(|(fields, index)| fields.all.get_mut(index)) {
            Some(field) => (&field.text, &mut field.edits),
            None => (&self.text, &mut self.edits),
        }
    }
}

/// Where a part comes from.
struct Slot {
    run: usize,
    inner: Option<usize>,
    part: Part,
}

/// The runs of one scan, and their parts.
pub(crate) struct Layout<'a> {
    runs: Vec<&'a mut Run>,
    slots: Vec<Slot>,
}

impl<'a> Layout<'a> {
    pub fn of(runs: impl IntoIterator<Item = &'a mut Run>) -> Result<(Self, Text), Error> {
        let mut runs: Vec<_> = runs.into_iter().collect();
        let mut count = runs.len();
        for run in runs.iter_mut().filter(|run| run.is_json) {
            run.inner = match Document::parse(&run.text) {
                Ok(document) => Some(Box::new(Fields::of(
                    document.root(),
                    Place::Data,
                    run.role,
                )?)),
                Err(Error::Malformed) => None,
                Err(error) => return Err(error),
            };
            count += run.inner.as_ref().map_or(0, |inner| inner.all.len());
            field::check_count(count)?;
        }
        let mut texts = Vec::new();
        for (index, run) in runs.iter().enumerate() {
            let Some(inner) = &run.inner else {
                texts.push((run.rank, index, &**run, None, &run.text));
                continue;
            };
            for (at, field) in inner.all.iter().enumerate() {
                texts.push((field.rank.max(run.rank), index, run, Some(at), &field.text));
            }
        }
        texts.retain(|(_, _, run, _, text)| !text.is_empty() && !run.is_media(text));
        texts.sort_by_key(|(rank, _, run, ..)| (run.role == Role::Definition, *rank));
        let bytes: usize = texts.iter().map(|(.., text)| text.len() + 1).sum();
        u32::try_from(bytes).map_err(|_| Error::Malformed)?;
        let mut text = String::with_capacity(bytes);
        let mut slots = Vec::new();
        let mut sources = Vec::with_capacity(texts.len());
        for (_, index, run, inner, own) in texts {
            let field = inner.and_then(|at| run.inner.as_ref()?.all.get(at));
            sources.push(Source {
                names: field
                    .map_or(&run.source, |field| &field.source)
                    .names
                    .clone(),
                ..run.source.clone()
            });
            if !text.is_empty() {
                text.push('\n');
            }
            let start = text.len();
            text.push_str(own);
            let part = Part {
                role: run.role,
                start: start as u32,
                scan_from: (start + run.released) as u32,
                end: text.len() as u32,
                is_open: run.is_open,
            };
            let run = index;
            slots.push(Slot { run, inner, part });
        }
        let parts = slots.iter().map(|slot| slot.part).collect();
        Ok((
            Self { runs, slots },
            Text {
                text,
                parts,
                sources,
            },
        ))
    }

    /// Sets `edits` and `hold` of every run.
    pub fn assign(mut self, edits: &Edits) -> Result<(), Error> {
        for redaction in &edits.redactions {
            let (run, inner, range) = self.locate(redaction.start, redaction.end)?;
            if !range.is_empty() {
                let splice = Splice::new(range, &*redaction.replacement);
                run.target(inner).1.push(splice);
            }
        }
        for hold in &edits.holds {
            let (run, _, Range { start, .. }) = self.locate(*hold, *hold)?;
            if run.is_open {
                run.hold = Some(run.hold.map_or(start, |other| other.min(start)));
            }
        }
        for run in self.runs {
            let Some(mut inner) = run.inner.take() else {
                run.edits = splice::merged(std::mem::take(&mut run.edits));
                if !edits.is_verbatim {
                    run.keep_json();
                }
                continue;
            };
            for field in inner.all.iter_mut().filter(|_| !edits.is_verbatim) {
                let own = splice::merged(std::mem::take(&mut field.edits));
                field.edits = Syntax::default().fit(field.text.as_bytes(), 0, own);
            }
            run.edits = inner.splices(&run.text);
        }
        Ok(())
    }

    /// Finds the run and inner field of a range of the scanned text, and the range within them.
    fn locate(&mut self, start: u32, end: u32) -> Result<Location<'_>, Error> {
        let error = Error::OutOfRange { start, end };
        let index = self.slots.partition_point(|slot| slot.part.end < start);
        let Slot { run, inner, part } = self.slots.get(index).ok_or(error)?;
        if start < part.scan_from || end < start {
            return Err(error);
        }
        let run = self.runs.get_mut(*run).ok_or(error)?;
        let range = (start - part.start) as usize..(end - part.start) as usize;
        run.target(*inner).0.get(range.clone()).ok_or(error)?;
        Ok((run, *inner, range))
    }
}

type Location<'a> = (&'a mut Run, Option<usize>, Range<usize>);
