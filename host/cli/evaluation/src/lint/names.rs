//! Finds agent names and skill ids that cannot be routed to by name, because they are sentences
//! or appear as examples on other cards.

use std::sync::Arc;

use kgents_directory::{Agent, Directory};
use kgents_search::words::normalise;

use super::{Finding, Kind, abbreviated_list};

/// Reports each agent that has names on its card that do not route to it.
pub(crate) fn no_names(directory: &Directory, agents: &[&Arc<Agent>]) -> Vec<Finding> {
    let no_names = |agent: &&Arc<Agent>| {
        let card = &agent.card;
        let ids = card.skills.iter().map(|skill| &skill.id);
        let names = std::iter::once(&card.name).chain(ids);
        let routes_to_agent = |name: &str| {
            let normal = normalise(name);
            let mut named = directory.exact(&normal);
            named.any(|(named, _)| named.name == agent.name)
        };
        let unroutable: Vec<&str> = names
            .map(String::as_str)
            .filter(|name| !routes_to_agent(name))
            .collect();
        (!unroutable.is_empty()).then(|| finding(agent, &unroutable))
    };
    agents.iter().filter_map(no_names).collect()
}

fn finding(agent: &Agent, names: &[&str]) -> Finding {
    Finding {
        kind: Kind::NoName,
        agent: agent.name.clone(),
        skill: None,
        other: None,
        what: format!(
            "these names on the card do not route to the agent: {}",
            abbreviated_list(names.iter().copied())
        ),
        fix: "use an agent name of at most three words and skill ids without spaces, none of \
             which is an example on another card"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fleet;
    use crate::fleet::of_descriptions;
    use crate::lines::Described;
    use kgents_codecs::Skill;

    #[test]
    fn a_sentence_as_a_skill_id_is_reported() {
        let agent = |name: &str, id: &str| Described {
            name: name.to_owned(),
            description: "Stores photos".to_owned(),
            skills: vec![Skill {
                id: id.to_owned(),
                name: "Photos".to_owned(),
                ..Skill::default()
            }],
            line: 1,
        };
        let agents = [
            agent("photos", "what is my salary this month"),
            agent("pictures", "store-pictures"),
        ];
        let fleet = Fleet::open(of_descriptions(&agents).unwrap(), None, &()).unwrap();
        let agents: Vec<&Arc<Agent>> = fleet.directory().agents().collect();
        let found = no_names(fleet.directory(), &agents);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].agent, "photos");
        assert!(found[0].what.contains("`what is my salary this month`"));
    }
}
