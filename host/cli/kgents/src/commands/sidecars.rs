//! `kgents sidecar` runs a sidecar, and `kgents sidecars` lists a mesh's sidecars.

use kgents_sidecar_api::SidecarView;
use kgents_types::caller::is_segment;
use serde::{Deserialize, Serialize};

use super::Context;
use crate::cli::{Global, SidecarArgs, SidecarsCommand};
use crate::exit::{Exit, Failure};
use crate::output::{Style, ago, table};
use crate::up::{logs, sidecar_deciders};

#[derive(Serialize, Deserialize)]
struct List {
    sidecars: Vec<SidecarView>,
}

/// Runs a sidecar until it receives a stop signal.
pub fn run(args: &SidecarArgs, global: &Global, context: &Context) -> Result<Exit, Failure> {
    let failed = |error: anyhow::Error| Failure::new(Exit::Failed, "SIDECAR", format!("{error:#}"));
    if args.sidecar.pre_stop {
        return kgents_sidecar::pre_stop(&args.sidecar)
            .map(|()| Exit::Done)
            .map_err(failed);
    }
    logs::start(
        args.log,
        global.verbose,
        context.output.error_style.is_coloured(),
    );
    let name = args.sidecar.agent_name().filter(|name| is_segment(name));
    let data = match (&global.data, name) {
        (Some(_), _) => context.data_dir.clone(),
        (None, name) => context
            .data_dir
            .join("sidecars")
            .join(name.as_deref().unwrap_or("default")),
    };
    let announce = |listening: &kgents_sidecar::Listening| {
        context
            .output
            .show_next(listening, |_| listening.to_string())
    };
    let ended = sidecar_deciders()
        .and_then(|deciders| kgents_sidecar::run(&args.sidecar, &data, deciders, announce));
    ended.map(|()| Exit::Done).map_err(failed)
}

pub async fn list(command: &SidecarsCommand, context: &Context) -> Result<Exit, Failure> {
    let SidecarsCommand::List { all } = command;
    let page = context.mesh()?.admin("/sidecars").await?;
    let mut list: List = serde_json::from_str(&page).map_err(|error| {
        Failure::new(
            Exit::Failed,
            "MALFORMED_ANSWER",
            format!("cannot read the list of sidecars: {error}"),
        )
    })?;
    list.sidecars
        .retain(|sidecar| *all || sidecar.state != "stopped");
    context.output.show(&list, |style| {
        text(&list.sidecars, style, context.output.columns)
    });
    Ok(Exit::Done)
}

fn text(sidecars: &[SidecarView], style: &Style, columns: Option<usize>) -> String {
    if sidecars.is_empty() {
        return "no sidecars; see `kgents sidecar --help`".to_owned();
    }
    let row = |sidecar: &SidecarView| {
        vec![
            sidecar.id.clone(),
            sidecar.state.clone(),
            ago(0, sidecar.seen_ms_ago),
            sidecar.lag.to_string(),
            sidecar.unshipped.to_string(),
            sidecar.leased_tokens.to_string(),
            sidecar.version.clone(),
            sidecar.address.clone().unwrap_or_else(|| "-".to_owned()),
            match (sidecar.not_ready, sidecar.state.as_str()) {
                (Some(reason), _) => format!("no: {reason}"),
                (None, "running") => "yes".to_owned(),
                (None, _) => "no".to_owned(),
            },
        ]
    };
    let rows: Vec<_> = sidecars.iter().map(row).collect();
    let head = [
        "SIDECAR",
        "STATE",
        "SYNCED",
        "LAG",
        "UNSHIPPED",
        "LEASED",
        "VERSION",
        "ADDRESS",
        "READY",
    ];
    table(style, columns, &head, &rows, |_, _, cell| cell.to_owned())
}
