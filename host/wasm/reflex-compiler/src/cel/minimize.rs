//! DFA minimization by partition refinement, in n log n steps; refining all states in rounds
//! would take as many rounds as the pattern is long. Source: Hopcroft, "An n log n algorithm
//! for minimizing states in a finite automaton", 1971.

use std::collections::{BTreeMap, BTreeSet, HashMap};

/// For each row the number of all that lead to the same, in the order of the first of each.
/// Last in a row is what it says at the end of a text, 0 or 1.
pub fn merged(next: &[usize], width: usize) -> Vec<usize> {
    let rows = || next.chunks_exact(width);
    let mut parts = Partition::new(rows().filter_map(|row| row.last().copied()).collect());
    // By state: on which class of bytes which others lead to it.
    let mut arrows: Vec<Vec<(usize, usize)>> = vec![Vec::new(); parts.of.len()];
    for (state, row) in rows().enumerate() {
        for (class, to) in row.iter().enumerate() {
            if let Some(arrows) = arrows.get_mut(*to) {
                arrows.push((class, state));
            }
        }
    }
    while let Some(part) = parts.waiting.pop() {
        let states = parts.states.get(part).into_iter().flatten();
        let arrows = states.filter_map(|state| arrows.get(*state)).flatten();
        let mut arrows: Vec<(usize, usize)> = arrows.copied().collect();
        arrows.sort_unstable();
        for alike in arrows.chunk_by(|one, other| one.0 == other.0) {
            parts.tell_apart(alike.iter().map(|(_, from)| *from));
        }
    }
    parts.numbers()
}

/// States by what they are taken for.
struct Partition {
    /// The part of each state.
    of: Vec<usize>,
    /// The states of each part.
    states: Vec<BTreeSet<usize>>,
    /// Parts by which others have yet to be told apart.
    waiting: Vec<usize>,
}

impl Partition {
    /// Begins with two, 0 and 1.
    fn new(of: Vec<usize>) -> Self {
        let states_of = |part: usize| {
            let states = of.iter().enumerate().filter(move |(_, of)| **of == part);
            states.map(|(state, _)| state).collect()
        };
        Self {
            states: vec![states_of(0), states_of(1)],
            waiting: vec![0, 1],
            of,
        }
    }

    /// Tells these states from the others of their parts.
    fn tell_apart(&mut self, these: impl Iterator<Item = usize>) {
        let mut by_part: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        for state in these {
            if let Some(part) = self.of.get(state) {
                by_part.entry(*part).or_default().insert(state);
            }
        }
        for (part, mut fresh) in by_part {
            let Some(rest) = self.states.get_mut(part) else {
                continue;
            };
            if rest.len() == fresh.len() {
                continue;
            }
            for state in &fresh {
                rest.remove(state);
            }
            if rest.len() < fresh.len() {
                std::mem::swap(rest, &mut fresh);
            }
            let number = self.states.len();
            for state in &fresh {
                if let Some(of) = self.of.get_mut(*state) {
                    *of = number;
                }
            }
            self.states.push(fresh);
            self.waiting.push(number);
        }
    }

    /// The parts in the order of the first state of each.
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

    /// The same round by round. Source: Moore, "Gedanken-experiments on sequential machines",
    /// 1956.
    fn by_rounds(next: &[usize], width: usize) -> Vec<usize> {
        let rows = || next.chunks_exact(width);
        let mut merged: Vec<usize> = rows().map(|row| row[width - 1]).collect();
        let mut count = 0;
        loop {
            let mut numbers: HashMap<Vec<usize>, usize> = HashMap::new();
            let mut told_apart = Vec::new();
            for (row, own) in rows().zip(&merged) {
                let mut key: Vec<usize> = row.iter().map(|state| merged[*state]).collect();
                key.push(*own);
                let new = numbers.len();
                told_apart.push(*numbers.entry(key).or_insert(new));
            }
            merged = told_apart;
            if numbers.len() == count {
                return merged;
            }
            count = numbers.len();
        }
    }

    proptest! {
        #[test]
        fn the_same_states_are_one_as_round_by_round(
            rows in prop::collection::vec((0usize..12, 0usize..12, 0usize..2), 12)
        ) {
            let next: Vec<usize> = rows.into_iter().flat_map(|(a, b, end)| [a, b, end]).collect();
            prop_assert_eq!(merged(&next, 3), by_rounds(&next, 3));
        }
    }
}
