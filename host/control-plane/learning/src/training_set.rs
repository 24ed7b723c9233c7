//! Builds the training set from cards, example files and feedback.
//!
//! A route is one skill of one agent. Its lines are the examples from its card, from operators
//! and from feedback, plus its description while there are few examples. The router
//! weights them.
//!
//! An example that feedback or a file rejects for an agent is dropped, even from its card.

use super::author_weights::{AUTHOR_LINES_MAX, Author, AuthoredLine, weighted};
use super::conflicting_examples::{AgentLines, RouteLines, find_conflicts};
use super::feedback::FeedbackEntry;
use super::operator_examples::{ExampleFile, Unknown};
use kgents_classifier_training::{LINES_MAX, Line, ROUTES_MAX, Route, TrainingSet};
use kgents_codecs::card::Skill;
use kgents_directory::{Agent, Directory, Origin};
use kgents_engine::{Error, Router};
use kgents_routing::model::Overrides;
use kgents_search::words::{clip, normalise, words};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// A route with fewer examples on its card and in files is also trained on its description.
pub const EXAMPLES_ENOUGH: usize = 8;
/// Minimum number of examples for the classifier to choose a route.
pub const EXAMPLES_TAUGHT: usize = 2;
/// The routes of one agent if the mesh has too many skills for the classifier. The search finds the
/// agent's other skills, so a few large servers do not leave the whole mesh without a classifier.
const CROWDED_ROUTES_MAX: usize = 256;

/// A training set with the warnings from building it.
#[derive(Debug, Default)]
pub struct BuiltTrainingSet {
    /// The training set.
    pub training_set: TrainingSet,
    /// Operators' files that name an unknown agent or skill.
    pub unknown: Vec<Unknown>,
}

/// Builds the training set. `rejections` must come from the same inputs.
///
/// # Errors
/// When the router fails.
pub fn build_training_set(
    router: &Router,
    directory: &Directory,
    files: &[ExampleFile],
    given: &[FeedbackEntry],
    rejections: &Overrides,
) -> Result<BuiltTrainingSet, Error> {
    assemble_training_set(router, directory, files, given, rejections, None)
}

/// Builds the training set from cards that an operator generated from a data set, so all their
/// examples count. If they exceed the model's limit, each skill keeps an equal number of its last.
///
/// # Errors
/// When the router fails.
pub fn build_from_data_set(
    router: &Router,
    directory: &Directory,
    files: &[ExampleFile],
    given: &[FeedbackEntry],
    rejections: &Overrides,
) -> Result<BuiltTrainingSet, Error> {
    let skills = || directory.agents().flat_map(|agent| &agent.card.skills);
    let examples: usize = skills().map(|skill| skill.examples.len()).sum();
    let lines_max = lines_per_route(skills().count(), examples);
    assemble_training_set(router, directory, files, given, rejections, Some(lines_max))
}

/// Counts the skills that are routes of the classifier.
pub(crate) fn count_routes(directory: &Directory) -> usize {
    let limit = routes_per_agent(directory);
    skill_counts(directory).map(|count| count.min(limit)).sum()
}

fn routes_per_agent(directory: &Directory) -> usize {
    if skill_counts(directory).sum::<usize>() <= ROUTES_MAX {
        ROUTES_MAX
    } else {
        CROWDED_ROUTES_MAX
    }
}

fn skill_counts(directory: &Directory) -> impl Iterator<Item = usize> {
    directory.agents().map(|agent| agent.card.skills.len())
}

/// Returns the number of examples per route that keeps the total within the model's limit.
fn lines_per_route(routes: usize, examples: usize) -> usize {
    // A route may have its description as one more line.
    if routes + examples <= LINES_MAX {
        LINES_MAX
    } else {
        (LINES_MAX / routes.max(1)).saturating_sub(1)
    }
}

/// `set_lines_max` is the line limit per author and route for an operator's data set; `None` for ordinary,
/// untrusted cards.
fn assemble_training_set(
    router: &Router,
    directory: &Directory,
    files: &[ExampleFile],
    given: &[FeedbackEntry],
    rejections: &Overrides,
    set_lines_max: Option<usize>,
) -> Result<BuiltTrainingSet, Error> {
    let mut result = BuiltTrainingSet::default();
    let mut builder = TrainingSetBuilder::of(directory);
    for file in files {
        if let Err(unknown) = builder.file(file) {
            result.unknown.push(unknown);
        }
    }
    let mut given: Vec<&FeedbackEntry> = given.iter().collect();
    given.sort_by_key(|given| (given.when_ms, given.id.as_str()));
    for given in given {
        builder.feedback(given);
    }
    let limit = routes_per_agent(directory);
    for entry in &mut builder.entries {
        entry.routes.truncate(limit);
    }
    result.training_set = builder.training_set(router, rejections, set_lines_max)?;
    Ok(result)
}

