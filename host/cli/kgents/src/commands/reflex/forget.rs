//! `kgents reflex forget`: clears a reflex's state in the running mesh.

use crate::cli::ReflexForgetArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};

pub async fn run(args: &ReflexForgetArgs, context: &Context) -> Result<Exit, Failure> {
    let path = format!("/v1/reflexes/{}/memory", args.name);
    let forgotten = context.mesh()?.delete(&path).await?;
    context.output.show(&forgotten, |style| {
        format!("{} the state of {}", style.green("cleared"), args.name)
    });
    Ok(Exit::Done)
}
