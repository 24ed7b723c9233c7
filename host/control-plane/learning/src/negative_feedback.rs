//! Builds the exact-text routing overrides: agents that feedback or example files exclude for a
//! text, and agents they assign to it. Texts match exactly, apart from case, spaces and outer
//! punctuation; similar texts are left to the model.
//!
//! Each caller has one vote per text and agent. No single caller can exclude an agent from most
//! of the examples on its own card.

use super::feedback::FeedbackEntry;
use super::operator_examples::ExampleFile;
use kgents_directory::Directory;
use kgents_routing::model::{ExcludedAgents, Overrides, Own};
use kgents_search::words::normalise;
use kgents_types::Verdict;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Maximum number of texts for which one caller can exclude one agent; the newest count.
const REFUTED_MAX: usize = 20;

fn exclude(all: &mut ExcludedAgents, text: &str, agent: &str) {
    let agents = all.entry(text.into()).or_default();
    if !agents.iter().any(|name| **name == *agent) {
        agents.push(agent.into());
    }
}

/// A caller's latest verdict on one text and agent.
#[derive(Clone, Copy)]
struct LatestVerdict<'a> {
    /// The time and audit event, for ordering.
    when: (u64, &'a str),
    is_wrong: bool,
}

/// Builds the overrides. Each caller's latest verdict on a text and agent is one vote, and an agent
/// is excluded if more callers call it wrong than right. Operators' files outrank all feedback.
pub fn rejections(
    directory: &Directory,
    files: &[ExampleFile],
    given: &[FeedbackEntry],
) -> Overrides {
    let mut verdicts: BTreeMap<(&str, &str), BTreeMap<String, LatestVerdict<'_>>> = BTreeMap::new();
    for given in given {
        let text = normalise(&given.text);
        let wrong = (given.agent.as_deref(), given.verdict == Verdict::Wrong);
        let right = (given.should_be.as_deref(), false);
        for (agent, is_wrong) in [wrong, right] {
            let Some(agent) = agent else { continue };
            let when = (given.when_ms, given.id.as_str());
            let verdict = LatestVerdict { when, is_wrong };
            let of_caller = verdicts.entry((given.who.as_str(), agent)).or_default();
            let known = of_caller.entry(text.clone()).or_insert(verdict);
            if known.when <= verdict.when {
                *known = verdict;
            }
        }
    }
    let mut votes: BTreeMap<(String, &str), i64> = BTreeMap::new();
    for ((_, agent), words) in verdicts {
        let (wrong, right): (Vec<_>, Vec<_>) =
            words.into_iter().partition(|(_, last)| last.is_wrong);
        for (text, _) in right {
            *votes.entry((text, agent)).or_default() -= 1;
        }
        for text in effective_rejections(wrong, directory, agent) {
            *votes.entry((text, agent)).or_default() += 1;
        }
    }
    let mut rejections = Overrides {
        settled: settled(files),
        own: own(given),
        ..Overrides::default()
    };
    let mut settled: HashSet<(String, &str)> = HashSet::new();
    for file in files {
        let of = |text: &String| (normalise(text), file.agent.as_str());
        settled.extend(file.examples.iter().chain(&file.counter_examples).map(of));
    }
    for (key, votes) in votes {
        if votes > 0 && !settled.contains(&key) {
            exclude(&mut rejections.refuted, &key.0, key.1);
        }
    }
    for file in files {
        for text in &file.counter_examples {
            let text = normalise(text);
            exclude(&mut rejections.refuted, &text, &file.agent);
            exclude(&mut rejections.by_files, &text, &file.agent);
        }
    }
    rejections
}

/// Maps each example in the files to its agent, omitting examples of several agents.
fn settled(files: &[ExampleFile]) -> HashMap<Box<str>, Box<str>> {
    let mut agents: HashMap<String, Option<&str>> = HashMap::new();
    for file in files {
        for text in &file.examples {
            let agent = Some(file.agent.as_str());
            let known = agents.entry(normalise(text)).or_insert(agent);
            if *known != agent {
                *known = None;
            }
        }
    }
    // A text of only punctuation normalises to the empty string.
    agents.remove("");
    let settled = agents.into_iter();
    let settled = settled.filter_map(|(text, agent)| Some((text.into_boxed_str(), agent?.into())));
    settled.collect()
}

/// Collects each caller's latest feedback per text. It applies only to that caller, so anonymous
/// feedback, which has many authors, is skipped.
fn own(given: &[FeedbackEntry]) -> HashMap<Box<str>, Vec<Own>> {
    let mut latest: BTreeMap<(String, &str), &FeedbackEntry> = BTreeMap::new();
    for given in given.iter().filter(|given| !given.who.is_empty()) {
        let key = (normalise(&given.text), given.who.as_str());
        let last = latest.entry(key).or_insert(given);
        if (last.when_ms, &last.id) < (given.when_ms, &given.id) {
            *last = given;
        }
    }
    let mut own: HashMap<Box<str>, Vec<Own>> = HashMap::new();
    for ((text, who), last) in latest {
        let wrong = last.agent.as_deref();
        let wrong = wrong.filter(|_| last.verdict == Verdict::Wrong);
        own.entry(text.into()).or_default().push(Own {
            who: who.into(),
            agent: last.correct_agent().map(Into::into),
            instead_of: wrong.map(Into::into),
        });
    }
    own
}

