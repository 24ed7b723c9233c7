//! Exposes agent skills as tools named `AGENT__SKILL`. Agent names have no underscore, so the
//! first `__` is the separator, and a tool's name does not depend on what else is registered.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::Exchange;
use super::a2a_content::AgentMessage;
use super::rights::{Agent, Rights, Skill};
use crate::object::{Object, Raw};

/// Between an agent's name and a skill's.
const BETWEEN: &str = "__";
/// Characters of a tool's name that every model's interface takes.
const NAME_CHARS_MAX: usize = 64;
/// Digits of a name's digest where it is too long as it is.
const DIGEST_DIGITS: usize = 8;
/// Examples that a description tells.
const EXAMPLES_MAX: usize = 3;

/// What is said to an agent about one of its skills.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SkillArguments {
    /// What you want, in plain words.
    message: String,
    /// Structured data to go with the words, for agents that want it.
    #[schemars(with = "Option<serde_json::Map<String, serde_json::Value>>")]
    data: Option<Raw>,
    /// To go on with a task that waits for an answer.
    task_id: Option<String>,
    /// To go on with a conversation.
    context_id: Option<String>,
}

/// Skills of all agents that the caller may call, but those of the mesh itself, which has
/// tools of its own for them.
pub(super) fn list(rights: &Rights) -> impl Iterator<Item = Object> {
    offered(rights).map(|(agent, skill)| {
        let mut description = format!("{} (by the agent {})", skill.description, agent.name);
        for example in skill.examples.iter().take(EXAMPLES_MAX) {
            description.push_str("\nFor example: ");
            description.push_str(example);
        }
        Object::of(&json!({
            "name": name(&agent.name, &skill.id),
            "title": skill.name,
            "description": description,
            "inputSchema": super::tools::schema::<SkillArguments>(),
            "annotations": { "openWorldHint": true },
        }))
    })
}

/// The agent and skill behind a tool's name. Whether the caller may call them is judged when
/// it does.
pub(super) fn called(tool: &str, exchange: &dyn Exchange) -> Option<(String, String)> {
    let (part, _) = split(tool)?;
    let agents = exchange.agents(part).into_iter();
    agents.filter(|agent| !agent.is_server).find_map(|agent| {
        let skill = agent
            .skills
            .iter()
            .find(|skill| name(&agent.name, skill) == tool)?;
        Some((agent.name.clone(), skill.clone()))
    })
}

/// The part of an agent's name in that of a tool, and the rest.
pub(super) fn split(tool: &str) -> Option<(&str, &str)> {
    tool.split_once(BETWEEN)
}

/// What is said to the agent.
pub(super) fn words(wanted: SkillArguments, skill: String) -> AgentMessage {
    AgentMessage {
        text: wanted.message,
        data: wanted.data,
        task_id: wanted.task_id,
        context_id: wanted.context_id,
        skill: Some(skill),
    }
}

fn offered(rights: &Rights) -> impl Iterator<Item = (&Agent, &Skill)> {
    let agents = rights
        .agents
        .iter()
        .filter(|agent| agent.invoke && !agent.own && !agent.is_server);
    agents.flat_map(|agent| agent.skills.iter().map(move |skill| (agent, skill)))
}

/// So much of an agent's name as stands in those of its tools: all of it, unless there would
/// be no room for a digest.
#[must_use]
pub fn agent_part(agent: &str) -> &str {
    let room = NAME_CHARS_MAX - BETWEEN.len() - DIGEST_DIGITS;
    agent.get(..room).unwrap_or(agent)
}

/// The name of a skill as a tool: one that no other of its agent has, at most
/// [`NAME_CHARS_MAX`] letters, digits, `-` and `_`.
pub(super) fn name(agent: &str, skill: &str) -> String {
    let fit = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let part = agent_part(agent);
    let whole = format!("{part}{BETWEEN}{skill}");
    if part == agent && whole.len() <= NAME_CHARS_MAX && !skill.is_empty() && skill.chars().all(fit)
    {
        return whole;
    }
    let digest = digest(&format!("{agent}/{skill}"));
    let room = NAME_CHARS_MAX.saturating_sub(part.len() + BETWEEN.len() + DIGEST_DIGITS + 1);
    let some: String = skill
        .chars()
        .map(|c| if fit(c) { c } else { '_' })
        .take(room)
        .collect();
    let between = if some.is_empty() { "" } else { "-" };
    format!("{part}{BETWEEN}{some}{between}{digest}")
}

