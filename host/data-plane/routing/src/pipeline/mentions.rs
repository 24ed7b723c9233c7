//! Lists the agents that the router needs for a question about the mesh, whatever their scores.
//!
//! The router knows an agent's name only from its candidates. But "why is X failing?" is asked about
//! an agent that routing leaves out, and in a large mesh the search can miss a built-in agent.

use super::{Routing, RoutingState};
use kgents_directory::Agent;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_search::Hit;
use kgents_types::Failure;
use std::sync::Arc;

/// The built-in agent that lists and finds the others. Any text can be a question to it.
const DIRECTORY_AGENT: &str = "l-gent";
/// The other built-in agents that answer questions about an agent.
const OTHER_BUILTINS: [&str; 3] = ["b-gent", "n-gent", "t-gent"];
/// The router takes no longer text for a question about an agent.
const WORDS_MAX: usize = 16;
/// Maximum number of words that stand for one name, as "expense agent" does for `expense-agent`.
const NAME_WORDS_MAX: usize = 3;

impl Routing {
    /// Returns those agents that are not in `found`, with scores of zero: the agents that the text
    /// names and the caller may see, and the built-in agents that the caller may use.
    pub(super) fn unscored<'a>(
        &self,
        state: &'a RoutingState,
        found: &[(&Arc<Agent>, Hit)],
        has_vector: bool,
    ) -> Result<Vec<(&'a Arc<Agent>, Hit)>, Failure> {
        let input = &state.input;
        let is_missing = |agent: &&Arc<Agent>| found.iter().all(|(one, _)| one.name != agent.name);
        let names = possible_names(&input.text);
        let named = names.iter().filter_map(|name| input.directory.agent(name));
        let mut named: Vec<&Arc<Agent>> = named.filter(|agent| !agent.is_builtin()).collect();
        let others = OTHER_BUILTINS.into_iter().filter(|_| !named.is_empty());
        let builtins = others.chain([DIRECTORY_AGENT]);
        let builtins = builtins.filter_map(|name| input.directory.agent(name));
        let builtins: Vec<&Arc<Agent>> = builtins.filter(is_missing).collect();
        let eligible = self.eligible(state, &builtins)?;
        let mut agents = super::candidates::retain_eligible(builtins, &eligible);
        named.retain(|agent| is_missing(agent) && !OTHER_BUILTINS.contains(&&*agent.name));
        named.retain(|agent| input.without.as_ref() != Some(&agent.name));
        for agent in named.into_iter().filter(|_| !input.is_lookup) {
            let request = PolicyRequest::new(Action::List, Resource::Agent(agent));
            let decisions = self.parts.policy.judge(&input.principal, &[request])?;
            agents.extend(decisions.iter().any(|one| one.allowed).then_some(agent));
        }
        let unscored = |agent: &Agent| Hit {
            agent: agent.name.as_str().into(),
            skill: String::new(),
            lexical: 0.0,
            coverage: 0.0,
            vector: has_vector.then_some(0.0),
        };
        Ok(agents.into_iter().map(|one| (one, unscored(one))).collect())
    }
}

/// Returns the words of a short text, and its runs of words joined by hyphens, each once.
fn possible_names(text: &str) -> Vec<String> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"-_.@".contains(letter));
    let words = words.map(|word| word.trim_matches(['.', '-', '@']));
    let words = words.filter(|word| !word.is_empty()).take(WORDS_MAX + 1);
    let words: Vec<&str> = words.collect();
    if words.len() > WORDS_MAX {
        return Vec::new();
    }
    let runs = (1..=NAME_WORDS_MAX).flat_map(|length| words.windows(length));
    let mut names: Vec<String> = runs.map(|run| run.join("-").to_ascii_lowercase()).collect();
    names.sort_unstable();
    names.dedup();
    names
}
