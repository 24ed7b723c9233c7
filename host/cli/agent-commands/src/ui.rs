//! `kgents ui`: opens the web console with a token.

use std::time::Duration;

use kgents_cli_args::UiArgs;
use kgents_cli_base::client::{CLI_GATEWAY, ConnectError, authority, issue_token};
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::remote::Target;
use kgents_cli_base::{Context, browser, clock, signal};
use kgents_config::run::Run;
use kgents_types::caller::PrincipalKind;

/// The console token's lifetime: one working day.
const TOKEN_TTL: Duration = Duration::from_secs(8 * 3600);

/// Runs `kgents ui`.
pub async fn run(args: &UiArgs, context: &Context) -> Result<Exit, Failure> {
    let url = console_url(context.mesh()?.run(), context)?;
    context
        .output
        .show(&serde_json::json!({ "url": url }), |_| url.clone());
    if !args.no_open
        && browser::open_privately(&url, &context.data_dir)
            .await
            .is_err()
    {
        context.output.note(browser::OPEN_YOURSELF);
    }
    if context
        .remote
        .as_ref()
        .is_some_and(|remote| matches!(remote.target, Target::Cluster { .. }))
    {
        let signal = signal::shutdown_signal();
        context.output.note("forwarding the port; Ctrl-C stops it");
        signal.await;
    }
    Ok(Exit::Done)
}

/// The console's URL, with the user's token.
pub(crate) fn console_url(run: &Run, context: &Context) -> Result<String, ConnectError> {
    let issue = |kind: PrincipalKind, name: &str| {
        let authority = authority(&context.data_dir, &run.trust_domain)?;
        issue_token(&authority, kind, name, TOKEN_TTL, clock::now_ms())
    };
    let token = match &context.remote {
        // The console could not refresh that token, so it logs in by itself.
        Some(remote) if matches!(remote.target, Target::LoggedIn { .. }) => String::new(),
        Some(remote) => remote.token()?.unwrap_or_default(),
        None => issue(PrincipalKind::User, &context.environment.operator())?,
    };
    // Like the other commands, the console is its own gateway if the mesh serves only gateways.
    let gateway = match &context.remote {
        Some(remote) => remote
            .login
            .as_ref()
            .and_then(|login| login.gateway.clone()),
        None if run.gateway_only => Some(issue(PrincipalKind::Gateway, CLI_GATEWAY)?),
        None => None,
    };
    let gateway = gateway.map_or_else(String::new, |token| format!("&gateway={token}"));
    // A browser does not send the fragment, so the token reaches no access log.
    let fragment = if token.is_empty() { "" } else { "#token=" };
    Ok(format!("{}/ui/{fragment}{token}{gateway}", run.listen))
}
