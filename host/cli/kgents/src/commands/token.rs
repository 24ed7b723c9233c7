//! `kgents token`: prints a JWT-SVID. Works while no mesh runs.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use kgents_identity::{Grant, TTL_MAX};
use kgents_types::caller::{self, CallerId, CallerName, PrincipalKind};
use kgents_types::error_chain;
use serde::Serialize;

use super::Context;
use crate::cli::TokenArgs;
use crate::client::authority;
use crate::clock;
use crate::config::run::{self, Found};
use crate::config::{self, MeshFile, folder};
use crate::exit::{Exit, Failure};
use crate::remote::{Remote, Target};

const HELP: &str = "see `kgents token --help`";
/// The default of `--ttl`.
const TTL_DEFAULT: Duration = Duration::from_secs(3600);

#[derive(Serialize)]
struct Token {
    token: String,
    subject: String,
    audience: String,
    expires_at: String,
}

pub fn run(args: &TokenArgs, context: &Context) -> Result<Exit, Failure> {
    if args.ttl > TTL_MAX {
        let message = kgents_identity::Error::Ttl.to_string();
        return Err(Failure::new(Exit::Usage, "TOKEN", message)
            .hint("an API key lasts longer: kgents keys create --user NAME --ttl 90d"));
    }
    kgents_api_keys::check_groups(&args.groups)
        .map_err(|failure| Failure::new(Exit::Usage, "TOKEN", failure.message))?;
    if let Some(user) = &args.user {
        kgents_api_keys::check_address(user.as_str()).map_err(|failure| Failure {
            hint: failure.hint,
            ..Failure::new(Exit::Usage, "TOKEN", failure.message)
        })?;
    }
    if context.has_token() {
        let message = "this command was given a token, and issues no other";
        return Err(Failure::new(Exit::Usage, "TOKEN", message).hint(
            "if you are the operator, run it without KGENTS_TOKEN and --token-file; an administrator \
             can also run `kgents keys create`",
        ));
    }
    if let Some(remote) = &context.remote {
        return print_login_token(args, remote, context);
    }
    let now_ms = clock::now_ms();
    let trust_domain = trust_domain(context)?;
    let subject = match chosen_subject(args) {
        Some((kind, name)) => subject_id(kind, name, &trust_domain)?,
        None => {
            let operator = context.environment.operator();
            CallerId::new(&trust_domain, PrincipalKind::User, &operator).map_err(invalid_subject)?
        }
    };
    let audience = args
        .audience
        .clone()
        .unwrap_or_else(|| trust_domain.clone());
    let grant = Grant {
        subject: subject.clone(),
        audience: audience.clone(),
        ttl: args.ttl,
    };
    let authority = authority(&context.data_dir, &trust_domain)?;
    if authority.is_new() {
        context.output.note(&new_key_note(&context.data_dir));
    }
    let issued = authority.issue_in_groups(&grant, args.groups.clone(), now_ms);
    let token = issued.map_err(|error| {
        use kgents_identity::Error;
        let exit = match error {
            Error::Ttl | Error::Subject(_) | Error::ForeignSubject(..) => Exit::Usage,
            Error::Key { .. } | Error::NotAKey { .. } | Error::Sign(_) => Exit::Failed,
        };
        Failure::new(exit, "TOKEN", error_chain(&error)).hint(HELP)
    })?;
    let expires = UNIX_EPOCH + Duration::from_millis(now_ms) + args.ttl;
    let expires_at = humantime::format_rfc3339_seconds(expires).to_string();
    let token = Token {
        token,
        subject: subject.into(),
        audience,
        expires_at,
    };
    context.output.show(&token, |_| token.token.clone());
    Ok(Exit::Done)
}

/// The caller that `--user`, `--agent` or `--gateway` names.
fn chosen_subject(args: &TokenArgs) -> Option<(PrincipalKind, &CallerName)> {
    let options = [
        (PrincipalKind::User, &args.user),
        (PrincipalKind::Agent, &args.agent),
        (PrincipalKind::Gateway, &args.gateway),
    ];
    options
        .into_iter()
        .find_map(|(kind, name)| Some((kind, name.as_ref()?)))
}

