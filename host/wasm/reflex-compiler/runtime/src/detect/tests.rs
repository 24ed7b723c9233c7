use std::format;
use std::string::String;
use std::vec::Vec;

use super::Detector::{self, Card, Email, Iban, Phone, Secret};
use super::detects;

/// Checks that `detector` finds exactly what `«` and `»` enclose.
fn check(detector: Detector, marked: &str) {
    let text = marked.replace(['«', '»'], "");
    let (mut found, mut from) = (String::new(), 0);
    while let Some((start, end)) = detector.find(&text, from, false).and_then(|hit| hit.span) {
        found += &format!("{}«{}»", &text[from..start], &text[start..end]);
        from = end;
    }
    assert_eq!(found + &text[from..], marked);
    assert_eq!(detects(&text, detector), marked.contains('«'));
}

#[test]
fn tokens_are_found_by_prefix_without_entropy() {
    for (prefix, length) in [
        ("sk-", 20),
        ("sk-ant-api03-", 95),
        ("ghp_", 36),
        ("github_pat_", 82),
        ("glpat-", 20),
        ("xoxb-1-2-", 24),
        ("hooks.slack.com/services/T0/B0/", 24),
        ("AIza", 35),
        ("sk_live_", 24),
        ("hf_", 34),
        ("SG.a.", 43),
        ("dapi", 32),
        ("kgk_3f9c01d2b7e4_", 43),
        ("eyJhbGciOiJub25lIn0.e30.", 43),
    ] {
        let token = format!("«{prefix}{}»", "a".repeat(length));
        for (before, after) in [("", ""), ("é", "."), ("a\\n", "\\n"), ("x%3D", "\"")] {
            check(Secret, &format!("{before}{token}{after}"));
        }
    }
    check(Secret, &format!("id «AKIA{}».", "IOSFODNN7EXAMPLE"));
}

#[test]
fn private_keys_are_found_whole_or_cut_off() {
    let [begin, end] = ["BEGIN", "END"].map(|edge| format!("-----{edge} RSA PRIVATE KEY-----"));
    let line = "Ab+/".repeat(16);
    for gap in ["\n", "\r\n  ", "\\n", "\\\\n", " ", "\\n\" +\n\""] {
        check(
            Secret,
            &format!("a «{begin}{gap}{line}{gap}Ab=={gap}{end}» b"),
        );
        check(
            Secret,
            &format!("«{begin}{gap}{line}{gap}{line}»{gap}and so on"),
        );
    }
    check(Secret, &format!("«{begin}\n{line}\nAb»"));
    check(
        Secret,
        &format!("«{begin}\nProc-Type: 4,ENCRYPTED\n\n{line}\n{end}»"),
    );
    check(Secret, &format!("-----BEGIN PUBLIC KEY-----\n{line}"));
}

#[test]
fn values_are_found_by_their_surroundings() {
    let (random, plain) = ("a1b2".repeat(5), "a".repeat(40));
    for marked in [
        "postgres://sam:«p@ss»@db:5432/x".into(),
        "redis://:«hunter2»@db".into(),
        format!("https://«{plain}:x»@example.com"),
        format!("Authorization: Bearer «{random}»."),
        "Authorization: Basic «c2FtOnNhbQ==»".into(),
        format!("aws_secret_access_key = «{plain}»"),
        format!("{{\\\"clientSecret\\\": \\\"«{random}»\\\"}}"),
        "PGPASSWORD=«s3cr3t!x» psql".into(),
    ] {
        check(Secret, &marked);
    }
}

#[test]
fn ordinary_text_has_no_secret() {
    for text in [
        "task-management-and-other-words",
        "sk-short ASIAN hf_hub_download npm_config_registry",
        "Bearer authentication, Basic understanding",
        "http://example.com:8080/a@b postgres://sam:$PASSWORD@db x://sam:***@db",
        "let token = next_token_of_the_input; secret = sha256_of_x25519(key)",
        "password: required",
    ] {
        check(Secret, text);
    }
}

#[test]
fn cards_need_an_issuer_and_a_checksum() {
    for marked in [
        "«4111 1111 1111 1111» 12/30, «5555-5555-5555-4444».",
        "«4111\u{a0}1111\u{a0}1111\u{a0}1111»",
        "«4111111111111111» «3782 822463 10005»,«6011111111111117»",
        "4111 1111 1111 1112, 1111111111111117, 4111 1111-1111 1111",
        "94111111111111111 41111111111111110000 0.4111111111111111 4111111111111111.5",
        "00000000-4111-1111-1111-111100000000 x4111111111111111",
    ] {
        check(Card, marked);
    }
}

#[test]
fn ibans_need_their_length_and_checksum() {
    check(
        Iban,
        "«DE89 3704 0044 0532 0130 00» OR «GB82WEST12345698765432».",
    );
    check(
        Iban,
        "DE88370400440532013000 DE893704004405320130001 XX89370400440532013000",
    );
}

#[test]
fn emails_need_a_domain() {
    check(
        Email,
        "'«sam.o'neil+x@mail.example.co.uk»'. to=«a@b.io»\\n«c@d.io».",
    );
    check(
        Email,
        "«josé.garcía@example.com» «émile@example.com» 请写«sam@example.com»",
    );
    check(Email, "@sam sam@host react@18.2.0 icon@2x.png");
}

#[test]
fn phone_numbers_need_a_clear_format() {
    for marked in [
        "«+44 (0)20 7946 0958», «+1 (212) 555-0100», «+12125550100», «+1-555-0100».",
        "«(212) 555-0100», «212-555-0100», «1-800-555-0100», «212.555.0100»x12",
        "«020 7946 0958», «(02) 5550 1234», «01 99 00 12 34»",
        "2024-01-15 01.02.2024 01-02-2024 10:00 +0100 1.22.333 192.168.100.200 2125550100",
        "+2147483647 +1.23456789 +2024-01-15 978-212-555-0100 01 02 03 04 05 06",
    ] {
        check(Phone, marked);
    }
}

#[test]
fn an_open_text_holds_only_a_possible_start() {
    for (detector, text, expected) in [
        (Secret, "these words", ""),
        (Secret, "use sk-abc", "sk-abc"),
        (Secret, "use gh", "gh"),
        (Secret, "the answer is: ", ""),
        (Card, "pay 4111 11", "4111 11"),
        (Card, "in 999", ""),
        (Iban, "to DE89 37", "DE89 37"),
        (Email, "ask sam", "sam"),
        (Email, "ask sam ", ""),
        (Phone, "call +", "+"),
    ] {
        let hold = detector.find(text, 0, true).map(|hit| hit.anchor);
        assert_eq!(&text[hold.unwrap_or(text.len())..], expected);
    }
}

/// A quadratic detector would take hours, and so exceed the test's timeout.
#[test]
fn repeated_near_matches_take_linear_time() {
    let units = "a|1 |a@|a.|-----BEGIN |eyJ-|eyJa|a://b:|token=|Bearer |+1 |DE89 |AKIA|4111 ";
    let texts: Vec<String> = units.split('|').map(|unit| unit.repeat(100_000)).collect();
    for text in &texts {
        for detector in [Secret, Iban, Email] {
            assert!(!detects(text, detector), "{}", &text[..20]);
        }
    }
}
