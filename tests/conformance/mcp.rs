//! Runs the MCP conformance suite against the mesh's own server, and against an rmcp server
//! both directly and through the mesh.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kgents_tests::{Mesh, Setup, root};
use serde::Deserialize;

use crate::comparison::Comparison;
use crate::outcome::{Check, Checks, Outcome};
use crate::process::{self, Server};
use crate::{Settings, SuiteResult};
use kgents_tests::node;

/// Revisions of the specification.
const REVISIONS: [&str; 2] = ["2026-07-28", "2025-11-25"];

/// The suite sends no token, so anonymous callers are allowed.
const MESH: &str = "anonymous: allow\nreflexes: {shipped: []}\n";
const POLICY: &str = "@id(\"mcp\") permit (principal == User::\"anonymous\", action, resource);";

/// Timeout of one suite run, which takes about 15 s.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The timeout for building the rmcp server.
const BUILD_TIMEOUT: Duration = Duration::from_secs(900);
/// The name of the conformance server's binary in the rmcp repository.
const UPSTREAM: &str = "conformance-server";

/// Prefixes of the checks that need the suite's fixtures, which the mesh's own server lacks. Some
/// would pass by chance. Those that begin with `server-` fail wrongly: the suite expects -32601 for
/// a missing tool where the specification has -32602, and then waits for the tool's effect.
const FIXTURES: [&str; 14] = [
    "completion-complete",
    "elicitation-",
    "input-required-result-",
    "json-schema-2020-12",
    "prompts-get-",
    "resources-read-",
    "resources-subscribe",
    "resources-templates-read",
    "resources-unsubscribe",
    "server-sse-polling/server-sse-disconnect-resume",
    "server-stateless/sep-2575-server-sends-prompts-list-changed-on-subscription",
    "server-stateless/sep-2575-server-sends-tools-list-changed-on-subscription",
    "tasks-",
    "tools-call-",
];

/// A check in the suite's output.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawCheck {
    id: String,
    status: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    error_message: Option<String>,
    #[serde(default)]
    details: Details,
}

#[derive(Default, Deserialize)]
struct Details {
    /// A fixture is missing.
    #[serde(default)]
    untestable: bool,
}

/// Runs the suite on each server, once for each revision.
pub fn run(settings: &Settings) -> Result<SuiteResult> {
    fs::create_dir_all(&settings.work)?;
    let node = match node::installed("conformance") {
        Ok(node) => node,
        Err(why) => return Ok(SuiteResult::Skipped(format!("{why:#}"))),
    };
    let servers = servers(settings)?;
    let mesh = Mesh::with(Setup {
        yaml: MESH.into(),
        files: vec![("policies/mcp.cedar".into(), POLICY.into())],
        ..Setup::default()
    });
    let mut comparisons = Vec::new();
    let suite = |revision, results: &str| Suite {
        node: &node,
        revision,
        results: settings.work.join(results),
    };
    for revision in REVISIONS {
        let name = format!("mcp-{revision}");
        let mut checks = suite(revision, &name).checks(&format!("{}/mcp", mesh.url()))?;
        drop_remarks(&mut checks, &Checks::new());
        for (name, check) in &mut checks {
            if FIXTURES.iter().any(|about| name.starts_with(about)) {
                check.outcome = Outcome::Skipped;
                check.why = "needs the suite's test fixtures".into();
            }
        }
        comparisons.push(Comparison {
            name,
            about: format!("Revision {revision}, the mesh's own server at `/mcp`."),
            direct: None,
            mesh: checks,
        });
    }
    for (agent, description, server) in &servers {
        let added = mesh.cli(&["agents", "add", "--mcp", &server.url, "--name", agent]);
        ensure!(added.code == 0, "cannot add `{agent}`: {}", added.stderr);
        let through = format!("{}/agents/{agent}/mcp", mesh.url());
        for revision in REVISIONS {
            let name = format!("mcp-{agent}-{revision}");
            let mut direct = suite(revision, &format!("{name}-direct")).checks(&server.url)?;
            let mut mesh = suite(revision, &name).checks(&through)?;
            drop_remarks(&mut mesh, &direct);
            drop_remarks(&mut direct, &mesh);
            comparisons.push(Comparison {
                name,
                about: format!(
                    "Revision {revision}, {description}, alone and at `/agents/{{name}}/mcp`."
                ),
                direct: Some(direct),
                mesh,
            });
        }
    }
    fs::write(settings.work.join("mcp-mesh.log"), mesh.log())?;
    Ok(SuiteResult::Ran(comparisons))
}

/// Starts the servers. Returns each one's name in the mesh and its description.
fn servers(settings: &Settings) -> Result<Vec<(&'static str, String, Server)>> {
    let mut ours = Command::new(build_server(&settings.work)?);
    let ours = Server::start(&mut ours, &settings.work.join("mcp-rmcp.log"))?;
    let description = "an rmcp server with the suite's fixtures \
                (`tests/conformance/mcp-server`)";
    let mut servers = vec![("rmcp", description.to_owned(), ours)];
    if let Some(checkout) = &settings.rmcp {
        let built = ["target/release", "target/debug"].map(|at| checkout.join(at).join(UPSTREAM));
        let program = built.iter().find(|program| program.is_file());
        let program = program
            .with_context(|| format!("--rmcp {}: `{UPSTREAM}` is not built", checkout.display()))?;
        let log = settings.work.join("mcp-upstream.log");
        let theirs = Server::at_port(&mut Command::new(program), "/mcp", &log)?;
        let description = format!(
            "rmcp's own `{UPSTREAM}` at `{}`",
            process::revision(checkout)?
        );
        servers.push(("upstream", description, theirs));
    }
    Ok(servers)
}

