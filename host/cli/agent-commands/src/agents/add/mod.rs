//! `kgents agents add`: registers agents from a URL, a file of cards, an MCP client's settings,
//! an AI Catalog or a command line.
//!
//! Most agents are registered through the API. Programs and credentials may be configured only in
//! the mesh folder, so `card_file` writes a card there for those agents, and for those with
//! `call_settings`.

mod call_settings;
mod card_file;
mod catalog;
mod credentials;
mod secret_values;

use std::path::Path;

use kgents_types::NucleusOperation::RegisterAgent;
use kgents_types::Registration;
use kgents_types::error_chain;
use kgents_types::resources::{AgentCard, CredentialList, Credentials};
use serde::Serialize;

use super::{Added, Registered, added_text};
use crate::{Context, allow};
use kgents_cli_args::{AddArgs, Allow, Source};
use kgents_cli_base::client::Mesh;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_config::cards::cards_json;
use kgents_config::files::text_of;
use kgents_config::servers::{self, Command, Server};
use kgents_config::values::{HttpUrl, Label};
use kgents_config::{mcp_settings, walk};

/// One agent to add.
enum Item {
    /// Registered through the API.
    Api(Registration),
    /// Written to agents/ of the mesh folder.
    File(Box<AgentCard>),
    /// The same, with the values that an import took from its environment.
    Imported(Box<AgentCard>, Vec<String>),
}

/// The items to add, each with a name for messages. An invalid item holds its error.
struct Plan {
    items: Vec<(String, Result<Item, Failure>)>,
    /// Whether the result is a [`Report`] rather than one [`Added`].
    is_list: bool,
}

/// The result for a file with several agents.
#[derive(Default, Serialize)]
struct Report {
    added: Vec<Added>,
    failed: Vec<NotAdded>,
}

#[derive(Serialize)]
struct NotAdded {
    name: String,
    error: Failure,
}

pub async fn run(args: &AddArgs, mesh: &Mesh, context: &Context) -> Result<Exit, Failure> {
    let policies = match args.allow {
        Some(Allow::Everyone) => Some(allow::policies_of(mesh)?),
        None => None,
    };
    let policies = policies.as_deref();
    match add_all(plan(args, context).await, policies, args, context).await {
        Err(failure) => {
            let plan = catalog::instead_of_card(failure, args, context).await;
            add_all(plan, policies, args, context).await
        }
        added => added,
    }
}

async fn add_all(
    plan: Result<Plan, Failure>,
    policies: Option<&Path>,
    args: &AddArgs,
    context: &Context,
) -> Result<Exit, Failure> {
    let Plan { items, is_list } = plan?;
    let mut report = Report::default();
    for (name, item) in items {
        let adding = async { add(item?, policies, args, context).await };
        match adding.await {
            Ok(added) => report.added.push(added),
            Err(error) if is_list => report.failed.push(NotAdded { name, error }),
            Err(error) => return Err(error),
        }
    }
    let text = |style: &_| {
        let lines: Vec<String> = report
            .added
            .iter()
            .map(|added| added_text(added, style))
            .collect();
        lines.join("\n")
    };
    match report.added.first().filter(|_| !is_list) {
        Some(only) => context.output.show(only, text),
        None => context.output.show(&report, text),
    }
    for added in &report.added {
        for warning in &added.warnings {
            context
                .output
                .note(&format!("warning: `{}`: {warning}", added.name));
        }
    }
    for NotAdded { name, error } in &report.failed {
        let hint = error
            .hint
            .as_ref()
            .map(|hint| format!("\nhint: {hint}"))
            .unwrap_or_default();
        context
            .output
            .note(&format!("error: `{name}` was not added: {error}{hint}"));
    }
    Ok(if report.failed.is_empty() {
        Exit::Done
    } else {
        Exit::Failed
    })
}

async fn add(
    item: Item,
    policies: Option<&Path>,
    args: &AddArgs,
    context: &Context,
) -> Result<Added, Failure> {
    let registered: Registered = match item {
        Item::Api(registration) => {
            let mesh = context.mesh()?;
            let registering = mesh.call_route(RegisterAgent.route(), "", &registration);
            let mut registered: Registered = registering.await?;
            if registration.mcp.is_some() {
                card_file::wait_until_listed(&registered.name, context).await?;
            }
            let unused =
                "--timeout only limits the start of a program; for calls, pass --call-timeout";
            registered
                .warnings
                .extend(args.has_start_timeout().then(|| unused.to_owned()));
            registered
        }
        Item::File(card) => add_file(*card, &[], args, context).await?,
        Item::Imported(card, expanded) => add_file(*card, &expanded, args, context).await?,
    };
    let mut added = Added::from(registered);
    let Some(policies) = policies else {
        return Ok(added);
    };
    let path = allow::write(policies, &added.name).map_err(|mut failure| {
        failure.message = format!("`{}` is registered, but {}", added.name, failure.message);
        failure
    })?;
    added.policy = Some(path.display().to_string());
    let is_loaded = allow::is_loaded(&context.mesh()?, &added.name).await?;
    added.in_force = Some(is_loaded);
    if !is_loaded {
        let warning = "the mesh has not loaded the policy yet; run `kgents check` to validate it";
        added.warnings.push(warning.to_owned());
    }
    Ok(added)
}

