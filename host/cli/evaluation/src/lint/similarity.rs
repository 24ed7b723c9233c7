//! Compares agents by the cosine similarity of their texts, to find near-duplicates and
//! examples that contradict their description.

use std::collections::BTreeMap;
use std::sync::Arc;

use kgents_classifier_training::RouteReport;
use kgents_codecs::Skill;
use kgents_directory::Agent;

use super::{Finding, Kind, abbreviated_list};
use crate::lines::clipped;
use crate::progress::{ProgressSink, Step};
use crate::trial::Trial;
use crate::vector::{dot, unit};

/// Minimum cosine between two agents' texts for them to count as near-duplicates. Chosen by
/// judgement to flag copies but not related agents; not fitted.
const ALIKE_SENTENCES: f32 = 0.85;
/// The near-duplicate threshold for the static encoder, whose cosines are higher.
const ALIKE_WORDS: f32 = 0.92;
/// How much closer, in cosine, an example must be to another agent's description than to its own to
/// contradict its card. Descriptions and questions are worded differently, so noise is large: the
/// 243 consistent examples of the router's calibration set reach .36.
const NEARER_SENTENCES: f32 = 0.4;
/// The contradiction margin for the static encoder, where consistent examples reach .57.
const NEARER_WORDS: f32 = 0.6;

/// The vectors of every agent's texts.
pub(crate) struct Profiles<'a> {
    agents: Vec<Profile<'a>>,
    /// Minimum cosine for near-duplicates.
    alike: f32,
    /// Minimum margin for a contradiction.
    nearer: f32,
}

/// A group of near-duplicate agents.
pub(crate) struct DuplicateGroup<'a> {
    name: &'a str,
    /// The other members with their cosines, nearest first.
    others: Vec<(f32, &'a str)>,
}

impl DuplicateGroup<'_> {
    /// Whether the agent is in the group.
    pub(crate) fn has(&self, agent: &str) -> bool {
        self.name == agent || self.others.iter().any(|(_, other)| *other == agent)
    }
}

struct Profile<'a> {
    agent: &'a Agent,
    /// Mean of all its texts.
    all: Option<Vec<f32>>,
    /// Its description and those of its skills.
    described: Option<Vec<f32>>,
    /// Its skills' examples.
    examples: Vec<Example<'a>>,
}

struct Example<'a> {
    skill: &'a Skill,
    text: &'a str,
    /// The example's unit vector; `None` if it has no known word.
    direction: Option<Vec<f32>>,
}

impl<'a> Profile<'a> {
    fn of(trial: &Trial, agent: &'a Agent) -> Self {
        let skills = agent.card.skills.iter();
        let examples: Vec<(&Skill, &str)> = skills
            .flat_map(|skill| {
                skill
                    .examples
                    .iter()
                    .map(move |text| (skill, text.as_str()))
            })
            .collect();
        let text = description(agent);
        let texts = std::iter::once(text.as_str()).chain(examples.iter().map(|(_, text)| *text));
        let texts: Vec<String> = texts.map(str::to_owned).collect();
        let mut directions = trial.directions(&texts).into_iter();
        let described = directions.next().flatten().filter(|_| !text.is_empty());
        let examples: Vec<Example<'a>> = examples
            .into_iter()
            .zip(directions)
            .map(|((skill, text), direction)| Example {
                skill,
                text,
                direction,
            })
            .collect();
        let of_examples = examples.iter().filter_map(|item| item.direction.clone());
        Self {
            agent,
            all: mean(described.iter().cloned().chain(of_examples)),
            described,
            examples,
        }
    }
}

