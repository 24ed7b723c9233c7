//! Puts masked values back into a model's answer, except where they would go to a tool or a host that
//! may not get them.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use crate::address::{self, Addresses, Host};
use crate::pairing::Pairings;
use crate::{Edits, Masking, Masks, Part, Redaction, Section, Source, Text, placeholder};

/// The categories whose values are meant to be passed to tools together with other data. They are kept
/// only from the URL or the command line that they stand in.
const CONTACT_CATEGORIES: [&str; 2] = ["email", "phone"];

/// A placeholder that stays in a tool call.
#[derive(Debug, PartialEq, Eq)]
pub struct Unrestored {
    /// As the model wrote it.
    pub placeholder: String,
    /// The tool's name; empty if the model gave none.
    pub tool: Arc<str>,
    /// Why it stays.
    pub obstacle: Obstacle,
}

/// The reason why a value is not restored.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The request has no such value.
    UnknownValue,
    /// The tool is not in [`Masking::restore_in`].
    Tool(Arc<Masking>),
    /// The value would go to this host, with which the request has not paired it. The host is empty if a
    /// command does not show it.
    Host(Arc<Masking>, String),
}

/// Restores the values of one request in its answer.
pub struct Restorer {
    masks: Arc<Masks>,
    /// Read when the answer first has a value in an address.
    pairings: Option<Pairings>,
    /// Whether a value may go to a host, by its placeholder's key and whether the text is an edit.
    decisions: HashMap<(String, Host, bool), bool>,
}

/// One text of a scan.
struct Scanned<'a> {
    whole: &'a Text,
    text: &'a str,
    source: &'a Source,
    addresses: Addresses<'a>,
}

/// The hosts of each tool call of a scan, by [`Source::call`].
type CallHosts = HashMap<u32, Vec<Host>>;

impl Restorer {
    /// Creates one for the answer to the request that `masks` come from.
    #[must_use]
    pub fn new(masks: Arc<Masks>) -> Self {
        Self {
            masks,
            pairings: None,
            decisions: HashMap::new(),
        }
    }

    /// Whether the request had no value to mask.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.masks.is_empty()
    }

    /// Returns the edits for a scan of a [`crate::ResponseFilter`], and the placeholders that stay in tool
    /// calls. Thinking keeps its placeholders, because the provider has signed it.
    pub fn scan(&mut self, text: &Text) -> (Edits, Vec<Unrestored>) {
        let mut edits = Edits {
            is_verbatim: true,
            ..Edits::default()
        };
        let mut unrestored = Vec::new();
        let mut calls = CallHosts::new();
        for (part, source) in text.parts.iter().zip(&text.sources) {
            let tool = match &source.section {
                Section::Thinking { .. } => continue,
                Section::ToolCall(tool) => Some(tool),
                Section::Text => None,
            };
            let own = slice(text, part);
            let released = (part.scan_from - part.start) as usize;
            let (ranges, partial) = placeholders(own, released, part.is_open);
            if ranges.is_empty() && !part.is_open {
                continue;
            }
            let is_code = tool.is_some() || self.masks.is_answer_json;
            let searched = if self.is_empty() { "" } else { own };
            let scanned = Scanned {
                whole: text,
                text: own,
                source,
                addresses: Addresses::of(searched, is_code, released),
            };
            let hold = match partial {
                _ if !part.is_open => own.len(),
                partial if self.is_empty() => partial,
                // Any later line of a script can send the value.
                _ if tool.is_some() => released,
                partial => scanned.hold(&ranges, partial).max(released),
            };
            if hold < own.len() {
                edits.holds.push(part.start + hold as u32);
            }
            for range in ranges.into_iter().filter(|range| range.end <= hold) {
                match self.value(&scanned, &range, &mut calls) {
                    Ok(replacement) => edits.redactions.push(Redaction {
                        start: part.start + range.start as u32,
                        end: part.start + range.end as u32,
                        replacement,
                    }),
                    Err(obstacle) => unrestored.extend(tool.map(|tool| Unrestored {
                        placeholder: own.get(range).unwrap_or_default().to_owned(),
                        tool: Arc::clone(tool),
                        obstacle,
                    })),
                }
            }
        }
        (edits, unrestored)
    }

    /// Returns the value of the placeholder at `range`.
    fn value(
        &mut self,
        scanned: &Scanned<'_>,
        range: &Range<usize>,
        calls: &mut CallHosts,
    ) -> Result<String, Obstacle> {
        let section = &scanned.source.section;
        let before = scanned.text.get(..range.start).unwrap_or_default();
        let placeholder = scanned.text.get(range.clone()).unwrap_or_default();
        let found = self.masks.value(before, placeholder, section);
        let (value, masking) = found.ok_or(Obstacle::UnknownValue)?;
        let mut hosts = scanned.addresses.hosts(range);
        if let Section::ToolCall(tool) = section {
            let tools = masking.restore_in.as_deref();
            if tools.is_some_and(|tools| !is_listed(tools, tool)) {
                return Err(Obstacle::Tool(masking));
            }
            if CONTACT_CATEGORIES.contains(&&*masking.category) {
                hosts.extend(address::argument_host(scanned.text, scanned.source));
            } else {
                let own = calls.entry(scanned.source.call);
                hosts.extend_from_slice(own.or_insert_with(|| scanned.call_hosts(tool)));
            }
        }
        let key = placeholder::key(placeholder);
        let is_edit = address::is_edit(scanned.source);
        let mut hosts = hosts.into_iter();
        match hosts.find(|host| !is_trusted(&masking, host) && !self.pairs(&key, host, is_edit)) {
            Some(host) => Err(Obstacle::Host(masking, host.name)),
            None => Ok(value),
        }
    }

    fn pairs(&mut self, key: &str, host: &Host, is_edit: bool) -> bool {
        // The request has been read before. If that failed now, it would pair nothing.
        let read = || Pairings::of(&self.masks.requests).unwrap_or_default();
        let pairings = self.pairings.get_or_insert_with(read);
        let decision = self
            .decisions
            .entry((key.to_owned(), host.clone(), is_edit));
        *decision.or_insert_with(|| pairings.pairs(key, host, is_edit))
    }
}

