//! Compiles regular expressions to DFA tables at build time, so matching takes one step per
//! byte. As CEL specifies, patterns have RE2 semantics: unanchored, over Unicode, with ASCII
//! `\w`, `\d` and `\s`.

mod error;
mod minimize;
pub mod nfa;
mod re2;

use std::collections::HashMap;

use regex_automata::Input;
use regex_automata::dfa::{Automaton as _, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::primitives::StateID;
use regex_automata::util::syntax;

pub use error::PatternError;
use minimize::merged;
use re2::as_rust;

/// A regular expression compiled to a DFA table, so that matching takes one step per byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Automaton {
    /// The source pattern, for a comment in generated code.
    pub pattern: String,
    /// Class of each byte, below `width - 1`; the last class is the end of the text.
    pub classes: Vec<u8>,
    /// The number of columns per state: the byte classes plus the end-of-text class.
    pub width: u16,
    /// The next state: `next[state * width + class]`. States 0 (no match) and 1 (match) are final.
    pub next: Vec<u16>,
    /// The initial state.
    pub start: u16,
}

/// Longest pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 1_000;
/// Maximum cells in a table: 64 KiB in the component. One Unicode letter class takes half of it.
const CELLS_MAX: usize = 32_768;
/// Maximum number of states before minimization.
const STATES_MAX: usize = 8_192;
/// Memory limit for building the automaton, in bytes.
const BUILD_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Work limit for determinization. Each cell can cost one step per NFA state, and an NFA can
/// have tens of thousands of optional states.
const STEPS_MAX: usize = 1 << 28;
/// If an NFA can match at this cost per byte, a DFA that grows exponentially is given up early.
const NFA_STEPS_MAX: u64 = 450;
/// The states that such a DFA may have, beyond two for each state of the NFA.
const QUICK_STATES: usize = 512;

/// The two final states: no match (0) and match (1).
const FINAL_STATES: usize = 2;

/// Compiles `pattern` to a minimal DFA table.
pub fn automaton(pattern: &str) -> Result<Automaton, PatternError> {
    let nfa = thompson(pattern, false)?;
    let mut cells_max = STEPS_MAX / nfa.states().len().max(1);
    if nfa::compile(pattern).is_ok_and(|nfa| nfa.steps_per_byte() <= NFA_STEPS_MAX) {
        let states = QUICK_STATES + 2 * nfa.states().len();
        cells_max = cells_max.min(states << nfa.byte_classes().stride2());
    }
    let bytes_max = BUILD_BYTES_MAX.min(cells_max * size_of::<StateID>());
    let dfa = dense::Builder::new()
        .configure(
            dense::Config::new()
                .start_kind(StartKind::Unanchored)
                // The library's minimizer takes 30 s for 8,000 states, so we use our own.
                .minimize(false)
                .accelerate(false)
                .dfa_size_limit(Some(bytes_max))
                .determinize_size_limit(Some(BUILD_BYTES_MAX)),
        )
        .build_from_nfa(&nfa)
        .map_err(|error| PatternError::from_library(&error, error.is_size_limit_exceeded()))?;
    table(pattern, &dfa).ok_or(PatternError::TooLarge)
}

/// Parses `pattern` into the library's NFA. With `is_utf8`, it may match only whole characters.
fn thompson(pattern: &str, is_utf8: bool) -> Result<thompson::NFA, PatternError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(PatternError::TooLarge);
    }
    thompson::Compiler::new()
        .syntax(syntax::Config::new().utf8(is_utf8))
        .configure(
            thompson::Config::new()
                .which_captures(thompson::WhichCaptures::None)
                .nfa_size_limit(Some(BUILD_BYTES_MAX)),
        )
        .build(&as_rust(pattern)?)
        .map_err(|error| PatternError::from_library(&error, error.size_limit().is_some()))
}

