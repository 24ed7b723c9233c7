//! Reads a mesh folder. Each part can be read separately, so a running mesh can reload it.

mod ambiguous;
mod budget_files;
mod budgets;
mod ignored;
mod partial;
mod pheromones;
mod policies;

use std::path::{Path, PathBuf};

use crate::cards::cards_json;
use crate::examples::examples_from_node;
use crate::files::{FileError, bytes_of, each, each_valid, files, keep, placed, text_of};
pub use crate::layout::*;
use crate::mesh_file::MeshFile;
use crate::read::{parse, parse_node, resources};
use crate::resources::Budget;
use crate::secrets;
use crate::templates;
use crate::values::CardSource;
use crate::walk::{has_extension, is_of_rust_reflex};
pub use ambiguous::cards as ambiguous_cards;
pub use budget_files::BudgetFiles;
pub use budgets::read_budgets;
pub use ignored::{ignored_files, may_be_ignored};
use kgents_config_yaml::{Mistake, Node, Value};
use kgents_routing::examples::ExampleFile;
pub use partial::take_valid;
pub use pheromones::read_pheromones;
pub(crate) use policies::is_read as is_policy_file;
pub use policies::{PolicyScan, read_policies, readable_policies, scan_policies};

/// One policy file. The policy decider validates its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyFile {
    /// Path below policies/, for example `team/deny.cedar`.
    pub name: String,
    /// Cedar text.
    pub text: String,
}

/// A reflex file. It is validated when it is compiled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleFile {
    /// Relative to the mesh folder; `FILE#2` for the second reflex of a file.
    pub path: PathBuf,
    /// Whether it is a compiled component (`.wasm`) instead of a YAML specification.
    pub is_component: bool,
    /// Its bytes, or why they cannot be read.
    pub read: Result<Vec<u8>, String>,
}

/// A card to register at start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Card {
    /// The URL to fetch the card from.
    Url(String),
    /// Read from a file of the mesh folder.
    File {
        /// Relative to the mesh folder.
        path: PathBuf,
        /// An A2A card or an AgentCard resource, as JSON text.
        json: String,
    },
}

/// The parsed contents of a mesh folder.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Content {
    /// mesh.yaml
    pub mesh: MeshFile,
    /// By file name.
    pub policies: Vec<PolicyFile>,
    /// By file name.
    pub budgets: Vec<Budget>,
    /// The files in `agents/` by name, then the cards that mesh.yaml lists.
    pub cards: Vec<Card>,
    /// Routing examples, by file name.
    pub example_files: Vec<ExampleFile>,
}

/// Why a mesh folder cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problems {
    /// The folder has no mesh.yaml.
    #[error("`{}` is not a mesh folder: it has no mesh.yaml", .0.display())]
    NotAMeshFolder(PathBuf),
    /// One or more files are unreadable or invalid.
    #[error("{}", listed(.0))]
    Mistakes(Vec<FileError>),
}

impl Problems {
    /// Returns the stable error code.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NotAMeshFolder(_) => "NOT_A_MESH_FOLDER",
            Self::Mistakes(_) => "CONFIG_INVALID",
        }
    }

    /// Suggests a fix.
    pub fn hint(&self) -> String {
        match self {
            Self::NotAMeshFolder(dir) => format!(
                "create one with `kgents init {}`, or restore its mesh.yaml",
                dir.display()
            ),
            Self::Mistakes(_) => {
                "fix the listed lines; `kgents schema mesh` prints the schema".to_owned()
            }
        }
    }
}

fn listed(mistakes: &[FileError]) -> String {
    let lines: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
    match lines.as_slice() {
        [one] => one.clone(),
        many => format!(
            "{} errors in the mesh folder\n  {}",
            many.len(),
            many.join("\n  ")
        ),
    }
}

/// Reads a mesh folder, or returns the errors of all its files.
pub fn read(dir: &Path) -> Result<Content, Problems> {
    read_copy(dir, dir)
}

/// Like [`read`], for a copy. The paths in its cards are relative to the mesh folder `origin`.
pub fn read_copy(dir: &Path, origin: &Path) -> Result<Content, Problems> {
    read_with(dir, origin, read_policies(dir))
}

