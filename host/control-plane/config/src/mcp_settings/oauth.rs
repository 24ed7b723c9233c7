//! Converts the OAuth settings of a client's entry: `oauth` of Claude Code, VS Code and Gemini CLI,
//! and `auth` of Cursor.

use kgents_types::resources::{AuthorizationCode, Credentials};
use serde_json::{Map, Value};

use super::{ServerError, expanded};

/// Removes the OAuth settings from an entry, and returns the login that they ask for. A value of
/// another form stays, and so is named as unsupported.
pub(super) fn take_login(
    entry: &mut Map<String, Value>,
    notes: &mut Vec<String>,
) -> Result<Option<Credentials>, ServerError> {
    for key in ["oauth", "auth"] {
        let login = match (key, entry.get(key)) {
            ("oauth", Some(Value::Bool(is_on))) => is_on.then(AuthorizationCode::default),
            ("oauth", Some(Value::Object(settings))) => login(key, settings, notes)?,
            ("auth", Some(Value::String(kind))) if kind == "oauth" => {
                Some(AuthorizationCode::default())
            }
            ("auth", Some(Value::Object(settings))) if settings.contains_key("CLIENT_ID") => {
                login(key, settings, notes)?
            }
            _ => continue,
        };
        entry.remove(key);
        return Ok(login.map(|login| Credentials::AuthorizationCode(Box::new(login))));
    }
    Ok(None)
}

/// Reads the object under `key`; `None` if it is disabled.
fn login(
    key: &str,
    settings: &Map<String, Value>,
    notes: &mut Vec<String>,
) -> Result<Option<AuthorizationCode>, ServerError> {
    if settings.get("enabled") == Some(&Value::Bool(false)) {
        return Ok(None);
    }
    let mut login = AuthorizationCode::default();
    for (name, value) in settings {
        let path = format!("{key}.{name}");
        match (name.as_str(), words(value)) {
            ("enabled", _) => {}
            (_, Some(text)) if text.is_empty() => {}
            ("clientSecret" | "client_secret" | "CLIENT_SECRET", _) => {
                return Err(ServerError::ClientSecret(path));
            }
            ("clientId" | "client_id" | "CLIENT_ID", Some(id)) => {
                login.client_id = Some(expanded(&path, &id)?);
                notes.push(format!(
                    "the client of `{path}` must allow the mesh's redirect URI, \
                     PUBLIC_URL/login/callback/NAME"
                ));
            }
            ("scope" | "scopes", Some(scope)) => login.scope = Some(expanded(&path, &scope)?),
            _ => notes.push(format!("`{path}` is not supported and is ignored")),
        }
    }
    Ok(Some(login))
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
