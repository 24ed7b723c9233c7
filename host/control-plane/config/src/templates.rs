//! The files that `kgents init` writes, from `templates/`, and atomic file writes.

use std::path::{Path, PathBuf};

use kgents_types::resources::AgentCard;

use crate::layout::{KINDS, MESH_FILE, mesh_file};
use crate::mesh_id::{self, MESH_ID_FILE};

/// mesh.yaml; every key shown but `reservations` is at its default.
pub const MESH_YAML: &str = include_str!("templates/mesh.yaml");
const OPERATOR_CEDAR: &str = include_str!("templates/operator.cedar");
const REFLEXES_CEDAR: &str = include_str!("templates/reflexes.cedar");
const BUDGET_YAML: &str = include_str!("templates/budget.yaml");
const AGENTS_README: &str = include_str!("templates/agents.md");
const GITIGNORE: &str =
    "# Secrets that cards refer to, and editor temporary files.\nsecrets/\n*.swp\n*~\n";
const ALLOW_CEDAR: &str = include_str!("templates/allow.cedar");
const CARD_COMMENT: &str = "# Written by `kgents agents add`. Delete this file to remove the agent.\n\
     # `kgents agents remove` then deletes its files in secrets/agents/.\n";

/// The folder cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file already exists.
    #[error("`{}` already exists", .0.display())]
    Exists(PathBuf),
    /// An I/O operation failed.
    #[error("cannot write `{}`", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
}

/// Name and text of the policy that lets the local operator do everything.
/// `operator` is a valid SPIFFE path segment, so it needs no escaping.
pub fn operator_policy(operator: &str) -> (&'static str, String) {
    (
        "operator.cedar",
        OPERATOR_CEDAR.replace("{operator}", operator),
    )
}

/// Name and text of the policies for the reflexes that come with the mesh.
pub const fn reflexes_policy() -> (&'static str, &'static str) {
    ("reflexes.cedar", REFLEXES_CEDAR)
}

/// Name and text of the budget of the whole mesh.
pub const fn mesh_budget() -> (&'static str, &'static str) {
    ("mesh.yaml", BUDGET_YAML)
}

/// Name and text of the policy that lets every identified principal route to
/// and invoke `agent`, an RFC 1123 label, so it needs no escaping.
pub fn allow_policy(agent: &str) -> (String, String) {
    (
        format!("allow-{agent}.cedar"),
        ALLOW_CEDAR.replace("{agent}", agent),
    )
}

/// Returns the id of the policy from [`allow_policy`].
pub fn allow_policy_id(agent: &str) -> String {
    format!("allow-{agent}")
}

/// Writes a card like [`put`], with owner-only access: an argument or a URL may hold a secret
/// that was not recognized.
pub fn put_card(path: &Path, card: &AgentCard) -> Result<(), Error> {
    let yaml = serde_saphyr::to_string(card).unwrap_or_default();
    put_with_mode(path, &format!("{CARD_COMMENT}{yaml}"), 0o600)
}