/// Like [`read`], but leaves out the policy files that have errors.
pub fn read_beside_invalid_policies(dir: &Path) -> Result<Content, Problems> {
    read_with(dir, dir, Ok(readable_policies(dir)))
}

fn read_with(
    dir: &Path,
    origin: &Path,
    policies: Result<Vec<PolicyFile>, Vec<FileError>>,
) -> Result<Content, Problems> {
    let mut mistakes = Vec::new();
    let mesh = keep(read_mesh(dir), &mut mistakes);
    let policies = keep(policies, &mut mistakes);
    let budgets = keep(read_budgets(dir), &mut mistakes);
    let cards = keep(read_copied_cards(dir, &mesh, origin), &mut mistakes);
    let example_files = keep(read_examples(dir), &mut mistakes);
    keep(read_pheromones(dir), &mut mistakes);
    if mistakes.is_empty() {
        return Ok(Content {
            mesh,
            policies,
            budgets,
            cards,
            example_files,
        });
    }
    Err(Problems::Mistakes(mistakes))
}

/// Returns the contents that `kgents init` would write for `operator`. Fails only if a template
/// is invalid, which a test rules out.
pub fn built_in(operator: &str) -> Result<Content, Problems> {
    let file = |name: &str| PathBuf::from(name);
    let in_file = |name: &str, found: Vec<Mistake>| Problems::Mistakes(placed(&file(name), found));
    let (policy, text) = templates::operator_policy(operator);
    let (reflexes, reflexes_text) = templates::reflexes_policy();
    let (budget, budget_text) = templates::mesh_budget();
    Ok(Content {
        mesh: parse(templates::MESH_YAML).map_err(|found| in_file(MESH_FILE, found))?,
        policies: vec![
            PolicyFile {
                name: policy.to_owned(),
                text,
            },
            PolicyFile {
                name: reflexes.to_owned(),
                text: reflexes_text.to_owned(),
            },
        ],
        budgets: vec![parse(budget_text).map_err(|found| in_file(budget, found))?],
        cards: Vec::new(),
        example_files: Vec::new(),
    })
}

/// Reads mesh.yaml, or returns all its errors.
pub fn read_mesh(dir: &Path) -> Result<MeshFile, Vec<FileError>> {
    let file = mesh_file(dir).unwrap_or_else(|| MESH_FILE.into());
    let read = |text: &str| {
        let node = Node::parse(text).map_err(|mistake| vec![mistake])?;
        let mut mistakes = crate::deciders::keys_without_value(&node);
        match parse_node(node) {
            Ok(mesh) if mistakes.is_empty() => return Ok(mesh),
            parsed => mistakes.extend(parsed.err().into_iter().flatten()),
        }
        mistakes.sort_by_key(|mistake| mistake.line);
        Err(mistakes)
    };
    read(&text_of(dir, &file)?).map_err(|found| placed(&file, found))
}

/// Whether mesh.yaml has nothing but comments and white space, as after a write that failed.
pub fn is_mesh_empty(dir: &Path) -> bool {
    let text = mesh_file(dir).and_then(|file| text_of(dir, &file).ok());
    let node = text.and_then(|text| Node::parse(&text).ok());
    node.is_some_and(|node| node.value == Value::Null)
}

/// Reads reflexes/*.yaml and *.wasm. An unreadable file does not affect the others; the call
/// fails only if the folder cannot be listed.
pub fn read_rules(dir: &Path) -> Result<Vec<RuleFile>, Problems> {
    let files = files(dir, REFLEXES, endings(REFLEXES)).map_err(Problems::Mistakes)?;
    let read = |path: PathBuf| RuleFile {
        is_component: has_extension(&path, &["wasm"]),
        read: bytes_of(dir, &path).map_err(|mistakes| {
            let messages = mistakes.iter().map(|error| error.mistake.to_string());
            messages.collect::<Vec<_>>().join("; ")
        }),
        path,
    };
    Ok(files
        .into_iter()
        .filter(|file| !is_of_rust_reflex(dir, file))
        .map(read)
        .flat_map(RuleFile::split)
        .collect())
}

