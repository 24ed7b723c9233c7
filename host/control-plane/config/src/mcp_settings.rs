//! Reads the MCP servers in the settings of Claude Desktop, Claude Code, Cursor and VS Code.
//!
//! Each key of an entry has an effect, is named in a note, or refuses the entry.

mod env_file;
mod names;
mod oauth;

use std::cell::RefCell;
use std::collections::HashSet;
use std::path::{Path, PathBuf};

use kgents_config_yaml::{Mistake, Node};
use kgents_types::resources::CredentialList;
use kgents_upstream::dial::variables::{UnsetVariable, expand};
use serde_json::{Map, Value, json};

use crate::read::parse_node;
use crate::servers::Server;

/// JSON pointers to the server list: Claude and Cursor, VS Code's mcp.json, its settings.json.
const LISTS: [&str; 4] = ["/mcpServers", "/servers", "/mcp/servers", "/mcp.servers"];
/// The keys that the mesh uses in an entry with a `command`.
const PROGRAM_KEYS: [&str; 5] = ["command", "args", "env", "envFile", "cwd"];
/// The same for an entry with a `url`.
const REMOTE_KEYS: [&str; 2] = ["url", "headers"];
/// The same for both.
const COMMON_KEYS: [&str; 2] = ["type", "description"];
/// The keys that hide some tools of a server, and refuse its entry.
const TOOL_FILTERS: [&str; 3] = ["disabledTools", "excludeTools", "includeTools"];
/// Keys that hide tools in some clients. They only get a warning, so that their entries still import.
const OTHER_TOOL_FILTERS: [&str; 5] = [
    "disabled_tools",
    "enabledTools",
    "enabled_tools",
    "allowedTools",
    "tools",
];

/// Why a settings file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The file is not JSON.
    #[error("invalid JSON")]
    Json(#[source] jsonc_parser::errors::ParseError),
    /// The list of servers is empty.
    #[error("no MCP servers found")]
    NoServers,
    /// Every server belongs to one project.
    #[error(
        "its MCP servers are only for single projects; move them to the top-level `mcpServers`"
    )]
    OnlyOfProjects,
}

/// Why one server cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The entry is not a JSON object.
    #[error("the entry is not an object")]
    NotAnObject,
    /// The entry limits the server's tools with this key.
    #[error(
        "`{0}` is not supported, so the mesh would offer all tools; remove that key to import the \
         server"
    )]
    ToolFilter(&'static str),
    /// The `envFile` is missing, or is not text.
    #[error("cannot read the `envFile` `{}`: {why}", path.display())]
    EnvFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// `envFile` is not a path.
    #[error("`envFile` must be the path of one file")]
    EnvFileNotText,
    /// The editor would prompt for a value.
    #[error(
        "the mesh cannot prompt for `${{input:…}}`; use `${{env:NAME}}` and set NAME for `kgents up`"
    )]
    Prompt,
    /// An environment variable cannot be expanded.
    #[error("`{key}`")]
    Variable {
        /// The key whose value has the variable.
        key: String,
        /// The cause.
        #[source]
        source: UnsetVariable,
    },
    /// The entry exceeds a limit of the configuration parser.
    #[error("{}", .0.message)]
    Unparsable(Mistake),
    /// The entry has invalid fields.
    #[error("{}", list_fields(.0))]
    Fields(Vec<Mistake>),
}

fn list_fields(mistakes: &[Mistake]) -> String {
    let messages = mistakes
        .iter()
        .map(|mistake| format!("`{}`: {}", mistake.path, mistake.message));
    messages.collect::<Vec<_>>().join("; ")
}

/// One server of the settings.
pub struct Entry {
    /// The server's name in the settings.
    pub name: String,
    /// An agent name for it, which no other server of the file has.
    pub label: String,
    /// The values that the import took from its own environment, for `command`, `args` and `url`.
    /// They may be secrets.
    pub expanded: Vec<String>,
    /// The server, `None` if it is disabled, or why it cannot be imported.
    pub server: Result<Option<Server>, ServerError>,
    /// One warning for each setting that was not imported.
    pub notes: Vec<String>,
}

