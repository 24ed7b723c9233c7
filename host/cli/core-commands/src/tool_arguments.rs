//! Has a language model turn a question into the arguments of an MCP tool.

use std::io::IsTerminal as _;

use serde::Deserialize;
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use super::{Context, language_model};
use kgents_cli_base::client::Mesh;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{one_line, print_stderr};

/// The tool that the mesh selected but did not run, because it needs arguments.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Tool {
    server: String,
    name: String,
    read_only: bool,
    schema: String,
}

/// Returns the server's name and the data part that calls the tool. A tool that may write needs
/// confirmation.
pub async fn fill(
    mesh: &Mesh,
    model: &str,
    question: &str,
    tool: &serde_json::Value,
    is_confirmed: bool,
    context: &Context,
) -> Result<(String, Box<RawValue>), Failure> {
    let malformed = |error: serde_json::Error| {
        Failure::new(Exit::Failed, "MALFORMED_ANSWER", error.to_string())
    };
    let tool = Tool::deserialize(tool).map_err(malformed)?;
    let instructions = format!(
        "Give the arguments of the tool `{}` for the user's request, as JSON with this schema: {}",
        tool.name, tool.schema
    );
    let arguments = language_model::json(
        mesh,
        model,
        &instructions,
        question,
        &serde_json::from_str(&tool.schema).map_err(malformed)?,
    )
    .await?;
    let call = one_line(&format!(
        "`{}` of `{}` with {arguments}",
        tool.name, tool.server
    ));
    if tool.read_only || is_confirmed {
        context.output.note(&format!("running {call}"));
    } else if !confirms(&call) {
        return Err(Failure::new(
            Exit::Failed,
            "NOT_CONFIRMED",
            format!("did not run {call}, since it may write"),
        )
        .hint("confirm it in a terminal, or pass --yes"));
    }
    Ok((
        tool.server,
        to_raw_value(&json!({ "tool": tool.name, "arguments": arguments })).map_err(malformed)?,
    ))
}

fn confirms(call: &str) -> bool {
    let mut answer = String::new();
    std::io::stdin().is_terminal() && {
        print_stderr(&format!("run {call}? It may write. [y/N]"));
        std::io::stdin().read_line(&mut answer).is_ok()
            && matches!(answer.trim(), "y" | "Y" | "yes")
    }
}
