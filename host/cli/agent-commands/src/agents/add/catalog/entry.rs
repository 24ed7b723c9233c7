//! Reads the entries of an AI Catalog. Pure. Source: Agentic Resource Discovery 1.0, §4.

use kgents_cli_base::exit::{Exit, Failure};
use kgents_codecs::ai_catalog::{AGENT_TYPE, BUILTIN_TAG, CATALOG_TYPE, SERVER_TYPE};
use kgents_config::values::Label;
use kgents_types::json::clip;
use reqwest::Url;
use semver::Version;
use serde_json::Value;

/// The length of a catalog's text in messages.
const SHOWN_CHARS_MAX: usize = 120;

/// The type of a catalog entry.
#[derive(Debug, PartialEq, Eq)]
pub enum Kind {
    Agent,
    Server,
    Catalog,
    /// Nothing to add, for this reason.
    Skipped(String),
}

/// An entry's document.
#[derive(Debug, PartialEq, Eq)]
pub enum Artifact {
    At(Url),
    Inline(Value),
}

/// One entry, which may be invalid.
pub struct Entry {
    pub kind: Kind,
    json: Value,
}

/// Whether a document is meant as a catalog.
pub fn is_catalog(document: &Value) -> bool {
    document.get("entries").is_some_and(Value::is_array) && document.get("name").is_none()
}

pub fn entries(catalog: &Value) -> Result<Vec<Entry>, Failure> {
    let all = catalog.get("entries").and_then(Value::as_array);
    let all = all.ok_or_else(|| invalid("the catalog has no list of `entries`".to_owned()))?;
    let version = text(catalog, "specVersion").unwrap_or("1.0");
    if !matches!(version.split('.').next(), Some("0" | "1")) {
        let message = format!("the catalog has the `specVersion` `{}`", shown(version));
        return Err(invalid(message).hint("this release reads the versions 0.x and 1.x"));
    }
    let entry = |json: &Value| {
        let kind = if all.iter().any(|other| supersedes(other, json)) {
            Kind::Skipped("the catalog has a later version of it".to_owned())
        } else {
            kind(json)
        };
        let json = json.clone();
        Entry { kind, json }
    };
    Ok(all.iter().map(entry).collect())
}

fn kind(entry: &Value) -> Kind {
    let tags = entry.get("tags").and_then(Value::as_array);
    if tags.is_some_and(|tags| tags.iter().any(|tag| tag == BUILTIN_TAG)) {
        return Kind::Skipped("every mesh has its own".to_owned());
    }
    // Drafts had `mediaType`, and another type for servers.
    let given = text(entry, "type").or_else(|| text(entry, "mediaType"));
    let given = given.unwrap_or_default();
    let essence = given.split(';').next().unwrap_or_default();
    match essence.trim().to_ascii_lowercase().as_str() {
        AGENT_TYPE => Kind::Agent,
        SERVER_TYPE | "application/mcp-server+json" => Kind::Server,
        CATALOG_TYPE => Kind::Catalog,
        _ => Kind::Skipped(format!(
            "its type `{}` is neither an A2A agent nor an MCP server",
            shown(given)
        )),
    }
}

/// Whether `later` is a later version of the same artifact.
fn supersedes(later: &Value, entry: &Value) -> bool {
    let identifier = text(entry, "identifier");
    if identifier.is_none() || identifier != text(later, "identifier") {
        return false;
    }
    let version = |entry| Version::parse(text(entry, "version")?).ok();
    let updated = |entry| humantime::parse_rfc3339(text(entry, "updatedAt")?).ok();
    match (version(later), version(entry)) {
        (Some(later), Some(own)) => later.cmp_precedence(&own).is_gt(),
        _ => updated(later) > updated(entry),
    }
}

impl Entry {
    /// Names the entry in messages.
    pub fn title(&self) -> String {
        let title = text(&self.json, "identifier").or_else(|| text(&self.json, "displayName"));
        shown(title.unwrap_or("(unnamed)"))
    }

    /// Its name in the mesh: from its display name, its inline card or its identifier.
    pub fn name(&self) -> Result<Label, Failure> {
        let card = self.json.get("data").unwrap_or(&Value::Null);
        let identifier = text(&self.json, "identifier");
        let in_urn = identifier.and_then(|id| id.strip_prefix("urn:air:")?.split(':').nth(1));
        let names = [
            text(&self.json, "displayName"),
            text(card, "title"),
            text(card, "name").and_then(|name| name.rsplit('/').next()),
            in_urn,
            identifier,
        ];
        let label = |name| kgents_types::slug(name)?.parse().ok();
        let name = names.into_iter().flatten().find_map(label);
        name.ok_or_else(|| invalid("it has no name with letters or digits of ASCII".to_owned()))
    }