impl Entry {
    fn skipped(name: &str, note: String) -> Self {
        Self {
            name: name.to_owned(),
            label: String::new(),
            expanded: Vec::new(),
            server: Ok(None),
            notes: vec![note],
        }
    }
}

/// Parses the servers in `text`, the content of `file`; `None` if it is not a settings file.
pub fn read(text: &str, file: &Path) -> Option<Result<Vec<Entry>, SettingsError>> {
    let options = jsonc_parser::ParseOptions::default();
    let settings = match jsonc_parser::parse_to_serde_value::<Option<Value>>(text, &options) {
        Ok(settings) => settings?,
        Err(error) => {
            return text
                .contains("\"mcpServers\"")
                .then_some(Err(SettingsError::Json(error)));
        }
    };
    let lists = LISTS.iter();
    let lists: Vec<_> = lists
        .filter_map(|list| settings.pointer(list)?.as_object())
        .collect();
    let servers: Vec<_> = lists.iter().copied().flatten().collect();
    let of_projects = project_entries(&settings);
    if settings.get("skills").is_some() || (lists.is_empty() && of_projects.is_empty()) {
        return None;
    } else if servers.is_empty() && of_projects.is_empty() {
        return Some(Err(SettingsError::NoServers));
    } else if servers.is_empty() {
        return Some(Err(SettingsError::OnlyOfProjects));
    }
    // The settings of a project are in its `.vscode` or `.cursor`, or in the project itself.
    let folder = file.parent().unwrap_or(file);
    let is_hidden = [".vscode", ".cursor"]
        .iter()
        .any(|name| folder.ends_with(name));
    let workspace = folder.parent().filter(|_| is_hidden).unwrap_or(folder);
    let all: Vec<&str> = servers.iter().map(|(name, _)| name.as_str()).collect();
    let mut seen = HashSet::new();
    let entry = |(name, raw): (&String, &Value)| {
        if !seen.insert(name.clone()) {
            let note = "skipped in a further list, because the first has it";
            return Entry::skipped(name, note.to_owned());
        }
        let mut notes = Vec::new();
        let mut expanded = Vec::new();
        let mut server = server(raw.clone(), workspace, &mut notes, &mut expanded);
        if let Ok(Some(Server { description, .. })) = &mut server {
            *description = names::description(name, std::mem::take(description));
        }
        Entry {
            name: name.clone(),
            label: names::label(name, &all),
            expanded,
            server,
            notes,
        }
    };
    Some(Ok(servers
        .into_iter()
        .map(entry)
        .chain(of_projects)
        .collect()))
}

/// Names the servers that Claude Code's `.claude.json` has for single projects. A mesh has no
/// projects, and their names can clash.
fn project_entries(settings: &Value) -> Vec<Entry> {
    let projects = settings.get("projects").and_then(Value::as_object);
    let mut entries = Vec::new();
    for (folder, project) in projects.into_iter().flatten() {
        let servers = project.get("mcpServers").and_then(Value::as_object);
        let note = format!(
            "skipped because it is only for the project `{folder}`; move it to the top-level \
             `mcpServers`"
        );
        let names = servers.into_iter().flat_map(Map::keys);
        entries.extend(names.map(|name| Entry::skipped(name, note.clone())));
    }
    entries
}