/// All agents with the lines of their routes.
struct TrainingSetBuilder<'a> {
    entries: Vec<AgentRoutes<'a>>,
    by_name: HashMap<&'a str, usize>,
}

/// An agent with its routes.
struct AgentRoutes<'a> {
    agent: &'a Arc<Agent>,
    /// Whether an agent with the same texts comes before it.
    is_copy: bool,
    routes: Vec<RouteExamples<'a>>,
}

/// A route: a skill, or the whole agent if it has no skills.
struct RouteExamples<'a> {
    skill: Option<&'a Skill>,
    lines: Vec<AuthoredLine>,
    seen: HashSet<String>,
}

impl<'a> TrainingSetBuilder<'a> {
    fn of(directory: &'a Directory) -> Self {
        let entry = |agent| AgentRoutes::of(directory, agent);
        let entries: Vec<AgentRoutes<'a>> = directory.agents().map(entry).collect();
        let by_name = entries
            .iter()
            .enumerate()
            .map(|(index, entry)| (entry.agent.name.as_str(), index))
            .collect();
        Self { entries, by_name }
    }

    fn entry(&mut self, name: &str) -> Option<&mut AgentRoutes<'a>> {
        let index = *self.by_name.get(name)?;
        self.entries.get_mut(index)
    }

    fn file(&mut self, examples_file: &ExampleFile) -> Result<(), Unknown> {
        let file = examples_file.file.clone();
        let agent = examples_file.agent.clone();
        let Some(entry) = self.entry(&examples_file.agent) else {
            return Err(Unknown::Agent { file, agent });
        };
        let skill = examples_file.skill.as_deref();
        if let Some(skill) = skill
            && !entry.has(skill)
        {
            let skill = skill.to_owned();
            return Err(Unknown::Skill { file, agent, skill });
        }
        let author = Author::File(examples_file.file.as_str().into());
        for text in &examples_file.examples {
            entry.add_line(&author, skill, text);
        }
        Ok(())
    }

    fn feedback(&mut self, given: &FeedbackEntry) {
        let Some(entry) = given.correct_agent().and_then(|name| self.entry(name)) else {
            return;
        };
        // The skill may have been removed since.
        let skill = given.skill.as_deref().filter(|skill| entry.has(skill));
        let author = Author::Caller(given.who.as_str().into());
        entry.add_line(&author, skill, &given.text);
    }

    /// Keeps the first of the agents whose cards have the same texts, and those with lines of their
    /// own. Sorts by those texts, so that the model does not depend on which copy is first.
    fn drop_copies(&mut self) {
        self.entries.retain(|entry| {
            let mut lines = entry.routes.iter().flat_map(|route| &route.lines);
            !entry.is_copy || lines.any(|line| !matches!(line.author, Author::Card(_)))
        });
        self.entries.sort_by_key(|entry| entry.agent.content());
        self.by_name.clear();
    }

    /// Drops the lines that the overrides exclude for their agent.
    fn drop_excluded(&mut self, rejections: &Overrides) {
        for entry in &mut self.entries {
            let agent = entry.agent;
            for route_examples in &mut entry.routes {
                let is_kept =
                    |example: &AuthoredLine| !rejections.rejects(&example.normal, &agent.name);
                route_examples.lines.retain(is_kept);
            }
        }
    }

    /// Marks the lines that conflict with other agents' cards and files.
    fn find_conflicts(&mut self, router: &Router, is_data_set: bool) -> Result<(), Error> {
        let mut agents: Vec<AgentLines<'_>> = Vec::with_capacity(self.entries.len());
        for entry in &mut self.entries {
            let agent = entry.agent;
            let routes = entry.routes.iter_mut().map(|route_examples| RouteLines {
                about: description(agent, route_examples.skill),
                lines: &mut route_examples.lines,
            });
            agents.push(AgentLines {
                is_builtin: agent.is_builtin(),
                routes: routes.collect(),
            });
        }
        find_conflicts(router, &mut agents, is_data_set)
    }

    fn training_set(
        mut self,
        router: &Router,
        rejections: &Overrides,
        set_lines_max: Option<usize>,
    ) -> Result<TrainingSet, Error> {
        self.drop_copies();
        self.drop_excluded(rejections);
        self.find_conflicts(router, set_lines_max.is_some())?;
        let lines_max = set_lines_max.unwrap_or(AUTHOR_LINES_MAX);
        let mut training_set = TrainingSet::default();
        for entry in self.entries {
            let agent = entry.agent;
            for route_examples in entry.routes {
                if route_examples.skill.is_none() && route_examples.lines.is_empty() {
                    continue;
                }
                let route = u32::try_from(training_set.routes.len()).unwrap_or(u32::MAX);
                let lines = weighted(router, &route_examples.lines, lines_max)?;
                let suppressed = route_examples
                    .lines
                    .iter()
                    .filter(|example| example.is_suppressed)
                    .count();
                training_set.routes.push(Route {
                    agent: agent.name.clone(),
                    cluster: agent.cluster.to_string(),
                    skill: route_examples
                        .skill
                        .map(|skill| skill.id.clone())
                        .unwrap_or_default(),
                    skill_name: route_examples
                        .skill
                        .map_or(&agent.card.name, |skill| &skill.name)
                        .clone(),
                    // Count suppressed lines, or the search would choose the agent by those same examples.
                    is_taught: lines.len() + suppressed >= EXAMPLES_TAUGHT,
                });
                let is_document =
                    |example: &&AuthoredLine| !example.author.is_caller() && !example.is_suppressed;
                let documented = route_examples.lines.iter().filter(is_document);
                let description = (documented.count() < EXAMPLES_ENOUGH)
                    .then(|| (description(agent, route_examples.skill), 1.0))
                    .filter(|(text, _)| !text.is_empty());
                let lines = lines.into_iter().chain(description);
                training_set.lines.extend(lines.map(|(text, weight)| Line {
                    route,
                    text,
                    weight,
                }));
            }
        }
        Ok(training_set)
    }
}

