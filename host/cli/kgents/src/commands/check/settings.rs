//! Checks the settings that must fit together, as `kgents up` does.

use super::Finding;
use crate::config::Config;
use crate::up::{federation, sidecars};

pub fn findings(config: &Config) -> impl Iterator<Item = Finding> {
    let refused = [
        sidecars::settings(config, config.mesh.listen.get()).err(),
        federation::settings(config, None).err(),
    ];
    refused
        .into_iter()
        .flatten()
        .map(|failure| Finding::fail("mesh folder", failure.to_string(), "correct mesh.yaml"))
}
