//! The lexer: turns text into tokens with byte ranges. Source: the lexis of the CEL language
//! definition.

use std::ops::Range;

use super::Problem;
use super::string_literal;

/// A token and the bytes it stands on.
#[derive(Clone, Debug, PartialEq)]
pub struct Token {
    /// What it is.
    pub kind: Kind,
    /// Bytes of the text.
    pub at: Range<usize>,
}

/// What a token is.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    /// A name or a reserved word.
    Word(String),
    /// A name in backticks, for members that are no words.
    Ticked(String),
    /// Digits; whether a minus stands before them is the parser's to see.
    Whole(u64),
    /// Digits with a `u` behind them.
    Natural(u64),
    /// A number with a point or an exponent.
    Real(f64),
    /// A string.
    Text(String),
    /// A string with a `b` before it.
    Bytes(Vec<u8>),
    /// An operator or a bracket, one of [`MARKS`].
    Mark(&'static str),
}

/// Operators and brackets, longer ones first.
const MARKS: [&str; 24] = [
    "&&", "||", "==", "!=", "<=", ">=", "<", ">", "!", "+", "-", "*", "/", "%", "?", ":", ",", ".",
    "(", ")", "[", "]", "{", "}",
];

/// What people write out of habit, and what CEL writes.
const CHARACTER_HINTS: [(char, &str); 9] = [
    ('=', "use `==` to compare"),
    ('&', "use `&&` for logical and"),
    ('|', "use `||` for logical or"),
    ('“', "use straight quotes: \"…\""),
    ('”', "use straight quotes: \"…\""),
    ('‘', "use straight quotes: '…'"),
    ('’', "use straight quotes: '…'"),
    ('`', "add the closing backtick"),
    (
        '$',
        "`${…}` is only for action values; this is already a CEL expression",
    ),
];

/// The tokens of `text` from byte `from` on, to its end or, where `braced`, to the
/// `}` that no `{` of its own belongs to; and where that was.
///
/// # Errors
/// The first thing that is no token.
pub fn tokens(text: &str, from: usize, braced: bool) -> Result<(Vec<Token>, usize), Problem> {
    let mut found = Vec::new();
    let (mut place, mut open) = (from, 0_usize);
    loop {
        place = past_space(text, place)?;
        let Some(rest) = text.get(place..).filter(|rest| !rest.is_empty()) else {
            return Ok((found, text.len()));
        };
        if rest.starts_with('}') && open == 0 && braced {
            return Ok((found, place));
        }
        let (kind, end) = token(text, place, rest)?;
        match kind {
            Kind::Mark("{") => open += 1,
            Kind::Mark("}") => open = open.saturating_sub(1),
            _ => {}
        }
        found.push(Token {
            kind,
            at: place..end,
        });
        place = end;
    }
}

/// Past white space and comments. A comment ends with its line: where YAML folded the
/// lines into one (`>`), it would hide what was written below it.
fn past_space(text: &str, mut place: usize) -> Result<usize, Problem> {
    loop {
        let rest = text.get(place..).unwrap_or_default();
        let after = rest.trim_start_matches([' ', '\t', '\n', '\r', '\x0c']);
        place += rest.len() - after.len();
        if !after.starts_with("//") {
            return Ok(place);
        }
        let Some(length) = after.find('\n') else {
            let message = "a comment that is not ended by a line break would hide the rest of the \
                 expression";
            return Err(Problem::new(place..place + 2, message)
                .hint("use a YAML comment (#) above, or write the expression as a `|` block"));
        };
        place += length;
    }
}

/// The token at `place`, where `rest` begins, and its end.
fn token(text: &str, place: usize, rest: &str) -> Result<(Kind, usize), Problem> {
    if let Some(read) = string_literal::read(text, place) {
        return read;
    }
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let length = rest.find(|c| !word(c)).unwrap_or(rest.len());
    let first = rest.chars().next().unwrap_or_default();
    let fraction = first == '.' && rest.chars().nth(1).is_some_and(|c| c.is_ascii_digit());
    if first.is_ascii_digit() || fraction {
        return number(rest, place);
    }
    if length > 0 {
        let word = rest.get(..length).unwrap_or_default();
        return Ok((Kind::Word(word.to_owned()), place + length));
    }
    if let Some(name) = ticked(rest) {
        return Ok((Kind::Ticked(name.to_owned()), place + name.len() + 2));
    }
    if let Some(mark) = MARKS.into_iter().find(|mark| rest.starts_with(mark)) {
        return Ok((Kind::Mark(mark), place + mark.len()));
    }
    let problem = Problem::new(
        place..place + first.len_utf8(),
        format!("unexpected character `{}`", first.escape_debug()),
    );
    let habit = CHARACTER_HINTS
        .into_iter()
        .find(|(habit, _)| *habit == first);
    Err(match habit {
        Some((_, hint)) => problem.hint(hint),
        None => problem,
    })
}

/// A name between backticks. Source: the language definition's escaped identifiers.
fn ticked(rest: &str) -> Option<&str> {
    let (name, _) = rest.strip_prefix('`')?.split_once('`')?;
    let fits = |c: char| c.is_ascii_alphanumeric() || "_.-/ ".contains(c);
    (!name.is_empty() && name.chars().all(fits)).then_some(name)
}

