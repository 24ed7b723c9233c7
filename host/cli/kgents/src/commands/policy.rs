//! `kgents policy`. `check`, `fmt` and `test` read a mesh folder; the others ask the running mesh.

use std::collections::HashMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kgents_admin::api::ExplainPolicy;
use kgents_admin::review::{ReplayRequest, policies};
use kgents_authorization::PolicyStore;
use kgents_directory::{Agent, Origin, SignatureStatus};
use kgents_engine::FormatError;
use kgents_mesh::deciders::CANDIDATE_PREFIX;
use kgents_types::AdminOperation::ReplayPolicies;
use kgents_types::caller::{CallerName, display_account, display_path};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{Context, failure_of, read_text, replacements};
use crate::cli::{DeciderFile, ExplainArgs, FolderArgs, PolicyCommand};
use crate::config::policy_tests::Question;
use crate::config::walk::{files_below, has_extension};
use crate::config::{Card, PolicyFile, Problems, folder};
use crate::exit::{Exit, Failure};
use crate::output::{safe, table};
use crate::up;

pub async fn run(command: PolicyCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        PolicyCommand::Check(args) => check(&mesh_dir(args, context)?, context).await,
        PolicyCommand::Fmt { folder, check } => format(&mesh_dir(folder, context)?, check, context),
        PolicyCommand::Test(args) => test(&mesh_dir(args, context)?, context),
        PolicyCommand::Explain(args) => explain(*args, context).await,
        PolicyCommand::Replay {
            since,
            with,
            decider,
        } => replay(since, with.as_deref(), decider.as_ref(), context).await,
    }
}

fn mesh_dir(args: FolderArgs, context: &Context) -> Result<PathBuf, Failure> {
    let given = crate::config::mesh_dir(&context.environment.current_dir, args.mesh_dir)
        .map_err(|problems| failure_of(&problems))?;
    given
        .or_else(|| context.default_mesh_dir())
        .ok_or_else(|| failure_of(&Problems::NotAMeshFolder(".".into())))
}

fn invalid(message: impl ToString) -> Failure {
    Failure::new(Exit::Failed, "POLICY_INVALID", message.to_string())
}

fn read(dir: &Path) -> Result<Vec<PolicyFile>, Failure> {
    folder::read_policies(dir).map_err(|mistakes| invalid(Problems::Mistakes(mistakes)))
}

fn validate(files: &[PolicyFile]) -> Result<Vec<String>, Failure> {
    up::validate_policies(files).map_err(|problems| invalid(problems.lines().join("\n  ")))
}

async fn check(dir: &Path, context: &Context) -> Result<Exit, Failure> {
    let files = read(dir)?;
    let ids = validate(&files)?;
    let mut warnings = super::check::policies::in_folder(context, dir, &files).await;
    warnings.extend(super::check::exposed_folders(context, dir));
    warnings.extend(super::check::ignored_policies(dir));
    let result = json!({ "ids": ids, "warnings": warnings });
    context.output.show(&result, |style| {
        let mut lines = super::check::lines(&warnings, style);
        lines.push(format!(
            "{} valid policies: {}",
            style.green("ok"),
            ids.len()
        ));
        lines.join("\n")
    });
    Ok(Exit::Done)
}

fn cedar_files(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut files = files_below(dir, |_| true).map_err(|(path, error)| {
        invalid(format!(
            "cannot read `{}`: {error}",
            dir.join(path).display()
        ))
    })?;
    files.retain(|file| has_extension(file, &["cedar"]));
    Ok(files)
}

fn format(dir: &Path, only_checks: bool, context: &Context) -> Result<Exit, Failure> {
    let dir = dir.join(folder::POLICIES);
    let decider = up::policy().map_err(invalid)?;
    let mut changed = Vec::new();
    for file in cedar_files(&dir)? {
        let path = dir.join(&file);
        let name = file.display().to_string();
        let text = read_text(&path, context)?;
        let formatted = decider.format(&text).map_err(|error| match error {
            FormatError::Invalid { message } => {
                invalid(format!("{name}: {message}")).hint("`kgents policy check` names the line")
            }
            FormatError::Engine(error) => invalid(error),
        })?;
        if formatted.matches("//").count() < text.matches("//").count() {
            return Err(invalid(format!("{name}: formatting would drop a comment"))
                .hint("remove the trailing comma before it"));
        }
        if formatted.lines().ne(text.lines()) {
            changed.push((path, name, formatted));
        }
    }
    for (path, name, formatted) in changed.iter().filter(|_| !only_checks) {
        kgents_atomic_file::update(path, formatted.as_bytes()).map_err(|error| {
            Failure::new(
                Exit::Failed,
                "WRITE",
                format!("cannot write `{name}`: {error}"),
            )
        })?;
    }
    let names: Vec<&str> = changed.iter().map(|(_, name, _)| name.as_str()).collect();
    context.output.show(&json!({ "files": names }), |_| {
        match (names.is_empty(), only_checks) {
            (true, _) => "all files are formatted".to_owned(),
            (false, true) => safe(&format!("not formatted: {}", names.join(", "))),
            (false, false) => safe(&format!("formatted: {}", names.join(", "))),
        }
    });
    Ok(if only_checks && !names.is_empty() {
        Exit::Failed
    } else {
        Exit::Done
    })
}