impl<'a> Profiles<'a> {
    /// Encodes the texts of all agents.
    pub(crate) fn of(
        trial: &Trial,
        agents: &[&'a Arc<Agent>],
        progress: &dyn ProgressSink,
    ) -> Self {
        let profile = |(done, agent): (usize, &&'a Arc<Agent>)| {
            progress.at(Step::Comparing, done, agents.len());
            Profile::of(trial, agent)
        };
        let (alike, nearer) = match trial.encoder() {
            Some(_) => (ALIKE_SENTENCES, NEARER_SENTENCES),
            None => (ALIKE_WORDS, NEARER_WORDS),
        };
        Self {
            agents: agents.iter().enumerate().map(profile).collect(),
            alike,
            nearer,
        }
    }

    /// Groups near-duplicate agents transitively, so that a hundred copies are one finding. Skips
    /// deprecated agents, which are expected to resemble their successors.
    pub(crate) fn alike(&self) -> Vec<DuplicateGroup<'a>> {
        let is_current = |one: &&Profile<'a>| one.agent.card.deprecated().is_none();
        let mut left: Vec<&Profile<'a>> = self.agents.iter().filter(is_current).collect();
        let mut found = Vec::new();
        while let Some((first, others)) = left.split_first() {
            let first = *first;
            let mut others = others.to_vec();
            let mut group = vec![first];
            let mut next = 0;
            while let Some(&one) = group.get(next) {
                let is_like = |other: &&Profile<'a>| {
                    let cosine = cosine(one, other);
                    cosine.is_some_and(|cosine| cosine >= self.alike)
                };
                let (like, unlike): (Vec<_>, Vec<_>) = others.into_iter().partition(is_like);
                group.extend(like);
                others = unlike;
                next += 1;
            }
            left = others;
            let named = |one: &&Profile<'a>| Some((cosine(first, one)?, &*one.agent.name));
            let mut others: Vec<(f32, &'a str)> = group.iter().skip(1).filter_map(named).collect();
            if others.is_empty() {
                continue;
            }
            others.sort_by(|a, b| b.0.total_cmp(&a.0));
            let name = first.agent.name.as_str();
            found.push(DuplicateGroup { name, others });
        }
        found
    }

    /// Finds examples that fit another agent's description better than their own agent's.
    pub(crate) fn contradictions(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        for own in &self.agents {
            let Some(described) = &own.described else {
                continue;
            };
            for example in &own.examples {
                let Some(direction) = &example.direction else {
                    continue;
                };
                let fits = dot(direction, described);
                let others = self.agents.iter().filter_map(|other| {
                    let cosine = dot(direction, other.described.as_ref()?);
                    Some((other.agent, cosine))
                });
                let best = others.max_by(|a, b| a.1.total_cmp(&b.1));
                if let Some((other, cosine)) = best
                    && cosine - fits >= self.nearer
                {
                    found.push(contradiction(own.agent, example, other, fits, cosine));
                }
            }
        }
        found
    }
}

/// Returns the cosine of two agents' texts, if both have a vector.
fn cosine(one: &Profile<'_>, other: &Profile<'_>) -> Option<f32> {
    Some(dot(one.all.as_ref()?, other.all.as_ref()?))
}

