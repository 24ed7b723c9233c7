//! Adds an A2A agent that needs credentials or call settings: fetches its card with them, and
//! converts the card to an AgentCard resource.

use std::path::{Path, PathBuf};
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use kgents_codecs::Card;
use kgents_types::resources::{
    AgentCard, ApiVersion, AuthorizationCode, Capability, CredentialList, Credentials, Kind,
    Metadata, Spec, SpecInterface, SpecSkill,
};
use kgents_types::{Binding, Payload};
use kgents_upstream::dial::{InternalHttpClient, secret_file, stored_header, stored_secrets};
use kgents_upstream::endpoint;
use kgents_upstream::masking::Secrets;

use kgents_cli_args::AddArgs;
use kgents_cli_base::Context;
use kgents_cli_base::exit::failure_of;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_config::values::HttpUrl;
use kgents_config::{Problems, folder};

/// The largest card that is read.
const BYTES_MAX: usize = 1024 * 1024;
/// Timeout for fetching a card.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Collects the credentials from the command line. File paths are relative to `dir`.
pub fn from_args(args: &AddArgs, dir: &Path) -> Result<Vec<Credentials>, Failure> {
    let mut all: Vec<Credentials> = args
        .headers
        .iter()
        .cloned()
        .map(Credentials::Header)
        .collect();
    all.extend(args.bearer_env.clone().map(Credentials::BearerEnv));
    let readable = |file: &PathBuf| {
        let shown = dir.join(file).display().to_string();
        let read =
            secret_file(&shown).map_err(|error| failed(format!("cannot read `{shown}`: {error}")));
        read.map(|_| shown)
    };
    let bearer_file = args.bearer_file.as_ref().map(readable).transpose()?;
    all.extend(bearer_file.map(Credentials::BearerFile));
    let login = &args.login;
    if login.is_given() {
        all.push(Credentials::AuthorizationCode(Box::new(
            AuthorizationCode {
                client_id: login.client_id.clone(),
                secret_file: login
                    .client_secret_file
                    .as_ref()
                    .map(readable)
                    .transpose()?,
                issuer: login.issuer.as_ref().map(|url| url.get().to_owned()),
                scope: login.scope.clone(),
                ..AuthorizationCode::default()
            },
        )));
    }
    Ok(all)
}

/// Fails if mesh.yaml requires signed cards. The card file that this module writes is unsigned,
/// and the mesh trusts files as the operator's, so it would bypass that requirement.
pub fn check_signatures_optional(context: &Context) -> Result<(), Failure> {
    let Some(dir) = context.mesh()?.run().mesh_dir.clone() else {
        return Ok(());
    };
    let mesh =
        folder::read_mesh(&dir).map_err(|mistakes| failure_of(&Problems::Mistakes(mistakes)))?;
    if mesh.cards.required {
        let message = "`cards.required` is set, but an agent with credentials or call settings would be \
             stored without its signature";
        return Err(failed(message.to_owned()).hint(
            "check the card with `kgents card verify`, then write an AgentCard for it in agents/",
        ));
    }
    Ok(())
}

/// Fetches the card at or below `url`. The path of `--ca-file` is relative to `dir`.
///
/// # Errors
/// When there is no card, or its endpoint would receive the credentials at another origin.
pub async fn fetch_card(
    url: &str,
    args: &AddArgs,
    credentials: &[Credentials],
    dir: &Path,
) -> Result<Card, Failure> {
    let headers: Result<HeaderMap, _> = credentials.iter().map(stored_header).collect();
    let headers = headers.map_err(|why| failed(format!("cannot fetch the card: {why}")))?;
    let given = args.url.as_ref().map(HttpUrl::get);
    let ca_file = args.ca_file.as_ref().map(|file| dir.join(file));
    let mut secrets = stored_secrets(credentials);
    secrets.extend(&Secrets::of_url(url));
    let card = secrets.mask_card(find(url, &headers, ca_file.as_deref()).await?);
    let card = Card::parse(endpoint::resolve(card, Some(url), given));
    let mut card = card.map_err(|failure| failed(failure.message))?;
    if given.is_some() || credentials.is_empty() {
        return Ok(card);
    }
    let numeric = |url: &str| url.replacen("://localhost:", "://127.0.0.1:", 1);
    let preferred = card
        .interface()
        .map(|one| one.url.clone())
        .unwrap_or_default();
    card.interfaces
        .retain(|one| endpoint::is_same_origin(&numeric(&one.url), &numeric(url)));
    if card.interfaces.is_empty() {
        let message =
            format!("the card would send the credentials to a different origin, `{preferred}`");
        return Err(failed(message).hint("confirm or correct that endpoint with --url URL"));
    }
    Ok(card)
}