fn server(
    mut raw: Value,
    workspace: &Path,
    notes: &mut Vec<String>,
    expanded: &mut Vec<String>,
) -> Result<Option<Server>, ServerError> {
    substitute(&mut raw, workspace)?;
    let Value::Object(mut entry) = raw else {
        return Err(ServerError::NotAnObject);
    };
    if entry.remove("disabled") == Some(json!(true))
        || entry.remove("enabled") == Some(json!(false))
    {
        notes.push("skipped because it is disabled".to_owned());
        return Ok(None);
    }
    let limits_tools = |key: &&str| {
        entry
            .get(*key)
            .and_then(Value::as_array)
            .is_some_and(|tools| !tools.is_empty())
    };
    if let Some(key) = TOOL_FILTERS.into_iter().find(limits_tools) {
        return Err(ServerError::ToolFilter(key));
    }
    entry.retain(|_, value| !value.is_null());
    for alias in ["serverUrl", "httpUrl"] {
        if !entry.contains_key("url")
            && let Some(url) = entry.remove(alias)
        {
            entry.insert("url".to_owned(), url);
        }
    }
    let login = if entry.contains_key("url") {
        oauth::take_login(&mut entry, notes)
    } else {
        None
    };
    remove_unused(&mut entry, notes);
    *expanded = expand_now(&mut entry)?;
    env_file::merge(&mut entry, workspace, notes)?;
    if let Some(command) = entry.get("command").and_then(Value::as_str) {
        // Cursor takes a whole command line here.
        if !entry.contains_key("args") && !workspace.join(command).exists() {
            entry.insert("command".to_owned(), command.split_whitespace().collect());
        }
        if let Some(cwd) = entry.get("cwd").and_then(Value::as_str) {
            entry.insert("cwd".to_owned(), json!(workspace.join(cwd)));
        }
    }
    let node = Node::parse(&Value::Object(entry).to_string()).map_err(ServerError::Unparsable)?;
    let server: Server = parse_node(node).map_err(ServerError::Fields)?;
    Ok(Some(Server {
        credentials: login.map(|login| CredentialList::Many(vec![login])),
        ..server.anchored(workspace)
    }))
}

/// Removes and names the keys that have no effect on this kind of server.
fn remove_unused(entry: &mut Map<String, Value>, notes: &mut Vec<String>) {
    let is_remote = entry.contains_key("url");
    let is_program = entry.contains_key("command");
    entry.retain(|key, _| {
        let key = key.as_str();
        let problem = if PROGRAM_KEYS.contains(&key) {
            (!is_program).then_some("applies only to a `command`,")
        } else if REMOTE_KEYS.contains(&key) {
            (!is_remote).then_some("applies only to a `url`,")
        } else if OTHER_TOOL_FILTERS.contains(&key) {
            Some("hides no tools in the mesh, where `kgents access grant --tools` does,")
        } else {
            (!COMMON_KEYS.contains(&key)).then_some("is not supported")
        };
        notes.extend(problem.map(|problem| format!("`{key}` {problem} and is ignored")));
        problem.is_none()
    });
}

/// Expands editor variables such as `${workspaceFolder}`, and converts numbers to strings.
fn substitute(value: &mut Value, workspace: &Path) -> Result<(), ServerError> {
    match value {
        Value::Array(items) => items
            .iter_mut()
            .try_for_each(|item| substitute(item, workspace))?,
        Value::Object(members) => members
            .values_mut()
            .try_for_each(|member| substitute(member, workspace))?,
        Value::Number(number) => *value = number.to_string().into(),
        Value::String(text) if text.contains("${input:") => {
            return Err(ServerError::Prompt);
        }
        Value::String(text) => {
            *text = text
                .replace("${workspaceFolder}", &workspace.to_string_lossy())
                .replace("${userHome}", "${HOME}")
                .replace("${pathSeparator}", "/")
                .replace("${/}", "/");
        }
        Value::Bool(_) | Value::Null => {}
    }
    Ok(())
}