/// Resolves the value of the option for `kind`. A path or SPIFFE ID must be of that kind, and in
/// this mesh.
fn subject_id(
    kind: PrincipalKind,
    name: &CallerName,
    trust_domain: &str,
) -> Result<CallerId, Failure> {
    let id = if name.kind().is_none() && kind != PrincipalKind::User {
        CallerId::new(trust_domain, kind, name.as_str())
    } else {
        name.id(trust_domain, &[])
    };
    let id = id.map_err(invalid_subject)?;
    if id.kind() != kind || id.parts().trust_domain() != trust_domain {
        let message = format!("`{name}` is not one of this mesh's {}", kind.collection());
        return Err(Failure::new(Exit::Usage, "TOKEN", message).hint(HELP));
    }
    Ok(id)
}

fn invalid_subject(error: caller::Error) -> Failure {
    let message = error_chain(&kgents_identity::Error::from(error));
    Failure::new(Exit::Usage, "TOKEN", message).hint(HELP)
}

/// Prints the user's login token. A remote mesh issues no tokens for other subjects.
fn print_login_token(
    args: &TokenArgs,
    remote: &Remote,
    context: &Context,
) -> Result<Exit, Failure> {
    let is_own =
        chosen_subject(args).is_none() && args.audience.is_none() && args.groups.is_empty();
    if is_own && args.ttl != TTL_DEFAULT {
        let warning = "warning: --ttl has no effect: a remote mesh sets the lifetime of your token";
        context.output.note(warning);
    }
    if is_own && matches!(remote.target, Target::LoggedIn { .. }) {
        let token = remote.token()?.unwrap_or_default();
        context
            .output
            .show(&serde_json::json!({ "token": token }), |_| token.clone());
        return Ok(Exit::Done);
    }
    let Some(login) = remote.login.as_ref().filter(|_| is_own) else {
        let message = "a remote mesh issues only your own token, and only with --context or a login, \
             not with --server alone";
        return Err(Failure::new(Exit::Usage, "TOKEN", message)
            .hint("for others: kubectl -n kgents exec svc/kgents -- kgents token --user NAME"));
    };
    let expires = UNIX_EPOCH + Duration::from_millis(login.user.expires_ms);
    let token = Token {
        token: login.user.token.clone(),
        subject: login.user.subject.clone(),
        audience: login.trust_domain.clone(),
        expires_at: humantime::format_rfc3339_seconds(expires).to_string(),
    };
    context.output.show(&token, |_| token.token.clone());
    Ok(Exit::Done)
}

/// Returns the note for a newly created key, which usually means the wrong data folder.
fn new_key_note(data_dir: &Path) -> String {
    format!(
        "`{}` had no key, so a new one was created; only a mesh that uses this data folder \
         accepts the token",
        data_dir.display()
    )
}

/// Returns the trust domain of the running or killed mesh, else of the default mesh folder, else
/// the default.
fn trust_domain(context: &Context) -> Result<String, Failure> {
    if let Found::Running(run) | Found::Stale(run) = run::find(&context.data_dir) {
        return Ok(run.trust_domain);
    }
    let mesh = match context.default_mesh_dir() {
        Some(dir) => folder::read_mesh(&dir)
            .map_err(|mistakes| super::failure_of(&config::Problems::Mistakes(mistakes)))?,
        None => MeshFile::default(),
    };
    Ok(mesh.trust_domain.get().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use PrincipalKind::{Agent, User};

    #[test]
    fn a_subject_is_of_the_options_kind_and_in_this_mesh() {
        let ada = Some("spiffe://m/users/ada_40example.com");
        for (kind, name, expected) in [
            (User, "ada@example.com", ada),
            (User, "ada_40example.com", ada),
            (User, "spiffe://m/users/ada_40example.com", ada),
            (Agent, "planner", Some("spiffe://m/agents/planner")),
            (User, "/agents/planner", None),
            (User, "spiffe://other/users/ada", None),
            (User, "anonymous", None),
        ] {
            let id = subject_id(kind, &name.parse().unwrap(), "m").ok();
            assert_eq!(id.as_ref().map(CallerId::as_str), expected, "{name}");
        }
    }
}
