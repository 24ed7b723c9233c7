//! Reads and verifies the audit trail, and formats its events and reports.

mod trail;

use std::path::{Path, PathBuf};

use kgents_audit::anchor::{self, Anchor};
use kgents_audit::gaps::Gap;
use kgents_audit::{FirstBad, Reason, Report, Trail, VerifierKey, verify_disk};
use kgents_storage_api::Documents;
use kgents_types::error_chain;

use crate::exit::{Exit, Failure};
use crate::output::{Style, safe};

pub use trail::{Entry, Latest, line};

/// Name of the trail's folder in the data folder.
const AUDIT_DIR: &str = "audit";

/// Returns the audit trail's folder, for a data folder without a database.
pub fn dir(data_dir: &Path) -> PathBuf {
    data_dir.join(AUDIT_DIR)
}

/// Verifies the trail. If `key_file` is given, only its key is trusted.
///
/// # Errors
/// When the trail is missing or unreadable, or the key is invalid. Damage is described in the
/// report instead.
pub fn report(trail: impl Into<Trail>, key_file: Option<&Path>) -> Result<Report, Failure> {
    let key = key_file.map(key).transpose()?;
    let trail: Trail = trail.into();
    verify_disk(trail.disk(), key.as_ref()).map_err(failure)
}

/// Like [`report`], and adds the losses that only the mesh's `documents` show. A loss that no start or
/// repair has seen yet fails the verification.
///
/// # Errors
/// As [`report`].
pub fn report_of_mesh(
    trail: &Trail,
    documents: Documents,
    key_file: Option<&Path>,
) -> Result<Report, Failure> {
    let anchor = Anchor::load(documents).map_err(failure)?;
    let loss = match anchor.find_loss(trail.disk()) {
        // Verification names the first damaged record.
        Err(error) if error.is_damage() => None,
        found => found.map_err(failure)?,
    };
    let mut losses = anchor.losses();
    let is_gone = !anchor::has_segments(trail.disk()).map_err(failure)?;
    let mut report = if is_gone && (loss.is_some() || !losses.is_empty()) {
        Report {
            ok: true,
            ..Report::default()
        }
    } else {
        report(trail, key_file)?
    };
    if let Some(why) = loss.filter(|_| report.ok) {
        report.ok = false;
        report.first_bad = Some(FirstBad {
            index: report.head.as_ref().map_or(0, |head| head.size),
            event: None,
            file: anchor::FILE.to_owned(),
            offset: 0,
            why: why.clone(),
        });
        losses.push(why);
    }
    let unrecorded = |loss| Gap::unrecorded(Reason::LogLost, loss);
    report.gaps.extend(losses.into_iter().map(unrecorded));
    Ok(report)
}

/// Formats a verification report as text.
pub fn verdict(report: &Report, style: &Style) -> String {
    let mut lines = Vec::new();
    match &report.first_bad {
        None if report.gaps.is_empty() => lines.push(format!(
            "{} {} events, none changed",
            style.green("ok"),
            report.events
        )),
        None => lines.push(format!(
            "{} {} events are unchanged, but others are missing",
            style.yellow("incomplete"),
            report.events
        )),
        Some(bad) if bad.file == anchor::FILE => lines.push(format!(
            "{} the trail has only {} events left",
            style.red("incomplete"),
            report.events
        )),
        Some(bad) => {
            let event = bad
                .event
                .as_deref()
                .unwrap_or("an event with an unreadable name");
            lines.push(format!(
                "{} at {}",
                style.red("changed or damaged"),
                style.bold(&safe(event))
            ));
            lines.push(format!("  {}", safe(&bad.why)));
            lines.push(format!(
                "  record {}, {} at byte {}",
                bad.index, bad.file, bad.offset
            ));
            lines.push(format!("  {} earlier events verified", report.events));
        }
    }
    lines.extend(gaps(report, style));
    if report.unknown > 0 {
        lines.push(format!(
            "{} {} started but have no outcome: interrupted by a crash, or still running",
            style.yellow("unknown"),
            report.unknown
        ));
    }
    if let Some(head) = &report.head {
        let beyond = match report.unsigned {
            0 => String::new(),
            records => format!(", {records} more not signed yet"),
        };
        lines.push(style.dim(&format!("signed up to record {}{beyond}", head.size)));
    }
    if report.torn_bytes > 0 {
        lines.push(style.dim(&format!(
            "a crash left {} bytes of an incomplete, unacknowledged record",
            report.torn_bytes
        )));
    }
    lines.join("\n")
}