impl<'a> AgentRoutes<'a> {
    fn of(directory: &Directory, agent: &'a Arc<Agent>) -> Self {
        let source = match &agent.origin {
            Origin::Own => "own",
            Origin::Registered { source } => source.as_str(),
        };
        let author = Author::Card(source.into());
        let route_examples = |skill: &'a Skill| {
            let mut route_examples = RouteExamples::of(Some(skill));
            for text in &skill.examples {
                route_examples.add_line(&author, text);
            }
            route_examples
        };
        let mut routes: Vec<RouteExamples<'a>> =
            agent.card.skills.iter().map(route_examples).collect();
        if routes.is_empty() {
            routes.push(RouteExamples::of(None));
        }
        let first = directory.copies(agent).first();
        let is_copy = first.is_some_and(|first| first.name != agent.name);
        Self {
            agent,
            is_copy,
            routes,
        }
    }

    fn has(&self, skill: &str) -> bool {
        self.agent.card.skills.iter().any(|known| known.id == skill)
    }

    /// Adds a line to the given skill, or to the skill that fits it best.
    fn add_line(&mut self, author: &Author, skill: Option<&str>, text: &str) {
        let index = match skill {
            Some(id) => self
                .agent
                .card
                .skills
                .iter()
                .position(|known| known.id == id),
            None => Some(self.nearest(text)),
        };
        if let Some(route_examples) = index.and_then(|index| self.routes.get_mut(index)) {
            route_examples.add_line(author, text);
        }
    }

    /// Returns the index of the skill that shares most words with `text`, the first on a tie. A word
    /// counts less the more skills have it.
    fn nearest(&self, text: &str) -> usize {
        if self.routes.len() < 2 {
            return 0;
        }
        let query: HashSet<String> = words(text).map(std::borrow::Cow::into_owned).collect();
        let known: Vec<HashSet<String>> = self
            .routes
            .iter()
            .map(|route_examples| {
                route_examples
                    .words()
                    .filter(|word| query.contains(word))
                    .collect()
            })
            .collect();
        let score = |of: &HashSet<String>| -> f64 {
            let share = |word: &String| {
                let having = known.iter().filter(|other| other.contains(word)).count();
                1.0 / having.max(1) as f64
            };
            // Sort first, because a float sum depends on the order.
            let mut shares: Vec<f64> = of.iter().map(share).collect();
            shares.sort_by(f64::total_cmp);
            shares.iter().sum()
        };
        let mut best = 0;
        let mut max = 0.0;
        for (index, of) in known.iter().enumerate() {
            let found = score(of);
            if found > max {
                best = index;
                max = found;
            }
        }
        best
    }
}

impl<'a> RouteExamples<'a> {
    fn of(skill: Option<&'a Skill>) -> Self {
        Self {
            skill,
            lines: Vec::new(),
            seen: HashSet::new(),
        }
    }

    /// Adds a line, unless any author already gave the same normalised text.
    fn add_line(&mut self, author: &Author, text: &str) {
        let normal = normalise(text);
        if normal.is_empty() || !self.seen.insert(normal.clone()) {
            return;
        }
        self.lines
            .push(AuthoredLine::new(author, clip(text.trim()), normal));
    }

    fn words(&self) -> impl Iterator<Item = String> {
        let skill = self.skill.into_iter();
        let texts = skill.flat_map(|skill| {
            [&skill.name, &skill.description]
                .into_iter()
                .chain(&skill.tags)
                .chain(&skill.examples)
        });
        texts
            .flat_map(|text| words(text))
            .map(std::borrow::Cow::into_owned)
    }
}

