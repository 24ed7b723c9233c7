//! Lints agent cards: finds skills that routing will not reach, and suggests fixes.

mod misplaced;
mod names;
mod similarity;

use std::collections::BTreeMap;
use std::sync::Arc;

use kgents_classifier_training::{Route, RouteReport, Table, TrainingSet};
use kgents_codecs::Skill;
use kgents_directory::successor;
use kgents_directory::{Agent, Directory};
use kgents_learning::training_set::EXAMPLES_TAUGHT;
use serde::Serialize;

use self::misplaced::misplaced;
use self::names::no_names;
use self::similarity::Profiles;
use crate::progress::ProgressSink;
use crate::trial::Trial;

/// Share of a skill's held-out examples that one other agent must take for a finding.
const TAKEN_SHARE_MIN: f64 = 0.5;
/// Minimum number of held-out examples for that finding.
const HELD_OUT_FEW: usize = 2;
/// Maximum number of names listed in a message.
const NAMES_MAX: usize = 3;

/// The result of linting a set of cards.
#[derive(Clone, Debug, Serialize)]
pub struct Lint {
    /// Agents.
    pub agents: usize,
    /// Their skills.
    pub skills: usize,
    /// The sentence encoder used for comparisons; `None` for the static encoder.
    pub encoder: Option<String>,
    /// Cross-validated share of the cards' texts that are routed to their own agent.
    pub accuracy: Option<f64>,
    /// Why training failed, if it did.
    pub unlearnt: Option<String>,
    /// Most severe first.
    pub findings: Vec<Finding>,
}

/// A problem with a card.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// The kind of problem.
    pub kind: Kind,
    /// The agent whose card it is.
    pub agent: String,
    /// Id of the skill; none when it is about the agent.
    pub skill: Option<String>,
    /// The other agent involved, if any.
    pub other: Option<String>,
    /// What is wrong.
    pub what: String,
    /// What to do about it.
    pub fix: String,
}

/// The kinds of findings, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The card has no skills.
    NoSkills,
    /// The card is in a language that the encoder cannot read.
    Unreadable,
    /// The skill's own examples are routed to another agent.
    OutOfReach,
    /// Two agents have nearly identical cards.
    Alike,
    /// An example that fits another card better.
    Contradiction,
    /// A name on the card does not route to the agent.
    NoName,
    /// Too few examples to train on.
    FewExamples,
}

impl Lint {
    /// Drops the findings that involve only these agents, whose cards the user cannot change.
    pub fn ignore_agents(&mut self, agents: &[&str]) {
        let is_forgiven = |name: &String| agents.contains(&name.as_str());
        self.findings.retain(|finding| {
            let other = finding.other.as_ref();
            !is_forgiven(&finding.agent) || other.is_some_and(|other| !is_forgiven(other))
        });
    }
}

/// Lints all cards of a trial.
pub fn lint(trial: &Trial, progress: &dyn ProgressSink) -> Lint {
    let directory = trial.fleet().directory();
    let agents: Vec<&Arc<Agent>> = directory.agents().collect();
    let report = trial.model().map(kgents_classifier_training::Model::report);
    let figures = report.map(|report| report.sentences.as_ref().unwrap_or(&report.words));
    let routes = report.map_or(&[] as &[RouteReport], |report| &report.by_route);
    let trained = trial
        .model()
        .map(kgents_classifier_training::Model::training_set);
    let trained = trained.map(examples).unwrap_or_default();
    let few = agents.iter().flat_map(|agent| few(agent, &trained));
    let mut findings: Vec<Finding> = few.collect();
    let profiles = Profiles::of(trial, &agents, progress);
    let alike = profiles.alike();
    // Near-duplicates take each other's examples. Report them only once, as near-duplicates.
    let is_duplicate = |finding: &Finding| alike.iter().any(|group| group.has(&finding.agent));
    let out_of_reach = routes.iter().filter_map(out_of_reach);
    findings.extend(out_of_reach.filter(|finding| !is_duplicate(finding)));
    findings.extend(contradictions(&profiles, &agents));
    findings.retain(|finding| {
        let other = finding.other.as_ref();
        other.is_none_or(|other| !share_responder(directory, &finding.agent, other))
    });
    findings.extend(similarity::findings(&alike, routes));
    findings.extend(no_names(directory, &agents));
    if kgents_directory::reads_only_english(trial.encoder().as_deref()) {
        findings.extend(agents.iter().filter_map(|agent| unreadable(agent)));
    }
    findings.sort();
    Lint {
        agents: agents.len(),
        skills: agents.iter().map(|agent| agent.card.skills.len()).sum(),
        encoder: trial.encoder(),
        accuracy: figures
            .and_then(|figures| figures.accuracy)
            .map(|accuracy| (accuracy + share_to_same_responder(directory, routes)).min(1.0)),
        unlearnt: trial.training_error().map(ToString::to_string),
        findings,
    }
}