async fn add_file(
    mut card: AgentCard,
    expanded: &[String],
    args: &AddArgs,
    context: &Context,
) -> Result<Registered, Failure> {
    call_settings::apply(args, &context.environment.current_dir, &mut card.spec);
    let mut registered = card_file::add(&card, expanded, args.timeout, context).await?;
    registered
        .warnings
        .extend(card_file::exposure(&card, args.cwd.is_some(), context));
    Ok(registered)
}

async fn plan(args: &AddArgs, context: &Context) -> Result<Plan, Failure> {
    let dir = &context.environment.current_dir;
    let credentials = credentials::from_args(args, dir)?;
    if !credentials.is_empty() {
        credentials::check_signatures_optional(context)?;
    }
    call_settings::check_ca_file(args, dir)?;
    let needs_file = !credentials.is_empty() || args.has_call_settings();
    let name = args.name.as_ref().map(|name| name.get().to_owned());
    let registration = Registration {
        name,
        probe: true,
        ..Registration::default()
    };
    let is_settings = |file: &Path| walk::has_extension(file, &["json", "jsonc"]);
    let has_program = matches!(&args.source, Source::File(file) if args.mcp || is_settings(file));
    if (args.shared || args.unconfined) && !has_program {
        let message = "--shared and --unconfined are only for a program that the mesh starts";
        return Err(usage(message.to_owned()));
    }
    let item = match &args.source {
        Source::File(file) if args.mcp && !is_settings(file) => program(file, args, dir)?,
        Source::File(file) => return from_file(file, args, &credentials, context).await,
        Source::Url(url) if catalog::is_named_catalog(url.get()) => {
            return catalog::from_url(url.get(), args, &credentials, context).await;
        }
        Source::Url(url) if args.mcp && !args.pin && !needs_file => Item::Api(Registration {
            mcp: Some(url.get().to_owned()),
            ..registration
        }),
        Source::Url(url) if args.mcp => remote_server(url, args, credentials)?,
        Source::Url(url) if !needs_file => Item::Api(Registration {
            url: Some(url.get().to_owned()),
            endpoint: args.url.as_ref().map(|url| url.get().to_owned()),
            ..registration
        }),
        Source::Url(url) => {
            let card = credentials::fetch_card(url.get(), args, &credentials, dir).await?;
            Item::File(Box::new(credentials::resource(
                &card,
                args,
                credentials,
                context,
            )?))
        }
    };
    Ok(Plan {
        items: vec![(String::new(), Ok(item))],
        is_list: false,
    })
}

/// Plans adding the cards in a file, a catalog, or the servers in an MCP client's configuration.
async fn from_file(
    file: &Path,
    args: &AddArgs,
    credentials: &[Credentials],
    context: &Context,
) -> Result<Plan, Failure> {
    let dir = &context.environment.current_dir;
    let shown = file.display();
    let invalid = |message: String| Failure::new(Exit::Failed, "CARD", message);
    let text = read(dir, file).map_err(|why| {
        invalid(format!("`{shown}` {why}")).hint("pass an http:// or https:// URL, or a card file")
    })?;
    if let Some(plan) = catalog::from_text(&text, args, credentials, context).await {
        return plan;
    }
    if let Some(settings) = mcp_settings::read(&text, &dir.join(file)) {
        let entries =
            settings.map_err(|error| invalid(format!("`{shown}`: {}", error_chain(&error))))?;
        return import_servers(entries, args, context);
    }
    if args.pin {
        return Err(
            usage(format!("--pin does not apply to the card file `{shown}`"))
                .hint("pass the server's URL or program, or an MCP client's configuration"),
        );
    }
    let endpoint = args.url.as_ref().map(HttpUrl::get);
    let cards = cards_json(&text, endpoint).map_err(|mistakes| {
        let lines: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
        let start = if lines.len() > 1 { "\n  " } else { "" };
        invalid(format!(
            "`{shown}` is not a valid card: {start}{}",
            lines.join("\n  ")
        ))
        .hint("`kgents schema agent-card` prints the schema")
    })?;
    let is_list = cards.len() > 1;
    if cards.is_empty() {
        return Err(invalid(format!(
            "`{shown}` is not a valid card: the file is empty"
        )));
    } else if is_list && (args.name.is_some() || endpoint.is_some()) {
        return Err(usage(format!(
            "--name and --url apply to a single agent, but `{shown}` contains {}",
            cards.len()
        )));
    }
    let item = |json: String| {
        let card = kgents_codecs::Card::try_from(bytes::Bytes::from(json));
        let card = card.map_err(|failure| invalid(failure.message))?;
        let item = match credentials {
            [] if !args.has_call_settings() => Item::Api(Registration {
                name: args.name.as_ref().map(|name| name.get().to_owned()),
                card: Some(card.raw().clone()),
                probe: true,
                ..Registration::default()
            }),
            _ => Item::File(Box::new(credentials::resource(
                &card,
                args,
                credentials.to_vec(),
                context,
            )?)),
        };
        Ok((card.name, Ok(item)))
    };
    let items = cards
        .into_iter()
        .map(item)
        .collect::<Result<_, Failure>>()?;
    Ok(Plan { items, is_list })
}