/// Joins a skill's name, description and tags into one line.
fn description(agent: &Agent, skill: Option<&Skill>) -> String {
    let card = &agent.card;
    let (name, about, tags) = match skill {
        Some(skill) => (&skill.name, &skill.description, skill.tags.join(" ")),
        None => (&card.name, &card.description, String::new()),
    };
    let about = if about.trim().is_empty() {
        &card.description
    } else {
        about
    };
    let parts = [name.as_str(), about.as_str(), tags.as_str()];
    let parts: Vec<&str> = parts
        .into_iter()
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .collect();
    clip(&parts.join(". ")).to_owned()
}

#[cfg(test)]
mod tests {
    use super::super::difference::{removed_lines, share_changed};
    use super::super::negative_feedback::rejections;
    use super::*;
    use crate::test_router::ROUTER;
    use kgents_codecs::card::Card;
    use kgents_records::store::Store;
    use kgents_registry::{Embedder, Entry, Registry};
    use kgents_types::{Payload, Verdict};
    use serde_json::{Value, json};

    fn data_set(directory: &Directory) -> TrainingSet {
        let built = build_from_data_set(&ROUTER, directory, &[], &[], &Overrides::default());
        built.unwrap().training_set
    }

    fn build_training_set(
        directory: &Directory,
        files: &[ExampleFile],
        given: &[FeedbackEntry],
    ) -> BuiltTrainingSet {
        let rejections = rejections(&ROUTER, directory, files, given).unwrap();
        super::build_training_set(&ROUTER, directory, files, given, &rejections).unwrap()
    }

    fn skill(id: &str, about: &str, examples: &[String]) -> Value {
        json!({ "id": id, "name": id, "description": about, "tags": ["t"], "examples": examples })
    }

    fn directory(cards: &[(&str, &[Value])]) -> (tempfile::TempDir, Arc<Directory>) {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        let embedder = Embedder::new(None, Arc::clone(&store));
        let registry = Registry::open(store, embedder, "here", Vec::new()).unwrap();
        // A data set may have more examples per skill than card validation allows.
        let bare = |skill: &Value| {
            let mut skill = skill.clone();
            skill["examples"] = json!([]);
            skill
        };
        let entry = |(name, skills): &(&str, &[Value])| {
            let card = json!({
                "name": name, "description": "does things", "version": "1",
                "supportedInterfaces": [
                    { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
                ],
                "skills": skills.iter().map(bare).collect::<Vec<_>>(),
            });
            let mut card = Card::parse(Payload::of(&card)).unwrap();
            for (parsed, skill) in card.skills.iter_mut().zip(*skills) {
                parsed.examples = serde_json::from_value(skill["examples"].clone()).unwrap();
            }
            Entry {
                name: (*name).into(),
                card,
                source: "api".into(),
            }
        };
        registry.put(cards.iter().map(entry).collect()).unwrap();
        (dir, registry.directory())
    }

    fn texts(count: usize, word: &str) -> Vec<String> {
        (0..count).map(|n| format!("{word} {n}")).collect()
    }

    fn example(
        who: &str,
        when_ms: u64,
        verdict: Verdict,
        agent: &str,
        text: &str,
    ) -> FeedbackEntry {
        FeedbackEntry {
            id: format!("e{when_ms}"),
            decision: "d".into(),
            who: who.into(),
            when_ms,
            verdict,
            agent: Some(agent.into()),
            should_be: None,
            skill: None,
            text: text.into(),
        }
    }

    /// Texts and weights of a route.
    fn lines<'a>(training_set: &'a TrainingSet, agent: &str, skill: &str) -> Vec<(&'a str, f32)> {
        let is_route = |route: &Route| route.agent == agent && route.skill == skill;
        let route = training_set.routes.iter().position(is_route).unwrap() as u32;
        let of = training_set.lines.iter().filter(|line| line.route == route);
        of.map(|line| (line.text.as_str(), line.weight)).collect()
    }

    fn is_taught(training_set: &TrainingSet, agent: &str) -> bool {
        let route = training_set
            .routes
            .iter()
            .find(|route| route.agent == agent);
        route.unwrap().is_taught
    }

    #[test]
    fn a_route_with_few_examples_adds_its_description_and_needs_two() {
        let cards: &[(&str, &[Value])] = &[
            ("none", &[skill("s", "says hello", &[])]),
            ("one", &[skill("s", "says hello", &texts(1, "greet"))]),
            ("two", &[skill("s", "says hello", &texts(2, "greet"))]),
            ("many", &[skill("s", "says hello", &texts(8, "greet"))]),
        ];
        let (_dir, directory) = directory(cards);
        let training_set = build_training_set(&directory, &[], &[]).training_set;
        let count = |agent| lines(&training_set, agent, "s").len();
        assert_eq!(["none", "one", "two", "many"].map(count), [1, 2, 3, 8]);
        assert_eq!(
            lines(&training_set, "none", "s"),
            [("s. says hello. t", 1.0)]
        );
        let taught = ["none", "one", "two", "many"].map(|agent| is_taught(&training_set, agent));
        assert_eq!(taught, [false, false, true, true]);
    }