fn test(dir: &Path, context: &Context) -> Result<Exit, Failure> {
    let content = folder::read(dir).map_err(|problems| failure_of(&problems))?;
    validate(&content.policies)?;
    let cluster = content.mesh.cluster.get();
    let trust_domain = content.mesh.trust_domain.get();
    let decider = up::policy().map_err(invalid)?;
    replacements::install_configured(decider.replaceable(), Some(dir), context)?;
    let store = PolicyStore::open(
        decider,
        &up::sources(&content.policies),
        cluster,
        trust_domain,
    )
    .map_err(invalid)?;
    let store = store.in_region(
        content
            .mesh
            .region
            .as_ref()
            .map(|region| region.get().to_owned()),
    );
    let from_files = content.cards.iter().filter_map(|card| {
        let Card::File { path, json } = card else {
            return None;
        };
        let card = kgents_codecs::Card::try_from(bytes::Bytes::from(json.clone())).ok()?;
        Some((
            card.label()?,
            card,
            (
                Origin::Registered {
                    source: format!("file:{}", path.display()),
                },
                SignatureStatus::Unsigned,
            ),
        ))
    });
    let built_in = kgents_nucleus::builtin_agents::cards()
        .unwrap_or_default()
        .into_iter()
        .map(|(name, card)| (name, card, (Origin::Own, SignatureStatus::Own)));
    let agents: HashMap<_, _> = built_in
        .chain(from_files)
        .map(|(name, card, origin)| {
            (
                name.clone(),
                Arc::new(Agent::new(name, card, origin, 0, &cluster.into())),
            )
        })
        .collect();
    let mesh = policies::Context {
        policies: &store,
        agents: Box::new(|name| agents.get(name).cloned()),
        trust_domain,
        cluster,
        user_prefixes: &kgents_admin::context::user_prefixes(&content.mesh),
        users: None,
        exchange: None,
        models: None,
        enforces_delegation: content.mesh.delegation.enforce,
    };
    let results = mesh.run_tests(dir).map_err(invalid)?;
    if results.is_empty() {
        return Err(
            Failure::new(Exit::Failed, "NO_TESTS", "the folder has no policy tests")
                .hint("write them in policies/NAME.test.yaml"),
        );
    }
    let failed = results
        .iter()
        .filter(|result| result.failure.is_some())
        .count();
    context
        .output
        .show(&json!({ "ok": failed == 0, "tests": results }), |style| {
            let line = |result: &policies::TestResult| match &result.failure {
                None => format!("{}     {}", style.green("ok"), safe(&result.name)),
                Some(why) => format!(
                    "{} {}",
                    style.red("failed"),
                    safe(&format!(
                        "{} ({})\n  {}",
                        result.name,
                        result.file,
                        why.replace('\n', "\n  ")
                    ))
                ),
            };
            results
                .iter()
                .map(line)
                .chain([format!(
                    "{} passed, {failed} failed",
                    results.len() - failed
                )])
                .collect::<Vec<_>>()
                .join("\n")
        });
    Ok(if failed == 0 {
        Exit::Done
    } else {
        Exit::Failed
    })
}

