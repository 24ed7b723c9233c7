//! Checks that interdependent settings are consistent, as `kgents up` does.

use super::Finding;
use crate::config::Config;
use crate::up::{federation, sidecars};

pub fn findings(config: &Config) -> impl Iterator<Item = Finding> {
    let refused = [
        sidecars::settings(config, config.mesh.listen.get())
            .and_then(|settings| sidecars::pem_files(&settings))
            .err(),
        federation::settings(config, None).err(),
    ];
    refused
        .into_iter()
        .flatten()
        .map(|failure| Finding::fail("mesh folder", failure.to_string(), "correct mesh.yaml"))
        .chain(missing_mesh_budget(config))
}

/// Warns if there is no mesh budget to cover callers without a budget of their own.
fn missing_mesh_budget(config: &Config) -> Option<Finding> {
    let mut accounts = config.budgets.iter().map(|budget| &budget.spec.account);
    (!accounts.any(|account| account.get() == "mesh")).then(|| {
        Finding::warn(
            "budgets",
            "the account `mesh` has no budget, so callers without their own get BUDGET_EXHAUSTED",
            "create budgets/mesh.yaml (`kgents init` writes one); to lift the limit, set `warnOnly: true` in it",
        )
    })
}
