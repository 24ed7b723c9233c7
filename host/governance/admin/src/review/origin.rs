//! Refuses a target whose active version is defined somewhere other than its own file or resource.
//! The review would show such a target as new, and a rollback would not restore that version.

use std::path::{Path, PathBuf};

use kgents_config::folder as files;
use kgents_directory::Origin;
use kgents_proposals::{Kind, Target};

use crate::review::Handles;
use crate::review::error::Error;

/// Checks the running mesh. `file` is the target's file in a mesh folder, and `exists` says whether
/// that file, or the Kubernetes resource, is there.
pub(crate) fn require_own(
    handles: &Handles,
    target: &Target,
    file: Option<&Path>,
    exists: bool,
) -> Result<(), Error> {
    let name = target.name.as_str();
    let elsewhere = match target.kind {
        Kind::AgentCard => {
            let directory = handles.registry.directory();
            let origin = directory.agent(name).map(|agent| &agent.origin);
            origin.and_then(|origin| foreign_card(origin, file, target.namespace.as_deref()))
        }
        Kind::Budget if !exists => {
            let tenant = target
                .namespace
                .as_deref()
                .and_then(|namespace| handles.tenant(namespace));
            let account =
                tenant.map_or_else(|| name.to_owned(), |tenant| format!("{name}.{tenant}"));
            let found = handles
                .journal
                .ledger(|ledger| ledger.account(&account, handles.context.now_ms()));
            found
                .is_some_and(|account| account.is_funded())
                .then(|| "has tokens from an allocation or from another Budget".to_owned())
        }
        // In Kubernetes, a reflex's name includes its namespace.
        Kind::Reflex
            if !exists
                && target
                    .namespace
                    .as_deref()
                    .and_then(|namespace| handles.tenant(namespace))
                    .is_none() =>
        {
            let found = handles.reflexes.describe(name);
            found
                .is_ok()
                .then(|| "is built in, or defined elsewhere".to_owned())
        }
        _ => None,
    };
    let Some(origin) = elsewhere else {
        return Ok(());
    };
    Err(Error::DefinedElsewhere {
        name: name.to_owned(),
        origin,
        own_place: match file {
            Some(file) => format!("`{}`", file.display()),
            None => format!("the resource {target}"),
        },
    })
}

/// Describes a card's origin, unless that is the target. Names no URL and no other namespace.
fn foreign_card(origin: &Origin, file: Option<&Path>, namespace: Option<&str>) -> Option<String> {
    let place = match (origin.file(), origin.namespace()) {
        (Some(found), _) if Some(Path::new(found)) == file => return None,
        (_, Some(found)) if Some(found) == namespace => return None,
        _ if namespace.is_some() => "is registered from outside this namespace",
        (Some(found), _) => return Some(format!("is defined in `{found}`")),
        _ if *origin == Origin::Own => "is a built-in agent",
        _ if origin.is_remote() => "is an agent of another cluster",
        _ if origin.is_sidecar() => "was registered by its sidecar",
        _ if origin.url().is_some() => "was registered from a URL",
        _ => "was registered through the API",
    };
    Some(place.to_owned())
}

/// Checks that no other file in the mesh folder defines the target, and that its file `own` defines
/// nothing else.
pub(crate) fn require_own_file(dir: &Path, target: &Target, own: &Path) -> Result<(), Error> {
    let subfolder = own.parent().unwrap_or(own);
    let all = kgents_config::walk::files_below(&dir.join(subfolder), |_| true).unwrap_or_default();
    let namesakes = all
        .into_iter()
        .filter(|file| file.file_stem() == own.file_stem() && file.extension().is_some())
        .map(|file| (target.name.clone(), subfolder.join(file)));
    let defined = definitions(dir, target.kind, own)?;
    match namesakes
        .chain(defined)
        .find(|(name, file)| (*name == target.name) != (file == own))
    {
        Some((name, file)) => Err(Error::SharedFile {
            file,
            name,
            target: Box::new(target.clone()),
            own_file: own.to_owned(),
        }),
        None => Ok(()),
    }
}

/// The names that the folder's files define, each with its file.
fn definitions(dir: &Path, kind: Kind, own: &Path) -> Result<Vec<(String, PathBuf)>, Error> {
    // While a file of cards is invalid, the mesh keeps earlier cards that no file holds.
    let invalid = |mistakes| Error::InvalidCards(Box::new(Error::mistakes(mistakes)));
    // The names in the target's own file. Other files may have examples for the same agent, and
    // cannot have a budget for the same account.
    let in_own_file = |field: &str| {
        let text = kgents_config::files::text_of(dir, own).unwrap_or_default();
        let resources = kgents_config_yaml::kubernetes::resources(&text);
        let names = resources
            .iter()
            .flatten()
            .filter_map(|node| node.get("spec")?.get(field)?.text());
        names
            .map(|name| (name.to_owned(), own.to_owned()))
            .collect()
    };
    Ok(match kind {
        Kind::AgentCard => files::read_cards(dir, &files::read_mesh(dir).map_err(invalid)?)
            .map_err(invalid)?
            .into_iter()
            .filter_map(|card| match card {
                files::Card::File { path, json } => {
                    let payload = kgents_types::Payload::parse(json.into()).ok()?;
                    Some((kgents_codecs::Card::parse(payload).ok()?.label()?, path))
                }
                files::Card::Url(_) => None,
            })
            .collect(),
        Kind::Reflex => files::read_rules(dir)?
            .into_iter()
            .filter_map(|rule| {
                let name =
                    kgents_reflex_compiler::name(std::str::from_utf8(&rule.read.ok()?).ok()?)?;
                // The second reflex of a file is `FILE#2`.
                Some((name, rule.path.to_str()?.split('#').next()?.into()))
            })
            .collect(),
        // A Policy resource is `FILE/NAME`.
        Kind::Policy => files::readable_policies(dir)
            .into_iter()
            .filter_map(|policy| {
                let (file, name) = policy.name.rsplit_once('/')?;
                Some((name.to_owned(), Path::new(files::POLICIES).join(file)))
            })
            .collect(),
        Kind::RoutingExamples => in_own_file("agent"),
        Kind::Budget => in_own_file("account"),
        Kind::Scale | Kind::Image => Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_card_is_the_targets_own_only_from_its_file_or_namespace() {
        for (source, in_folder, in_namespace) in [
            ("file:agents/a.yaml", true, false),
            ("kubernetes:team", false, true),
            ("kubernetes:other", false, false),
            ("file:mesh.yaml", false, false),
            ("api", false, false),
            ("sidecar", false, false),
            ("cluster:eu", false, false),
            ("http://a.example/card", false, false),
        ] {
            let origin = Origin::Registered {
                source: source.to_owned(),
            };
            let file = Some(Path::new("agents/a.yaml"));
            assert_eq!(
                foreign_card(&origin, file, None).is_none(),
                in_folder,
                "{source}"
            );
            assert_eq!(
                foreign_card(&origin, None, Some("team")).is_none(),
                in_namespace,
                "{source}"
            );
        }
    }
}
