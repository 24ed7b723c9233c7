//! Exposes agent skills as tools named `AGENT__SKILL`. Agent names have no underscore, so the
//! first `__` is the separator, and a tool's name does not depend on what else is registered.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use super::a2a_content::AgentMessage;
use super::rights::{Agent, Rights, Skill};
use super::{Exchange, input_schema, skill_schema};
use crate::object::{Object, Raw};

/// Separates the agent name from the skill id.
const SEPARATOR: &str = "__";
/// The longest tool name that every model API accepts.
const NAME_CHARS_MAX: usize = 64;
/// The longest listed tool name. It leaves room for the prefix that clients add.
const TOOL_CHARS_MAX: usize = NAME_CHARS_MAX - "mcp__kgents__".len();
/// The most characters of an agent's name that every tool name keeps.
pub const AGENT_PART_CHARS_MAX: usize = TOOL_CHARS_MAX - SEPARATOR.len() - DIGEST_DIGITS;
/// The length of the digest that ends a shortened name.
const DIGEST_DIGITS: usize = 8;
/// The maximum number of examples in a description.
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

/// Lists the skills of all agents that the caller may invoke. Built-in agents are skipped,
/// because they have dedicated tools.
pub(super) fn list(rights: &Rights) -> impl Iterator<Item = Object> {
    offered(rights).map(|(agent, skill)| {
        let mut description = format!("{} (by the agent {})", skill.description, agent.name);
        for example in skill.examples.iter().take(EXAMPLES_MAX) {
            description.push_str("\nFor example: ");
            description.push_str(example);
        }
        let tool = json!({
            "name": name(&agent.name, &skill.id),
            "title": skill.name,
            "description": description,
            "inputSchema": input_schema::schema::<SkillArguments>(),
            "annotations": { "openWorldHint": true },
        });
        let typed = skill.input_schema.as_ref().and_then(|schema| {
            let agent = &agent.name;
            let skill = &skill.id;
            let typed = skill_schema::with_data_schema(tool.clone(), schema);
            let warn = |error: &skill_schema::SchemaError| {
                tracing::warn!(
                    agent,
                    skill,
                    why = kgents_types::error_chain(error),
                    "listing a skill without its input schema"
                );
            };
            typed.inspect_err(warn).ok()
        });
        typed.unwrap_or_else(|| Object::of(&tool))
    })
}

/// Resolves a tool name to its agent and skill. Authorization happens when it is called.
pub(super) fn called(tool: &str, exchange: &dyn Exchange) -> Option<(String, String)> {
    let (part, _) = split(tool)?;
    let agents = exchange.agents(agent_part(part)).into_iter();
    agents.filter(|agent| !agent.is_server).find_map(|agent| {
        let skill = agent
            .skills
            .iter()
            .find(|skill| is_name(tool, &agent.name, skill))?;
        Some((agent.name.clone(), skill.clone()))
    })
}

/// Splits a tool name into its agent part and the rest.
pub(super) fn split(tool: &str) -> Option<(&str, &str)> {
    tool.split_once(SEPARATOR)
}

