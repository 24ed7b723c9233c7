//! Tests the NFA tables, with the runtime's matcher and its scan of streams.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use regex_automata::nfa::thompson::pikevm::PikeVM;
use runtime::{Arena, Detector, Finder, matches_nfa, scan};

use super::compile;
use crate::pattern::re2::as_rust;
use crate::pattern::{PatternError, automaton};

type Match = (usize, usize, usize);

fn tables(pattern: &str) -> runtime::Nfa {
    let nfa = compile(pattern).unwrap();
    runtime::Nfa {
        classes: Box::leak(Box::new(nfa.classes)),
        first_bytes: Box::leak(Box::new(nfa.first_bytes)),
        rows: nfa.rows.leak(),
        states: nfa.states.leak(),
        start: nfa.start,
        visits_max: nfa.visits_max,
    }
}

thread_local! {
    /// Shared by all searches of a test, so it runs out unless they free their memory.
    static ARENA: &'static Arena = Box::leak(Box::new(Arena::new(vec![0; 64 * 1024].leak())));
}

fn arena() -> &'static Arena {
    ARENA.with(|arena| *arena)
}

/// Scans a stream that is cut at `cuts`. Returns the matches, and what was held at the last cut.
fn streamed<'a>(text: &'a str, cuts: &[usize], finders: &[Finder]) -> (Vec<Match>, &'a str) {
    let arena = arena();
    let mut found = Vec::new();
    let mut sent = 0_usize;
    let mut held = "";
    let cuts = cuts.iter().filter(|cut| text.is_char_boundary(**cut));
    for (end, is_open) in cuts.map(|cut| (*cut, true)).chain([(text.len(), false)]) {
        let base = (sent.saturating_sub(64)..).find(|at| text.is_char_boundary(*at));
        let base = base.unwrap();
        let part = &text[base..end];
        let mut add = |start, end, finder| {
            assert!(part.get(start..end).is_some_and(|found| !found.is_empty()));
            found.push((base + start, base + end, finder));
            Ok(())
        };
        let hold = scan(arena, part, sent - base, is_open, finders, &mut add).unwrap();
        assert!(is_open || hold.is_none());
        sent = hold.map_or(end, |hold| base + hold);
        assert!(found.last().is_none_or(|last| last.1 <= sent));
        if is_open {
            held = &text[sent..end];
        }
    }
    (found, held)
}

#[test]
fn everyday_patterns_are_cheap_and_match() {
    let assignment = r#"(?i)[\w.-]{0,50}?acme[ \t\w.-]{0,20}[\s'"]{0,3}(?:=|:{1,3}=|=>|:|,)[\s'"=]{0,5}([a-z0-9_-]{32})(?:[\s'";]|\\[nr]|$)"#;
    for (pattern, text) in [
        ("sk-[A-Za-z0-9_-]{20,}", format!("sk-{}", "a".repeat(20))),
        ("AIza[0-9A-Za-z_-]{35}", format!("AIza{}", "a".repeat(35))),
        (r"\b(?:[0-9][ -]?){13,16}\b", "1 ".repeat(12) + "1"),
        (
            "(?i)ignore.{0,40}instructions",
            "Ignore é INSTRUCTIONS".into(),
        ),
        (assignment, format!("MY_ACME_KEY = '{}", "a".repeat(32))),
    ] {
        assert_eq!(automaton(pattern), Err(PatternError::TooLarge), "{pattern}");
        let steps = compile(pattern).unwrap().steps_per_byte();
        assert!(steps <= 420, "{pattern}: {steps}");
        let arena = arena();
        let nfa = tables(pattern);
        assert_eq!(matches_nfa(arena, &text, &nfa), Ok(true), "{pattern}");
        let cut = &text[..text.len() - 1];
        assert_eq!(matches_nfa(arena, cut, &nfa), Ok(false), "{pattern}");
    }
}

#[test]
fn costly_and_invalid_patterns_are_refused() {
    for (pattern, message) in [
        ("x[a-z]{50,1000}", "use smaller counts"),
        (r"\pL{200}", "too complex"),
        ("(a", "unclosed group"),
        (r"(?-u:\xFF)", "invalid UTF-8"),
    ] {
        let error = compile(pattern).unwrap_err().to_string();
        assert!(error.contains(message), "{pattern}: {error}");
    }
    assert!(matches!(automaton("(a"), Err(PatternError::Syntax(_))));
}

#[test]
fn patterns_that_match_the_empty_text_are_recognized() {
    for (pattern, expected) in [("a*", true), (r"\b", true), ("a|", true), ("a+?", false)] {
        assert_eq!(compile(pattern).unwrap().matches_empty(), expected);
    }
}

