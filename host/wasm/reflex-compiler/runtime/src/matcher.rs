//! Matches regular expressions with a DFA table, in one step per byte for any pattern and
//! input.

/// A regular expression as a table.
#[derive(Debug)]
pub struct Automaton {
    /// Class of each byte; the last class is the end of the text.
    pub classes: &'static [u8; 256],
    /// How many classes there are.
    pub width: usize,
    /// Next state by state and class. State 0 has failed and state 1 has matched, both
    /// for good.
    pub next: &'static [u16],
    /// Where it starts.
    pub start: u16,
}

/// `text.matches(pattern)`: whether it is found anywhere in the text.
pub fn matches(text: &str, automaton: &Automaton) -> bool {
    let step = |state: u16, class: usize| {
        let place = usize::from(state) * automaton.width + class;
        automaton.next.get(place).copied().unwrap_or(0)
    };
    let mut state = automaton.start;
    for byte in text.bytes() {
        if state < 2 {
            return state == 1;
        }
        let class = automaton.classes.get(usize::from(byte));
        state = class.map_or(0, |class| step(state, usize::from(*class)));
    }
    if state > 1 {
        state = step(state, automaton.width - 1);
    }
    state == 1
}