impl RuleFile {
    /// One entry for each reflex of a YAML file, in UTF-8 and with the file's line numbers.
    /// A file that cannot be split stays whole, and checking it reports why.
    pub fn split(self) -> Vec<Self> {
        let bytes = self.read.as_ref().ok().filter(|_| !self.is_component);
        let Some(texts) = bytes.and_then(|bytes| kgents_reflex_compiler::split(bytes)) else {
            return vec![self];
        };
        let entry = |(number, text): (usize, String)| Self {
            path: match number {
                1 => self.path.clone(),
                _ => format!("{}#{number}", self.path.display()).into(),
            },
            is_component: false,
            read: Ok(text.into_bytes()),
        };
        (1..).zip(texts).map(entry).collect()
    }
}

/// Reads the routing examples in routing/*.yaml, or returns the errors of all files.
pub fn read_examples(dir: &Path) -> Result<Vec<ExampleFile>, Vec<FileError>> {
    let files = each(dir, ROUTING, endings(ROUTING), |file, text| {
        let file = file.display().to_string();
        resources(&text, "RoutingExamples", |node| {
            examples_from_node(&file, node)
        })
    });
    files.map(|examples| examples.concat())
}

/// Reads agents/* and the cards and MCP servers that mesh.yaml lists, or returns all errors.
pub fn read_cards(dir: &Path, mesh: &MeshFile) -> Result<Vec<Card>, Vec<FileError>> {
    read_copied_cards(dir, mesh, dir)
}

/// Like [`read_cards`], for a copy of the mesh folder `origin`.
pub fn read_copied_cards(
    dir: &Path,
    mesh: &MeshFile,
    origin: &Path,
) -> Result<Vec<Card>, Vec<FileError>> {
    let (cards, mistakes) = scan_cards(dir, mesh, origin)?;
    if mistakes.is_empty() {
        Ok(cards)
    } else {
        Err(mistakes)
    }
}

/// Like [`read_copied_cards`], but returns the cards of the valid files beside the errors of the
/// others. Fails only if agents/ cannot be listed.
pub fn scan_cards(
    dir: &Path,
    mesh: &MeshFile,
    origin: &Path,
) -> Result<(Vec<Card>, Vec<FileError>), Vec<FileError>> {
    let card = |path: &Path, text: String| {
        let card = |json| Card::File {
            path: path.to_owned(),
            json: secrets::placed(json, origin),
        };
        Ok(cards_json(&text, None)?
            .into_iter()
            .map(card)
            .collect::<Vec<_>>())
    };
    let (cards, mut mistakes) = each_valid(dir, AGENTS, endings(AGENTS), card)?;
    let mut cards = cards.concat();
    for (name, server) in &mesh.mcp {
        let path = PathBuf::from(MESH_FILE);
        match super::servers::card(name, server) {
            Ok(json) => {
                let json = secrets::placed(json, origin);
                cards.push(Card::File { path, json });
            }
            Err(mistake) => mistakes.extend(placed(&path, vec![mistake])),
        }
    }
    for source in &mesh.agents {
        match source {
            CardSource::Url(url) => {
                cards.push(Card::Url(url.get().to_owned()));
            }
            CardSource::File(file) => {
                let file = Path::new(file);
                let is_read = |card: &Card| matches!(card, Card::File { path, .. } if dir.join(path) == dir.join(file));
                if cards.iter().any(is_read) {
                    continue;
                }
                let read = text_of(dir, file)
                    .and_then(|text| card(file, text).map_err(|found| placed(file, found)));
                match read {
                    Ok(more) => cards.extend(more),
                    Err(found) => mistakes.extend(found),
                }
            }
        }
    }
    Ok((cards, mistakes))
}

