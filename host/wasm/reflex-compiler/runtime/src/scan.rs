//! Finds the matches of several detectors and patterns in a text that may arrive in pieces.
//!
//! Each finder searches on its own. Matches that overlap are merged, so that one finder's match
//! never leaves a part of another's in the text.

use crate::arena::Arena;
use crate::detect::Detector;
use crate::fault::{Fault, Outcome};
use crate::nfa::{Nfa, matches_nfa};

/// Most finders in one scan. Their state is on the stack, because `found` uses the arena.
pub const FINDERS_MAX: usize = 64;

/// What to search for.
#[derive(Clone, Copy, Debug)]
pub enum Finder<'a> {
    /// A built-in detector.
    Detector(Detector),
    /// A regular expression. Its empty matches are ignored.
    Pattern(&'a Nfa),
}

/// A match, or a place where the text that follows decides whether there is one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hit {
    /// Where a search must begin to find this match: at `Bearer`, if the match is the token.
    pub anchor: usize,
    /// The start and end of the match; `None` if it is undecided.
    pub span: Option<(usize, usize)>,
}

impl Finder<'_> {
    /// Returns the first hit that is anchored at or after `from`, and is no exception.
    fn next(
        self,
        arena: &Arena,
        text: &str,
        mut from: usize,
        is_open: bool,
        except: &[&Nfa],
    ) -> Outcome<Option<Hit>> {
        loop {
            let hit = match self {
                Self::Detector(detector) => detector.find(text, from, is_open),
                Self::Pattern(nfa) => nfa.find(arena, text, from, is_open)?,
            };
            match hit.and_then(|hit| hit.span) {
                Some((start, end)) if start == end => from = end + 1,
                Some(span) if is_excepted(arena, text, span, except)? => from = span.1,
                _ => return Ok(hit),
            }
        }
    }
}

/// Whether one of `except` matches in this range of `text`.
pub(crate) fn is_excepted(
    arena: &Arena,
    text: &str,
    (start, end): (usize, usize),
    except: &[&Nfa],
) -> Outcome<bool> {
    for nfa in except {
        if matches_nfa(arena, text.get(start..end).ok_or(Fault::Cause)?, nfa)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Calls `found` with the start, the end and the finder's index of each match in `text[from..]`,
/// in order. Merged matches have the index of the first. The bytes before `from` are context: the
/// last 64 that were already scanned, less a partial character, or all if there are fewer.
///
/// If `is_open`, more text may follow. The result is then the offset from which the text must be
/// held back and scanned again with its continuation, if any must be. The matches are the same
/// however a text is split.
///
/// Detectors take linear time, and so does each search for a pattern. A pattern whose preferred
/// alternative fails far beyond each match, such as `a*b|a`, reads that text again for every
/// match. The run's time limit ends such a scan.
///
/// # Errors
/// The fault of `found`, or [`Fault::Memory`] for more than [`FINDERS_MAX`] finders.
pub fn scan(
    arena: &Arena,
    text: &str,
    from: usize,
    is_open: bool,
    finders: &[Finder],
    found: &mut dyn FnMut(usize, usize, usize) -> Outcome<()>,
) -> Outcome<Option<usize>> {
    scan_except(arena, text, from, is_open, (finders, &[]), found)
}

/// Like [`scan`], without the matches that are exceptions. Each match is tested before it is merged,
/// so that an exception for `@example.com` does not spare the password in a URL of that host.
pub(crate) fn scan_except(
    arena: &Arena,
    text: &str,
    from: usize,
    is_open: bool,
    (finders, except): (&[Finder], &[&Nfa]),
    found: &mut dyn FnMut(usize, usize, usize) -> Outcome<()>,
) -> Outcome<Option<usize>> {
    let mut hits = [None; FINDERS_MAX];
    let hits = hits.get_mut(..finders.len()).ok_or(Fault::Memory)?;
    for (hit, finder) in hits.iter_mut().zip(finders) {
        *hit = finder.next(arena, text, from, is_open, except)?;
    }
    while let Some((index, first)) = earliest(hits) {
        let Some((mut start, mut end)) = first.span else {
            return Ok(Some(first.anchor));
        };
        while let Some((other, hit)) = earliest(hits).filter(|(_, hit)| hit.anchor < end) {
            let Some(span) = hit.span else {
                return Ok(Some(first.anchor));
            };
            start = start.min(span.0);
            end = end.max(span.1);
            if let (Some(hit), Some(finder)) = (hits.get_mut(other), finders.get(other)) {
                *hit = finder.next(arena, text, span.1, is_open, except)?;
            }
        }
        found(start, end, index)?;
    }
    Ok(None)
}

/// Returns the hit with the lowest anchor, and its index.
fn earliest(hits: &[Option<Hit>]) -> Option<(usize, Hit)> {
    let hits = hits.iter().enumerate();
    hits.filter_map(|(index, hit)| Some((index, (*hit)?)))
        .min_by_key(|(_, hit)| hit.anchor)
}