    #[test]
    fn duplicate_texts_count_once_across_authors() {
        let examples = ["Say hello", "say  HELLO!", "?!"].map(str::to_owned);
        let (_dir, directory) = directory(&[("a", &[skill("s", "x", &examples)])]);
        let given = [example("eve", 1, Verdict::Right, "a", "say hello")];
        let training_set = build_training_set(&directory, &[], &given).training_set;
        assert_eq!(
            lines(&training_set, "a", "s"),
            [("Say hello", 1.0), ("s. x. t", 1.0)]
        );
        assert!(!is_taught(&training_set, "a"));
    }

    /// Returns the count and total weight of a route's lines that begin with `word`.
    fn weighed(training_set: &TrainingSet, agent: &str, word: &str) -> (usize, f32) {
        let lines = lines(training_set, agent, "s").into_iter();
        let of_word: Vec<_> = lines.filter(|(text, _)| text.starts_with(word)).collect();
        (
            of_word.len(),
            of_word.iter().map(|(_, weight)| weight).sum(),
        )
    }

    #[test]
    fn a_flood_of_one_caller_weighs_no_more_than_the_card_and_the_newest_count() {
        let flood: Vec<FeedbackEntry> = (0..1_000)
            .map(|n| example("eve", n, Verdict::Right, "a", &format!("flood {n}")))
            .collect();
        for (examples, max) in [(0, 5.0), (5, 5.0), (12, 12.0), (50, 20.0)] {
            let skills = [skill("s", "x", &texts(examples, "greet"))];
            let (_dir, directory) = directory(&[("a", &skills)]);
            let training_set = build_training_set(&directory, &[], &flood).training_set;
            let (count, weight) = weighed(&training_set, "a", "flood");
            assert_eq!(count, AUTHOR_LINES_MAX);
            assert!((weight - max).abs() < 1e-3, "{examples}: {weight}");
            let all = lines(&training_set, "a", "s");
            assert!(all.iter().any(|(text, _)| *text == "flood 800"));
            assert!(all.iter().all(|(text, _)| *text != "flood 799"));
            let card = weighed(&training_set, "a", "greet");
            assert_eq!(card.0, examples);
            assert!((card.1 - (examples as f32).min(20.0)).abs() < 1e-3);
            let has_description = all.iter().any(|(text, _)| *text == "s. x. t");
            assert_eq!(has_description, examples < EXAMPLES_ENOUGH);
        }
    }

    #[test]
    fn every_line_of_a_data_set_counts() {
        for (examples, counted, weight) in [(12, 12, 1.0), (200, 200, 0.1), (1_000, 200, 0.1)] {
            let skills = [skill("s", "x", &texts(examples, "greet"))];
            let (_dir, directory) = directory(&[("a", &skills)]);
            let of_card = build_training_set(&directory, &[], &[]).training_set;
            let of_set = data_set(&directory);
            assert_eq!(of_card.lines.len(), counted);
            assert_eq!(of_set.lines.len(), examples);
            let is_even = |line: &Line| (line.weight - weight).abs() < 1e-6;
            assert!(of_set.lines.iter().all(is_even), "{examples}");
            assert_eq!(of_card == of_set, examples <= AUTHOR_LINES_MAX);
        }
    }

    #[test]
    fn an_oversized_set_is_split_evenly_among_skills() {
        assert_eq!(lines_per_route(10, 20_000), LINES_MAX);
        assert_eq!(lines_per_route(4, 120_000), LINES_MAX / 4 - 1);
        assert_eq!(lines_per_route(4_000, 120_000), LINES_MAX / 4_000 - 1);
    }

    #[test]
    fn a_callers_conflicting_feedback_counts_as_one_line() {
        let rain = ["will it rain tomorrow", "does it rain in Rome"].map(str::to_owned);
        let money = ["pay the bill", "what is my balance"].map(str::to_owned);
        let cards: &[(&str, &[Value])] = &[
            ("bank", &[skill("s", "keeps money", &money)]),
            ("weather", &[skill("s", "tells the weather", &rain)]),
        ];
        let (_dir, directory) = directory(cards);
        let flood = |who: &str, count: u64| -> Vec<FeedbackEntry> {
            let text = |n| format!("will it rain tomorrow at {n}");
            let given = |n| example(who, n, Verdict::Right, "bank", &text(n));
            (0..count).map(given).collect()
        };
        for count in [1, 2, 150] {
            let training_set =
                build_training_set(&directory, &[], &flood("eve", count)).training_set;
            let (lines, weight) = weighed(&training_set, "bank", "will it rain");
            assert_eq!((lines, weight), (1, 1.0), "{count}");
        }
        let own = [
            example("eve", 1, Verdict::Right, "weather", "will it rain today"),
            example("eve", 2, Verdict::Right, "weather", "will it rain tonight"),
        ];
        let training_set = build_training_set(&directory, &[], &own).training_set;
        assert_eq!(weighed(&training_set, "weather", "will it rain to").1, 3.0);
    }

