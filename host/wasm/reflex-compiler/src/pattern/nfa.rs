//! Compiles regular expressions to NFA tables, and limits their cost per byte. Unlike a DFA table,
//! an NFA grows only linearly with its pattern, and tells where a match starts and ends.

use std::collections::{BTreeSet, HashMap};

use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::look::Look;
use regex_automata::util::primitives::StateID;
use runtime::NfaState;

use super::{PatternError, thompson};

/// Most states: 96 KiB in the component. One Unicode letter class takes 300.
const STATES_MAX: usize = 8_192;
/// Highest cost per byte of text. A rule's own limit on steps can be lower.
const STEPS_PER_BYTE_MAX: u64 = 1_000;
/// Cost of a byte, apart from its states.
const BYTE_STEPS: u64 = 20;
/// Cost of one of the `visits_max` states. A visit takes about 12 ns, and most patterns reach a
/// third of the bound at worst. One that starts with a counted class can reach all of it, and is
/// then stopped by the run's time limit.
const VISIT_STEPS: u64 = 3;
/// States whose marks are cleared in one step. A search, and so each match, clears them all.
const STATES_PER_STEP: u64 = 32;
/// The columns of a row before those of the bytes: the end, and a byte that has not arrived.
const EXTRA_COLUMNS: u8 = 2;

/// A regular expression as the tables of [`runtime::Nfa`], which documents them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the runtime documents the tables")]
pub struct Nfa {
    /// The pattern as its author wrote it.
    pub pattern: String,
    pub classes: [u8; 256],
    pub first_bytes: [u8; 256],
    pub rows: Vec<u16>,
    pub states: Vec<NfaState>,
    pub start: u16,
    pub visits_max: u16,
}

/// Compiles `pattern` to NFA tables.
pub fn compile(pattern: &str) -> Result<Nfa, PatternError> {
    let source = thompson(pattern, true)?;
    let mut nfa = tables(pattern, &source).ok_or(PatternError::TooLarge)?;
    let start = nfa.closure([nfa.start]);
    let matches_empty = nfa.matches_empty();
    let mut first_bytes = [0; 256];
    for (is_first, byte) in first_bytes.iter_mut().zip(0..=u8::MAX) {
        *is_first = u8::from(matches_empty || !nfa.targets(&start, byte).is_empty());
    }
    nfa.first_bytes = first_bytes;
    nfa.visits_max = u16::try_from(nfa.visits()).unwrap_or(u16::MAX);
    if nfa.steps_per_byte() > STEPS_PER_BYTE_MAX {
        return Err(PatternError::TooSlow);
    }
    Ok(nfa)
}

impl Nfa {
    /// Estimates the cost of a search for each byte of an unfavourable text, in steps.
    pub fn steps_per_byte(&self) -> u64 {
        let clearing = self.states.len() as u64 / STATES_PER_STEP;
        BYTE_STEPS + VISIT_STEPS * u64::from(self.visits_max) + clearing
    }

    /// Whether the pattern can match without reading a byte, if its assertions hold.
    pub fn matches_empty(&self) -> bool {
        let start = self.closure([self.start]);
        let mut states = start.iter().filter_map(|id| self.state(*id));
        states.any(|state| state.needs == NfaState::MATCH)
    }

    fn state(&self, id: u16) -> Option<&NfaState> {
        self.states.get(usize::from(id))
    }

    /// Returns the states that `from` leads to without reading a byte, if all assertions hold.
    fn closure(&self, from: impl IntoIterator<Item = u16>) -> BTreeSet<u16> {
        let mut stack: Vec<u16> = from.into_iter().collect();
        let mut reached = BTreeSet::new();
        while let Some(id) = stack.pop() {
            if let Some(state) = self.state(id).filter(|_| id != 0 && reached.insert(id)) {
                stack.extend([state.first, state.last]);
            }
        }
        reached
    }

    /// Returns the state that `byte` leads to from each of `from` that accepts it.
    fn targets(&self, from: &BTreeSet<u16>, byte: u8) -> Vec<u16> {
        let target = |id: &u16| {
            let state = self.state(*id)?;
            let class = self.classes.get(usize::from(byte))?;
            let to = self
                .rows
                .get(usize::from(state.row) + usize::from(*class))?;
            (*to != 0).then(|| state.base + to)
        };
        from.iter().filter_map(target).collect()
    }

    /// Returns an upper bound on the states visited for one byte. It assumes that every state that
    /// accepts the previous character was active.
    fn visits(&self) -> usize {
        let mut bytes: Vec<u8> = (0..=u8::MAX).collect();
        bytes.dedup_by_key(|byte| (self.classes.get(usize::from(*byte)), byte.leading_ones()));
        let (continuations, leads): (Vec<u8>, Vec<u8>) =
            bytes.iter().partition(|byte| byte.leading_ones() == 1);
        let all: BTreeSet<u16> = (0..=u16::MAX).take(self.states.len()).collect();
        let mut visits = 0;
        for lead in leads {
            let mut targets = self.targets(&all, lead);
            // Within a character each thread has one way on, so their number cannot grow.
            visits = visits.max(targets.iter().collect::<BTreeSet<_>>().len());
            for _ in 1..lead.leading_ones().min(4) {
                let from = self.closure(targets);
                let next = continuations.iter().map(|byte| self.targets(&from, *byte));
                targets = next.flatten().collect();
            }
            let reached = self.closure(targets.into_iter().chain([self.start]));
            // A state whose `first` is new to this byte also visits its `rest`.
            let states = reached.iter().filter_map(|id| self.state(*id));
            let lazy = states.filter(|state| state.first != 0 && state.row != 0);
            let exits: BTreeSet<u16> = lazy.map(|state| state.first).collect();
            visits = visits.max(reached.len() + exits.len());
        }
        visits
    }
}

