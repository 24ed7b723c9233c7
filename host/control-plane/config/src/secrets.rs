//! The paths that an AgentCard resource names: files of secrets and CAs, and a program's working
//! directory.

use std::path::{Path, PathBuf};

use kgents_types::resources::{
    AgentCard, CredentialList, Credentials, EnvValue, Spec, secret_reference,
};

use crate::command_paths::{Dot, anchor, names_path_in};

/// Returns the credential files that a JSON card refers to.
pub fn files(json: &str) -> Vec<PathBuf> {
    let Ok(mut card) = serde_json::from_str::<AgentCard>(json) else {
        return Vec::new();
    };
    let files = credential_files(card.spec.credentials.as_mut());
    files.map(|file| PathBuf::from(&*file)).collect()
}

/// Resolves a card's relative paths against the mesh folder `dir`, since the mesh may have been
/// started in any folder. Plain A2A cards have no paths and are returned unchanged.
/// Also fills in its [`secret_reference`]s. One whose file is unreadable stays, and so the mesh skips
/// this card and loads the others.
pub fn placed(json: String, dir: &Path) -> String {
    let is_inside = |file: &str| !Path::new(file).iter().any(|part| part == "..");
    let read = |file: &str| is_inside(file).then(|| content(&dir.join(file))).flatten();
    let json = with_references_replaced(&json, read).unwrap_or(json);
    let card = serde_json::from_str::<AgentCard>(&json).ok();
    let has_paths = |card: &AgentCard| {
        card.spec.credentials.is_some()
            || card.spec.ca_file.is_some()
            || card.spec.program.is_some()
    };
    let Some(mut card) = card.filter(has_paths) else {
        return json;
    };
    let resolve = |path: &mut String| *path = dir.join(&*path).to_string_lossy().into_owned();
    credential_files(card.spec.credentials.as_mut()).for_each(resolve);
    card.spec.ca_file.iter_mut().for_each(resolve);
    if let Some(program) = &mut card.spec.program {
        for value in program.env.values_mut() {
            if let EnvValue::File { file } = value {
                resolve(file);
            }
        }
        program.cwd.iter_mut().for_each(resolve);
        let is_here = |here: &PathBuf| names_path_in(program, here) && !names_path_in(program, dir);
        let here = std::env::current_dir().ok().filter(is_here);
        anchor(program, here.as_deref().unwrap_or(dir), Dot::Own);
    }
    serde_json::to_string(&card).unwrap_or(json)
}

/// Replaces each [`secret_reference`] of a JSON card by what `read` gives for its file. `None` if the
/// card has none.
pub(crate) fn with_references_replaced(
    json: &str,
    read: impl Fn(&str) -> Option<String>,
) -> Option<String> {
    if !json.contains("${file:") {
        return None;
    }
    let mut card: AgentCard = serde_json::from_str(json).ok()?;
    for text in referring_texts(&mut card.spec) {
        if let Some(content) = secret_reference::file_of(text).and_then(&read) {
            *text = content;
        }
    }
    serde_json::to_string(&card).ok()
}

/// The texts that may be a [`secret_reference`].
fn referring_texts(spec: &mut Spec) -> Vec<&mut String> {
    let mut texts: Vec<_> = spec.interfaces.iter_mut().map(|one| &mut one.url).collect();
    if let Some(program) = &mut spec.program {
        texts.extend(&mut program.command);
        for value in program.env.values_mut() {
            if let EnvValue::Text(text) = value {
                texts.push(text);
            }
        }
    }
    for credentials in credentials_mut(spec.credentials.as_mut()) {
        if let Credentials::Header(header) = credentials {
            texts.extend(&mut header.value);
        }
    }
    texts
}