/// Reports a card that is not in English.
fn unreadable(agent: &Agent) -> Option<Finding> {
    let language = agent.foreign_language()?;
    Some(Finding {
        kind: Kind::Unreadable,
        agent: agent.name.clone(),
        skill: None,
        other: None,
        what: format!(
            "the card seems to be in {language}, which the English encoder cannot read; \
             such questions find it only by its exact words"
        ),
        fix: "run `kgents encoder install --multilingual`, or write the card in English".to_owned(),
    })
}

/// Whether two agents have the same responder, because one or both are deprecated.
fn share_responder(directory: &Directory, agent: &str, other: &str) -> bool {
    let responder = responder(directory, agent);
    responder.is_some() && responder == self::responder(directory, other)
}

/// Returns the agent that answers for `agent`: its successor, or itself.
fn responder<'a>(directory: &'a Directory, agent: &str) -> Option<&'a str> {
    let agent = directory.agent(agent)?;
    Some(&successor(directory, agent).unwrap_or(agent).name)
}

/// Returns the share of held-out lines that went to another agent with the same responder.
fn share_to_same_responder(directory: &Directory, routes: &[RouteReport]) -> f64 {
    let held_out: usize = routes.iter().map(|route| route.held_out).sum();
    let lines = routes.iter().filter_map(|route| {
        let taker = route.taken_by.as_ref()?;
        share_responder(directory, &route.agent, &taker.agent).then_some(taker.lines)
    });
    lines.sum::<usize>() as f64 / held_out.max(1) as f64
}

/// Finds examples that fit another card better: whole skills first, then single examples.
fn contradictions(profiles: &Profiles<'_>, agents: &[&Arc<Agent>]) -> Vec<Finding> {
    // A trial exists only if the table loads.
    let table = Table::shipped();
    let all = table.map(|table| misplaced(agents, &table));
    let mut found = all.unwrap_or_default();
    let mut some = profiles.contradictions();
    some.retain(|one| {
        let is_same = |all: &Finding| all.agent == one.agent && all.skill == one.skill;
        !found.iter().any(is_same)
    });
    found.extend(some);
    found
}

/// Counts the trained examples per agent and skill, including files and feedback. The count is
/// capped at [`EXAMPLES_TAUGHT`].
fn examples<'a>(training_set: &'a TrainingSet) -> BTreeMap<(&'a str, &'a str), usize> {
    let mut lines = vec![0_usize; training_set.routes.len()];
    for line in &training_set.lines {
        if let Some(count) = lines.get_mut(line.route as usize) {
            *count += 1;
        }
    }
    let count = |(route, lines): (&'a Route, usize)| {
        let examples = if route.is_taught {
            EXAMPLES_TAUGHT
        } else {
            // One of them is the description.
            lines.saturating_sub(1)
        };
        ((&*route.agent, &*route.skill), examples)
    };
    training_set.routes.iter().zip(lines).map(count).collect()
}

