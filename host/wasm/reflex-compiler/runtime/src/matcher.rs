//! Matches regular expressions with a DFA table, in one step per byte for any pattern and
//! input.

/// A regular expression compiled to a DFA.
#[derive(Debug)]
pub struct Automaton {
    /// Class of each byte; the last class is the end of the text.
    pub classes: &'static [u8; 256],
    /// How many classes there are.
    pub width: usize,
    /// The next state, by state and class. States 0 (no match) and 1 (match) are final.
    pub next: &'static [u16],
    /// The initial state.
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
