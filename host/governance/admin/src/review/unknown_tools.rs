//! Finds the tools and arguments that policies name and no server has.
//!
//! A tenant's policy is compared only with its own servers, and a warning quotes only the policy.

use kgents_authorization::PolicyStore;
use kgents_directory::Agent;
use kgents_engine::deciders::policy::ToolRule;
use kgents_exchange::Exchange;
use kgents_types::json::clip;
use serde_json::Value;

/// Returns one warning for each such name. A policy is skipped while the tools of a server in its
/// scope are unknown. Blocks.
pub fn warnings(policies: &PolicyStore, exchange: &Exchange) -> Vec<String> {
    let rules = policies.tool_rules();
    if rules.is_empty() {
        return Vec::new();
    }
    let directory = exchange.catalog.directory();
    let offer = |server: &Agent| -> Option<Value> {
        serde_json::from_slice(exchange.upstream.offer(server)?.as_bytes()).ok()
    };
    let servers: Vec<Server<'_>> = directory
        .agents()
        .filter(|agent| agent.card.is_server())
        .map(|agent| Server {
            name: &agent.name,
            namespace: agent.origin.namespace(),
            offer: offer(agent),
        })
        .collect();
    rules
        .iter()
        .flat_map(|(tenant, rule)| of_rule(rule, tenant.as_deref(), &servers))
        .collect()
}

struct Server<'a> {
    name: &'a str,
    namespace: Option<&'a str>,
    /// Its `tools` and `prompts`; `None` until they are listed.
    offer: Option<Value>,
}

fn of_rule(rule: &ToolRule, tenant: Option<&str>, servers: &[Server<'_>]) -> Vec<String> {
    let offers: Option<Vec<&Value>> = servers
        .iter()
        .filter(|server| tenant.is_none() || server.namespace == tenant)
        .filter(|server| rule.agent.as_deref().is_none_or(|name| name == server.name))
        .map(|server| server.offer.as_ref())
        .collect();
    let Some(offers) = offers else {
        return Vec::new();
    };
    let tools: Vec<&Value> = offers
        .iter()
        .flat_map(|offer| list(offer, "tools"))
        .collect();
    let prompts = offers.iter().flat_map(|offer| list(offer, "prompts"));
    let prompt_arguments: Vec<&str> = prompts
        .flat_map(|prompt| list(prompt, "arguments"))
        .filter_map(name_of)
        .collect();
    let mut warnings = Vec::new();
    let mut warn = |kind: &str, name: &str| {
        warnings.push(format!(
            "policy `{}` names the {kind} `{}`, which no MCP server in its scope has",
            clip(&rule.id, 256),
            clip(name, 256)
        ));
    };
    for pattern in &rule.tools {
        let mut names = tools.iter().copied().filter_map(name_of);
        if !names.any(|name| is_like(name, pattern)) {
            warn("tool", pattern);
        }
    }
    // Any tool in scope counts, since a policy may name a tool in order to exempt it.
    for argument in &rule.arguments {
        let mut schemas = tools.iter().filter_map(|tool| tool.get("inputSchema"));
        if !schemas.any(|schema| may_declare(schema, argument))
            && !prompt_arguments.contains(&argument.as_str())
        {
            warn("argument", argument);
        }
    }
    warnings
}

fn list<'a>(holder: &'a Value, field: &str) -> &'a [Value] {
    let elements = holder.get(field).and_then(Value::as_array);
    elements.map(Vec::as_slice).unwrap_or_default()
}

fn name_of(item: &Value) -> Option<&str> {
    item.get("name")?.as_str()
}

/// References and patterns are not followed, so they may declare any argument.
fn may_declare(schema: &Value, argument: &str) -> bool {
    let properties = schema.get("properties");
    properties.is_some_and(|properties| properties.get(argument).is_some())
        || schema
            .get("$ref")
            .or(schema.get("patternProperties"))
            .is_some()
        || ["allOf", "anyOf", "oneOf"]
            .into_iter()
            .flat_map(|keyword| list(schema, keyword))
            .any(|part| may_declare(part, argument))
}

/// Cedar's `like`: `*` matches any text.
fn is_like(name: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = parts.next().and_then(|first| name.strip_prefix(first)) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    parts
        .try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))
        .is_some_and(|rest| rest.ends_with(last))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rule(agent: Option<&str>, tool: &str, argument: &str) -> ToolRule {
        ToolRule {
            id: "p".to_owned(),
            approval: None,
            reads_arguments: true,
            agent: agent.map(str::to_owned),
            tools: vec![tool.to_owned()],
            arguments: vec![argument.to_owned()],
        }
    }

    fn bank() -> Server<'static> {
        let schema = json!({ "allOf": [{ "properties": { "amount": {} } }] });
        Server {
            name: "bank",
            namespace: Some("a"),
            offer: Some(json!({
                "tools": [{ "name": "send_money", "inputSchema": schema }],
                "prompts": [{ "name": "advice", "arguments": [{ "name": "topic" }] }],
            })),
        }
    }

    #[test]
    fn tools_and_arguments_that_no_server_has_are_reported() {
        for (tool, argument, expected) in [
            ("send_money", "amount", None),
            ("s*_*y", "topic", None),
            ("send", "amount", Some("tool `send`")),
            ("send_m*money", "amount", Some("tool `send_m*money`")),
            ("*", "amout", Some("argument `amout`")),
        ] {
            let found = of_rule(&rule(None, tool, argument), None, &[bank()]);
            assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
            assert!(
                found.concat().contains(expected.unwrap_or_default()),
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_server_whose_tools_are_unknown_causes_no_warning() {
        let down = Server {
            name: "wiki",
            namespace: None,
            offer: None,
        };
        let servers = [bank(), down];
        let count = |agent| of_rule(&rule(agent, "x", "y"), None, &servers).len();
        assert_eq!([None, Some("wiki"), Some("bank")].map(count), [0, 0, 2]);
    }

    #[test]
    fn warnings_about_a_tenants_policy_do_not_depend_on_other_tenants_servers() {
        let rule = rule(Some("bank"), "send_money", "amount");
        assert_eq!(of_rule(&rule, Some("a"), &[bank()]), [""; 0]);
        assert_eq!(
            of_rule(&rule, Some("b"), &[bank()]),
            of_rule(&rule, Some("b"), &[])
        );
    }
}
