//! Checks the mesh process: version, port, readiness and active policies.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kgents_admin::api::ExplainAccess;
use kgents_admin::review::access::AccessQuestion;
use kgents_storage_backend::State;
use kgents_types::caller::PrincipalKind;
use kgents_types::error_chain;
use serde::Deserialize;
use serde_json::Value;

use super::files::Folder;
use super::{Finding, database, learning, problems, reflexes, routing};
use crate::client::{FOLDER_IN_USE, Mesh, WAIT_FOR_START, restart_command};
use crate::clock;
use crate::commands::Context;
use crate::config::Config;
use crate::config::paths::quoted;
use crate::config::run::{Found, Run, is_locked};

/// How often to poll a mesh that has not reloaded a file that was just saved.
const POLLS_MAX: u32 = 20;
/// The delay between those polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The admin listener's `/policies` response.
#[derive(Deserialize)]
struct ActivePolicies {
    ids: BTreeSet<String>,
    problems: Vec<String>,
}

/// The state on disk, to compare with the running mesh.
#[derive(Clone, Copy)]
pub struct OnDisk<'a> {
    /// The mesh folder, if it can be read.
    pub folder: Option<&'a Folder>,
    /// Reflex files whose errors are already reported.
    pub invalid_files: &'a [PathBuf],
    /// Whether an encoder is available.
    pub has_encoder: bool,
    /// The state, if it is usable.
    pub state: Option<&'a State>,
}

/// Checks that a mesh runs on the data folder and responds.
pub async fn mesh(context: &Context, found: &Found, on_disk: OnDisk<'_>) -> Vec<Finding> {
    let config = on_disk.folder.map(|folder| &folder.config);
    let subject = "mesh";
    let start = match config.and_then(|config| config.mesh_dir.as_deref()) {
        Some(dir) => format!("kgents up {}", quoted(dir)),
        None => restart_command(&context.data_dir).unwrap_or_else(|| "kgents up".to_owned()),
    };
    let down = |of_mesh: String, of_replica: String| {
        let finding = match on_disk.state.and_then(database::other_leader) {
            Some(leader) => Finding::warn(
                subject,
                format!("{of_replica}; the mesh still runs, led by the replica at {leader}"),
                format!("to have this replica join it again, run {start}"),
            ),
            None => Finding::warn(subject, of_mesh, &start),
        };
        [finding].into_iter().chain(config.map(port)).collect()
    };
    match found {
        Found::Running(run) => running(context, run, on_disk).await,
        Found::Stopped if is_locked(&context.data_dir) => vec![Finding::warn(
            subject,
            format!("no mesh is running on this data folder yet; {FOLDER_IN_USE}"),
            WAIT_FOR_START,
        )],
        Found::Stopped => down(
            "no mesh is running on this data folder".to_owned(),
            "this replica is stopped".to_owned(),
        ),
        Found::Stale(run) => down(
            format!("the last mesh (process {}) was killed", run.pid),
            format!("this replica (process {}) was killed", run.pid),
        ),
        Found::Unreadable(reason) => vec![Finding::fail(
            subject,
            format!("cannot read run.json: {reason}"),
            format!(
                "stop the mesh, delete {}, and start it again",
                context.data_dir.join("run.json").display()
            ),
        )],
    }
}

async fn running(context: &Context, run: &Run, on_disk: OnDisk<'_>) -> Vec<Finding> {
    let subject = "mesh";
    let mut findings = Vec::new();
    let cli_version = env!("CARGO_PKG_VERSION");
    if run.version == cli_version {
        let only = if run.gateway_only {
            " for gateways"
        } else {
            ""
        };
        let message = format!("running at {}{only} (process {})", run.listen, run.pid);
        findings.push(Finding::ok(subject, message));
    } else {
        let message = format!(
            "the mesh runs version {}, but this CLI is version {cli_version}",
            run.version
        );
        findings.push(Finding::warn(
            subject,
            message,
            "restart the mesh with `kgents up`",
        ));
    }
    let operator = context.environment.operator();
    let mesh = Mesh::find(
        &context.data_dir,
        PrincipalKind::User,
        &operator,
        clock::now_ms(),
    );
    let probed = match &mesh {
        Ok(mesh) => mesh.probe("/readyz").await,
        Err(error) => {
            let fix = format!("check the state of process {}", run.pid);
            findings.push(Finding::fail("readiness", error_chain(error), fix));
            return findings;
        }
    };
    findings.push(match probed {
        Ok((status, body)) if status.is_success() => ready(&String::from_utf8_lossy(&body)),
        Ok((status, body)) => {
            let fix = "fix the reported problem; the mesh's log has the details";
            Finding::fail(
                "readiness",
                format!("/readyz returned {status}{}", reason(&body)),
                fix,
            )
        }
        Err(error) => Finding::fail(
            "readiness",
            error_chain(&error),
            format!("check the state of process {}", run.pid),
        ),
    });
    if let (Ok(mesh), Some(folder)) = (&mesh, on_disk.folder)
        && uses_folder(run, folder)
    {
        // In Kubernetes, Policy resources are active too.
        if let Some(ids) = &folder.policies
            && folder.config.mesh.kubernetes.is_none()
        {
            findings.push(active_policies(mesh, ids).await);
        }
        findings.extend(reflexes::in_running_mesh(mesh, on_disk.invalid_files).await);
        findings.extend(routing::in_running_mesh(mesh, on_disk.has_encoder).await);
        findings.extend(learning::findings(mesh).await);
        findings.extend(problems::known(mesh).await);
    }
    findings
}

