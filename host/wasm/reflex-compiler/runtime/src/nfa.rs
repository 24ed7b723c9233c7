//! Finds the leftmost-first match of a regular expression by simulating its NFA, in time linear in
//! the text. Source: Cox, "Regular Expression Matching: the Virtual Machine Approach", 2009.

use crate::arena::Arena;
use crate::fault::{Fault, Outcome};
use crate::scan::Hit;

/// A regular expression compiled to an NFA.
#[derive(Debug)]
pub struct Nfa {
    /// The column of each byte in a row of `rows`; at least 2.
    pub classes: &'static [u8; 256],
    /// Nonzero for each byte at which a match can begin.
    pub first_bytes: &'static [u8; 256],
    /// Transitions: 0 for none, else a number to add to [`NfaState::base`]. Column 0 is the end of
    /// the text. Column 1 is a byte that has not arrived yet.
    pub rows: &'static [u16],
    /// The states. State 0 is never entered, and stands for none.
    pub states: &'static [NfaState],
    /// The initial state.
    pub start: u16,
    /// The most states that are visited for one byte.
    pub visits_max: u16,
}

/// A state, whose ways on are tried in this order: `first`, the byte, `last`. One state thus
/// covers a whole step of `x{0,40}` or `x{0,40}?`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NfaState {
    /// The assertion that must hold here, as one of the constants; 0 for none.
    pub needs: u16,
    /// A state to enter without reading a byte.
    pub first: u16,
    /// The state that has the ways after `first`.
    pub rest: u16,
    /// The offset of this state's row in [`Nfa::rows`].
    pub row: u16,
    /// What the entries of the row are relative to.
    pub base: u16,
    /// Another state to enter without reading a byte.
    pub last: u16,
}

impl NfaState {
    /// `\A`.
    pub const TEXT_START: u16 = 1;
    /// `(?m:^)`.
    pub const LINE_START: u16 = 2;
    /// `\z`.
    pub const TEXT_END: u16 = 4;
    /// `(?m:$)`.
    pub const LINE_END: u16 = 8;
    /// `\b`.
    pub const WORD_EDGE: u16 = 16;
    /// `\B`.
    pub const NO_WORD_EDGE: u16 = 32;
    /// Never holds, and marks the accepting state.
    pub const MATCH: u16 = 64;

    /// Creates a state from its fields in order, which keeps generated tables short.
    pub const fn of([needs, first, rest, row, base, last]: [u16; 6]) -> Self {
        Self {
            needs,
            first,
            rest,
            row,
            base,
            last,
        }
    }
}

/// The assertions that depend on the next byte.
const LOOKS_AHEAD: u16 =
    NfaState::TEXT_END | NfaState::LINE_END | NfaState::WORD_EDGE | NfaState::NO_WORD_EDGE;

/// `text.matches(pattern)`: whether it is found anywhere in the text.
///
/// # Errors
/// [`Fault::Memory`] if the arena has no room for the search, which frees what it takes.
pub fn matches_nfa(arena: &Arena, text: &str, nfa: &Nfa) -> Outcome<bool> {
    Ok(nfa.find(arena, text, 0, false)?.is_some())
}

/// A state, and the offset at which its match began.
type Thread = [usize; 2];

/// The memory of a search.
struct Search<'a> {
    nfa: &'a Nfa,
    /// For each state, one more than the offset at which it was last visited.
    visited: &'a mut [usize],
    stack: &'a mut [usize],
}

/// A place in the text.
struct Place {
    /// One more than the offset.
    stamp: usize,
    /// The column of the next byte.
    class: usize,
    /// The assertions that hold.
    holds: u16,
    /// The assertions that the text to come decides.
    undecided: u16,
}

impl Nfa {
    /// Returns the first hit at or after `from`.
    pub(crate) fn find(
        &self,
        arena: &Arena,
        text: &str,
        from: usize,
        is_open: bool,
    ) -> Outcome<Option<Hit>> {
        // One more for the thread that starts at each byte.
        let width = usize::from(self.visits_max) + 1;
        arena
            .with_zeros(self.states.len() + 5 * width, |memory| {
                let (visited, memory) = memory.split_at_mut_checked(self.states.len())?;
                let (stack, threads) = memory.split_at_mut_checked(width)?;
                let lists = threads.as_chunks_mut().0.split_at_mut_checked(width)?;
                let mut search = Search {
                    nfa: self,
                    visited,
                    stack,
                };
                search.run(text, from, is_open, lists)
            })?
            .ok_or(Fault::Memory)
    }

