//! Decodes text files as editors and shells save them: UTF-8 with or without a byte order
//! mark, and UTF-16 with one, which Windows PowerShell writes for `>`.

use std::borrow::Cow;

use crate::node::Mistake;

/// The text of a file, without its byte order mark. Line endings are left as they are.
///
/// # Errors
/// The position of the first byte that is not valid in the file's encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Mistake> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes).map(Cow::Owned),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes).map(Cow::Owned),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => utf8(rest).map(Cow::Borrowed),
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, Mistake> {
    std::str::from_utf8(bytes).map_err(|error| {
        let valid = bytes.get(..error.valid_up_to()).unwrap_or_default();
        invalid_after(&String::from_utf8_lossy(valid), "UTF-8")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Mistake> {
    let (pairs, odd_byte) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(character.map_err(|_| invalid_after(&text, "UTF-16"))?);
    }
    match odd_byte {
        [] => Ok(text),
        _ => Err(invalid_after(&text, "UTF-16")),
    }
}

fn invalid_after(valid: &str, encoding: &str) -> Mistake {
    let line = valid.rsplit('\n').next().unwrap_or_default();
    Mistake {
        line: valid.matches('\n').count() as u64 + 1,
        column: line.chars().count() as u64 + 1,
        path: String::new(),
        message: format!("invalid {encoding} character; save the file as UTF-8"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn every_encoding_gives_the_same_text(text in "[a-z][\\PC\r\n]{0,40}") {
            let marked = format!("\u{feff}{text}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                prop_assert_eq!(decode(bytes).unwrap(), text.as_str());
            }
        }
    }

    #[test]
    fn an_invalid_byte_is_reported_with_its_position() {
        let mistake = decode(b"a: 1\nb: caf\xe9\n").unwrap_err();
        assert_eq!((mistake.line, mistake.column), (2, 7));
        let mistake = decode(b"\xff\xfea\0b").unwrap_err();
        assert!(mistake.message.contains("UTF-16"), "{mistake}");
    }
}
