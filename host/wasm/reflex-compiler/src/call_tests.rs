//! Tests of the diagnostics and manifests of rules with `calls`, and of the warnings of all rules.

use kgents_engine::reflexes::{Input, Mode, Phase, ReflexAction};

use crate::{check, check_external, is_external, words};

pub const ALL: &str = "request: { calls: [messages, tools, models] }";
pub const RESPONSES: &str = "response: { calls: [messages, tools, models] }";
const TOOLS: &str = "request: { calls: [tools] }";
const MODELS: &str = "request: { calls: [models] }";
const WEATHER: &str = "request: { calls: [messages], to: weather }";
const OLD: &str = "request: {}";
pub const DENY: &str = "deny: { reason: refused }";
const LOG: &str = "log: { text: a }";

pub fn document(trigger: &str, rest: &str) -> String {
    format!(
        "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: a }}\nspec:\n  \
         trigger: {{ {trigger} }}\n{rest}"
    )
}

pub fn rule(trigger: &str, when: &str, action: &str) -> String {
    document(
        trigger,
        &format!("  when: >-\n    {when}\n  then:\n    - {{ {action} }}\n"),
    )
}

#[test]
fn released_rules_keep_their_versions() {
    let back_off = include_str!("../../../../reflexes/back-off-on-warnings.yaml");
    let limit = include_str!("../../../../reflexes/limit-callers.yaml");
    let deny = include_str!("../../../../reflexes/deny-secrets.yaml");
    for (text, version) in [
        (back_off, "761fbf05f5e8f22373e6366f7055a645"),
        (limit, "b290588008e81c755de4537ead98a40a"),
        (deny, "43ebe1beaa25e19a656151fc550db745"),
    ] {
        let in_mode = |mode| check(&format!("{text}  mode: {mode}\n")).unwrap().manifest;
        assert_eq!(check(text).unwrap().manifest.version, version);
        assert_eq!(in_mode("enforce").version, version);
        assert_ne!(in_mode("audit").version, version);
        assert_eq!(in_mode("audit").mode, Mode::Audit);
    }
}

#[test]
fn restore_at_takes_only_hosts_and_needs_restore() {
    let hosts = |fields: &str| {
        let text = include_str!("../../../../reflexes/mask-secrets.yaml");
        let checked = check(&text.replace("restore: true", fields)).ok()?;
        Some(checked.manifest.calls?.placeholders.remove(0).restore_at)
    };
    let listed = hosts("restore: true, restore_at: ['*.Acme.test', '[::1]']");
    assert_eq!(listed.unwrap(), ["*.acme.test", "[::1]"]);
    for fields in [
        "restore_at: [localhost]",
        "restore: true, restore_at: ['localhost:3000']",
        "restore: true, restore_at: ['https://acme.test']",
    ] {
        assert_eq!(hosts(fields), None, "{fields}");
    }
}

#[test]
fn the_manifest_lists_the_inputs_that_a_rule_needs() {
    use Input::{Budget, Text, Tool, WholeResponse};
    let redact = "redact: { detect: [card] }";
    for (trigger, when, action, reads) in [
        (ALL, "request.caller == 'a'", DENY, &[][..]),
        (ALL, "request.text_by_role.user == 'a'", DENY, &[Text]),
        (
            ALL,
            "request.kind == 'tool' && request.budget_left < 0.5",
            DENY,
            &[Tool, Budget],
        ),
        (ALL, "true", "set: { argument: a, value: 1 }", &[Tool]),
        (ALL, "request == request", LOG, &[Text, Tool, Budget]),
        (RESPONSES, "true", redact, &[Text]),
        (RESPONSES, "response.outcome == 'error'", LOG, &[]),
        (
            RESPONSES,
            "response.outcome == 'error'",
            redact,
            &[Text, WholeResponse],
        ),
        (
            RESPONSES,
            "response.text == 'a'",
            LOG,
            &[Text, WholeResponse],
        ),
        (
            RESPONSES,
            "true",
            "log: { text: a }, when: has(request.tool)",
            &[Tool],
        ),
    ] {
        let manifest = check(&rule(trigger, when, action)).unwrap().manifest;
        assert_eq!(manifest.calls.unwrap().reads, reads, "{when} {action}");
    }
}