    /// Returns the first offset at or after `from` at which a match can begin, or the text's end.
    fn skip(&self, text: &[u8], mut from: usize) -> usize {
        let is_first = |byte: u8| self.first_bytes.get(usize::from(byte)).map_or(1, |is| *is);
        while let Some([a, b, c, d, ..]) = text.get(from..) {
            if is_first(*a) | is_first(*b) | is_first(*c) | is_first(*d) != 0 {
                break;
            }
            from += 4;
        }
        while text.get(from).is_some_and(|byte| is_first(*byte) == 0) {
            from += 1;
        }
        from
    }

    #[inline(always)]
    fn place(&self, text: &[u8], at: usize, is_open: bool) -> Place {
        let before = text.get(at.wrapping_sub(1));
        let after = text.get(at);
        let is_word = |byte: Option<&u8>| {
            matches!(byte, Some(b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'_'))
        };
        let edges = |byte: Option<&u8>, text: u16, line: u16| match byte {
            None => text | line,
            Some(b'\n') => line,
            Some(_) => 0,
        };
        let word = if is_word(before) == is_word(after) {
            NfaState::NO_WORD_EDGE
        } else {
            NfaState::WORD_EDGE
        };
        let holds = word
            | edges(before, NfaState::TEXT_START, NfaState::LINE_START)
            | edges(after, NfaState::TEXT_END, NfaState::LINE_END);
        let class = after.and_then(|byte| self.classes.get(usize::from(*byte)));
        let undecided = LOOKS_AHEAD * u16::from(is_open && after.is_none());
        Place {
            stamp: at + 1,
            class: class.map_or(usize::from(is_open), |class| usize::from(*class)),
            holds: holds & !undecided,
            undecided,
        }
    }
}

impl Search<'_> {
    /// Returns the first hit. The outer `None` means that the tables are inconsistent.
    fn run<'a>(
        &mut self,
        text: &str,
        mut at: usize,
        is_open: bool,
        (mut threads, mut next): (&'a mut [Thread], &'a mut [Thread]),
    ) -> Option<Option<Hit>> {
        let mut count = 0;
        let mut hit = None;
        while at <= text.len() {
            if hit.is_none() {
                if count == 0 {
                    at = self.nfa.skip(text.as_bytes(), at);
                }
                if text.is_char_boundary(at) && !(is_open && at == text.len()) {
                    *threads.get_mut(count)? = [usize::from(self.nfa.start), at];
                    count += 1;
                }
            } else if count == 0 {
                break;
            }
            let place = self.nfa.place(text.as_bytes(), at, is_open);
            let (survivors, matched) = self.step(threads.get(..count)?, next, &place)?;
            if let Some(anchor) = matched {
                let span = Some((anchor, at));
                hit = Some(Hit { anchor, span });
            }
            core::mem::swap(&mut threads, &mut next);
            count = survivors;
            at += 1;
        }
        // Threads outlive only an open text. The first of them began earliest.
        Some(match threads.get(..count)? {
            &[[_, anchor], ..] => Some(Hit { anchor, span: None }),
            [] => hit,
        })
    }

    /// Advances `threads` by one byte into `next`, in order of priority, until one matches.
    /// Returns the number of threads in `next`, and the start of the match.
    #[inline(never)]
    fn step(
        &mut self,
        threads: &[Thread],
        next: &mut [Thread],
        place: &Place,
    ) -> Option<(usize, Option<usize>)> {
        let states = self.nfa.states;
        let column = self.nfa.rows.get(place.class..)?;
        let visited = self.visited.get_mut(..states.len())?;
        let stamp = place.stamp;
        let fails = !place.holds;
        *visited.first_mut()? = stamp;
        let mut count = 0;
        let mut depth = 0;
        let mut threads = threads.iter();
        let [mut id, mut start] = [0; 2];
        // One loop and not two, because each turn of a loop checks the run's time limit.
        loop {
            let mark = visited.get_mut(id)?;
            if *mark != stamp {
                *mark = stamp;
                let state = states.get(id)?;
                if state.needs & fails == 0 {
                    let first = usize::from(state.first);
                    if first != 0 && *visited.get(first)? != stamp {
                        *self.stack.get_mut(depth)? = usize::from(state.rest);
                        depth += 1;
                        id = first;
                        continue;
                    }
                    let to = *column.get(usize::from(state.row))?;
                    if to != 0 {
                        let to = usize::from(state.base) + usize::from(to);
                        *next.get_mut(count)? = [to, start];
                        count += 1;
                    }
                    id = usize::from(state.last);
                    if id != 0 && *visited.get(id)? != stamp {
                        continue;
                    }
                } else if state.needs == NfaState::MATCH {
                    return Some((count, Some(start)));
                } else if state.needs & place.undecided != 0 {
                    *next.get_mut(count)? = [id, start];
                    count += 1;
                }
            }
            if depth > 0 {
                depth -= 1;
                id = *self.stack.get(depth)?;
            } else if let Some(thread) = threads.next() {
                [id, start] = *thread;
            } else {
                return Some((count, None));
            }
        }
    }
}
