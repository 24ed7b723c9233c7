//! Warnings about valid policies, and their corrections.

use kgents_policy::lint::{Mesh, Warning, lint};
use serde_json::json;

use super::*;

const OPEN: &str = r#"@id("open") permit (principal in Group::"everyone", action in Action::"use", resource == Agent::"shop");"#;

fn mesh() -> Mesh {
    let text = json!({ "type": "string" });
    let tool = |name, properties| {
        json!({ "name": name, "inputSchema": { "type": "object", "properties": properties,
        "$defs": { "order": { "type": "object", "properties": { "total": { "type": "number" } } } } } })
    };
    let tools = [
        tool(
            "lookup",
            json!({ "url": text, "path": text, "to": text, "sql": text, "env": { "type": "object" } }),
        ),
        tool(
            "refund",
            json!({
                "amount": { "type": "number" }, "id": { "type": "integer" }, "stages": { "type": "array", "items": text },
                "mode": { "type": "string", "enum": ["fast", "slow"] },
                "order": { "anyOf": [{ "$ref": "#/$defs/order" }, { "type": "null" }] },
            }),
        ),
    ];
    let lists = json!({ "tools": tools, "prompts": [{ "name": "advice", "arguments": [{ "name": "topic" }] }] });
    Mesh {
        agents: Some(vec![
            "shop".to_owned(),
            "down".to_owned(),
            "mail".to_owned(),
        ]),
        servers: Some(vec![
            ("shop".to_owned(), Some(lists.to_string())),
            ("down".to_owned(), None),
            (
                "mail".to_owned(),
                Some(
                    json!({ "tools": [tool("send", json!({ "to": text, "cc": text }))] })
                        .to_string(),
                ),
            ),
        ]),
        models: Some(vec!["gpt-*".to_owned(), "small".to_owned()]),
        groups: vec!["support".to_owned()],
        has_other_policies: false,
    }
}

fn warnings(policy: &str) -> Vec<Warning> {
    // A permit is checked alone, since the other would complete it.
    let open = if policy.contains("forbid") { OPEN } else { "" };
    load(&[("p.cedar", policy)]);
    lint(
        &[source("p.cedar", policy), source("open.cedar", open)],
        &mesh(),
    )
}

/// Expands `forbid: CONDITION` and `permit: CLAUSES`.
fn policy(short: &str) -> String {
    match short.split_once(": ") {
        Some(("forbid", condition)) => {
            format!(
                r#"forbid (principal, action, resource == Agent::"shop") when {{ {condition} }};"#
            )
        }
        Some(("permit", clauses)) => {
            format!(
                r#"permit (principal == User::"sam", action in Action::"use", resource == Agent::"shop") {clauses};"#
            )
        }
        _ => short.to_owned(),
    }
}

