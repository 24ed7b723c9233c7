//! Users whose issuer has left out their groups.

use super::*;

const ALL: &str = r#"@id("all") permit(principal, action in Action::"use", resource);"#;
const GROUPS: [&str; 3] = ["everyone", "o.(unknown)", "o.role"];

/// Checks the verdict of `policies`, in which `$` stands for `Group::`, and that of their slice.
#[track_caller]
fn check(caller: &Subject, context: &[Attribute], policies: &str, expected: &str) {
    let set = load(&[("p.cedar", &policies.replace('$', "Group::"))]);
    let queries = [Query {
        context: context.to_vec(),
        ..query("invoke", Kind::Agent, "a")
    }];
    let slice = PolicySet::load(&set.slice(caller, &queries)).unwrap();
    for set in [set, slice] {
        let verdict = set.evaluate(caller, &queries).remove(0);
        let word = if verdict.allowed { "allow" } else { "deny" };
        assert_eq!(format!("{word} {}", verdict.policy), expected, "{policies}");
    }
}

#[test]
fn a_forbid_applies_if_it_could_and_a_permit_only_if_it_must() {
    let eve = subject(Kind::User, "eve", &GROUPS);
    for (condition, could, must) in [
        (r#"principal in $"o.a""#, true, false),
        (r#"principal in [$"other", $"o.a"]"#, true, false),
        (r#"principal in [$"o.role", $"o.a"]"#, true, true),
        (
            r#"principal in $"o.a" && !(principal in $"o.b")"#,
            true,
            false,
        ),
        (r#"!(principal in $"o.a")"#, true, false),
        (
            r#"(principal in $"o.a") == (principal in $"o.b")"#,
            true,
            false,
        ),
        (
            r#"if principal in $"o.a" then resource == Agent::"b" else true"#,
            true,
            false,
        ),
        (
            r#"principal in $"o.a" && resource == Agent::"b""#,
            false,
            false,
        ),
        (
            r#"principal in $"o.a" || resource == Agent::"a""#,
            true,
            true,
        ),
        (r#"principal in $"other""#, false, false),
        (r#"resource in $"o.a""#, false, false),
    ] {
        let rule =
            format!(r#"(principal, action == Action::"invoke", resource) when {{ {condition} }};"#);
        let expected = if could { "deny x" } else { "allow all" };
        check(
            &eve,
            &[],
            &format!(r#"{ALL} @id("x") forbid{rule}"#),
            expected,
        );
        let expected = if must { "allow x" } else { "deny default-deny" };
        check(&eve, &[], &format!(r#"@id("x") permit{rule}"#), expected);
    }
}

#[test]
fn a_groups_scope_forbids_and_holds_but_never_permits() {
    let eve = subject(Kind::User, "eve", &GROUPS);
    let call = [
        text("tool", "read"),
        texts("annotations", &[]),
        text("args", "{}"),
    ];
    let rest = r#"in $"o.a", action == Action::"invoke", resource)"#;
    let tool = |name| format!(r#"{rest} when {{ context has tool && context.tool == "{name}" }}"#);
    for (others, policy, expected) in [
        (ALL, format!("forbid(principal {rest}"), "deny x"),
        (
            ALL,
            format!("forbid(principal is Agent {rest}"),
            "allow all",
        ),
        (ALL, format!("forbid(principal {}", tool("read")), "deny x"),
        (
            ALL,
            format!("forbid(principal {}", tool("write")),
            "allow all",
        ),
        (ALL, format!("@approval forbid(principal {rest}"), "allow x"),
        (ALL, format!("@approval permit(principal {rest}"), "allow x"),
        ("", format!("@approval permit(principal {rest}"), "deny x"),
        ("", format!("permit(principal {rest}"), "deny default-deny"),
    ] {
        check(
            &eve,
            &call,
            &format!(r#"{others} @id("x") {policy};"#),
            expected,
        );
    }
}

#[test]
fn her_agent_is_refused_for_her_groups_and_keeps_its_own() {
    let agent = subject(Kind::Agent, "planner", &["everyone"]);
    let chain = [
        text("on_behalf_of", "eve"),
        texts("on_behalf_of.groups", &GROUPS),
    ];
    for (member, expected) in [
        ("context.on_behalf_of", "deny x"),
        ("principal", "allow all"),
    ] {
        let policies = format!(
            r#"{ALL} @id("x") forbid(principal, action == Action::"invoke", resource)
            when {{ context has on_behalf_of && {member} in $"o.a" }};"#
        );
        check(&agent, &chain, &policies, expected);
    }
}
