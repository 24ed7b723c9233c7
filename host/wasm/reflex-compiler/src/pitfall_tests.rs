//! Tests of the warnings about rules that will fault or never match.

use std::path::Path;

use crate::call_tests::{ALL, RESPONSES, document, rule};
use crate::{check, is_external, split};

const TOOLS: &str = "request: { calls: [tools] }";
const SENSE: &str = "sense: { type: WARNING }";
const LOG: &str = "log: { text: a }";

/// Checks that a rule has one warning, which contains `expected`, or none if that is empty.
#[track_caller]
fn assert_warning(text: &str, expected: &str) {
    let checked = check(text).unwrap_or_else(|mistakes| panic!("{text}{mistakes:#?}"));
    let found: Vec<String> = checked.warnings.iter().map(ToString::to_string).collect();
    let is_expected = match &found[..] {
        [] => expected.is_empty(),
        [one] => !expected.is_empty() && one.contains(expected),
        _ => false,
    };
    assert!(is_expected, "{text}{found:#?}");
}

#[test]
fn a_value_that_is_read_without_its_test_gets_a_warning() {
    #[rustfmt::skip]
    let cases = [
        (ALL, "request.headers['x-a'] == 'a'", "without the header `x-a`"),
        (ALL, "'x-a' in request.headers && request.headers['x-a'] == 'a'", ""),
        (ALL, "request.headers['x-a'] == 'a' && 'x-a' in request.headers", ""),
        (ALL, "!('x-a' in request.headers) || request.headers['x-a'] == 'a'", ""),
        (ALL, "'x-a' in request.headers || request.headers['x-a'] == 'a'", "`x-a`"),
        (ALL, "'x-b' in request.headers && request.headers['x-a'] == 'a'", "`x-a`"),
        (ALL, "request.target == 'a'", "has(request.target)"),
        (ALL, "has(request.skill) ? request.skill == 'a' : false", ""),
        (ALL, "has(request.skill) ? false : request.skill == 'a'", "has(request.skill)"),
        (TOOLS, "request.target == 'a'", ""),
        ("request: { to: a }", "request.target == 'a'", ""),
        (RESPONSES, "request.target == 'a'", "has(request.target)"),
        (SENSE, "sensed.exists(p, p.target == 'a')", "broadcast"),
        (SENSE, "sensed.filter(p, has(p.target)).exists(p, p.target == 'a')", ""),
        ("sense: { type: WARNING, group_by: target }", "sensed.all(p, p.target == 'a')", ""),
        (TOOLS, "has(request.arguments.n) && double(request.arguments.n) > 1.0", "not a number"),
        (TOOLS, "has(request.arguments.n) && int(request.arguments['n']) > 1", "not a number"),
        (TOOLS, "has(request.arguments.n) && (!request.arguments.n.matches('^[0-9]+$') || int(request.arguments.n) > 1)", ""),
    ];
    for (trigger, when, expected) in cases {
        assert_warning(&rule(trigger, when, LOG), expected);
    }
}

#[test]
fn memory_that_is_read_before_it_is_stored_gets_a_warning() {
    #[rustfmt::skip]
    let cases = [
        ("true", "{ remember: { a: '${memory.a + 1}' } }", "while `memory.a` is not set"),
        ("true", "{ remember: { a: '${has(memory.a) ? memory.a + 1 : 1}' } }", ""),
        ("!has(memory.a) || memory.a < 3", "{ remember: { a: '${memory.a + 1}' } }", "has(memory.a)"),
        ("true", "{ remember: { a: 1 } }, { log: { text: '${memory.a}' }, when: has(memory.a) }", ""),
        ("!has(memory.a) || memory.b > 1", "{ remember: { a: 1, b: 2 } }", ""),
        ("!has(memory.a) || memory.b > 1", "{ remember: { a: 1 } }", "has(memory.b)"),
        ("has(memory.a)", "{ remember: { b: 1 } }", "no action stores `a`"),
    ];
    for (when, then, expected) in cases {
        let memory = "  memory: { a: { type: int }, b: { type: int } }";
        let rest = format!("{memory}\n  when: '{when}'\n  then: [ {then} ]");
        assert_warning(&document(ALL, &rest), expected);
    }
}

#[test]
fn a_part_that_never_matches_gets_a_warning() {
    #[rustfmt::skip]
    let conditions = [
        (TOOLS, "request.tool == 'notes__write'", "write `write`"),
        (TOOLS, "request.tool in ['read', 'mcp__notes__write']", "write `write`"),
        (TOOLS, "request.tool.startsWith('notes__')", "name the server with `to`"),
        (TOOLS, "request.tool.matches('^notes__')", "name at the server"),
        (TOOLS, "request.tool == 'a' && request.tool == 'b'", "always has the same result"),
        (TOOLS, "request.tool != 'a' || request.tool != 'b'", "always has the same result"),
        (TOOLS, "request.tool != 'a' && request.tool != 'b'", ""),
        (TOOLS, "request.text_by_role.user == 'a'", "use `tool`"),
        (ALL, "request.text_by_role['system'] == 'a'", ""),
        (ALL, "request.caller == 'ada_40acme.example'", ""),
        (ALL, "request.text.lowerAscii().matches('Password')", "capitals"),
        (ALL, r"request.text.lowerAscii().matches(r'password\S')", ""),
        (ALL, "request.text.lowerAscii().matches('(?i)Password')", ""),
        (ALL, "request.text.lowerAscii().trim() == 'Yes'", "capitals"),
        (ALL, "['a', 'B'].exists(w, request.text.lowerAscii().contains(w))", "capitals"),
        (RESPONSES, "['error', 'failed'].exists(o, response.outcome == o)", "never matches `failed`"),
        ("request: { calls: [tools, models], to: a }", "true", "sees no model call"),
        ("request: { calls: [tools], to: notes__write }", "true", "write `to: notes`"),
    ];
    for (trigger, when, expected) in conditions {
        assert_warning(&rule(trigger, when, LOG), expected);
    }
    #[rustfmt::skip]
    let actions = [
        (RESPONSES, "redact: { detect: [card], roles: [user] }", "use `assistant` or `tool`"),
        (TOOLS, "redact: { detect: [card], roles: [user, system] }", "use `tool`"),
        (TOOLS, "redact: { detect: [card], roles: [user, tool] }", ""),
        (TOOLS, "limit: { tool: notes__write, rate: 1/s, for: 1m }", "write `write`"),
    ];
    for (trigger, action, expected) in actions {
        assert_warning(&rule(trigger, "true", action), expected);
    }
}

