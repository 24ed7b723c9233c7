//! `kgents audit`: reads and verifies the audit trail in the data folder or its database. Most of its
//! commands need no running mesh.

mod copy;
pub mod query;
mod trail;
mod witnesses;

use std::path::{Path, PathBuf};
use std::time::Duration;

use kgents_audit::{Report, Trail, VerifierKey, verify_disk};
use kgents_federation::operator::Command;
use serde::Serialize;

use super::Context;
use kgents_cli_args::{AuditCommand, TailArgs, VerifyArgs};
use kgents_cli_base::client::chain;
use kgents_cli_base::clock;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{Style, safe};

pub use trail::{Entry, Latest, line};

/// Name of the trail's folder in the data folder.
const AUDIT_DIR: &str = "audit";
/// The polling interval of `tail --follow`.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(300);

/// Returns the audit trail's folder, for a data folder without a database.
pub fn dir(data_dir: &Path) -> PathBuf {
    data_dir.join(AUDIT_DIR)
}

/// Returns the trail of a data folder: its own, or that in its database.
fn own_trail(data_dir: &Path) -> Result<Trail, Failure> {
    Ok(kgents_cli_base::state::open(data_dir)?.trail().into())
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

/// Runs `kgents audit`.
pub async fn run(command: AuditCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        AuditCommand::Tail(args) => tail(&args, context).await,
        AuditCommand::Verify(args) => verify(&args, context).await,
        AuditCommand::Search(args) => query::search(&args, context).await,
        AuditCommand::Tree { event } => super::requests::tree(&event, context).await,
        AuditCommand::Export(args) => query::export(&args, context).await,
        AuditCommand::Copy { dir, cluster } => {
            let copied = copy::trail(
                cluster.as_ref().map(|name| name.get()),
                &context.environment.current_dir.join(dir),
                context,
            )
            .await?;
            context
                .output
                .show(&serde_json::json!({ "dir": copied }), |_| {
                    format!("copied the trail to {}", copied.display())
                });
            Ok(Exit::Done)
        }
        AuditCommand::Prove { event } => query::prove(&event, context).await,
    }
}

/// The result of `verify`.
#[derive(Serialize)]
struct Verified {
    #[serde(flatten)]
    report: Report,
    #[serde(skip_serializing_if = "Option::is_none")]
    witnesses: Option<Vec<witnesses::Verdict>>,
}

async fn verify(args: &VerifyArgs, context: &Context) -> Result<Exit, Failure> {
    let key_file = args
        .key
        .as_ref()
        .map(|file| context.environment.current_dir.join(file));
    let trail = own_trail(&context.data_dir)?;
    // Fetch the checkpoints first, so that verification covers every record they include.
    let witnessed: Option<Vec<_>> = match args.witnesses {
        true => Some(super::federation::send(&Command::Witnessed, context).await?),
        false => None,
    };
    let mut report = report(&trail, key_file.as_deref())?;
    let compare = |all: Vec<_>| {
        all.into_iter()
            .map(|one| witnesses::compare(&trail, one))
            .collect::<Result<Vec<_>, _>>()
    };
    let witnesses = witnessed
        .filter(|_| report.ok)
        .map(compare)
        .transpose()
        .map_err(failure)?;
    report.ok &= witnesses.as_deref().is_none_or(witnesses::is_confirmed);
    let shown = Verified { report, witnesses };
    context.output.show(&shown, |style| match &shown.witnesses {
        Some(all) if shown.report.ok => format!(
            "{}
{}",
            verdict(&shown.report, style),
            witnesses::text(all, style)
        ),
        Some(all) => witnesses::text(all, style),
        None => verdict(&shown.report, style),
    });
    Ok(if shown.report.ok {
        Exit::Done
    } else {
        Exit::Failed
    })
}

/// Formats a verification report as text.
pub fn verdict(report: &Report, style: &Style) -> String {
    let mut lines = Vec::new();
    match &report.first_bad {
        None => lines.push(format!(
            "{} {} events, none changed",
            style.green("ok"),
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

/// The result of `tail`.
#[derive(Serialize)]
struct Tail<'a> {
    events: Vec<&'a Entry>,
}

async fn tail(args: &TailArgs, context: &Context) -> Result<Exit, Failure> {
    let trail = own_trail(&context.data_dir)?;
    trail.require().map_err(failure)?;
    let mut latest = Latest::new(args.count);
    latest.read(&trail).map_err(failure)?;
    let now_ms = clock::now_ms();
    let entries = latest.take();
    if !args.follow {
        let tail = Tail {
            events: entries.iter().collect(),
        };
        context
            .output
            .show(&tail, |style| match entries.as_slice() {
                [] => "no audit events yet".to_owned(),
                some => {
                    let lines: Vec<String> = some
                        .iter()
                        .map(|entry| line(entry, Some(now_ms), style))
                        .collect();
                    lines.join("\n")
                }
            });
        return Ok(Exit::Done);
    }
    let show = |entries: &[Entry]| {
        for entry in entries {
            context
                .output
                .show_next(entry, |style| line(entry, None, style));
        }
    };
    show(&entries);
    latest.follow();
    loop {
        tokio::time::sleep(FOLLOW_INTERVAL).await;
        latest.read(&trail).map_err(failure)?;
        show(&latest.take());
    }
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

fn failure(error: kgents_audit::Error) -> Failure {
    let code = error.code().to_uppercase().replace('-', "_");
    let failure = Failure::new(Exit::Failed, &code, chain(&error));
    match error {
        kgents_audit::Error::Absent { .. } => failure.hint(
            "the first `kgents up` creates the audit trail; check that --data is the right \
                 folder",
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
