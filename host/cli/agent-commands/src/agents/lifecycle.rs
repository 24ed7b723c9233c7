//! `kgents agents pause`, `resume` and `restart`.

use kgents_admin::api::AgentState;
use kgents_admin::api::{Empty, PauseAgent, RestartAgent, ResumeAgent};
use kgents_cli_args::NameArgs;
use kgents_cli_base::Context;
use kgents_cli_base::client::Mesh;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::one_line;

pub async fn pause(args: &NameArgs, mesh: &Mesh, context: &Context) -> Result<Exit, Failure> {
    let state = mesh.call::<PauseAgent>(args.name.get(), &Empty {}).await?;
    Ok(show("paused", &state, context))
}

pub async fn resume(args: &NameArgs, mesh: &Mesh, context: &Context) -> Result<Exit, Failure> {
    let state = mesh.call::<ResumeAgent>(args.name.get(), &Empty {}).await?;
    Ok(show("resumed", &state, context))
}

pub async fn restart(args: &NameArgs, mesh: &Mesh, context: &Context) -> Result<Exit, Failure> {
    // The mesh responds once the program has listed its tools.
    let client = mesh.with_long_timeout();
    let state = client.call::<RestartAgent>(args.name.get(), &Empty {});
    Ok(show("restarted", &state.await?, context))
}

fn show(verb: &str, state: &AgentState, context: &Context) -> Exit {
    context.output.show(state, |style| {
        let name = one_line(&state.name);
        let done = format!("{} {}", style.green(verb), style.bold(&name));
        match state.paused {
            true => format!("{done}; it gets no new calls until `kgents agents resume {name}`"),
            false => done,
        }
    });
    Exit::Done
}
