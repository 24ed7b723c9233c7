//! `kgents audit search`, `export` and `prove`. They read only what is verified and signed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufWriter;

use kgents_admin::api::SearchEvents;
use kgents_api_keys::Addresses;
use kgents_audit::Trail;
use kgents_audit::subjects::Subjects;
use kgents_compliance::export::{self, Format};
use kgents_compliance::proof::Inclusion;
use kgents_compliance::{CallerFilter, Checkpoint, Error, Filter, Period, Trails};
use kgents_config::run::{self, Found};
use kgents_config::{MeshFile, folder};
use kgents_types::admin::queries::EventQuery;
use kgents_types::caller::{CallerId, CallerRef, display_name};
use kgents_types::error_chain;
use serde_json::json;

use tempfile::TempDir;

use super::{Entry, copy, line};
use kgents_cli_args::{ExportArgs, ExportFormat, FilterArgs, SearchArgs, TrailArgs};
use kgents_cli_base::Context;
use kgents_cli_base::clock;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::safe;

/// Returns the mesh's trail and the trails that `extra` selects. Remote trails are copied to the
/// returned temporary folder.
pub async fn select(
    extra: Option<&TrailArgs>,
    context: &Context,
) -> Result<(Vec<Trail>, Option<TempDir>), Failure> {
    let all_clusters = extra.is_some_and(|extra| extra.all_clusters);
    let copies = (all_clusters || context.remote.is_some())
        .then(tempfile::tempdir)
        .transpose()
        .map_err(|error| failure(error.into()))?;
    let mut sources = vec![match copies.as_ref().filter(|_| context.remote.is_some()) {
        Some(copies) => Trail::from(&copy::trail(None, copies.path(), context).await?),
        None => super::own_trail(&context.data_dir)?,
    }];
    if let Some(copies) = copies.as_ref().filter(|_| all_clusters) {
        let dirs = copy::other_clusters(copies.path(), context).await?;
        sources.extend(dirs.iter().map(Trail::from));
    }
    let given = extra
        .iter()
        .flat_map(|extra| &extra.trail)
        .map(|dir| context.environment.current_dir.join(dir));
    sources.extend(given.map(|dir| {
        let inner = super::dir(&dir);
        Trail::from(if inner.is_dir() { &inner } else { &dir })
    }));
    sources
        .iter()
        .try_for_each(Trail::require)
        .map_err(super::failure)?;
    Ok((sources, copies))
}

/// Opens and verifies the trails for a search or export. Prints a note about omitted records.
async fn trails(
    extra: &TrailArgs,
    context: &Context,
) -> Result<(Trails, Option<TempDir>), Failure> {
    let (sources, copies) = select(Some(extra), context).await?;
    let trails = Trails::open(&sources, None).map_err(failure)?;
    for Checkpoint {
        origin,
        unsigned,
        expired,
        ..
    } in trails.checkpoints()
    {
        let origin = safe(&origin);
        if unsigned > 0 {
            context.output.note(&format!(
                "the last {unsigned} records of `{origin}` are not signed yet, and are left out; a running mesh signs them within a second"
            ));
        }
        if expired > 0 {
            context.output.note(&format!(
                "the first {expired} records of `{origin}` have expired"
            ));
        }
    }
    Ok((trails, copies))
}

/// Converts a query error to a failure with an exit code and a hint.
pub fn failure(error: Error) -> Failure {
    let with_exit = |exit| {
        Failure::new(
            exit,
            &error.code().to_uppercase().replace('-', "_"),
            safe(&error_chain(&error)),
        )
    };
    match error {
        Error::Audit(error) => super::failure(error),
        Error::Usage(_) => with_exit(Exit::Usage),
        Error::Damaged { .. } => with_exit(Exit::Failed)
            .hint("no figure can be proven; run `kgents audit verify`, and then restore a backup or run `kgents audit repair`"),
        Error::Lost(_) | Error::Unproven(_) | Error::Decider(_) | Error::Write(_) => {
            with_exit(Exit::Failed)
        }
    }
}