    /// A relative `url` is resolved against `base`, the URL of the entry's catalog.
    pub fn artifact(&self, base: Option<&Url>) -> Result<Artifact, Failure> {
        match (text(&self.json, "url"), self.json.get("data")) {
            (Some(url), None) => http_url(url, base).map(Artifact::At),
            (None, Some(data)) => Ok(Artifact::Inline(data.clone())),
            _ => Err(invalid("it needs either `url` or `data`".to_owned())),
        }
    }
}

/// The endpoint in an MCP server card. The card's packages and headers are never used.
pub fn server_url(card: &Value, base: Option<&Url>) -> Result<Url, Failure> {
    let remotes = card.get("remotes").and_then(Value::as_array);
    let of_type = |transport| {
        let mut remotes = remotes.into_iter().flatten();
        let remote = remotes.find(|remote| text(remote, "type") == Some(transport))?;
        text(remote, "url")
    };
    let url = of_type("streamable-http").or_else(|| of_type("sse"));
    let url = url.ok_or_else(|| {
        invalid("its card has no HTTP endpoint, and a catalog never starts a program".to_owned())
            .hint("if you trust the program: kgents agents add --mcp --name NAME -- PROGRAM")
    })?;
    http_url(url, base)
}

fn http_url(given: &str, base: Option<&Url>) -> Result<Url, Failure> {
    if given.contains('{') {
        let message = format!("its URL `{}` has a variable", shown(given));
        return Err(invalid(message).hint("fill it in, and pass that URL to `kgents agents add`"));
    }
    let url = Url::options().base_url(base).parse(given).ok();
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(|| invalid(format!("`{}` is not an HTTP URL", shown(given))))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(invalid("its URL has a username or password".to_owned()));
    }
    Ok(url)
}

fn text<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}

fn shown(text: &str) -> String {
    clip(text, SHOWN_CHARS_MAX)
}

pub fn invalid(message: String) -> Failure {
    Failure::new(Exit::Failed, "CATALOG", message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn only(entry: &Value) -> Entry {
        entries(&json!({ "entries": [entry] })).unwrap().remove(0)
    }

    #[test]
    fn an_entry_is_named_by_its_display_name_then_its_card_then_its_identifier() {
        let id = "urn:air:acme.example:sales/quotes:a2a";
        #[rustfmt::skip]
        let cases = [
            (json!({ "identifier": id, "displayName": "Quote Desk" }), "quote-desk"),
            (json!({ "identifier": id, "data": { "name": "example.acme/prices" } }), "prices"),
            (json!({ "identifier": id, "displayName": "見積" }), "sales-quotes"),
        ];
        for (entry, expected) in cases {
            assert_eq!(only(&entry).name().unwrap().get(), expected);
        }
        assert!(only(&json!(7)).name().is_err());
    }

    #[test]
    fn only_the_latest_version_of_an_entry_is_added() {
        let entry = |version| json!({ "identifier": "a", "type": AGENT_TYPE, "version": version });
        let catalog = json!({ "entries": (["1.9.0", "1.10.0", "1.10.0-rc.1"].map(entry)) });
        let all = entries(&catalog).unwrap();
        let added = Vec::from_iter(all.iter().map(|entry| entry.kind == Kind::Agent));
        assert_eq!(added, [false, true, false]);
        assert!(entries(&json!({ "specVersion": "2.0", "entries": [] })).is_err());
    }

    #[test]
    fn a_server_needs_a_plain_http_url() {
        let base = Url::parse("https://acme.example/.well-known/ai-catalog.json").unwrap();
        let url = |url: &str| {
            let card = json!({ "remotes": [{ "type": "streamable-http", "url": url }] });
            server_url(&card, Some(&base)).ok().map(String::from)
        };
        assert_eq!(url("/mcp").as_deref(), Some("https://acme.example/mcp"));
        for refused in [
            "stdio:notes",
            "file:///srv/notes",
            "https://ada:secret@acme.example/mcp",
            "https://acme.example/mcp?key=${PROVIDER_KEY}",
        ] {
            assert_eq!(url(refused), None, "{refused}");
        }
    }
}