#[test]
fn a_stream_holds_back_only_what_could_still_match() {
    for (pattern, text, expected) in [
        ("EMP-[0-9]{6}", "see EMP-12", "EMP-12"),
        ("EMP-[0-9]{6}", "see EMP-12x", ""),
        ("EMP-[0-9]{6}", "see EMP-123456", ""),
        (r"EMP-[0-9]{6}\b", "see EMP-123456", "EMP-123456"),
        ("a+", "aa baa", "aa"),
        ("a+?", "aa", ""),
        ("^ab", "ba", ""),
    ] {
        let finders = [Finder::Pattern(&tables(pattern))];
        assert_eq!(streamed(text, &[text.len()], &finders).1, expected);
    }
}

#[test]
fn overlapping_matches_are_merged() {
    let left = tables("abc");
    let right = tables("cde|f");
    let finders = [Finder::Pattern(&right), Finder::Pattern(&left)];
    assert_eq!(streamed("abcdef", &[], &finders).0, [(0, 5, 1), (5, 6, 0)]);
}

#[test]
fn a_search_frees_its_memory() {
    let arena = arena();
    let nfa = tables("a{20}");
    for _ in 0..1_000 {
        assert_eq!(matches_nfa(arena, "aaa", &nfa), Ok(false));
    }
}

fn pattern() -> impl Strategy<Value = String> {
    let atoms = r"a b é . [ab] [^a] \s (?i:k) \b \B ^ $ (?m:^) (?m:$) ab ()".split(' ');
    let atom = prop::sample::select(atoms.map(str::to_owned).collect::<Vec<_>>());
    atom.prop_recursive(4, 16, 3, |inner| {
        let counts = vec!["*", "+", "?", "*?", "+?", "??", "{2}", "{0,3}", "{1,3}?"];
        let several = prop::collection::vec(inner.clone(), 2..4);
        prop_oneof![
            several.clone().prop_map(|parts| parts.concat()),
            several.prop_map(|parts| format!("(?:{})", parts.join("|"))),
            (inner, prop::sample::select(counts))
                .prop_map(|(part, count)| format!("(?:{part}){count}")),
        ]
    })
}

/// Values of each detector, their pieces, and what stands between them.
fn sensitive_text() -> impl Strategy<Value = String> {
    let pieces = "sk-|ghp_|AKIA|IOSFODNN7EXAMPLE|SG.|eyJhbGciOiJub25lIn0|a1b2c3d4e5f6g7h8i9j0k1|\
        Bearer |Authorization: Basic |api_key|password| = |\": \"|db://|user:|@|example.com|\
        -----BEGIN |PRIVATE KEY-----|-----BEGIN PRIVATE KEY-----\n|-----END |Comment: |\
        4111 1111 1111 1111|4111111111111111|DE89 3704 0044 0532 0130 00|+44 20 7946 0958|\
        (212) 555-0100|020 7946 0958|sam@example.com|EMP-123456|1|12| | | |\n|\\n|%20|.|-|:|=|(|\
        é|日本語日本語日本語日本語日本語日本語日本語|aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
    let piece = prop::sample::select(pieces.split('|').collect::<Vec<_>>());
    prop::collection::vec(piece, 0..16).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

    #[test]
    fn matches_agree_with_the_library_however_the_text_is_split(
        pattern in pattern(),
        texts in prop::collection::vec("[aabbé\u{212a} \n]{0,12}", 8),
    ) {
        prop_assume!(compile(&pattern).is_ok());
        let library = PikeVM::new(&as_rust(&pattern).unwrap()).unwrap();
        let arena = arena();
        let nfa = tables(&pattern);
        let finders = [Finder::Pattern(&nfa)];
        for text in &texts {
            let mut cache = library.create_cache();
            let all: Vec<_> = library.find_iter(&mut cache, text).collect();
            // The library can lose a match after an empty one within a character.
            if !text.is_ascii() && pattern.contains(r"\B") {
                continue;
            }
            prop_assert_eq!(matches_nfa(arena, text, &nfa), Ok(!all.is_empty()), "{:?}", text);
            let all = all.iter().filter(|found| !found.is_empty());
            let expected: Vec<Match> = all.map(|found| (found.start(), found.end(), 0)).collect();
            let every: Vec<usize> = (0..=text.len()).collect();
            for cuts in every.chunks(1).chain([&every[..], &[]]) {
                prop_assert_eq!(&streamed(text, cuts, &finders).0, &expected, "{:?}", text);
            }
        }
    }

    #[test]
    fn every_split_of_a_stream_finds_what_the_whole_text_does(text in sensitive_text()) {
        let patterns = [tables(r"\bEMP-[0-9]{6}\b"), tables("(?m)^.{2}|é.{0,9}?1")];
        let mut finders = Detector::ALL.map(Finder::Detector).to_vec();
        finders.extend(patterns.iter().map(Finder::Pattern));
        let every: Vec<usize> = (0..=text.len()).collect();
        for finders in finders.chunks(1).chain([&finders[..]]) {
            let whole = streamed(&text, &[], finders).0;
            for cuts in every.chunks(1).chain([&every[..]]) {
                prop_assert_eq!(&streamed(&text, cuts, finders).0, &whole, "{:?}", cuts);
            }
        }
    }
}
