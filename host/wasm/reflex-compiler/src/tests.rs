//! Tests of whole specifications: the programs they produce and every diagnostic.

use proptest::prelude::*;

use super::*;
use crate::program::{Action, Function, Kind, Type};
use kgents_engine::reflexes::{Action as Done, Emission, Limit, Reaction};

/// The example specification from the documentation.
const BACK_OFF: &str = "\
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: back-off-on-warnings }
spec:
  description: Three strong warnings about an agent halve its rate for a minute.
  requires_llm: false
  requires_python_libs: []
  io_pattern: mesh-only
  trigger: { sense: { type: WARNING, every: 100ms, group_by: target } }
  memory: { last: { type: timestamp } }
  when: >-
    sensed.filter(p, p.intensity > 0.5).size() >= 3 &&
    (!has(memory.last) || now - memory.last >= duration(\"60s\") || now < memory.last)
  then:
    - limit: { agent: \"${group}\", factor: 0.5, for: 60s }
    - emit: { type: SCARCITY, target: \"${group}\", intensity: 0.8 }
    - remember: { last: \"${now}\" }
  examples:
    - name: three strong warnings throttle
      given: { group: l-gent, now: \"2026-01-01T00:00:00Z\", sensed: [ { intensity: 0.9 }, { intensity: 0.8 }, { intensity: 0.6 } ] }
      expect: [ { limit: { agent: l-gent } } ]
    - name: a weak one does not
      given: { group: l-gent, sensed: [ { intensity: 0.2 } ] }
      expect: nothing
";

/// Wraps `spec` in a rule with a request trigger.
fn request(spec: &str) -> String {
    format!(
        "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: a }}\nspec:\n  trigger: {{ request: {{}} }}\n{spec}"
    )
}

fn mistakes(text: &str) -> Vec<String> {
    match check(text) {
        Ok(_) => Vec::new(),
        Err(mistakes) => mistakes.iter().map(ToString::to_string).collect(),
    }
}

#[test]
fn a_specification_becomes_a_program() {
    let checked = check(BACK_OFF).unwrap_or_else(|found| panic!("{found:?}"));
    let program = &checked.program;
    assert_eq!(program.name, "back-off-on-warnings");
    assert_eq!(program.when.of, Type::Bool);
    assert!(
        program.when.text.starts_with("sensed.filter"),
        "{}",
        program.when.text
    );
    assert_eq!(
        program
            .then
            .iter()
            .map(|step| step.place)
            .collect::<Vec<_>>(),
        [0, 1, 2]
    );
    let Action::Remember(values) = &program.then[2].action else {
        panic!("{program:?}");
    };
    assert_eq!((values[0].0, &values[0].1.kind), (0, &Kind::Now));
    assert_eq!(
        checked.manifest.may,
        [ReflexAction::Limit, ReflexAction::Emit]
    );
    assert!((2_000..20_000).contains(&program.cost), "{}", program.cost);
}

#[test]
fn the_version_ignores_formatting_comments_and_examples() {
    let version = |text: &str| check(text).unwrap().manifest.version;
    let same = BACK_OFF
        .replace("100ms", "0.1s")
        .replace("  then", "  # what it does\n  then")
        .replace("a weak one", "weak");
    assert_eq!(version(BACK_OFF), version(&same));
    assert_ne!(
        version(BACK_OFF),
        version(&BACK_OFF.replace("0.8 }", "0.7 }"))
    );
    assert_eq!(version(BACK_OFF).len(), 32);
}

#[test]
fn every_error_is_reported_with_its_position() {
    let text = BACK_OFF
        .replace("description", "descripton")
        .replace("100ms", "1ms")
        .replace("when: >-\n    sensed", "when: >-\n    sensd")
        .replace("${now}", "${nwo}")
        .replace("agent: l-gent", "agnt: l-gent");
    assert_eq!(
        mistakes(&text),
        [
            "line 5, column 3: unknown key `descripton`; did you mean `description`?",
            "line 9, column 45: `1ms` must be between 10ms and 3600s",
            "line 12, column 5: unknown name `sensd`; did you mean `sensed`?",
            "line 17, column 28: unknown name `nwo`; did you mean `now`?",
            "line 21, column 28: unknown key `agnt`; did you mean `agent`?",
        ]
    );
}

#[test]
fn an_error_does_not_hide_unrelated_errors() {
    for (changes, expected) in [
        // An invalid trigger, and an error in the condition.
        (
            &[("WARNING", "WARNNG"), ("p.intensity", "p.intensty")][..],
            &[
                "line 9, column 29: unknown name `WARNNG`; did you mean `WARNING`?",
                "line 12, column 24: unknown name `intensty`; did you mean `intensity`?",
            ][..],
        ),
        (
            &[("group_by", "groupby"), ("${now}", "${nwo}")],
            &[
                "line 9, column 52: unknown key `groupby`; did you mean `group_by`?",
                "line 17, column 28: unknown name `nwo`; did you mean `now`?",
            ],
        ),
        // A memory cell that is used but has an invalid type.
        (
            &[("type: timestamp", "type: time"), ("0.8 }", "\"${1}\" }")],
            &[
                "line 10, column 27: `time` is not one of `bool`, `int`, `uint`, `double`, `string`, `timestamp`, `duration`",
                "line 16, column 65: expected a double, found an int; write `1.0`",
            ],
        ),
        // Two errors in one action, then two in one example.
        (
            &[("factor: 0.5, for: 60s", "factor: 2, for: soon")],
            &[
                "line 15, column 43: is 2, must be at most 1",
                "line 15, column 51: invalid duration `soon`; expected a duration such as `500ms`, `60s` or `1h30m`",
            ],
        ),
        (
            &[
                ("group: l-gent, now", "grup: l-gent, now"),
                ("limit: { agent: l-gent }", "remember: { lst: 1 }"),
            ],
            &[
                "line 20, column 16: unknown key `grup`; did you mean `group`?",
                "line 21, column 36: unknown name `lst`; did you mean `last`?",
            ],
        ),
        // An invisible character and a misspelling.
        (
            &[
                ("Three", "Three \u{202e}"),
                ("sensed.filter", "sensed.filtr"),
            ],
            &[
                "line 5, column 22: invisible character U+202E changes the direction of the surrounding text; if it is intended, write \"\\u202E\"",
                "line 12, column 12: unknown name `filtr`; did you mean `filter`?",
            ],
        ),
    ] {
        let text = changes
            .iter()
            .fold(BACK_OFF.to_owned(), |text, (from, to)| {
                text.replacen(from, to, 1)
            });
        assert_eq!(mistakes(&text), expected, "{text}");
    }
}

#[test]
fn unsupported_features_are_rejected_by_name() {
    for (requirement, path, message) in [
        (
            "  requires_llm: true\n",
            "spec.requires_llm",
            "a reflex cannot use a language model: it must decide in microseconds",
        ),
        (
            "  requires_python_libs: [numpy]\n",
            "spec.requires_python_libs",
            "a reflex cannot use Python: it compiles to WebAssembly with no imports",
        ),
        (
            "  io_pattern: internet\n",
            "spec.io_pattern",
            "a reflex cannot access `internet`: it has no network or file access",
        ),
        (
            "  when: request.headers.all(a, request.headers.all(b, request.headers.all(c, a == b)))\n",
            "spec.when",
            "rule is too expensive (up to 69257398403 steps per run, limit 20000000)",
        ),
    ] {
        let found = check(&request(&format!("{requirement}  then: [ allow: ]\n"))).unwrap_err();
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].kind, MistakeKind::ReflexTooComplex);
        assert_eq!(
            (found[0].path.as_str(), found[0].message.as_str()),
            (path, message)
        );
        assert!(found[0].hint.is_some(), "{requirement}");
    }
    let model = "a reflex cannot use a language model: it must decide in microseconds";
    for (when, message) in [
        ("llm('is this urgent? ' + request.text) == 'yes'", model),
        ("request.text.embed().size() > 0", model),
        ("ask(request.text)", model),
        ("openai.chatCompletion(request.text)", model),
        (
            "fetch('https://example.com')",
            "a reflex cannot do I/O: it has no network or file access",
        ),
    ] {
        let text = request(&format!("  when: \"{when}\"\n  then: [ allow: ]\n"));
        let found = check(&text).unwrap_err();
        let reported: Vec<_> = found.iter().map(|one| (one.kind, &*one.message)).collect();
        assert_eq!(
            reported,
            [(MistakeKind::ReflexTooComplex, message)],
            "{when}"
        );
        assert!(
            found[0]
                .hint
                .as_ref()
                .unwrap()
                .contains("implement this as an agent")
        );
    }
    assert_eq!(
        mistakes(&request("  io_pattern: mesh_only\n  then: [ allow: ]\n")),
        ["line 6, column 15: `mesh_only` is not one of `none`, `mesh-only`, `k8s-api`"]
    );
}

#[test]
fn a_cost_error_points_to_the_most_expensive_part() {
    let expensive =
        "request.headers.all(a, request.headers.all(b, request.headers.all(c, a == b)))";
    let cheap = "request.text == 'a'";
    for (when, value, path) in [
        (cheap, expensive, "spec.then[1]"),
        (expensive, cheap, "spec.when"),
    ] {
        let text = request(&format!(
            "  when: {when}\n  then:\n  - log: {{ text: all }}\n  - log: {{ text: \"it is ${{{value}}}\" }}\n"
        ));
        let found = check(&text).unwrap_err();
        assert_eq!(
            (found.len(), found[0].path.as_str()),
            (1, path),
            "{found:?}"
        );
    }
}

#[test]
fn actions_are_checked_against_the_rules_declarations() {
    for (then, expected) in [
        ("- allow:\n", &[][..]),
        (
            "- route: { agent: \"${request.text.split(' ')[0]}\" }\n",
            &[],
        ),
        (
            "- emit: { type: WARNING }\n",
            &[
                "line 7, column 5: `emit` affects other agents, which this rule's `io_pattern` does not allow; set `io_pattern: mesh-only` under `spec`",
            ],
        ),
        (
            "- emit: { type: WARNNG }\n  io_pattern: mesh-only\n",
            &["line 7, column 19: unknown name `WARNNG`; did you mean `WARNING`?"],
        ),
        (
            "- propose: { target: Budget/a, content: x, reason: why }\n",
            &[
                "line 7, column 5: `propose` affects other agents, which this rule's `io_pattern` does not allow; set `io_pattern: mesh-only` under `spec`",
            ],
        ),
        (
            "- allow:\n  - deny: { reason: busy }\n",
            &[
                "line 8, column 5: `allow` already decides the request, so `deny` cannot follow it; use only one of `route`, `allow` and `deny` in a rule",
            ],
        ),
        (
            "- allow:\n    log: { text: a }\n",
            &[
                "line 7, column 5: expected one action per list item; start each action with its own `-`",
            ],
        ),
        (
            "- limit: { for: 60s }\n",
            &["line 7, column 12: a limit needs exactly one of `factor` and `rate`"],
        ),
        (
            "- limit: { rate: 20, for: 60s }\n",
            &["line 7, column 20: must be text, not a whole number; put it in quotes"],
        ),
        (
            "- limit: { rate: fast, for: soon }\n",
            &[
                "line 7, column 20: invalid rate `fast`; expected a rate such as `20/s` or `5/10s`",
                "line 7, column 31: invalid duration `soon`; expected a duration such as `500ms`, `60s` or `1h30m`",
            ],
        ),
        (
            "- limit: { rate: 20/s, for: soon }\n",
            &[
                "line 7, column 31: invalid duration `soon`; expected a duration such as `500ms`, `60s` or `1h30m`",
            ],
        ),
        (
            "- limit: { factor: 0.5, for: 168h }\n  - mark: { agent: a, status: failed, for: 1ns, reason: r }\n",
            &[],
        ),
        (
            "- limit: { rate: 10/48h, for: 720h }\n",
            &[
                "line 7, column 20: the period of rate `10/48h` is too long (limit 24h)",
                "line 7, column 33: must be greater than 0 and at most 168h",
            ],
        ),
        (
            "- limit: { rate: { requests: 1, per: 25h }, for: 0s }\n",
            &[
                "line 7, column 40: must be greater than 0 and at most 24h",
                "line 7, column 52: must be greater than 0 and at most 168h",
            ],
        ),
        (
            "- mark: { agent: a, status: failed, for: -5s, reason: r }\n",
            &["line 7, column 44: must be greater than 0 and at most 168h"],
        ),
        (
            "- limit: { factor: 1.5, for: 60s }\n",
            &["line 7, column 22: is 1.5, must be at most 1"],
        ),
        (
            "- mark: { agent: a, status: unhealthy, for: 60s, reason: r }\n",
            &[
                "line 7, column 31: unknown status `unhealthy`; expected one of `unknown`, `healthy`, `degraded`, `failed`",
            ],
        ),
        (
            "- remember: { last: 1 }\n",
            &[
                "line 7, column 17: `last` is not declared in this rule's memory; declare it under `memory`",
            ],
        ),
        (
            "- count: { name: seen, by: \"${1}\" }\n",
            &["line 7, column 33: expected a uint, found an int; write `1u`"],
        ),
        (
            "- log: { text: \"${request.headers}\" }\n",
            &[
                "line 7, column 21: cannot convert a map(string, string) to a string; use one of its values, or its `size()`",
            ],
        ),
        (
            "- log: hello\n",
            &["line 7, column 10: must be a mapping, not text"],
        ),
    ] {
        let text = request(&format!("  then:\n  {then}"));
        assert_eq!(mistakes(&text), expected, "{text}");
    }
    assert_eq!(
        mistakes(&request("  then: []\n")),
        ["line 6, column 9: must have at least one entry"]
    );
    let sensing = request("  then: [ allow: ]\n").replace("request: {}", "sense: { type: TEST }");
    assert_eq!(
        mistakes(&sensing),
        [
            "line 6, column 11: `allow` requires a request, and this rule is not triggered by one; use a `request` trigger, or use `limit`"
        ]
    );
}

#[test]
fn a_rule_needs_exactly_one_valid_trigger() {
    for (trigger, expected) in [
        ("request:", ""),
        ("schedule: { every: 5m }", ""),
        ("schedule: { cron: 0 3 * * * }", ""),
        ("health: { agent: a }", ""),
        (
            "sense: { type: warning }",
            "pheromone types are upper case; write `WARNING`",
        ),
        (
            "sense: { type: WARNNG }",
            "unknown name `WARNNG`; did you mean `WARNING`?",
        ),
        (
            "sense: { type: TEST, group_by: kind }",
            "`kind` is not one of `target`, `source`",
        ),
        (
            "schedule: {}",
            "a schedule needs exactly one of `every` and `cron`",
        ),
        (
            "schedule: { every: 25h }",
            "`25h` must be between 1s and 86400s",
        ),
        (
            "schedule: { cron: 0 0 30 2 * }",
            "cron expression `0 0 30 2 *` never matches a date",
        ),
        (
            "request: {}, health: {}",
            "a rule needs exactly one trigger: `sense`, `request`, `response`, `schedule` or `health`",
        ),
        (
            "",
            "a rule needs exactly one trigger: `sense`, `request`, `response`, `schedule` or `health`",
        ),
        (
            "requests: {}",
            "unknown key `requests`; did you mean `request`?",
        ),
    ] {
        let text = request("  then: [ log: { text: a } ]\n").replace("request: {}", trigger);
        let found = check(&text).err().unwrap_or_default();
        let reported: Vec<&str> = found
            .iter()
            .map(|mistake| mistake.message.as_str())
            .collect();
        let expected: Vec<&str> = Some(expected)
            .filter(|reported| !reported.is_empty())
            .into_iter()
            .collect();
        assert_eq!(reported, expected, "{trigger}");
    }
}

#[test]
fn malicious_and_malformed_documents_are_rejected() {
    let bomb = (1..30).fold("a0: &a0 [x, x]\n".to_owned(), |text, level| {
        let below = level - 1;
        format!("{text}a{level}: &a{level} [*a{below}, *a{below}, *a{below}]\n")
    });
    let deep = format!("a: {}", "[".repeat(100_000));
    let hidden = request("  then: [ deny: { reason: \"a \u{202e} b\" } ]\n");
    let evil = BACK_OFF.replace("name: back-off-on-warnings", "name: ../../etc");
    let tab = BACK_OFF.replace("  trigger", "\ttrigger");
    let twice = BACK_OFF.replace("  trigger", "  description: again\n  trigger");
    // YAML parses the leading `!has(…)` as a tag and would drop it from the condition.
    let negated = BACK_OFF.replace("when: >-\n    sensed", "when: !has(memory.last) && sensed");
    let bare = BACK_OFF.replace("\"${group}\", factor", "${group}, factor");
    for (text, expected) in [
        (bomb, ""),
        ("spec: &a { then: [*a] }\n".into(), ""),
        (deep, ""),
        (
            "a".repeat(TEXT_BYTES_MAX + 1),
            "file is too large (262145 bytes, limit 262144)",
        ),
        (
            hidden,
            "line 6, column 30: invisible character U+202E changes the direction of the surrounding text; if it is intended, write \"\\u202E\"",
        ),
        (
            evil,
            "line 3, column 19: invalid name `../../etc`; use 1 to 63 characters of a-z, 0-9 and `-`, with no `-` at either end (RFC 1123)",
        ),
        (tab, "; indent YAML with spaces, not tabs"),
        (twice, "line 9, column 3: duplicate key `description`"),
        (negated, "`!` starts a YAML tag"),
        (bare, "; quote values that contain `${…}`: \"${…}\""),
        (String::new(), "`apiVersion` is missing"),
        ("- a\n".into(), "must be a mapping, not a list"),
    ] {
        let found = mistakes(&text).join("\n");
        let start: String = text.chars().take(200).collect();
        assert!(
            !found.is_empty() && found.contains(expected),
            "{start}: {found}"
        );
    }
    // Rust keywords are valid names.
    assert!(check(&BACK_OFF.replace("name: back-off-on-warnings", "name: match")).is_ok());
}

#[test]
fn invalid_utf8_is_reported_with_its_position() {
    assert_eq!(text("a: é\n".as_bytes()), Ok("a: é\n"));
    for (bytes, line, column) in [
        (&b"a: \xe9\n"[..], 1, 4),
        (b"a: 1\nb: \xc3\xa9\xe9", 2, 5),
        (b"\xff\xfea\0", 1, 1),
    ] {
        let mistake = text(bytes).unwrap_err();
        assert_eq!((mistake.line, mistake.column), (line, column), "{bytes:?}");
    }
}

#[test]
fn examples_become_inputs_and_expectations() {
    let checked = check(BACK_OFF).unwrap();
    let [strong, weak] = checked.examples.as_slice() else {
        panic!("{:?}", checked.examples);
    };
    assert_eq!(
        (strong.name.as_str(), strong.line),
        ("three strong warnings throttle", 19)
    );
    assert_eq!(strong.stimulus.now.to_string(), "2026-01-01T00:00:00Z");
    let limit = |agent: &str| {
        Done::Limit(Limit {
            agent: Some(agent.into()),
            caller: None,
            allowance: kgents_engine::reflexes::Allowance::Factor(0.5),
            lasts: 60_000_000_000,
        })
    };
    let reaction = |fired: bool, actions: Vec<Done>| Reaction {
        fired,
        actions,
        memory: None,
    };
    let not_fired = reaction(false, Vec::new());
    for (example, reaction, expected) in [
        (strong, &reaction(true, vec![limit("l-gent")]), None),
        (
            strong,
            &reaction(true, vec![limit("b-gent")]),
            Some(
                "expected limit with agent `l-gent`; got limit with agent `b-gent`, for 1m, factor 0.5",
            ),
        ),
        (
            strong,
            &not_fired,
            Some("the rule did not fire: its condition is false"),
        ),
        (weak, &not_fired, None),
        (
            weak,
            &reaction(true, Vec::new()),
            Some("expected nothing, got no action"),
        ),
    ] {
        assert_eq!(example.unmet(reaction).as_deref(), expected);
    }
}

#[test]
fn each_expected_action_needs_a_separate_actual_action() {
    let text = BACK_OFF.replace(
        "[ { limit: { agent: l-gent } } ]",
        "[ { emit: { payload: { n: 1 } } }, { emit: {} }, { remember: { last: \"2026-01-01T00:00:00Z\" } } ]",
    );
    let example = check(&text).unwrap().examples.remove(0);
    let emit = |payload: Option<&str>| {
        Done::Emit(Emission {
            kind: "SCARCITY".into(),
            target: None,
            intensity: None,
            half_life: None,
            ttl: None,
            payload: payload.map(Into::into),
        })
    };
    let mut reaction = Reaction {
        fired: true,
        actions: vec![emit(Some("{\"n\": 1, \"m\": \"x\"}"))],
        memory: Some(vec![kgents_engine::reflexes::Entry {
            name: "last".into(),
            value: kgents_engine::reflexes::Value::Moment(example.stimulus.now),
        }]),
    };
    assert!(
        example
            .unmet(&reaction)
            .unwrap()
            .starts_with("expected 2 `emit` actions, got 1: emit with")
    );
    reaction.actions.push(emit(None));
    assert_eq!(example.unmet(&reaction), None);
    reaction.memory = None;
    assert!(
        example
            .unmet(&reaction)
            .unwrap()
            .contains("expected remember with last 2026-01-01T00:00:00Z")
    );
}

#[test]
fn an_expected_rate_can_use_either_syntax_and_omit_fields() {
    let done = Reaction {
        fired: true,
        actions: vec![Done::Limit(Limit {
            agent: None,
            caller: None,
            allowance: kgents_engine::reflexes::Allowance::Rate(kgents_engine::reflexes::Rate {
                requests: 5,
                per: 1_000_000_000,
                burst: 2,
            }),
            lasts: 60_000_000_000,
        })],
        memory: None,
    };
    for (rate, is_met) in [
        ("5/s", true),
        ("5/m", false),
        ("{ requests: 5, burst: 2 }", true),
        ("{ requests: 5, per: 1s }", true),
        ("{ burst: 5 }", false),
    ] {
        let limit = format!("limit: {{ rate: {rate} }}");
        let text = BACK_OFF.replace("limit: { agent: l-gent }", &limit);
        let example = check(&text).unwrap().examples.remove(0);
        assert_eq!(example.unmet(&done).is_none(), is_met, "{rate}");
    }
}

#[test]
fn impossible_examples_are_rejected() {
    for (given, expected) in [
        (
            "{ sensed: [] }",
            "line 20, column 14: `group` is required, because this rule runs once per group",
        ),
        (
            "{ group: a, request: {} }",
            "line 20, column 35: `request` does not match this rule's trigger",
        ),
        (
            "{ group: a, sensed: [ { target: b } ] }",
            "line 20, column 34: not all of these pheromones belong to group `a`",
        ),
        (
            "{ group: a, memory: { last: soon } }",
            "line 20, column 42: invalid timestamp `soon`; use RFC 3339, like `2026-01-01T00:00:00Z`",
        ),
        (
            "{ group: a, memory: { lst: soon } }",
            "line 20, column 41: unknown name `lst`; did you mean `last`?",
        ),
        (
            "{ group: a, now: 5 }",
            "line 20, column 31: must be text, not a whole number; put it in quotes",
        ),
    ] {
        let begin = BACK_OFF.find("{ group: l-gent, now").unwrap();
        let end = BACK_OFF.find("\n      expect: [").unwrap();
        let text = format!("{}{given}{}", &BACK_OFF[..begin], &BACK_OFF[end..]);
        assert_eq!(mistakes(&text), [expected]);
    }
}

#[test]
fn an_example_can_have_the_largest_number() {
    let most = u64::MAX;
    let rule = |of: &str| {
        request(&format!(
            "  memory: {{ n: {{ type: {of} }} }}\n  then: [ allow: ]\n  examples:\n  - name: most\n    \
             given: {{ memory: {{ n: {most} }} }}\n    expect: [ {{ remember: {{ n: {most} }} }} ]\n"
        ))
    };
    let checked = check(&rule("uint")).unwrap();
    let remembered = &checked.examples[0].memory[0].value;
    assert_eq!(*remembered, kgents_engine::reflexes::Value::Natural(most));
    assert_eq!(mistakes(&rule("double")), [""; 0]);
    assert_eq!(mistakes(&rule("int")).len(), 2);
}

#[test]
fn hidden_headers_are_rejected_in_conditions_and_examples() {
    let rule = |name: &str| {
        request(&format!(
            "  when: '\"{name}\" in request.headers && request.headers[\"{name}\"] != \"\" && has(request.headers.`{name}`)'\n  \
             then: [ allow: ]\n  examples:\n  - name: one\n    \
             given: {{ request: {{ headers: {{ {name}: test }} }} }}\n    expect: [ allow: ]\n"
        ))
    };
    assert_eq!(mistakes(&rule("x-env")), [""; 0]);
    let places = [
        "line 6, column 10",
        "line 6, column 56",
        "line 6, column 94",
        "line 10, column 36",
    ];
    let expected =
        places.map(|place| format!("{place}: header names are lower case; write `x-env`"));
    assert_eq!(mistakes(&rule("X-Env")), expected);
    for hidden in ["authorization", "x-api-key", "content-type"] {
        let found = mistakes(&rule(hidden));
        let why = format!("header `{hidden}` is not visible to rules; ");
        assert_eq!(found.len(), 4, "{found:?}");
        assert!(found.iter().all(|one| one.contains(&why)), "{found:?}");
    }
}

#[test]
fn a_situation_uses_the_syntax_of_an_examples_given() {
    let program = check(BACK_OFF).unwrap().program;
    let (stimulus, memory) =
        examples::parse_stimulus("{ group: a, sensed: [ {} ] }", &program).unwrap();
    assert_eq!((stimulus.group.as_deref(), memory), (Some("a"), None));
    let text = "{ group: a, memory: { last: \"2026-01-01T00:00:00Z\" } }";
    assert_eq!(
        examples::parse_stimulus(text, &program)
            .unwrap()
            .1
            .unwrap()
            .len(),
        1
    );
    let wrong = examples::parse_stimulus("{ group: a, now: 5 }", &program).unwrap_err();
    assert_eq!(wrong.len(), 1, "{wrong:?}");
    for (text, line, column) in [
        ("{ gruop: a }", 1, 3),
        ("{ group: a, memory: { last: 1 } }", 1, 29),
        ("{", 1, 1),
        ("", 1, 1),
    ] {
        let found = examples::parse_stimulus(text, &program).unwrap_err();
        assert_eq!(
            (found[0].line, found[0].column),
            (line, column),
            "{found:?}"
        );
    }
}

#[test]
fn a_mistake_is_shown_with_its_line_underlined() {
    let text = BACK_OFF.replace("sensed.filter", "sensd.filter");
    let found = check(&text).unwrap_err();
    assert_eq!(
        found[0].shown("back-off.yaml", &text),
        "error: unknown name `sensd`; did you mean `sensed`?
  --> back-off.yaml:12:5
   |
12 |     sensd.filter(p, p.intensity > 0.5).size() >= 3 &&
   |     ^^^^^
"
    );
    let text = BACK_OFF.replace("factor: 0.5", "factor: \"${1}\"");
    let found = check(&text).unwrap_err();
    assert!(
        found[0]
            .shown("a", &text)
            .ends_with("^\n   = write `1.0`\n")
    );
}

#[test]
fn conditions_with_ten_thousand_terms_are_handled() {
    let row = |with: &str| vec!["request.text != 'a'"; 10_000].join(with);
    let long = request(&format!("  when: {}\n  then: [ allow: ]\n", row(" && ")));
    assert_eq!(mistakes(&long), [] as [&str; 0]);
    let deep = request(&format!("  when: {}\n  then: [ allow: ]\n", row(" == ")));
    assert!(
        mistakes(&deep)[0]
            .contains("ReflexTooComplex: expression is nested more than 64 levels deep")
    );
}

/// Runs on a 1 MiB stack, half of a thread's default.
#[test]
fn the_deepest_rules_fit_in_half_the_default_stack() {
    let deepest = || {
        for when in [
            format!("{}true{}", "(".repeat(63), ")".repeat(63)),
            format!("{}[1]{} == []", "[".repeat(60), "]".repeat(60)),
            format!("{}true", "true ? false : ".repeat(62)),
            format!("{} > 0", vec!["1"; 62].join(" + ")),
            format!("{}1{} > 0", "int(".repeat(61), ")".repeat(61)),
            "(".repeat(100_000),
            "[".repeat(100_000),
        ] {
            let text = request(&format!("  when: \"{when}\"\n  then: [ allow: ]\n"));
            let deep = when.len() > 50_000;
            match check(&text) {
                Ok(checked) => assert!(!deep && !emit::module(&checked.program).is_empty()),
                Err(found) => assert!(deep, "{when}: {found:?}"),
            }
        }
    };
    let thread = std::thread::Builder::new().stack_size(1024 * 1024);
    thread.spawn(deepest).unwrap().join().unwrap();
}

#[test]
fn nested_exists_is_allowed_but_a_nested_text_search_is_too_expensive() {
    let cost = |when: &str| {
        let text = request(&format!("  when: {when}\n  then: [ log: {{ text: a }} ]\n"));
        check(&text.replace("request: {}", "sense: { type: WARNING }"))
    };
    let distinct =
        "sensed.exists(p, sensed.exists(q, q.source != p.source && q.emitted_at > p.emitted_at))";
    assert!(cost(distinct).is_ok());
    let searched =
        cost("sensed.exists(p, sensed.exists(q, q.source.contains(p.source)))").unwrap_err();
    assert_eq!(searched[0].kind, MistakeKind::ReflexTooComplex);
}

#[test]
fn search_cost_assumes_the_longest_request_text() {
    let words = |count| format!("[{}]", vec!["'w'"; count].join(", "));
    let found = "exists(w, request.text.contains(w))";
    let often = |times, what: &str| vec![what; times].join(" || ");
    for (when, fits) in [
        (often(5, "request.text.split('a').size() == 1"), true),
        (often(20, "request.text.split('a').size() == 1"), false),
        (often(100, "request.text.matches('(a|aa)+x$')"), false),
        (often(100, "request.text.size() == 1"), false),
        (often(100, "request.text == memory.said"), false),
        (often(1_000, "request.text == 'help'"), true),
        // `replace` lengthens the text that is then searched.
        (
            often(
                2,
                "request.text.replace('a', 'as long as this').contains('b')",
            ),
            true,
        ),
        (
            often(
                5,
                "request.text.replace('a', 'as long as this').contains('b')",
            ),
            false,
        ),
        (format!("{}.{found}", words(50)), true),
        (format!("{}.{found}", words(100)), false),
        (format!("request.text.split(' ').{found}"), false),
        (
            format!(
                "[request.text, 'a'].exists(t, {}.exists(w, t.contains(w)))",
                words(2_000)
            ),
            false,
        ),
        (
            "request.headers.exists(h, request.headers[h].contains('w'))".into(),
            true,
        ),
        // The total length of the pieces is that of the text, however many there are.
        (
            "request.text.split(' ').exists(w, w.lowerAscii() == 'help')".into(),
            true,
        ),
        (
            "request.text.split(',').exists(l, l.split(' ').exists(w, w == 'help'))".into(),
            true,
        ),
    ] {
        let text = request(&format!(
            "  memory: {{ said: {{ type: string }} }}\n  when: \"{when}\"\n  then: [ allow: ]\n"
        ));
        let kinds = check(&text).err().unwrap_or_default();
        let kinds: Vec<_> = kinds.iter().map(|mistake| mistake.kind).collect();
        let expected = if fits {
            Vec::new()
        } else {
            vec![MistakeKind::ReflexTooComplex]
        };
        assert_eq!(kinds, expected, "{when:.80}");
    }
}

#[test]
fn equality_compiles_to_a_call_with_two_operands() {
    let checked = check(&request(
        "  when: request.method == 'SendMessage'\n  then: [ allow: ]\n",
    ))
    .unwrap();
    let Kind::Call(Function::Equal, with) = &checked.program.when.kind else {
        panic!("{:?}", checked.program.when);
    };
    assert_eq!(with.len(), 2);
}

proptest! {
    /// Replaces a random range of a valid specification with random text.
    #[test]
    fn no_broken_specification_makes_the_compiler_panic(
        from in 0_usize..BACK_OFF.len(),
        length in 0_usize..60,
        put in "(\\PC|[\\[\\]{}\"'$:,\n >|&*#-]){0,12}"
    ) {
        let head = BACK_OFF.get(..from).unwrap_or_default();
        let tail = BACK_OFF.get(from + length..).unwrap_or_default();
        let text = format!("{head}{put}{tail}");
        if let Err(found) = check(&text) {
            prop_assert!(!found.is_empty());
            for mistake in found {
                let _ = mistake.shown("a.yaml", &text);
            }
        }
    }
}

/// Returns the stem and contents of every file in `reflexes/`.
fn shipped() -> Vec<(String, String)> {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../reflexes");
    let files = std::fs::read_dir(folder).unwrap();
    let files = files.map(|file| {
        let path = file.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        (name, std::fs::read_to_string(&path).unwrap())
    });
    files.collect()
}

#[test]
fn the_shipped_reflexes_are_valid_and_have_examples() {
    let shipped = shipped();
    assert!(shipped.len() >= 8, "{}", shipped.len());
    for (name, text) in shipped {
        let checked = check(&text).unwrap_or_else(|found| {
            let shown: Vec<String> = found.iter().map(|m| m.shown(&name, &text)).collect();
            panic!("{}", shown.join("\n"))
        });
        assert_eq!(checked.program.name, name);
        assert!(text.starts_with("# `kgents schema reflex`"), "{name}");
        assert!(!checked.program.description.is_empty(), "{name}");
        let cost = checked.program.cost;
        assert!(cost < cost::STEPS_MAX / 2, "{name}: {cost}");
        assert!(!checked.examples.is_empty(), "{name}");
    }
}