/// Formats a line for each gap of a log.
pub fn gaps(report: &Report, style: &Style) -> Vec<String> {
    let line = |gap: &Gap| {
        let event = gap.event.as_deref().unwrap_or("the next start records it");
        let sidecar = if gap.target == kgents_audit::gaps::TARGET {
            String::new()
        } else {
            format!("{}: ", safe(&gap.target))
        };
        let description = safe(&gap.description);
        format!(
            "{} {sidecar}{description} ({})",
            style.yellow("gap"),
            safe(event)
        )
    };
    report.gaps.iter().map(line).collect()
}

/// Reads a C2SP verifier key from a file.
pub fn key(file: &Path) -> Result<VerifierKey, Failure> {
    let bad = |why: String| {
        Failure::new(
            Exit::Usage,
            "AUDIT_KEY",
            format!("`{}` {why}", file.display()),
        )
        .hint("expected a C2SP verifier key: <name>+<id>+<key>")
    };
    let text =
        std::fs::read_to_string(file).map_err(|error| bad(format!("cannot be read: {error}")))?;
    VerifierKey::parse(text.trim()).map_err(|why| bad(format!("is not a valid key: {why}")))
}

/// Converts an error of the audit trail, with a hint.
pub fn failure(error: kgents_audit::Error) -> Failure {
    let code = error.code().to_uppercase().replace('-', "_");
    let failure = Failure::new(Exit::Failed, &code, error_chain(&error));
    match error {
        kgents_audit::Error::Absent { .. } => failure.hint(
            "the first `kgents up` creates the audit trail; check that --data is the right \
             folder, and run `kgents audit verify` if it had a trail",
        ),
        kgents_audit::Error::Corrupt(_) => failure.hint("run `kgents audit verify`"),
        kgents_audit::Error::DiskFailed(cause) if cause.is_altered() => {
            failure.hint("run `kgents audit verify`")
        }
        _ => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_audit::FirstBad;

    fn report() -> Report {
        Report {
            ok: true,
            events: 7,
            unknown: 0,
            head: None,
            first_bad: None,
            gaps: Vec::new(),
            unsigned: 0,
            torn_bytes: 0,
        }
    }

    #[test]
    fn tail_and_verify_report_a_missing_trail_alike() {
        let data = tempfile::tempdir().unwrap();
        let dir = dir(data.path());
        let tailed = failure(Trail::from(&dir).require().unwrap_err());
        let verified = super::report(&dir, None).unwrap_err();
        assert_eq!(tailed.code, "AUDIT_ABSENT");
        assert_eq!(tailed.message, verified.message);
        assert_eq!(tailed.hint, verified.hint);
        assert!(tailed.hint.is_some());
    }

    #[test]
    fn a_good_trail_is_one_line_and_a_bad_one_names_the_event() {
        assert_eq!(
            verdict(&report(), &Style::plain()),
            "ok 7 events, none changed"
        );
        let bad = FirstBad {
            index: 14,
            event: Some("evt-9".into()),
            file: "0.log".into(),
            offset: 99,
            why: "its leaf hash differs".into(),
        };
        let report = Report {
            ok: false,
            unknown: 2,
            first_bad: Some(bad),
            ..report()
        };
        assert_eq!(
            verdict(&report, &Style::plain()),
            "changed or damaged at evt-9\n  its leaf hash differs\n  record 14, 0.log at byte 99\n  \
             7 earlier events verified\n\
             unknown 2 started but have no outcome: interrupted by a crash, or still running"
        );
    }
}
