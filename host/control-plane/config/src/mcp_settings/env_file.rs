//! Merges the `envFile` of VS Code and Cursor into an entry's `env`.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::{ServerError, expanded};

/// Removes `envFile` from an entry, and adds the variables that its `env` lacks.
pub(super) fn merge(
    entry: &mut Map<String, Value>,
    workspace: &Path,
    notes: &mut Vec<String>,
) -> Result<(), ServerError> {
    let Some(file) = entry.remove("envFile") else {
        return Ok(());
    };
    let file = file.as_str().ok_or(ServerError::EnvFileNotText)?;
    let path = match file.strip_prefix("~/") {
        Some(rest) => expanded("envFile", &format!("${{HOME}}/{rest}"))?,
        None => expanded("envFile", file)?,
    };
    let path = workspace.join(path);
    let text = read(&path).map_err(|why| ServerError::EnvFile { path, why })?;
    let variables = dotenv_compat::parse(text.as_bytes());
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        let is_in_value = || {
            let unquoted = line.split(['"', '\'', '`']).next().unwrap_or(line);
            let mut values = variables.iter().map(|(_, value)| value);
            values.any(|value| value.contains('\n') && value.contains(unquoted))
        };
        let is_read = line.is_empty()
            || line.starts_with('#')
            || !dotenv_compat::parse(line.as_bytes()).is_empty();
        if !is_read && !is_in_value() {
            notes.push(format!(
                "line {number} of `envFile` is not NAME=VALUE and is ignored"
            ));
        }
    }
    if let Value::Object(env) = entry.entry("env").or_insert(json!({})) {
        for (name, value) in variables {
            // Node.js expands nothing in that file, and the mesh would in `env`.
            env.entry(name).or_insert(value.replace("${", "$${").into());
        }
    }
    Ok(())
}

fn read(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let text = kgents_config_yaml::decode(&bytes).map_err(|mistake| mistake.message)?;
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(bytes: &[u8]) -> (Value, Vec<String>) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(".env"), bytes).unwrap();
        let mut entry = json!({"envFile": ".env", "env": {"OWN": "env"}});
        let mut notes = Vec::new();
        merge(entry.as_object_mut().unwrap(), dir.path(), &mut notes).unwrap();
        (entry["env"].take(), notes)
    }

    #[test]
    fn an_env_file_is_read_as_people_save_it() {
        let text = "\u{feff}FIRST=1\r\n# It's a comment\r\n\r\nexport QUOTED=\"a # b\"\r\n\
            SPACED = two words # note\r\nPASSWORD=pa$$w0rd${x}\r\nDIR=C:\\new\r\nEMPTY=\r\n\
            PEM='one\r\ntwo'\r\nOWN=file";
        let expected = json!({
            "FIRST": "1", "QUOTED": "a # b", "SPACED": "two words", "PASSWORD": "pa$$w0rd$${x}",
            "DIR": "C:\\new", "EMPTY": "", "PEM": "one\ntwo", "OWN": "env",
        });
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &utf16] {
            assert_eq!(merged(bytes), (expected.clone(), Vec::new()));
        }
    }

    #[test]
    fn a_faulty_line_is_named_and_not_quoted() {
        let (env, notes) = merged(b"hunter2\nA=1\n");
        assert_eq!(env["A"], "1");
        assert_eq!(
            notes,
            ["line 1 of `envFile` is not NAME=VALUE and is ignored"]
        );
    }
}
