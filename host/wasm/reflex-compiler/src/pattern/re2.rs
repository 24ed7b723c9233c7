//! Translates RE2 patterns for the Rust regex parser, in which `\w`, `\d`, `\s` and `\b` are
//! Unicode-aware and character classes nest.

use std::str::Chars;

use super::error::{CLASS_NAMES, PatternError};

/// Translates an RE2 pattern. The Rust parser reports most errors later; this fails only on
/// syntax that RE2 rejects and the Rust parser would misread.
pub fn as_rust(pattern: &str) -> Result<String, PatternError> {
    let mut output = String::with_capacity(pattern.len());
    let mut input = pattern.chars();
    while let Some(letter) = input.next() {
        let next = input.as_str().chars().next();
        match (letter, next) {
            ('\\', Some(edge @ ('b' | 'B'))) => {
                input.next();
                output.push_str(r"(?-u:\");
                output.extend([edge, ')']);
            }
            ('\\', _) => {
                escaped(&mut input, &mut output);
            }
            ('[', _) => bracketed(&mut input, &mut output)?,
            _ => output.push(letter),
        }
    }
    Ok(output)
}

/// Translates an escape sequence. Returns true for a single character, false for a class.
fn escaped(input: &mut Chars<'_>, output: &mut String) -> bool {
    let kind = input.next();
    let class = match kind {
        Some('d') => "[0-9]",
        Some('D') => "[^0-9]",
        Some('s') => r"[\t\n\f\r ]",
        Some('S') => r"[^\t\n\f\r ]",
        Some('w') => "[0-9A-Za-z_]",
        Some('W') => "[^0-9A-Za-z_]",
        // In Rust's syntax, `\<` and `\>` are word boundaries.
        Some(plain @ ('<' | '>')) => {
            output.push(plain);
            return true;
        }
        _ => {
            output.push('\\');
            output.extend(kind);
            let rest = input.as_str();
            let more = match kind {
                Some('p' | 'P' | 'x') if rest.starts_with('{') => {
                    rest.find('}').map_or(0, |end| end + 1)
                }
                Some('p' | 'P') => 1,
                Some('x') => 2,
                _ => 0,
            };
            output.extend(input.by_ref().take(more));
            return !matches!(kind, Some('p' | 'P'));
        }
    };
    output.push_str(class);
    false
}

/// Translates a bracketed class, up to its closing bracket.
fn bracketed(input: &mut Chars<'_>, output: &mut String) -> Result<(), PatternError> {
    output.push('[');
    if input.as_str().starts_with('^') {
        output.extend(input.next());
    }
    // A `]` in first position is a literal.
    loop {
        let is_single_char = member(input, output)?;
        let after = input.as_str().strip_prefix('-');
        if is_single_char && after.is_some_and(|after| !after.starts_with(']')) {
            output.extend(input.next());
            if !member(input, output)? {
                return Err(PatternError::RangeToClass);
            }
        }
        let rest = input.as_str();
        if rest.is_empty() || rest.starts_with(']') {
            output.extend(input.next());
            return Ok(());
        }
    }
}

/// Translates one item of a bracketed class. Returns true for a single character, false for a class.
fn member(input: &mut Chars<'_>, output: &mut String) -> Result<bool, PatternError> {
    let named = input.as_str().strip_prefix("[:");
    if let Some((name, after)) = named.and_then(|named| named.split_once(":]")) {
        if !CLASS_NAMES.contains(&name.strip_prefix('^').unwrap_or(name)) {
            return Err(PatternError::UnknownClass(name.to_owned()));
        }
        output.push_str(&format!("[:{name}:]"));
        *input = after.chars();
        return Ok(false);
    }
    match input.next() {
        Some('\\') => return Ok(escaped(input, output)),
        Some(letter @ ('[' | ']' | '&' | '~' | '-')) => output.extend(['\\', letter]),
        letter => output.extend(letter),
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn character_classes_follow_re2_syntax() {
        for (pattern, expected) in [
            ("[]a-c-]", r"[\]a-c\-]"),
            ("[^]a]", r"[^\]a]"),
            (r"[a-z-\d]", r"[a-z\-[0-9]]"),
            (r"[\pL-\d]", r"[\pL\-[0-9]]"),
            (r"[\x{41}-\x5A]", r"[\x{41}-\x5A]"),
            ("[+--]", r"[+-\-]"),
            // Without a closing `:]`, the inner `[` is a literal.
            ("[[:a]b]", r"[\[:a]b]"),
            ("[[:^word:]x]", "[[:^word:]x]"),
            ("[:alpha:]", "[:alpha:]"),
            ("[a", "[a"),
            ("[a-", "[a-"),
            (r"\", r"\"),
        ] {
            assert_eq!(as_rust(pattern).as_deref(), Ok(expected), "{pattern}");
        }
        for wrong in [r"[+-\d]", "[a-[:digit:]]", "[[:digits:]]"] {
            assert!(as_rust(wrong).is_err(), "{wrong}");
        }
    }
}
