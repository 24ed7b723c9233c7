//! Matches text against patterns in which `*` stands for any text. No other character is special.
//!
//! Matching takes linear time and does not allocate. A matcher that backtracks, such as
//! `wildmatch`, can spend the length of a caller's text times that of the pattern.
//! No dependencies; builds for WebAssembly.

/// Whether the whole of `text` matches `pattern`. Case matters.
#[inline]
pub fn matches(pattern: &str, text: &str) -> bool {
    matches_literals(pattern.split('*'), text)
}

/// Like [`matches()`], for a pattern that is given as its literal parts, with a wildcard between each
/// two. A part can contain a literal `*`. Nothing matches a pattern without parts.
pub fn matches_literals<'a>(
    mut literals: impl DoubleEndedIterator<Item = &'a str>,
    text: &str,
) -> bool {
    let Some(rest) = literals.next().and_then(|first| text.strip_prefix(first)) else {
        return false;
    };
    let Some(last) = literals.next_back() else {
        return rest.is_empty();
    };
    let Some(mut rest) = rest.strip_suffix(last) else {
        return false;
    };
    // The leftmost match of a part leaves the most text for the later ones.
    for literal in literals {
        match rest.split_once(literal) {
            Some((_, after)) => rest = after,
            None => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_star_matches_any_text() {
        for (pattern, text, expected) in [
            ("", "", true),
            ("*", "", true),
            ("a", "ab", false),
            ("Write", "Write", true),
            ("write", "Write", false),
            ("gpt-*", "gpt-4o", true),
            ("gpt-*", "x-gpt-4", false),
            ("*__write", "mcp__files__write_all", false),
            ("a*a", "a", false),
            ("a*b*a", "aba", true),
            ("a*b*c", "acbc", true),
            ("a?[b]", "a?[b]", true),
            ("a?", "ab", false),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn a_star_in_a_part_is_literal() {
        assert!(matches_literals(["a*", ""].into_iter(), "a*b"));
        assert!(!matches_literals(["a*", ""].into_iter(), "ab"));
        assert!(!matches_literals(std::iter::empty(), ""));
    }

    fn backtracking(pattern: &[u8], text: &[u8]) -> bool {
        match pattern {
            [] => text.is_empty(),
            [b'*', rest @ ..] => (0..=text.len()).any(|skip| backtracking(rest, &text[skip..])),
            [byte, rest @ ..] => text.first() == Some(byte) && backtracking(rest, &text[1..]),
        }
    }

    proptest! {
        #[test]
        fn it_agrees_with_backtracking(pattern in "[aé*]{0,6}", text in "[aé*]{0,8}") {
            let expected = backtracking(pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(matches(&pattern, &text), expected);
        }
    }
}
