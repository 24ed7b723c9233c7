//! Keys without a prefix or a `BEGIN` line, and the lines of a diff.

use std::format;
use std::string::String;
use std::vec::Vec;

use super::{Finder, Phone, Secret, check, check_lines, streamed};
use crate::detect_vendors::{Body, PREFIXES};

/// Returns `length` letters and digits, which depend on `seed`.
fn generated(mut seed: u64, length: usize) -> String {
    const ALPHABET: &[u8] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
    let next = |_| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        char::from(ALPHABET[(seed >> 33) as usize % ALPHABET.len()])
    };
    (0..length).map(next).collect()
}

/// Checks a text whole, and in every split.
fn check_streams(marked: &str) {
    check(Secret, marked);
    let text = marked.replace(['«', '»'], "");
    let every: Vec<usize> = (0..=text.len()).collect();
    let finders = [Finder::Detector(Secret)];
    let whole = streamed(&finders, &text, &[]);
    for cuts in every.chunks(1).chain([&every[..]]) {
        assert_eq!(streamed(&finders, &text, cuts), whole, "{text:?} {cuts:?}");
    }
}

#[test]
fn keys_of_gemini_and_azure_are_found_without_a_name() {
    let mut keys = Vec::from([format!("AQ.{}", generated(1, 50))]);
    for (seed, (marker, body)) in (0..).zip(PREFIXES) {
        if let Body::Marked(before, after) = *body {
            let [before, after] = [before, after].map(|length| generated(seed, length.into()));
            let ends: &[&str] = match *marker {
                "JQQJ9" => &["", "aA=="],
                "7Q~" | "8Q~" => &["", "a~."],
                _ => &["", "=", "=="],
            };
            keys.extend(
                ends.iter()
                    .map(|end| format!("{before}{marker}{after}{end}")),
            );
        }
    }
    for key in keys {
        for place in [
            "«#»",
            "401 with «#» today",
            "f(\"«#»\")",
            "a\\n«#»\\n",
            "\n+«#»\n",
        ] {
            check_streams(&place.replace('#', &key));
        }
    }
    // Its start reads as a word.
    let key = format!("Somewhere{}JQQJ9{}", generated(8, 43), generated(9, 27));
    check_streams(&format!("It is «{key}»."));
    check_streams(&format!("It is «a.b8Q~{}» now", generated(9, 34)));
    let long = generated(2, 90);
    check_lines(&format!(
        "{long}APIMabcdef==\nAQ.short FAQ.{long} 8Q~{long}"
    ));
}

#[test]
fn the_lines_of_a_private_key_are_found_without_its_begin_line() {
    let end = format!("-----END {} KEY-----", "RSA PRIVATE");
    let [a, b] = [3, 4].map(|seed| generated(seed, 64));
    let first = format!("MIIEvQ{}{}", "IBADANBgkq", generated(5, 48));
    for gap in [
        "\n",
        "\r\n  ",
        "\\n",
        "\n12: ",
        "\n    12→",
        "\n-",
        "\n+",
        "\nkey.pem-12-",
    ] {
        for text in [
            format!("$ tail key.pem{gap}«{a}{gap}{b}{gap}Ab=={gap}{end}»{gap}$"),
            format!("a{gap}«{a}{gap}{end}»"),
            format!("a{gap}«{first}{gap}{a}{gap}{b}»{gap}and so on"),
        ] {
            check_streams(&text);
        }
    }
    check_streams(&format!("x = \"«{a}\\n\" +\n\"{b}\\n\" +\n\"{end}»\""));
    let certificate = format!("MIIDdz{}", generated(6, 58));
    check(
        Secret,
        &format!("{certificate}\n{a}\n-----END CERTIFICATE-----"),
    );
    check(Secret, &format!("A key ends with the line\n{end}"));
}

#[test]
fn lines_from_the_middle_of_a_key_are_found_and_other_base64_is_not() {
    let gaps = "\n|\r\n|\\n|\n12:|\n    12→|\n-|\n+|\n |\nkeys/key.pem-12-";
    for (gap, width) in gaps.split('|').flat_map(|gap| [(gap, 64), (gap, 70)]) {
        let [a, b, c] = [3, 4, 5].map(|seed| generated(seed, width));
        let lines = format!("{a}{gap}{b}{gap}{c}");
        for text in [
            format!("«{lines}»"),
            format!(
                "This is what I get from the command sed -n 5,12p key.pem{gap}«{lines}»{gap}$ ls"
            ),
            format!("-----BEGIN CERTIFICATE-----{gap}{lines}{gap}{lines}"),
            format!("{lines}{gap}Ab=={gap}-----END CERTIFICATE-----"),
            format!("data:image/png;base64,{lines}"),
        ] {
            check_streams(&text);
        }
    }
    let [a, b] = [3, 4].map(|seed| generated(seed, 64));
    let text = "VGhpcyBpcyBub3QgYSBrZXksIGJ1dCBhIHRleHQgb2YgNDggYnl0ZXMgaW4gYWxs";
    for other in [
        format!("{a}\nand so on"),
        format!("sha384-{a}\nsha384-{b}\n"),
        format!("first: {a}\nsecond: {b}\n"),
        format!("{a}\n{b}\n").to_lowercase(),
        format!("{a}\n{b}\n").repeat(100),
        format!("{}\n", generated(5, 76)).repeat(3),
        format!("{text}\n{text}\n"),
    ] {
        check(Secret, &other);
    }
}

#[test]
fn both_values_of_a_changed_pair_in_a_diff_are_found() {
    let old = generated(7, 90);
    for diff in [
        "   - name: DB_PASSWORD\n-    value: «OLD»\n+    value: «NEW»\n   - name: A\n-    value: OLD\n+    value: NEW",
        "   - name: API_KEY\r\n-    value: \"«OLD»\"\r\n+    value: \"«NEW»\"\r\n",
        "   - name: DB_PASSWORD\n-    valueFrom:\n-      secretKeyRef:\n-        name: db\n+    value: «NEW»\n",
        "   \"name\": \"DB_PASSWORD\",\n-  \"value\": \"«OLD»\"\n+  \"value\": \"«NEW»\"\n",
        "     8\t   - name: DB_PASSWORD\n     9\t-    value: ${OLD}\n    10\t+    value: «NEW»\n",
    ] {
        let diff = diff.replace("${OLD}", "${X}").replace("OLD", &old);
        check_streams(&diff.replace("NEW", "Qw8rty7Zz91xK2p4"));
    }
}

#[test]
fn the_plus_of_a_diff_makes_no_phone_number() {
    for line in [
        "+192.168.10.100 db",
        "+192.168.10.0/24",
        "+10.20.30.40 8080",
        "+172.16.254.100:5432",
        "+15.01.2024",
        "+2024-01-15 12345",
        "+1700000000000,",
        "«+33.1.99.00.12.34» «+34.612.345.678» «+45.20.00.00.00» «+1-212-555-0100»",
    ] {
        check(Phone, &format!("@@ -1 +1,2 @@\n{line}"));
    }
}