/// Whether the running mesh was started with this folder.
pub fn uses_folder(run: &Run, folder: &Folder) -> bool {
    is_same(run.mesh_dir.as_deref(), folder.config.mesh_dir.as_deref())
}

/// Whether two optional paths refer to the same folder.
pub fn is_same(one: Option<&Path>, other: Option<&Path>) -> bool {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    one.map(real) == other.map(real)
}

/// Checks that the mesh's active policies match the folder's.
async fn active_policies(mesh: &Mesh, ids: &[String]) -> Finding {
    let expected: BTreeSet<String> = ids.iter().cloned().collect();
    let mut polls = 0;
    loop {
        let page = match mesh.admin("/policies").await {
            Ok(page) => page,
            Err(error) => return unknown(&error_chain(&error)),
        };
        let active: ActivePolicies = match serde_json::from_str(&page) {
            Ok(active) => active,
            Err(error) => return unknown(&format!("/policies: {error}")),
        };
        polls += 1;
        if active.ids == expected || polls >= POLLS_MAX {
            let suspended = suspension(mesh, &expected, &active).await;
            return suspended.unwrap_or_else(|| compare(&expected, &active));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A warning, if suspended grants are the only difference.
async fn suspension(
    mesh: &Mesh,
    expected: &BTreeSet<String>,
    active: &ActivePolicies,
) -> Option<Finding> {
    let mut differences = expected.symmetric_difference(&active.ids).peekable();
    differences.peek()?;
    let question = AccessQuestion::default();
    let mut grants = mesh.call::<ExplainAccess>("", &question).await.ok()?.grants;
    grants.retain(|grant| grant.suspended);
    let message = format!("a restore has suspended {} of the grants", grants.len());
    let fix = "review `kgents access show` and `kgents keys list`, and run `kgents access resume`";
    differences
        .all(|id| grants.iter().any(|grant| id.starts_with(&grant.id)))
        .then(|| Finding::warn("policies", message, fix))
}

fn unknown(reason: &str) -> Finding {
    let message = format!("cannot get the active policies: {reason}");
    let fix = "check that the `admin` address in mesh.yaml is reachable";
    Finding::warn("policies", message, fix)
}

fn compare(expected: &BTreeSet<String>, active: &ActivePolicies) -> Finding {
    if active.ids == *expected {
        return Finding::ok("policies", "the active policies match the mesh folder");
    }
    let named = |some: Vec<&str>, what: &str| {
        (!some.is_empty()).then(|| format!("{what}: {}", some.join(", ")))
    };
    let missing = expected
        .difference(&active.ids)
        .map(String::as_str)
        .collect();
    let gone = active
        .ids
        .difference(expected)
        .map(String::as_str)
        .collect();
    let mut lines: Vec<String> = [
        named(missing, "in the folder, but not active"),
        named(gone, "active, but not in the folder"),
    ]
    .into_iter()
    .flatten()
    .collect();
    lines.extend(active.problems.iter().cloned());
    let fix = "see the mesh's log, or restart the mesh with `kgents up`";
    Finding::fail("policies", lines.join("\n"), fix)
}

/// Reports a ready mesh. Any `/readyz` body other than `ready` is a warning.
pub(super) fn ready(body: &str) -> Finding {
    match body.trim() {
        "" | "ready" => Finding::ok("readiness", "accepting requests"),
        remark => Finding::warn(
            "readiness",
            remark,
            "fix the reported problem; until then its file keeps its last valid version",
        ),
    }
}

/// Formats the body of a failed `/readyz` response.
fn reason(body: &[u8]) -> String {
    match serde_json::from_slice::<Value>(body) {
        Ok(value) => format!(": {value}"),
        Err(_) => {
            let text: String = String::from_utf8_lossy(body).chars().take(200).collect();
            if text.trim().is_empty() {
                String::new()
            } else {
                format!(": {}", text.trim())
            }
        }
    }
}

/// Whether the port that the mesh would take is free.
fn port(config: &Config) -> Finding {
    let address = config.mesh.listen;
    match TcpListener::bind(address.get()) {
        Ok(_) => Finding::ok("port", format!("{address} is free")),
        Err(error) => Finding::warn(
            "port",
            format!("cannot listen on {address}: {error}"),
            "stop the process that uses the port, or choose another with `kgents up --listen \
             127.0.0.1:0`",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ready_mesh_with_broken_policies_is_a_warning() {
        assert_eq!(ready("ready\n").level, super::super::Level::Ok);
        let finding = ready("ready, but the newest policies are not in force:\na.cedar:1\n");
        assert_eq!(finding.level, super::super::Level::Warn);
        assert!(finding.message.ends_with("a.cedar:1"));
    }

    #[test]
    fn active_policies_that_differ_from_the_folder_are_named() {
        let ids = |ids: &[&str]| ids.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
        let known = |known: &[&str]| ActivePolicies {
            ids: ids(known),
            problems: vec!["why".into()],
        };
        let finding = compare(&ids(&["a", "b"]), &known(&["b", "a"]));
        assert_eq!(finding.level, super::super::Level::Ok);
        let finding = compare(&ids(&["a", "b"]), &known(&["b", "c"]));
        assert_eq!(finding.level, super::super::Level::Fail);
        assert_eq!(
            finding.message,
            "in the folder, but not active: a\nactive, but not in the folder: c\nwhy"
        );
        assert!(finding.fix.unwrap().contains("kgents up"));
    }

    #[test]
    fn an_unready_mesh_is_quoted_briefly() {
        assert_eq!(reason(b""), "");
        assert_eq!(
            reason(br#"{"policies":"broken"}"#),
            r#": {"policies":"broken"}"#
        );
        assert_eq!(reason(&[b'x'; 500]).len(), 202);
    }
}
