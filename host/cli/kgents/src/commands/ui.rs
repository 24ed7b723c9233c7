//! `kgents ui`: opens the web console with a token.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use kgents_identity::Grant;

use super::Context;
use crate::cli::UiArgs;
use crate::client::{ConnectError, authority};
use crate::exit::{Exit, Failure};
use crate::remote::Target;

/// The console token's lifetime: one working day.
const TOKEN_TTL: Duration = Duration::from_secs(8 * 3600);
/// How long the redirect page is kept for the browser to read.
const OPEN_WAIT: Duration = Duration::from_secs(5);

pub async fn run(args: &UiArgs, context: &Context) -> Result<Exit, Failure> {
    let run = context.mesh()?.run().clone();
    let issue = |path: String| -> Result<String, ConnectError> {
        let grant = Grant {
            path,
            audience: run.trust_domain.clone(),
            ttl: TOKEN_TTL,
        };
        authority(&context.data_dir, &run.trust_domain)?
            .issue(&grant, crate::clock::now_ms())
            .map_err(ConnectError::Token)
    };
    let token = match &context.remote {
        Some(remote) => remote.token()?.unwrap_or_default(),
        None => issue(format!("/users/{}", context.environment.operator()))?,
    };
    // Like the other commands, the console is its own gateway if the mesh serves only gateways.
    let gateway = match &context.remote {
        Some(remote) => remote
            .login
            .as_ref()
            .and_then(|login| login.gateway.clone()),
        None if run.gateway_only => Some(issue("/gateways/cli".to_owned())?),
        None => None,
    };
    let gateway = gateway.map_or_else(String::new, |token| format!("&gateway={token}"));
    // A browser does not send the fragment, so the token reaches no access log.
    let fragment = if token.is_empty() { "" } else { "#token=" };
    let url = format!("{}/ui/{fragment}{token}{gateway}", run.listen);
    context
        .output
        .show(&serde_json::json!({ "url": url }), |_| url.clone());
    if !args.no_open && open(&url).await.is_err() {
        context
            .output
            .note("cannot start a browser; open the link yourself");
    }
    if context
        .remote
        .as_ref()
        .is_some_and(|remote| matches!(remote.target, Target::Cluster { .. }))
    {
        let signal = crate::up::shutdown_signal();
        context.output.note("forwarding the port; Ctrl-C stops it");
        signal.await;
    }
    Ok(Exit::Done)
}

/// Opens the link through a private file, since other users can read a process's arguments.
async fn open(url: &str) -> std::io::Result<()> {
    let mut page = tempfile::Builder::new().suffix(".html").tempfile()?;
    write!(
        page,
        "<meta http-equiv=\"refresh\" content=\"0;url={}\">",
        url.replace('"', "%22").replace('&', "&amp;")
    )?;
    Command::new(if cfg!(target_os = "macos") {
        "open"
    } else {
        "xdg-open"
    })
    .arg(page.path())
    .stdout(Stdio::null())
    .stderr(Stdio::null())
    .spawn()?;
    tokio::time::sleep(OPEN_WAIT).await;
    Ok(())
}