#[test]
fn the_shipped_and_documented_rules_get_no_such_warning() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let folders = [
        "reflexes",
        "docs",
        "docs/guides",
        "docs/reference",
        "docs/concepts",
        "docs/operate",
        "docs/internals",
    ];
    let files = folders
        .iter()
        .flat_map(|it| root.join(it).read_dir().unwrap());
    let mut count = 0;
    for path in files
        .map(|it| it.unwrap().path())
        .chain([root.join("README.md")])
    {
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let blocks = text
            .split("```")
            // Most pages write a rule to its file with a here-document.
            .flat_map(|block| block.split("<<'EOF'\n").flat_map(|it| it.split("\nEOF\n")))
            .map(|block| block.trim_start_matches("yaml"));
        let rules = blocks.filter_map(|block| split(block.as_bytes())).flatten();
        for text in rules.filter(|text| text.contains("kind: Reflex") && !is_external(text)) {
            let warnings = check(&text).map(|it| it.warnings).unwrap_or_default();
            // The rules of the first release have no `calls`.
            let mut others = warnings
                .iter()
                .filter(|it| !it.message.contains("without `calls`"));
            assert_eq!(others.next(), None, "{}", path.display());
            count += 1;
        }
    }
    assert!(count > 20, "{count}");
}

#[test]
fn a_key_under_another_name_or_in_another_place_gets_a_hint() {
    let inside = "go inside `redact`";
    #[rustfmt::skip]
    let cases = [
        ("mask: { detect: [secret] }", "unknown key `mask`; did you mean `redact`?"),
        ("block: { reason: a }", "did you mean `deny`?"),
        ("redact: { detect: [secret], mask: true }", "`with`"),
        ("redact: { detect: [secret] }, restore: true", inside),
        ("restore: true", inside),
        ("redact: { pattern: a }, detect: [secret]", "it belongs to `redact`"),
    ];
    for (action, expected) in cases {
        let mistakes = check(&rule(ALL, "true", action)).unwrap_err();
        let is_hinted = mistakes
            .iter()
            .any(|mistake| mistake.to_string().contains(expected));
        assert!(is_hinted, "{action}: {mistakes:#?}");
    }
}

#[test]
fn a_rule_with_no_break_spaces_is_the_same_rule() {
    let typed = rule(ALL, "request.text != 'a' && has(request.skill)", LOG);
    let condition = |text: &str| check(text).unwrap().program.when.kind.clone();
    let pasted = typed
        .replace(": ", ":\u{a0}")
        .replace("\n  ", "\n\u{a0}\u{a0}");
    assert_eq!(condition(&pasted), condition(&typed));
    assert!(check(&typed.replace(" && ", "\u{a0}&&\u{a0}")).is_ok());
}

#[test]
fn an_email_address_in_place_of_a_callers_name_is_refused_with_its_spelling() {
    #[rustfmt::skip]
    let conditions = [
        (ALL, "request.caller.endsWith('@acme.example')", "write `_40acme.example`"),
        (ALL, "request.caller == 'ada_l+ci@acme.example'", "write `ada_5fl_2bci_40acme.example`"),
        (ALL, "request.origin in ['bob', 'oauth.ada@acme.example']", "write `oauth.ada_40acme.example`"),
        (ALL, "request.caller.lowerAscii() == 'ada@acme.example'", "write `ada_40acme.example`"),
        (ALL, "request.caller == 'spiffe://b/users/ada@b.example'", "write `spiffe://b/users/ada_40b.example`"),
        (ALL, "request.caller.matches('@acme')", "write `_40` for `@`"),
        ("request: { from: ada@acme.example }", "true", "write `ada_40acme.example`"),
        (ALL, "['ada@acme.example'].exists(a, a == request.caller)", "`oauth.ada_40acme.example`"),
    ];
    let limit = "limit: { agent: notes, caller: ada@acme.example, rate: 1/s, for: 1m }";
    let rules = conditions.map(|(trigger, when, expected)| (rule(trigger, when, LOG), expected));
    let action = (rule(TOOLS, "true", limit), "write `ada_40acme.example`");
    for (text, expected) in rules.into_iter().chain([action]) {
        let found = check(&text).unwrap_err();
        assert!(found[0].to_string().contains(expected), "{text}{found:#?}");
    }
    assert_warning(
        &rule(ALL, "request.text.contains('ada@acme.example')", LOG),
        "",
    );
}
