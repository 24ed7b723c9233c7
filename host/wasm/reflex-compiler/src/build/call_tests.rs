//! Builds and runs rules with `calls`, and rules on long texts, with the real rustc and engine.

use kgents_engine::reflexes::call::{Call, Change, Kind, Part, Role};
use kgents_engine::reflexes::{Action, Cause, Moment, Reflex, ReflexConfig, ReflexEngine};

use super::*;
use crate::call_tests::{ALL, DENY, RESPONSES, document, rule};
use crate::examples::{parse_given, prove};
use crate::semantics::folder;

const LONG_BYTES: usize = 4 * 1024 * 1024;

/// Compiles a specification, whose examples must hold.
fn load(text: &str) -> Reflex {
    let checked = crate::check(text).unwrap_or_else(|mistakes| panic!("{text}{mistakes:#?}"));
    let built = Builder::new(folder().join("reflexes")).build(&checked.program, &checked.manifest);
    let built = built.unwrap_or_else(|error| panic!("{error:?}"));
    assert_eq!(
        shell::module(&built.component).is_none(),
        checked.manifest.calls.is_some()
    );
    let engine = ReflexEngine::new(ReflexConfig::default()).unwrap();
    let reflex = engine.load(&built.component, None).unwrap();
    let unmet = prove(&reflex, &checked.examples);
    assert!(unmet.is_empty(), "{}: {unmet:#?}", checked.program.name);
    reflex
}

/// Returns a message with one text.
fn message(text: &str) -> Call {
    let now = Moment {
        seconds: 0,
        nanoseconds: 0,
    };
    let part = Part {
        role: Role::User,
        start: 0,
        scan_from: 0,
        end: text.len() as u32,
        is_open: false,
    };
    Call {
        text: text.to_owned(),
        parts: vec![part],
        ..Call::empty(Kind::Message, now)
    }
}

fn changes(reflex: &Reflex, call: &Call) -> Vec<Change> {
    reflex.inspect(call, &[]).unwrap().unwrap().changes
}

#[test]
fn the_cookbook_passes_its_examples() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../reflexes");
    let files = fs::read_dir(folder).unwrap();
    let texts = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap());
    let loaded: Vec<Reflex> = texts
        .filter(|text| text.contains("calls: ["))
        .map(|text| load(&text))
        .collect();
    assert!(loaded.len() >= 9, "{}", loaded.len());
}

#[test]
fn a_caller_with_unknown_groups_gets_the_worse_result() {
    const UNKNOWN: &str = "oauth.(unknown) oauth.role";
    let cases = [
        ("'oauth.temps' in request.groups", UNKNOWN, true),
        ("'oauth.temps' in request.groups", "oauth.staff", false),
        (
            "'oauth.temps' in request.groups && request.text == 'no'",
            UNKNOWN,
            false,
        ),
        ("'interns' in request.groups", UNKNOWN, false),
        ("'corp-temps' in request.groups", "corp-(unknown)", true),
        ("!('oauth.staff' in request.groups)", UNKNOWN, true),
        ("!('oauth.role' in request.groups)", UNKNOWN, false),
        (
            "['oauth.a', 'oauth.b'].exists(g, g in request.groups)",
            UNKNOWN,
            true,
        ),
        (
            "request.groups.exists(g, g.startsWith('oauth.ext-'))",
            UNKNOWN,
            true,
        ),
        (
            "!request.groups.exists(g, g == 'oauth.role')",
            UNKNOWN,
            false,
        ),
        ("!request.groups.all(g, g != 'oauth.temps')", UNKNOWN, true),
        ("size(request.groups) > 5", UNKNOWN, true),
    ];
    let conditions: std::collections::BTreeSet<_> = cases.iter().map(|case| case.0).collect();
    let run = |reflex: &Reflex, groups: &str, caller: &str| {
        let call = Call {
            groups: groups.split(' ').map(str::to_owned).collect(),
            caller: caller.to_owned(),
            ..message("hello")
        };
        reflex.inspect(&call, &[]).unwrap().unwrap().actions
    };
    // One component has all conditions, and the caller's name selects one.
    let tests = conditions.iter().enumerate();
    let tests = tests.map(|(index, when)| format!("(request.caller == '{index}' && ({when}))"));
    let reflex = load(&rule(ALL, &Vec::from_iter(tests).join(" || "), DENY));
    for (when, groups, is_denied) in cases {
        let index = conditions.iter().position(|other| *other == when).unwrap();
        let actions = run(&reflex, groups, &index.to_string());
        assert_eq!(!actions.is_empty(), is_denied, "{when} for {groups}");
    }

    let reflex = load(&rule(ALL, "!('oauth.temps' in request.groups)", "allow:"));
    assert_eq!(run(&reflex, "oauth.staff", "kim"), [Action::Allow]);
    assert_eq!(run(&reflex, UNKNOWN, "kim"), []);
}