#[test]
fn a_rule_that_cannot_work_is_an_error() {
    let conditions = [
        (OLD, "request.tool == 'a'", "needs `calls`"),
        (OLD, "request.method == 'CreateMessage'", "never matches"),
        (MODELS, "request.method == 'SendMessage'", "never matches"),
        (MODELS, "request.tool == 'a'", "has `tools`"),
        (MODELS, "request.target == 'a'", "never set"),
        (TOOLS, "request.model == 'a'", "has `models`"),
        (TOOLS, "request.kind == 'model'", "never matches"),
        (ALL, "request.budget_left > 20.0", "between 0 and 1"),
        (
            ALL,
            "request.text_by_role['usr'] == ''",
            "did you mean `user`",
        ),
        (
            ALL,
            "detects(request.text, 'secrets')",
            "did you mean `secret`",
        ),
        (ALL, "detects(request.text)", "takes a text and"),
        (ALL, "response.text == ''", "only available"),
        (ALL, "group == ''", "only available"),
        (RESPONSES, "request.text == ''", "read `response.text`"),
        (RESPONSES, "response.outcome == 'failed'", "never matches"),
        ("response: {}", "true", "`calls` is missing"),
        ("request: { calls: [] }", "true", "at least one"),
        ("request: { group_by: caller }", "true", "needs `calls`"),
        (
            "request: { calls: [models], to: a }",
            "true",
            "matches no model call",
        ),
    ];
    let actions = [
        (OLD, "redact: { detect: [card] }", "with `calls`"),
        (ALL, "redact: {}", "`detect`, `pattern` or both"),
        (ALL, "redact: { pattern: 'a*' }", "empty text"),
        (ALL, r"redact: { pattern: '\bJosé\b' }", "only ASCII"),
        (ALL, r#"redact: { pattern: "\ba" }"#, "backspace"),
        (
            ALL,
            "redact: { detect: [card], with: '${now}' }",
            "plain text",
        ),
        (ALL, "set: { argument: a }", "one of `value` and `default`"),
        (
            ALL,
            "set: { argument: a, value: ['${now}'] }",
            "not evaluated",
        ),
        (ALL, "set: { max_output_tokens: 0 }", "at least 1"),
        (MODELS, "set: { argument: a, value: 1 }", "has `tools`"),
        (TOOLS, "set: { max_output_tokens: 1 }", "has `models`"),
        (TOOLS, "route: { model: a }", "has `models`"),
        (MODELS, "route: { agent: a }", "use `model`"),
        (ALL, "route: {}", "exactly one"),
        (ALL, "route: { agent: a, share: 0.5 }", "for a canary"),
        (WEATHER, "route: { agent: weather }", "its own canary"),
        (RESPONSES, "route: { agent: a }", "cannot `route`"),
        (RESPONSES, "set: { max_output_tokens: 1 }", "cannot `set`"),
        (
            OLD,
            "limit: { model: a, tool: b, rate: 1/s, for: 1m }",
            "cannot have",
        ),
        (ALL, "log: { text: a }, when: '1'", "expected a bool"),
    ];
    let conditions = conditions.map(|(on, when, message)| (rule(on, when, DENY), message));
    let actions = actions.map(|(on, action, message)| (rule(on, "true", action), message));
    for (text, message) in conditions.into_iter().chain(actions) {
        let found = check(&text).err().unwrap_or_default();
        assert!(
            matches!(&found[..], [one] if one.message.contains(message)),
            "{text}{found:?}"
        );
    }
}

#[test]
fn an_argument_that_is_compared_with_a_number_is_converted_to_a_number() {
    let found = check(&rule(TOOLS, "request.arguments['amount'] > 500", DENY)).unwrap_err();
    let hint = found[0].hint.as_deref();
    assert_eq!(hint, Some("convert the string with `double(…)`"));
}

#[test]
fn a_rule_that_does_less_than_it_seems_gets_a_warning() {
    let route = "route: { agent: echo }";
    let path = "request.arguments['path'] == 'a'";
    for (trigger, when, action, warning) in [
        (
            OLD,
            r#"request.text.matches("\bpassword\b")"#,
            LOG,
            Some("backspace"),
        ),
        (OLD, r#"request.text.matches(r"\bpassword\b")"#, LOG, None),
        (
            "request: { to: weather }",
            "true",
            route,
            Some("`route` is ignored"),
        ),
        (WEATHER, "true", route, None),
        (
            OLD,
            "request.caller == 'a'",
            DENY,
            Some("does not see model calls"),
        ),
        (OLD, "request.text == 'a'", DENY, Some("or tool arguments")),
        (MODELS, "request.method == 'CreateMessage'", DENY, None),
        (
            RESPONSES,
            "response.text == 'a'",
            DENY,
            Some("only after it ends"),
        ),
        (RESPONSES, "response.text == 'a'", LOG, None),
        (TOOLS, path, DENY, Some("without the argument `path`")),
        (
            TOOLS,
            &format!("has(request.arguments.path) && {path}"),
            DENY,
            None,
        ),
    ] {
        let found = check(&rule(trigger, when, action)).unwrap().warnings;
        assert_eq!(found.len(), warning.iter().len(), "{when}: {found:?}");
        assert!(
            found
                .iter()
                .zip(warning)
                .all(|(one, text)| one.message.contains(text))
        );
    }
}

#[test]
fn the_cost_per_byte_is_an_error_only_in_rules_that_no_release_accepted() {
    let when = ["request.text.contains('a')"; 50].join(" || ");
    let errors = check(&rule(ALL, &when, DENY)).unwrap_err();
    assert!(errors[0].message.contains("per byte of text"), "{errors:?}");
    let warnings = check(&rule(OLD, &when, DENY)).unwrap().warnings;
    assert!(
        warnings
            .iter()
            .any(|one| one.message.contains("may time out"))
    );
    let each = "request.arguments.exists(a, request.arguments[a].contains('b'))";
    assert!(check(&rule(ALL, each, DENY)).is_ok());
    let pairs = "request.arguments.exists(a, request.arguments.exists(b, a < b))";
    assert!(check(&rule(ALL, pairs, DENY)).is_err());
}

#[test]
fn an_example_must_fit_the_trigger() {
    for (trigger, given, message) in [
        (OLD, "request: { tool: a }", "needs `calls`"),
        (TOOLS, "request: { model: a }", "does not match"),
        (
            ALL,
            "request: { kind: message, tool: a }",
            "only for a call",
        ),
        (ALL, "response: {}", "does not match"),
        (RESPONSES, "request: { text: a }", "not seen"),
        (
            "request: { calls: [tools], group_by: caller }",
            "group: a, request: { caller: b }",
            "belongs to group `b`",
        ),
    ] {
        let example =
            format!("  examples: [ {{ name: a, given: {{ {given} }}, expect: nothing }} ]");
        let found = check(&(rule(trigger, "true", LOG) + &example)).unwrap_err();
        assert!(found[0].message.contains(message), "{given}: {found:?}");
    }
}

#[test]
fn an_external_reflex_declares_its_manifest() {
    let text = |trigger, rust: &str| document(trigger, &format!("  rust: {{ {rust} }}\n"));
    let valid = text(RESPONSES, "may: [redact], categories: [name]");
    assert!(is_external(&valid) && !is_external(&rule(ALL, "true", DENY)));
    assert!(
        check(&valid)
            .unwrap_err()
            .iter()
            .any(|one| one.message.contains("its crate"))
    );
    let manifest = check_external(&valid).unwrap().manifest;
    assert_eq!(manifest.may, [ReflexAction::Redact]);
    let calls = manifest.calls.unwrap();
    assert_eq!(calls.phase, Phase::Response);
    assert_eq!(
        calls.reads,
        [Input::Text, Input::WholeResponse, Input::Tool]
    );
    for (trigger, rust, message) in [
        (OLD, "may: [deny]", "with `calls`"),
        (ALL, "may: [redact]", "needs `categories`"),
        (ALL, "may: [count], counts: [A]", "invalid name"),
        (RESPONSES, "may: [set]", "cannot `route` or `set`"),
    ] {
        let found = check_external(&text(trigger, rust)).unwrap_err();
        assert!(found[0].message.contains(message), "{rust}: {found:?}");
    }
}

#[test]
fn a_rule_with_calls_is_summarized_in_words() {
    let text = rule(RESPONSES, "true", "redact: { detect: [card], pattern: a }") + "  mode: audit";
    let rows = words::summary_rows(&check(&text).unwrap().manifest);
    assert_eq!(
        rows[0].1,
        "on the response to each message, tool call and model call"
    );
    assert!(rows[2].1.starts_with("audit"), "{rows:?}");
    assert_eq!(rows[4], ("redacts", "card and pattern".to_owned()));
}
