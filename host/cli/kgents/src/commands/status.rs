//! `kgents status` and `kgents terrarium`.

use std::io::IsTerminal as _;

use kgents_admin::api::GetStatus;
use kgents_types::admin::queries::ClusterQuery;
use serde_json::Value;

use super::Context;
use crate::cli::StatusArgs;
use crate::exit::{Exit, Failure};
use crate::output::one_line;

pub async fn show(args: &StatusArgs, context: &Context) -> Result<Exit, Failure> {
    let cluster = args.all_clusters.then(|| "all".to_owned());
    let query = ClusterQuery { cluster };
    let status = context.mesh()?.call::<GetStatus>("", &query).await?;
    context.output.show(&status, |style| {
        let mut lines = vec![one_line(&format!(
            "Clusters: {}",
            status.clusters.join(", ")
        ))];
        let panels = status
            .panels()
            .into_iter()
            .chain([status.components_panel()]);
        for (title, rows) in panels.chain(status.database_panel()) {
            lines.push(format!("\n{}", style.bold(title)));
            lines.extend(rows.iter().map(|(label, value)| {
                format!(
                    "  {} {}",
                    style.dim(&format!("{:<18}", one_line(label))),
                    one_line(value)
                )
            }));
        }
        lines.join("\n")
    });
    Ok(Exit::Done)
}

pub async fn terrarium(args: &StatusArgs, context: &Context) -> Result<Exit, Failure> {
    if !std::io::stdout().is_terminal() {
        return Err(
            Failure::new(Exit::Usage, "USAGE", "the terrarium needs a terminal")
                .hint("for scripts, use `kgents status --output json`"),
        );
    }
    let query = ClusterQuery::default();
    context.mesh()?.call::<GetStatus>("", &query).await?;
    // A new client each time: tokens expire, and a restarted mesh may have another port.
    let call = async |path: String, body: Option<Value>| -> Result<Value, Failure> {
        let mesh = context.mesh()?;
        match (path.as_str(), body) {
            (kgents_tui::ASK, Some(Value::String(text))) => {
                let id =
                    crate::client::MessageId::new(crate::clock::now_ms(), std::process::id(), 1);
                let answer = mesh
                    .send(
                        None,
                        &crate::client::Message {
                            text: &text,
                            data: None,
                            reply_to: None,
                            id,
                            stream: false,
                        },
                    )
                    .await?;
                let content = crate::output::content_of(&answer.result);
                Ok(format!(
                    "{}\n\n{}",
                    content.text,
                    crate::output::attribution(
                        &answer.head,
                        &content,
                        &crate::output::Style::new(false)
                    )
                )
                .into())
            }
            // Rendered here, because a `Value` would round the numbers in the arguments.
            (_, body) if path.starts_with("/v1/approvals/") => {
                let approval: kgents_approvals::Approval = match body {
                    Some(body) => mesh.post(&path, body.to_string().into()).await?,
                    None => mesh.get(&path).await?,
                };
                Ok(super::approvals::text(&approval, &crate::output::Style::plain()).into())
            }
            (_, Some(body)) => Ok(mesh.post(&path, body.to_string().into()).await?),
            (_, None) => Ok(mesh.get(&path).await?),
        }
    };
    let ended = kgents_tui::run(call, args.all_clusters, crate::up::shutdown_signal()).await;
    ended.map(|()| Exit::Done).map_err(|error| {
        Failure::new(
            Exit::Failed,
            "TERMINAL",
            format!("cannot use the terminal: {error}"),
        )
    })
}
