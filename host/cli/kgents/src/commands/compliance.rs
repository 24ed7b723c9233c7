//! `kgents compliance`: reports, erasure and legal holds.

use std::path::Path;

use kgents_admin::api::GetReport;
use kgents_compliance::proof::{Inclusion, verify_report};
use kgents_compliance::{Cache, Settings, Trails, check_anchor, render};
use kgents_engine::Agents;
use kgents_types::AdminOperation as O;
use kgents_types::admin::queries::ReportQuery;
use kgents_types::caller::{KUBERNETES_PREFIX, PrincipalKind, display, display_path, is_segment};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::Context;
use super::audit::query::{failure, issuer_prefix, latest_user, select};
use crate::cli::{ComplianceCommand, ReportArgs, ReportFormat, TrailArgs};
use crate::exit::{Exit, Failure};
use crate::output::Format;

/// Maximum size of a report file. Only a report with millions of anomalies is larger.
const FILE_BYTES_MAX: u64 = 256 << 20;
const UNMATCHED: &str =
    "nothing matched: the subject is unknown or already erased; IDs are case-sensitive";

pub async fn run(command: ComplianceCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        ComplianceCommand::Report(args) => report(args, context).await,
        ComplianceCommand::Verify { file, key, trails } => {
            verify(&file, key.as_deref(), &trails, context).await
        }
        ComplianceCommand::Erase { subject } => return erase(subject.as_str(), context).await,
        ComplianceCommand::Hold { name, reason, .. } => {
            hold(name.as_ref().map(|name| name.get()), reason, context).await
        }
    }
    .map(|()| Exit::Done)
}

async fn report(args: ReportArgs, context: &Context) -> Result<(), Failure> {
    let settings = Settings {
        start: args.start,
        end: args.end,
        time_zone: args.tz,
        residency: args.residency.get().to_owned(),
    };
    settings.period().map_err(failure)?;
    let report =
        if context.remote.is_some() && !args.trails.all_clusters && args.trails.trail.is_empty() {
            let query = ReportQuery {
                start: settings.start.clone(),
                end: settings.end.clone(),
                tz: Some(settings.time_zone.clone()),
                residency: Some(settings.residency.clone()),
                verify_all: args.verify_all.then_some(true),
            };
            context
                .mesh()?
                .with_long_timeout()
                .call::<GetReport>("", &query)
                .await?
        } else {
            if context.remote.is_none() {
                kgents_backup::check_not_interrupted(&context.data_dir)
                    .map_err(super::state::failure)?;
                let state = kgents_cli_base::state::open(&context.data_dir)?;
                check_anchor(state.documents(), &*state.trail()).map_err(failure)?;
            }
            let (sources, _copies) = select(Some(&args.trails), context).await?;
            // The holder of a token must not sign with the local mesh's key.
            let scratch = context.has_token().then(tempfile::tempdir).transpose();
            let scratch = scratch.map_err(|error| failure(error.into()))?;
            let data_dir = scratch
                .as_ref()
                .map_or(&*context.data_dir, |dir| dir.path());
            let documents = kgents_cli_base::state::open(data_dir)?.documents();
            let keys = documents.folder("identity");
            let decider = kgents_mesh::deciders::agents().map_err(|error| failure(error.into()))?;
            use_replacement(&decider, context)?;
            let cache = Cache {
                data_dir,
                keys: &keys,
                verifies_all: args.verify_all,
            };
            let mut report = cache
                .report(&sources, &settings, &decider)
                .map_err(failure)?;
            if !report.sign(&keys).map_err(failure)? {
                context.output.note(
                    "the report is not signed, since this command does not have the trail's key",
                );
            }
            report
        };
    match args.format {
        Some(ReportFormat::Html) => context.output.write(&render::html(&report)),
        Some(ReportFormat::Markdown) => context.output.write(&render::markdown(&report)),
        Some(ReportFormat::Csv) => context.output.write(&render::csv(&report)),
        None => context.output.show(&report, |_| render::text(&report)),
    }
    Ok(())
}