/// Builds the rmcp server.
fn build_server(work: &Path) -> Result<PathBuf> {
    let target = work.join("rmcp");
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(["build", "--locked", "--manifest-path"])
        .arg(root().join("tests/conformance/mcp-server/Cargo.toml"))
        .arg("--target-dir")
        .arg(&target)
        .env_remove("CARGO_BUILD_BUILD_DIR");
    let log = work.join("rmcp-build.log");
    let status = process::run(&mut cargo, &log, BUILD_TIMEOUT)?;
    ensure!(
        status.success(),
        "cannot build the rmcp server: {}",
        process::tail(&log)
    );
    Ok(target.join("debug/kgents-conformance-mcp-server"))
}

/// The suite for one revision.
struct Suite<'a> {
    node: &'a Path,
    revision: &'a str,
    results: PathBuf,
}

impl Suite<'_> {
    /// Runs the suite against this URL.
    fn checks(&self, url: &str) -> Result<Checks> {
        let _ = fs::remove_dir_all(&self.results);
        let modules = self.node.join("node_modules");
        let mut suite = Command::new(node::program(self.node));
        suite
            .arg(modules.join("@modelcontextprotocol/conformance/dist/index.js"))
            .args(["server", "--url", url, "--requirements", self.revision])
            .arg("--output-dir")
            .arg(&self.results);
        let log = self.results.with_extension("log");
        process::run(&mut suite, &log, TIMEOUT)?;
        let mut checks = Checks::new();
        let results = fs::read_dir(&self.results);
        for folder in results.with_context(|| process::tail(&log))? {
            let folder = folder?;
            let name = folder.file_name().to_string_lossy().into_owned();
            let Some(scenario) = scenario(&name) else {
                continue;
            };
            let text = fs::read_to_string(folder.path().join("checks.json"))?;
            let raw: Vec<RawCheck> =
                serde_json::from_str(&text).with_context(|| format!("results of `{scenario}`"))?;
            for one in raw {
                add(&mut checks, scenario, one);
            }
        }
        ensure!(
            !checks.is_empty(),
            "the suite checked nothing: {}",
            process::tail(&log)
        );
        Ok(checks)
    }
}

/// The scenario of a folder `server-SCENARIO-2026-07-28T10-11-12-345Z`.
fn scenario(folder: &str) -> Option<&str> {
    const TIME: usize = "-2026-07-28T10-11-12-345Z".len();
    let rest = folder.strip_prefix("server-")?;
    rest.get(..rest.len().checked_sub(TIME)?)
}

/// Adds a check under its scenario. A repeated id becomes `id#2`.
fn add(checks: &mut Checks, scenario: &str, raw: RawCheck) {
    let outcome = match raw.status.as_str() {
        "FAILURE" | "WARNING" if raw.details.untestable => Outcome::Skipped,
        "SUCCESS" => Outcome::Passed,
        "WARNING" => Outcome::Short,
        "SKIPPED" => Outcome::Skipped,
        "FAILURE" => Outcome::Failed,
        _ => Outcome::Remarked,
    };
    let check = Check {
        outcome,
        group: String::new(),
        why: raw.error_message.unwrap_or(raw.description),
    };
    let first = format!("{scenario}/{}", raw.id);
    if outcome == Outcome::Remarked {
        // Remarks are deduplicated, and never take a check's number.
        checks.entry(first).or_insert(check);
        return;
    }
    let mut name = first.clone();
    let mut number = 1_usize;
    while let Some(existing) = checks.get(&name)
        && existing.outcome != Outcome::Remarked
    {
        number = number.saturating_add(1);
        name = format!("{first}#{number}");
    }
    checks.insert(name, check);
}

/// Drops remarks, which include the suite's log, unless the other side passed or failed that check.
fn drop_remarks(checks: &mut Checks, other: &Checks) {
    let is_judged = |name: &str| {
        let other = other.get(name);
        other.is_some_and(|other| other.outcome != Outcome::Remarked)
    };
    checks.retain(|name, check| check.outcome != Outcome::Remarked || is_judged(name));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scenario_is_parsed_from_the_folder_name() {
        let name = "server-tools-call-error-2026-12-17T21-42-37-757Z";
        assert_eq!(scenario(name), Some("tools-call-error"));
        assert_eq!(scenario("server-x"), None);
    }

    fn read(raw: &[(&str, &str)]) -> Checks {
        let mut checks = Checks::new();
        for (id, status) in raw {
            let text = format!(r#"{{"id": "{id}", "status": "{status}"}}"#);
            add(&mut checks, "s", serde_json::from_str(&text).unwrap());
        }
        checks
    }

    fn outcomes(checks: &Checks) -> Vec<(&str, Outcome)> {
        let outcomes = checks.iter();
        outcomes
            .map(|(name, check)| (name.as_str(), check.outcome))
            .collect()
    }

    #[test]
    fn repeated_ids_are_numbered_and_their_remarks_are_dropped() {
        let checks = read(&[
            ("a", "INFO"),
            ("a", "SUCCESS"),
            ("a", "INFO"),
            ("a", "FAILURE"),
        ]);
        let expected = [("s/a", Outcome::Passed), ("s/a#2", Outcome::Failed)];
        assert_eq!(outcomes(&checks), expected);
    }

    #[test]
    fn a_remark_is_kept_if_the_other_side_has_a_result() {
        let mut mesh = read(&[("log", "INFO"), ("streams", "INFO")]);
        let mut direct = read(&[("log", "INFO"), ("streams", "SUCCESS")]);
        drop_remarks(&mut mesh, &direct);
        drop_remarks(&mut direct, &mesh);
        assert_eq!(outcomes(&mesh), [("s/streams", Outcome::Remarked)]);
        assert_eq!(outcomes(&direct), [("s/streams", Outcome::Passed)]);
    }
}
