//! Filters a response or a stream through a scan. Both deliveries queue events and release them
//! after a scan; they differ in when they do so.

use std::collections::BTreeMap;

use kgents_types::{Failure, FailureKind, InferenceApi, Payload};

use crate::channel::{self, Channel, Step};
use crate::field::{self, Fields, Rank};
use crate::json::{self, Document};
use crate::places::Place;
use crate::run::{Layout, Run};
use crate::source::{Section, ToolNames};
use crate::splice;
use crate::strand::Strand;
use crate::{Edits, Error, Role, Text};

/// The most text that an incremental stream holds back, in MiB: the default body limit.
const HELD_MEBIBYTES_MAX: usize = 4;
/// The most text of a stream that is delivered whole, in MiB.
const TEXT_MEBIBYTES_MAX: usize = 16;
/// The most queued events and channel state, in MiB. A token's event is far larger than its text.
const EVENTS_MEBIBYTES_MAX: usize = 64;

/// The protocol of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// A2A 1.0: a stream event, a `SendMessage` result, a task or a list of tasks.
    A2a,
    /// The events of an [`kgents_types::McpCall`].
    Mcp,
    /// A response body, or the events of an [`kgents_types::InferenceCall`].
    Model(InferenceApi),
}

/// When the events of a stream are released. MCP events are complete, and are never held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// At once, without the text that the scan holds back.
    Incremental,
    /// After one scan at the end, or when an A2A task waits for the caller.
    Whole,
}

/// Runs a rule on a text. The flag says whether the response has ended.
pub type Scan<'a> = &'a mut dyn FnMut(Text, bool) -> Result<Edits, Failure>;

/// The filter for one response. After an error, only [`Self::fail`] may be called.
pub struct ResponseFilter {
    protocol: Protocol,
    delivery: Delivery,
    queue: Vec<(Payload, Fields)>,
    /// The strands that no later field continues.
    ended: Vec<Strand>,
    /// The strands that later fields may continue, by their channel's key.
    open: BTreeMap<String, Strand>,
    /// The keys of the open strands with queued fields.
    touched: Vec<String>,
    /// The fields of the queued events.
    field_count: usize,
    /// The text that has not been released, in bytes.
    text_bytes: usize,
    /// The size of the queued events and the open strands.
    state_bytes: usize,
    tool_names: ToolNames,
    /// Whether a model's tool calls pass unscanned.
    pub skips_tool_calls: bool,
}

impl ResponseFilter {
    /// Creates a filter.
    #[must_use]
    pub fn new(protocol: Protocol, delivery: Delivery) -> Self {
        Self {
            protocol,
            delivery,
            queue: Vec::new(),
            ended: Vec::new(),
            open: BTreeMap::new(),
            touched: Vec::new(),
            field_count: 0,
            text_bytes: 0,
            state_bytes: 0,
            tool_names: ToolNames::default(),
            skips_tool_calls: false,
        }
    }

    /// Takes a stream event, or a whole response with `is_last`. Returns the events to send, in
    /// order. With `is_last`, the last of them is this event, and `scan` runs exactly once.
    /// Otherwise `scan` runs at most once, and only if there is text to release.
    ///
    /// # Errors
    /// The scan's failure, an unreadable event, an invalid edit, or too much held text.
    pub fn push(
        &mut self,
        event: Payload,
        is_last: bool,
        scan: Scan<'_>,
    ) -> Result<Vec<Payload>, Failure> {
        let must_release = self.enqueue(event, is_last).map_err(unreadable)?;
        let is_whole = self.delivery == Delivery::Whole && self.protocol != Protocol::Mcp;
        let events = if is_last || must_release || !is_whole {
            self.release(is_last, scan)?
        } else {
            Vec::new()
        };
        let text_max = if is_whole {
            TEXT_MEBIBYTES_MAX
        } else {
            HELD_MEBIBYTES_MAX
        };
        let sizes = [
            (self.text_bytes, text_max),
            (self.state_bytes, EVENTS_MEBIBYTES_MAX),
        ];
        match sizes.into_iter().find(|(bytes, max)| *bytes > max << 20) {
            Some((_, mebibytes_max)) => Err(Error::HeldTooMuch { mebibytes_max }.into()),
            None => Ok(events),
        }
    }

    /// Ends a stream that had no last event. Runs the last scan, and returns what was held.
    ///
    /// # Errors
    /// The scan's failure, or an invalid edit.
    pub fn finish(&mut self, scan: Scan<'_>) -> Result<Vec<Payload>, Failure> {
        self.release(true, scan)
    }