async fn verify(
    file: &Path,
    key: Option<&Path>,
    extra_trails: &TrailArgs,
    context: &Context,
) -> Result<(), Failure> {
    let key = key
        .map(|key| kgents_cli_base::audit::key(&context.environment.current_dir.join(key)))
        .transpose()?;
    let given = read(&context.environment.current_dir.join(file)).map_err(|why| {
        Failure::new(
            Exit::Usage,
            "USAGE",
            format!("cannot read `{}`: {why}", file.display()),
        )
        .hint("give the file that `--output json` wrote")
    })?;
    let (signer, summary) = match Inclusion::deserialize(&given) {
        Ok(proof) => {
            if context.remote.is_some()
                || extra_trails.all_clusters
                || !extra_trails.trail.is_empty()
            {
                context
                    .output
                    .note("a proof is checked by itself, without a mesh or a trail");
            }
            let signer = proof.verify(key.as_ref()).map_err(failure)?;
            (
                Some(signer.to_string()),
                "the checkpoint includes the event",
            )
        }
        Err(_) => {
            let (sources, _copies) = select(Some(extra_trails), context).await?;
            let decider = kgents_mesh::deciders::agents().map_err(|error| failure(error.into()))?;
            if given.pointer("/proof/decider").is_some() {
                use_replacement(&decider, context)?;
            }
            let recompute = |trails: &Trails| verify_report(&given, trails, &decider);
            let signer =
                Trails::with_verified(&sources, key.as_ref(), recompute).map_err(failure)?;
            if key.is_some() && signer.is_none() {
                return Err(Failure::new(
                    Exit::Failed,
                    "UNPROVEN",
                    "the report is not signed, so nothing vouches for the records that it covers",
                )
                .hint("compute the report from the trail yourself, or get a signed one"));
            }
            (signer, "every figure follows from the trail")
        }
    };
    context
        .output
        .show(&json!({ "ok": true, "signed_by": signer }), |style| {
            let signed = signer.as_ref().map_or_else(
                || "the report is not signed".to_owned(),
                |key| format!("signed by {}", crate::output::safe(key)),
            );
            format!("{} {summary}\n{signed}", style.green("ok"))
        });
    Ok(())
}

/// Switches to the replacement of `agents`, if the local mesh has one.
fn use_replacement(decider: &Agents, context: &Context) -> Result<(), Failure> {
    if context.remote.is_some() {
        return Ok(());
    }
    let documents = kgents_cli_base::state::open(&context.data_dir)?.documents();
    let component = kgents_mesh::deciders::replacement_in_force(&documents, "agents")
        .map_err(|error| Failure::new(Exit::Failed, "DECIDER_ARTIFACT", format!("{error:#}")))?;
    let Some(component) = component else {
        return Ok(());
    };
    // Machine code from a copied data folder is not trusted, so its cache is not used.
    let installed = component.install(decider.replaceable(), None);
    installed.map_err(|error| failure(error.into()))?;
    let source = crate::output::safe(&component.source);
    context.output.note(&format!(
        "the mesh's decider `{source}` judges the anomalies"
    ));
    Ok(())
}

fn items<'a>(value: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> {
    value
        .get(name)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
}

fn field(value: &Value, name: &str) -> String {
    value
        .get(name)
        .map(|field| {
            crate::output::one_line(
                &field
                    .as_str()
                    .map_or_else(|| field.to_string(), str::to_owned),
            )
        })
        .unwrap_or_default()
}

/// The SPIFFE ID of a user who has called under a plain name, which an erasure takes only for a data
/// subject's. It is `None` without the right to search the trail.
async fn namesake(subject: &str, context: &Context) -> Option<String> {
    let has_prefix = |prefix: &str| !prefix.is_empty() && subject.starts_with(prefix);
    let is_prefixed =
        has_prefix(KUBERNETES_PREFIX) || issuer_prefix(context).as_deref().is_some_and(has_prefix);
    if !is_segment(subject) || display(subject) != subject || is_prefixed {
        return None;
    }
    let user = latest_user(PrincipalKind::User.owner(subject), context).await;
    Some(user.ok()??.as_str().to_owned())
}