/// Writes a new mesh folder, with every subfolder that a mesh reads, and returns the relative paths
/// of its files.
///
/// # Errors
/// An I/O error, or `Exists` if one of the files exists and `force` is not set. In that case
/// nothing is written.
pub fn write(dir: &Path, operator: &str, force: bool) -> Result<Vec<PathBuf>, Error> {
    let (policy, policy_text) = operator_policy(operator);
    let (reflexes, reflexes_text) = reflexes_policy();
    let (budget, budget_text) = mesh_budget();
    let mut files = vec![
        (PathBuf::from(MESH_FILE), MESH_YAML.to_owned()),
        (Path::new("policies").join(policy), policy_text),
        (
            Path::new("policies").join(reflexes),
            reflexes_text.to_owned(),
        ),
        (Path::new("budgets").join(budget), budget_text.to_owned()),
        (
            Path::new("agents").join("README.md"),
            AGENTS_README.to_owned(),
        ),
        (PathBuf::from(".gitignore"), GITIGNORE.to_owned()),
    ];
    // `force` resets the files of a mesh, which keeps its data.
    if mesh_file(dir).is_none() {
        files.insert(0, (PathBuf::from(MESH_ID_FILE), mesh_id::new_file()));
    }
    let paths = files.iter().map(|(file, _)| file.clone());
    let mut paths = paths.chain(mesh_file(dir));
    if !force && let Some(file) = paths.find(|file| dir.join(file).exists()) {
        return Err(Error::Exists(dir.join(file)));
    }
    for (file, text) in &files {
        put(&dir.join(file), text)?;
    }
    for (_, subfolder) in KINDS {
        let path = dir.join(subfolder);
        std::fs::create_dir_all(&path).map_err(|source| Error::Io { path, source })?;
    }
    Ok(files.into_iter().map(|(file, _)| file).collect())
}

/// Writes a file atomically, so that a watcher never reads a partial one.
pub fn put(path: &Path, text: &str) -> Result<(), Error> {
    put_with_mode(path, text, 0o666)
}

/// Like [`put`], with these Unix permissions.
pub fn put_with_mode(path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    kgents_atomic_file::write(path, text.as_bytes(), mode).map_err(|source| Error::Io {
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_overwritten_without_force() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("policies")).unwrap();
        let mine = dir.path().join("policies/operator.cedar");
        std::fs::write(&mine, "mine").unwrap();
        assert!(
            matches!(write(dir.path(), "ada", false), Err(Error::Exists(path)) if path == mine)
        );
        assert!(!dir.path().join("mesh.yaml").exists());
        write(dir.path(), "ada", true).unwrap();
        assert_ne!(std::fs::read_to_string(&mine).unwrap(), "mine");
    }

    #[test]
    fn each_new_folder_gets_an_id_which_force_keeps() {
        let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let written = |dir: &Path| {
            write(dir, "ada", true).unwrap();
            mesh_id::read(dir).unwrap().unwrap()
        };
        let id = written(first.path());
        assert_eq!(written(first.path()), id);
        assert_ne!(written(second.path()), id);
    }

    #[test]
    fn the_card_in_the_readme_is_valid() {
        let yaml = AGENTS_README
            .split("```yaml\n")
            .nth(1)
            .unwrap()
            .split("```")
            .next()
            .unwrap();
        for line in [
            "credentials: svid",
            "credentials: {bearerEnv: PLANNER_TOKEN}",
        ] {
            let shown = yaml.replace(&format!("# {line}"), line);
            assert_ne!(shown, yaml);
            let json = crate::cards::card_json(&shown).unwrap();
            assert!(json.contains(r#""name":"planner""#));
        }
    }

    #[test]
    fn a_program_keeps_its_name_and_arguments_whatever_is_in_them() {
        let command = ["npx", "-y", "a: \"b\" # {agent}", "ü\\"];
        let spec = serde_json::json!({"description": "", "program": {"command": command, "env": {"A": "no"}}});
        let card = serde_json::json!({"apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "off"}, "spec": spec});
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("off.yaml");
        put_card(&path, &serde_json::from_value(card).unwrap()).unwrap();
        #[cfg(unix)]
        assert_eq!(
            std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap()) & 0o077,
            0
        );
        let json = crate::cards::card_json(&std::fs::read_to_string(path).unwrap()).unwrap();
        let card: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(
            card["spec"]["program"]["command"],
            serde_json::json!(command)
        );
    }

    #[test]
    fn all_placeholders_are_replaced() {
        for text in [operator_policy("ada").1, allow_policy("planner").1] {
            assert!(
                !text.contains("{operator}") && !text.contains("{agent}"),
                "{text}"
            );
        }
        assert!(allow_policy("planner").1.contains(r#"Agent::"planner""#));
    }
}
