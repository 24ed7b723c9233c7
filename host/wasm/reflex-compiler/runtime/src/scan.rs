//! Finds the matches of several detectors and patterns in a text that may arrive in pieces.
//!
//! Each finder searches on its own. Matches that overlap are merged, so that one finder's match
//! never leaves a part of another's in the text.

use crate::arena::Arena;
use crate::detect::Detector;
use crate::fault::{Fault, Outcome};
use crate::nfa::Nfa;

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
    /// Returns the first hit that is anchored at or after `from`.
    fn next(
        self,
        arena: &Arena,
        text: &str,
        mut from: usize,
        is_open: bool,
    ) -> Outcome<Option<Hit>> {
        let nfa = match self {
            Self::Detector(detector) => return Ok(detector.find(text, from, is_open)),
            Self::Pattern(nfa) => nfa,
        };
        loop {
            let hit = nfa.find(arena, text, from, is_open)?;
            match hit.and_then(|hit| hit.span) {
                Some((start, end)) if start == end => from = end + 1,
                _ => return Ok(hit),
            }
        }
    }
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
    let mut hits = [None; FINDERS_MAX];
    let hits = hits.get_mut(..finders.len()).ok_or(Fault::Memory)?;
    for (hit, finder) in hits.iter_mut().zip(finders) {
        *hit = finder.next(arena, text, from, is_open)?;
    }
    while let Some((index, first)) = earliest(hits) {
        let Some((mut start, mut end)) = first.span else {
            return Ok(Some(first.anchor));
        };
        while let Some((other, hit)) = earliest(hits).filter(|(_, hit)| hit.anchor < end) {
            let Some(span) = hit.span else {
                return Ok(Some(first.anchor));
            };
            (start, end) = (start.min(span.0), end.max(span.1));
            if let (Some(hit), Some(finder)) = (hits.get_mut(other), finders.get(other)) {
                *hit = finder.next(arena, text, span.1, is_open)?;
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
