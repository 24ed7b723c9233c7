//! Checks the audit trail, in the data folder or in its database.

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
    if is_absent {
        return Finding::ok("audit trail", "will be created by the first `kgents up`");
    }
    match audit::report(trail, None) {
        Ok(report) if report.ok && report.unknown == 0 => Finding::ok(
            "audit trail",
            format!("{} events, none changed", report.events),
        ),
        Ok(report) if report.ok => Finding::ok(
            "audit trail",
            format!(
                "{} events, none changed; {} were interrupted by a crash or are still running",
                report.events, report.unknown
            ),
        ),
        Ok(report) => Finding::fail(
            "audit trail",
            report.first_bad.map_or_else(
                || "verification failed".to_owned(),
                |bad| {
                    format!(
                        "record {} ({}): {}",
                        bad.index,
                        bad.event.unwrap_or_default(),
                        bad.why
                    )
                },
            ),
            match state.database() {
                Some(_) => "see `kgents audit verify`; if the mesh does not start, restore the \
                            database from a backup"
                    .to_owned(),
                None => format!(
                    "see `kgents audit verify`; if the mesh does not start, begin a new trail \
                     with: mv {0} {0}.damaged (keep the old one for investigation)",
                    dir.display()
                ),
            },
        ),
        Err(failure) => Finding::fail("audit trail", failure.message, "see `kgents audit verify`"),
    }
}