/// Reads a file, or a pipe such as `/dev/stdin`.
fn read(dir: &Path, file: &Path) -> Result<String, String> {
    if dir.join(file).is_file() {
        let first = |mistakes: Vec<kgents_config::FileError>| {
            mistakes.first().map(|one| one.mistake.to_string())
        };
        return text_of(dir, file).map_err(|mistakes| first(mistakes).unwrap_or_default());
    }
    let bytes =
        std::fs::read(dir.join(file)).map_err(|error| format!("cannot be read: {error}"))?;
    let text = kgents_config_yaml::decode(&bytes).map_err(|mistake| mistake.to_string())?;
    Ok(text.into_owned())
}

fn import_servers(
    entries: Vec<mcp_settings::Entry>,
    args: &AddArgs,
    context: &Context,
) -> Result<Plan, Failure> {
    let unskipped = entries
        .iter()
        .filter(|entry| !matches!(entry.server, Ok(None)));
    let has_several = unskipped.count() > 1;
    if args.url.is_some() || args.has_credentials() || (args.name.is_some() && has_several) {
        return Err(usage(
            "an MCP configuration file sets its own names, URLs and credentials; omit those \
             options"
                .to_owned(),
        ));
    }
    let mut items = Vec::new();
    for entry in entries {
        for note in &entry.notes {
            context
                .output
                .note(&format!("warning: `{}`: {note}", entry.name));
        }
        let Some(server) = entry.server.transpose() else {
            continue;
        };
        let name = entry.label.parse().ok();
        let item = server
            .map_err(|error| usage(error_chain(&error)))
            .map(|server| Server {
                pin: args.pin,
                shared: args.shared,
                unconfined: args.unconfined,
                ..server
            })
            .and_then(|server| server_card(args.name.as_ref().or(name.as_ref()), &server))
            .map(|card| Item::Imported(card, entry.expanded));
        items.push((entry.name, item));
    }
    Ok(Plan {
        items,
        is_list: true,
    })
}

/// Builds the card for a program. It runs in the current folder, so its relative paths work.
fn program(program: &Path, args: &AddArgs, dir: &Path) -> Result<Item, Failure> {
    if args.has_credentials() {
        return Err(
            usage("HTTP credentials cannot be used with a program".to_owned())
                .hint("pass secrets with --env NAME=VALUE"),
        );
    }
    if program.to_string_lossy().contains(' ') && !dir.join(program).exists() {
        let message = format!("cannot find the program `{}`", program.display());
        return Err(usage(message).hint("pass the program and its arguments without quotes"));
    }
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    let is_interpreter = name.starts_with("python") || name == "node";
    let script = args
        .arguments
        .first()
        .filter(|_| is_interpreter && args.cwd.is_none());
    let is_missing = |script: &&String| {
        let path = dir.join(script);
        walk::has_extension(&path, &["py", "js", "mjs"])
            && !script.starts_with('-')
            && !path.exists()
    };
    if let Some(script) = script.filter(is_missing) {
        let message = format!("cannot find the script `{}`", dir.join(script).display());
        return Err(usage(message).hint("correct its path, or pass its folder with --cwd"));
    }
    let is_path = program.components().count() > 1;
    let program = if is_path {
        dir.join(program)
    } else {
        program.to_owned()
    };
    let server = Server {
        command: Command::Program(program.display().to_string()),
        args: args.arguments.clone(),
        env: args.env.iter().cloned().collect(),
        cwd: args
            .cwd
            .as_ref()
            .map(|cwd| dir.join(cwd).display().to_string()),
        shared: args.shared,
        unconfined: args.unconfined,
        pin: args.pin,
        ..Server::default()
    };
    server_card(args.name.as_ref(), &server.anchored(dir)).map(Item::File)
}

fn remote_server(
    url: &HttpUrl,
    args: &AddArgs,
    credentials: Vec<Credentials>,
) -> Result<Item, Failure> {
    let server = Server {
        url: Some(url.clone()),
        credentials: (!credentials.is_empty()).then_some(CredentialList::Many(credentials)),
        pin: args.pin,
        ..Server::default()
    };
    server_card(args.name.as_ref(), &server).map(Item::File)
}

fn server_card(name: Option<&Label>, server: &Server) -> Result<Box<AgentCard>, Failure> {
    let name = name.ok_or_else(|| {
        let what = if server.url.is_some() {
            "server"
        } else {
            "program"
        };
        usage(format!("a {what} requires a name (--name)"))
            .hint("kgents agents add --mcp --name files -- npx -y SERVER; or pass a server URL")
    })?;
    let card = servers::resource(name, server).map_err(|mistake| usage(mistake.message))?;
    Ok(Box::new(card))
}

fn usage(message: String) -> Failure {
    Failure::new(Exit::Usage, "MCP", message)
}
