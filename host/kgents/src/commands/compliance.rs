//! `kgents compliance`: makes and checks reports. Needs no running mesh.

use std::path::Path;

use kgents_compliance::proof::{Inclusion, verify_report};
use kgents_compliance::{Report, Settings, render};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::Context;
use super::audit::query::{failure, trails};
use crate::cli::{ComplianceCommand, ReportArgs, ReportFormat, TrailArgs};
use crate::exit::{Exit, Failure};

/// A report is larger only with millions of anomalies.
const FILE_BYTES_MAX: u64 = 256 << 20;

pub fn run(command: ComplianceCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        ComplianceCommand::Report(args) => report(args, context),
        ComplianceCommand::Verify { file, key, trails } => {
            verify((&file, key.as_deref()), &trails, context)
        }
    }
    .map(|()| Exit::Done)
}

fn report(args: ReportArgs, context: &Context) -> Result<(), Failure> {
    let settings = Settings {
        start: args.start,
        end: args.end,
        time_zone: args.tz,
        residency: args.residency.get().to_owned(),
    };
    settings.period().map_err(failure)?;
    let mut report =
        Report::compute(&trails(&args.trails.trail, None, context)?, settings).map_err(failure)?;
    if !report
        .sign(&context.data_dir.join("identity"))
        .map_err(failure)?
    {
        context
            .output
            .note("the report is not signed, since the data folder does not have the trail's key");
    }
    match args.format {
        Some(ReportFormat::Html) => context.output.write(&render::html(&report)),
        Some(ReportFormat::Markdown) => context.output.write(&render::markdown(&report)),
        Some(ReportFormat::Csv) => context.output.write(&render::csv(&report)),
        None => context.output.show(&report, |_| render::text(&report)),
    }
    Ok(())
}

fn verify(
    (file, key): (&Path, Option<&Path>),
    more: &TrailArgs,
    context: &Context,
) -> Result<(), Failure> {
    let key = key
        .map(|key| super::audit::key(&context.environment.current_dir.join(key)))
        .transpose()?;
    let given = read(&context.environment.current_dir.join(file)).map_err(|why| {
        Failure::new(
            Exit::Usage,
            "USAGE",
            format!("cannot read `{}`: {why}", file.display()),
        )
        .hint("give the file that `--output json` wrote")
    })?;
    let (signer, said) = match Inclusion::deserialize(&given) {
        Ok(proof) => {
            proof.verify(key.as_ref()).map_err(failure)?;
            (
                Some(key.map_or(proof.key, |key| key.to_string())),
                "the checkpoint includes the event",
            )
        }
        Err(_) => (
            verify_report(&given, &trails(&more.trail, key.as_ref(), context)?).map_err(failure)?,
            "every figure follows from the trail",
        ),
    };
    context
        .output
        .show(&json!({ "ok": true, "signed_by": signer }), |style| {
            let signed = signer.as_ref().map_or_else(
                || "the report is not signed".to_owned(),
                |key| format!("signed by {}", crate::output::safe(key)),
            );
            format!("{} {said}\n{signed}", style.green("ok"))
        });
    Ok(())
}

fn read(file: &Path) -> Result<Value, String> {
    if file.metadata().is_ok_and(|it| it.len() > FILE_BYTES_MAX) {
        return Err("it is larger than 256 MiB".to_owned());
    }
    let bytes = std::fs::read(file).map_err(|error| error.to_string())?;
    let text = kgents_config_yaml::decode(&bytes).map_err(|mistake| mistake.message)?;
    serde_json::from_str(&text).map_err(|error| error.to_string())
}
