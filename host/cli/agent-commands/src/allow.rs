//! Writes the policy for `agents add --allow everyone` to the mesh folder, and waits until the
//! running mesh has loaded it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kgents_types::error_chain;
use serde::Deserialize;

use kgents_cli_base::client::{Error, Mesh};
use kgents_cli_base::clock;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_config::folder::POLICIES;
use kgents_config::templates;

/// How long to wait for the mesh to reload its folder. It normally takes well under a second.
pub const RELOAD_TIMEOUT_MS: u64 = 5_000;
/// The delay between checks of whether the mesh has reloaded.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the running mesh's policy folder.
///
/// # Errors
/// When the running mesh has no folder, or no policy can be written there.
pub fn policies_of(mesh: &Mesh) -> Result<PathBuf, Failure> {
    let dir = mesh.folder(
        "--allow writes a policy file to the mesh folder",
        "omit --allow, and give access with `kgents access grant`",
    )?;
    let policies = dir.join(POLICIES);
    // Test writability first, so that no agent is registered without its policy.
    let probe = policies.join(format!(".write-test-{}", std::process::id()));
    if let Err(error) = templates::put(&probe, "") {
        let cause = std::error::Error::source(&error)
            .map(ToString::to_string)
            .unwrap_or_default();
        let message = format!(
            "cannot write the policy for --allow to `{}`: {cause}",
            policies.display()
        );
        return Err(Failure::new(Exit::Failed, "POLICY_FILE", message)
            .hint("nothing was registered; make the folder writable, or omit --allow"));
    }
    let _ = std::fs::remove_file(probe);
    Ok(policies)
}

/// Writes the policy that lets every authenticated principal use `agent`.
pub fn write(policies: &Path, agent: &str) -> Result<PathBuf, Failure> {
    let (name, text) = templates::allow_policy(agent);
    let path = policies.join(name);
    templates::put(&path, &text)
        .map_err(|error| Failure::new(Exit::Failed, "POLICY_FILE", error_chain(&error)))?;
    Ok(path)
}

/// Waits until the mesh has loaded the policy for `agent`. Returns false after five seconds.
///
/// # Errors
/// When the admin listener is unreachable.
pub async fn is_loaded(mesh: &Mesh, agent: &str) -> Result<bool, Failure> {
    let policy_id = templates::allow_policy_id(agent);
    let deadline_ms = clock::now_ms().saturating_add(RELOAD_TIMEOUT_MS);
    loop {
        let page = mesh.admin("/policies").await?;
        let active: ActivePolicies = serde_json::from_str(&page)
            .map_err(|error| Error::Malformed(format!("/policies: {error}")))?;
        if active.ids.contains(&policy_id) {
            return Ok(true);
        }
        if clock::now_ms() >= deadline_ms {
            return Ok(false);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The admin listener's `/policies` response.
#[derive(Deserialize)]
struct ActivePolicies {
    ids: Vec<String>,
}