/// Copies the DFA into a table in breadth-first order, and minimizes it.
fn table(pattern: &str, dfa: &dense::DFA<Vec<u32>>) -> Option<Automaton> {
    let classes: Vec<u8> = (0..=u8::MAX)
        .map(|byte| dfa.byte_classes().get(byte))
        .collect();
    let width = dfa.alphabet_len();
    let mut bytes: Vec<u8> = (0..=u8::MAX).collect();
    bytes.dedup_by_key(|byte| dfa.byte_classes().get(*byte));
    bytes.sort_by_key(|byte| dfa.byte_classes().get(*byte));
    bytes.dedup_by_key(|byte| dfa.byte_classes().get(*byte));

    let start = dfa.start_state_forward(&Input::new("")).ok()?;
    let mut numbers = HashMap::new();
    let mut states: Vec<StateID> = Vec::new();
    let mut number = |state: StateID, states: &mut Vec<StateID>| {
        if dfa.is_dead_state(state) {
            return 0;
        }
        if dfa.is_match_state(state) {
            return 1;
        }
        *numbers.entry(state).or_insert_with(|| {
            states.push(state);
            states.len() - 1 + FINAL_STATES
        })
    };
    let first = number(start, &mut states);
    let mut next: Vec<usize> = vec![0; width];
    next.resize(FINAL_STATES * width, 1);
    let mut done = 0;
    while let Some(state) = states.get(done).copied() {
        for byte in &bytes {
            next.push(number(dfa.next_state(state, *byte), &mut states));
        }
        // The last column says whether the state matches at the end of the text.
        next.push(usize::from(dfa.is_match_state(dfa.next_eoi_state(state))));
        done += 1;
        if states.len() > STATES_MAX {
            return None;
        }
    }
    let merged = merged(&next, width);
    let renumber = |state: &usize| u16::try_from(*merged.get(*state)?).ok();
    let mut minimal = Vec::new();
    for (row, number) in next.chunks_exact(width).zip(&merged) {
        if minimal.len() == number * width {
            minimal.extend(row.iter().map(renumber).collect::<Option<Vec<u16>>>()?);
        }
    }
    (minimal.len() <= CELLS_MAX).then_some(Automaton {
        pattern: pattern.to_owned(),
        classes,
        width: u16::try_from(width).ok()?,
        next: minimal,
        start: renumber(&first)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Matches like the runtime does.
    fn matches(automaton: &Automaton, text: &str) -> bool {
        let mut state = automaton.start;
        let step = |state: u16, class: u16| {
            automaton.next[usize::from(state) * usize::from(automaton.width) + usize::from(class)]
        };
        for byte in text.bytes() {
            state = step(state, u16::from(automaton.classes[usize::from(byte)]));
        }
        step(state, automaton.width - 1) == 1
    }

    #[test]
    fn patterns_match_as_re2_does() {
        for (pattern, text, expected) in [
            ("", "", true),
            ("a", "bab", true),
            ("^a$", "bab", false),
            ("^a$", "a", true),
            ("a$", "a\n", false),
            ("^@[a-z0-9-]+ ", "@b-gent hello", true),
            ("^@[a-z0-9-]+ ", "hello @b-gent x", false),
            ("h.llo", "héllo", true),
            ("(?i)straße", "STRASSE", false),
            ("(?i)É", "é", true),
            (r"\d", "٣", false),
            (r"\w", "é", false),
            (r"[\w-]+@x", "a-b@x", true),
            (r"[^\w]", "é", true),
            (r"\bcat\b", "a cat sat", true),
            (r"\bcat\b", "concat", false),
            (r"\bé", "aé", true),
            (r"\pL", "é", true),
            (r"^\<b\>$", "<b>", true),
            (r"^[\<\>]$", ">", true),
            ("[[:digit:]]+$", "a1", true),
            ("[a[]", "[", true),
            ("[a&&b]", "&", true),
            ("[]a]", "]", true),
            ("^(ab|cd){2}$", "abcd", true),
            ("^(ab|cd){2}$", "ab", false),
            ("^((a{0,2}){2}b){2}$", "aaaabb", true),
            ("^((a{0,2}){2}b){2}$", "aaaaabb", false),
            ("(){1000000000}", "", true),
            ("^(|a|)$", "", true),
            ("^(|a|)$", "aa", false),
            ("a|", "b", true),
            ("$^", "", true),
            ("$^", "a", false),
            ("a^", "a", false),
            ("(?m)^b$", "a\nb\nc", true),
            // The Kelvin sign and the long s case-fold to `k` and `s`.
            ("(?i)^[k][^s]$", "\u{212a}t", true),
            ("(?i)^[k][^s]$", "k\u{17f}", false),
        ] {
            assert_eq!(
                matches(&automaton(pattern).unwrap(), text),
                expected,
                "{pattern} {text}"
            );
        }
    }

    #[test]
    fn long_patterns_match_to_their_end() {
        let long = automaton("^a{5000}$").unwrap();
        assert!(matches(&long, &"a".repeat(5_000)));
        assert!(!matches(&long, &"a".repeat(4_999)));
        let words: Vec<String> = (0..100).map(|word| format!("word{word:04}")).collect();
        let words = automaton(&words.join("|")).unwrap();
        assert!(matches(&words, "the word0099!"));
        assert!(!matches(&words, "the word0100!"));
        // Each letter is a range of its own.
        let every_other: String = (0..300)
            .filter_map(|n| char::from_u32(0x4e00 + 2 * n))
            .collect();
        let letters = automaton(&format!("^[{every_other}]$")).unwrap();
        assert!(matches(&letters, "\u{4e02}"));
        assert!(!matches(&letters, "\u{4e03}"));
    }

    #[test]
    fn equivalent_states_are_merged() {
        let states = |pattern| {
            let automaton = automaton(pattern).unwrap();
            automaton.next.len() / usize::from(automaton.width)
        };
        assert_eq!(states("a"), 3);
        assert_eq!(states("^(?:ac|bc|dc)$"), states("^[abd]c$"));
        // The DFA must remember the last six letters, so it needs a state for each combination.
        assert_eq!(states("a(a|b){6}$"), states("(a|b)*a(a|b){6}$"));
    }

    #[test]
    fn invalid_patterns_are_explained() {
        for (pattern, message) in [
            ("(a", "unclosed group"),
            ("a**", ""),
            (
                "[a--b]",
                "invalid character class range, the start must be <= the end",
            ),
            (r"(a)\1", "backreferences are not supported"),
            (
                "(?=a)",
                "look-around, including look-ahead and look-behind, is not supported",
            ),
        ] {
            match automaton(pattern) {
                Ok(_) => assert_eq!(message, "", "{pattern}"),
                Err(error) => assert_eq!(error.to_string(), message, "{pattern}"),
            }
        }
        for too_complex in [
            "(a|b)*a(a|b){20}",
            r"\pL{200}",
            // Half of the states before `[^ab]` have transitions to all of the states after it.
            "^(a|b)*a(a|b){12}[^ab](c*){16000}e",
            "((a{100}){100}){100}",
            &"a".repeat(1_001),
        ] {
            let error_message = automaton(too_complex).unwrap_err().to_string();
            assert!(
                error_message.contains("too complex to compile"),
                "{too_complex}: {error_message}"
            );
        }
    }

    proptest! {
        #[test]
        fn the_table_agrees_with_the_library_dfa(
            pattern in "(\\^)?([ab.é]|\\[ab\\]|\\(a\\|b\\)|\\\\b|a\\*|b\\+|a\\?){0,6}(\\$)?",
            text in "[abcé ]{0,8}"
        ) {
            let dfa = dense::DFA::new(&as_rust(&pattern).unwrap());
            prop_assume!(dfa.is_ok());
            let found = dfa.unwrap().try_search_fwd(&Input::new(&text)).unwrap().is_some();
            prop_assert_eq!(matches(&automaton(&pattern).unwrap(), &text), found);
        }

        #[test]
        fn no_pattern_makes_the_builder_panic(pattern in "\\PC{0,12}", near in "[\\[\\]\\\\(){}*+?^$|a-cdwsbB&~:,0-9-]{0,16}") {
            let _ = (automaton(&pattern), automaton(&near));
        }
    }
}