/// Whether what stands after the agent in a tool's name may end in a digest, so that its agent
/// may call it otherwise.
pub(super) fn may_be_digest(own: &str) -> bool {
    let digits = own.bytes().rev();
    let digits = digits.take_while(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    digits.count() >= DIGEST_DIGITS
}

/// FNV-1a, 32 bits: it tells names apart and keeps no secret.
fn digest(text: &str) -> String {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    format!("{:08x}", text.bytes().fold(0x811c_9dc5, step))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::{Answered, Known, Replied};
    use futures_util::future::BoxFuture;
    use kgents_types::{Call, ReplyHead};
    use proptest::prelude::*;

    /// One agent, and nothing comes of calling it.
    struct One(Known);

    impl Exchange for One {
        fn run(&self, _: Call) -> BoxFuture<'static, Replied> {
            let head = ReplyHead::default();
            let body = Answered::Once(Err(crate::mesh::unexpected()));
            Box::pin(async { Replied { head, body } })
        }

        fn revision(&self) -> crate::mesh::Revision {
            crate::mesh::Revision::default()
        }

        fn agents(&self, part: &str) -> Vec<Known> {
            let is_named = agent_part(&self.0.name) == part;
            is_named.then(|| self.0.clone()).into_iter().collect()
        }
    }

    fn one(agent: &str, skills: &[&str]) -> One {
        One(Known {
            name: agent.to_owned(),
            skills: skills.iter().map(|id| (*id).to_owned()).collect(),
            ..Known::default()
        })
    }

    #[test]
    fn a_tool_is_named_after_its_agent_and_skill() {
        assert_eq!(name("calc", "add_numbers"), "calc__add_numbers");
        let odd = name("calc", "add numbers");
        assert!(odd.starts_with("calc__add_numbers-"), "{odd}");
        assert_ne!(odd, name("calc", "add.numbers"));
        let calc = one("calc", &["add"]);
        assert_eq!(
            called("calc__add", &calc),
            Some(("calc".into(), "add".into()))
        );
        assert_eq!(called("calc__sub", &calc), None);
    }

    #[tokio::test]
    async fn arguments_that_do_not_fit_are_told_to_the_model() {
        let mesh = crate::mesh::Mesh::new(std::sync::Arc::new(one("calc", &["add"])));
        let ask = |name: &str| crate::Ask {
            method: "tools/call".to_owned(),
            params: Object::of(&json!({ "name": name, "arguments": { "what": 1 } })),
            ..crate::Ask::default()
        };
        let told = mesh.call_tool(&ask("kgents_route")).await.unwrap();
        assert_eq!(told.read("isError"), Some(true));
        let unknown = mesh.call_tool(&ask("calc__sub")).await.unwrap_err();
        assert_eq!(unknown.code, crate::fault::INVALID_PARAMS);
    }

    #[test]
    fn who_may_not_call_an_agent_is_told_of_none_of_its_tools() {
        let mut rights = Rights {
            agents: vec![Agent {
                name: "calc".to_owned(),
                invoke: true,
                skills: vec![Skill::default()],
                ..Agent::default()
            }],
            ..Rights::default()
        };
        assert_eq!(list(&rights).count(), 1);
        rights.agents[0].invoke = false;
        assert_eq!(list(&rights).count(), 0);
    }

    proptest! {
        #[test]
        fn every_skill_has_a_name_that_leads_back(agent in "[a-z]([a-z0-9-]{0,61}[a-z0-9])?", skill in "\\PC{1,80}") {
            let tool = name(&agent, &skill);
            prop_assert!(tool.len() <= NAME_CHARS_MAX, "{}", tool);
            prop_assert!(tool.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_'));
            let found = called(&tool, &one(&agent, &[&skill]));
            prop_assert_eq!(found, Some((agent, skill)));
        }
    }
}
