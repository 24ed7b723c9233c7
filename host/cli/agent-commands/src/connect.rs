//! `kgents connect` and `kgents disconnect`: the user's own logins at MCP servers.

use std::time::Duration;

use kgents_admin::api::{BeginConnection, DeleteConnection, ListConnections};
use kgents_cli_args::{ConnectArgs, NameArgs};
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{ago, safe, table};
use kgents_cli_base::{Context, browser, clock};
use kgents_login::connections::{Connection, ConnectionRequest};

use crate::login::{BROWSER_TIMEOUT, timed_out};
use crate::ui::console_url;

/// Each poll is an audit event.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs `kgents connect`.
pub async fn connect(args: &ConnectArgs, context: &Context) -> Result<Exit, Failure> {
    let Some(name) = args.name.as_ref().map(|name| name.get()) else {
        return list(context).await;
    };
    // So that the terminal shows why no login can begin.
    let mesh = context.mesh()?;
    mesh.call::<BeginConnection>(name, &ConnectionRequest { link: None })
        .await?;
    let Some(Connection {
        link: Some(link),
        connected_ms,
        ..
    }) = find(name, context).await?
    else {
        let message = format!("no policy lets you call `{name}`");
        return Err(Failure::new(Exit::Denied, "DENIED", message)
            .hint("an operator can see why with kgents policy explain"));
    };
    context.output.note(&format!("log in at {}", safe(&link)));
    // The local operator has no other way to log in to the console than her token.
    let page = link.strip_prefix(&format!("{}/ui/#", mesh.run().listen));
    let opened = match page.filter(|_| context.remote.is_none()) {
        _ if args.no_open => Ok(()),
        Some(page) => {
            browser::open_privately(
                &format!("{}&page={page}", console_url(mesh.run(), context)?),
                &context.data_dir,
            )
            .await
        }
        None => browser::open(&link),
    };
    if opened.is_err() {
        context.output.note(browser::OPEN_YOURSELF);
    }
    let waiting = async {
        loop {
            match find(name, context).await {
                Ok(Some(now)) if ![None, connected_ms].contains(&now.connected_ms) => {
                    return Ok(now);
                }
                Err(failure) if failure.exit != Exit::Unavailable => return Err(failure),
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    let connection = tokio::time::timeout(BROWSER_TIMEOUT, waiting)
        .await
        .map_err(|_| timed_out())??;
    context.output.show(&connection, |style| {
        format!("{} to {}", style.green("connected"), style.bold(name))
    });
    Ok(Exit::Done)
}

async fn find(name: &str, context: &Context) -> Result<Option<Connection>, Failure> {
    let listed = context.mesh()?.call::<ListConnections>("", &()).await?;
    Ok(listed
        .connections
        .into_iter()
        .find(|one| one.server == name))
}

async fn list(context: &Context) -> Result<Exit, Failure> {
    let listed = context.mesh()?.call::<ListConnections>("", &()).await?;
    let row = |one: &Connection| {
        let since = one
            .connected_ms
            .map_or_else(|| "no".to_owned(), |at_ms| ago(at_ms, clock::now_ms()));
        vec![one.server.clone(), since, one.url.clone()]
    };
    let rows: Vec<_> = listed.connections.iter().map(row).collect();
    let head = ["SERVER", "CONNECTED", "URL"];
    let columns = context.output.columns;
    context.output.show(&listed, |style| {
        if rows.is_empty() {
            "no server that you may use needs your own login".to_owned()
        } else {
            table(style, columns, &head, &rows, |_, _, cell| cell.to_owned())
        }
    });
    Ok(Exit::Done)
}

/// Runs `kgents disconnect`.
pub async fn disconnect(args: &NameArgs, context: &Context) -> Result<Exit, Failure> {
    let name = args.name.get();
    let result = context.mesh()?.call::<DeleteConnection>(name, &()).await?;
    context.output.show(&result, |style| {
        format!("disconnected from {}", style.bold(name))
    });
    if !result.revoked {
        context.output.note(
            "the mesh has deleted your tokens; revoke its access in that service's settings too",
        );
    }
    Ok(Exit::Done)
}
