//! Reviews a proposal when it is made, and again before it merges.

use std::sync::Arc;
use std::time::Duration;

use kgents_types::error_chain;

use crate::proposal::{Phase, Proposal, Risk};
use crate::world::{Review, World};

pub(crate) const SUPERSEDED: &str = "the target has changed since the review; propose again";

/// The proposal after its checks and assessment, and the message of that step.
pub(crate) async fn review(
    world: &dyn World,
    proposal: &Proposal,
    all: &[Arc<Proposal>],
) -> (Proposal, String) {
    let Review {
        before,
        after,
        checks,
        effect,
    } = world.review(proposal).await;
    let (diff, lines) = diff(before.as_deref(), after.as_deref());
    let failed = checks
        .iter()
        .find(|check| !check.passed)
        .map(|check| format!("{}: {}", check.name, check.detail))
        .or_else(|| (before == after).then(|| "it changes nothing".to_owned()));
    let mut reviewed = Proposal {
        before,
        after,
        diff,
        checks,
        ..proposal.clone()
    };
    let others_ms = all
        .iter()
        .filter(|other| other.id != proposal.id && other.tenant == proposal.tenant)
        .filter_map(|other| proposal.created_ms.checked_sub(other.created_ms))
        .collect();
    let assessed = match failed {
        Some(check) => Err(check),
        None => world
            .assess(&reviewed, effect, lines, others_ms)
            .map_err(|error| error_chain(&*error)),
    };
    let (phase, message) = match &assessed {
        Err(why) => (Phase::Failed, why.clone()),
        Ok(risk) if risk.approvals == 0 => (
            Phase::Approved,
            "low risk, so it needs no approval".to_owned(),
        ),
        Ok(risk) => (Phase::Reviewing, needed(risk)),
    };
    reviewed.phase = phase;
    reviewed.risk = assessed.ok();
    (reviewed, message)
}

/// Reviews an approved proposal again, since its effect depends on the rest of the mesh.
pub(crate) async fn confirm(
    world: &dyn World,
    approved: &Proposal,
    all: &[Arc<Proposal>],
) -> (Proposal, String) {
    let (again, message) = review(world, approved, all).await;
    let was_read = again.before.is_some() || again.after.is_some();
    let (phase, message) = match again.phase {
        _ if was_read && again.before != approved.before => {
            (Phase::Superseded, SUPERSEDED.to_owned())
        }
        Phase::Failed => (Phase::Failed, message),
        _ if again.is_approved() => (Phase::Merging, "merging".to_owned()),
        _ => (
            Phase::Reviewing,
            format!("its effect has changed since the review: {message}"),
        ),
    };
    // The record keeps the texts that the approvers saw.
    let next = Proposal {
        phase,
        checks: again.checks,
        risk: again.risk.or_else(|| approved.risk.clone()),
        ..approved.clone()
    };
    (next, message)
}

/// A unified diff, and the number of added and removed lines.
fn diff(before: Option<&str>, after: Option<&str>) -> (String, u32) {
    let diff = similar::TextDiff::configure()
        .timeout(Duration::from_secs(1))
        .diff_lines(before.unwrap_or_default(), after.unwrap_or_default());
    let lines = diff
        .iter_all_changes()
        .filter(|change| change.tag() != similar::ChangeTag::Equal)
        .count();
    let text = diff.unified_diff().missing_newline_hint(false).to_string();
    (text, lines.try_into().unwrap_or(u32::MAX))
}

fn needed(risk: &Risk) -> String {
    let person = if risk.needs_person {
        ", one by a person"
    } else {
        ""
    };
    format!(
        "{} risk; approvals needed: {}{person}",
        risk.level, risk.approvals
    )
}