/// Each row has a policy, a part of its warning, and a part of its correction or `-`.
const MISTAKES: &str = r#"
permit: unless { context has tool && context.tool != "lookup" } | resources and prompts open | (context has uri) || (context has prompt)
forbid: context has tool && context.tool != "lookup" | resources and prompts open | (context has uri) ||
permit: when { context has tool && context.tool == "lookup" } | grants nothing | action != Action::"invoke"
permit (principal, action == Action::"invoke", resource); | grants nothing | Action::"list"
@approval("") permit (principal, action == Action::"invoke", resource) when { context has args.amount && context.args.amount > 1 }; | grants access | forbid (
forbid: context has args.path && (context.args.path like "/data/secret/*" || context.args.path like "*.env") | many names | context.path_of.path like "*.env"
forbid: context has args.path && !(context.args.path like "/data*") | other folders | "/data/*"
forbid: context has args.url && !(context.args.url like "https://*.acme.example/*") | any host passes | context.host_of.url like "*.acme.example"
forbid: context has args.url && !(context.args.url like "https://acme.example*") | any host passes | context.host_of.url == "acme.example"
forbid: context has args.url && context.args.url like "https://evil.example/*" | another scheme | context.host_of.url == "evil.example"
forbid: context has args.url && !(context.args.url like "*acme.example*") | any part of a URL | context.host_of.url like "*.acme.example"
forbid: context has args.url && !(context.host_of.url like "*acme.example") | somebody else | context.host_of.url == "acme.example"
forbid: context has args.to && !(context.args.to like "*@acme.example*") | longer domain | context.domain_of.to == "acme.example"
forbid: context has args.to && !(context.args.to like "*acme.example") | any part of an address | context.domain_of.to
forbid: context has args.sql && context.args.sql like "*DROP*" | another case | context.lowercase.sql
forbid: context has args.id && context.args.id == "7" | not its type | context.args.id == 7
forbid: context has args.stages && context.args.stages == "prod" | another case | context.lowercase.stages
forbid: context has args.stages && context.args.stages != "dev" | never matches | ["dev"].containsAll(context.args.stages)
forbid: context has tool && context.args.amount > 100 | every call of `lookup` | context has args.amount
forbid: context has tool && context.tool == "shop__refund" | without the prefix | context.tool == "refund"
forbid: !(context has tool && context.tool == "lookup") | server is hidden | action == Action::"invoke"
forbid: context has args.sql && context.args.sql.contains("DROP") | is for lists | context.lowercase.sql like "*DROP*"
forbid: context has args.sql && context.args.sql != "select *" | wildcard only | !(context.args.sql like "select *")
forbid: context has args.stages && !context.args.stages.containsAny(["a@b", "c@d"]) | any other element | ["a@b", "c@d"].containsAll(context.args.stages)
forbid: context has args.url && !(context.args.url like "https://*.a.example/public/*") | any host passes | context.args.url like "https://*.a.example/public/*"
@aproval("a") forbid (principal, action == Action::"invoke", resource); | has no effect | @approval("a")
forbid (principal, action, resource == Agent::"mail") when { context has args.to && context.domain_of.to == "a.example" }; | no policy tests `cc` of the tool `send` | -
forbid: context has args.id && context.args.id like "1*" | not its type | -
forbid: context has args.mode && context.args.mode == "quick" | not among its values | -
forbid: context has tool && context.tool like "erase*" | tool `erase*` | -
forbid: context has prompt && context.prompt == "advise" | prompt `advise` | -
forbid: context has tool && context.tool == "lookup" && context.args.amount > 1 | argument `amount` | -
forbid: context has args.order.totl | argument `order.totl` | -
forbid (principal, action, resource) unless { resource has regoin }; | `resource has regoin`, which is always false | -
forbid: !(context has arg.amount) | `context has arg`, which is always false | -
forbid (principal, action, resource == Agent::"shpo"); | agent `shpo` | -
forbid (principal in Group::"suport", action, resource); | group `suport` | -
forbid (principal, action == Action::"infer", resource) when { context.model == "large" }; | model `large` | -
"#;

#[test]
fn each_mistake_is_reported_with_a_correction_that_has_none() {
    for row in MISTAKES.trim().lines() {
        let [short, message, correction] = Vec::from_iter(row.split(" | "))[..] else {
            panic!("{row}");
        };
        let found = warnings(&policy(short));
        let [warning] = found.as_slice() else {
            panic!("{row}: {found:#?}");
        };
        assert!(
            warning.messages.concat().contains(message),
            "{row}: {warning:#?}"
        );
        assert_eq!((warning.source.as_str(), warning.line), ("p.cedar", 1));
        let corrected = warning.correction.as_deref();
        let on_one_line = Vec::from_iter(corrected.unwrap_or("-").split_whitespace()).join(" ");
        assert!(on_one_line.contains(correction), "{row}: {on_one_line}");
        assert_eq!(
            corrected.map(warnings).unwrap_or_default(),
            [],
            "{row}: {on_one_line}"
        );
    }
}

#[test]
fn sound_policies_get_no_warning() {
    let sound = r#"
permit: when { action != Action::"invoke" || (context has tool && ["lookup"].contains(context.tool)) }
permit: unless { context has tool && context.tool == "refund" }
permit: unless { context has annotations && !context.annotations.readOnlyHint }
@approval("") @grant permit (principal in Group::"everyone", action in Action::"use", resource);
@approval("") forbid (principal, action == Action::"invoke", resource) when { context has args.amount && context.args.amount > 1 };
forbid: context has args.path && !(context.args.path like "/data/*")
forbid: context has args.url && !(context.args.url like "https://acme.example/*" || context.args.url like "*.pdf")
forbid: context has args.to && !(context.args.to like "*@acme.example")
forbid: context has args.mode && context.args.mode == "fast"
forbid: context has args.topic || context has args.env.HOME || context has args.order.total
forbid (principal, action, resource == Agent::"down") when { context has tool && context.tool == "any" };
permit (principal in Group::"oauth.a", action == Action::"register", resource == Agent::"new");
permit (principal, action == Action::"infer", resource) when { context.model like "*-mini" || context.model == "gpt-5" };"#;
    for short in sound.trim().lines() {
        assert_eq!(warnings(&policy(short)), [], "{short}");
    }
}
