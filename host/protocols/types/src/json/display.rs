//! Shows untrusted text and JSON to a person, with nothing hidden or rounded.

/// Deeper levels are not indented further, which bounds the size of the output.
const INDENT_LEVELS_MAX: usize = 32;

/// Controls, unusual spaces, and Unicode's `Default_Ignorable_Code_Point`, which includes the
/// bidirectional controls.
fn is_invisible(letter: char) -> bool {
    letter.is_control()
        || (letter.is_whitespace() && letter != ' ')
        || matches!(
            u32::from(letter),
            0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f
                | 0x200b..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f | 0x2800 | 0x3164
                | 0xfe00..=0xfe0f | 0xfeff | 0xffa0 | 0xfff0..=0xfffb | 0x1bca0..=0x1bca3
                | 0x1d173..=0x1d17a | 0xe0000..=0xe0fff
        )
}

/// Replaces control, bidirectional and invisible characters, also newlines, with JSON escapes.
pub fn escape_invisible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_invisible(letter) {
            for unit in letter.encode_utf16(&mut [0; 2]) {
                shown.push_str(&format!("\\u{unit:04x}"));
            }
        } else {
            shown.push(letter);
        }
    }
    shown
}

/// Indents valid JSON. Numbers, the order of keys and duplicate keys stay as written. Strings
/// lose needless escapes, and pass through [`escape_invisible`].
pub fn indented(json: &str) -> String {
    let mut shown = String::new();
    let mut depth = 0_usize;
    let mut previous = ' ';
    let mut letters = json.chars();
    while let Some(letter) = letters.find(|letter| !letter.is_ascii_whitespace()) {
        let has_opened = matches!(previous, '{' | '[');
        let closes = matches!(letter, '}' | ']');
        depth = (depth + usize::from(has_opened)).saturating_sub(usize::from(closes));
        if previous == ',' || has_opened != closes {
            shown.push('\n');
            shown.push_str(&"  ".repeat(depth.min(INDENT_LEVELS_MAX)));
        }
        match letter {
            '"' => shown.push_str(&escape_invisible(&read_string(&mut letters))),
            ':' => shown.push_str(": "),
            _ => shown.push(letter),
        }
        previous = letter;
    }
    shown
}

/// Reads a string after its opening quote, and returns it quoted.
fn read_string(letters: &mut std::str::Chars<'_>) -> String {
    let mut written = String::from('"');
    while let Some(letter) = letters.next() {
        written.push(letter);
        match letter {
            '\\' => written.extend(letters.next()),
            '"' => break,
            _ => {}
        }
    }
    // A string with a lone surrogate cannot be decoded, and stays as written.
    let decoded = serde_json::from_str::<String>(&written);
    decoded.map_or(written, |text| serde_json::Value::from(text).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indented_json_hides_and_rounds_nothing() {
        for (json, expected) in [
            (
                r#"{"a":[9007199254740993, 1.10,1e999],"a":{ }}"#,
                "{\n  \"a\": [\n    9007199254740993,\n    1.10,\n    1e999\n  ],\n  \"a\": {}\n}",
            ),
            (r#""\u002e, \"[x]\\""#, r#""., \"[x]\\""#),
            (r#""\ud800""#, r#""\ud800""#),
            (
                "\"é\u{202e}\u{200b}\u{9b}\u{e0041}\\u001b\"",
                r#""é\u202e\u200b\u009b\udb40\udc41\u001b""#,
            ),
        ] {
            assert_eq!(indented(json), expected);
        }
    }
}
