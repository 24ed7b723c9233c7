//! `kgents reflex forget`: clears a reflex's state in the running mesh.

use kgents_types::NucleusOperation::ForgetReflex;
use serde_json::Value;

use crate::cli::ReflexForgetArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};

pub async fn run(args: &ReflexForgetArgs, context: &Context) -> Result<Exit, Failure> {
    let forgotten: Value = context
        .mesh()?
        .call_route(ForgetReflex.route(), args.name.get(), &())
        .await?;
    context.output.show(&forgotten, |style| {
        format!("{} the state of {}", style.green("cleared"), args.name)
    });
    Ok(Exit::Done)
}
