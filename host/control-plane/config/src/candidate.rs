//! `candidate.yaml`: the settings that `kgents router replay` tests against the history. The
//! doc comments of its types are published in the JSON schema.

use std::collections::BTreeSet;
use std::path::Path;

use kgents_codecs::Card;
use kgents_config_yaml::{Mistake, distance};
use kgents_types::Payload;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::cards::card_json;
use crate::files::{FileError, bytes_of, each, keep, placed, text_of};
use crate::folder::PolicyFile;
use crate::read::parse;
use crate::values::Label;

/// The settings to try; omitted ones are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(title = "candidate.yaml")]
pub struct Candidate {
    /// The thresholds to try.
    pub thresholds: TriedThresholds,
    /// The fallback agent to try; `null` for none.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Label>")]
    pub fallback: Option<Option<Label>>,
    /// The changes to agents to try.
    pub agents: TriedAgents,
    /// A folder with the policies to try, `*.cedar`, instead of the mesh folder's;
    /// relative to this file.
    #[schemars(length(min = 1))]
    pub policies: Option<String>,
    /// A router component to try, a WebAssembly file that exports `kgents:router/routing`;
    /// relative to this file.
    #[schemars(length(min = 1))]
    pub router: Option<String>,
}

/// Calibrated probabilities, 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TriedThresholds {
    /// The minimum confidence for routing to an agent that the request does not name.
    #[schemars(range(min = 0.0, max = 1.0))]
    pub accept: Option<f64>,
}

/// How the agents differ from those of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TriedAgents {
    /// The names of agents to remove.
    pub without: Vec<Label>,
    /// Card files of new or changed agents, in the format of `agents/` and relative to this
    /// file. Replaying them needs the request text: see `history.text` in mesh.yaml.
    #[schemars(inner(length(min = 1)))]
    pub cards: Vec<String>,
}

/// Distinguishes an explicit `null`, which becomes `Some(None)`, from an omitted key.
fn given<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<Label>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

/// A candidate with the contents of the files that it refers to.
#[derive(Clone, Debug, Default)]
pub struct Read {
    /// The parsed `candidate.yaml`.
    pub candidate: Candidate,
    /// The replacement policies, if any.
    pub policies: Option<Vec<PolicyFile>>,
    /// New or changed agents, by name.
    pub cards: Vec<(String, Card)>,
    /// The router component to try.
    pub router: Option<Vec<u8>>,
}

impl Read {
    /// Returns an error in `file` for each unknown agent name. Removed agents must be among the
    /// mesh's `agents`; the fallback may also be one of the candidate's cards.
    pub fn unknown_agent_errors<'a>(
        &'a self,
        file: &Path,
        agents: impl Iterator<Item = &'a str>,
    ) -> Vec<FileError> {
        let mut known: BTreeSet<&str> = agents.collect();
        let mut mistakes = Vec::new();
        let without = &self.candidate.agents.without;
        for (index, name) in without.iter().enumerate() {
            if !known.contains(name.get()) {
                let path = format!("agents.without[{index}]");
                mistakes.push(Mistake::whole(path, unknown_agent(name.get(), &known)));
            }
        }
        known.extend(self.cards.iter().map(|(name, _)| name.as_str()));
        known.retain(|name| without.iter().all(|removed| removed.get() != *name));
        if let Some(Some(fallback)) = &self.candidate.fallback {
            let name = fallback.get();
            if without.contains(fallback) {
                let message = format!("`{name}` is removed by `agents.without`");
                mistakes.push(Mistake::whole("fallback", message));
            } else if !known.contains(name) {
                mistakes.push(Mistake::whole("fallback", unknown_agent(name, &known)));
            }
        }
        let name = Path::new(file.file_name().unwrap_or_default());
        placed(name, mistakes)
    }
}

fn unknown_agent(name: &str, known: &BTreeSet<&str>) -> String {
    match known.iter().min_by_key(|other| distance(name, other)) {
        Some(nearest) => format!("unknown agent `{name}`; the closest name is `{nearest}`"),
        None => format!("unknown agent `{name}`; there are no agents"),
    }
}

/// Reads a candidate and the files that it refers to, or returns the errors of all files.
pub fn read(file: &Path) -> Result<Read, Vec<FileError>> {
    let dir = file.parent().unwrap_or(Path::new(""));
    let name = Path::new(file.file_name().unwrap_or_default());
    let text = text_of(dir, name)?;
    let candidate: Candidate = parse(&text).map_err(|found| placed(name, found))?;
    let mut mistakes = Vec::new();
    let policies = candidate.policies.as_deref();
    let policies = policies.map(|folder| keep(read_policies(dir, folder), &mut mistakes));
    let router = candidate.router.as_deref();
    let router = router.map(|file| keep(bytes_of(dir, Path::new(file)), &mut mistakes));
    let mut cards = Vec::new();
    for file in &candidate.agents.cards {
        let file = Path::new(file);
        let read = text_of(dir, file)
            .and_then(|text| card(&text).map_err(|found| placed(file, found)))
            .map(|card| vec![card]);
        cards.extend(keep(read, &mut mistakes));
    }
    if !mistakes.is_empty() {
        return Err(mistakes);
    }
    Ok(Read {
        candidate,
        policies,
        cards,
        router,
    })
}

