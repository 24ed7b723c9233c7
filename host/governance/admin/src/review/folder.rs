//! Targets that are files of the mesh folder. Everything here blocks.
//!
//! A policy and its tests are two files but one text: the tests follow a marker line.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use kgents_authorization::{PolicySources, PolicyStore};
use kgents_config::folder::{self as files, AGENTS, BUDGETS, POLICIES, REFLEXES, ROUTING};
use kgents_engine::deciders::policy::Source;
use kgents_proposals::{Check, Effect, Kind, Proposal, Review, Target, WriteError};

use crate::review::checks::{self, check};
use crate::review::error::Error;
use crate::review::policies::Context;
use crate::review::{Handles, MeshFolder};
use crate::review::{coverage, origin};

const TESTS_MARKER: &str = "\n// ---- tests ----\n";

fn folder(handles: &Handles) -> Result<&dyn MeshFolder, Error> {
    handles.folder.as_deref().ok_or(Error::NoFolder)
}

/// A target's file, and that of its tests, relative to the mesh folder.
fn paths(target: &Target) -> Result<(PathBuf, Option<PathBuf>), Error> {
    let (subfolder, extension) = match target.kind {
        _ if target.namespace.is_some() => {
            return Err(Error::NamespaceNeedsKubernetes);
        }
        Kind::Scale | Kind::Image => {
            return Err(Error::KindNeedsKubernetes(target.kind));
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
    let Some(policy) = text.filter(|_| kind == Kind::Policy) else {
        return [text, None];
    };
    match policy.strip_prefix(TESTS_MARKER.trim_start()) {
        Some(tests) => [None, Some(tests)],
        None => policy
            .split_once(TESTS_MARKER)
            .map_or([text, None], |(own, tests)| [Some(own), Some(tests)]),
    }
}

fn joined(own: Option<&str>, tests: Option<&str>) -> Option<String> {
    match (own, tests) {
        (Some(own), Some(tests)) => Some(format!("{own}{TESTS_MARKER}{tests}")),
        // Tests that were written before their policy survive its rollback.
        (None, Some(tests)) => Some(format!("{}{tests}", TESTS_MARKER.trim_start())),
        (own, None) => own.map(str::to_owned),
    }
}

fn read(dir: &Path, target: &Target) -> Result<[Option<String>; 2], Error> {
    let (own, tests) = paths(target)?;
    let read = |path: Option<PathBuf>| {
        path.filter(|path| dir.join(path).exists())
            .map(|path| kgents_config::files::text_of(dir, &path).map_err(Error::mistakes))
            .transpose()
    };
    Ok([read(Some(own))?, read(tests)?])
}

fn put(dir: &Path, target: &Target, text: Option<&str>) -> Result<(), Error> {
    let (own, tests) = paths(target)?;
    for (path, text) in [Some(own), tests]
        .into_iter()
        .flatten()
        .zip(split(target.kind, text))
    {
        let written = match text {
            Some(text) => kgents_atomic_file::update(&dir.join(&path), text.as_bytes()),
            None => match std::fs::remove_file(dir.join(&path)) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed.and_then(|()| kgents_atomic_file::sync_parent(&dir.join(&path))),
            },
        };
        written.map_err(|source| Error::Write { path, source })?;
    }
    Ok(())
}

pub(crate) fn review(handles: &Handles, proposal: &Proposal) -> Result<Review, Error> {
    let folder = folder(handles)?;
    let target = &proposal.target;
    if (proposal.tests.is_some() && target.kind != Kind::Policy)
        || proposal
            .content
            .as_ref()
            .is_some_and(|text| text.contains(TESTS_MARKER.trim()))
    {
        return Err(Error::MisplacedTests);
    }
    let file = paths(target)?.0;
    origin::require_own_file(folder.dir(), target, &file)?;
    let [own, tests] = read(folder.dir(), target)?;
    origin::require_own(handles, target, Some(&file), own.is_some())?;
    let content = proposal.content.as_deref();
    let new_tests = content.and(proposal.tests.as_deref().or(tests.as_deref()));
    let resource = content.map(|text| check("resource", checks::resource(handles, target, text)));
    let mut review = Review {
        before: joined(own.as_deref(), tests.as_deref()),
        after: joined(content, new_tests),
        checks: Vec::from_iter(resource),
        effect: Effect::default(),
    };
    if review.checks.iter().all(|check| check.passed) {
        try_out(handles, target, &mut review)?;
    }
    Ok(review)
}

/// Applies the change to a copy of its subfolder, and runs the tests there.
fn try_out(handles: &Handles, target: &Target, review: &mut Review) -> Result<(), Error> {
    let folder = folder(handles)?;
    let checks: &mut Vec<Check> = &mut review.checks;
    let [old, old_tests] = split(target.kind, review.before.as_deref());
    let [new, new_tests] = split(target.kind, review.after.as_deref());
    let trial = tempfile::tempdir_in(folder.temp_dir())?;
    copy_subfolder(folder.dir(), trial.path(), target).map_err(Error::CopyFolder)?;
    put(trial.path(), target, review.after.as_deref())?;
    let policies = load(handles, trial.path(), target);
    let loads = policies.as_ref().map(|_| "it loads with the change");
    checks.push(check("mesh folder", loads));
    if let Ok(Some(policies)) = policies {
        checks.extend([
            check(
                "policy tests",
                policy_tests(handles, &policies, trial.path()),
            ),
            checks::replay(handles, &policies),
        ]);
        review.effect.tests = coverage::of_policy(handles, &policies, [old_tests, new_tests]);
    }
    if target.kind == Kind::Reflex {
        checks.extend(new.map(|text| {
            let count =
                kgents_reflex_compiler::check(text).map_or(0, |reflex| reflex.examples.len());
            let passed = folder
                .try_reflex(text, &[])
                .map(|_| format!("{count} passed"))
                .map_err(Error::Folder);
            check("reflex examples", passed)
        }));
        review.effect.tests = coverage::of_reflex(folder, [old, new]);
    }
    Ok(())
}

fn copy_subfolder(from: &Path, to: &Path, target: &Target) -> std::io::Result<()> {
    let (own, _) = paths(target).map_err(std::io::Error::other)?;
    let subfolder = own.parent().unwrap_or(&own);
    let from = from.join(subfolder);
    let to = to.join(subfolder);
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
fn load(handles: &Handles, dir: &Path, target: &Target) -> Result<Option<PolicyStore>, Error> {
    match target.kind {
        Kind::Policy => {
            let sources = files::read_policies(dir)
                .map_err(Error::mistakes)?
                .into_iter()
                .map(|file| Source {
                    name: file.name,
                    text: file.text,
                })
                .collect();
            return crate::review::replay::candidate(
                handles,
                PolicySources {
                    namespace: None,
                    sources,
                },
            )
            .map(Some);
        }
        Kind::Budget => drop(files::read_budgets(dir).map_err(Error::mistakes)?),
        Kind::RoutingExamples => drop(files::read_examples(dir).map_err(Error::mistakes)?),
        Kind::AgentCard => {
            drop(files::read_cards(dir, &Default::default()).map_err(Error::mistakes)?)
        }
        Kind::Reflex | Kind::Scale | Kind::Image => {}
    }
    Ok(None)
}

fn policy_tests(handles: &Handles, policies: &PolicyStore, dir: &Path) -> Result<String, Error> {
    let results = Context::of(handles, policies).run_tests(dir)?;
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
        Err(Error::Mistakes(failed))
    }
}

pub(crate) fn write(
    handles: &Handles,
    target: &Target,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(), WriteError> {
    let folder = folder(handles)?;
    let dir = folder.dir();
    let file = paths(target)?.0;
    folder.refresh(&file).map_err(|source| Error::Refresh {
        path: file.clone(),
        source,
    })?;
    let now = read(dir, target)?;
    let from_parts = split(target.kind, from);
    let to_parts = split(target.kind, to);
    // Compare each file separately, since a crash can occur between the two writes.
    if now
        .iter()
        .zip(from_parts.into_iter().zip(to_parts))
        .any(|(now, (from, to))| ![from, to].contains(&now.as_deref()))
    {
        return Err(WriteError::Changed);
    }
    if now.each_ref().map(Option::as_deref) != to_parts {
        // An agent may have been registered since the review, for example across a restart.
        if target.kind == Kind::AgentCard && from.is_none() {
            origin::require_own(handles, target, Some(&file), false)
                .map_err(|_| WriteError::Changed)?;
        }
        put(dir, target, to)?;
    }
    Ok(())
}

/// Fails if the target's file could not be replaced or deleted.
pub(crate) fn check_writable(handles: &Handles, target: &Target) -> Result<(), WriteError> {
    let path = paths(target)?.0;
    let file = folder(handles)?.dir().join(&path);
    let probe = tempfile::tempfile_in(file.parent().unwrap_or(&file));
    probe.map_err(|source| Error::Write { path, source })?;
    Ok(())
}

/// Reloads the mesh folder without waiting for the file watcher.
pub(crate) fn reload(handles: &Handles) {
    if let Ok(folder) = folder(handles) {
        folder.reload();
    }
}

/// Checks the real folder, whose other files may have changed since the review, and loads it.
pub(crate) fn verify(handles: &Handles, target: &Target) -> Result<(), Error> {
    let folder = folder(handles)?;
    if let Some(policies) = load(handles, folder.dir(), target)? {
        policy_tests(handles, &policies, folder.dir())?;
    }
    let path = paths(target)?.0.display().to_string();
    folder
        .reload()
        .into_iter()
        .find(|problem| problem.contains(&path))
        .map_or(Ok(()), |problem| Err(Error::Mistakes(vec![problem])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_file_of_a_policy_may_be_absent_or_empty() {
        let parts = [None, Some(""), Some("text\n")];
        for (own, tests) in parts
            .iter()
            .flat_map(|own| parts.map(|tests| (*own, tests)))
        {
            assert_eq!(
                split(Kind::Policy, joined(own, tests).as_deref()),
                [own, tests]
            );
        }
    }
}
