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

/// Checks a text whole, and in every split. A stream may send `sent_max` bytes of a match.
fn check_streams(marked: &str, sent_max: usize) {
    check(Secret, marked);
    let text = marked.replace(['«', '»'], "");
    let every: Vec<usize> = (0..=text.len()).collect();
    let finders = [Finder::Detector(Secret)];
    let whole = streamed(&finders, &text, &[]);
    for cuts in every.chunks(1).chain([&every[..]]) {
        let found = streamed(&finders, &text, cuts);
        let fits = |(own, whole): (&(usize, usize), &(usize, usize))| {
            own.1 == whole.1 && (whole.0..=whole.0 + sent_max).contains(&own.0)
        };
        let is_alike = found.len() == whole.len() && found.iter().zip(&whole).all(fits);
        assert!(is_alike, "{text:?} {cuts:?}: {found:?} {whole:?}");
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
            check_streams(&place.replace('#', &key), 15);
        }
    }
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
            check_streams(&text, 15);
        }
    }
    check_streams(&format!("x = \"«{a}\\n\" +\n\"{b}\\n\" +\n\"{end}»\""), 15);
    let certificate = format!("MIIDdz{}", generated(6, 58));
    check(
        Secret,
        &format!("{certificate}\n{a}\n-----END CERTIFICATE-----"),
    );
    check(Secret, &format!("A key ends with the line\n{end}"));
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
        check_streams(&diff.replace("NEW", "Qw8rty7Zz91xK2p4"), 0);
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
