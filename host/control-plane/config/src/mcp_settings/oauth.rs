//! Converts the OAuth settings of a client's entry: `oauth` of Claude Code, VS Code and Gemini CLI,
//! and `auth` of Cursor.

use kgents_types::error_chain;
use kgents_types::resources::{AuthorizationCode, Credentials};
use serde_json::{Map, Value};

use super::expanded;

/// Removes the OAuth settings from an entry, and returns the login that they ask for. A value of
/// another form stays, and so is named as unsupported. Settings that cannot be used refuse no entry,
/// since its server may also register a client for the mesh.
pub(super) fn take_login(
    entry: &mut Map<String, Value>,
    notes: &mut Vec<String>,
) -> Option<Credentials> {
    let headers = entry.get("headers").and_then(Value::as_object);
    let mut names = headers.into_iter().flat_map(Map::keys);
    let has_token = names.any(|name| name.eq_ignore_ascii_case("authorization"));
    for key in ["oauth", "auth"] {
        let login = match (key, entry.get(key)) {
            ("oauth", Some(Value::Bool(is_on))) => is_on.then(AuthorizationCode::default),
            ("oauth", Some(Value::Object(settings))) => login(key, settings, notes),
            ("auth", Some(Value::String(kind))) if kind == "oauth" => {
                Some(AuthorizationCode::default())
            }
            ("auth", Some(Value::Object(settings))) if settings.contains_key("CLIENT_ID") => {
                login(key, settings, notes)
            }
            _ => continue,
        };
        entry.remove(key);
        if has_token && login.is_some() {
            notes.push(format!(
                "`{key}` is ignored, because `headers` has `Authorization`"
            ));
            return None;
        }
        return login.map(|login| Credentials::AuthorizationCode(Box::new(login)));
    }
    None
}

/// Reads the object under `key`; `None` if it is disabled, or cannot be used.
fn login(
    key: &str,
    settings: &Map<String, Value>,
    notes: &mut Vec<String>,
) -> Option<AuthorizationCode> {
    if settings.get("enabled") == Some(&Value::Bool(false)) {
        return None;
    }
    let mut login = AuthorizationCode::default();
    for (name, value) in settings {
        let path = format!("{key}.{name}");
        let mut expand = |text: &str| {
            let note = |error| format!("`{key}` is ignored: {}", error_chain(&error));
            expanded(&path, text)
                .map_err(|error| notes.push(note(error)))
                .ok()
        };
        match (name.as_str(), words(value)) {
            ("enabled", _) => {}
            (_, Some(text)) if text.is_empty() => {}
            ("clientSecret" | "client_secret" | "CLIENT_SECRET", _) => {
                notes.push(format!(
                    "`{key}` is ignored, because `{path}` needs its issuer; to use that client, add \
                     the server with --mcp URL --client-id ID --client-secret-file FILE --issuer URL"
                ));
                return None;
            }
            ("clientId" | "client_id" | "CLIENT_ID", Some(id)) => {
                login.client_id = Some(expand(&id)?);
            }
            ("scope" | "scopes", Some(scope)) => login.scope = Some(expand(&scope)?),
            _ => notes.push(format!("`{path}` is not supported and is ignored")),
        }
    }
    if login.client_id.is_some() {
        notes.push(format!(
            "the client of `{key}` must allow the mesh's redirect URI, PUBLIC_URL/login/callback/NAME"
        ));
    }
    Some(login)
}

/// A text, or a list of texts joined by spaces. Null counts as an empty text.
fn words(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::Array(items) => {
            let words: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
            Some(words?.join(" "))
        }
        _ => value.as_str().map(str::to_owned),
    }
}