/// Expands environment variables at import time. At run time the mesh expands them only in
/// `env` and `headers`. Returns the variables' values.
fn expand_now(entry: &mut Map<String, Value>) -> Result<Vec<String>, ServerError> {
    let values = RefCell::new(Vec::new());
    let lookup = |name: &str| {
        let value = std::env::var(name).ok()?;
        values.borrow_mut().push(value.clone());
        Some(value)
    };
    for (key, value) in entry {
        let texts = match (key.as_str(), value) {
            ("args", Value::Array(items)) => items.as_mut_slice(),
            ("command" | "cwd" | "url", value) => std::slice::from_mut(value),
            ("env", Value::Object(variables)) => {
                variables.retain(|_, value| !value.is_null());
                let flags = variables.values_mut().filter(|value| value.is_boolean());
                flags.for_each(|flag| *flag = flag.to_string().into());
                continue;
            }
            _ => continue,
        };
        for value in texts {
            if let Value::String(text) = value {
                *text = expanded_with(key, text, lookup)?;
            }
        }
    }
    Ok(values.into_inner())
}

fn expanded(key: &str, text: &str) -> Result<String, ServerError> {
    expanded_with(key, text, |name| std::env::var(name).ok())
}

fn expanded_with(
    key: &str,
    text: &str,
    lookup: impl Fn(&str) -> Option<String>,
) -> Result<String, ServerError> {
    expand(text, lookup).map_err(|source| ServerError::Variable {
        key: key.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn imported(text: &str) -> Vec<Result<Value, String>> {
        let entries = read(text, Path::new("/p/.vscode/mcp.json"))
            .unwrap()
            .unwrap();
        let spec = |server: Server| {
            let card = crate::servers::resource(&"a".parse().unwrap(), &server).unwrap();
            json!(card.spec)
        };
        let enabled = entries
            .into_iter()
            .filter_map(|entry| entry.server.transpose());
        enabled
            .map(|server| {
                server
                    .map(spec)
                    .map_err(|error| kgents_types::error_chain(&error))
            })
            .collect()
    }

    #[test]
    fn a_program_keeps_its_arguments_variables_and_folder() {
        let found = imported(
            r#"{ // VS Code allows comments.
              "servers": {"a": {"type": "stdio", "command": "npx", "args": ["${workspaceFolder}/docs"],
                "env": {"KEY": "${env:KEY}", "PORT": 80, "DEBUG": true}, "autoApprove": []},}}"#,
        );
        let env = json!({"KEY": "${env:KEY}", "PORT": "80", "DEBUG": "true"});
        let program = json!({"command": ["npx", "/p/docs"], "env": env});
        assert_eq!(found[0].as_ref().unwrap()["program"], program);
    }

    #[test]
    fn each_server_is_imported_skipped_or_refused_by_itself() {
        let found = imported(
            r#"{"mcpServers": {
              "a": {"url": "http://a.example/mcp", "headers": {"X-A": "1", "X-B": "2"}},
              "b": {"command": "b", "disabled": true}, "b2": {"command": "b", "enabled": false},
              "c": {"command": "c", "env": {"KEY": "${input:key}"}},
              "d": {"command": "uvx mcp-server-time"}}}"#,
        );
        assert_eq!(
            found[0].as_ref().unwrap()["credentials"]
                .as_array()
                .unwrap()
                .len(),
            2
        );
        assert!(found[1].as_ref().unwrap_err().contains("${env:NAME}"));
        assert_eq!(
            found[2].as_ref().unwrap()["program"]["command"],
            json!(["uvx", "mcp-server-time"])
        );
    }

    #[test]
    fn an_authorization_header_is_not_replaced_by_a_login() {
        let found = imported(
            r#"{"mcpServers": {"a": {"url": "http://a.example/mcp",
              "headers": {"authorization": "Bearer x"}, "oauth": {"clientId": "c"}}}}"#,
        );
        let credentials = found[0].as_ref().unwrap()["credentials"].to_string();
        assert!(credentials.contains("Bearer x"), "{credentials}");
        assert!(!credentials.contains("authorizationCode"), "{credentials}");
    }

    #[test]
    fn a_card_is_not_taken_for_settings() {
        for text in [
            "kind: AgentCard",
            r#"{"name": "a", "skills": [], "servers": {"a": {}}}"#,
        ] {
            assert!(read(text, Path::new("card.json")).is_none());
        }
    }
}