    /// Ends a call that failed, and drops what was held. Runs the last scan on the failure's texts,
    /// and returns the redacted failure.
    ///
    /// # Errors
    /// The scan's failure, or an invalid edit.
    pub fn fail(&mut self, mut failure: Failure, scan: Scan<'_>) -> Result<Failure, Failure> {
        *self = Self::new(self.protocol, self.delivery);
        let payload = failure
            .agent_error
            .as_mut()
            .and_then(|error| error.data.as_mut());
        let data = payload.as_deref().map(json::source).transpose();
        let mut data = data.map_err(unreadable)?.map(str::to_owned);
        let mut texts = vec![(&mut failure.message, Rank::Prose, false)];
        texts.extend(
            failure
                .hint
                .iter_mut()
                .map(|hint| (hint, Rank::Prose, false)),
        );
        let body = failure
            .provider_error
            .iter_mut()
            .map(|error| &mut error.body);
        texts.extend(body.chain(&mut data).map(|text| (text, Rank::Data, true)));
        for (_, value) in &mut failure.metadata {
            let is_json = value.starts_with('{');
            texts.push((value, Rank::Metadata, is_json));
        }
        let role = self.root().1;
        let runs = texts.iter();
        let runs =
            runs.map(|(text, rank, is_json)| Run::new((*text).clone(), role, *rank, *is_json));
        let mut runs: Vec<_> = runs.collect();
        run_scan(&mut runs, true, scan)?;
        for ((text, ..), run) in texts.into_iter().zip(runs) {
            *text = splice::apply(&run.text, &run.edits);
        }
        if let Some((payload, data)) = payload.zip(data).filter(|(old, new)| old.as_bytes() != new)
        {
            *payload = Payload::trusted(data.into());
        }
        Ok(failure)
    }

    const fn root(&self) -> (Place, Role) {
        match self.protocol {
            Protocol::A2a => (Place::A2a, Role::Assistant),
            Protocol::Mcp => (Place::Mcp, Role::Tool),
            Protocol::Model(_) => (Place::Model, Role::Assistant),
        }
    }

    /// Queues an event, and adds its fields to strands. Returns whether the caller must get it now.
    fn enqueue(&mut self, event: Payload, is_last: bool) -> Result<bool, Error> {
        let document = Document::of(&event)?;
        let (place, role) = self.root();
        let mut fields = Fields::of(document.root(), place, role)?;
        self.name_tool_calls(document.root(), &mut fields);
        self.field_count += fields.all.len();
        field::check_count(self.field_count)?;
        self.text_bytes += fields
            .all
            .iter()
            .map(|field| field.text.len())
            .sum::<usize>();
        self.state_bytes += event.as_bytes().len();
        let mut must_release = false;
        for step in channel::steps(self.protocol, document.root(), is_last) {
            match step {
                Step::Append(channel, offsets) => self.append(channel, &offsets, &mut fields),
                Step::Close(prefix) => self.close(&prefix),
                Step::Abandon(key) => self.abandon(&key),
                Step::Release => must_release = true,
            }
        }
        for (index, field) in fields.all.iter_mut().enumerate() {
            if !field.text.is_empty() {
                let mut strand = Strand::new(field, None);
                strand.append((self.queue.len(), index), field);
                self.ended.push(strand);
            }
        }
        self.queue.push((event, fields));
        Ok(must_release)
    }

    /// Gives the fields of a tool call the name from its first event, or drops them.
    fn name_tool_calls(&mut self, event: json::Node<'_>, fields: &mut Fields) {
        if self.skips_tool_calls {
            return fields
                .all
                .retain(|field| !matches!(field.source.section, Section::ToolCall(_)));
        }
        let calls = self.tool_names.read(event);
        for field in &mut fields.all {
            let index = calls.partition_point(|(span, _)| span.end <= field.span.start);
            if let Section::ToolCall(name) = &mut field.source.section
                && let Some((span, known)) = calls.get(index).filter(|_| name.is_empty())
                && span.contains(&field.span.start)
            {
                name.clone_from(known);
            }
        }
    }