async fn explain(args: ExplainArgs, context: &Context) -> Result<Exit, Failure> {
    let ExplainArgs {
        principal,
        action,
        resource,
        groups,
        on_behalf_of,
        on_behalf_of_groups,
        via,
        data_class,
        region,
        amount,
        tool,
        prompt,
        uri,
        arguments,
    } = args;
    let arguments = arguments.as_deref().map(serde_json::from_str).transpose();
    let arguments = arguments.map_err(|error| {
        let message = format!("`--arguments` is not a JSON object: {error}");
        Failure::new(Exit::Usage, "USAGE", message).hint(r#"write it like '{"amount": 5}'"#)
    })?;
    let question = Question {
        principal: principal.to_string(),
        action,
        resource: resource.unwrap_or_default(),
        groups,
        on_behalf_of: on_behalf_of.map(|name| name.to_string()),
        on_behalf_of_groups,
        via: via.iter().map(CallerName::to_string).collect(),
        data_class,
        region,
        amount,
        tool,
        prompt,
        uri,
        arguments,
        ..Question::default()
    };
    let found = context.mesh()?.call::<ExplainPolicy>("", &question).await?;
    context.output.show(&found, |_| safe(&found.to_string()));
    Ok(if found.allowed {
        Exit::Done
    } else {
        Exit::Denied
    })
}

/// Reads the policies of `--with`.
fn candidate_policies(dir: &Path, context: &Context) -> Result<Vec<PolicyFile>, Failure> {
    let files = if dir.join(folder::POLICIES).is_dir() {
        read(dir)?
    } else {
        cedar_files(dir)?
            .iter()
            .map(|file| {
                Ok(PolicyFile {
                    name: file.display().to_string(),
                    text: read_text(&dir.join(file), context)?,
                })
            })
            .collect::<Result<_, Failure>>()?
    };
    if validate(&files)?.is_empty() {
        return Err(invalid(format!("`{}` has no policies", dir.display())));
    }
    Ok(files)
}

/// Copies the file of `--decider` into the data folder, until the result is dropped.
fn candidate_decider(given: &DeciderFile, context: &Context) -> Result<NamedTempFile, Failure> {
    if context.remote.is_some() {
        let message = "`--decider` needs the mesh's data folder, since the API takes no component";
        let failure = Failure::new(Exit::Usage, "USAGE", message);
        return Err(failure.hint("run the command where the mesh runs"));
    }
    let component = replacements::read(given, context)?;
    // The mesh then finds the machine code in its cache, and compiles nothing.
    let decider = up::policy().map_err(invalid)?;
    replacements::install(&component, decider.replaceable(), context)?;
    let mut builder = tempfile::Builder::new();
    let file = builder.prefix(CANDIDATE_PREFIX).rand_bytes(24);
    let file = file.tempfile_in(&context.data_dir);
    let file = file.and_then(|mut file| file.write_all(&component.wasm).map(|()| file));
    file.map_err(|error| {
        let message = format!("cannot write to `{}`: {error}", context.data_dir.display());
        Failure::new(Exit::Failed, "WRITE", message)
    })
}

async fn replay(
    since: Duration,
    with: Option<&Path>,
    decider: Option<&DeciderFile>,
    context: &Context,
) -> Result<Exit, Failure> {
    let current_dir = &context.environment.current_dir;
    let files = with.map(|dir| candidate_policies(&current_dir.join(dir), context));
    let files = files.transpose()?;
    let mesh = context.mesh()?;
    let copy = decider.map(|given| candidate_decider(given, context));
    let copy = copy.transpose()?;
    let name = copy.as_ref().and_then(|copy| copy.path().file_name());
    let request = ReplayRequest {
        sources: files.as_deref().map(up::sources),
        decider_file: name.map(|name| name.to_string_lossy().into_owned()),
        since_seconds: since.as_secs(),
    };
    let found: Value = mesh
        .with_long_timeout()
        .call_route(ReplayPolicies.route(), "", &request)
        .await
        .map_err(|error| {
            // The mesh knows only the name of the copy.
            let mut failure = Failure::from(error);
            if let Some((copy, given)) = request.decider_file.as_ref().zip(decider) {
                failure.message = failure.message.replace(copy, &given.file);
            }
            failure
        })?;
    context.output.show(&found, |style| {
        let cell = |value: &Value, name: &str| match value.get(name).unwrap_or(&Value::Null) {
            Value::String(caller) if name == "caller" => {
                let caller = display_path(caller);
                match value.get("on_behalf_of").and_then(Value::as_str) {
                    Some(origin) => safe(&format!("{caller} for {}", display_path(origin))),
                    None => caller.into_owned(),
                }
            }
            Value::String(text) => match value.get("item").and_then(Value::as_str) {
                Some(item) if name == "resource" => safe(&format!("{text}, {item}")),
                _ => display_account(text).into_owned(),
            },
            Value::Bool(_) if value.get("approval") == Some(&Value::Bool(true)) => {
                "held for approval".to_owned()
            }
            Value::Bool(allowed) => if *allowed { "allowed" } else { "denied" }.to_owned(),
            other => other.to_string(),
        };
        let changes = found
            .get("changes")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let rows: Vec<Vec<String>> = changes
            .map(|change| {
                [
                    "count", "caller", "action", "resource", "allowed", "policy", "event",
                ]
                .map(|name| cell(change, name))
                .into()
            })
            .collect();
        let listed = (!rows.is_empty()).then(|| {
            table(
                style,
                context.output.columns,
                &[
                    "COUNT",
                    "CALLER",
                    "ACTION",
                    "RESOURCE",
                    "WOULD BE",
                    "BY",
                    "FIRST EVENT",
                ],
                &rows,
                |_, _, cell| cell.to_owned(),
            ) + "\n"
        });
        format!(
            "{}{} of {} decisions would change; {} others cannot be reproduced from their events",
            listed.unwrap_or_default(),
            cell(&found, "changed"),
            cell(&found, "compared"),
            cell(&found, "not_reproducible")
        )
    });
    Ok(Exit::Done)
}