/// The text of a referenced file, without the line ending that editors append.
fn content(file: &Path) -> Option<String> {
    let bytes = std::fs::read(file).ok()?;
    let text = kgents_config_yaml::decode(&bytes).ok()?;
    let line = text.strip_suffix("\r\n").or(text.strip_suffix('\n'));
    Some(line.unwrap_or(&text).to_owned())
}

/// The credentials of a card, if it has any.
pub fn credentials_mut(all: Option<&mut CredentialList>) -> &mut [Credentials] {
    match all {
        Some(CredentialList::One(one)) => std::slice::from_mut(one),
        Some(CredentialList::Many(many)) => many.as_mut_slice(),
        None => &mut [],
    }
}

fn credential_files(all: Option<&mut CredentialList>) -> impl Iterator<Item = &mut String> {
    credentials_mut(all).iter_mut().filter_map(|one| match one {
        Credentials::BearerFile(file) => Some(file),
        Credentials::Header(header) => header.file.as_mut(),
        Credentials::ClientCredentials(client) => client.secret_file.as_mut(),
        Credentials::TokenExchange(exchange) => exchange.secret_file.as_mut(),
        Credentials::AuthorizationCode(login) => login.secret_file.as_mut(),
        Credentials::Svid | Credentials::BearerEnv(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn resolve(mut spec: Value) -> (String, Value) {
        spec["description"] = json!("");
        let card = json!({"apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "a"}, "spec": spec});
        let json = placed(card.to_string(), Path::new("/mesh"));
        let spec = json.parse::<Value>().unwrap()["spec"].take();
        (json, spec)
    }

    #[test]
    fn only_the_mesh_folder_fills_in_a_reference_and_a_missing_file_refuses_only_its_card() {
        let dir = tempfile::tempdir().unwrap();
        let yaml = "apiVersion: a2a.kgents.io/v1\nkind: AgentCard\nmetadata: {name: a}\n\
            spec: {description: d, interfaces: [{url: '${file:secrets/url}'}]}\n";
        let parse = |json: String| kgents_codecs::Card::try_from(bytes::Bytes::from(json));
        let json = crate::cards::card_json(yaml).unwrap();
        let missing = parse(placed(json.clone(), dir.path())).unwrap_err();
        assert!(missing.message.contains("`secrets/url`"), "{missing}");

        let file = dir.path().join("secrets/url");
        kgents_atomic_file::update(&file, b"http://a.example/?key=1\r\n").unwrap();
        let card = parse(placed(json.clone(), dir.path())).unwrap();
        assert_eq!(card.interfaces[0].url, "http://a.example/?key=1");
        let outside = json.replace("secrets/url", "secrets/../secrets/url");
        assert!(parse(placed(outside, dir.path())).is_err());
        assert!(parse(json).is_err());
    }

    #[test]
    fn every_file_of_a_secret_is_relative_to_the_mesh_folder() {
        let client = json!({"tokenUrl": "http://a/", "clientId": "c", "secretFile": "c"});
        let all = json!([{"bearerFile": "a"}, {"header": {"name": "x", "file": "/b"}}, {"clientCredentials": client}, "svid"]);
        let (json, _) = resolve(json!({"credentials": all}));
        assert_eq!(
            files(&json),
            ["/mesh/a", "/b", "/mesh/c"].map(PathBuf::from)
        );
        let raw = r#"{"name": "a",  "spec": {"credentials": {"bearerFile": "a"}}}"#;
        assert_eq!(placed(raw.to_owned(), Path::new("/mesh")), raw);
    }

    #[test]
    fn a_program_has_no_working_directory_unless_it_names_or_needs_one() {
        let cwd = |program: Value| resolve(json!({"program": program})).1["program"]["cwd"].take();
        assert_eq!(cwd(json!({"command": ["node", "absent.js"]})), Value::Null);
        assert_eq!(
            cwd(json!({"command": ["node", "."], "cwd": "files"})),
            "/mesh/files"
        );
        assert_eq!(cwd(json!({"command": ["node", "."]})), "/mesh");
    }
}