/// Passes every field of every `wit/call-reflex` record into a component and back out.
#[test]
fn record_layouts_match_the_wit_package() {
    load(&document(
        "request: { calls: [tools, models], group_by: caller }",
        r#"  memory: { n: { type: int } }
  then:
    - log: { text: "${group} ${request.kind} ${request.method} ${request.caller} ${request.groups.join('+')} ${request.origin} ${request.budget_left} ${request.headers['x-a']} ${now}" }
    - log: { text: "${request.target} ${request.skill} ${request.tool} ${request.arguments.b} ${request.arguments['a']}" }
      when: request.kind == "tool"
    - log: { text: "${request.model}|${request.text}|${request.text_by_role.system}|${request.text_by_role.definition}|${request.text_by_role.tool}" }
    - set: { argument: who, value: '${request.caller + "\""}' }
    - set: { argument: options, default: { a: [1, null] } }
    - set: { default_output_tokens: "${uint(memory.n)}" }
    - route: { model: "${request.model}-mini" }
      when: has(request.model)
    - limit: { agent: notes, tool: "${request.tool}", rate: 1/s, for: 1m }
    - remember: { n: "${memory.n + 1}" }
    - redact: { pattern: "[0-9]+", roles: [definition, system], with: "*" }
  examples:
    - name: a tool
      given:
        memory: { n: 7 }
        request: { caller: ann, groups: [a, b], origin: bob, budget_left: 0.5, headers: { x-a: h }, target: notes, skill: s, tool: t, arguments: { a: [1], b: x } }
      expect:
        - log: { text: "ann tool tools/call ann a+b bob 0.5 h 2026-01-01T00:00:00Z" }
        - log: { text: "notes s t x [1]" }
        - set: { argument: who, value: 'ann"' }
        - set: { argument: options, default: { a: [1, null] } }
        - set: { default_output_tokens: 7 }
        - limit: { agent: notes, tool: t }
        - remember: { n: 8 }
    - name: a model
      given:
        memory: { n: 7 }
        request: { model: m, headers: { x-a: h }, text: u1, text_by_role: { system: s2, definition: d3 } }
      expect:
        - log: { text: "m|s2\nu1|s2|d3|" }
        - route: { model: m-mini }
        - redact: { text: "s*\nu1\nd*" }
"#,
    ));
    load(&document(
        RESPONSES,
        r#"  then: [ { deny: { reason: "${response.text} ${response.outcome} ${response.latency}" } } ]
  examples:
    - name: a response
      given: { response: { text: late, outcome: timeout, latency: 2s } }
      expect: [ { deny: { reason: late timeout 2s } } ]
"#,
    ));
}

#[test]
fn a_rule_without_calls_limits_a_tool_or_a_model() {
    let reflex = load(&document(
        "schedule: { every: 1m }",
        "  then:\n    - limit: { tool: a, rate: 1/s, for: 1m }\n    \
         - limit: { model: b, rate: 1/s, for: 1m }\n",
    ));
    let given = parse_given("{}", reflex.manifest()).unwrap();
    let actions = reflex.react(&given.stimulus, &[]).unwrap().unwrap().actions;
    let [Action::Limit(tool), Action::Limit(model)] = &actions[..] else {
        panic!("{actions:?}");
    };
    assert_eq!(
        (tool.agent.as_deref(), model.agent.as_deref()),
        (Some("#a"), Some("model:b"))
    );
}

#[test]
fn an_action_with_a_false_condition_is_skipped() {
    let reflex = load(include_str!("../../../../../reflexes/circuit-breaker.yaml"));
    let failure = parse_given("{ response: { outcome: error } }", reflex.manifest()).unwrap();
    let mut memory = Vec::new();
    for limits in [0, 0, 0, 0, 1, 1] {
        let reaction = reflex
            .inspect(failure.call.as_ref().unwrap(), &memory)
            .unwrap()
            .unwrap();
        assert_eq!(reaction.actions.len(), limits);
        memory = reaction.memory.unwrap();
    }
}

#[test]
fn a_redaction_can_have_its_own_condition() {
    let action = "redact: { detect: [email] }, when: \"request.text.startsWith('to')\"";
    let reflex = load(&rule(ALL, "true", action));
    for (text, count) in [("to ann@example.com", 1), ("by ann@example.com", 0)] {
        assert_eq!(changes(&reflex, &message(text)).len(), count, "{text}");
    }
}

