//! `kgents backup` and `kgents restore`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::Path;

use kgents_audit::timestamp;
use kgents_backup::{Contents, Restore, RevertedChanges};
use serde_json::json;

use super::Context;
use super::state::failure as failed;
use crate::cli::{BackupArgs, RestoreArgs};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{one_line, print_stderr};

pub fn back_up(args: &BackupArgs, context: &Context) -> Result<Exit, Failure> {
    let (data_dir, now_ms) = (&context.data_dir, clock::now_ms());
    if is_standard_stream(&args.file) {
        if io::stdout().is_terminal() {
            let message = "refusing to write an archive to a terminal";
            return Err(Failure::new(Exit::Usage, "USAGE", message)
                .hint("redirect it to a file, and run `kubectl exec` without -t"));
        }
        kgents_backup::back_up(data_dir, io::stdout().lock(), now_ms).map_err(failed)?;
        return Ok(Exit::Done);
    }
    let contents = kgents_backup::back_up_to_file(data_dir, &args.file, now_ms).map_err(failed)?;
    let shown = json!({ "file": args.file.to_string_lossy(), "backup": contents });
    context.output.show(&shown, |_| {
        format!(
            "wrote {} files ({} bytes) to `{}`; it holds the mesh's keys, so keep it secret",
            contents.files,
            contents.bytes,
            args.file.display()
        )
    });
    Ok(Exit::Done)
}

pub fn restore(args: &RestoreArgs, context: &Context) -> Result<Exit, Failure> {
    let input: Box<dyn Read> = match is_standard_stream(&args.file) {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(&args.file).map_err(|error| {
            let message = format!("cannot read `{}`: {error}", args.file.display());
            Failure::new(Exit::Usage, "USAGE", message)
        })?),
    };
    if args.dry_run {
        let (contents, undone) = Restore::preview(&context.data_dir, input).map_err(failed)?;
        let shown = json!({ "restored": false, "backup": contents, "undone": undone });
        context
            .output
            .show(&shown, |_| describe(&contents, &undone));
        return Ok(Exit::Done);
    }
    let restore = Restore::prepare(&context.data_dir, input).map_err(failed)?;
    let (contents, undone) = (restore.contents.clone(), restore.undone.clone());
    let mut lines = vec![describe(&contents, &undone)];
    if !args.yes {
        print_stderr(&std::mem::take(&mut lines).concat());
        confirm(args)?;
    }
    let kept = restore.apply(clock::now_ms()).map_err(failed)?;
    let kept = kept.map(|kept| kept.display().to_string());
    lines.push("Restored. Start the mesh with `kgents up`.".to_owned());
    lines.extend(kept.iter().map(|kept| {
        format!("The replaced state is in `{kept}`. Delete it when you no longer need it.")
    }));
    let shown = json!({ "restored": true, "backup": contents, "undone": undone, "replaced": kept });
    context.output.show(&shown, |_| lines.join("\n"));
    Ok(Exit::Done)
}

fn confirm(args: &RestoreArgs) -> Result<(), Failure> {
    let refused = |exit| {
        Failure::new(exit, "NOT_CONFIRMED", "nothing was restored")
            .hint("pass --yes to restore without being asked")
    };
    if is_standard_stream(&args.file) || !io::stdin().is_terminal() {
        return Err(refused(Exit::Usage));
    }
    print_stderr("Restore this backup? [y/N]");
    let answer = io::stdin().lines().next().and_then(Result::ok);
    match answer.unwrap_or_default().trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(refused(Exit::Failed)),
    }
}

/// Lists what a restore undoes, each with its remedy.
fn describe(contents: &Contents, undone: &RevertedChanges) -> String {
    let names = |names: &BTreeSet<String>| Vec::from_iter(names.iter().cloned()).join(", ");
    let count = |count: u64| match count {
        0 => String::new(),
        count => count.to_string(),
    };
    #[rustfmt::skip]
    let rows = [
        ("revocations", names(&undone.revocations), "repeat `kgents identity revoke NAME` before you start the mesh"),
        ("joins of sidecars", names(&undone.sidecar_joins), "they need a token from `kgents identity join AGENT`"),
        ("changes of clusters", names(&undone.clusters), "see `kgents federation status`"),
        ("CA rotations", count(undone.ca_rotations as u64), "repeat `kgents identity rotate`"),
        ("erasures", count(undone.erasures as u64), "repeat `kgents compliance erase`"),
        ("legal holds", names(&undone.holds_placed), "repeat `kgents compliance hold`"),
        ("releases of holds", names(&undone.holds_released), "they are in force again"),
        ("registered agents", names(&undone.agents_registered), "repeat `kgents agents add`"),
        ("removals of agents", names(&undone.agents_removed), "repeat `kgents agents remove`"),
        ("new API keys", names(&undone.keys_created), "replace them with `kgents keys create`"),
        ("audit records", count(undone.audit_records), "sidecars ship theirs again, and a GAP covers the rest"),
        ("tokens spent", count(undone.tokens_spent), "they can be spent again"),
    ];
    let rows = rows.iter().filter(|(_, value, _)| !value.is_empty());
    let rows: Vec<_> = rows
        .map(|(label, value, remedy)| format!("  {label}: {}; {remedy}", one_line(value)))
        .collect();
    let mut lines = vec![format!(
        "The backup is from {}, by kgents {}. {}",
        timestamp(contents.header.created_ms),
        one_line(&contents.header.version),
        match rows.is_empty() {
            true => "No later change was found.",
            false => "Restoring it undoes:",
        }
    )];
    lines.extend(rows);
    if undone.tokens_reserved > 0 {
        lines.push(format!(
            "Calls that were running at the backup are charged their reservations: {} tokens.",
            undone.tokens_reserved
        ));
    }
    if undone.is_other_mesh {
        lines.push("warning: the data folder holds another mesh, whose keys are replaced".into());
    }
    let warnings = undone.warnings.iter();
    lines.extend(warnings.map(|warning| format!("warning: {}", one_line(warning))));
    lines.join("\n")
}

fn is_standard_stream(file: &Path) -> bool {
    file == Path::new("-")
}
