//! The level that an operator sets, and the filter that results.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Begins the log target of every crate of kgents.
const OWN_TARGETS: &str = "kgents";

/// How much kgents logs. `default` is the filter that each process was started with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[expect(
    missing_docs,
    reason = "the usual levels; comments would become a `oneOf` schema"
)]
pub enum LogLevel {
    #[default]
    Default,
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

impl LogLevel {
    const ALL: [Self; 6] = [
        Self::Default,
        Self::Error,
        Self::Warn,
        Self::Info,
        Self::Debug,
        Self::Trace,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }

    /// The filter of a process that was started with `initial`. Libraries keep their level, because
    /// their debug logs can have headers and bodies.
    pub(crate) fn filter(self, initial: &str) -> String {
        if self == Self::Default {
            return initial.to_owned();
        }
        let own = format!("{OWN_TARGETS}={self}");
        let mut directives: Vec<&str> = initial
            .split(',')
            .map(str::trim)
            .filter(|directive| !directive.is_empty() && !directive.starts_with(OWN_TARGETS))
            .collect();
        directives.push(&own);
        directives.join(",")
    }
}

impl fmt::Display for LogLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

/// A text that names no level.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected error, warn, info, debug, trace or default")]
pub struct UnknownLevel;

impl FromStr for LogLevel {
    type Err = UnknownLevel;

    fn from_str(text: &str) -> Result<Self, UnknownLevel> {
        Self::ALL
            .into_iter()
            .find(|level| level.name().eq_ignore_ascii_case(text))
            .ok_or(UnknownLevel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_replaces_only_the_directives_of_kgents() {
        for (level, initial, expected) in [
            ("debug", "info", "info,kgents=debug"),
            ("TRACE", "", "kgents=trace"),
            ("warn", "h2=info, kgents_audit=debug", "h2=info,kgents=warn"),
            ("default", "info,kgents=debug", "info,kgents=debug"),
        ] {
            let level: LogLevel = level.parse().unwrap();
            assert_eq!(level.filter(initial), expected);
        }
    }

    #[test]
    fn a_filter_is_not_a_level() {
        assert_eq!("hyper=trace".parse::<LogLevel>(), Err(UnknownLevel));
    }
}
