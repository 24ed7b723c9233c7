//! The permits that the explanation of a denial names.

use kgents_policy::{Attribute, Kind};

use super::{load, query, subject, text};

/// The scope of a permit for the asking agent.
const OWN: &str =
    r#"principal == Agent::"planner", action in Action::"use", resource == Agent::"files""#;
const OPEN: &str = r#"principal in Group::"everyone", action in Action::"use", resource"#;
const LABELLED: &str = r#"resource has labels && resource.labels.contains("tier=free")"#;
const READS: &str = r#"action != Action::"invoke" || (context has tool && context.tool == "read")"#;

fn is_named(policy: &str, action: &str, context: &[Attribute]) -> bool {
    let set = load(&[("a.cedar", &format!("{policy};"))]);
    let mut query = query(action, Kind::Agent, "files");
    query.context = context.to_vec();
    let planner = subject(Kind::Agent, "planner", &["everyone"]);
    set.conditional_permits(&planner, &[query]) == [[0]]
}

#[test]
fn a_permit_with_any_condition_is_named() {
    for condition in [
        format!("when {{ {READS} }}").as_str(),
        r#"when { principal in Group::"finance" }"#,
        r#"unless { principal in Group::"interns" }"#,
        r#"when { context has data_class && context.data_class == "public" }"#,
        r#"when { context has on_behalf_of && context.on_behalf_of in Group::"finance" }"#,
    ] {
        let policy = format!("permit ({OWN}) {condition}");
        assert!(is_named(&policy, "invoke", &[]), "{policy}");
    }
}

#[test]
fn a_condition_on_another_action_of_the_same_grant_is_named() {
    let policy = r#"permit (principal, action == Action::"invoke", resource) when { context has data_class }"#;
    for action in ["list", "route", "act-alone"] {
        assert!(is_named(policy, action, &[]), "{action}");
    }
    assert!(!is_named(policy, "register", &[]));
}

#[test]
fn a_forbid_and_a_permit_about_others_are_not_named() {
    for policy in [
        format!("forbid ({OWN}) when {{ {LABELLED} }}"),
        format!("@shadow permit ({OWN}) when {{ {LABELLED} }}"),
        format!(
            "permit ({}) when {{ {READS} }}",
            OWN.replace("planner", "writer")
        ),
        format!(
            "permit ({}) when {{ {READS} }}",
            OWN.replace("files", "shop")
        ),
        format!("permit ({OPEN}) when {{ {LABELLED} }}"),
    ] {
        assert!(!is_named(&policy, "invoke", &[]), "{policy}");
    }
    let exception = format!("permit ({OPEN}) unless {{ {LABELLED} }}");
    assert!(is_named(&exception, "invoke", &[]));
}

#[test]
fn a_grant_of_tools_is_named_only_where_no_further_tool_would_help() {
    let grant = format!("@grant permit ({OWN}) when {{ {READS} }}");
    assert!(!is_named(&grant, "invoke", &[text("tool", "write")]));
    assert!(is_named(&grant, "invoke", &[text("prompt", "summary")]));
}
