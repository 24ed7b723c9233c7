//! The paths that an AgentCard resource names: files of secrets, and a program's working
//! directory.

use std::path::{Path, PathBuf};

use kgents_types::resources::{AgentCard, CredentialList, Credentials, EnvValue, Program};

/// The files of the credentials that a card names; the card is JSON text.
pub fn files(json: &str) -> Vec<PathBuf> {
    let Ok(mut card) = serde_json::from_str::<AgentCard>(json) else {
        return Vec::new();
    };
    let files = credential_files(card.spec.credentials.as_mut());
    files.map(|file| PathBuf::from(&*file)).collect()
}

/// The card with whole paths, which it may name relative to the mesh folder `dir`: the mesh can
/// have been started anywhere. A2A cards name no paths, and stay as they are written.
pub fn placed(json: String, dir: &Path) -> String {
    let card = serde_json::from_str::<AgentCard>(&json).ok();
    let has_paths =
        |card: &AgentCard| card.spec.credentials.is_some() || card.spec.program.is_some();
    let Some(mut card) = card.filter(has_paths) else {
        return json;
    };
    let place = |path: &mut String| *path = dir.join(&*path).to_string_lossy().into_owned();
    credential_files(card.spec.credentials.as_mut()).for_each(place);
    if let Some(program) = &mut card.spec.program {
        for value in program.env.values_mut() {
            if let EnvValue::File { file } = value {
                place(file);
            }
        }
        if program.cwd.is_some() || !names_a_path_here(program) {
            place(program.cwd.get_or_insert_default());
        }
    }
    serde_json::to_string(&card).unwrap_or(json)
}

/// Whether a command names something relative to the folder that the mesh was started in. Such a
/// program runs there: in the mesh folder it would not find its script, or `.` would give it the
/// mesh's policies.
fn names_a_path_here(program: &Program) -> bool {
    let values = program
        .command
        .iter()
        .filter_map(|argument| argument.rsplit('=').next());
    values
        .map(Path::new)
        .any(|path| path.is_relative() && path.exists())
}

fn credential_files(all: Option<&mut CredentialList>) -> impl Iterator<Item = &mut String> {
    let all = match all {
        Some(CredentialList::One(one)) => std::slice::from_mut(one),
        Some(CredentialList::Many(many)) => many.as_mut_slice(),
        None => &mut [],
    };
    all.iter_mut().filter_map(|one| match one {
        Credentials::BearerFile(file) => Some(file),
        Credentials::Header(header) => header.file.as_mut(),
        Credentials::ClientCredentials(client) => client.secret_file.as_mut(),
        Credentials::Svid | Credentials::BearerEnv(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn place(mut spec: Value) -> (String, Value) {
        spec["description"] = json!("");
        let card = json!({"apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "a"}, "spec": spec});
        let json = placed(card.to_string(), Path::new("/mesh"));
        let spec = json.parse::<Value>().unwrap()["spec"].take();
        (json, spec)
    }

    #[test]
    fn every_file_of_a_secret_is_relative_to_the_mesh_folder() {
        let client = json!({"tokenUrl": "http://a/", "clientId": "c", "secretFile": "c"});
        let all = json!([{"bearerFile": "a"}, {"header": {"name": "x", "file": "/b"}}, {"clientCredentials": client}, "svid"]);
        let (json, _) = place(json!({"credentials": all}));
        assert_eq!(
            files(&json),
            ["/mesh/a", "/b", "/mesh/c"].map(PathBuf::from)
        );
        let raw = r#"{"name": "a",  "spec": {"credentials": {"bearerFile": "a"}}}"#;
        assert_eq!(placed(raw.to_owned(), Path::new("/mesh")), raw);
    }

    #[test]
    fn a_program_runs_in_the_mesh_folder_unless_it_names_a_path_here() {
        let cwd = |program: Value| place(json!({"program": program})).1["program"]["cwd"].take();
        assert_eq!(cwd(json!({"command": ["node", "absent.js"]})), "/mesh/");
        assert_eq!(
            cwd(json!({"command": ["node", "."], "cwd": "files"})),
            "/mesh/files"
        );
        assert_eq!(cwd(json!({"command": ["node", "."]})), Value::Null);
    }
}
