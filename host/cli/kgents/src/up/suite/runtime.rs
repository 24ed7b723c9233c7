//! Chooses the program that runs the suite.

use std::fmt;
use std::process::{Command, Stdio};

/// The oldest Spin that runs the suite.
const SPIN_VERSION_MIN: (u32, u32) = (3, 6);

/// The runtime of the suite.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Runtime {
    /// Spin from the PATH, in this version.
    Spin(String),
    /// `kgents up -f`, for this reason.
    Own(String),
}

impl Runtime {
    /// Asks the `spin` on the PATH for its version. Blocks.
    pub fn find() -> Self {
        let mut spin = Command::new("spin");
        match spin.arg("--version").stdin(Stdio::null()).output() {
            Ok(output) => Self::of_version(&String::from_utf8_lossy(&output.stdout)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Self::Own("no `spin` on the PATH".to_owned())
            }
            Err(error) => Self::Own(format!("cannot run `spin`: {error}")),
        }
    }

    /// Debian's package `spin` is a model checker, and Spinnaker's CLI has the same name.
    fn of_version(output: &str) -> Self {
        let parse = || {
            let version = output.strip_prefix("spin ")?.split_whitespace().next()?;
            let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
            Some((version, (numbers.next()??, numbers.next()??)))
        };
        let (major, minor) = SPIN_VERSION_MIN;
        match parse() {
            Some((version, numbers)) if numbers >= SPIN_VERSION_MIN => Self::Spin(version.into()),
            Some((version, _)) => {
                Self::Own(format!("Spin {version} is older than {major}.{minor}"))
            }
            None => Self::Own("the `spin` on the PATH is another program".to_owned()),
        }
    }
}

impl fmt::Display for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Spin(version) => write!(f, "Spin {version}"),
            Self::Own(reason) => write!(f, "the kgents runtime ({reason})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_spin_is_used() {
        let other = "the kgents runtime (the `spin` on the PATH is another program)";
        for (output, expected) in [
            ("spin 4.0.2 (1a2b3c 2026-06-23)\n", "Spin 4.0.2"),
            ("spin 3.10.0-pre0", "Spin 3.10.0-pre0"),
            (
                "spin 2.7.0 ( )",
                "the kgents runtime (Spin 2.7.0 is older than 3.6)",
            ),
            ("Spin Version 6.5.2 -- 6 December 2019", other),
            ("spin version 1.30.0", other),
            ("", other),
        ] {
            assert_eq!(Runtime::of_version(output).to_string(), expected);
        }
    }
}
