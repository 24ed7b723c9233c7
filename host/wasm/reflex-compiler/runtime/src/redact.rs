//! The `redact` action: scans each part of a call, and lists the ranges to replace.

use crate::call_context::CallContext;
use crate::call_records::{CallChange, Part, Redaction, Role};
use crate::detect::Detector;
use crate::fault::{Fault, Outcome};
use crate::nfa::Nfa;
use crate::scan::{Finder, is_excepted, scan_except};

/// Room for the changes to a short text, which keeps the instance within one page. A text with more
/// is scanned again: a growing list would leave its old copies in the arena.
const SHORT_CHANGES_MAX: usize = 128;
/// The longest text that is cheap to scan twice.
const SHORT_TEXT_BYTES_MAX: usize = 16 * 1024;
/// A longer text gets room for one change per this many bytes, which is half of its memory limit.
const BYTES_PER_CHANGE: usize = 8;
/// The host gives this name to what a tool definition has for the provider to log in with.
const LOGIN_NAME: &str = "authorization";

/// One `redact` or `truncate` action.
#[derive(Clone, Copy)]
pub struct Redact<'r, 'a> {
    /// The detectors and the pattern.
    pub finders: &'r [Finder<'r>],
    /// The patterns of the values that are left as they are.
    pub except: &'r [&'r Nfa],
    /// For `truncate`, which has no finders: the characters that are kept of each part.
    pub chars_max: Option<u32>,
    /// The category and the replacement for each finder, or for a cut.
    pub labels: &'r [(&'a str, &'a str)],
    /// The roles whose parts are scanned.
    pub roles: &'r [Role],
    /// Whether tool definitions are scanned for secrets, although `roles` lacks them.
    pub scans_definitions: bool,
}

impl core::fmt::Debug for Redact<'_, '_> {
    fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        self.labels.fmt(formatter)
    }
}

/// Returns `others`, followed by the redactions and holds of all `redacts`.
pub fn changes<'a>(
    ctx: &CallContext<'a>,
    others: &[CallChange<'a>],
    redacts: &[Redact<'_, 'a>],
) -> Outcome<&'a [CallChange<'a>]> {
    let mut capacity = others.len() + SHORT_CHANGES_MAX;
    let text_bytes = ctx.call.text.len();
    if text_bytes > SHORT_TEXT_BYTES_MAX && !redacts.is_empty() {
        capacity += SHORT_TEXT_BYTES_MAX + text_bytes / BYTES_PER_CHANGE;
    }
    // The rule's expressions may have used that memory.
    let mut list = ctx.arena.list(capacity).or_else(|_| {
        capacity = SHORT_CHANGES_MAX;
        ctx.arena.list(capacity)
    })?;
    loop {
        let mut count = 0;
        let mut add = |change| {
            count += 1;
            // A full list is replaced below.
            let _ = list.add(change);
        };
        others.iter().copied().for_each(&mut add);
        for redact in redacts {
            redact.find(ctx, &mut add)?;
        }
        if count <= capacity {
            return Ok(list.done());
        }
        capacity = count;
        list = ctx.arena.list(capacity)?;
    }
}

impl<'a> Redact<'_, 'a> {
    /// Passes each change to `add`.
    fn find(&self, ctx: &CallContext<'a>, add: &mut dyn FnMut(CallChange<'a>)) -> Outcome<()> {
        let is_secret = |finder: &Finder| matches!(finder, Finder::Detector(Detector::Secret));
        let secret = self.finders.iter().position(is_secret);
        let is_login = |name: &Part| ctx.call.text_of(name).is_ok_and(|name| name == LOGIN_NAME);
        for (part, names) in ctx.call.texts() {
            let (first, finders) = match secret {
                _ if self.roles.contains(&part.role) => (0, self.finders),
                Some(secret) if self.scans_definitions && !names.iter().any(is_login) => {
                    (secret, &[Finder::Detector(Detector::Secret)][..])
                }
                _ => continue,
            };
            let text = ctx.call.text_of(part)?;
            let from = part.scan_from.saturating_sub(part.start) as usize;
            let offset = |in_part: usize| part.start + in_part as u32;
            let mut found = |start, end, finder: usize| {
                let (category, replacement) = *self.labels.get(finder).ok_or(Fault::Place)?;
                add(CallChange::Redact(Redaction {
                    start: offset(start),
                    end: offset(end),
                    category,
                    replacement,
                }));
                Ok(())
            };
            let cut = self
                .chars_max
                .map(|max| text.char_indices().nth(max as usize));
            if let Some((start, _)) = cut.flatten() {
                found(start.max(from), text.len(), 0)?;
            }
            if let Some(finder) = secret
                && let Some((start, end)) = ctx.call.named_secret(part, names)
                && start >= from
                && !is_excepted(ctx.arena, text, (start, end), self.except)?
            {
                found(start, end, finder)?;
            }
            if let Some(hold) = scan_except(
                ctx.arena,
                text,
                from,
                part.is_open,
                (finders, self.except),
                &mut |start, end, finder| found(start, end, first + finder),
            )? {
                add(CallChange::Hold(offset(hold)));
            }
        }
        Ok(())
    }
}
