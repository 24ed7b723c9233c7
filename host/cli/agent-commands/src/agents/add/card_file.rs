//! Adds an agent by writing its card to agents/ of the mesh folder, which the running mesh
//! watches, and its secrets to secrets/. If the agent does not come up, the files are removed again.

use std::path::Path;
use std::time::{Duration, Instant};

use kgents_admin::api::{RetireAgent, Retirement};
use kgents_admin::review::access::names_agent;
use kgents_types::NucleusOperation::ListAgents;
use kgents_types::Payload;
use kgents_types::error_chain;
use kgents_types::resources::{AgentCard, CredentialList, Credentials};
use kgents_upstream::dial::NEEDS_CREDENTIALS;
use serde_json::Value;

use super::secret_values;
use crate::agents::secret_folder::{self, SecretFolder};
use crate::agents::{Registered, server_status};
use crate::allow::{POLL_INTERVAL, RELOAD_TIMEOUT_MS};
use kgents_cli_base::Context;
use kgents_cli_base::client::Error;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_config::exposure::{FIX, Folders};
use kgents_config::folder::{AGENTS, POLICIES, readable_policies};
use kgents_config::templates;

/// The mesh looks for new servers once a second.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the mesh may take to notice a file.
const RELOAD_TIMEOUT: Duration = Duration::from_millis(RELOAD_TIMEOUT_MS);

/// Writes the card and waits until the mesh has loaded the agent and any MCP tools. A server that
/// refuses a card without credentials is tried with each user's own login. `expanded` has the values
/// that an import took from its environment.
///
/// # Errors
/// When the mesh has no folder, the name is taken, or the agent is not up within `timeout`.
pub async fn add(
    card: &AgentCard,
    expanded: &[String],
    timeout: Duration,
    context: &Context,
) -> Result<Registered, Failure> {
    let refusal = match add_as_given(card, expanded, timeout, context).await {
        Err(failure)
            if card.spec.program.is_none()
                && card.spec.credentials.is_none()
                && failure.message.contains(NEEDS_CREDENTIALS) =>
        {
            failure
        }
        result => return result,
    };
    let mut card = card.clone();
    card.spec.credentials = Some(CredentialList::One(Credentials::AuthorizationCode(
        Box::default(),
    )));
    let added = add_as_given(&card, expanded, timeout, context).await;
    added.map_err(|failure| Failure {
        message: format!("{}\n  with OAuth: {}", refusal.message, failure.message),
        ..failure
    })
}

async fn add_as_given(
    card: &AgentCard,
    expanded: &[String],
    timeout: Duration,
    context: &Context,
) -> Result<Registered, Failure> {
    let name = &card.metadata.name;
    let usage_error = |why: String| Failure::new(Exit::Usage, "MCP", why);
    let parsed = kgents_codecs::Card::parse(Payload::of(card));
    let parsed = parsed.map_err(|failure| usage_error(failure.message))?;
    let mesh = context.mesh()?;
    let folder = mesh.folder(
        "programs, credentials, --call-timeout, --ca-file and --forward-header can only be \
         configured in a mesh folder",
        "write an AgentCard resource",
    );
    let folder = folder.map_err(|failure| Failure {
        hint: failure.hint,
        ..usage_error(failure.message)
    })?;
    let path = folder.join(AGENTS).join(format!("{name}.yaml"));
    if path.exists() {
        let why = format!("`{}` already exists", path.display());
        return Err(usage_error(why).hint("edit that file, or choose another name"));
    }
    if get_agent(name, context).await?.is_some() {
        let why = format!("an agent named `{name}` already exists");
        return Err(usage_error(why).hint("remove it first, or choose another name"));
    }
    let text = serde_json::json!(card).to_string();
    let mut secrets = SecretFolder::choose(folder, name, &text);
    let mut card = card.clone();
    let values = secret_values::take(&mut card.spec, expanded, &secrets.name);
    let written = secrets
        .write(&values)
        .map_err(|error| format!("cannot write `{}`: {error}", secrets.name))
        .and_then(|()| templates::put_card(&path, &card).map_err(|error| error_chain(&error)));
    if let Err(why) = written {
        return Err(undo_secrets(&secrets, not_added(why)));
    }
    let startup = async {
        let agent = wait_for(name, true, context).await?.ok_or_else(|| {
            not_added(format!("the mesh did not load `{}`", path.display())).hint(
                "see the mesh's log for the cause; `kgents check` reports errors in other \
                     cards",
            )
        })?;
        let mut warnings = if parsed.is_server() {
            wait_for_tools(name, &path, timeout, context).await?
        } else {
            problems_of(name, context).await?
        };
        warnings.extend(replica_warning(&secrets, context));
        if let Err(error) = secret_folder::remove_unused(folder, name) {
            warnings.push(format!("cannot delete its earlier secrets: {error}"));
        }
        let revision = agent.get("revision").cloned().unwrap_or_default();
        Ok(Registered {
            name: name.clone(),
            revision,
            created: true,
            warnings,
            needs_login: parsed.user_login().is_some(),
            named_by: policies_naming(name, folder),
        })
    };
    let mut failure: Failure = match startup.await {
        Ok(registered) => return Ok(registered),
        Err(failure) => failure,
    };
    let was_loaded = matches!(get_agent(name, context).await, Ok(Some(_)));
    match std::fs::remove_file(&path) {
        // Ignore cleanup errors, and report the original failure.
        Ok(()) if was_loaded => drop(free_name(name, context).await),
        Ok(()) => drop(wait_for(name, false, context).await),
        Err(error) => failure.message += &format!("\ncannot remove `{}`: {error}", path.display()),
    }
    Err(undo_secrets(&secrets, failure))
}