/// Selects which of a caller's rejections of one agent count: the newest. If they cover more than
/// half of the card's examples, those examples are exempt, so that one caller cannot disable an
/// agent for everyone.
fn effective_rejections(
    mut wrong: Vec<(String, LatestVerdict<'_>)>,
    directory: &Directory,
    agent: &str,
) -> impl Iterator<Item = String> {
    if !wrong.is_empty()
        && let Some(agent) = directory.agent(agent)
    {
        let skills = agent.card.skills.iter();
        let examples = skills.flat_map(|skill| &skill.examples);
        let examples: HashSet<String> = examples.map(|text| normalise(text)).collect();
        let is_example = |(text, _): &(String, LatestVerdict<'_>)| examples.contains(text);
        let refuted = wrong.iter().filter(|one| is_example(one)).count();
        if refuted > (examples.len() / 2).max(1) {
            wrong.retain(|one| !is_example(one));
        }
    }
    wrong.sort_by_key(|(_, last)| Reverse(last.when));
    wrong.into_iter().take(REFUTED_MAX).map(|(text, _)| text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(
        when_ms: u64,
        verdict: Verdict,
        agent: &str,
        should_be: Option<&str>,
    ) -> FeedbackEntry {
        FeedbackEntry {
            id: format!("e{when_ms}"),
            decision: "d".into(),
            who: "ada".into(),
            when_ms,
            verdict,
            agent: Some(agent.into()),
            should_be: should_be.map(str::to_owned),
            skill: None,
            text: "Fold a boat!".into(),
        }
    }

    #[test]
    fn a_wrong_agent_is_excluded_for_that_text_only() {
        let overrides = rejections(
            &Directory::default(),
            &[],
            &[given(1, Verdict::Wrong, "a", Some("b"))],
        );
        assert!(overrides.rejects("fold a boat", "a") && overrides.has("fold a boat"));
        assert!(!overrides.rejects("fold a boat", "b"));
        assert!(!overrides.rejects("fold a hat", "a"));
        assert_eq!(overrides.len(), 1);
    }

    #[test]
    fn the_latest_verdict_wins_in_any_input_order() {
        let mut all = [
            given(1, Verdict::Wrong, "a", Some("b")),
            given(2, Verdict::Wrong, "b", Some("a")),
            given(3, Verdict::Right, "a", None),
        ];
        for _ in 0..2 {
            let overrides = rejections(&Directory::default(), &[], &all);
            assert!(!overrides.rejects("fold a boat", "a"));
            assert!(overrides.rejects("fold a boat", "b"));
            all.reverse();
        }
    }

    fn by(who: &str, when_ms: u64, verdict: Verdict, text: &str) -> FeedbackEntry {
        FeedbackEntry {
            who: who.into(),
            text: text.into(),
            ..given(when_ms, verdict, "a", None)
        }
    }

    #[test]
    fn one_caller_does_not_refute_what_another_confirms() {
        let directory = Directory::default();
        let mut all = vec![
            by("ada", 1, Verdict::Right, "fold a boat"),
            by("eve", 2, Verdict::Wrong, "fold a boat"),
        ];
        assert!(rejections(&directory, &[], &all).is_empty());
        all.push(by("bob", 3, Verdict::Wrong, "Fold a boat"));
        assert!(rejections(&directory, &[], &all).rejects("fold a boat", "a"));
    }

    #[test]
    fn only_a_callers_newest_rejections_count() {
        let flood = |n| by("eve", n, Verdict::Wrong, &format!("question {n}"));
        let flood: Vec<FeedbackEntry> = (0..300).map(flood).collect();
        let overrides = rejections(&Directory::default(), &[], &flood);
        assert_eq!(overrides.len(), REFUTED_MAX);
        assert!(overrides.rejects("question 299", "a") && !overrides.rejects("question 279", "a"));
    }

    #[test]
    fn an_operators_file_outranks_feedback() {
        let file = |examples: &[&str], counter: &[&str]| ExampleFile {
            file: "routing/a.yaml".into(),
            agent: "a".into(),
            skill: None,
            examples: examples.iter().map(ToString::to_string).collect(),
            counter_examples: counter.iter().map(ToString::to_string).collect(),
        };
        let wrong = [given(9, Verdict::Wrong, "a", None)];
        let overrides = rejections(
            &Directory::default(),
            &[file(&["fold a boat"], &[])],
            &wrong,
        );
        assert!(overrides.is_empty() && overrides.by_files("fold a boat").is_empty());
        let right = [given(9, Verdict::Right, "a", None)];
        let overrides = rejections(
            &Directory::default(),
            &[file(&[], &["fold a boat"])],
            &right,
        );
        assert!(overrides.rejects("fold a boat", "a"));
        assert_eq!(
            overrides.by_files("fold a boat"),
            overrides.of("fold a boat")
        );
    }
}
