//! Finds valid policies that do not do what they seem to say.

use std::path::Path;

use kgents_admin::api::CheckPolicies;
use kgents_admin::review::warnings::{PolicyCheck, PolicyWarning};
use kgents_engine::deciders::policy::Mesh as Known;
use kgents_mesh::reflexes::KnownNames;
use kgents_types::error_chain;

use super::Finding;
use crate::client::Mesh;
use crate::commands::Context;
use crate::config::run::{self, Found};
use crate::config::{Config, PolicyFile, Start};
use crate::up;

const SUBJECT: &str = "policies";

/// Checks the policy files of a mesh folder. The mesh that runs on the folder supplies its servers' tools.
pub async fn in_folder(context: &Context, dir: &Path, files: &[PolicyFile]) -> Vec<Finding> {
    let is_running = matches!(run::find(&context.data_dir),
        Found::Running(run) if super::runtime::is_same(run.mesh_dir.as_deref(), Some(dir)));
    let mut findings = Vec::new();
    let sources = up::sources(files);
    if is_running && !sources.is_empty() {
        let request = PolicyCheck {
            sources: sources.clone(),
        };
        let asked = match context.mesh() {
            Ok(mesh) => ask(&mesh, &request).await,
            Err(error) => Err(error_chain(&error)),
        };
        match asked {
            Ok(found) => return found,
            Err(why) => findings.push(not_compared(&why)),
        }
    }
    let start = Start {
        data_dir: context.data_dir.clone(),
        mesh_dir: Some(dir.to_owned()),
        verbosity: 0,
    };
    let config = Config::load(&context.environment, start).ok();
    let known = Known {
        agents: config.as_ref().and_then(|config| {
            let stored =
                (!context.has_token()).then(|| super::stored_agents::names(&context.data_dir));
            KnownNames::in_folder(config, stored.flatten()).agents()
        }),
        servers: None,
        models: config.as_ref().map(|Config { mesh, .. }| {
            let served = mesh.providers.values().flat_map(|it| &it.models);
            mesh.aliases.keys().chain(served).cloned().collect()
        }),
        groups: Vec::new(),
        has_other_policies: config.is_some_and(|it| it.mesh.kubernetes.is_some()),
    };
    match up::policy().and_then(|decider| decider.lint(&sources, &known)) {
        Ok(found) => findings.extend(
            found
                .into_iter()
                .map(|it| finding(PolicyWarning::new(it, ""))),
        ),
        Err(error) => {
            let message = format!("cannot look for mistakes in the policies: {error}");
            findings.push(Finding::warn(SUBJECT, message, "check again"));
        }
    }
    findings
}

/// Checks all policies in force.
pub async fn in_force(mesh: &Mesh) -> Vec<Finding> {
    let asked = ask(mesh, &PolicyCheck::default()).await;
    asked.unwrap_or_else(|why| vec![not_compared(&why)])
}

async fn ask(mesh: &Mesh, request: &PolicyCheck) -> Result<Vec<Finding>, String> {
    match mesh.call::<CheckPolicies>("", request).await {
        Ok(found) => Ok(found.warnings.into_iter().map(finding).collect()),
        Err(error) => Err(error_chain(&error)),
    }
}

fn not_compared(why: &str) -> Finding {
    let message = format!("the policies were not compared with the mesh's tools: {why}");
    Finding::warn(SUBJECT, message, "check again as an operator of the mesh")
}

fn finding(warning: PolicyWarning) -> Finding {
    let PolicyWarning {
        source,
        line,
        messages,
        correction,
        ..
    } = warning;
    let lines = messages
        .iter()
        .map(|message| format!("{source}:{line}: {message}"));
    let fix = correction.map_or_else(
        || "correct the policy, unless this is intended".to_owned(),
        |policy| format!("write instead\n{policy}"),
    );
    Finding::warn(SUBJECT, Vec::from_iter(lines).join("\n"), fix)
}
