//! `kgents audit`: reads and verifies the audit trail in the data folder or its database. Most of its
//! commands need no running mesh.

mod copy;
pub mod query;
mod repair;
mod rotate_key;
mod witnesses;

use std::path::Path;
use std::time::Duration;

use kgents_audit::gaps::Gap;
use kgents_audit::keyring::VERIFIER_FILE;
use kgents_audit::{Reason, Report, Trail};
use kgents_backup::Marker;
use kgents_config::run::{self, Found};
use kgents_federation::operator::Command;
use serde::Serialize;

use super::Context;
use kgents_cli_args::{AuditCommand, TailArgs, VerifyArgs};
use kgents_cli_base::audit::{
    Entry, Latest, dir, failure, gaps, line, report, report_of_mesh, verdict,
};
use kgents_cli_base::clock;
use kgents_cli_base::exit::{Exit, Failure};

/// The polling interval of `tail --follow`.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(300);

/// Returns the trail of a data folder: its own, or that in its database.
fn own_trail(data_dir: &Path) -> Result<Trail, Failure> {
    kgents_backup::check_not_interrupted(data_dir).map_err(super::state::failure)?;
    let state = kgents_cli_base::state::open(data_dir)?;
    let trail = Trail::from(state.trail());
    // Another replica may be writing a database's trail.
    if state.database().is_none() && matches!(run::find(data_dir), Found::Stale(_)) {
        return Ok(trail.after_crash());
    }
    Ok(trail)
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
        AuditCommand::RotateKey => rotate_key::run(context).await,
        AuditCommand::Repair { yes } => repair::run(context, yes),
    }
}

/// The result of `verify`.
#[derive(Serialize)]
struct Verified {
    #[serde(flatten)]
    report: Report,
    /// Whether the trail verifies, and has no gap.
    complete: bool,
    /// The gaps that are restores.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    restores: Vec<Gap>,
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
    let witnessed: Option<Vec<_>> = if args.witnesses {
        Some(super::federation::send(&Command::Witnessed, context).await?)
    } else {
        None
    };
    let documents = kgents_cli_base::state::open(&context.data_dir)?.documents();
    let mut report = report_of_mesh(&trail, documents.clone(), key_file.as_deref())?;
    let marker = Marker::read(documents).map_err(super::state::failure)?;
    let restore =
        marker.map(|marker| Gap::unrecorded(Reason::NucleusRestored, marker.description()));
    report.gaps.extend(restore);
    explain_unknown_key(&mut report, &trail)?;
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
    let restores = report.gaps.iter().filter(|gap| gap.is_restore());
    let shown = Verified {
        complete: report.ok && report.gaps.is_empty(),
        restores: restores.cloned().collect(),
        report,
        witnesses,
    };
    context.output.show(&shown, |style| match &shown.witnesses {
        Some(all) if shown.report.ok => format!(
            "{}
{}",
            verdict(&shown.report, style),
            witnesses::text(all, style)
        ),
        Some(all) => {
            let lines = [
                vec![witnesses::text(all, style)],
                gaps(&shown.report, style),
            ];
            lines.concat().join("\n")
        }
        None => verdict(&shown.report, style),
    });
    let damage = shown.report.first_bad.as_ref();
    if damage.is_some_and(|bad| kgents_audit::segment::parse_name(&bad.file).is_some()) {
        context.output.note(
            "keep a copy as evidence; the mesh's operator can restore a backup, or run `kgents audit repair`",
        );
    }
    Ok(if shown.report.ok {
        Exit::Done
    } else {
        Exit::Failed
    })
}

/// Says if a restore may explain an unknown key.
fn explain_unknown_key(verified: &mut Report, trail: &Trail) -> Result<(), Failure> {
    let unknown_key = verified.first_bad.as_mut();
    let Some(bad) = unknown_key.filter(|bad| bad.file == VERIFIER_FILE) else {
        return Ok(());
    };
    let with_own_key = report(trail, None)?;
    if verified
        .gaps
        .iter()
        .chain(&with_own_key.gaps)
        .any(Gap::is_restore)
        && with_own_key.ok
    {
        bad.why.push_str(
            ". The log is intact under its own key, and says that it was restored. A restore can \
             lose a later key. A forger can claim one too, so ask the operator, and verify with a \
             key from before the backup",
        );
    }
    verified.gaps.splice(..0, with_own_key.gaps);
    Ok(())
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
