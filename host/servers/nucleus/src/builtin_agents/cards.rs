//! The cards of the built-in agents.

use kgents_codecs::card::{Card, Skill};
use kgents_codecs::{BuiltinAgentInfo, builtin_card};
use kgents_types::Failure;

const EXAMPLES: &str = include_str!("examples.txt");

/// Returns the name and card of each built-in agent.
pub fn cards() -> Result<Vec<(String, Card)>, Failure> {
    let described = [
        (
            "b-gent",
            "Budget agent: token economics and resource allocation",
            &budget()[..],
        ),
        (
            "l-gent",
            "Library agent: knows every registered agent and what it can do",
            &library()[..],
        ),
        ("echo", "Echo agent: says back what it is told", &echo()[..]),
        (
            "n-gent",
            "Narrative agent: answers from the audit trail",
            &narrative()[..],
        ),
        (
            "t-gent",
            "Policy agent: explains authorization decisions",
            &policy()[..],
        ),
    ];
    described
        .into_iter()
        .map(|(name, description, skills)| {
            let version = env!("CARGO_PKG_VERSION");
            // A placeholder URL: the real one is filled in whenever the card is served.
            let payload = builtin_card(
                &format!("http://mesh.invalid/agents/{name}"),
                &BuiltinAgentInfo {
                    name,
                    description,
                    version,
                    skills,
                },
            );
            Ok((name.to_owned(), Card::parse(payload)?))
        })
        .collect()
}

fn budget() -> [Skill; 6] {
    [
        skill(
            "balance",
            "Token balance",
            "Tells how many tokens an account or the whole mesh has left, has spent and has reserved",
            &["budget", "tokens", "balance"],
        ),
        skill(
            "allocate",
            "Allocate tokens",
            "Moves tokens from the free pool to a team's account",
            &["budget", "tokens", "allocation"],
        ),
        skill(
            "settle",
            "Settle usage",
            "Charges tokens that were used outside the mesh to an account",
            &["budget", "tokens"],
        ),
        skill(
            "top-consumers",
            "Top consumers",
            "Tells who used the most tokens",
            &["budget", "tokens", "usage"],
        ),
        skill(
            "my-spending",
            "Own spending",
            "Tells how many tokens the caller has used",
            &["tokens", "usage"],
        ),
        skill(
            "set-budget",
            "How to set a budget",
            "Explains how to limit token usage",
            &["budget", "tokens"],
        ),
    ]
}

fn library() -> [Skill; 6] {
    [
        skill(
            "find",
            "Find an agent",
            "Tells which agent can do something",
            &["discovery", "registry", "agents"],
        ),
        skill(
            "list-agents",
            "List agents",
            "Lists the registered agents with their skills and health",
            &["discovery", "registry"],
        ),
        skill(
            "describe",
            "Describe an agent",
            "Tells what is known of one agent",
            &["discovery", "registry"],
        ),
        skill(
            "list-tools",
            "List tools",
            "Lists the tools of MCP servers",
            &["registry", "mcp"],
        ),
        skill(
            "mesh-health",
            "Mesh health",
            "Tells which agents are unhealthy, and which alerts fire",
            &["mesh"],
        ),
        skill(
            "add-agent",
            "How to add an agent",
            "Explains how to register an agent or an MCP server",
            &["registry"],
        ),
    ]
}

fn echo() -> [Skill; 1] {
    [skill(
        "echo",
        "Echo",
        "Says back what it is told; for testing a connection",
        &["test", "connectivity"],
    )]
}

fn narrative() -> [Skill; 3] {
    [
        skill(
            "trail",
            "Read the audit trail",
            "Lists the audit events of a task or a caller",
            &["audit"],
        ),
        skill(
            "agent-callers",
            "Callers of an agent",
            "Tells who called an agent",
            &["audit"],
        ),
        skill(
            "recent-activity",
            "Recent activity",
            "Lists the latest calls in the mesh",
            &["audit"],
        ),
    ]
}

fn policy() -> [Skill; 5] {
    [
        skill(
            "explain",
            "Explain a permission",
            "Gives the deciding policy for an action",
            &["policy"],
        ),
        skill(
            "last-denial",
            "Explain a denial",
            "Tells why the mesh denied a request",
            &["policy"],
        ),
        skill(
            "pending-approvals",
            "Pending approvals",
            "Lists the calls that wait for approval",
            &["policy"],
        ),
        skill(
            "create-key",
            "How to create a key",
            "Explains API keys and bearer tokens",
            &["authentication"],
        ),
        skill(
            "write-policy",
            "How to write a policy",
            "Explains how to permit or forbid calls",
            &["policy"],
        ),
    ]
}

fn skill(id: &str, name: &str, description: &str, tags: &[&str]) -> Skill {
    let examples = EXAMPLES
        .lines()
        .filter_map(|line| line.strip_prefix(id)?.strip_prefix(": "));
    Skill {
        id: id.to_owned(),
        name: name.to_owned(),
        description: description.to_owned(),
        tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
        examples: examples.map(str::to_owned).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_skill_has_examples_and_every_example_a_skill() {
        let cards = cards().unwrap();
        let skills = cards.iter().flat_map(|(_, card)| &card.skills);
        let counts: Vec<usize> = skills.map(|skill| skill.examples.len()).collect();
        assert!(!counts.contains(&0), "{counts:?}");
        let is_example = |line: &&str| !line.is_empty() && !line.starts_with('#');
        let lines = EXAMPLES.lines().filter(is_example).count();
        assert_eq!(counts.iter().sum::<usize>(), lines);
    }
}
