//! A JSON tree that rejects duplicate keys and serialises canonically (RFC 8785, JCS).

use std::fmt;

use serde::de::{Deserializer, Error as _, MapAccess, SeqAccess, Visitor};

/// Bytes of a document, at most. Agents' cards are smaller.
pub const BYTES_MAX: usize = 1024 * 1024;

/// A JSON value whose objects have each name once.
#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A number, as the double that it means. Source: RFC 8785 §3.2.2.3.
    Number(f64),
    /// Text
    Text(String),
    /// An array
    Array(Vec<Json>),
    /// An object; names as they came.
    Object(Vec<(String, Json)>),
}

/// A document has not one clear meaning.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// More than [`BYTES_MAX`].
    #[error("it is larger than {BYTES_MAX} bytes")]
    TooLarge,
    /// Not JSON, nested deeper than 128, or a name given twice in one object.
    #[error("invalid JSON: {0}")]
    Syntax(String),
}

impl Json {
    /// Reads a document.
    ///
    /// # Errors
    /// See [`Unreadable`].
    pub fn read(bytes: &[u8]) -> Result<Self, Unreadable> {
        if bytes.len() > BYTES_MAX {
            return Err(Unreadable::TooLarge);
        }
        serde_json::from_slice(bytes).map_err(|error| Unreadable::Syntax(error.to_string()))
    }

    /// A member of an object.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Self> {
        let Self::Object(members) = self else {
            return None;
        };
        let found = members.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value)
    }

    /// The text, if it is one.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The one way in which RFC 8785 writes it.
    #[must_use]
    pub fn canonical(&self) -> String {
        let mut out = String::new();
        self.write(&mut out);
        out
    }

    fn write(&self, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(truth) => out.push_str(if *truth { "true" } else { "false" }),
            Self::Number(number) => write_number(*number, out),
            Self::Text(text) => write_text(text, out),
            Self::Array(elements) => {
                out.push('[');
                for (index, element) in elements.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    element.write(out);
                }
                out.push(']');
            }
            Self::Object(members) => {
                // By UTF-16 code units, which is not the order of code points.
                let mut members: Vec<&(String, Self)> = members.iter().collect();
                members.sort_by(|(a, _), (b, _)| a.encode_utf16().cmp(b.encode_utf16()));
                out.push('{');
                for (index, (name, value)) in members.into_iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    write_text(name, out);
                    out.push(':');
                    value.write(out);
                }
                out.push('}');
            }
        }
    }
}

/// RFC 8785 §3.2.2.2: the two characters that must be escaped, and controls.
fn write_text(text: &str, out: &mut String) {
    out.push('"');
    for char in text.chars() {
        match char {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            control if control < ' ' => out.push_str(&format!("\\u{:04x}", u32::from(control))),
            char => out.push(char),
        }
    }
    out.push('"');
}

/// ECMA-262 §6.1.6.1.20, `Number::toString`, from the shortest digits that mean the
/// number, which Rust gives.
fn write_number(number: f64, out: &mut String) {
    if number == 0.0 {
        out.push('0');
        return;
    }
    if number < 0.0 {
        out.push('-');
    }
    let shortest = format!("{:e}", number.abs());
    // Of two that are as short and as near, ECMAScript takes the even one.
    let digits = shortest.bytes().take_while(|byte| *byte != b'e');
    let more = digits.filter(u8::is_ascii_digit).count().saturating_sub(1);
    let nearest = format!("{:.more$e}", number.abs());
    let shortest = match nearest.parse::<f64>() {
        Ok(same) if same == number.abs() => nearest,
        _ => shortest,
    };
    let (digits, exponent) = shortest.split_once('e').unwrap_or((&shortest, "0"));
    let digits: String = digits.chars().filter(|char| *char != '.').collect();
    // Where the point stands, counted from before the first digit.
    let point = exponent.parse::<i32>().unwrap_or_default() + 1;
    let zeros = |count: i32| "0".repeat(usize::try_from(count).unwrap_or_default());
    let split = |at: i32| digits.split_at_checked(usize::try_from(at).unwrap_or(usize::MAX));
    match point {
        -5..=0 => out.push_str(&format!("0.{}{digits}", zeros(-point))),
        1..=21 => match split(point) {
            Some((whole, "")) => out.push_str(whole),
            Some((whole, fraction)) => out.push_str(&format!("{whole}.{fraction}")),
            None => {
                let count = i32::try_from(digits.len()).unwrap_or(i32::MAX);
                out.push_str(&format!("{digits}{}", zeros(point - count)));
            }
        },
        _ => {
            let sign = if point > 0 { '+' } else { '-' };
            let exponent = (point - 1).abs();
            match split(1) {
                Some((first, rest)) if !rest.is_empty() => {
                    out.push_str(&format!("{first}.{rest}e{sign}{exponent}"));
                }
                _ => out.push_str(&format!("{digits}e{sign}{exponent}")),
            }
        }
    }
}