    fn append(&mut self, channel: Channel, offsets: &[usize], fields: &mut Fields) {
        let find = |offset: &usize| {
            fields
                .all
                .binary_search_by_key(offset, |field| field.span.start)
        };
        let indexes: Vec<_> = offsets
            .iter()
            .filter_map(|offset| find(offset).ok())
            .collect();
        let Some(first) = indexes.first().and_then(|index| fields.all.get(*index)) else {
            return;
        };
        let key = channel.key.clone();
        let strand = self.take(&key);
        let mut strand = strand.unwrap_or_else(|| Strand::new(first, Some(channel.kind)));
        strand.channel = Some(Box::new(channel));
        if strand.pieces.is_empty() {
            self.touched.push(key);
        }
        for index in indexes {
            if let Some(field) = fields.all.get_mut(index) {
                strand.append((self.queue.len(), index), field);
            }
        }
        if strand.is_complete() {
            strand.run.is_open = false;
            self.ended.push(strand);
        } else {
            self.keep(strand);
        }
    }

    fn close(&mut self, prefix: &str) {
        let later = self.open.range(prefix.to_owned()..).map(|(key, _)| key);
        let keys = later.take_while(|key| key.starts_with(prefix));
        for key in keys.cloned().collect::<Vec<_>>() {
            if let Some(mut strand) = self.take(&key) {
                strand.run.is_open = false;
                self.ended.push(strand);
            }
        }
    }

    fn abandon(&mut self, key: &str) {
        match self.take(key) {
            Some(strand) if strand.pieces.is_empty() => self.text_bytes -= strand.held_bytes(),
            // It stays open for the scan, so that its queued fields lose the tail.
            strand => self.ended.extend(strand),
        }
    }

    fn keep(&mut self, strand: Strand) {
        if let Some(channel) = &strand.channel {
            self.state_bytes += strand.overhead_bytes();
            self.open.insert(channel.key.clone(), strand);
        }
    }

    fn take(&mut self, key: &str) -> Option<Strand> {
        let strand = self.open.remove(key)?;
        self.state_bytes -= strand.overhead_bytes();
        Some(strand)
    }

    /// Scans the strands that have changed, and returns the queued events with the edits.
    fn release(&mut self, is_last: bool, scan: Scan<'_>) -> Result<Vec<Payload>, Failure> {
        if is_last {
            self.close("");
        }
        let mut strands: Vec<_> = self.ended.drain(..).map(|strand| (strand, false)).collect();
        for key in std::mem::take(&mut self.touched) {
            strands.extend(self.take(&key).map(|strand| (strand, true)));
        }
        strands.sort_by_key(|(strand, _)| strand.pieces.first().map(|(id, _)| *id));
        let runs = strands
            .iter_mut()
            .filter_map(|(strand, _)| strand.for_scan());
        run_scan(runs, is_last, scan)?;
        let mut queue = std::mem::take(&mut self.queue);
        let mut events = Vec::new();
        self.field_count = 0;
        let mut is_edited = false;
        for (mut strand, is_kept) in strands {
            self.text_bytes -= strand.held_bytes();
            let rest = strand.release(|(event, field), edits| {
                is_edited |= !edits.is_empty();
                if let Some(field) = queue
                    .get_mut(event)
                    .and_then(|queued| queued.1.all.get_mut(field))
                {
                    field.edits.extend(edits);
                }
            });
            events.extend(rest.map(|event| Payload::trusted(event.into())));
            if is_kept {
                self.text_bytes += strand.held_bytes();
                self.keep(strand);
            }
        }
        for (event, mut fields) in queue {
            self.state_bytes -= event.as_bytes().len();
            let mut splices = if is_edited {
                fields.splices(json::source(&event)?)
            } else {
                Vec::new()
            };
            if is_edited || self.text_bytes > 0 {
                splices.append(&mut fields.logprobs);
            }
            events.push(splice::payload(&event, splices));
        }
        Ok(events)
    }
}

fn run_scan<'a>(
    runs: impl IntoIterator<Item = &'a mut Run>,
    is_last: bool,
    scan: Scan<'_>,
) -> Result<(), Failure> {
    let (layout, text) = Layout::of(runs).map_err(unreadable)?;
    let edits = if is_last || !text.parts.is_empty() {
        scan(text, is_last)?
    } else {
        Edits::default()
    };
    Ok(layout.assign(&edits)?)
}

fn unreadable(error: Error) -> Failure {
    let message = format!("reflexes cannot inspect the response: {error}");
    Failure::new(FailureKind::InvalidAgentResponse, message)
        .hint("report this to the operator of the agent or model")
}

// The exchange keeps a filter in a stream that moves between threads.
const _: fn(&ResponseFilter) -> &(dyn Send + Sync) = |filter| filter;
