//! Finds files that look meant for the mesh but are not read, such as `policy/deny.cedar` or
//! `policies/deny.cedar.txt`. Ignoring one silently could switch a `forbid` off.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use crate::folder::{self, AGENTS, MESH_FILE, POLICIES, REFLEXES};
use crate::mesh_file::MeshFile;
use crate::values::CardSource;
use crate::walk::{RUST_REFLEX, files_below, has_extension, is_of_rust_reflex};

/// How deep to look outside the folders that the mesh reads. A mesh folder may be a project's
/// root, with any number of unrelated files below it.
const DEPTH_MAX: usize = 2;
/// Folders of build tools.
const SKIPPED: [&str; 3] = ["node_modules", "target", "venv"];
/// How much of a file is read to recognise it.
const HEAD_BYTES: u64 = 4096;
/// Extensions of the files that the mesh reads.
const EXTENSIONS: [&str; 5] = ["cedar", "yaml", "yml", "json", "wasm"];
/// Text that marks an A2A card, without its spaces and quotes.
const CARD_FIELDS: [&str; 3] = ["skills:[", "supportedInterfaces:", "defaultInputModes:"];

/// Returns a warning for each such file, with its path and a fix.
pub fn ignored_files(dir: &Path, mesh: &MeshFile) -> Vec<String> {
    let enter = |folder: &Path| {
        let is_near = folder.iter().count() <= DEPTH_MAX
            && !SKIPPED.iter().any(|name| folder.ends_with(name))
            && dir.join(folder).read_dir().is_ok()
            && folder::mesh_file(&dir.join(folder)).is_none();
        is_near || !folder::endings(top_folder(folder)).is_empty()
    };
    let listed = mesh.agents.iter().filter_map(|source| match source {
        CardSource::File(file) => Some(dir.join(file)),
        CardSource::Url(_) => None,
    });
    let deciders = mesh.deciders.iter().flat_map(|all| all.replacements());
    let deciders = deciders.filter_map(|(_, source)| Some(dir.join(source.file()?)));
    let main = folder::mesh_file(dir).map(|file| dir.join(file));
    let read: Vec<PathBuf> = listed.chain(main).chain(deciders).collect();
    // Ignore listing errors: the code that loads a folder reports them.
    let all = files_below(dir, enter).unwrap_or_default();
    let (of_crates, all): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|file| is_of_rust_reflex(dir, file));
    let crates = of_crates
        .iter()
        .filter(|file| file.ends_with(RUST_REFLEX) && top_folder(file) == REFLEXES);
    let crates = crates.filter_map(|file| file.parent()).map(|folder| {
        format!(
            "`{0}` is not read: it is a Rust crate; move it out of {REFLEXES}/, and deploy it with \
             `kgents reflex build CRATE -o {REFLEXES}/NAME.wasm`",
            folder.display()
        )
    });
    let unread = all.iter().filter(|file| {
        let is_other_yaml = || {
            let text = crate::files::text_of(dir, file).unwrap_or_default();
            !super::policies::is_read(file, &text) && !crate::policy_tests::is_test_file(file)
        };
        let is_read = has_extension(file, folder::endings(top_folder(file)))
            && !(top_folder(file) == POLICIES && is_other_yaml());
        !read.contains(&dir.join(file)) && !is_read
    });
    let message = |file: &PathBuf| {
        let fix = fix(file, || head(&dir.join(file)))?;
        Some(format!("`{}` is not read: {fix}", file.display()))
    };
    unread.filter_map(message).chain(crates).collect()
}

/// Whether a change of this path, relative to the mesh folder, can change [`ignored_files`]. A path
/// without an extension may be a folder.
pub fn may_be_ignored(path: &Path) -> bool {
    let is_hidden = |name: &std::ffi::OsStr| name.as_encoded_bytes().starts_with(b".");
    let is_near = path.iter().count() <= DEPTH_MAX + 1;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    !path.iter().any(is_hidden)
        && (is_near || !folder::endings(top_folder(path)).is_empty())
        && (path.extension().is_none() || has_mesh_suffix(&name.to_lowercase()))
}

/// Whether one of the extensions of a lowercase name is of a file that the mesh reads.
fn has_mesh_suffix(name: &str) -> bool {
    let mut suffixes = name.split('.').skip(1);
    suffixes.any(|suffix| EXTENSIONS.contains(&suffix))
}

/// The subfolder that `given` names, also in the singular or in another case. `agent/` is left to
/// the files' content, since projects keep an agent's code there.
fn meant_folder(given: &str) -> Option<&'static str> {
    let lowercase = given.to_lowercase();
    let is_meant =
        |(kind, folder): &&(&str, &str)| lowercase == *folder || lowercase == kind.to_lowercase();
    folder::KINDS.iter().find(is_meant).map(|(_, name)| *name)
}

fn top_folder(path: &Path) -> &str {
    let first = path.iter().next();
    first.and_then(|name| name.to_str()).unwrap_or_default()
}

