//! `kgents check`: diagnoses an installation. Each finding has a level (ok, warn or fail), a
//! subject, a message and, for a problem, a suggested fix.

mod cluster;
mod contract;
mod database;
mod deciders;
mod encoder;
mod files;
mod learning;
mod object_fields;
mod pods;
pub mod policies;
mod problems;
mod reflexes;
mod route_cache;
mod routing;
mod rules;
mod runtime;
mod secrets;
mod settings;
mod stored_agents;
mod trail;
mod trust;
mod upgrade;

pub use files::{exposed_folders, ignored_policies};

use serde::Serialize;

use super::Context;
use crate::cli::CheckArgs;
use crate::config;
use crate::config::run::{self, Found};
use crate::exit::{Exit, Failure};
use crate::output::{Style, safe};
use crate::remote::Target;

/// A finding's severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// No problem.
    Ok,
    /// Works, but is degraded or risky.
    Warn,
    /// It does not work.
    Fail,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The severity.
    pub level: Level,
    /// The part of the installation that was checked.
    pub subject: &'static str,
    /// What was found.
    pub message: String,
    /// How to fix it.
    #[serde(rename = "mend", skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
}

#[derive(Serialize)]
struct Report {
    ok: bool,
    findings: Vec<Finding>,
}

impl Finding {
    /// The subject in text output.
    fn label(&self) -> &'static str {
        match self.subject {
            files::ENCODER_SUBJECT => "sentence encoder",
            subject => subject,
        }
    }

    fn ok(subject: &'static str, message: impl Into<String>) -> Self {
        Self {
            level: Level::Ok,
            subject,
            message: message.into(),
            fix: None,
        }
    }

    fn warn(subject: &'static str, message: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            level: Level::Warn,
            subject,
            message: message.into(),
            fix: Some(fix.into()),
        }
    }

    fn fail(subject: &'static str, message: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            level: Level::Fail,
            subject,
            message: message.into(),
            fix: Some(fix.into()),
        }
    }
}

pub async fn run(
    args: CheckArgs,
    context: &Context,
    target: Option<Target>,
) -> Result<Exit, Failure> {
    let findings = match target {
        Some(target) => {
            let mut findings = Box::pin(cluster::findings(target)).await;
            findings.extend(deciders::replacements(&args.decider, None, context));
            findings
        }
        None => local(args, context).await,
    };
    let report = Report {
        ok: findings.iter().all(|finding| finding.level != Level::Fail),
        findings,
    };
    context
        .output
        .show(&report, |style| text(&report.findings, style));
    Ok(if report.ok { Exit::Done } else { Exit::Failed })
}

