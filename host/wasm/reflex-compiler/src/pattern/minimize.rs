//! DFA minimization by partition refinement, in n log n steps; refining all states in rounds
//! would take as many rounds as the pattern is long. Source: Hopcroft, "An n log n algorithm
//! for minimizing states in a finite automaton", 1971.

use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Returns the equivalence class of each state, numbered in order of first appearance. `next` has
/// `width` columns per state; the last is 1 if the state accepts at the end of input, else 0.
pub fn merged(next: &[usize], width: usize) -> Vec<usize> {
    let rows = || next.chunks_exact(width);
    let mut parts = Partition::new(rows().filter_map(|row| row.last().copied()).collect());
    // The incoming transitions of each state, as (byte class, source state).
    let mut incoming: Vec<Vec<(usize, usize)>> = vec![Vec::new(); parts.of.len()];
    for (state, row) in rows().enumerate() {
        for (class, to) in row.iter().enumerate() {
            if let Some(incoming) = incoming.get_mut(*to) {
                incoming.push((class, state));
            }
        }
    }
    while let Some(part) = parts.worklist.pop() {
        let states = parts.states.get(part).into_iter().flatten();
        let incoming = states.filter_map(|state| incoming.get(*state)).flatten();
        let mut incoming: Vec<(usize, usize)> = incoming.copied().collect();
        incoming.sort_unstable();
        for same_class in incoming.chunk_by(|one, other| one.0 == other.0) {
            parts.split(same_class.iter().map(|(_, from)| *from));
        }
    }
    parts.numbers()
}

/// A partition of the states into candidate equivalence classes.
struct Partition {
    /// The part of each state.
    of: Vec<usize>,
    /// The states of each part.
    states: Vec<BTreeSet<usize>>,
    /// The worklist of parts to refine the others by.
    worklist: Vec<usize>,
}

impl Partition {
    /// Starts with two parts: rejecting (0) and accepting (1) states.
    fn new(of: Vec<usize>) -> Self {
        let states_of = |part: usize| {
            let states = of.iter().enumerate().filter(move |(_, of)| **of == part);
            states.map(|(state, _)| state).collect()
        };
        Self {
            states: vec![states_of(0), states_of(1)],
            worklist: vec![0, 1],
            of,
        }
    }

    /// Splits these states off from the rest of their parts.
    fn split(&mut self, selected: impl Iterator<Item = usize>) {
        let mut by_part: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        for state in selected {
            if let Some(part) = self.of.get(state) {
                by_part.entry(*part).or_default().insert(state);
            }
        }
        for (part, mut split_off) in by_part {
            let Some(rest) = self.states.get_mut(part) else {
                continue;
            };
            if rest.len() == split_off.len() {
                continue;
            }
            for state in &split_off {
                rest.remove(state);
            }
            if rest.len() < split_off.len() {
                std::mem::swap(rest, &mut split_off);
            }
            let number = self.states.len();
            for state in &split_off {
                if let Some(of) = self.of.get_mut(*state) {
                    *of = number;
                }
            }
            self.states.push(split_off);
            self.worklist.push(number);
        }
    }

    /// Renumbers the parts in order of their first state.
    fn numbers(self) -> Vec<usize> {
        let mut numbers = HashMap::new();
        let number = |part| {
            let new = numbers.len();
            *numbers.entry(part).or_insert(new)
        };
        self.of.into_iter().map(number).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The reference: refinement in rounds. Source: Moore, "Gedanken-experiments on sequential machines",
    /// 1956.
    fn by_rounds(next: &[usize], width: usize) -> Vec<usize> {
        let rows = || next.chunks_exact(width);
        let mut merged: Vec<usize> = rows().map(|row| row[width - 1]).collect();
        let mut count = 0;
        loop {
            let mut numbers: HashMap<Vec<usize>, usize> = HashMap::new();
            let mut refined = Vec::new();
            for (row, part) in rows().zip(&merged) {
                let mut key: Vec<usize> = row.iter().map(|state| merged[*state]).collect();
                key.push(*part);
                let new = numbers.len();
                refined.push(*numbers.entry(key).or_insert(new));
            }
            merged = refined;
            if numbers.len() == count {
                return merged;
            }
            count = numbers.len();
        }
    }

    proptest! {
        #[test]
        fn hopcroft_agrees_with_moore(
            rows in prop::collection::vec((0usize..12, 0usize..12, 0usize..2), 12)
        ) {
            let next: Vec<usize> = rows.into_iter().flat_map(|(a, b, end)| [a, b, end]).collect();
            prop_assert_eq!(merged(&next, 3), by_rounds(&next, 3));
        }
    }
}
