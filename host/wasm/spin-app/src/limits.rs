//! The resource limits of a component: `[component.x.tool.kgents]`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::error::AppError;
use crate::problem::Problem;

/// A guest built with a Spin SDK needs 2 to 20 MiB. This also fits garbage-collected languages,
/// and 100 guests at the limit still fit on one server.
const MEMORY_BYTES_DEFAULT: u64 = 128 << 20;
/// The size of a 32-bit Wasm address space.
const MEMORY_BYTES_MAX: u64 = 4 << 30;
/// One page of WebAssembly memory.
const MEMORY_BYTES_MIN: u64 = 64 << 10;
/// A component with slower responses sets its own timeout in the manifest.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// At this count instantiation cost is negligible, and more reuse would only let leaks grow.
const REUSE_MAX: u32 = 1_000_000;

/// The resource limits of one component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Linear memory per instance, 64 KiB to 4 GiB, as in `memory = "64MiB"`. Default: 128 MiB.
    pub memory_bytes: u64,
    /// Timeout for the response headers, and then for each gap between body frames, as in
    /// `timeout = "30s"`. At most a day. Default: 30 s.
    pub timeout: Duration,
    /// Requests that one instance may serve in sequence, 1 to 1,000,000, as in `reuse = 1000`.
    /// Default: a new instance per request, as in Spin.
    pub reuse: Option<u32>,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            memory_bytes: MEMORY_BYTES_DEFAULT,
            timeout: TIMEOUT_DEFAULT,
            reuse: None,
        }
    }
}

/// The limits as written in the manifest. The lock stores them in the same form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LimitsTable {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    memory: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reuse: Option<u32>,
}

impl LimitsTable {
    /// Parses and validates the limits. `location` is the table's path, for errors.
    pub fn limits(&self, location: &str) -> Result<Limits, AppError> {
        let mut limits = Limits::default();
        if let Some(memory) = &self.memory {
            limits.memory_bytes =
                parse_memory(memory).map_err(|problem| problem.at(format!("{location}.memory")))?;
        }
        if let Some(timeout) = &self.timeout {
            limits.timeout = parse_timeout(timeout)
                .map_err(|problem| problem.at(format!("{location}.timeout")))?;
        }
        if let Some(reuse) = self.reuse {
            if !(1..=REUSE_MAX).contains(&reuse) {
                return Err(AppError::invalid(
                    format!("{location}.reuse"),
                    format!(
                        "{reuse} requests per instance is out of range; use 1 to {REUSE_MAX}, \
                         or omit it for a fresh instance per request"
                    ),
                ));
            }
            limits.reuse = Some(reuse);
        }
        Ok(limits)
    }
}

fn parse_memory(text: &str) -> Result<u64, Problem> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at_checked(digits).unwrap_or((text, ""));
    let scale = match unit.trim_start() {
        "KiB" => 1u64 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => 0,
    };
    number
        .parse::<u64>()
        .ok()
        .and_then(|number| number.checked_mul(scale))
        .filter(|bytes| (MEMORY_BYTES_MIN..=MEMORY_BYTES_MAX).contains(bytes))
        .ok_or_else(|| {
            Problem::new(format!(
                "invalid memory size {}; use `64KiB` to `4GiB`, such as `64MiB`",
                crate::names::quoted(text)
            ))
        })
}

fn parse_timeout(text: &str) -> Result<Duration, Problem> {
    humantime::parse_duration(text)
        .ok()
        .filter(|time| *time >= Duration::from_millis(1) && *time <= TIMEOUT_MAX)
        .ok_or_else(|| {
            Problem::new(format!(
                "invalid timeout {}; use `1ms` to `24h`, such as `30s`",
                crate::names::quoted(text)
            ))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn table(json: &str) -> LimitsTable {
        serde_json::from_str(json).expect(json)
    }

    #[test]
    fn limits_are_parsed_with_units() {
        let limits = table(r#"{"memory":"64MiB","timeout":"1m 30s","reuse":1000}"#)
            .limits("x")
            .unwrap();
        assert_eq!(
            limits,
            Limits {
                memory_bytes: 64 << 20,
                timeout: Duration::from_secs(90),
                reuse: Some(1000)
            }
        );
        assert_eq!(table("{}").limits("x").unwrap(), Limits::default());
    }

    #[test]
    fn invalid_limits_are_refused_with_their_field() {
        for (json, location) in [
            (r#"{"memory":"64"}"#, "x.memory"),
            (r#"{"memory":"64MB"}"#, "x.memory"),
            (r#"{"memory":"1KiB"}"#, "x.memory"),
            (r#"{"memory":"99999999999999GiB"}"#, "x.memory"),
            (r#"{"timeout":"0s"}"#, "x.timeout"),
            (r#"{"timeout":"soon"}"#, "x.timeout"),
            (r#"{"timeout":"2 days"}"#, "x.timeout"),
            (r#"{"reuse":0}"#, "x.reuse"),
        ] {
            let error = table(json).limits("x").unwrap_err();
            assert!(error.to_string().starts_with(location), "{json}: {error}");
        }
        assert!(serde_json::from_str::<LimitsTable>(r#"{"cpu":"1"}"#).is_err());
    }

    proptest! {
        #[test]
        fn parsing_never_panics(memory in "\\PC{0,20}", timeout in "\\PC{0,20}") {
            let _ = parse_memory(&memory);
            let _ = parse_timeout(&timeout);
        }
    }
}
