//! Decides which skipped tests fail a run.

use crate::bare;

/// The prefix of the tests that cannot apply to the Spin suite, on any machine.
const INAPPLICABLE: &str = "spin-suite:";

/// Prefixes of the tests that need special privileges, or a program that no package manager has.
const UNAVOIDABLE: [&str; 9] = [
    "cluster:",
    "full-disk:",
    "hangup:",
    "helm:",
    "network-namespaces:",
    "open-files:",
    "spin:",
    "spire-agent:",
    "spire-server:",
];

/// The skips that a run allows.
#[derive(Clone, Copy)]
pub enum Skips {
    /// All, as on a developer's machine.
    Any,
    /// Those that `.ci/run` cannot avoid on every machine.
    Unavoidable,
    /// Only the tests that cannot apply, as before a release.
    Inapplicable,
}

impl Skips {
    /// CI allows the unavoidable skips, except under `--bare`.
    pub fn from_environment() -> Self {
        if std::env::var_os("CI").is_some() && !bare::is_active() {
            Self::Unavoidable
        } else {
            Self::Any
        }
    }

    /// Whether this skip, in the form `NAME: reason`, is allowed.
    pub fn allows(self, skip: &str) -> bool {
        let is_inapplicable = skip.starts_with(INAPPLICABLE);
        match self {
            Self::Any => true,
            Self::Unavoidable => {
                is_inapplicable || UNAVOIDABLE.iter().any(|name| skip.starts_with(name))
            }
            Self::Inapplicable => is_inapplicable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_allows_no_skip_that_a_machine_could_avoid() {
        for (skip, expected) in [
            ("spin-suite: a: no gRPC", [true, true, true]),
            ("full-disk: no right to mount", [true, true, false]),
            ("spin: no `spin` on the path", [true, true, false]),
            ("cluster: it needs root", [true, true, false]),
            ("previous-release: a shallow clone", [true, false, false]),
            ("model: not installed", [true, false, false]),
        ] {
            let policies = [Skips::Any, Skips::Unavoidable, Skips::Inapplicable];
            assert_eq!(policies.map(|skips| skips.allows(skip)), expected, "{skip}");
        }
    }
}