/// Finds an agent's skills with too few examples to train on. `trained` is the result of
/// [`examples`].
fn few(agent: &Agent, trained: &BTreeMap<(&str, &str), usize>) -> Vec<Finding> {
    let finding = |kind, skill: Option<&Skill>, what: String, fix: String| Finding {
        kind,
        agent: agent.name.clone(),
        skill: skill.map(|skill| skill.id.clone()),
        other: None,
        what,
        fix,
    };
    let skills = &agent.card.skills;
    if skills.is_empty() {
        let what = "the card has no skills, so no question is routed to the agent";
        let fix = "add a skill to the card, with three to five example questions";
        return vec![finding(
            Kind::NoSkills,
            None,
            what.to_owned(),
            fix.to_owned(),
        )];
    }
    let count = |skill: &Skill| {
        let trained = trained.get(&(&*agent.name, &*skill.id));
        skill.examples.len().max(trained.copied().unwrap_or(0))
    };
    let has_few = |skill: &&Skill| count(skill) < EXAMPLES_TAUGHT;
    let few: Vec<&Skill> = skills.iter().filter(has_few).collect();
    let (without, with_one): (Vec<&Skill>, Vec<&Skill>) =
        few.iter().partition(|skill| count(skill) == 0);
    let mut what = Vec::new();
    if !without.is_empty() {
        let ids = without.iter().map(|skill| skill.id.as_str());
        what.push(format!(
            "no examples, so matched by description only: {}",
            abbreviated_list(ids)
        ));
    }
    if !with_one.is_empty() {
        let ids = with_one.iter().map(|skill| skill.id.as_str());
        what.push(format!(
            "too few examples to train on: {}",
            abbreviated_list(ids)
        ));
    }
    if what.is_empty() {
        return Vec::new();
    }
    let skill = match few.as_slice() {
        [only] => Some(*only),
        _ => None,
    };
    let fix = "add three to five examples to each, worded as callers would ask".to_owned();
    vec![finding(Kind::FewExamples, skill, what.join("; "), fix)]
}

/// Lists the first few names, and counts the rest.
pub(crate) fn abbreviated_list<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    let some: Vec<String> = names
        .take(NAMES_MAX)
        .map(|name| format!("`{name}`"))
        .collect();
    match more {
        0 => some.join(", "),
        more => format!("{} and {more} more", some.join(", ")),
    }
}

