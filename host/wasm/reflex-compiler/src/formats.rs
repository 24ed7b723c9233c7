//! Validators for the string formats of a ReflexSpec: names, durations, rates and so on.

use kgents_codecs::head::is_visible_to_reflexes;
use kgents_engine::deciders::pheromone::KINDS;
use kgents_engine::reflexes::{Cron, Moment};

use crate::diagnostic::unknown;
use crate::time;

/// Longest name of an agent or caller, in bytes. Source: SPIFFE-ID 2.3.
const NAME_BYTES_MAX: usize = 2_048;

/// Maximum period of a rate, in hours.
pub const RATE_HOURS_MAX: i64 = 24;

/// Validates a string against a schema `format`. The error message says what would be valid.
pub fn check(format: &str, text: &str) -> Result<(), String> {
    match format {
        "kgents-label" => label(text),
        "kgents-word" => word(text),
        "kgents-name" => name(text),
        "kgents-pheromone" => pheromone(text),
        "kgents-span" => time::span(text).map(drop),
        "kgents-moment" => text.parse::<Moment>().map(drop),
        "kgents-cron" => Cron::parse(text).map(drop),
        "kgents-rate" => rate(text).map(drop),
        _ => Ok(()),
    }
}

/// An RFC 1123 label.
fn label(text: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let has_edge_dash = text.starts_with('-') || text.ends_with('-');
    if (1..=63).contains(&text.len()) && text.chars().all(allowed) && !has_edge_dash {
        return Ok(());
    }
    Err(format!(
        "invalid name `{text}`; use 1 to 63 characters of a-z, 0-9 and `-`, with no `-` at \
         either end (RFC 1123)"
    ))
}

/// A name of a memory or a counter.
pub fn word(text: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let letter = text.starts_with(|c: char| c.is_ascii_lowercase());
    if letter && text.len() <= 63 && text.chars().all(allowed) {
        return Ok(());
    }
    Err(format!(
        "invalid name `{text}`; use at most 63 characters of a-z, 0-9 and `_`, starting with a \
         letter"
    ))
}

/// The name of an agent or a caller.
pub fn name(text: &str) -> Result<(), String> {
    let visible = text.bytes().all(|byte| byte.is_ascii_graphic());
    if visible && (1..=NAME_BYTES_MAX).contains(&text.len()) {
        return Ok(());
    }
    Err(format!(
        "invalid name `{text}`; use printable ASCII without spaces"
    ))
}

/// A pheromone type. The mesh accepts only the types in [`KINDS`].
pub fn pheromone(text: &str) -> Result<(), String> {
    if KINDS.contains(&text) {
        return Ok(());
    }
    let upper = text.to_ascii_uppercase();
    if KINDS.contains(&upper.as_str()) {
        return Err(format!("pheromone types are upper case; write `{upper}`"));
    }
    Err(unknown(text, KINDS.into_iter()))
}

/// The name of a header, as rules see it.
pub fn header(text: &str) -> Result<(), String> {
    let lower = text.to_ascii_lowercase();
    if text != lower {
        return Err(format!("header names are lower case; write `{lower}`"));
    }
    if is_visible_to_reflexes(text) {
        return Ok(());
    }
    Err(format!(
        "header `{text}` is not visible to rules; only `user-agent` and `x-` headers are, \
         except those that may carry a credential"
    ))
}

/// Parses a rate such as `20/s` or `5/10s` into requests and period.
pub fn rate(text: &str) -> Result<(u32, time::Span), String> {
    let read = || {
        let (requests, per) = text.split_once('/')?;
        let per = match per {
            "s" | "m" | "h" => time::span(&format!("1{per}")),
            _ => time::span(per),
        };
        let requests = requests.parse().ok().filter(|requests| *requests > 0)?;
        Some((requests, per.ok().filter(|per| *per > (0, 0))?))
    };
    let (requests, per) = read().ok_or_else(|| {
        format!("invalid rate `{text}`; expected a rate such as `20/s` or `5/10s`")
    })?;
    if per > (RATE_HOURS_MAX * 3_600, 0) {
        return Err(format!(
            "the period of rate `{text}` is too long (limit {RATE_HOURS_MAX}h)"
        ));
    }
    Ok((requests, per))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn each_format_accepts_valid_and_rejects_invalid_text() {
        for (format, text, is_valid) in [
            ("label", "back-off", true),
            ("label", "match", true),
            ("label", "../evil", false),
            ("label", "Back", false),
            ("label", "-a", false),
            ("word", "last_seen", true),
            ("word", "Last", false),
            ("word", "1st", false),
            ("name", "l-gent", true),
            ("name", "a b", false),
            ("pheromone", "WARNING", true),
            ("pheromone", "warning", false),
            ("pheromone", "WARNNG", false),
            ("span", "100ms", true),
            ("span", "fast", false),
            ("moment", "2026-01-01T00:00:00Z", true),
            ("moment", "now", false),
            ("cron", "0 3 * * *", true),
            ("cron", "daily", false),
            ("rate", "20/s", true),
            ("rate", "5/10s", true),
            ("rate", "10/24h", true),
            ("rate", "10/24h1ns", false),
            ("rate", "0/s", false),
            ("rate", "20", false),
        ] {
            assert_eq!(
                check(&format!("kgents-{format}"), text).is_ok(),
                is_valid,
                "{format} {text}"
            );
        }
        assert_eq!(
            pheromone("warning").unwrap_err(),
            "pheromone types are upper case; write `WARNING`"
        );
        assert_eq!(
            pheromone("WARNNG").unwrap_err(),
            "unknown name `WARNNG`; did you mean `WARNING`?"
        );
    }

    proptest! {
        #[test]
        fn no_text_makes_a_format_panic(text in "\\PC{0,40}") {
            for format in ["label", "word", "name", "pheromone", "span", "moment", "cron", "rate"] {
                let _ = check(&format!("kgents-{format}"), &text);
            }
        }
    }
}