impl Scanned<'_> {
    /// Returns the offset from which more text could change where a value goes.
    fn hold(&self, placeholders: &[Range<usize>], partial: usize) -> usize {
        let mut placeholders = placeholders.iter();
        let open = placeholders.find(|range| self.addresses.may_continue(range));
        self.addresses
            .hold(open.map_or(partial, |range| range.start))
    }

    fn call_hosts(&self, tool: &str) -> Vec<Host> {
        let is_own =
            |other: &Source| other.call == self.source.call && other.section == self.source.section;
        let parts = self.whole.parts.iter().zip(&self.whole.sources);
        let parts = parts.filter(|(_, source)| is_own(source));
        address::call_hosts(
            tool,
            parts.map(|(part, source)| (slice(self.whole, part), source)),
        )
    }
}

/// Returns the placeholders after the `released` bytes of a text, and the start of one that may be
/// incomplete, or else the text's length.
fn placeholders(text: &str, released: usize, is_open: bool) -> (Vec<Range<usize>>, usize) {
    let mut ranges = Vec::new();
    for found in placeholder::find(text.get(released..).unwrap_or_default(), is_open) {
        let range = released + found.range.start..released + found.range.end;
        if found.is_partial {
            return (ranges, range.start);
        }
        ranges.push(range);
    }
    (ranges, text.len())
}

fn slice<'a>(text: &'a Text, part: &Part) -> &'a str {
    let own = text.text.get(part.start as usize..part.end as usize);
    own.unwrap_or_default()
}

/// Whether a host is in `restore_at`. A doubtful one, such as `other.example\@a.example`, is only in `*`.
fn is_trusted(masking: &Masking, host: &Host) -> bool {
    let is_plain = host.name.chars().all(address::is_name_letter);
    masking.restore_at.iter().any(|pattern| {
        *pattern == host.name
            || ((is_plain || pattern == "*") && kgents_wildcard::matches(pattern, &host.name))
    })
}

fn is_listed(patterns: &[String], name: &str) -> bool {
    let mut patterns = patterns.iter();
    patterns.any(|pattern| kgents_wildcard::matches(pattern, name))
}
