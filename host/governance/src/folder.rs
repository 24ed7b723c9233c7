//! Targets that are files of the mesh folder. Everything here blocks.
//!
//! A policy and its tests are two files but one text: the tests follow a marker line.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use kgents_authorization::{PolicySources, PolicyStore};
use kgents_config::folder::{self as files, AGENTS, BUDGETS, POLICIES, REFLEXES, ROUTING};
use kgents_engine::deciders::policy::Source;
use kgents_proposals::{Check, Kind, Proposal, Review, Target, WriteError, write_durably};

use crate::checks::{self, check, listed};
use crate::mesh::{Mesh, MeshFolder};
use crate::policies::Context;

const TESTS_MARKER: &str = "\n// ---- tests ----\n";

fn folder(mesh: &Mesh) -> Result<&dyn MeshFolder, String> {
    mesh.settings.folder.as_deref().ok_or_else(|| {
        "this mesh runs without a mesh folder; create one with `kgents init`".to_owned()
    })
}

/// A target's file, and that of its tests, relative to the mesh folder.
fn paths(target: &Target) -> Result<(PathBuf, Option<PathBuf>), String> {
    let (subfolder, extension) = match target.kind {
        _ if target.namespace.is_some() => {
            return Err("a namespace needs a mesh in Kubernetes".to_owned());
        }
        Kind::Scale | Kind::Image => {
            return Err(format!("{:?} needs a mesh in Kubernetes", target.kind));
        }
        Kind::Policy => (POLICIES, "cedar"),
        Kind::AgentCard => (AGENTS, "yaml"),
        Kind::Budget => (BUDGETS, "yaml"),
        Kind::Reflex => (REFLEXES, "yaml"),
        Kind::RoutingExamples => (ROUTING, "yaml"),
    };
    let path = |extension: &str| Path::new(subfolder).join(format!("{}.{extension}", target.name));
    Ok((
        path(extension),
        (target.kind == Kind::Policy).then(|| path("test.yaml")),
    ))
}

fn split(kind: Kind, text: Option<&str>) -> [Option<&str>; 2] {
    text.filter(|_| kind == Kind::Policy)
        .and_then(|text| text.split_once(TESTS_MARKER))
        .map_or([text, None], |(own, tests)| [Some(own), Some(tests)])
}

fn joined(own: Option<&str>, tests: Option<&str>) -> Option<String> {
    own.map(|own| {
        tests.map_or_else(
            || own.to_owned(),
            |tests| format!("{own}{TESTS_MARKER}{tests}"),
        )
    })
}

/// The tests or examples in a target's text.
pub(crate) fn test_count(kind: Kind, text: &str) -> i32 {
    let count = match (kind, split(kind, Some(text))) {
        (Kind::Reflex, _) => {
            kgents_reflex_compiler::check(text).map_or(0, |checked| checked.examples.len())
        }
        (_, [_, tests]) => tests.map_or(0, kgents_config::policy_tests::count),
    };
    count.try_into().unwrap_or(i32::MAX)
}

fn read(dir: &Path, target: &Target) -> Result<[Option<String>; 2], String> {
    let (own, tests) = paths(target)?;
    let read = |path: Option<PathBuf>| {
        path.filter(|path| dir.join(path).exists())
            .map(|path| kgents_config::files::text_of(dir, &path).map_err(listed))
            .transpose()
    };
    Ok([read(Some(own))?, read(tests)?])
}

fn put(dir: &Path, target: &Target, text: Option<&str>) -> Result<(), String> {
    let (own, tests) = paths(target)?;
    for (path, text) in [Some(own), tests]
        .into_iter()
        .flatten()
        .zip(split(target.kind, text))
    {
        let written = match text {
            Some(text) => write_durably(&dir.join(&path), text.as_bytes()),
            None => std::fs::remove_file(dir.join(&path)).or_else(|error| {
                if error.kind() == ErrorKind::NotFound {
                    Ok(())
                } else {
                    Err(error)
                }
            }),
        };
        written.map_err(|error| format!("cannot write `{}`: {error}", path.display()))?;
    }
    Ok(())
}

pub(crate) fn review(mesh: &Mesh, proposal: &Proposal) -> Result<Review, String> {
    let (folder, target) = (folder(mesh)?, &proposal.target);
    if (proposal.tests.is_some() && target.kind != Kind::Policy)
        || proposal
            .content
            .as_ref()
            .is_some_and(|text| text.contains(TESTS_MARKER.trim()))
    {
        return Err("only a Policy has tests, and they belong in `tests`".to_owned());
    }
    require_own_file(folder.dir(), target)?;
    let [own, tests] = read(folder.dir(), target)?;
    let (before, after) = (
        joined(own.as_deref(), tests.as_deref()),
        joined(
            proposal.content.as_deref(),
            proposal.tests.as_deref().or(tests.as_deref()),
        ),
    );
    let mut checks: Vec<Check> = proposal
        .content
        .iter()
        .map(|text| check("resource", checks::resource(mesh, target, text)))
        .collect();
    if checks.iter().all(|check| check.passed) {
        let trial = tempfile::tempdir().map_err(|error| error.to_string())?;
        copy_subfolder(folder.dir(), trial.path(), target)
            .map_err(|error| format!("cannot copy the mesh folder: {error}"))?;
        put(trial.path(), target, after.as_deref())?;
        let policies = load(mesh, trial.path(), target);
        checks.push(check(
            "mesh folder",
            policies
                .as_ref()
                .map(|_| "it loads with the change".to_owned())
                .map_err(String::clone),
        ));
        if let Ok(Some(policies)) = policies {
            checks.extend([
                check("policy tests", policy_tests(mesh, &policies, trial.path())),
                checks::replay(mesh, &policies),
            ]);
        }
        let reflex = proposal
            .content
            .as_deref()
            .filter(|_| target.kind == Kind::Reflex);
        checks.extend(reflex.map(|text| {
            check(
                "reflex examples",
                folder
                    .try_reflex(text)
                    .map(|()| format!("{} passed", test_count(Kind::Reflex, text))),
            )
        }));
    }
    Ok(Review {
        before,
        after,
        checks,
    })
}