/// Builds the message to the agent from the tool arguments.
pub(super) fn agent_message(args: SkillArguments, skill: String) -> AgentMessage {
    AgentMessage {
        text: args.message,
        data: args.data,
        task_id: args.task_id,
        context_id: args.context_id,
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

/// Returns the start of an agent's name that all its tool names have.
#[must_use]
pub fn agent_part(agent: &str) -> &str {
    agent.get(..AGENT_PART_CHARS_MAX).unwrap_or(agent)
}

/// Builds a skill's tool name: unique within its agent, and at most [`TOOL_CHARS_MAX`] letters,
/// digits, `-` and `_`.
pub(super) fn name(agent: &str, skill: &str) -> String {
    let long = long_name(agent, skill);
    if long.len() <= TOOL_CHARS_MAX {
        long
    } else {
        name_within(TOOL_CHARS_MAX, agent, skill)
    }
}

/// Like [`name`], without room for a prefix. Prompts are listed under it, and tools answer to it.
pub(super) fn long_name(agent: &str, skill: &str) -> String {
    name_within(NAME_CHARS_MAX, agent, skill)
}

/// Whether `given` is either name of a skill.
pub(super) fn is_name(given: &str, agent: &str, skill: &str) -> bool {
    given == long_name(agent, skill) || given == name(agent, skill)
}

fn name_within(chars_max: usize, agent: &str, skill: &str) -> String {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let part = agent.get(..chars_max - SEPARATOR.len() - DIGEST_DIGITS);
    let part = part.unwrap_or(agent);
    let full = format!("{part}{SEPARATOR}{skill}");
    if part == agent
        && full.len() <= chars_max
        && !skill.is_empty()
        && skill.chars().all(is_allowed)
    {
        return full;
    }
    let digest = digest(&format!("{agent}/{skill}"));
    let room = chars_max.saturating_sub(part.len() + SEPARATOR.len() + DIGEST_DIGITS + 1);
    let sanitized: String = skill
        .chars()
        .map(|c| if is_allowed(c) { c } else { '_' })
        .take(room)
        .collect();
    let between = if sanitized.is_empty() { "" } else { "-" };
    format!("{part}{SEPARATOR}{sanitized}{between}{digest}")
}

/// Whether the part after the agent may end in a digest, and so differ from the upstream name.
pub(super) fn may_be_digest(suffix: &str) -> bool {
    let digits = suffix.bytes().rev();
    let digits = digits.take_while(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    digits.count() >= DIGEST_DIGITS
}

/// 32-bit FNV-1a. It only disambiguates names and is not cryptographic.
fn digest(text: &str) -> String {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    format!("{:08x}", text.bytes().fold(0x811c_9dc5, step))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::{AgentToolInfo, Answered, CallResponse};
    use futures_util::future::BoxFuture;
    use kgents_types::{Call, ReplyHead};
    use proptest::prelude::*;

    /// An exchange with one agent, whose calls always fail.
    struct One(AgentToolInfo);

    impl Exchange for One {
        fn run(&self, _: Call) -> BoxFuture<'static, CallResponse> {
            let head = ReplyHead::default();
            let body = Answered::Once(Err(crate::mesh::unexpected()));
            Box::pin(async { CallResponse { head, body } })
        }

        fn revision(&self) -> crate::mesh::Revision {
            crate::mesh::Revision::default()
        }

        fn agents(&self, part: &str) -> Vec<AgentToolInfo> {
            let is_named = agent_part(&self.0.name) == part;
            is_named.then(|| self.0.clone()).into_iter().collect()
        }
    }

    fn one(agent: &str, skills: &[&str]) -> One {
        One(AgentToolInfo {
            name: agent.to_owned(),
            skills: skills.iter().map(|id| (*id).to_owned()).collect(),
            ..AgentToolInfo::default()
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

    #[test]
    fn only_a_name_without_room_for_a_prefix_is_shortened() {
        let agent = "a".repeat(46);
        assert_eq!(name(&agent, "run"), format!("{agent}__run"));
        assert_eq!(long_name(&agent, "runs"), format!("{agent}__runs"));
        let short = name(&agent, "runs");
        assert!(short.starts_with(agent_part(&agent)) && short.len() == 51);
    }

    #[tokio::test]
    async fn invalid_arguments_are_a_tool_error() {
        let mesh = crate::mesh::Mesh::new(std::sync::Arc::new(one("calc", &["add"])));
        let ask = |name: &str| crate::Ask {
            method: "tools/call".to_owned(),
            params: Object::of(&json!({ "name": name, "arguments": { "what": 1 } })),
            ..crate::Ask::default()
        };
        let result = mesh.call_tool(&ask("kgents_route")).await.unwrap();
        assert_eq!(result.read("isError"), Some(true));
        let unknown = mesh.call_tool(&ask("calc__sub")).await.unwrap_err();
        assert_eq!(unknown.code, crate::fault::INVALID_PARAMS);
    }

    #[test]
    fn tools_are_hidden_without_invoke_permission() {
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
        fn tool_names_resolve_to_their_skill(agent in "[a-z]([a-z0-9-]{0,61}[a-z0-9])?", skill in "\\PC{1,80}") {
            let tool = name(&agent, &skill);
            prop_assert!(format!("mcp__kgents__{tool}").len() <= 64, "{}", tool);
            prop_assert!(tool.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_'));
            for tool in [tool, long_name(&agent, &skill)] {
                let found = called(&tool, &one(&agent, &[&skill]));
                prop_assert_eq!(found, Some((agent.clone(), skill.clone())));
            }
        }
    }
}