async fn find(url: &str, headers: &HeaderMap, ca_file: Option<&Path>) -> Result<Payload, Failure> {
    let unreachable =
        |why: String| Failure::new(Exit::Unavailable, "UNREACHABLE", format!("`{url}`: {why}"));
    let client = match ca_file {
        Some(file) => InternalHttpClient::trusting(file, TIMEOUT),
        None => InternalHttpClient::new(TIMEOUT),
    };
    let client = client.map_err(|error| unreachable(error.to_string()))?;
    let mut tried = Vec::new();
    let mut hint = "pass the card's URL or the agent's base URL";
    for candidate in endpoint::card_urls(url) {
        let request = client.get_with(candidate.clone(), headers.clone(), BYTES_MAX);
        let answer = tokio::time::timeout(TIMEOUT, request).await;
        let answer =
            answer.map_err(|_| unreachable(format!("timed out after {} s", TIMEOUT.as_secs())))?;
        let (status, body) = answer.map_err(|error| unreachable(error.to_string()))?;
        let card = Payload::parse(body).ok().filter(endpoint::is_card);
        if let Some(card) = card.filter(|_| status.is_success()) {
            return Ok(card);
        }
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            hint = if headers.is_empty() {
                "the agent requires credentials; pass --bearer-file or --header"
            } else {
                "the agent rejected these credentials"
            };
        }
        tried.push(format!("`{candidate}` returned {}", status.as_u16()));
    }
    Err(failed(format!("no card found: {}", tried.join("; "))).hint(hint))
}

/// Builds the AgentCard resource for `card` and `credentials`. Fields that only the operator may
/// set (program, credentials, labels and call settings) are never copied from a fetched card.
pub fn resource(
    card: &Card,
    args: &AddArgs,
    credentials: Vec<Credentials>,
    context: &Context,
) -> Result<AgentCard, Failure> {
    check_signatures_optional(context)?;
    let name = args
        .name
        .as_ref()
        .map(|name| name.get().to_owned())
        .or_else(|| card.label());
    let name = name.ok_or_else(|| {
        failed("cannot derive an agent name (RFC 1123 label) from the card's name".to_owned())
            .hint("set one with --name NAME")
    })?;
    let is_local = matches!(args.source, kgents_cli_args::Source::File(_));
    let own = serde_json::from_slice::<AgentCard>(card.raw().as_bytes()).ok();
    let own = own
        .filter(|_| is_local)
        .map(|it| it.spec)
        .unwrap_or_default();
    let drops_credentials = own.credentials.is_some() && credentials.is_empty();
    if own.program.is_some() || own.ca_file.is_some() || drops_credentials {
        let message = format!("the card of `{name}` has its own program, credentials or `caFile`");
        return Err(failed(message).hint("put the card in agents/ in the mesh folder"));
    }
    let interfaces = card
        .interfaces
        .iter()
        .filter(|one| one.binding != Binding::Mcp || one.url.starts_with("http"));
    let interfaces = interfaces.map(|one| SpecInterface {
        url: one.url.clone(),
        binding: one.binding,
        version: one.version.clone(),
    });
    let skills = card.skills.iter().cloned().map(|skill| SpecSkill {
        id: skill.id,
        name: skill.name,
        description: skill.description,
        tags: skill.tags,
        examples: skill.examples,
    });
    let capabilities = card.input_schemas.iter().map(|(id, schema)| Capability {
        name: id.clone(),
        description: String::new(),
        input_schema: Some(schema.clone()),
        output_schema: None,
    });
    Ok(AgentCard {
        api_version: ApiVersion::V1,
        kind: Kind::AgentCard,
        metadata: Metadata {
            name,
            ..Metadata::default()
        },
        spec: Spec {
            description: card.description.clone(),
            version: card.version.clone(),
            interfaces: interfaces.collect(),
            skills: skills.collect(),
            capabilities: capabilities.collect(),
            streaming: card.streaming,
            labels: card
                .labels
                .clone()
                .into_iter()
                .filter(|_| is_local)
                .chain(card.input_modes.label().filter(|_| !card.is_server()))
                .collect(),
            credentials: (!credentials.is_empty()).then_some(CredentialList::Many(credentials)),
            timeout: own.timeout,
            forward_headers: own.forward_headers,
            ..Spec::default()
        },
    })
}

fn failed(message: String) -> Failure {
    Failure::new(Exit::Failed, "CARD", message)
}