/// Refuses a target that another file defines, or whose file defines another. A merge would then
/// not change what the proposal names.
fn require_own_file(dir: &Path, target: &Target) -> Result<(), String> {
    let (own, _) = paths(target)?;
    let subfolder = own.parent().unwrap_or(&own);
    let namesakes =
        kgents_config::walk::files_below(&dir.join(subfolder), |_| true).unwrap_or_default();
    let mut defined: Vec<(String, PathBuf)> = namesakes
        .into_iter()
        .filter(|file| {
            file.file_stem() == own.file_stem()
                && file.extension().is_some()
                && subfolder.join(file) != own
        })
        .map(|file| (target.name.clone(), subfolder.join(file)))
        .collect();
    match target.kind {
        Kind::AgentCard => defined.extend(
            files::read_cards(dir, &Default::default())
                .into_iter()
                .flatten()
                .filter_map(|card| match card {
                    files::Card::File { path, json } => Some((
                        kgents_a2a::Card::parse(kgents_types::Payload::parse(json.into()).ok()?)
                            .ok()?
                            .label()?,
                        path,
                    )),
                    _ => None,
                }),
        ),
        // An agent may have several files of examples.
        Kind::RoutingExamples => defined.extend(
            files::read_taught(dir)
                .into_iter()
                .flatten()
                .map(|one| (one.agent, PathBuf::from(one.file)))
                .filter(|(_, file)| *file == own),
        ),
        _ => {}
    }
    match defined
        .iter()
        .find(|(name, file)| (*name == target.name) != (*file == own))
    {
        Some((name, file)) => Err(format!(
            "`{}` defines `{name}`, but a proposal needs {target} alone in `{}`",
            file.display(),
            own.display()
        )),
        None => Ok(()),
    }
}

fn copy_subfolder(from: &Path, to: &Path, target: &Target) -> std::io::Result<()> {
    let (own, _) = paths(target).map_err(std::io::Error::other)?;
    let subfolder = own.parent().unwrap_or(&own);
    let (from, to) = (from.join(subfolder), to.join(subfolder));
    let found = if from.exists() {
        kgents_config::walk::files_below(&from, |_| true).map_err(|(_, error)| error)?
    } else {
        Vec::new()
    };
    for file in found.iter().filter(|file| from.join(file).is_file()) {
        std::fs::create_dir_all(to.join(file).parent().unwrap_or(&to))?;
        std::fs::copy(from.join(file), to.join(file))?;
    }
    Ok(())
}

/// Reads the target's subfolder as the mesh would. For policies, returns them.
fn load(mesh: &Mesh, dir: &Path, target: &Target) -> Result<Option<PolicyStore>, String> {
    match target.kind {
        Kind::Policy => {
            let sources = files::read_policies(dir)
                .map_err(listed)?
                .into_iter()
                .map(|file| Source {
                    name: file.name,
                    text: file.text,
                })
                .collect();
            return crate::replay::candidate(
                mesh,
                PolicySources {
                    namespace: None,
                    sources,
                },
            )
            .map(Some);
        }
        Kind::Budget => drop(files::read_budgets(dir).map_err(listed)?),
        Kind::RoutingExamples => drop(files::read_taught(dir).map_err(listed)?),
        Kind::AgentCard => drop(files::read_cards(dir, &Default::default()).map_err(listed)?),
        Kind::Reflex | Kind::Scale | Kind::Image => {}
    }
    Ok(None)
}

fn policy_tests(mesh: &Mesh, policies: &PolicyStore, dir: &Path) -> Result<String, String> {
    let results = Context::of(mesh, policies).run_tests(dir)?;
    let failed: Vec<String> = results
        .iter()
        .filter_map(|result| {
            Some(format!(
                "`{}`: {}",
                result.name,
                result.failure.as_ref()?.lines().next()?
            ))
        })
        .collect();
    if failed.is_empty() {
        Ok(format!("{} passed", results.len()))
    } else {
        Err(listed(failed))
    }
}

pub(crate) fn write(
    mesh: &Mesh,
    target: &Target,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(), WriteError> {
    let dir = folder(mesh).map_err(WriteError::Failed)?.dir();
    let (now, from_parts, to_parts) = (
        read(dir, target).map_err(WriteError::Failed)?,
        split(target.kind, from),
        split(target.kind, to),
    );
    // File by file, since a crash can come between the two.
    if now
        .iter()
        .zip(from_parts.into_iter().zip(to_parts))
        .any(|(now, (from, to))| ![from, to].contains(&now.as_deref()))
    {
        return Err(WriteError::Changed);
    }
    if now.each_ref().map(Option::as_deref) == to_parts {
        return Ok(());
    }
    put(dir, target, to).map_err(WriteError::Failed)
}

/// Checks the real folder, whose other files may have changed since the review, and loads it.
pub(crate) fn verify(mesh: &Mesh, target: &Target) -> Result<(), String> {
    let folder = folder(mesh)?;
    if let Some(policies) = load(mesh, folder.dir(), target)? {
        policy_tests(mesh, &policies, folder.dir())?;
    }
    let path = paths(target)?.0.display().to_string();
    folder
        .reload()
        .into_iter()
        .find(|problem| problem.contains(&path))
        .map_or(Ok(()), Err)
}