/// The number that `rest` begins with, which stands at `place`, and its end.
fn number(rest: &str, place: usize) -> Result<(Kind, usize), Problem> {
    let digits = |from: usize| {
        let tail = rest.get(from..).unwrap_or_default();
        from + tail.len() - tail.trim_start_matches(|c: char| c.is_ascii_digit()).len()
    };
    let begins =
        |at: usize, with: &[char]| rest.get(at..).is_some_and(|tail| tail.starts_with(with));
    let hexadecimal = rest.starts_with("0x") || rest.starts_with("0X");
    let mut end = digits(0);
    let mut real = false;
    if hexadecimal {
        let tail = rest.get(2..).unwrap_or_default();
        end = 2 + tail.len()
            - tail
                .trim_start_matches(|c: char| c.is_ascii_hexdigit())
                .len();
    } else {
        if begins(end, &['.']) && digits(end + 1) > end + 1 {
            (end, real) = (digits(end + 1), true);
        }
        if begins(end, &['e', 'E']) {
            let sign = usize::from(begins(end + 1, &['+', '-']));
            let exponent = digits(end + 1 + sign);
            if exponent > end + 1 + sign {
                (end, real) = (exponent, true);
            }
        }
    }
    let natural = !real && begins(end, &['u', 'U']);
    let written = rest.get(..end).unwrap_or_default();
    end += usize::from(natural);
    let after = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let tail = rest.get(end..).unwrap_or_default();
    let more = tail.find(|c| !after(c)).unwrap_or(tail.len());
    if more > 0 {
        return Err(no_number(rest.get(..end + more).unwrap_or(rest), place));
    }
    let value = match written.get(2..) {
        _ if real => match written.parse::<f64>() {
            Ok(value) if value.is_finite() => Some(Kind::Real(value)),
            _ => None,
        },
        Some(digits) if hexadecimal => u64::from_str_radix(digits, 16).ok().map(Kind::Whole),
        _ => written.parse().ok().map(Kind::Whole),
    };
    let value = match value {
        Some(Kind::Whole(value)) if natural => Some(Kind::Natural(value)),
        value => value,
    };
    let at = place..place + end;
    value
        .map(|value| (value, at.end))
        .ok_or_else(|| Problem::new(at, format!("number `{written}` is too large")))
}

/// What begins with a digit and is none; a length of time is the usual one.
fn no_number(written: &str, place: usize) -> Problem {
    let problem = Problem::new(
        place..place + written.len(),
        format!("invalid number `{written}`"),
    );
    match crate::time::span(written) {
        Ok(_) => problem.hint(format!("write `duration(\"{written}\")`")),
        Err(_) => problem,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(text: &str) -> Vec<Kind> {
        let (tokens, end) = tokens(text, 0, false).unwrap();
        assert_eq!(end, text.len());
        tokens.into_iter().map(|token| token.kind).collect()
    }

    #[test]
    fn numbers_names_and_marks_are_told_apart() {
        for (text, expected) in [
            ("12", Kind::Whole(12)),
            ("0x1F", Kind::Whole(31)),
            ("7u", Kind::Natural(7)),
            ("0xFFu", Kind::Natural(255)),
            ("1.5", Kind::Real(1.5)),
            (".5", Kind::Real(0.5)),
            ("1e3", Kind::Real(1000.0)),
            ("2.5E-1", Kind::Real(0.25)),
            ("a_1", Kind::Word("a_1".into())),
            ("`x-id`", Kind::Ticked("x-id".into())),
            ("b'\\x00'", Kind::Bytes(vec![0])),
            ("&& // and so on\n", Kind::Mark("&&")),
        ] {
            assert_eq!(kinds(text), [expected], "{text}");
        }
        assert_eq!(
            kinds("1.size"),
            [Kind::Whole(1), Kind::Mark("."), Kind::Word("size".into())]
        );
    }

    #[test]
    fn a_braced_text_ends_at_its_own_brace() {
        let text = "a ${ {1: '}'}[1] } b";
        let (found, end) = tokens(text, 4, true).unwrap();
        assert_eq!((found.len(), end), (8, 17));
    }

    #[test]
    fn what_is_no_token_says_what_would_be() {
        for (text, message, hint) in [
            ("a = 1", "unexpected character `=`", "use `==` to compare"),
            ("60s", "invalid number `60s`", "write `duration(\"60s\")`"),
            ("12ab", "invalid number `12ab`", ""),
            (
                "99999999999999999999",
                "number `99999999999999999999` is too large",
                "",
            ),
            (
                "“a”",
                "unexpected character `“`",
                "use straight quotes: \"…\"",
            ),
            (
                "a // b",
                "a comment that is not ended by a line break would hide the rest of the \
                 expression",
                "use a YAML comment (#) above, or write the expression as a `|` block",
            ),
        ] {
            let problem = tokens(text, 0, false).unwrap_err();
            assert_eq!(problem.message, message);
            assert_eq!(problem.hint.unwrap_or_default(), hint);
        }
    }
}