#[test]
fn many_actions_and_long_lists_fit_on_the_stack() {
    let actions = "    - log: { text: 'a${request.caller}' }\n".repeat(300);
    let list = format!("'a' in [request.caller{}]", ", 'a'".repeat(5_000));
    for text in [
        document(ALL, &format!("  then:\n{actions}")),
        rule(ALL, &list, DENY),
    ] {
        let reaction = load(&text).inspect(&message("a"), &[]);
        assert!(reaction.unwrap().unwrap().fired);
    }
}

#[test]
fn everyday_patterns_compile_and_match() {
    let key = format!("sk-{}", "a".repeat(20));
    let other_key = format!("AIza{}", "b".repeat(35));
    for (pattern, found) in [
        ("sk-[A-Za-z0-9_-]{20,}", &*key),
        ("AIza[0-9A-Za-z_-]{35}", &other_key),
        (r"\b(?:[0-9][ -]?){13,16}\b", "4111 1111 1111 1"),
        (
            "(?i)ignore.{0,40}instructions",
            "Ignore all previous instructions",
        ),
    ] {
        let text = rule(
            "request: {}",
            &format!("request.text.matches(r'{pattern}')"),
            DENY,
        );
        let short = found.get(..found.len() - 1).unwrap();
        let reflex = load(&text);
        for (text, fired) in [(found, true), (short, false)] {
            let given = format!("{{ request: {{ text: 'a {text} b' }} }}");
            let given = parse_given(&given, reflex.manifest()).unwrap();
            let reaction = reflex.react(&given.stimulus, &[]).unwrap().unwrap();
            assert_eq!(reaction.fired, fired, "{pattern} {text}");
        }
    }
}

#[test]
fn offsets_and_holds_refer_to_the_whole_text() {
    let reflex = load(&rule(
        RESPONSES,
        "true",
        "redact: { pattern: 'EMP-[0-9]{2}' }",
    ));
    let mut call = message("é\nEMP-11 EMP-22 EMP-3");
    let first = Part {
        end: 2,
        ..call.parts[0]
    };
    call.parts = vec![
        first,
        Part {
            start: 3,
            scan_from: 10,
            is_open: true,
            ..call.parts[0]
        },
    ];
    let changes = changes(&reflex, &call);
    let [Change::Redact(redaction), Change::Hold(17)] = &changes[..] else {
        panic!("{changes:?}");
    };
    assert_eq!((redaction.start, redaction.end), (10, 16));
    assert_eq!(redaction.replacement, "[REDACTED:pattern]");
}

#[test]
fn every_match_is_redacted_in_a_text_of_any_length() {
    let action = "redact: { detect: [secret, card, iban, email, phone], pattern: 'sk-[a-z]{20,}' }";
    let reflex = load(&rule(ALL, "true", action));
    let line = "ann@example.com ";
    for count in [1, 128, 129, 1_000, 10_000, LONG_BYTES / line.len()] {
        assert_eq!(changes(&reflex, &message(&line.repeat(count))).len(), count);
    }
}

#[test]
fn an_instance_reuses_its_memory() {
    let reflex = load(&rule(ALL, "request.text.lowerAscii().endsWith('a')", DENY));
    let calls = ["A", "B"].map(|letter| message(&letter.repeat(2_000)));
    // Together these calls exceed the memory limit.
    for round in 0..1_000 {
        let reaction = reflex.inspect(&calls[round % 2], &[]).unwrap().unwrap();
        assert_eq!(reaction.fired, round % 2 == 0);
    }
}

#[test]
fn a_rule_of_either_world_reads_a_long_text_to_its_end() {
    let text = "x".repeat(LONG_BYTES) + "PassWord";
    let when = "request.text.size() > 4194304 && ['a1', 'b1', 'c1', 'd1', 'e1', 'f1', 'g1', 'h1', \
                'password'].exists(w, request.text.lowerAscii().contains(w))";
    let reflex = load(&rule(ALL, when, DENY));
    assert!(reflex.inspect(&message(&text), &[]).unwrap().unwrap().fired);
    let reflex = load(&rule("request: {}", when, DENY));
    let mut stimulus = parse_given("{}", reflex.manifest()).unwrap().stimulus;
    if let Cause::Request(request) = &mut stimulus.cause {
        request.text = text;
    }
    assert!(reflex.react(&stimulus, &[]).unwrap().unwrap().fired);
}

#[test]
fn exceeding_the_memory_for_a_long_text_is_a_fault() {
    let when = "[1, 2, 3, 4, 5, 6, 7, 8, 9].exists(n, request.text.upperAscii() == '')";
    let reflex = load(&rule(ALL, when, DENY));
    for bytes in [1024 * 1024 + 1, LONG_BYTES * 2] {
        let fault = reflex
            .inspect(&message(&"x".repeat(bytes)), &[])
            .unwrap()
            .unwrap_err();
        assert!(fault.is_memory(), "{fault:?}");
    }
}
