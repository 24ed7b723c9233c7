//! `kgents agents pause`, `resume`, `restart` and `remove`.

use kgents_admin::api::{AgentState, EndedAccess, RetireAgent, Retirement};
use kgents_admin::api::{Empty, PauseAgent, RestartAgent, ResumeAgent};
use kgents_cli_args::{NameArgs, RemoveArgs};
use kgents_cli_base::Context;
use kgents_cli_base::client::Mesh;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::one_line;
use kgents_types::NucleusOperation::RemoveAgent;
use serde::Serialize;

use super::secret_folder;

#[derive(Serialize)]
struct Removal<'a> {
    name: &'a str,
    removed: bool,
    #[serde(flatten)]
    access: &'a EndedAccess,
}

pub async fn pause(args: &NameArgs, mesh: &Mesh, context: &Context) -> Result<Exit, Failure> {
    let state = mesh.call::<PauseAgent>(args.name.get(), &Empty {}).await?;
    Ok(show("paused", &state, context))
}

pub async fn resume(args: &NameArgs, mesh: &Mesh, context: &Context) -> Result<Exit, Failure> {
    let state = mesh.call::<ResumeAgent>(args.name.get(), &Empty {}).await?;
    if !state.paused {
        return Ok(show("resumed", &state, context));
    }
    context.output.show(&state, |style| {
        let name = style.bold(&one_line(&state.name));
        format!(
            "{} {name} here; its own cluster has paused it too",
            style.green("resumed")
        )
    });
    Ok(Exit::Done)
}

pub async fn restart(args: &NameArgs, mesh: &Mesh, context: &Context) -> Result<Exit, Failure> {
    // The mesh responds once the program has listed its tools.
    let client = mesh.with_long_timeout();
    let state = client.call::<RestartAgent>(args.name.get(), &Empty {});
    Ok(show("restarted", &state.await?, context))
}

pub async fn remove(args: &RemoveArgs, mesh: &Mesh, context: &Context) -> Result<Exit, Failure> {
    // The mesh responds once every grant is out of force.
    let name = args.name.as_str();
    let client = mesh.with_long_timeout();
    let request = Retirement {
        keep_access: args.keep_access,
        to_namespace: args.to_namespace.as_ref().map(|it| it.get().to_owned()),
    };
    let access = if request.keep_access || request.to_namespace.is_some() {
        Some(client.call::<RetireAgent>(name, &request).await?)
    } else {
        client.call_route(RemoveAgent.route(), name, &()).await?
    };
    let access: EndedAccess = access.unwrap_or_default();
    let removal = Removal {
        name,
        removed: true,
        access: &access,
    };
    context.output.show(&removal, |style| {
        let removed = format!("{} {name}", style.green("removed"));
        if access.revoked.is_empty() {
            removed
        } else {
            format!(
                "{removed}\nrevoked {}",
                one_line(&access.revoked.join(", "))
            )
        }
    });
    for note in &access.notes {
        context.output.note(&format!("note: {}", one_line(note)));
    }
    if let Some(dir) = &mesh.run().mesh_dir {
        let deleted = secret_folder::remove_unused(dir, name).map_err(|error| {
            let message = format!("`{name}` is removed, but cannot delete its secrets: {error}");
            Failure::new(Exit::Failed, "SECRETS", message)
                .hint("delete its folder in secrets/agents/ of the mesh folder")
        })?;
        for folder in deleted {
            context.output.note(&format!("note: deleted {folder}"));
        }
    }
    Ok(Exit::Done)
}

fn show(verb: &str, state: &AgentState, context: &Context) -> Exit {
    context.output.show(state, |style| {
        let name = one_line(&state.name);
        let done = format!("{} {}", style.green(verb), style.bold(&name));
        if state.paused {
            format!("{done}; it gets no new calls until `kgents agents resume {name}`")
        } else {
            done
        }
    });
    Exit::Done
}
