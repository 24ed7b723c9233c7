//! `kgents backup` and `kgents restore`.

mod listing;

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use kgents_backup::{Backup, Contents, Error, Plan, Restore, Target};
use serde_json::{Value, json};

use super::Context;
use super::state::failure as failed;
use crate::cli::{BackupArgs, RestoreArgs};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::print_stderr;
use listing::{RESUME, damaged, describe, left_out};

/// `kubectl exec` users mean a file on their own machine, and the image has no `tar` for `kubectl cp`.
const BACKUP_IN_POD: &str = "in a pod, FILE is on the pod's file system, which is mostly read-only; \
    save the archive on your machine with `kubectl exec POD -- kgents backup - >FILE`";
const RESTORE_IN_POD: &str = "in a pod, FILE is on the pod's file system; send the archive from \
    your machine with `kubectl exec -i POD -- kgents restore - --yes <FILE`";

pub fn back_up(args: &BackupArgs, context: &Context) -> Result<Exit, Failure> {
    let given = args.mesh_dir.clone().map(|dir| {
        crate::config::mesh_dir(&context.environment.current_dir, Some(dir))
            .map_err(|problems| Failure::new(Exit::Usage, "USAGE", problems.to_string()))
    });
    let mesh_dir = given.transpose()?.flatten();
    let backup = Backup {
        data_dir: &context.data_dir,
        mesh_dir: mesh_dir.as_deref(),
        now_ms: clock::now_ms(),
    };
    if is_standard_stream(&args.file) {
        if io::stdout().is_terminal() {
            let message = "refusing to write an archive to a terminal";
            return Err(Failure::new(Exit::Usage, "USAGE", message)
                .hint("redirect it to a file, and run `kubectl exec` without -t"));
        }
        let contents = kgents_backup::back_up(backup, io::stdout().lock()).map_err(failed)?;
        print_stderr(&left_out(&contents));
        check_undamaged(&contents, "the archive")?;
        return Ok(Exit::Done);
    }
    let (contents, written) = kgents_backup::back_up_to_file(backup, &args.file)
        .map_err(|error| write_failure(error, &args.file))?;
    if is_in_pod() {
        context.output.note(&format!("note: {BACKUP_IN_POD}"));
    }
    check_undamaged(&contents, &format!("`{}`", written.display()))?;
    let shown = json!({ "file": args.file.to_string_lossy(), "backup": contents });
    context.output.show(&shown, |_| {
        format!(
            "wrote {} files ({} bytes) and {} of the mesh folder to `{}`; it holds the mesh's keys \
             and secrets, so keep it secret\n{}",
            contents.files,
            contents.bytes,
            contents.mesh_files,
            args.file.display(),
            left_out(&contents)
        )
    });
    Ok(Exit::Done)
}

/// Fails if the mesh has damaged files, so that a scheduled backup does not pass for years.
fn check_undamaged(contents: &Contents, archive: &str) -> Result<(), Failure> {
    if contents.damaged.is_empty() {
        return Ok(());
    }
    let files = damaged(contents).join("; ");
    let message = format!("wrote {archive}, but the mesh has damaged files: {files}");
    Err(Failure::new(Exit::Failed, "BACKUP_HAS_DAMAGE", message).hint(
        "keep your earlier backups; `kgents restore` accepts this one too, and sets the damaged files \
         aside; for a damaged audit log, stop the mesh and run `kgents audit repair`",
    ))
}

/// Explains in a pod why `file` cannot be written.
fn write_failure(error: Error, file: &Path) -> Failure {
    let is_about_file = match &error {
        Error::Io { path, .. } => path == file,
        other => matches!(other, Error::InsideDataFolder(_)),
    };
    if is_about_file && is_in_pod() {
        return failed(error).hint(BACKUP_IN_POD);
    }
    failed(error)
}

fn is_in_pod() -> bool {
    std::env::var_os(crate::up::POD_VARIABLE).is_some()
}

pub fn restore(args: &RestoreArgs, context: &Context) -> Result<Exit, Failure> {
    let input: Box<dyn Read> = if is_standard_stream(&args.file) {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(&args.file).map_err(|error| {
            let message = format!("cannot read `{}`: {error}", args.file.display());
            Failure {
                hint: is_in_pod().then(|| RESTORE_IN_POD.to_owned()),
                ..Failure::new(Exit::Usage, "USAGE", message)
            }
        })?)
    };
    let absolute = |dir: &PathBuf| context.environment.current_dir.join(dir);
    let mesh_dir = args.mesh_dir.as_ref().map(absolute);
    let audit_exports: Vec<_> = args.audit_export.iter().map(absolute).collect();
    let target = Target {
        audit_exports: &audit_exports,
        data_dir: &context.data_dir,
        mesh_dir: mesh_dir.as_deref(),
        now_ms: clock::now_ms(),
    };
    if args.dry_run {
        let mut plan = Restore::preview(target, input).map_err(failed)?;
        plan.suspended = args.suspend_access;
        let shown = with_fields(&plan, [("restored", json!(false))]);
        context.output.show(&shown, |_| describe(&plan));
        return Ok(Exit::Done);
    }
    let mut restore = Restore::prepare(target, input).map_err(failed)?;
    restore.plan.suspended = args.suspend_access;
    if !args.yes {
        print_stderr(&describe(&restore.plan));
        confirm(args, &mut restore.plan)?;
    }
    let replaced = restore.apply(clock::now_ms()).map_err(failed)?;
    let plan = &restore.plan;
    let replaced = replaced.map(|dir| dir.display().to_string());
    let mut lines = Vec::from_iter(args.yes.then(|| describe(plan)));
    lines.push("Restored. Start the mesh with `kgents up`.".to_owned());
    lines.extend(plan.suspended.then(|| RESUME.to_owned()));
    lines.extend(replaced.iter().map(|dir| {
        format!("The replaced state is in `{dir}`. Delete it when you no longer need it.")
    }));
    let fields = [("restored", json!(true)), ("replaced", json!(replaced))];
    let shown = with_fields(plan, fields);
    context.output.show(&shown, |_| lines.join("\n"));
    Ok(Exit::Done)
}

fn with_fields<const COUNT: usize>(plan: &Plan, fields: [(&str, Value); COUNT]) -> Value {
    let mut shown = serde_json::to_value(plan).unwrap_or_default();
    if let Some(object) = shown.as_object_mut() {
        object.extend(fields.map(|(name, value)| (name.to_owned(), value)));
    }
    shown
}

/// Asks one question, whose answer can also suspend the keys and grants.
fn confirm(args: &RestoreArgs, plan: &mut Plan) -> Result<(), Failure> {
    let refused = |exit| {
        Failure::new(exit, "NOT_CONFIRMED", "nothing was restored")
            .hint("pass --yes to restore without being asked")
    };
    if is_standard_stream(&args.file) || !io::stdin().is_terminal() {
        return Err(refused(Exit::Usage));
    }
    if plan.undone.are_revocations_unknown && !plan.suspended {
        print_stderr("Answer `s` to restore, and suspend the API keys and grants.");
    }
    print_stderr("Restore this backup? [y/N]");
    let answer = io::stdin().lines().next().and_then(Result::ok);
    match answer.unwrap_or_default().trim().to_lowercase().as_str() {
        "y" | "yes" => {}
        "s" | "suspend" => plan.suspended = true,
        _ => return Err(refused(Exit::Failed)),
    }
    Ok(())
}

fn is_standard_stream(file: &Path) -> bool {
    file == Path::new("-")
}