/// The mesh.yaml of the running mesh, or else of the default mesh folder.
fn mesh_file(context: &Context) -> Option<MeshFile> {
    let mesh_dir = match run::find(&context.data_dir) {
        Found::Running(run) | Found::Stale(run) if context.remote.is_none() => run.mesh_dir,
        _ => None,
    };
    let mesh_dir = mesh_dir.or_else(|| context.default_mesh_dir())?;
    folder::read_mesh(&mesh_dir).ok()
}

/// `oauth.prefix` in the mesh.yaml of the running mesh, or else of the default mesh folder.
pub fn issuer_prefix(context: &Context) -> Option<String> {
    Some(mesh_file(context)?.oauth?.prefix)
}

/// Asks the mesh for the latest event of the user with this name, and returns her ID.
pub async fn latest_user(name: String, context: &Context) -> Result<Option<CallerId>, Failure> {
    let query = EventQuery {
        caller: Some(name),
        limit: Some(1),
        ..EventQuery::default()
    };
    let mesh = context.mesh()?.with_long_timeout();
    let found = mesh.call::<SearchEvents>("", &query).await?;
    Ok(found.events.last().and_then(|event| {
        let user = event.served_user().unwrap_or(&event.spec.agent);
        CallerRef::of(&user.svid).map(CallerRef::to_id)
    }))
}

/// The users who have logged in with this email address. A copy of a remote trail has no addresses.
async fn logins(address: &str, context: &Context) -> Result<Vec<CallerId>, Failure> {
    if context.remote.is_some() {
        let user = latest_user(address.to_owned(), context).await?;
        return Ok(Vec::from_iter(user));
    }
    let documents = kgents_cli_base::state::open(&context.data_dir)?.documents();
    let mesh = mesh_file(context).unwrap_or_default();
    let addresses = Addresses::open(&documents, mesh.trust_domain.get()).map_err(|error| {
        let message = format!("cannot read the addresses of users: {error}");
        Failure::new(Exit::Failed, "STATE", message)
    })?;
    Ok(addresses.verified_users(address))
}

fn name_filter(name: &str, context: &Context) -> CallerFilter {
    CallerFilter::new(name, issuer_prefix(context).as_deref().as_slice())
}

async fn caller_filter(name: &str, context: &Context) -> Result<CallerFilter, Failure> {
    let filter = name_filter(name, context);
    if !display_name(name).contains('@') {
        return Ok(filter);
    }
    Ok(filter.with_logins(logins(name, context).await?))
}

async fn filter(args: &FilterArgs, context: &Context) -> Result<Filter, Failure> {
    if args.subject.is_some()
        && (context.remote.is_some() || args.trails.all_clusters || !args.trails.trail.is_empty())
    {
        return Err(Failure::new(
            Exit::Usage,
            "USAGE",
            "--subject needs the subject's key, which is only in each cluster's data folder",
        )
        .hint("run it there, on Kubernetes with `kubectl -n kgents exec svc/kgents --`, or use GET /v1/audit/events?subject=ID"));
    }
    let key = match &args.subject {
        Some(subject) => {
            let documents = kgents_cli_base::state::open(&context.data_dir)?.documents();
            Some(
                Subjects::of(documents)
                    .get(subject)
                    .map_err(super::failure)?,
            )
        }
        None => None,
    };
    if matches!(key, Some(None)) {
        context.output.note("this data folder has no key of that subject: it is unknown or erased, or the folder is a copy");
    }
    let caller = match &args.caller {
        Some(name) => Some(caller_filter(name.as_str(), context).await?),
        None => None,
    };
    Ok(Filter {
        subject: key.map(|key| key.map(|key| key.pseudonym()).unwrap_or_default()),
        actions: Vec::new(),
        period: Period::parse(args.start.as_deref(), args.end.as_deref(), &args.tz)
            .map_err(failure)?,
        caller,
        key: args.key.clone(),
        target: args.target.as_ref().map(|name| name_filter(name, context)),
        tool: args.tool.clone(),
        outcome: args
            .outcome
            .as_ref()
            .and_then(|name| serde_json::from_value(name.to_uppercase().into()).ok()),
        task: args.task.clone(),
        trace: args.trace.clone(),
    })
}