/// Warnings for a folder that loads: ignored files and contradictory settings.
pub fn warnings(dir: &Path, mesh: &MeshFile, cards: &[Card]) -> Vec<String> {
    [ignored_files(dir, mesh), ambiguous::cards(cards)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cards::raw_card;
    use crate::files::FILE_BYTES_MAX;

    fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        dir
    }

    const BUDGET: &str = "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata: {name: a}\n\
                          spec: {account: a, tokens: 5}\n";

    #[test]
    fn errors_of_all_files_are_reported_together() {
        let dir = folder(&[
            ("mesh.yaml", "listen: x\n"),
            ("budgets/a.yaml", BUDGET),
            ("budgets/b.yaml", BUDGET),
            ("agents/one.yaml", "kind: AgentCard\n"),
            ("agents/.one.yaml.swp.yaml", "{{{"),
            ("agents/notes.txt", "{{{"),
        ]);
        let problems = read(dir.path()).unwrap_err();
        let Problems::Mistakes(mistakes) = &problems else {
            panic!("{problems}")
        };
        let files: Vec<String> = mistakes
            .iter()
            .map(|found| found.file.display().to_string())
            .collect();
        assert_eq!(files[..2], ["mesh.yaml", "budgets/b.yaml"]);
        assert!(
            files[2..].iter().all(|file| file == "agents/one.yaml"),
            "{files:?}"
        );
        assert!(
            problems.to_string().contains(
                "budgets/b.yaml: spec.account: `a` already has a budget in budgets/a.yaml"
            )
        );
    }

    #[test]
    fn cards_come_from_the_folder_and_from_what_mesh_yaml_lists() {
        let dir = folder(&[
            (
                "mesh.yaml",
                "agents: [http://a.example/card, more/b.json]\n",
            ),
            ("agents/a.json", &raw_card("a")),
            ("more/b.json", &raw_card("b")),
        ]);
        let cards = read(dir.path()).unwrap().cards;
        let file = |path: &str, json: &str| Card::File {
            path: path.into(),
            json: json.into(),
        };
        assert_eq!(
            cards,
            [
                file("agents/a.json", &raw_card("a")),
                Card::Url("http://a.example/card".into()),
                file("more/b.json", &raw_card("b")),
            ]
        );
    }

    #[test]
    fn a_listed_file_that_is_missing_is_named() {
        let dir = folder(&[("mesh.yaml", "agents: [gone.json]\n")]);
        let problems = read(dir.path()).unwrap_err();
        assert!(
            problems
                .to_string()
                .starts_with("gone.json: cannot be read"),
            "{problems}"
        );
    }

    #[test]
    fn a_file_that_is_too_large_is_named_with_the_limit() {
        let limit = usize::try_from(FILE_BYTES_MAX).unwrap();
        let dir = folder(&[("policies/a.cedar", &"/".repeat(limit))]);
        assert_eq!(read_policies(dir.path()).unwrap()[0].text.len(), limit);
        std::fs::write(dir.path().join("policies/a.cedar"), "é".repeat(limit)).unwrap();
        assert_eq!(
            read_policies(dir.path()).unwrap_err()[0].to_string(),
            "policies/a.cedar: is larger than the limit of 1048576 bytes"
        );
    }

    #[cfg(unix)]
    #[test]
    fn pipes_and_devices_are_reported_and_not_read() {
        let dir = folder(&[
            ("mesh.yaml", ""),
            ("policies/folder.cedar/a.cedar", ""),
            ("budgets/real", BUDGET),
            ("agents/b.json", &raw_card("b")),
        ]);
        let pipe = dir.path().join("policies/pipe.cedar");
        let made = std::process::Command::new("mkfifo").arg(pipe).status();
        assert!(made.unwrap().success());
        let link = |from: &str, to: &str| {
            std::os::unix::fs::symlink(from, dir.path().join(to)).unwrap();
        };
        link("/dev/zero", "budgets/z.yaml");
        link("real", "budgets/linked.yaml");
        link("/dev/zero", "agents/z.yaml");
        let problems = read(dir.path()).unwrap_err();
        let Problems::Mistakes(mistakes) = &problems else {
            panic!("{problems}")
        };
        let messages: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
        assert_eq!(
            messages,
            [
                "policies/pipe.cedar: is not a regular file",
                "budgets/z.yaml: is not a regular file",
                "agents/z.yaml: is not a regular file",
            ]
        );
    }

    #[test]
    fn an_unreadable_reflex_folder_is_an_error_and_a_missing_one_is_empty() {
        let dir = folder(&[("reflexes", "")]);
        assert!(read_rules(dir.path()).is_err());
        assert_eq!(read_rules(&dir.path().join("absent")), Ok(Vec::new()));
    }

    #[test]
    fn a_folder_with_only_mesh_yaml_has_no_policies() {
        let dir = folder(&[("mesh.yaml", "")]);
        assert_eq!(read(dir.path()).unwrap(), Content::default());
    }
}