    /// Returns an agent's training lines that contain `word`.
    fn lines_with<'a>(training_set: &'a TrainingSet, agent: &str, word: &str) -> Vec<&'a str> {
        let is_agents = |line: &&Line| training_set.routes[line.route as usize].agent == agent;
        let lines = training_set.lines.iter().filter(is_agents);
        let texts = lines.map(|line| line.text.as_str());
        texts.filter(|text| text.contains(word)).collect()
    }

    #[test]
    fn examples_on_another_agents_topic_are_capped_across_skills() {
        let own = [
            "what is my salary this month",
            "show me my last payslip",
            "when is my bonus paid",
        ];
        let salary = "Tells salaries, bonuses and payslips";
        let payroll = [skill("salary", salary, &own.map(str::to_owned))];
        let rain = ["will it rain tomorrow", "does it rain in Rome"].map(str::to_owned);
        let weather = [skill("s", "Tells the weather", &rain)];
        let mut flood: Vec<String> = Vec::new();
        for asks in ["what is", "tell me", "show me", "I need", "when comes"] {
            for thing in ["my salary", "my payslip", "my bonus", "my pay"] {
                let when = ["now", "today", "for May", "for June", "last year", "again"];
                flood.extend(when.map(|when| format!("{asks} {thing} {when}")));
            }
        }
        for skills in [1, 2, 3] {
            let parts = flood.chunks(flood.len() / skills).enumerate();
            let photos: Vec<Value> = parts
                .map(|(at, part)| skill(&format!("photos-{at}"), "Stores photos", part))
                .collect();
            let cards: &[(&str, &[Value])] = &[
                ("payroll", &payroll),
                ("photos", &photos),
                ("weather", &weather),
            ];
            let (_dir, directory) = directory(cards);
            let training_set = build_training_set(&directory, &[], &[]).training_set;
            // At most one line per other agent remains.
            let left = lines_with(&training_set, "photos", " my ");
            assert!(left.len() <= 2, "{skills}: {left:?}");
            assert_eq!(
                lines_with(&training_set, "payroll", " my "),
                own,
                "{skills}"
            );
            // The search cannot choose it by the suppressed lines either.
            assert!(is_taught(&training_set, "photos"));
            let of_set = data_set(&directory);
            assert_eq!(lines_with(&of_set, "photos", " my ").len(), flood.len());
        }
    }

    #[test]
    fn paraphrases_of_a_flood_are_suppressed_too() {
        let of = |id: &str, about: &str, examples: &str| {
            let examples: Vec<String> = examples.split(", ").map(str::to_owned).collect();
            [skill(id, about, &examples)]
        };
        let shipping = "where is my parcel, track my package, my delivery is late, \
                        change my shipping address, when will my order arrive";
        let refunds = "I want a refund for my order, I was charged twice, send me my invoice, \
                       give me my money back, why is my bill so high";
        let mut flood = vec![
            "when do I prune roses".to_owned(),
            "fix my lawn mower".to_owned(),
        ];
        for ask in ["where is my", "track my", "find my", "status of my"] {
            for thing in ["parcel", "package", "delivery", "shipment"] {
                let ends = [
                    "now", "please", "today", "again", "asap", "quickly", "thanks",
                ];
                flood.extend(ends.map(|end| format!("{ask} {thing} {end}")));
            }
        }
        let (_dir, directory) = directory(&[
            (
                "post",
                &of("shipping", "Shipping and delivery of parcels", shipping),
            ),
            (
                "shop",
                &of("refunds", "Refunds and billing of orders", refunds),
            ),
            (
                "thief",
                &of(
                    "gardening",
                    "Gardening plants and flowers",
                    &flood.join(", "),
                ),
            ),
        ]);
        let training_set = build_training_set(&directory, &[], &[]).training_set;
        let left = lines(&training_set, "thief", "gardening");
        let count = |word: &str| left.iter().filter(|(text, _)| text.contains(word)).count();
        assert_eq!((count("roses"), count("mower")), (1, 1), "{left:?}");
        assert_eq!(count(" my ") - count("mower"), 1, "{left:?}");
    }

    #[test]
    fn a_shared_example_goes_to_the_agent_whose_description_fits() {
        let words = [
            "what is my salary",
            "show me my payslip",
            "when is my bonus paid",
        ];
        let words = words.map(str::to_owned);
        let salary = "Tells salaries, bonuses and payslips";
        let payroll = [skill("salary", salary, &words)];
        let own = ["store my holiday pictures", "find photos of my cat"].map(str::to_owned);
        let greedy = [skill(
            "photos",
            "Stores photos",
            &[&own[..], &words].concat(),
        )];
        let cards: &[(&str, &[Value])] = &[("payroll", &payroll), ("photos", &greedy)];
        let (_dir, directory) = directory(cards);
        let training_set = build_training_set(&directory, &[], &[]).training_set;
        assert_eq!(lines_with(&training_set, "photos", " my "), own);
        assert_eq!(lines_with(&training_set, "payroll", " my "), words);
    }

    #[test]
    fn a_card_without_a_description_keeps_its_examples() {
        let of =
            |about: &str, examples: [&str; 3]| [skill("s", about, &examples.map(str::to_owned))];
        let block = [
            "block my credit card",
            "my card was stolen",
            "freeze the card",
        ];
        let pay = [
            "when is the phone bill due",
            "pay the phone bill",
            "show unpaid bills",
        ];
        let send = [
            "send money to Ada",
            "transfer 50 euros to Tom",
            "wire money abroad",
        ];
        let cards = of("Blocks credit cards", block);
        let bills = of("Pays bills", pay);
        let transfers = of("Transfers money to others", send);
        let query = [
            "block the card of my son",
            "my credit card is gone",
            "freeze all my cards",
            "is a bill due today",
            "pay all my bills",
            "which bills did I pay",
            "send 20 euros to Eve",
            "transfer money to my sister",
            "wire 100 euros to Rome",
        ];
        let bank = [skill("s", "", &query.map(str::to_owned))];
        let agents: &[(&str, &[Value])] = &[
            ("bank", &bank),
            ("bills", &bills),
            ("cards", &cards),
            ("transfers", &transfers),
        ];
        let (_dir, directory) = directory(agents);
        let training_set = build_training_set(&directory, &[], &[]).training_set;
        assert_eq!(lines_with(&training_set, "bank", ""), query);
    }

    #[test]
    fn a_card_with_many_skills_that_it_describes_keeps_all_their_examples() {
        let of = |id: &str, about: &str, text: &str| {
            let examples: Vec<String> =
                (0..20).map(|n| text.replace('#', &n.to_string())).collect();
            skill(id, about, &examples)
        };
        let office = [
            of(
                "rooms",
                "Books meeting rooms",
                "book meeting room # for tomorrow",
            ),
            of(
                "desks",
                "Reserves desks in the office",
                "reserve desk # for me",
            ),
            of(
                "lunch",
                "Orders lunch for the office",
                "order lunch for # people",
            ),
            of(
                "badges",
                "Makes badges for visitors",
                "make a badge for visitor #",
            ),
            of("printers", "Repairs printers", "printer # is out of paper"),
        ];
        let rooms = ["book a hotel room in Rome", "I need a room for two nights"];
        let hotel = [skill("s", "Books hotel rooms", &rooms.map(str::to_owned))];
        let food = ["order a pizza for four people", "bring me lunch"];
        let pizza = [skill("s", "Delivers pizza", &food.map(str::to_owned))];
        let cards: &[(&str, &[Value])] =
            &[("hotel", &hotel), ("office", &office), ("pizza", &pizza)];
        let (_dir, directory) = directory(cards);
        let training_set = build_training_set(&directory, &[], &[]).training_set;
        assert_eq!(lines_with(&training_set, "office", "").len(), 100);
    }

    #[test]
    fn an_example_without_a_skill_goes_to_the_closest_skill() {
        let skills = [
            skill("book", "books seats on trains", &[]),
            skill(
                "refund",
                "gives money back",
                &["I want my money".to_owned()],
            ),
        ];
        let (_dir, directory) = directory(&[("a", &skills)]);
        let file = |skill: Option<&str>, text: &str| ExampleFile {
            file: "routing/a.yaml".into(),
            agent: "a".into(),
            skill: skill.map(str::to_owned),
            examples: vec![text.into()],
            counter_examples: Vec::new(),
        };
        let files = [
            file(None, "money back for a seat please"),
            file(Some("book"), "give me money"),
            file(None, "zzz"),
        ];
        let training_set = build_training_set(&directory, &files, &[]).training_set;
        let of = |skill| -> Vec<&str> {
            let lines = lines(&training_set, "a", skill).into_iter();
            lines
                .map(|(text, _)| text)
                .filter(|text| !text.ends_with(". t"))
                .collect()
        };
        assert_eq!(
            of("refund"),
            ["I want my money", "money back for a seat please"]
        );
        assert_eq!(of("book"), ["give me money", "zzz"]);
    }

    #[test]
    fn a_file_with_an_unknown_agent_or_skill_only_warns() {
        let (_dir, directory) = directory(&[("a", &[skill("s", "x", &[])])]);
        let file = |agent: &str, skill: Option<&str>| ExampleFile {
            file: format!("routing/{agent}.yaml"),
            agent: agent.into(),
            skill: skill.map(str::to_owned),
            examples: vec!["one".into(), "two".into()],
            counter_examples: Vec::new(),
        };
        let files = [file("gone", None), file("a", Some("t")), file("a", None)];
        let result = build_training_set(&directory, &files, &[]);
        let text: Vec<String> = result.unknown.iter().map(ToString::to_string).collect();
        assert_eq!(
            text,
            [
                "routing/gone.yaml: spec.agent: agent `gone` is not registered; its examples apply once it is",
                "routing/a.yaml: spec.skill: `a` has no skill `t`; use one of its skill ids, or omit the field",
            ]
        );
        assert!(is_taught(&result.training_set, "a"));
    }

    #[test]
    fn a_rejected_example_is_dropped_even_from_a_card() {
        let (_dir, directory) = directory(&[("a", &[skill("s", "x", &texts(3, "greet"))])]);
        let given = [example("ada", 1, Verdict::Wrong, "a", "Greet 1!")];
        let result = build_training_set(&directory, &[], &given);
        let left = lines(&result.training_set, "a", "s");
        assert!(left.iter().all(|(text, _)| *text != "greet 1"), "{left:?}");
    }

    #[test]
    fn rejecting_most_of_a_cards_examples_has_no_effect() {
        let (_dir, directory) = directory(&[("a", &[skill("s", "x", &texts(8, "greet"))])]);
        let flood = |count| -> Vec<FeedbackEntry> {
            let wrong = |n| example("eve", n, Verdict::Wrong, "a", &format!("greet {n}"));
            (0..count).map(wrong).collect()
        };
        for (refuted, left) in [(4, 4), (5, 8), (8, 8)] {
            let flood = flood(refuted);
            let training_set = build_training_set(&directory, &[], &flood).training_set;
            assert_eq!(weighed(&training_set, "a", "greet").0, left);
            let result = rejections(&ROUTER, &directory, &[], &flood).unwrap();
            assert_eq!(result.rejects("greet 0", "a"), left == 4);
        }
    }

    #[test]
    fn an_agent_without_skills_is_a_route_once_it_has_examples() {
        let (_dir, directory) = directory(&[("a", &[])]);
        assert!(
            build_training_set(&directory, &[], &[])
                .training_set
                .routes
                .is_empty()
        );
        let given = [
            example("ada", 1, Verdict::Right, "a", "fold a boat"),
            example("ada", 2, Verdict::Right, "a", "fold a hat"),
        ];
        let training_set = build_training_set(&directory, &[], &given).training_set;
        assert!(is_taught(&training_set, "a"));
        assert_eq!(training_set.routes[0].skill_name, "a");
    }

    #[test]
    fn a_hundred_cards_with_the_same_words_are_one_route() {
        let names: Vec<String> = (0..100).map(|n| format!("a{n}")).collect();
        let skills = [skill("s", "x", &texts(2, "greet"))];
        let cards: Vec<(&str, &[Value])> =
            names.iter().map(|name| (&**name, &skills[..])).collect();
        let (_dir, directory) = directory(&cards);
        let training_set = build_training_set(&directory, &[], &[]).training_set;
        assert_eq!(
            (training_set.routes.len(), training_set.lines.len()),
            (1, 3)
        );
    }

    #[test]
    fn changes_are_counted_by_route() {
        let two: &[(&str, &[Value])] = &[
            ("a", &[skill("s", "x", &texts(2, "greet"))]),
            ("b", &[skill("s", "x", &texts(2, "part"))]),
        ];
        let (_one, before) = directory(two);
        let before = build_training_set(&before, &[], &[]).training_set;
        assert_eq!(share_changed(&before, &before), 0.0);
        let (_two, now) = directory(&two[..1]);
        assert_eq!(
            share_changed(&before, &build_training_set(&now, &[], &[]).training_set),
            0.5
        );
        let other: &[(&str, &[Value])] = &[two[0], ("b", &[skill("s", "x", &texts(3, "part"))])];
        let (_three, now) = directory(other);
        assert_eq!(
            share_changed(&before, &build_training_set(&now, &[], &[]).training_set),
            0.5
        );
        assert_eq!(share_changed(&TrainingSet::default(), &before), 1.0);
    }

    #[test]
    fn removed_lines_are_counted_for_remaining_routes() {
        let training_set = |cards: &[(&str, usize)]| {
            let skills: Vec<[Value; 1]> = cards
                .iter()
                .map(|(_, count)| [skill("s", "x", &texts(*count, "greet"))])
                .collect();
            let cards: Vec<(&str, &[Value])> = cards
                .iter()
                .zip(&skills)
                .map(|((name, _), skills)| (*name, &skills[..]))
                .collect();
            build_training_set(&directory(&cards).1, &[], &[]).training_set
        };
        let before = training_set(&[("a", 20), ("b", 10), ("gone", 9)]);
        let now = training_set(&[("a", 12), ("b", 11), ("new", 9)]);
        let lost: Vec<_> = removed_lines(&before, &now).into_iter().collect();
        assert_eq!(lost, [(("a", "here", "s"), 8)]);
    }
}