/// Suggests how to make the mesh read a file; `None` if the file looks unrelated to the mesh.
fn fix(file: &Path, head: impl FnOnce() -> String) -> Option<String> {
    let name = file.file_name()?.to_string_lossy().to_lowercase();
    let is_backup = name.ends_with(['~', '#']) || has_extension(file, &["new", "swp"]);
    if is_backup || has_extension(file, &["md", "log"]) || name.starts_with("readme") {
        return None;
    }
    let suffixes: Vec<&str> = name.split('.').skip(1).collect();
    let has_mesh_suffix = has_mesh_suffix(&name);
    let is_top_level = file.iter().count() == 1;
    let is_main = |extension: &&str| name.starts_with(&format!("mesh.{extension}"));
    if is_top_level && ["yaml", "yml", "json"].iter().any(is_main) {
        return Some(format!("the mesh has one settings file, {MESH_FILE}"));
    }
    let here = top_folder(file);
    let meant = meant_folder(here);
    if suffixes.contains(&"wasm") && (is_top_level || meant.is_some()) {
        return Some(format!(
            "to use it as a reflex, put it in {REFLEXES}/ with the extension .wasm"
        ));
    }
    let head_text = if has_mesh_suffix || meant.is_some() {
        head()
    } else {
        String::new()
    };
    let belongs = if suffixes.contains(&"cedar") {
        Some(POLICIES)
    } else {
        folder_by_content(&head_text)
    };
    let belongs = belongs.or(meant.filter(|folder| has_mesh_suffix || *folder == POLICIES))?;
    let is_resource = belongs == POLICIES && head_text.contains("kgents.io/");
    let extension = folder::endings(belongs).get(usize::from(is_resource))?;
    Some(format!(
        "to use it, put it in {belongs}/ with the extension .{extension}"
    ))
}

/// Guesses the right folder for a file from its first bytes.
fn folder_by_content(head: &str) -> Option<&'static str> {
    let compact = head.replace([' ', '"', '\''], "");
    let has = |text: &str| compact.contains(text);
    let mut kinds = folder::KINDS.iter();
    let kind = kinds.find(|(kind, _)| has("kgents.io/") && has(&format!("kind:{kind}")));
    if let Some((_, folder)) = kind {
        Some(folder)
    } else if has("forbid(") || has("permit(") {
        Some(POLICIES)
    } else {
        let has_card_field = CARD_FIELDS.iter().any(|field| has(field));
        (has_card_field || has("skills:") && has("url:")).then_some(AGENTS)
    }
}

fn head(path: &Path) -> String {
    let mut bytes = Vec::new();
    // Opening a named pipe would block. An unreadable file is judged by its name.
    if path.is_file()
        && let Ok(file) = std::fs::File::open(path)
    {
        let _ = file.take(HEAD_BYTES).read_to_end(&mut bytes);
    }
    // Dropping NUL bytes makes the ASCII of UTF-16 searchable.
    String::from_utf8_lossy(&bytes).replace('\0', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misplaced_and_misnamed_files_are_named_and_others_are_not() {
        let budget = "apiVersion: policy.kgents.io/v1\nkind: Budget\n";
        let reflex = "apiVersion: reflex.kgents.io/v1\nkind: Reflex\n";
        let card = "url: http://127.0.0.1:9999\nskills:\n  - id: plan\n";
        let cases = [
            ("deny.cedar", "", Some("policies/")),
            ("policy/deny.cedar", "", Some("policies/")),
            ("policies/team/deny.cedar.txt", "", Some("policies/")),
            ("policies/deny", "", Some("policies/")),
            ("agents/deny.cedar", "", Some("policies/")),
            ("agents/planner.yaml.txt", "", Some("agents/")),
            ("budget/sales.yaml", budget, Some("budgets/")),
            ("policies/sales.yaml", budget, Some("budgets/")),
            ("Policies/deny", "", Some("policies/")),
            ("reflex/quiet.yaml", "spec: {}", Some("reflexes/")),
            ("reflex/quiet.wasm", "", Some("reflexes/")),
            ("quiet.wasm", "", Some("reflexes/")),
            ("rule.yml", reflex, Some("reflexes/")),
            ("rules/team/quiet.yaml", reflex, Some("reflexes/")),
            ("agent/planner.yaml", card, Some("agents/")),
            ("agent/package.json", "{}", None),
            ("suite/gateway.wasm", "", None),
            ("mesh.yml", "", Some("one settings file")),
            ("policies/team/deny.CEDAR", "", None),
            ("policies/README.md", "forbid (", None),
            ("policies/deny.cedar~", "", None),
            ("agents/planner.token", "secret", None),
            ("compose.yaml", "services: {}", None),
            ("mesh.schema.json", "{}", None),
        ];
        for (file, text, expected) in cases {
            let dir = tempfile::tempdir().unwrap();
            crate::templates::put(&dir.path().join(MESH_FILE), "").unwrap();
            crate::templates::put(&dir.path().join(file), text).unwrap();
            let found = ignored_files(dir.path(), &MeshFile::default());
            assert_eq!(found.len(), usize::from(expected.is_some()), "{file}");
            if let Some(fix) = expected {
                assert!(may_be_ignored(Path::new(file)), "{file}");
                assert!(
                    found[0].contains(file) && found[0].contains(fix),
                    "{found:?}"
                );
            }
        }
    }
}
