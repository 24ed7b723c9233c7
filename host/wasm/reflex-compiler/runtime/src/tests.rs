//! Native tests of the runtime functions. The compiler crate tests them inside components and
//! against the CEL conformance vectors.

use std::boxed::Box;
use std::format;
use std::string::{String, ToString};
use std::vec;
use std::vec::Vec;

use crate::*;

fn arena(bytes: usize) -> Arena {
    Arena::new(Box::leak(vec![0; bytes].into_boxed_slice()))
}

fn shown(value: impl Show) -> String {
    string(&arena(400), &[&value]).unwrap().to_string()
}

#[test]
fn doubles_have_the_same_digits_as_in_rust() {
    let check = |number: f64| {
        // Rust's digits are the reference; only the switch to an exponent differs in CEL.
        let text = shown(number);
        assert_eq!(
            text.parse::<f64>().unwrap().to_bits(),
            number.to_bits(),
            "{text}"
        );
        let digits = |text: &str| {
            let mantissa = text.split('e').next().unwrap().replace(['.', '-'], "");
            mantissa.trim_matches('0').to_string()
        };
        assert_eq!(digits(&text), digits(&format!("{number:e}")), "{text}");
    };
    for power in -1_074..1_024 {
        let number = 2_f64.powi(power);
        for near in [number, number.next_up(), number.next_down()] {
            check(near);
        }
    }
    // A linear congruential generator covers arbitrary bit patterns.
    let mut bits = 1_u64;
    for _ in 0..20_000 {
        bits = bits
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let number = f64::from_bits(bits);
        if number.is_finite() {
            check(number);
            check((bits >> 40) as f64 / 1_000.0);
        }
    }
}

#[test]
fn values_are_formatted_as_strings() {
    let double: [(f64, &str); 14] = [
        (0.0, "0"),
        (-0.0, "-0"),
        (1.0, "1"),
        (0.3, "0.3"),
        (-4.5e-3, "-0.0045"),
        (0.0001, "0.0001"),
        (0.00001, "1e-05"),
        (123.456, "123.456"),
        (1e20, "100000000000000000000"),
        (1e21, "1e+21"),
        (6.022_14e23, "6.02214e+23"),
        (f64::MAX, "1.7976931348623157e+308"),
        (f64::NAN, "NaN"),
        (f64::NEG_INFINITY, "-Infinity"),
    ];
    for (number, text) in double {
        assert_eq!(shown(number), text);
    }
    assert_eq!(shown(i64::MIN), i64::MIN.to_string());
    assert_eq!(shown(0_i64), "0");
    assert_eq!(shown(u64::MAX), u64::MAX.to_string());
    for (span, text) in [
        (seconds(90), "90s"),
        (milliseconds(-1_500), "-1.5s"),
        (nanoseconds(1), "0.000000001s"),
        (Span(i64::MIN), "-9223372036.854775808s"),
    ] {
        assert_eq!(shown(span), text);
    }
}

#[test]
fn a_payload_is_valid_json_for_any_content() {
    let arena = arena(400);
    let text = "a \"quote\", a \\, a\nline, \u{1} and ☃";
    let object = object(
        &arena,
        &[
            ("text", &text),
            ("n", &f64::INFINITY),
            (
                "at",
                &Timestamp {
                    seconds: 0,
                    nanoseconds: 0,
                },
            ),
        ],
    );
    assert_eq!(
        object.unwrap(),
        "{\"text\":\"a \\\"quote\\\", a \\\\, a\\nline, \\u0001 and ☃\",\
         \"n\":\"Infinity\",\"at\":\"1970-01-01T00:00:00Z\"}"
    );
    assert_eq!(crate::object(&arena, &[]).unwrap(), "{}");
}

#[test]
fn calendar_fields_are_correct_for_ten_thousand_years() {
    let mut day = Timestamp {
        seconds: -62_135_596_800,
        nanoseconds: 0,
    };
    let mut expected = (1, 0, 1);
    for weekday in (1..=6).chain([0]).cycle() {
        let date = calendar(day, 0);
        assert_eq!((date.year, date.month, date.date), expected);
        assert_eq!(date.day_of_week, weekday);
        let [year, month] = [date.year, date.month + 1];
        assert_eq!(utc([year, month, date.date], [0, 0, 0], 0), day);
        let first = date.month == 0 && date.date == 1;
        assert_eq!(date.day_of_year == 0, first);
        if date.day_of_year == 364 {
            let text = shown(day);
            assert_eq!(timestamp(text.as_str()), Ok(day), "{text}");
        }
        let Ok(next) = add(day, seconds(86_400)) else {
            assert_eq!(expected, (9_999, 11, 31));
            return;
        };
        day = next;
        let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
        let longest = [
            31,
            28 + i64::from(leap),
            31,
            30,
            31,
            30,
            31,
            31,
            30,
            31,
            30,
            31,
        ];
        expected = match expected {
            (y, m, d) if d < longest[m as usize] => (y, m, d + 1),
            (y, 11, _) => (y + 1, 0, 1),
            (y, m, _) => (y, m + 1, 1),
        };
    }
}