/// Our number for one of the library's states.
fn number(id: StateID) -> Option<u16> {
    u16::try_from(id.as_usize() + 1).ok()
}

/// Translates the library's states one to one. `None` if they exceed the limits.
fn tables(pattern: &str, source: &NFA) -> Option<Nfa> {
    if source.states().len() > STATES_MAX {
        return None;
    }
    let mut classes = [0; 256];
    for (class, byte) in classes.iter_mut().zip(0..=u8::MAX) {
        *class = source.byte_classes().get(byte).checked_add(EXTRA_COLUMNS)?;
    }
    let mut bytes: Vec<u8> = (0..=u8::MAX).collect();
    bytes.dedup_by_key(|byte| source.byte_classes().get(*byte));
    // Row 0 has no transitions. The copies of a repeated class share their rows.
    let mut rows = vec![0; bytes.len() + usize::from(EXTRA_COLUMNS)];
    let mut offsets = HashMap::new();
    let mut states = vec![NfaState::default()];
    for state in source.states() {
        let targets = bytes.iter().map(|byte| number(target(state, *byte)?));
        let targets: Vec<Option<u16>> = targets.collect();
        let mut state = NfaState::default();
        if let Some(lowest) = targets.iter().flatten().min() {
            state.base = lowest - 1;
            let relative = targets.iter().map(|to| to.map_or(0, |to| to - state.base));
            let row: Vec<u16> = [0, 1].into_iter().chain(relative).collect();
            let offset = offsets.entry(row).or_insert_with_key(|row| {
                rows.extend(row);
                rows.len() - row.len()
            });
            state.row = u16::try_from(*offset).ok()?;
        }
        states.push(state);
    }
    for (state, id) in source.states().iter().zip(1..) {
        let (needs, ways) = match state {
            State::Union { alternates } => (0, alternates.to_vec()),
            State::BinaryUnion { alt1, alt2 } => (0, vec![*alt1, *alt2]),
            State::Capture { next, .. } => (0, vec![*next]),
            State::Look { look, next } => (assertion(*look)?, vec![*next]),
            State::Match { .. } => (NfaState::MATCH, Vec::new()),
            _ => continue,
        };
        let state = branch(source, &mut states, &ways)?;
        *states.get_mut(id)? = NfaState { needs, ..state };
    }
    Some(Nfa {
        pattern: pattern.to_owned(),
        classes,
        first_bytes: [0; 256],
        rows,
        states,
        start: number(source.start_anchored())?,
        visits_max: 0,
    })
}

/// Returns a state that tries `ways` in order, and adds the further states that this takes. A way
/// that reads a byte is merged into the state that leads to it.
fn branch(source: &NFA, states: &mut Vec<NfaState>, ways: &[StateID]) -> Option<NfaState> {
    let reader = |states: &[NfaState], id: StateID| {
        let state = states.get(usize::from(number(id)?)).copied();
        state.filter(|state| state.row != 0 && !source.state(id).is_epsilon())
    };
    let mut state = NfaState::default();
    let Some((last, others)) = ways.split_last() else {
        return Some(state);
    };
    let mut rest = number(*last)?;
    state.last = rest;
    let mut last_reader = reader(states, *last);
    for (place, way) in others.iter().enumerate().rev() {
        let first = number(*way)?;
        state = match (reader(states, *way), last_reader.take()) {
            // In a repetition, the exit has the higher number. It is shared, so it is not merged.
            (Some(_), Some(reader)) if way > last => NfaState {
                first,
                rest,
                ..reader
            },
            (Some(reader), _) => NfaState {
                last: rest,
                ..reader
            },
            (None, Some(reader)) => NfaState {
                first,
                rest,
                ..reader
            },
            (None, None) => NfaState::of([0, first, rest, 0, 0, rest]),
        };
        if place > 0 {
            rest = u16::try_from(states.len()).ok()?;
            states.push(state);
        }
    }
    Some(state)
}

fn target(state: &State, byte: u8) -> Option<StateID> {
    match state {
        State::ByteRange { trans } => trans.matches_byte(byte).then_some(trans.next),
        State::Sparse(transitions) => transitions.matches_byte(byte),
        State::Dense(transitions) => transitions.matches_byte(byte),
        _ => None,
    }
}

/// Returns the runtime's code for an assertion; `None` for one that RE2 does not have.
const fn assertion(look: Look) -> Option<u16> {
    Some(match look {
        Look::Start => NfaState::TEXT_START,
        Look::End => NfaState::TEXT_END,
        Look::StartLF => NfaState::LINE_START,
        Look::EndLF => NfaState::LINE_END,
        Look::WordAscii => NfaState::WORD_EDGE,
        Look::WordAsciiNegate => NfaState::NO_WORD_EDGE,
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