/// Reports a skill whose held-out examples mostly go to one other agent.
fn out_of_reach(route: &RouteReport) -> Option<Finding> {
    let taker = route.taken_by.as_ref()?;
    let is_same_agent = taker.agent == route.agent && taker.cluster == route.cluster;
    let share = taker.lines as f64 / route.held_out.max(1) as f64;
    if is_same_agent || route.held_out < HELD_OUT_FEW || share < TAKEN_SHARE_MIN {
        return None;
    }
    let lines = taker.lines;
    let held_out = route.held_out;
    let other = &taker.agent;
    Some(Finding {
        kind: Kind::OutOfReach,
        agent: route.agent.clone(),
        skill: Some(route.skill.clone()),
        other: Some(other.clone()),
        what: format!(
            "{lines} of its {held_out} texts are routed to `{other}` (`{}`) when held out",
            taker.skill
        ),
        fix: format!(
            "add examples that only this skill answers, or remove the overlap from `{other}`"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fleet;
    use crate::fleet::of_descriptions;
    use crate::lines::Described;
    use kgents_classifier_training::{ConfusedRoute, Line};
    use kgents_codecs::Card;
    use kgents_types::Payload;
    use serde_json::{Value, json};

    fn route(held_out: usize, taker: &str, lines: usize) -> RouteReport {
        RouteReport {
            agent: "a".to_owned(),
            cluster: "local".to_owned(),
            skill: "s".to_owned(),
            held_out,
            right: held_out - lines,
            taken_by: Some(ConfusedRoute {
                agent: taker.to_owned(),
                cluster: "local".to_owned(),
                skill: "t".to_owned(),
                lines,
            }),
        }
    }

    #[test]
    fn an_agent_and_its_successor_count_as_one() {
        let card = |name: &str, successor: Option<&str>| {
            let uri = "https://kgents.dev/ext/deprecated/v1";
            let extension = |successor| json!({ "uri": uri, "params": { "successor": successor } });
            let extensions: Vec<Value> = successor.map(extension).into_iter().collect();
            let card = json!({
                "name": name, "description": "does things", "version": "1",
                "capabilities": { "extensions": extensions },
                "supportedInterfaces": [
                    { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
                ],
                "skills": [],
            });
            (name.to_owned(), Card::parse(Payload::of(&card)).unwrap())
        };
        let cards = vec![card("a", Some("new")), card("b", None), card("new", None)];
        let fleet = Fleet::open(cards, None, &()).unwrap();
        let directory = fleet.directory();
        assert!(share_responder(directory, "a", "new") && share_responder(directory, "new", "a"));
        assert!(
            !share_responder(directory, "a", "b") && !share_responder(directory, "gone", "gone")
        );
        let routes = [route(4, "new", 2), route(4, "b", 4)];
        assert_eq!(share_to_same_responder(directory, &routes), 0.25);
    }

    #[test]
    fn examples_from_files_and_feedback_count() {
        let cook = Described {
            name: "cook".to_owned(),
            description: "Cooks".to_owned(),
            skills: Vec::new(),
            line: 1,
        };
        let fleet = Fleet::open(of_descriptions(&[cook]).unwrap(), None, &()).unwrap();
        let agent = fleet.directory().agent("cook").unwrap();
        // The description is the first line.
        let found = |lines: u16| {
            let line = |number: u16| Line {
                route: 0,
                text: number.to_string(),
                weight: 1.0,
            };
            let training_set = TrainingSet {
                routes: vec![Route {
                    agent: "cook".to_owned(),
                    cluster: "local".to_owned(),
                    skill: "cook".to_owned(),
                    skill_name: "cook".to_owned(),
                    is_taught: lines > 2,
                }],
                lines: (0..lines).map(line).collect(),
            };
            let findings = few(agent, &examples(&training_set));
            findings.first().map(|finding| finding.what.clone())
        };
        assert!(found(1).unwrap().starts_with("no examples"));
        assert!(
            found(2)
                .unwrap()
                .starts_with("too few examples to train on")
        );
        assert_eq!(found(3), None);
    }

    #[test]
    fn findings_about_forgiven_agents_are_dropped() {
        let finding = |agent: &str, other: Option<&str>| Finding {
            kind: Kind::Alike,
            agent: agent.to_owned(),
            skill: None,
            other: other.map(str::to_owned),
            what: String::new(),
            fix: String::new(),
        };
        let mine = [
            finding("mine", None),
            finding("mine", Some("own")),
            finding("own", Some("mine")),
        ];
        let mut lint = Lint {
            agents: 3,
            skills: 3,
            encoder: None,
            accuracy: None,
            unlearnt: None,
            findings: [finding("own", None), finding("own", Some("own-2"))].into(),
        };
        lint.findings.extend(mine.clone());
        lint.ignore_agents(&["own", "own-2"]);
        assert_eq!(lint.findings, mine);
    }

    #[test]
    fn a_skill_is_out_of_reach_when_a_neighbour_takes_most_of_its_examples() {
        let found = out_of_reach(&route(5, "b", 4)).unwrap();
        assert_eq!(
            (found.kind, found.other.as_deref()),
            (Kind::OutOfReach, Some("b"))
        );
        assert!(found.what.contains("4 of its 5"), "{}", found.what);
        assert_eq!(out_of_reach(&route(5, "b", 2)), None);
        assert_eq!(out_of_reach(&route(1, "b", 1)), None);
        assert_eq!(out_of_reach(&route(5, "a", 5)), None);
    }
}
