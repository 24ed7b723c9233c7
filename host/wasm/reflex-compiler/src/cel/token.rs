//! The lexer: turns text into tokens with byte ranges. Source: the lexis of the CEL language
//! definition.

use std::ops::Range;

use kgents_config_yaml::is_typographic_space;

use super::Problem;
use super::string_literal;

/// A token and its source range.
#[derive(Clone, Debug, PartialEq)]
pub struct Token {
    /// The kind of token, with its value.
    pub kind: Kind,
    /// Its byte range in the source.
    pub at: Range<usize>,
}

/// The kinds of token.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    /// A name or a reserved word.
    Word(String),
    /// A name in backticks, for field names that are not identifiers.
    Ticked(String),
    /// An integer without its sign, which the parser handles.
    Whole(u64),
    /// An integer with the suffix `u`.
    Natural(u64),
    /// A number with a point or an exponent.
    Real(f64),
    /// A string.
    Text(String),
    /// A string with the prefix `b`.
    Bytes(Vec<u8>),
    /// An operator or a bracket, one of [`MARKS`].
    Mark(&'static str),
}

/// Operators and brackets, longer ones first.
const MARKS: [&str; 24] = [
    "&&", "||", "==", "!=", "<=", ">=", "<", ">", "!", "+", "-", "*", "/", "%", "?", ":", ",", ".",
    "(", ")", "[", "]", "{", "}",
];

/// Hints for characters that are commonly typed by mistake.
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

/// Lexes from byte `from` to the end of `text` or, if `braced`, to the first unmatched `}`.
/// Returns the tokens and that end offset, or the first lexical error.
pub fn tokens(text: &str, from: usize, braced: bool) -> Result<(Vec<Token>, usize), Problem> {
    let mut found = Vec::new();
    let mut offset = from;
    let mut open = 0_usize;
    loop {
        offset = skip_space(text, offset)?;
        let Some(rest) = text.get(offset..).filter(|rest| !rest.is_empty()) else {
            return Ok((found, text.len()));
        };
        if rest.starts_with('}') && open == 0 && braced {
            return Ok((found, offset));
        }
        let (kind, end) = token(text, offset, rest)?;
        match kind {
            Kind::Mark("{") => open += 1,
            Kind::Mark("}") => open = open.saturating_sub(1),
            _ => {}
        }
        found.push(Token {
            kind,
            at: offset..end,
        });
        offset = end;
    }
}

/// Skips white space and comments. A comment must end with a line break: after YAML folds lines
/// (`>`), it would otherwise swallow the following ones.
fn skip_space(text: &str, mut offset: usize) -> Result<usize, Problem> {
    loop {
        let rest = text.get(offset..).unwrap_or_default();
        let after = rest.trim_start_matches(|letter| {
            matches!(letter, ' ' | '\t' | '\n' | '\r' | '\x0c') || is_typographic_space(letter)
        });
        offset += rest.len() - after.len();
        if !after.starts_with("//") {
            return Ok(offset);
        }
        let Some(length) = after.find('\n') else {
            let message = "a comment that is not ended by a line break would hide the rest of the \
                 expression";
            return Err(Problem::new(offset..offset + 2, message)
                .hint("use a YAML comment (#) above, or write the expression as a `|` block"));
        };
        offset += length;
    }
}

/// Lexes the token at the start of `rest`, which is at byte `offset`. Returns it with its end offset.
fn token(text: &str, offset: usize, rest: &str) -> Result<(Kind, usize), Problem> {
    if let Some(read) = string_literal::read(text, offset) {
        return read;
    }
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let length = rest.find(|c| !word(c)).unwrap_or(rest.len());
    let first = rest.chars().next().unwrap_or_default();
    let fraction = first == '.' && rest.chars().nth(1).is_some_and(|c| c.is_ascii_digit());
    if first.is_ascii_digit() || fraction {
        return number(rest, offset);
    }
    if length > 0 {
        let word = rest.get(..length).unwrap_or_default();
        return Ok((Kind::Word(word.to_owned()), offset + length));
    }
    if let Some(name) = backtick_identifier(rest) {
        return Ok((Kind::Ticked(name.to_owned()), offset + name.len() + 2));
    }
    if let Some(mark) = MARKS.into_iter().find(|mark| rest.starts_with(mark)) {
        return Ok((Kind::Mark(mark), offset + mark.len()));
    }
    let problem = Problem::new(
        offset..offset + first.len_utf8(),
        format!("unexpected character `{}`", first.escape_debug()),
    );
    let mistyped = CHARACTER_HINTS
        .into_iter()
        .find(|(mistyped, _)| *mistyped == first);
    Err(match mistyped {
        Some((_, hint)) => problem.hint(hint),
        None => problem,
    })
}

/// A name between backticks. Source: the language definition's escaped identifiers.
fn backtick_identifier(rest: &str) -> Option<&str> {
    let (name, _) = rest.strip_prefix('`')?.split_once('`')?;
    let fits = |c: char| c.is_ascii_alphanumeric() || "_.-/ ".contains(c);
    (!name.is_empty() && name.chars().all(fits)).then_some(name)
}

/// Lexes the number at the start of `rest`, which is at byte `offset`. Returns it with its end offset.
fn number(rest: &str, offset: usize) -> Result<(Kind, usize), Problem> {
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
            end = digits(end + 1);
            real = true;
        }
        if begins(end, &['e', 'E']) {
            let sign = usize::from(begins(end + 1, &['+', '-']));
            let exponent = digits(end + 1 + sign);
            if exponent > end + 1 + sign {
                end = exponent;
                real = true;
            }
        }
    }
    let is_unsigned = !real && begins(end, &['u', 'U']);
    let source = rest.get(..end).unwrap_or_default();
    end += usize::from(is_unsigned);
    let after = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let tail = rest.get(end..).unwrap_or_default();
    let more = tail.find(|c| !after(c)).unwrap_or(tail.len());
    if more > 0 {
        return Err(invalid_number(
            rest.get(..end + more).unwrap_or(rest),
            offset,
        ));
    }
    let value = match source.get(2..) {
        _ if real => match source.parse::<f64>() {
            Ok(value) if value.is_finite() => Some(Kind::Real(value)),
            _ => None,
        },
        Some(digits) if hexadecimal => u64::from_str_radix(digits, 16).ok().map(Kind::Whole),
        _ => source.parse().ok().map(Kind::Whole),
    };
    let value = match value {
        Some(Kind::Whole(value)) if is_unsigned => Some(Kind::Natural(value)),
        value => value,
    };
    let at = offset..offset + end;
    value
        .map(|value| (value, at.end))
        .ok_or_else(|| Problem::new(at, format!("number `{source}` is too large")))
}

/// Reports a malformed number, with a hint if it is a duration such as `60s`.
fn invalid_number(source: &str, offset: usize) -> Problem {
    let problem = Problem::new(
        offset..offset + source.len(),
        format!("invalid number `{source}`"),
    );
    match crate::time::span(source) {
        Ok(_) => problem.hint(format!("write `duration(\"{source}\")`")),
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
    fn numbers_names_and_operators_are_lexed() {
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
    fn a_braced_expression_ends_at_its_matching_brace() {
        let text = "a ${ {1: '}'}[1] } b";
        let (found, end) = tokens(text, 4, true).unwrap();
        assert_eq!((found.len(), end), (8, 17));
    }

    #[test]
    fn lexical_errors_have_hints() {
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
