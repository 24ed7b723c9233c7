//! Validators for the string formats of a ReflexSpec: names, durations, rates and so on.

use kgents_codecs::head::is_visible_to_reflexes;
use kgents_engine::deciders::pheromone::KINDS;
use kgents_engine::reflexes::{Cron, InvalidMoment, Moment};

use crate::diagnostic::unknown;
use crate::time;

/// Longest name of an agent or caller, in bytes. Source: SPIFFE-ID 2.3.
const NAME_BYTES_MAX: usize = 2_048;

/// The health statuses.
pub(crate) const STATUSES: [&str; 4] = ["unknown", "healthy", "degraded", "failed"];

/// Maximum period of a rate, in hours.
pub const RATE_HOURS_MAX: i64 = 24;

/// A text does not have the required format. The message says what would be valid.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// Not an RFC 1123 label.
    #[error(
        "invalid name `{0}`; use 1 to 63 characters of a-z, 0-9 and `-`, with no `-` at either \
         end (RFC 1123)"
    )]
    Label(String),
    /// Not the name of a memory or a counter.
    #[error(
        "invalid name `{0}`; use at most 63 characters of a-z, 0-9 and `_`, starting with a letter"
    )]
    Word(String),
    /// Not the name of an agent or a caller.
    #[error("invalid name `{0}`; use printable ASCII without spaces")]
    Name(String),
    /// A pheromone type that is not in upper case.
    #[error("pheromone types are upper case; write `{}`", .0.to_ascii_uppercase())]
    PheromoneCase(String),
    /// Not a pheromone type.
    #[error("{}", unknown(.0, KINDS.into_iter()))]
    UnknownPheromone(String),
    /// Not an agent's status. All are listed, since the closest to `unhealthy` is its opposite.
    #[error("unknown status `{0}`; expected one of `{known}`", known = STATUSES.join("`, `"))]
    UnknownStatus(String),
    /// A header name that is not in lower case.
    #[error("header names are lower case; write `{}`", .0.to_ascii_lowercase())]
    HeaderCase(String),
    /// A header that rules do not see.
    #[error(
        "header `{0}` is not visible to rules; only `user-agent` and `x-` headers are, except \
         those that may carry a credential"
    )]
    HiddenHeader(String),
    /// Not a rate.
    #[error("invalid rate `{0}`; expected a rate such as `20/s` or `5/10s`")]
    Rate(String),
    /// A rate whose period exceeds [`RATE_HOURS_MAX`].
    #[error("the period of rate `{0}` is too long (limit {RATE_HOURS_MAX}h)")]
    RatePeriod(String),
    /// Not a duration.
    #[error(transparent)]
    Duration(#[from] time::DurationError),
    /// Not a timestamp.
    #[error(transparent)]
    Moment(#[from] InvalidMoment),
}

/// Validates a string against a schema `format`. An unknown format accepts any string.
pub(crate) fn check(format: &str, text: &str) -> Result<(), Box<dyn std::error::Error>> {
    match format {
        "kgents-label" => label(text)?,
        "kgents-word" => word(text)?,
        "kgents-name" => name(text)?,
        "kgents-pheromone" => pheromone(text)?,
        "kgents-span" => _ = time::span(text)?,
        "kgents-moment" => _ = text.parse::<Moment>()?,
        "kgents-cron" => _ = Cron::parse(text)?,
        "kgents-rate" => _ = rate(text)?,
        _ => {}
    }
    Ok(())
}

/// An RFC 1123 label, such as the name of a reflex.
pub fn label(text: &str) -> Result<(), FormatError> {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let has_edge_dash = text.starts_with('-') || text.ends_with('-');
    if (1..=63).contains(&text.len()) && text.chars().all(allowed) && !has_edge_dash {
        return Ok(());
    }
    Err(FormatError::Label(text.to_owned()))
}

/// A name of a memory or a counter.
pub fn word(text: &str) -> Result<(), FormatError> {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let letter = text.starts_with(|c: char| c.is_ascii_lowercase());
    if letter && text.len() <= 63 && text.chars().all(allowed) {
        return Ok(());
    }
    Err(FormatError::Word(text.to_owned()))
}

/// The name of an agent or a caller.
pub fn name(text: &str) -> Result<(), FormatError> {
    let visible = text.bytes().all(|byte| byte.is_ascii_graphic());
    if visible && (1..=NAME_BYTES_MAX).contains(&text.len()) {
        return Ok(());
    }
    Err(FormatError::Name(text.to_owned()))
}

/// A pheromone type. The mesh accepts only the types in [`KINDS`].
pub fn pheromone(text: &str) -> Result<(), FormatError> {
    if KINDS.contains(&text) {
        return Ok(());
    }
    let upper = text.to_ascii_uppercase();
    if KINDS.contains(&upper.as_str()) {
        return Err(FormatError::PheromoneCase(text.to_owned()));
    }
    Err(FormatError::UnknownPheromone(text.to_owned()))
}

/// A status that a rule can give an agent.
pub fn status(text: &str) -> Result<(), FormatError> {
    if STATUSES.contains(&text) {
        return Ok(());
    }
    Err(FormatError::UnknownStatus(text.to_owned()))
}

/// The name of a header, as rules see it.
pub fn header(text: &str) -> Result<(), FormatError> {
    if text != text.to_ascii_lowercase() {
        return Err(FormatError::HeaderCase(text.to_owned()));
    }
    if is_visible_to_reflexes(text) {
        return Ok(());
    }
    Err(FormatError::HiddenHeader(text.to_owned()))
}

/// Parses a rate such as `20/s` or `5/10s` into requests and period.
pub fn rate(text: &str) -> Result<(u32, time::Span), FormatError> {
    let read = || {
        let (requests, per) = text.split_once('/')?;
        let per = match per {
            "s" | "m" | "h" => time::span(&format!("1{per}")),
            _ => time::span(per),
        };
        let requests = requests.parse().ok().filter(|requests| *requests > 0)?;
        Some((requests, per.ok().filter(|per| *per > (0, 0))?))
    };
    let (requests, per) = read().ok_or_else(|| FormatError::Rate(text.to_owned()))?;
    if per > (RATE_HOURS_MAX * 3_600, 0) {
        return Err(FormatError::RatePeriod(text.to_owned()));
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
            pheromone("warning").unwrap_err().to_string(),
            "pheromone types are upper case; write `WARNING`"
        );
        assert_eq!(
            pheromone("WARNNG").unwrap_err().to_string(),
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
