//! Loads an agent card from a file, a URL or the running mesh.

use std::path::Path;
use std::time::Duration;

use http::StatusCode;
use kgents_config_yaml::{Mistake, Node, Value};
use kgents_registry::cards::KEYS_PATH;
use kgents_upstream::dial::InternalHttpClient;
use serde_json::value::RawValue;

use super::{Context, failed};
use crate::cli::CardShowArgs;
use crate::config::values::Label;
use crate::exit::{Exit, Failure};

/// The size limit for a card or a key set.
const BYTES_MAX: usize = 1024 * 1024;
/// Timeout for fetching a card or a key set.
const TIMEOUT: Duration = Duration::from_secs(15);

/// An unparsed card and its origin.
pub struct Card {
    /// Its bytes.
    pub bytes: Vec<u8>,
    /// The file, URL or agent name from the command line.
    pub from: String,
    /// The URL and the text of the mesh's public keys, if the mesh served and signed the card.
    pub served_with: Option<(String, Box<RawValue>)>,
}

/// Fetches URLs that the user typed. There is no SSRF allowlist for these.
pub struct Fetcher(InternalHttpClient);

impl Fetcher {
    pub fn new() -> Result<Self, Failure> {
        let client = InternalHttpClient::new(TIMEOUT);
        client
            .map(Self)
            .map_err(|error| failed("TLS", format!("cannot initialize TLS: {error}")))
    }

    /// Returns the response body of a GET request.
    pub async fn get(&self, url: &str) -> Result<Vec<u8>, Failure> {
        let unavailable = |why: String| {
            Failure::new(Exit::Unavailable, "UNREACHABLE", format!("`{url}`: {why}"))
                .hint("check that the URL is correct and needs no authentication")
        };
        let request = self.0.get(url.to_owned(), BYTES_MAX);
        match tokio::time::timeout(TIMEOUT, request).await {
            Err(_) => Err(unavailable(format!(
                "timed out after {} s",
                TIMEOUT.as_secs()
            ))),
            Ok(Err(error)) => Err(unavailable(error.to_string())),
            Ok(Ok((StatusCode::OK, body))) => Ok(body.to_vec()),
            Ok(Ok((status, _))) => Err(unavailable(format!("the server returned {status}"))),
        }
    }
}

/// Reads a file, relative to `dir`.
pub fn file(dir: &Path, file: &Path) -> Result<Vec<u8>, Failure> {
    let unreadable =
        |why: String| failed("FILE", format!("cannot read `{}`: {why}", file.display()));
    let bytes = std::fs::read(dir.join(file)).map_err(|error| unreadable(error.to_string()))?;
    let text =
        kgents_config_yaml::decode(&bytes).map_err(|mistake| unreadable(mistake.to_string()))?;
    Ok(text.as_bytes().to_vec())
}

/// Returns a file's cards as JSON. JSON input is left unchanged, to preserve its signatures.
pub fn documents(card: &Card) -> Result<Vec<Vec<u8>>, Failure> {
    let text = String::from_utf8_lossy(&card.bytes);
    if text.trim_start().starts_with('{') {
        return Ok(vec![card.bytes.clone()]);
    }
    let invalid = |why: String| failed("CARD", format!("`{}`: {why}", card.from));
    let json = |node: Result<Node, Mistake>| match node {
        Ok(node) if matches!(node.value, Value::Map(_)) => Ok(node.to_json().into_bytes()),
        Ok(node) => Err(invalid(format!(
            "expected a card in JSON or YAML, found {}",
            node.kind()
        ))),
        Err(mistake) => Err(invalid(mistake.to_string())),
    };
    let nodes = kgents_config_yaml::kubernetes::resources(&text);
    if nodes.is_empty() {
        return Err(invalid("the document is empty".to_owned()));
    }
    nodes.into_iter().map(json).collect()
}

/// Loads the card that the arguments select.
pub async fn read(
    args: &CardShowArgs,
    context: &Context,
    fetcher: &Fetcher,
) -> Result<Card, Failure> {
    let given = args.card.as_str();
    let card = |bytes: Vec<u8>| Card {
        bytes,
        from: given.to_owned(),
        served_with: None,
    };
    if !args.served {
        if given.contains("://") {
            return fetcher.get(given).await.map(card);
        }
        let dir = &context.environment.current_dir;
        if dir.join(given).is_file() {
            return file(dir, Path::new(given)).map(card);
        }
    }
    let Ok(name) = given.parse::<Label>() else {
        let message = format!("`{given}` is not an existing file, a URL or a valid agent name");
        return Err(Failure::new(Exit::Usage, "NO_CARD", message)
            .hint("`kgents agents list` shows the names"));
    };
    let mesh = context.mesh()?;
    let path = if args.served {
        format!("/agents/{name}/.well-known/agent-card.json")
    } else {
        format!("/v1/agents/{name}/card")
    };
    let raw: Box<RawValue> = mesh.get(&path).await?;
    let mut served_with = None;
    if args.served {
        let base = mesh.run().url_for_callers().unwrap_or_default();
        served_with = Some((format!("{base}{KEYS_PATH}"), mesh.get(KEYS_PATH).await?));
    }
    Ok(Card {
        served_with,
        ..card(raw.get().as_bytes().to_vec())
    })
}
