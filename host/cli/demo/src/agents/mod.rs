//! The demo's agents, which serve A2A 1.0 over JSON-RPC on loopback.

mod calc;
mod compliance;
mod protocol;
pub mod refunds;
mod server;
mod text_stats;

use serde_json::{Value, json};

pub use calc::Calc;
pub use compliance::Compliance;
pub use server::{AgentServer, open, open_on};
pub use text_stats::TextStats;

/// A demo agent: its card and its logic.
pub(crate) trait Agent: Send + Sync + 'static {
    /// Its name, an RFC 1123 label.
    fn name(&self) -> &'static str;

    /// A one-sentence description.
    fn description(&self) -> &'static str;

    /// Its skills, as A2A AgentSkill objects.
    fn skills(&self) -> Value;

    /// Handles a message.
    ///
    /// # Errors
    /// A message for the caller, if the agent cannot handle the request.
    fn solve(&self, text: &str) -> Result<Solution, String>;
}

/// An agent's result.
#[derive(Clone, Debug, PartialEq)]
pub struct Solution {
    /// The intermediate steps, one line each. A stream sends them one by one.
    pub steps: Vec<String>,
    /// The answer as text.
    pub answer: String,
    /// The answer as structured data.
    pub data: Value,
}

/// Builds the card of an agent at `url` (A2A 1.0, 4.4.1).
fn card(agent: &dyn Agent, url: &str) -> Value {
    json!({
        "name": agent.name(),
        "description": agent.description(),
        "version": env!("CARGO_PKG_VERSION"),
        "supportedInterfaces": [
            {"url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"},
        ],
        "capabilities": {"streaming": true, "pushNotifications": false},
        "defaultInputModes": ["text/plain"],
        "defaultOutputModes": ["text/plain", "application/json"],
        "skills": agent.skills(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_agents_have_valid_cards() {
        let agents: [&dyn Agent; 3] = [&Calc, &Compliance, &TextStats];
        for agent in agents {
            let raw = card(agent, "http://127.0.0.1:9/").to_string();
            let payload = kgents_types::Payload::parse(raw.into()).unwrap();
            let card = kgents_codecs::Card::parse(payload).unwrap();
            assert_eq!(card.label().as_deref(), Some(agent.name()));
            assert!(card.streaming && !card.skills.is_empty());
        }
    }

    #[test]
    fn each_agent_solves_the_examples_on_its_card() {
        let agents: [&dyn Agent; 3] = [&Calc, &Compliance, &TextStats];
        for agent in agents {
            let skills = agent.skills();
            let examples = skills
                .as_array()
                .unwrap()
                .iter()
                .flat_map(|skill| skill["examples"].as_array().unwrap());
            for example in examples {
                let text = example.as_str().unwrap();
                assert!(agent.solve(text).is_ok(), "{}: {text}", agent.name());
            }
        }
    }
}
