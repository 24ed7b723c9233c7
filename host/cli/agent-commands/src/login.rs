//! `kgents login` and `kgents logout`: single sign-on with a loopback redirect. Source: RFC 8252.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::time::Duration;

use http::{Request, Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kgents_admin::api::GetMember;
use kgents_cli_args::LoginArgs;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::safe;
use kgents_cli_base::remote::Target;
use kgents_cli_base::saved_login::{self, SavedLogin};
use kgents_cli_base::{Context, browser, clock};
use kgents_client::Client;
use kgents_ports::principal::{UNKNOWN_GROUPS, UNKNOWN_GROUPS_HINT};
use kgents_types::caller::display_name;
use kgents_types::login::{Begin, Begun, Complete, Refresh};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

/// How long a command waits for the user's browser.
pub(crate) const BROWSER_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Runs `kgents login`. `target` is the mesh of `--server`.
pub async fn login(
    args: &LoginArgs,
    context: &Context,
    target: Option<Target>,
) -> Result<Exit, Failure> {
    let server = match (&args.url, target) {
        (Some(url), _) => url
            .get()
            .trim_end_matches('/')
            .trim_end_matches("/ui")
            .to_owned(),
        (None, Some(Target::Server { url, .. })) => url,
        (None, _) => SavedLogin::read(&context.data_dir)?
            .map(|login| login.server)
            .ok_or_else(|| {
                Failure::new(Exit::Usage, "USAGE", "the first login needs the mesh's URL")
                    .hint("kgents login https://mesh.example")
            })?,
    };
    let client = Client::new(&server)?;
    let port = loopback_port(args, &client).await?;
    let cannot_listen = |error| {
        failed(format!("cannot listen on port {port}: {error}")).hint("choose another with --port")
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .await
        .map_err(cannot_listen)?;
    let begin = Begin {
        port: Some(listener.local_addr().map_err(cannot_listen)?.port()),
        reauthenticate: args.switch_user,
    };
    let begun: Begun = client.post("/login/begin", body(&begin)).await?;
    context
        .output
        .note(&format!("log in at {}", safe(&begun.url)));
    if !args.no_open && browser::open(&begun.url).is_err() {
        context.output.note(browser::OPEN_YOURSELF);
    }
    let redirect = tokio::time::timeout(BROWSER_TIMEOUT, redirect(listener, &begun.state)).await;
    let mut redirect = redirect.map_err(|_| timed_out())?.map_err(cannot_listen)?;
    let code = redirect.remove("code").ok_or_else(|| refused(&redirect))?;
    let complete = Complete {
        attempt: begun.attempt,
        code,
        iss: redirect.remove("iss"),
    };
    let login = SavedLogin {
        issued_ms: clock::now_ms(),
        session: client.post("/login/complete", body(&complete)).await?,
        server,
    };
    login.save(&context.data_dir)?;
    let client = client.with_token(Some(login.session.token));
    let member = client.call::<GetMember>("", &()).await?;
    let server = login.server;
    let result = json!({ "server": server, "user": member.name, "groups": member.groups });
    context.output.show(&result, |style| {
        let name = style.bold(&safe(&display_name(&member.name)));
        let groups = safe(&member.groups.join(", "));
        let groups = if groups.is_empty() { "none" } else { &groups };
        format!("logged in to {server} as {name}\ngroups: {groups}")
    });
    if member
        .groups
        .iter()
        .any(|group| group.ends_with(UNKNOWN_GROUPS))
    {
        context
            .output
            .note(&format!("warning: {UNKNOWN_GROUPS_HINT}"));
    }
    if !saved_login::is_default(&context.data_dir) {
        context.output.note(&format!(
            "this data folder has a mesh of its own, so use the login with `kgents --server {server}`"
        ));
    }
    Ok(Exit::Done)
}

/// The port of `--port`, else of the mesh's `oauth.login`, else 0 for a free one.
async fn loopback_port(args: &LoginArgs, client: &Client) -> Result<u16, Failure> {
    if args.port != 0 {
        return Ok(args.port);
    }
    let settings: Value = client.get("/login/settings").await?;
    let port = settings.get("port").and_then(Value::as_u64);
    Ok(port.and_then(|port| port.try_into().ok()).unwrap_or(0))
}

/// The failure for a redirect without a code.
fn refused(redirect: &HashMap<String, String>) -> Failure {
    let why = redirect.get("error_description").or(redirect.get("error"));
    let why = safe(why.map_or("", String::as_str));
    let message = format!("the issuer refused the login: {why:.200}");
    Failure::new(Exit::Denied, "LOGIN", message)
}

/// Waits for the redirect that has this `state`, and returns its parameters. Browsers also open
/// connections that stay silent.
async fn redirect(listener: TcpListener, state: &str) -> std::io::Result<HashMap<String, String>> {
    let (sender, mut received) = mpsc::channel(1);
    loop {
        let (connection, _) = tokio::select! {
            Some(parameters) = received.recv() => return Ok(parameters),
            accepted = listener.accept() => accepted?,
        };
        let sender = sender.clone();
        let state = state.to_owned();
        let answer = service_fn(move |request: Request<_>| {
            let query = request.uri().query().unwrap_or_default().as_bytes();
            let parameters: HashMap<_, _> = form_urlencoded::parse(query).into_owned().collect();
            let mut response =
                Response::new("You can close this tab, and return to the terminal.\n".to_owned());
            if parameters.get("state") != Some(&state) || sender.try_send(parameters).is_err() {
                response =
                    Response::new("This is not the login that the command waits for.\n".to_owned());
                *response.status_mut() = StatusCode::BAD_REQUEST;
            }
            std::future::ready(Ok::<_, Infallible>(response))
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(connection), answer));
    }
}

/// Runs `kgents logout`.
pub async fn logout(context: &Context) -> Result<Exit, Failure> {
    let Some(SavedLogin {
        server, session, ..
    }) = SavedLogin::remove(&context.data_dir)?
    else {
        context
            .output
            .show(&json!({ "server": null }), |_| "not logged in".to_owned());
        return Ok(Exit::Done);
    };
    if let Some(refresh_token) = session.refresh_token {
        let request = body(&Refresh { refresh_token });
        let response = Client::new(&server)?
            .post::<Value>("/login/revoke", request)
            .await;
        if !response.is_ok_and(|response| response.get("revoked") == Some(&Value::Bool(true))) {
            context
                .output
                .note("warning: the login is deleted here, but the issuer has not revoked it");
        }
    }
    context.output.show(&json!({ "server": server }), |_| {
        format!("logged out of {server}")
    });
    Ok(Exit::Done)
}

fn body(request: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(request).unwrap_or_default()
}

fn failed(message: String) -> Failure {
    Failure::new(Exit::Failed, "LOGIN", message)
}

pub(crate) fn timed_out() -> Failure {
    let time = humantime::format_duration(BROWSER_TIMEOUT);
    failed(format!(
        "timed out after {time} waiting for the login in the browser"
    ))
}
