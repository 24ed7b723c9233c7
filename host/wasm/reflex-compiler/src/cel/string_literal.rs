//! Lexes string and bytes literals and their escapes. Source: "String and Bytes Values" in the
//! CEL language definition.

use super::Problem;
use super::token::Kind;

/// Lexes the literal that starts at byte `offset`, if any, and returns it with its end offset.
pub fn read(text: &str, offset: usize) -> Option<Result<(Kind, usize), Problem>> {
    let mut bytes = false;
    let mut raw = false;
    let mut start = offset;
    let letter = |at: usize| text.as_bytes().get(at).copied();
    if matches!(letter(start), Some(b'b' | b'B')) {
        bytes = true;
        start += 1;
    }
    if matches!(letter(start), Some(b'r' | b'R')) {
        raw = true;
        start += 1;
    }
    let rest = text.get(start..)?;
    let quote = ["\"\"\"", "'''", "\"", "'"]
        .into_iter()
        .find(|quote| rest.starts_with(quote))?;
    let mut reader = Reader {
        text,
        next: start + quote.len(),
        bytes,
        value: Vec::new(),
    };
    Some(reader.until(quote, raw, offset).map(|()| {
        let end = reader.next;
        let kind = if bytes {
            Kind::Bytes(reader.value)
        } else {
            // The reader appends only complete characters, so this is lossless.
            Kind::Text(String::from_utf8_lossy(&reader.value).into_owned())
        };
        (kind, end)
    }))
}

struct Reader<'a> {
    text: &'a str,
    /// The next byte to be read.
    next: usize,
    bytes: bool,
    value: Vec<u8>,
}

impl Reader<'_> {
    fn until(&mut self, quote: &str, raw: bool, begin: usize) -> Result<(), Problem> {
        let open = || {
            let message = format!("unterminated string: missing closing `{quote}`");
            Problem::new(begin..begin + 1, message)
        };
        loop {
            let rest = self.text.get(self.next..).unwrap_or_default();
            if rest.starts_with(quote) {
                self.next += quote.len();
                return Ok(());
            }
            let letter = rest.chars().next().ok_or_else(open)?;
            if quote.len() == 1 && matches!(letter, '\n' | '\r') {
                return Err(open());
            }
            if letter == '\\' && !raw {
                self.escape()?;
            } else {
                self.next += letter.len_utf8();
                self.put(letter);
            }
        }
    }

    fn put(&mut self, letter: char) {
        self.value
            .extend(letter.encode_utf8(&mut [0; 4]).as_bytes());
    }

    fn escape(&mut self) -> Result<(), Problem> {
        let begin = self.next;
        let rest = self.text.get(begin + 1..).unwrap_or_default();
        let letter = rest.chars().next().unwrap_or_default();
        let simple = match letter {
            '\\' | '?' | '"' | '\'' | '`' => Some(letter),
            'a' => Some('\x07'),
            'b' => Some('\x08'),
            'f' => Some('\x0c'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'v' => Some('\x0b'),
            _ => None,
        };
        if let Some(letter) = simple {
            self.next = begin + 2;
            self.put(letter);
            return Ok(());
        }
        let code = match letter {
            'x' | 'X' => self.code(begin + 2, 2, 16),
            '0'..='3' => self.code(begin + 1, 3, 8),
            'u' if !self.bytes => self.code(begin + 2, 4, 16).map(|code| self.paired(code)),
            'U' if !self.bytes => self.code(begin + 2, 8, 16),
            _ => None,
        };
        let put = code.and_then(|code| {
            if self.bytes {
                self.value.push(u8::try_from(code).ok()?);
            } else {
                self.put(char::from_u32(code)?);
            }
            Some(())
        });
        put.ok_or_else(|| {
            let end = begin + 1 + letter.len_utf8();
            let written = self.text.get(begin..end).unwrap_or("\\");
            Problem::new(begin..end, format!("invalid escape sequence `{written}`"))
                .hint("write `\\\\` for a literal backslash, or use a raw string: r'…'")
        })
    }

    /// Consumes `count` digits starting at byte `from`.
    fn code(&mut self, from: usize, count: usize, radix: u32) -> Option<u32> {
        let digits = self.text.get(from..from + count)?;
        if !digits.chars().all(|digit| digit.is_digit(radix)) {
            return None;
        }
        self.next = from + count;
        u32::from_str_radix(digits, radix).ok()
    }

    /// Combines a high surrogate with the low surrogate that follows it, if there is one.
    fn paired(&mut self, first: u32) -> u32 {
        let begin = self.next;
        if (0xD800..0xDC00).contains(&first)
            && self.text.get(begin..begin + 2) == Some("\\u")
            && let Some(second @ 0xDC00..0xE000) = self.code(begin + 2, 4, 16)
        {
            return 0x1_0000 + ((first - 0xD800) << 10) + (second - 0xDC00);
        }
        self.next = begin;
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn strings_follow_the_language_definition() {
        for (text, expected) in [
            (r#""""#, ""),
            (r#"'""'"#, r#""""#),
            ("'''x''x'''", "x''x"),
            (r#""\"""#, "\""),
            (r#""\\""#, "\\"),
            (r#"r"\\""#, "\\\\"),
            ("'''a\nb'''", "a\nb"),
            (r#""\303\277""#, "Ã¿"),
            (r#""\377\xFF""#, "ÿÿ"),
            (r#""\u00e9\U0001F600""#, "é😀"),
            (r#""\ud83d\ude00""#, "😀"),
            (r#"'\a\?\`'"#, "\u{7}?`"),
        ] {
            let (kind, end) = read(text, 0).unwrap().unwrap();
            assert_eq!(
                (kind, end),
                (Kind::Text(expected.into()), text.len()),
                "{text}"
            );
        }
    }

    #[test]
    fn bytes_are_octets_where_escaped_and_utf8_elsewhere() {
        for (text, expected) in [
            (r#"b"ÿ""#, &[195_u8, 191][..]),
            (r#"b"\303\277""#, &[195, 191]),
            (r#"B'\xFF'"#, &[255]),
            (r#"br'\x'"#, b"\\x"),
        ] {
            let (kind, _) = read(text, 0).unwrap().unwrap();
            assert_eq!(kind, Kind::Bytes(expected.into()), "{text}");
        }
    }

    #[test]
    fn invalid_strings_report_their_position() {
        for (text, at) in [
            ("'abc", 0..1),
            ("'a\nb'", 0..1),
            (r"'a\d'", 2..4),
            (r"b'\u00e9'", 2..4),
            (r"'\ud800'", 1..3),
            (r"'\x4'", 1..3),
            (r"'\400'", 1..3),
        ] {
            assert_eq!(read(text, 0).unwrap().unwrap_err().at, at, "{text}");
        }
        assert_eq!(read("abc", 0), None);
    }

    proptest! {
        #[test]
        fn no_text_makes_the_reader_panic(text in "[bBrR]{0,2}('|\"|''')(\\PC|[\\\\xuU0-9a\n'\"]){0,20}") {
            let _ = read(&text, 0);
        }
    }
}
