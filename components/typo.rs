//! Recognizes typing errors, for the router and the built-in agents.

/// A shorter word is too close to other words.
const TYPED_BYTES_MIN: usize = 5;

/// The keywords of questions about the mesh that are corrected.
const KEYWORDS: &str = "called calling callers failing failed failures errors denied blocked \
    rejected refused allowed healthy working running paused tokens budget balance requests \
    yesterday today approval policies";

/// Returns the keyword that `typed` is a typing error of.
pub(crate) fn keyword_for(typed: &str) -> Option<&'static str> {
    let mut keywords = KEYWORDS.split(' ');
    keywords.find(|keyword| is_typo_of(typed, keyword))
}

/// Whether `typed` is `word` with two letters swapped, or with one doubled or left out. A replaced
/// letter, or a missing first or last one, too often gives another word: "falling", "locked".
pub(crate) fn is_typo_of(typed: &str, word: &str) -> bool {
    let typed = typed.as_bytes();
    let word = word.as_bytes();
    if typed.len() < TYPED_BYTES_MIN || typed.len().abs_diff(word.len()) > 1 {
        return false;
    }
    let pairs = typed.iter().zip(word);
    let same = pairs.take_while(|(a, b)| a.eq_ignore_ascii_case(b)).count();
    let (head, typed) = typed.split_at(same);
    let (_, word) = word.split_at(same);
    match (head.last(), typed, word) {
        (None, ..) => false,
        (_, [a, b, rest @ ..], [c, d, tail @ ..]) if a == d && b == c && rest == tail => true,
        (Some(last), [extra, rest @ ..], _) if extra == last && rest == word => true,
        (_, [_, ..], [_, tail @ ..]) => typed == tail,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_of_the_finger_is_a_typo_and_another_word_is_not() {
        for typed in ["faling", "fialing", "faiiling", "Failign"] {
            assert_eq!(keyword_for(typed), Some("failing"), "{typed}");
        }
        for typed in [
            "failing", "falling", "mailing", "locked", "token", "tody", "",
        ] {
            assert_eq!(keyword_for(typed), None, "{typed}");
        }
    }
}