async fn erase(subject: &str, context: &Context) -> Result<Exit, Failure> {
    let result: Value = context
        .mesh()?
        .with_long_timeout()
        .call_route(O::EraseSubject.route(), "", &json!({ "subject": subject }))
        .await
        .map_err(Failure::from)
        // A legal hold refuses the erasure, and the request stays open.
        .map_err(|failure| match failure.code.as_str() {
            "REFUSED" => Failure {
                exit: Exit::Unavailable,
                ..failure
            },
            _ => failure,
        })?;
    let is_complete = result.get("receipt").is_some_and(Value::is_string);
    let is_unmatched = is_complete && result.get("matched") == Some(&Value::Bool(false));
    let mut unmatched = None;
    if is_unmatched && matches!(context.output.format, Format::Text) {
        let subject = subject.strip_prefix("user/").unwrap_or(subject);
        unmatched = Some(match namesake(subject, context).await {
            Some(user) => format!(
                "nothing matched: a plain name is only a data subject; to erase the data of the \
                 user `{subject}`, run `kgents compliance erase --subject {user}`"
            ),
            None => UNMATCHED.to_owned(),
        });
    }
    context.output.show(&result, |style| {
        let line = |result_of_cluster: &Value| match result_of_cluster.get("done") {
            Some(_) => format!(
                "{}     {}: keys destroyed: {}, events unlinked: {}, feedback deleted: {}, pheromones deleted: {}, connections deleted: {}, held calls erased: {}, masked values forgotten: {}",
                style.green("ok"),
                field(result_of_cluster, "cluster"),
                field(result_of_cluster, "keys"),
                field(result_of_cluster, "events"),
                field(result_of_cluster, "feedback"),
                field(result_of_cluster, "pheromones"),
field(result_of_cluster, "connections"),
                field(result_of_cluster, "held_calls"),
                field(result_of_cluster, "masked_values")
            ),
            None => format!(
                "{} {}: {}",
                style.red("failed"),
                field(result_of_cluster, "cluster"),
                field(result_of_cluster, "error")
            ),
        };
        let end = if is_complete {
format!(
                "receipt {} for the request {}",
                field(&result, "receipt"),
                field(&result, "request")
            )
} else {
format!(
                "the request {} stays open; run this command again to finish it",
                field(&result, "request")
            )
};
        items(&result, "clusters")
            .map(line)
            .chain(items(&result, "clusters").flat_map(skipped_logins))
            .chain(unmatched)
            .chain([end])
            .collect::<Vec<_>>()
            .join("\n")
    });
    Ok(if is_complete {
        Exit::Done
    } else {
        Exit::Unavailable
    })
}

/// Describes each login that a cluster did not erase with an address.
fn skipped_logins(result_of_cluster: &Value) -> Vec<String> {
    let cluster = field(result_of_cluster, "cluster");
    let logins = items(result_of_cluster, "skipped_logins").filter_map(Value::as_str);
    let note = |login: &str| {
        let login = crate::output::safe(&kgents_types::caller::shell_word(login));
        format!(
            "note: a login in {cluster} has had this address, but may be another person's; if it is \
             hers, run `kgents compliance erase --subject {login}` there"
        )
    };
    logins.map(note).collect()
}

async fn hold(
    name: Option<&str>,
    reason: Option<String>,
    context: &Context,
) -> Result<(), Failure> {
    let mesh = context.mesh()?;
    let holds: Value = match (name, reason) {
        (None, _) => mesh.call_route(O::ListHolds.route(), "", &()).await?,
        (Some(name), None) => mesh.call_route(O::ReleaseHold.route(), name, &()).await?,
        (Some(name), Some(reason)) => {
            let hold = json!({ "name": name, "reason": reason });
            mesh.call_route(O::PlaceHold.route(), "", &hold).await?
        }
    };
    let rows: Vec<Vec<String>> = items(&holds, "holds")
        .map(|hold| {
            vec![
                field(hold, "name"),
                field(hold, "since"),
                display_path(&field(hold, "by")).into_owned(),
                field(hold, "reason"),
            ]
        })
        .collect();
    context.output.show(&holds, |style| {
        if rows.is_empty() {
            "no legal holds".to_owned()
        } else {
            crate::output::table(
                style,
                context.output.columns,
                &["HOLD", "SINCE", "BY", "REASON"],
                &rows,
                |_, _, cell| cell.to_owned(),
            )
        }
    });
    Ok(())
}

fn read(file: &Path) -> Result<Value, String> {
    if file
        .metadata()
        .is_ok_and(|metadata| metadata.len() > FILE_BYTES_MAX)
    {
        return Err("it is larger than 256 MiB".to_owned());
    }
    let bytes = std::fs::read(file).map_err(|error| error.to_string())?;
    let text = kgents_config_yaml::decode(&bytes).map_err(|mistake| mistake.message)?;
    serde_json::from_str(&text).map_err(|error| error.to_string())
}
