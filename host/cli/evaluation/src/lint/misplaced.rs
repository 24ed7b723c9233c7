//! Finds skills whose examples, taken together, match another agent better. Examples are averaged,
//! because a single short one is too far from every description to compare.

use std::sync::Arc;

use kgents_classifier_training::Table;
use kgents_codecs::Skill;
use kgents_directory::Agent;

use super::similarity::{description, mean};
use super::{Finding, Kind};
use crate::vector::{dot, unit};

/// Minimum number of examples for a skill to be checked.
const EXAMPLES_MIN: usize = 3;
/// How much closer the examples' mean must be to another agent's description than to their own, in
/// static-encoder cosine. On the router's calibration set (243 agents, deliberately hard queries),
/// this wrongly flags 14 of 5,304 random triples, and none of 1,494 groups of four.
const MARGIN_MIN: f32 = 0.4;

/// An agent with the vector of its descriptions.
struct Described<'a> {
    agent: &'a Agent,
    direction: Vec<f32>,
}

/// The agent that best matches a skill's examples, with the cosines for it and for the skill's own
/// agent.
struct BestMatch<'a> {
    other: &'a Agent,
    own: f32,
    best: f32,
}

/// Finds the skills whose examples all fit another agent.
pub(crate) fn misplaced(agents: &[&Arc<Agent>], table: &Table) -> Vec<Finding> {
    let all: Vec<Described<'_>> = agents
        .iter()
        .filter_map(|agent| {
            let direction = unit(table.encode(&description(agent)))?;
            Some(Described { agent, direction })
        })
        .collect();
    let mut found = Vec::new();
    for own in &all {
        for skill in &own.agent.card.skills {
            let texts = skill.examples.iter();
            let examples: Vec<Vec<f32>> =
                texts.filter_map(|text| unit(table.encode(text))).collect();
            let fits = better_fit(&examples, own, &all);
            found.extend(fits.map(|fits| finding(own.agent, skill, &fits)));
        }
    }
    found
}

/// Returns the other agent that all these examples clearly fit better, if there is one.
fn better_fit<'a>(
    examples: &[Vec<f32>],
    own: &Described<'_>,
    all: &[Described<'a>],
) -> Option<BestMatch<'a>> {
    if examples.len() < EXAMPLES_MIN {
        return None;
    }
    let common = mean(examples.iter().cloned())?;
    let cosines = all
        .iter()
        .map(|other| (dot(&common, &other.direction), other));
    let (best, other) = cosines.max_by(|a, b| a.0.total_cmp(&b.0))?;
    let fits = dot(&common, &own.direction);
    let is_nearer =
        |example: &Vec<f32>| dot(example, &other.direction) > dot(example, &own.direction);
    (best - fits >= MARGIN_MIN && examples.iter().all(is_nearer)).then_some(BestMatch {
        other: other.agent,
        own: fits,
        best,
    })
}

fn finding(agent: &Agent, skill: &Skill, fits: &BestMatch<'_>) -> Finding {
    let BestMatch { other, own, best } = fits;
    let other = &other.name;
    Finding {
        kind: Kind::Contradiction,
        agent: agent.name.clone(),
        skill: Some(skill.id.clone()),
        other: Some(other.clone()),
        what: format!(
            "its examples all fit the description of `{other}` ({best:.2}) better than its own \
             ({own:.2})"
        ),
        fix: format!("move them to `{other}`, or mention this task in the description"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fleet;
    use crate::fleet::of_descriptions;
    use crate::lines;

    fn agent(name: &str, description: &str, examples: [&str; 3]) -> lines::Described {
        let skill = Skill {
            id: name.to_owned(),
            name: name.to_owned(),
            examples: examples.map(str::to_owned).into(),
            ..Skill::default()
        };
        lines::Described {
            name: name.to_owned(),
            description: description.to_owned(),
            skills: vec![skill],
            line: 1,
        }
    }

    #[test]
    fn a_skill_whose_examples_all_match_another_agent_is_reported() {
        let agents = [
            agent(
                "bicycles",
                "Repairs bicycles and flat tyres",
                [
                    "what is my salary",
                    "when will my salary be paid",
                    "why is my salary lower this month",
                ],
            ),
            agent(
                "payroll",
                "Answers questions about salaries and payslips",
                [
                    "send me my payslip",
                    "how much do i earn after tax",
                    "has my bonus been paid",
                ],
            ),
            agent(
                "weather",
                "Tells the weather: rain, snow and sun",
                [
                    "will it rain tomorrow",
                    "how warm is it outside",
                    "do i need an umbrella",
                ],
            ),
        ];
        let fleet = Fleet::open(of_descriptions(&agents).unwrap(), None, &()).unwrap();
        let agents: Vec<&Arc<Agent>> = fleet.directory().agents().collect();
        let found = misplaced(&agents, &Table::shipped().unwrap());
        let pairs: Vec<(&str, Option<&str>)> = found
            .iter()
            .map(|finding| (finding.agent.as_str(), finding.other.as_deref()))
            .collect();
        assert_eq!(pairs, [("bicycles", Some("payroll"))]);
    }
}