#[test]
fn timestamps_and_durations_are_parsed() {
    let hour = 3_600;
    for (text, expected) in [
        ("0", Ok(seconds(0))),
        ("-1.5h", Ok(seconds(-5_400))),
        ("1h30m", Ok(seconds(5_400))),
        ("1h34us", Ok(Span(hour * 1_000_000_000 + 34_000))),
        ("0.1s", Ok(milliseconds(100))),
        (".5ms", Ok(nanoseconds(500_000))),
        ("+2m", Ok(seconds(120))),
        ("1.µs", Ok(nanoseconds(1_000))),
        ("-9223372036854775808ns", Err(Fault::Range)),
        ("9223372036.854775807s", Ok(Span(i64::MAX))),
        ("9223372036.854775808s", Err(Fault::Range)),
        ("320000000000s", Err(Fault::Range)),
        ("", Err(Fault::Unreadable)),
        ("-", Err(Fault::Unreadable)),
        ("1", Err(Fault::Unreadable)),
        ("s", Err(Fault::Unreadable)),
        (".s", Err(Fault::Unreadable)),
        ("1d", Err(Fault::Unreadable)),
        ("1 s", Err(Fault::Unreadable)),
    ] {
        assert_eq!(duration(text), expected, "{text}");
    }
    let at = |seconds, nanoseconds| {
        Ok(Timestamp {
            seconds,
            nanoseconds,
        })
    };
    for (text, expected) in [
        ("1970-01-01T00:00:00Z", at(0, 0)),
        ("1969-12-31T23:59:59.5Z", at(-1, 500_000_000)),
        ("2023-08-26T12:39:00-07:00", at(1_693_078_740, 0)),
        ("0001-01-01T00:00:00+00:01", Err(Fault::Range)),
        ("0000-01-01T00:00:00Z", Err(Fault::Range)),
        ("2023-02-29T00:00:00Z", Err(Fault::Unreadable)),
        ("2023-13-01T00:00:00Z", Err(Fault::Unreadable)),
        ("2023-01-01T24:00:00Z", Err(Fault::Unreadable)),
        ("2023-01-01T00:00:00", Err(Fault::Unreadable)),
        ("2023-01-01T00:00:00.Z", Err(Fault::Unreadable)),
        ("2023-01-01T00:00:00Z ", Err(Fault::Unreadable)),
    ] {
        assert_eq!(timestamp(text), expected, "{text}");
    }
}

#[test]
fn time_arithmetic_works_up_to_the_range_limits() {
    let last = utc([9_999, 12, 31], [23, 59, 59], 999_999_999);
    let first = utc([1, 1, 1], [0, 0, 0], 0);
    assert_eq!(add(last, nanoseconds(1)), Err(Fault::Range));
    assert_eq!(subtract(first, nanoseconds(1)), Err(Fault::Range));
    assert_eq!(subtract(last, first), Err(Fault::Range));
    for span in [0, 1, -1, 999_999_999, i64::MAX, i64::MIN] {
        let zero = Timestamp {
            seconds: 0,
            nanoseconds: 7,
        };
        let shifted = add(zero, Span(span)).unwrap();
        assert_eq!(subtract(shifted, zero), Ok(Span(span)));
        assert_eq!(subtract(shifted, Span(span)), Ok(zero));
    }
}

#[test]
fn integers_never_wrap() {
    for (result, expected) in [
        (add(i64::MAX, 1), Err(Fault::Range)),
        (subtract(i64::MIN, 1), Err(Fault::Range)),
        (multiply(i64::MIN, -1), Err(Fault::Range)),
        (divide(i64::MIN, -1), Err(Fault::Range)),
        (remainder(i64::MIN, -1), Err(Fault::Range)),
        (negate(i64::MIN), Err(Fault::Range)),
        (divide(1, 0), Err(Fault::Zero)),
        (remainder(-3, 5), Ok(-3)),
        (int(f64::NAN), Err(Fault::Range)),
        (int(-9_223_372_036_854_775_808.0), Err(Fault::Range)),
        (int(-7.9), Ok(-7)),
        (int("9223372036854775808"), Err(Fault::Unreadable)),
    ] {
        assert_eq!(result, expected);
    }
    assert_eq!(uint(-0.5), Err(Fault::Range));
    assert_eq!(uint(-0.0), Ok(0));
    assert_eq!(uint(-1.0), Err(Fault::Range));
    assert_eq!(uint(18_446_744_073_709_551_616.0), Err(Fault::Range));
}

