//! Translates RE2 patterns for the Rust regex parser, in which `\w`, `\d`, `\s` and `\b` are
//! Unicode-aware and character classes nest.

use std::str::Chars;

/// Classes that have a name within brackets: `[[:digit:]]`. Source: RE2's syntax.
const NAMED: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// The same pattern for that parser, which finds most of what is wrong with it.
///
/// # Errors
/// What RE2 refuses and the parser would take for something else.
pub fn as_rust(pattern: &str) -> Result<String, String> {
    let mut written = String::with_capacity(pattern.len());
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        let next = letters.as_str().chars().next();
        match (letter, next) {
            ('\\', Some(edge @ ('b' | 'B'))) => {
                letters.next();
                written.push_str(r"(?-u:\");
                written.extend([edge, ')']);
            }
            ('\\', _) => {
                escaped(&mut letters, &mut written);
            }
            ('[', _) => bracketed(&mut letters, &mut written)?,
            _ => written.push(letter),
        }
    }
    Ok(written)
}

/// Writes what a backslash begins. False where that is a class, and no letter.
fn escaped(letters: &mut Chars<'_>, written: &mut String) -> bool {
    let kind = letters.next();
    let class = match kind {
        Some('d') => "[0-9]",
        Some('D') => "[^0-9]",
        Some('s') => r"[\t\n\f\r ]",
        Some('S') => r"[^\t\n\f\r ]",
        Some('w') => "[0-9A-Za-z_]",
        Some('W') => "[^0-9A-Za-z_]",
        // There the ends of a word.
        Some(plain @ ('<' | '>')) => {
            written.push(plain);
            return true;
        }
        _ => {
            written.push('\\');
            written.extend(kind);
            let rest = letters.as_str();
            let more = match kind {
                Some('p' | 'P' | 'x') if rest.starts_with('{') => {
                    rest.find('}').map_or(0, |end| end + 1)
                }
                Some('p' | 'P') => 1,
                Some('x') => 2,
                _ => 0,
            };
            written.extend(letters.by_ref().take(more));
            return !matches!(kind, Some('p' | 'P'));
        }
    };
    written.push_str(class);
    false
}

/// Writes what a bracket begins, up to the one that closes it.
fn bracketed(letters: &mut Chars<'_>, written: &mut String) -> Result<(), String> {
    written.push('[');
    if letters.as_str().starts_with('^') {
        written.extend(letters.next());
    }
    // First in its brackets a closing one is a letter like any other.
    loop {
        let is_letter = member(letters, written)?;
        let behind = letters.as_str().strip_prefix('-');
        if is_letter && behind.is_some_and(|behind| !behind.starts_with(']')) {
            written.extend(letters.next());
            if !member(letters, written)? {
                let message = "a range must end with a character, not a class; write `\\-` for a literal \
                     dash";
                return Err(message.to_owned());
            }
        }
        let rest = letters.as_str();
        if rest.is_empty() || rest.starts_with(']') {
            written.extend(letters.next());
            return Ok(());
        }
    }
}

/// Writes one letter or class within brackets. False where it is a class.
fn member(letters: &mut Chars<'_>, written: &mut String) -> Result<bool, String> {
    let named = letters.as_str().strip_prefix("[:");
    if let Some((name, behind)) = named.and_then(|named| named.split_once(":]")) {
        if !NAMED.contains(&name.strip_prefix('^').unwrap_or(name)) {
            let known = NAMED.join(", ");
            return Err(format!(
                "unknown character class `[:{name}:]`; expected one of {known}"
            ));
        }
        written.push_str(&format!("[:{name}:]"));
        *letters = behind.chars();
        return Ok(false);
    }
    match letters.next() {
        Some('\\') => return Ok(escaped(letters, written)),
        Some(letter @ ('[' | ']' | '&' | '~' | '-')) => written.extend(['\\', letter]),
        letter => written.extend(letter),
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_mean_what_they_mean_to_re2() {
        for (pattern, expected) in [
            ("[]a-c-]", r"[\]a-c\-]"),
            ("[^]a]", r"[^\]a]"),
            (r"[a-z-\d]", r"[a-z\-[0-9]]"),
            (r"[\pL-\d]", r"[\pL\-[0-9]]"),
            (r"[\x{41}-\x5A]", r"[\x{41}-\x5A]"),
            ("[+--]", r"[+-\-]"),
            // No name ends here, so that it is a bracket like any other letter.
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