impl<'de> serde::Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        source.deserialize_any(Reader)
    }
}

struct Reader;

impl<'de> Visitor<'de> for Reader {
    type Value = Json;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, truth: bool) -> Result<Json, E> {
        Ok(Json::Bool(truth))
    }

    // Both roundings are to the nearest double, as for any parser of JSON.
    fn visit_i64<E>(self, number: i64) -> Result<Json, E> {
        Ok(Json::Number(number as f64))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Json, E> {
        Ok(Json::Number(number as f64))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Json, E> {
        Ok(Json::Number(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Json, E> {
        Ok(Json::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Json, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = seq.next_element()? {
            elements.push(element);
        }
        Ok(Json::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Json, A::Error> {
        let mut members: Vec<(String, Json)> = Vec::new();
        while let Some(member) = map.next_entry()? {
            members.push(member);
        }
        let mut names: Vec<&str> = members.iter().map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        let twice = names.iter().zip(names.iter().skip(1)).find(|(a, b)| a == b);
        if let Some((name, _)) = twice {
            let name: String = name.chars().take(64).collect();
            return Err(A::Error::custom(format!("duplicate key `{name}`")));
        }
        Ok(Json::Object(members))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn canonical(text: &str) -> String {
        Json::read(text.as_bytes()).unwrap().canonical()
    }

    #[test]
    fn numbers_are_written_as_rfc_8785_shows_them() {
        // Appendix B, by the bits of the double.
        for (bits, text) in [
            (0x0000_0000_0000_0000, "0"),
            (0x8000_0000_0000_0000, "0"),
            (0x0000_0000_0000_0001, "5e-324"),
            (0x8000_0000_0000_0001, "-5e-324"),
            (0x7fef_ffff_ffff_ffff, "1.7976931348623157e+308"),
            (0xffef_ffff_ffff_ffff, "-1.7976931348623157e+308"),
            (0x4340_0000_0000_0000, "9007199254740992"),
            (0xc340_0000_0000_0000, "-9007199254740992"),
            (0x4430_0000_0000_0000, "295147905179352830000"),
            (0x44b5_2d02_c7e1_4af5, "9.999999999999997e+22"),
            (0x44b5_2d02_c7e1_4af6, "1e+23"),
            (0x44b5_2d02_c7e1_4af7, "1.0000000000000001e+23"),
            (0x444b_1ae4_d6e2_ef4e, "999999999999999700000"),
            (0x444b_1ae4_d6e2_ef4f, "999999999999999900000"),
            (0x444b_1ae4_d6e2_ef50, "1e+21"),
            (0x3eb0_c6f7_a0b5_ed8c, "9.999999999999997e-7"),
            (0x3eb0_c6f7_a0b5_ed8d, "0.000001"),
            (0x41b3_de43_5555_5553, "333333333.3333332"),
            (0x41b3_de43_5555_5554, "333333333.33333325"),
            (0x41b3_de43_5555_5555, "333333333.3333333"),
            (0x41b3_de43_5555_5556, "333333333.3333334"),
            (0x41b3_de43_5555_5557, "333333333.33333343"),
            (0xbecb_f647_612f_3696, "-0.0000033333333333333333"),
            (0x4314_3ff3_c1cb_0959, "1424953923781206.2"),
        ] {
            let number = Json::Number(f64::from_bits(bits));
            assert_eq!(number.canonical(), text, "{bits:016x}");
        }
    }

    #[test]
    fn a_document_is_written_as_rfc_8785_shows_it() {
        // §3.2.2 and §3.2.3.
        let values = r#"{
            "numbers": [333333333.33333329, 1E30, 4.50, 2e-3, 0.000000000000000000000000001],
            "string": "\u20ac$\u000F\u000aA'\u0042\u0022\u005c\\\"\/",
            "literals": [null, true, false]
        }"#;
        assert_eq!(
            canonical(values),
            "{\"literals\":[null,true,false],\"numbers\":[333333333.3333333,1e+30,4.5,0.002,1e-27],\
             \"string\":\"€$\\u000f\\nA'B\\\"\\\\\\\\\\\"/\"}"
        );
        let names = r#"{"\u20ac": "Euro Sign", "\r": "Carriage Return", "\ufb33": "Hebrew Letter Dalet With Dagesh",
            "1": "One", "\ud83d\ude00": "Emoji: Grinning Face", "\u0080": "Control", "\u00f6": "Latin Small Letter O With Diaeresis"}"#;
        let Json::Object(members) = Json::read(canonical(names).as_bytes()).unwrap() else {
            panic!("no object");
        };
        let order: Vec<&str> = members.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(order, ["\r", "1", "\u{80}", "ö", "€", "😀", "\u{fb33}"]);
    }

    #[test]
    fn what_has_two_meanings_or_none_is_refused() {
        for (text, why) in [
            (r#"{"a":{"b":1,"\u0062":2}}"#, "duplicate key `b`"),
            (r#""\ud800""#, "hex escape"),
            ("[1,]", "trailing comma"),
            ("1e999", "out of range"),
            (&"[".repeat(200), "recursion"),
        ] {
            let error = Json::read(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(why), "{text:.20}: {error}");
        }
        let long = vec![b' '; BYTES_MAX + 1];
        assert_eq!(Json::read(&long), Err(Unreadable::TooLarge));
    }

    pub(crate) fn any_json() -> impl Strategy<Value = Json> {
        let leaf = prop_oneof![
            Just(Json::Null),
            any::<bool>().prop_map(Json::Bool),
            any::<f64>()
                .prop_filter("JSON has it", |number| number.is_finite())
                .prop_map(|number| Json::Number(number + 0.0)),
            "\\PC{0,8}|[\\x00-\\x1f\"\\\\]{0,3}".prop_map(Json::Text),
        ];
        leaf.prop_recursive(4, 32, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Json::Array),
                prop::collection::btree_map("\\PC{0,4}", inner, 0..5)
                    .prop_map(|members| Json::Object(members.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn what_is_written_means_the_same_and_is_written_so_again(json in any_json()) {
            let text = json.canonical();
            let again = Json::read(text.as_bytes()).unwrap();
            prop_assert_eq!(again.canonical(), text.clone());
            let ours: serde_json::Value = serde_json::from_str(&text).unwrap();
            let theirs: serde_json::Value = serde_json::from_str(&again.canonical()).unwrap();
            prop_assert_eq!(ours, theirs);
        }

        #[test]
        fn a_number_keeps_every_bit(number in any::<f64>().prop_filter("JSON has it", |n| n.is_finite())) {
            let text = Json::Number(number).canonical();
            prop_assert_eq!(text.parse::<f64>().unwrap(), number, "{}", text);
        }
    }
}