#[test]
fn a_deciding_operand_absorbs_a_fault() {
    let fault = Err(Fault::Zero);
    let full = Err(Fault::Memory);
    for (a, b, both, either) in [
        (fault, Ok(false), Ok(false), fault),
        (fault, Ok(true), fault, Ok(true)),
        (Ok(false), fault, Ok(false), fault),
        (Ok(true), fault, fault, Ok(true)),
        (fault, Err(Fault::Key), fault, fault),
        (fault, full, full, full),
        (full, fault, full, full),
    ] {
        assert_eq!(and(|| a, || b), both, "{a:?} && {b:?}");
        assert_eq!(or(|| a, || b), either, "{a:?} || {b:?}");
        let pair: &[_] = &[a, b];
        assert_eq!(try_every(pair, |x| x), both);
        assert_eq!(try_any(pair, |x| x), either);
    }
}

#[test]
fn strings_are_split_and_joined() {
    let arena = arena(4_000);
    for (text, by) in [("a,b,,c", ","), ("ñañ", "ñ"), ("", ","), ("abc", "abc")] {
        let expected: Vec<_> = text.split(by).collect();
        assert_eq!(split(&arena, text, by), Ok(&expected[..]));
        assert_eq!(join(&arena, &expected, by), Ok(text));
        assert_eq!(replace(&arena, text, by, "-"), Ok(&*text.replace(by, "-")));
    }
    assert_eq!(split(&arena, "ñaß", ""), Ok(&["ñ", "a", "ß"][..]));
    assert_eq!(split(&arena, "", ""), Ok(&[][..]));
    assert_eq!(replace(&arena, "ñaß", "", "-"), Ok("-ñ-a-ß-"));
    assert_eq!(upper_ascii(&arena, "tacoCαt"), Ok("TACOCαT"));
    assert_eq!(size("fiance\u{301}"), 7);
}

#[test]
fn an_exhausted_arena_faults_and_keeps_its_contents() {
    let arena = arena(16);
    let kept = arena.keep([1_u8, 2, 3]).unwrap();
    assert_eq!(
        string(&arena, &[&"more than there is room for"]),
        Err(Fault::Memory)
    );
    assert_eq!(arena.keep([0_u64; 2]), Err(Fault::Memory));
    assert_eq!(kept, [1, 2, 3]);
    // Finishing a list frees its unused capacity.
    assert_eq!(filter(&arena, kept, |byte| Ok(byte > 2)), Ok(&[3][..]));
    assert_eq!(string(&arena, &[&"12 bytes fit"]), Ok("12 bytes fit"));
}

#[test]
fn two_texts_can_be_written_at_once() {
    let arena = arena(64);
    let mut a = arena.text();
    let mut b = arena.text();
    for word in ["one ", "two ", "three"] {
        a.add(word).unwrap();
        b.add(word).unwrap();
    }
    assert_eq!((a.done(), b.done()), ("one two three", "one two three"));
}

#[test]
fn memory_changes_only_if_a_value_differs() {
    let arena = arena(4_000);
    let entry = |name, value| Entry {
        name,
        value: Value::Int(value),
    };
    let old = [entry("a", 1), entry("b", 2)];
    let with = |updates: &[_]| Memory(&old).with(&arena, updates).unwrap();
    assert_eq!(with(&[]), Maybe::None);
    assert_eq!(with(&[entry("a", 1)]), Maybe::None);
    assert_eq!(with(&[entry("a", 5), entry("a", 1)]), Maybe::None);
    let new = [entry("a", 1), entry("b", 3), entry("c", 4)];
    assert_eq!(
        with(&[entry("c", 0), entry("b", 3), entry("c", 4)]),
        Maybe::Some(&new[..])
    );
}

#[test]
fn maps_are_equal_whatever_their_order() {
    let arena = arena(4_000);
    let map = |pairs| Map::new(&arena, pairs).unwrap();
    let one = map([("a", 1), ("b", 2)]);
    assert_eq!(one, map([("b", 2), ("a", 1)]));
    assert_ne!(one, map([("b", 2), ("c", 1)]));
    assert_eq!((one.get("b"), one.get("c")), (Ok(2), Err(Fault::Key)));
    let twice = Map::new(&arena, [("a", 1), ("a", 2)]);
    assert_eq!(twice.unwrap_err(), Fault::Twice);
}
