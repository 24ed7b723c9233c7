//! Checks the trusted card signers and the OAuth issuer in mesh.yaml.

use super::{Finding, Level};
use crate::config::Config;
use crate::exit::Failure;
use crate::up;

/// Reports the errors with which `kgents up` would refuse to start.
pub fn refused(config: &Config) -> Vec<Finding> {
    let signers = up::trusted(&config.mesh.cards, config.mesh_dir.as_deref()).err();
    let issuer = up::issuer(config, config.mesh.listen.get()).err();
    signers.into_iter().chain(issuer).map(finding).collect()
}

fn finding(failure: Failure) -> Finding {
    Finding {
        level: Level::Fail,
        subject: "trust",
        message: failure.message,
        fix: failure.hint,
    }
}