fn read_policies(dir: &Path, folder: &str) -> Result<Vec<PolicyFile>, Vec<FileError>> {
    if !dir.join(folder).is_dir() {
        let mistake = Mistake::whole(
            "",
            "is not a folder; `policies` must name a folder with *.cedar files",
        );
        return Err(placed(Path::new(folder), vec![mistake]));
    }
    each(dir, folder, &["cedar"], |file, text| {
        let name = file.file_name().unwrap_or_default();
        let name = name.to_string_lossy().into_owned();
        Ok(PolicyFile { name, text })
    })
}

/// Parses a card and derives its agent's name in the mesh.
fn card(text: &str) -> Result<(String, Card), Vec<Mistake>> {
    let invalid = |message: String| vec![Mistake::whole("", message)];
    let json = card_json(text)?;
    let raw = Payload::parse(json.into()).map_err(|error| invalid(error.to_string()))?;
    let card = Card::parse(raw).map_err(|failure| invalid(failure.message))?;
    let name = card.label();
    let name = name.ok_or_else(|| {
        invalid("the card's name cannot be converted to an RFC 1123 label".to_owned())
    })?;
    Ok((name, card))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cards::raw_card;

    fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        dir
    }

    fn read_in(dir: &tempfile::TempDir) -> Result<Read, Vec<String>> {
        let messages = |found: Vec<FileError>| found.iter().map(ToString::to_string).collect();
        read(&dir.path().join("candidate.yaml")).map_err(messages)
    }

    #[test]
    fn a_candidate_is_read_with_its_files() {
        let dir = folder(&[
            (
                "candidate.yaml",
                "thresholds: {accept: 0.9}\nfallback: echo\npolicies: next\nrouter: r.wasm\n\
                 agents: {without: [planner], cards: [more/a.json]}\n",
            ),
            ("next/all.cedar", "permit(principal, action, resource);"),
            ("next/notes.txt", "not a policy"),
            ("more/a.json", &raw_card("a")),
            ("r.wasm", "\0asm"),
        ]);
        let read = read_in(&dir).unwrap();
        assert_eq!(read.candidate.thresholds.accept, Some(0.9));
        assert_eq!(read.candidate.agents.without[0].get(), "planner");
        assert_eq!(read.policies.unwrap()[0].name, "all.cedar");
        assert_eq!(
            (&*read.cards[0].0, read.router),
            ("a", Some(b"\0asm".into()))
        );
    }

    #[test]
    fn a_null_fallback_differs_from_an_omitted_one() {
        for (yaml, fallback) in [
            ("", None),
            ("fallback: null\n", Some(None)),
            ("fallback: echo\n", Some(Some(Label::of("echo")))),
        ] {
            let read = read_in(&folder(&[("candidate.yaml", yaml)])).unwrap();
            assert_eq!(read.candidate.fallback, fallback, "{yaml}");
            let again = serde_saphyr::to_string(&read.candidate).unwrap();
            assert_eq!(
                parse::<Candidate>(&again).unwrap(),
                read.candidate,
                "{again}"
            );
        }
    }

    #[test]
    fn unknown_agents_are_reported_with_the_closest_name() {
        let check = |yaml: &str, expected: &[&str]| {
            let dir = folder(&[
                ("candidate.yaml", yaml),
                ("new.json", &raw_card("helpdesk")),
            ]);
            let read = read_in(&dir).unwrap();
            let agents = ["echo", "planner"].into_iter();
            let messages = read.unknown_agent_errors(&dir.path().join("candidate.yaml"), agents);
            let messages: Vec<String> = messages.iter().map(ToString::to_string).collect();
            assert_eq!(messages, expected, "{yaml}");
        };
        check("agents: {without: [planner]}\nfallback: echo\n", &[]);
        check("agents: {cards: [new.json]}\nfallback: helpdesk\n", &[]);
        check(
            "agents: {without: [echo, plannr]}\nfallback: helpdesk\n",
            &[
                "candidate.yaml: agents.without[1]: unknown agent `plannr`; the closest name is `planner`",
                "candidate.yaml: fallback: unknown agent `helpdesk`; the closest name is `planner`",
            ],
        );
        check(
            "agents: {without: [echo]}\nfallback: echo\n",
            &["candidate.yaml: fallback: `echo` is removed by `agents.without`"],
        );
    }

    #[test]
    fn all_errors_are_reported_together() {
        let dir = folder(&[(
            "candidate.yaml",
            "threshold: {accept: 0.9}\nthresholds: {accept: 2}\nagents: {without: [No Name]}\n",
        )]);
        let messages = read_in(&dir).unwrap_err();
        assert_eq!(
            messages,
            [
                "candidate.yaml: line 1: unknown key `threshold`; did you mean `thresholds`?",
                "candidate.yaml: line 2: thresholds.accept: is 2, must be at most 1",
                "candidate.yaml: line 3: agents.without[0]: `No Name` is not a valid name; use 1 to 63 characters of a-z, 0-9 and `-`, with no `-` at either end (RFC 1123)",
            ]
        );
        let dir = folder(&[
            (
                "candidate.yaml",
                "policies: gone\nrouter: gone.wasm\nagents: {cards: [a.yaml, b.json]}\n",
            ),
            ("a.yaml", "kind: AgentCard\n"),
        ]);
        let messages = read_in(&dir).unwrap_err();
        for file in [
            "gone: is not a folder",
            "gone.wasm: cannot",
            "a.yaml:",
            "b.json: cannot",
        ] {
            assert!(
                messages.iter().any(|one| one.starts_with(file)),
                "{file} in {messages:?}"
            );
        }
    }
}
