//! Checks the audit trail, in the data folder or in its database.

use kgents_audit::{Report, anchor, repair};
use kgents_cli_base::audit;
use kgents_storage_backend::State;

use super::Finding;

/// Verifies the audit trail.
pub fn verify(state: &State) -> Finding {
    let dir = audit::dir(state.data_dir());
    let trail = state.trail();
    let is_absent = match state.database() {
        Some(_) => trail.list().is_ok_and(|names| names.is_empty()),
        None => !dir.exists(),
    };
    match audit::report_of_mesh(&trail.into(), state.documents(), None) {
        Err(_) if is_absent => {
            Finding::ok("audit trail", "will be created by the first `kgents up`")
        }
        Err(failure) => Finding::fail("audit trail", failure.message, "see `kgents audit verify`"),
        Ok(report) => finding(report),
    }
}

fn finding(report: Report) -> Finding {
    let events = report.events;
    match report.first_bad {
        Some(bad) if bad.file == anchor::FILE => Finding::fail(
            "audit trail",
            bad.why,
            "put the trail back, or restart the mesh, which records a GAP",
        ),
        Some(bad) => Finding::fail(
            "audit trail",
            format!(
                "record {} ({}): {}",
                bad.index,
                bad.event.unwrap_or_default(),
                bad.why
            ),
            repair::HINT,
        ),
        None if !report.gaps.is_empty() => Finding::warn(
            "audit trail",
            format!("{events} events are unchanged, but others are missing"),
            "`kgents audit verify` lists the gaps",
        ),
        None if report.unknown == 0 => {
            Finding::ok("audit trail", format!("{events} events, none changed"))
        }
        None => Finding::ok(
            "audit trail",
            format!(
                "{events} events, none changed; {} were interrupted by a crash or are still running",
                report.unknown
            ),
        ),
    }
}