pub(super) async fn search(args: &SearchArgs, context: &Context) -> Result<Exit, Failure> {
    let filter = filter(&args.filter, context).await?;
    let mut latest = BTreeMap::new();
    let mut matches = 0_usize;
    let (trails, _copies) = trails(&args.filter.trails, context).await?;
    let scanned = trails.scan_with_cut_off(|row| {
        if filter.matches(row) {
            matches += 1;
            latest.insert(
                (row.time, matches),
                Entry::Ended(Box::new(row.event.clone())),
            );
            if latest.len() > args.count {
                latest.pop_first();
            }
        }
        Ok(())
    });
    scanned.map_err(failure)?;
    let events: Vec<Entry> = latest.into_values().collect();
    context
        .output
        .show(&json!({ "events": events, "matches": matches }), |style| {
            let mut lines: Vec<String> = events
                .iter()
                .map(|entry| line(entry, Some(clock::now_ms()), style))
                .collect();
            lines.push(style.dim(&format!("{} of {matches} matching events", events.len())));
            lines.join("\n")
        });
    Ok(Exit::Done)
}

fn format_of(args: &ExportArgs) -> Result<Format, Failure> {
    let extension = args
        .file
        .extension()
        .unwrap_or_default()
        .to_ascii_lowercase();
    match (args.format, extension.to_str()) {
        (Some(ExportFormat::Parquet), _) | (None, Some("parquet")) => Ok(Format::Parquet),
        (Some(ExportFormat::Ocsf), _) => Ok(Format::Ocsf),
        (None, Some(table @ ("csv" | "tsv" | "xlsx"))) => Err(Failure::new(
            Exit::Usage,
            "USAGE",
            format!("cannot export events as `{table}`"),
        )
        .hint("name a `.parquet` or `.jsonl` file; DuckDB converts either")),
        (Some(ExportFormat::Jsonl) | None, _) => Ok(Format::JsonLines),
    }
}

pub(super) async fn export(args: &ExportArgs, context: &Context) -> Result<Exit, Failure> {
    let format = format_of(args)?;
    let filter = filter(&args.filter, context).await?;
    let (trails, _copies) = trails(&args.filter.trails, context).await?;
    if args.file.as_os_str() == "-" {
        return export::write(&trails, &filter, format, BufWriter::new(std::io::stdout()))
            .map(|_| Exit::Done)
            .map_err(failure);
    }
    let path = context.environment.current_dir.join(&args.file);
    let file = File::create_new(&path).map_err(|error| {
        Failure::new(
            Exit::Failed,
            "WRITE",
            format!("cannot create `{}`: {error}", args.file.display()),
        )
        .hint("name a new file in a folder that exists")
    })?;
    let written = export::write(&trails, &filter, format, BufWriter::new(file));
    // Remove a partial export, which could be mistaken for a complete one.
    let count = written
        .inspect_err(|_| drop(std::fs::remove_file(&path)))
        .map_err(failure)?;
    context
        .output
        .show(&json!({ "events": count, "file": path }), |_| {
            format!("wrote {count} events to {}", args.file.display())
        });
    Ok(Exit::Done)
}

pub(super) async fn prove(event: &str, context: &Context) -> Result<Exit, Failure> {
    let (sources, _copies) = select(None, context).await?;
    let proof = Trails::with_verified(&sources, None, |trails| Inclusion::prove(trails, event))
        .map_err(failure)?;
    context.output.show(&proof, |style| {
        let hint =
            style.dim("`--output json` writes the whole proof, for `kgents compliance verify`");
        format!(
            "{} is record {}; {} hashes lead from it to this checkpoint:\n\n{}\n{hint}",
            safe(event),
            proof.index,
            proof.path.len(),
            proof.checkpoint
        )
    });
    Ok(Exit::Done)
}