async fn local(args: CheckArgs, context: &Context) -> Vec<Finding> {
    let found = run::find(&context.data_dir);
    let mesh_dir = args.mesh_dir.or_else(|| match &found {
        Found::Running(run) => run.mesh_dir.clone(),
        _ => context.default_mesh_dir(),
    });
    let mut findings = files::data_dir(&context.data_dir);
    if mesh_dir.is_none() {
        findings.extend(files::vanished_mesh_folder(&context.data_dir));
    }
    let (of_database, state) = database::findings(&context.data_dir);
    findings.extend(of_database);
    let has_own_state = state
        .as_ref()
        .is_some_and(|state| state.database().is_none());
    if has_own_state {
        findings.extend(files::keys(&context.data_dir));
    }
    // Check policies and reflexes even if another file in the folder has errors.
    let dir = config::mesh_dir(&context.environment.current_dir, mesh_dir.clone());
    let dir = dir.ok().flatten();
    let (folder, mesh) = files::mesh_folder(context, mesh_dir);
    findings.extend(folder);
    if mesh.is_none() {
        findings.extend(dir.as_deref().and_then(files::check_policies_only));
    }
    if let Some((dir, folder)) = dir.as_ref().zip(mesh.as_ref()) {
        findings.extend(policies::in_folder(context, dir, &folder.config.policies).await);
    }
    let is_served =
        |folder| matches!(&found, Found::Running(run) if runtime::uses_folder(run, folder));
    let is_running = mesh.as_ref().is_some_and(is_served);
    let config = mesh.as_ref().map(|folder| &folder.config);
    let reflex_findings = dir.as_deref().map(|dir| {
        let (mut found, invalid_files) = reflexes::in_folder(dir, is_running);
        found.extend(rules::warnings(dir));
        if !is_running {
            found.extend(rules::before_start(dir, &context.data_dir, config));
        }
        if found.iter().any(|finding| finding.level == Level::Fail) {
            found.retain(|finding| finding.level != Level::Ok);
        }
        (found, invalid_files)
    });
    let (reflex_findings, invalid_files) = reflex_findings.unwrap_or_default();
    findings.extend(reflex_findings);
    // A configured embeddings endpoint replaces the installed model.
    let encoder = mesh.as_ref().and_then(encoder::endpoint);
    let encoder = encoder.unwrap_or_else(|| files::model(context));
    let has_encoder = encoder.level == Level::Ok;
    findings.push(encoder);
    let history = |folder| files::history(folder, &context.data_dir);
    findings.extend(mesh.as_ref().map(history).unwrap_or_default());
    let secrets = |folder: &files::Folder| secrets::unusable(&folder.config.cards);
    findings.extend(mesh.as_ref().map(secrets).unwrap_or_default());
    let trust = |folder: &files::Folder| trust::findings(&folder.config);
    findings.extend(mesh.as_ref().map(trust).unwrap_or_default());
    // A running mesh reports its own attempts.
    if let Some(config) = config.filter(|_| !is_running) {
        findings.extend(trust::issuer_keys(config).await);
    }
    findings.extend(mesh.as_ref().and_then(deciders::remote));
    findings.extend(deciders::replacements(
        &args.decider,
        mesh.as_ref(),
        context,
    ));
    findings.extend(mesh.as_ref().and_then(route_cache::shared));
    let on_disk = runtime::OnDisk {
        folder: mesh.as_ref(),
        invalid_files: &invalid_files,
        has_encoder,
        state: state.as_ref(),
    };
    findings.extend(runtime::mesh(context, &found, on_disk).await);
    if has_own_state && matches!(found, Found::Stopped | Found::Stale(_)) {
        findings.extend(files::state(&context.data_dir));
    }
    findings.extend(state.as_ref().map(trail::verify));
    if let Some(dir) = &dir {
        findings.extend(upgrade::findings(context, dir, config, &found, is_running).await);
    }
    findings
}

/// One or more lines for each finding.
pub fn lines(findings: &[Finding], style: &Style) -> Vec<String> {
    let width = findings
        .iter()
        .map(|finding| finding.label().len())
        .max()
        .unwrap_or(0);
    let mut lines = Vec::new();
    for finding in findings {
        let level = match finding.level {
            Level::Ok => style.green("ok  "),
            Level::Warn => style.yellow("warn"),
            Level::Fail => style.red("fail"),
        };
        let indent = format!("\n      {:width$}  ", "");
        let message = safe(&finding.message).replace('\n', &indent);
        lines.push(format!("{level}  {:width$}  {message}", finding.label()));
        if let Some(fix) = &finding.fix {
            lines.push(format!(
                "      {:width$}  {} {}",
                "",
                style.cyan("fix:"),
                safe(fix).replace('\n', &indent)
            ));
        }
    }
    lines
}

fn text(findings: &[Finding], style: &Style) -> String {
    let mut lines = lines(findings, style);
    let count = |level: Level| {
        findings
            .iter()
            .filter(|finding| finding.level == level)
            .count()
    };
    lines.push(match (count(Level::Fail), count(Level::Warn)) {
        (0, 0) => style.green("all checks passed"),
        (0, warnings) => format!("no failures; warnings: {warnings}"),
        (failures, _) => style.red(&format!("{failures} failed")),
    });
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_are_aligned_and_show_their_fix() {
        let findings = [
            Finding::ok("data", "fine"),
            Finding::fail("mesh.yaml", "two\nlines", "do this"),
        ];
        assert_eq!(
            text(&findings, &Style::plain()),
            "ok    data       fine\nfail  mesh.yaml  two\n                 lines\n                 fix: do this\n1 failed"
        );
        assert_eq!(
            serde_json::to_value(&findings[1]).unwrap(),
            serde_json::json!({"level": "fail", "subject": "mesh.yaml", "message": "two\nlines", "mend": "do this"})
        );
    }
}