fn undo_secrets(secrets: &SecretFolder, mut failure: Failure) -> Failure {
    if let Err(error) = secrets.undo() {
        failure.message += &format!("\ncannot remove `{}`: {error}", secrets.name);
    }
    failure
}

/// Replicas share card files through their database, and no secret files.
fn replica_warning(secrets: &SecretFolder, context: &Context) -> Option<String> {
    let has_database = || {
        let state = kgents_cli_base::state::open(&context.data_dir);
        state.is_ok_and(|state| state.database().is_some())
    };
    (secrets.is_written() && has_database()).then(|| {
        format!(
            "copy `{}` to the mesh folder of every other replica; a standby is not ready without it",
            secrets.name
        )
    })
}

/// Undoes the reservation for an agent that failed to start. Otherwise the corrected card would
/// count as another agent, and end the access that was prepared for it.
async fn free_name(name: &str, context: &Context) -> Result<(), Failure> {
    wait_for(name, false, context).await?;
    let request = Retirement {
        keep_access: true,
        to_namespace: None,
    };
    context.mesh()?.call::<RetireAgent>(name, &request).await?;
    Ok(())
}

fn policies_naming(agent: &str, folder: &Path) -> Vec<String> {
    let files = readable_policies(folder).into_iter();
    let files = files.filter(|file| names_agent(&file.text, agent));
    files.map(|it| format!("{POLICIES}/{}", it.name)).collect()
}

/// Warns of a program that is given the mesh folder or the data folder.
pub fn exposure(card: &AgentCard, is_cwd_chosen: bool, context: &Context) -> Option<String> {
    let folders = Folders {
        mesh: &context.mesh().ok()?.run().mesh_dir.clone()?,
        data: &context.data_dir,
        environment: &context.environment,
    };
    let warning = folders.warning(card.spec.program.as_ref()?, is_cwd_chosen)?;
    Some(format!("{warning}; {FIX}"))
}

/// Waits until the agent exists, or no longer exists. Returns its last description.
async fn wait_for(
    name: &str,
    should_exist: bool,
    context: &Context,
) -> Result<Option<Value>, Failure> {
    let deadline = Instant::now() + RELOAD_TIMEOUT;
    loop {
        let agent = get_agent(name, context).await?;
        if agent.is_some() == should_exist || Instant::now() >= deadline {
            return Ok(agent);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until a server's tools are the agent's skills, and returns a warning for each item
/// that was left out.
async fn wait_for_tools(
    name: &str,
    path: &Path,
    timeout: Duration,
    context: &Context,
) -> Result<Vec<String>, Failure> {
    let started = Instant::now();
    let mut has_announced = false;
    let mesh = context.mesh()?;
    let why = loop {
        let status = server_status(&mesh, name).await?;
        if let Some(error) = status.error {
            break format!("`{name}` failed to start: {error}");
        }
        if status.tools.is_some() || status.awaits_login {
            let left_out = status.left_out.iter();
            return Ok(left_out.map(|item| format!("left out {item}")).collect());
        }
        if started.elapsed() >= timeout {
            let timeout = humantime::format_duration(timeout);
            break format!(
                "timed out after {timeout} waiting for `{name}` to list its tools (--timeout)"
            );
        }
        if started.elapsed() >= RELOAD_TIMEOUT && !std::mem::replace(&mut has_announced, true) {
            context.output.note(&format!(
                "wrote {}; waiting for `{name}` to start",
                path.display()
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    // A program's last lines may arrive after its exit has been noticed.
    tokio::time::sleep(POLL_INTERVAL).await;
    let output = server_status(&mesh, name).await?.output;
    let lines: Vec<String> = std::iter::once(why).chain(output).collect();
    let failure = Failure::new(Exit::Failed, "MCP_START", lines.join("\n  "));
    Err(failure.hint("nothing was added; fix the cause and try again"))
}

/// Waits a little until `/mcp` lists the tools of a server that was registered through the API. Only
/// a local mesh tells that.
pub async fn wait_until_listed(name: &str, context: &Context) -> Result<(), Failure> {
    let mesh = context.mesh()?;
    let deadline = Instant::now() + LISTING_TIMEOUT;
    while let Ok(status) = server_status(&mesh, name).await
        && status.tools.is_none()
        && status.error.is_none()
        && !status.awaits_login
        && Instant::now() < deadline
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// An entry of the admin listener's `/problems`.
#[derive(serde::Deserialize)]
struct Problem {
    message: String,
}

/// The problems that the mesh reports for an agent.
async fn problems_of(name: &str, context: &Context) -> Result<Vec<String>, Failure> {
    let page = context.mesh()?.admin("/problems").await?;
    let problems: Vec<Problem> = serde_json::from_str(&page)
        .map_err(|error| Error::Malformed(format!("/problems: {error}")))?;
    let start = format!("`{name}` ");
    let about = |problem: &Problem| Some(format!("it {}", problem.message.strip_prefix(&start)?));
    Ok(problems.iter().filter_map(about).collect())
}

/// Looks in the list of agents, since asking for a missing one is a failure in the audit trail.
async fn get_agent(name: &str, context: &Context) -> Result<Option<Value>, Failure> {
    let listing: Value = context
        .mesh()?
        .call_route(ListAgents.route(), "", &())
        .await?;
    let agents = listing.get("agents").and_then(Value::as_array);
    let is_named = |agent: &&Value| agent.get("name").is_some_and(|own| own == name);
    Ok(agents.into_iter().flatten().find(is_named).cloned())
}

fn not_added(message: String) -> Failure {
    Failure::new(Exit::Failed, "CARD_FILE", message)
}