/// Builds one finding per group of near-duplicates.
pub(crate) fn findings(groups: &[DuplicateGroup<'_>], routes: &[RouteReport]) -> Vec<Finding> {
    let taken = taken(routes);
    let finding = |group: &DuplicateGroup<'_>| alike(group.name, &group.others, &taken);
    groups.iter().filter_map(finding).collect()
}

/// Builds the finding for an agent and its near-duplicates, given nearest first.
fn alike(
    name: &str,
    others: &[(f32, &str)],
    taken: &BTreeMap<(&str, &str), usize>,
) -> Option<Finding> {
    let (cosine, nearest) = others.first()?;
    let of = |a: &str, b: &str| taken.get(&(a, b)).copied().unwrap_or(0);
    let lines = others
        .iter()
        .map(|(_, other)| of(name, other) + of(other, name));
    let more = match lines.sum::<usize>() {
        0 => String::new(),
        1 => "; 1 held-out text is routed to another of them".to_owned(),
        lines => format!("; {lines} held-out texts are routed to another of them"),
    };
    Some(Finding {
        kind: Kind::Alike,
        agent: name.to_owned(),
        skill: None,
        other: Some((*nearest).to_owned()),
        what: format!(
            "is nearly identical to {} (cosine {cosine:.2}){more}",
            abbreviated_list(others.iter().map(|(_, other)| *other))
        ),
        fix:
            "they count as doing the same work, and one of them answers; if they differ, state in \
             each description what only that agent does, with examples"
                .to_owned(),
    })
}

fn contradiction(
    agent: &Agent,
    example: &Example<'_>,
    other: &Agent,
    fits: f32,
    cosine: f32,
) -> Finding {
    let other = &other.name;
    let shown = clipped(example.text);
    Finding {
        kind: Kind::Contradiction,
        agent: agent.name.clone(),
        skill: Some(example.skill.id.clone()),
        other: Some(other.clone()),
        what: format!(
            "the example \"{shown}\" fits the description of `{other}` ({cosine:.2}) better than \
             its own ({fits:.2})"
        ),
        fix: format!("move the example to `{other}`, or mention this task in the description"),
    }
}

/// Joins a card's descriptions and skill names, without the examples.
pub(crate) fn description(agent: &Agent) -> String {
    let skills = agent.card.skills.iter();
    let of_skills = skills.flat_map(|skill| [skill.name.as_str(), skill.description.as_str()]);
    let all = std::iter::once(agent.card.description.as_str()).chain(of_skills);
    let text: Vec<&str> = all.map(str::trim).filter(|text| !text.is_empty()).collect();
    text.join(". ")
}

/// Counts, per pair of agents, the held-out examples of the first that went to the second.
fn taken(routes: &[RouteReport]) -> BTreeMap<(&str, &str), usize> {
    let mut taken = BTreeMap::new();
    for route in routes {
        if let Some(by) = &route.taken_by {
            *taken.entry((&*route.agent, &*by.agent)).or_default() += by.lines;
        }
    }
    taken
}

/// Returns the normalised sum of unit vectors; `None` if there are none.
pub(crate) fn mean(vectors: impl Iterator<Item = Vec<f32>>) -> Option<Vec<f32>> {
    let sum = vectors.reduce(|sum, vector| {
        let numbers = sum.iter().zip(&vector);
        numbers.map(|(a, b)| a + b).collect()
    })?;
    unit(sum)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fleet;
    use crate::fleet::of_descriptions;
    use crate::lines::Described;

    #[test]
    fn agents_that_are_alike_are_one_finding() {
        let others = [
            (0.99, "b"),
            (0.98, "c"),
            (0.97, "d"),
            (0.9, "e"),
            (0.9, "f"),
        ];
        let taken = BTreeMap::from([(("b", "a"), 2), (("b", "x"), 7)]);
        let found = alike("a", &others, &taken).unwrap();
        assert_eq!(
            found.what,
            "is nearly identical to `b`, `c`, `d` and 2 more (cosine 0.99); 2 held-out texts are \
             routed to another of them"
        );
        assert_eq!(found.other.as_deref(), Some("b"));
        assert_eq!(alike("a", &[], &taken), None);
    }

    #[test]
    fn near_duplicates_are_grouped_transitively() {
        let described = |name: &str| Described {
            name: name.to_owned(),
            description: "Does things".to_owned(),
            skills: Vec::new(),
            line: 1,
        };
        let agents = ["a", "b", "c", "d"].map(described);
        let fleet = Fleet::open(of_descriptions(&agents).unwrap(), None, &()).unwrap();
        // Degrees; neighbours within 30 are alike.
        let profile = |(name, degrees): (&str, f32)| {
            let (sine, cosine) = degrees.to_radians().sin_cos();
            Profile {
                agent: fleet.directory().agent(name).unwrap(),
                all: Some(vec![cosine, sine]),
                described: None,
                examples: Vec::new(),
            }
        };
        let profiles = Profiles {
            agents: [("a", 0.0), ("b", 50.0), ("c", 25.0), ("d", 90.0)]
                .map(profile)
                .into(),
            alike: 30_f32.to_radians().cos(),
            nearer: 1.0,
        };
        let groups = profiles.alike();
        assert_eq!(groups.len(), 1);
        let others: Vec<&str> = groups[0].others.iter().map(|(_, name)| *name).collect();
        assert_eq!((groups[0].name, others), ("a", vec!["c", "b"]));
    }

    #[test]
    fn a_group_contains_its_first_member() {
        let group = DuplicateGroup {
            name: "a",
            others: vec![(0.99, "b"), (0.98, "c")],
        };
        assert_eq!(
            ["a", "c", "x"].map(|item| group.has(item)),
            [true, true, false]
        );
    }

    #[test]
    fn directions_have_length_one_or_are_none() {
        assert_eq!(mean(std::iter::empty()), None);
        assert_eq!(unit(vec![0.0, 0.0]), None);
        let vectors = [vec![1.0, 0.0], vec![0.0, 1.0]];
        let direction = mean(vectors.into_iter()).unwrap();
        assert!((dot(&direction, &direction) - 1.0).abs() < 1e-6);
    }
}
