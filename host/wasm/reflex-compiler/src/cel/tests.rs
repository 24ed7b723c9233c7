//! Tests of inferred types and of type errors.

use std::time::Duration;

use kgents_engine::reflexes::{Cell, GroupBy, Scalar, Trigger};
use proptest::prelude::*;

use super::Problem;
use super::check::Checker;
use super::parse::parse;
use super::scope::Scope;
use super::value::{ExpectedType, value};
use crate::program::{Expr, Type};

/// Runs `read` in the scope of a grouped sense rule with four memory cells.
fn with_checker<T>(read: impl FnOnce(&mut Checker<'_>) -> T) -> (T, Vec<Problem>) {
    let trigger = Trigger::Sense {
        kind: "WARNING".into(),
        every: Duration::from_millis(100),
        group_by: Some(GroupBy::Target),
    };
    let cell = |name: &str, of| Cell {
        name: name.into(),
        of,
    };
    let memory = [
        cell("last", Scalar::Timestamp),
        cell("n", Scalar::Int),
        cell("share", Scalar::Double),
        cell("word", Scalar::String),
    ];
    let scope = Scope {
        trigger: &trigger,
        calls: None,
        memory: &memory,
        invalid_cells: &[],
    };
    let mut next = 0;
    let mut checker = Checker::new(scope, &mut next);
    let result = read(&mut checker);
    (result, checker.found)
}

fn checked(text: &str) -> Result<Expr, Vec<Problem>> {
    let (expr, mut found) = with_checker(|checker| match parse(text, 0, false) {
        Ok((tree, _)) => checker.expr(&tree),
        Err(problem) => {
            checker.found.push(problem);
            None
        }
    });
    found.sort_by_key(|problem| problem.at.start);
    expr.filter(|_| found.is_empty()).ok_or(found)
}

#[test]
fn every_expression_has_one_type() {
    for (of, texts) in [
        (
            "bool",
            &[
                "sensed.filter(p, p.intensity > 0.5).size() >= 3 && (!has(memory.last) || now - memory.last >= duration('60s'))",
                "1 < 1.5 || 1u >= 1 || 'a' < 'b' || now > timestamp('2026-01-01T00:00:00Z')",
                "1 in [1, 2] && 'a' in {'a': 1} && 'x' in []",
                "sensed.exists_one(p, has(p.target) && p.target == group)",
                "[] == ['a'] && [[]] == [['a']] && {} != {1: 'a'}",
                "(true ? [] : ['a']) == ['b']",
                "group.matches('^[a-z]+$') && matches(group, 'x')",
                "{'a': 1}.all(k, k == 'a')",
                "!!true",
                "has({}.a) || has({'a-b': 1}.`a-b`)",
            ][..],
        ),
        (
            "int",
            &[
                "1 + 2 * 3 % 2",
                "-memory.n",
                "size('é') + [1].size() + size({})",
                "int('5') + int(5u) + int(now)",
                "now.getHours() + now.getHours('+02:00') + now.getDayOfWeek('UTC') + duration('5h').getMinutes()",
                "[1, 2][0]",
                "{'a': 1}.a + {'a': 1}['a']",
                "true ? 1 : 2",
            ],
        ),
        ("double", &["1.5 / 2.0", "double(1)", "memory.share * 2.0"]),
        ("uint", &["uint(1) + 2u"]),
        (
            "string",
            &[
                "'a' + string(1)",
                "group.split('-').join('+')",
                "sensed[0].source.replace('a', 'b')",
            ],
        ),
        ("bytes", &["bytes('a') + b'\\xff'"]),
        (
            "timestamp",
            &["now + duration('1h')", "duration('1h') + now"],
        ),
        (
            "duration",
            &[
                "now - now",
                "duration('1m') - duration('1s')",
                "now - memory.last",
            ],
        ),
        (
            "list(string)",
            &[
                "sensed.map(p, p.source)",
                "sensed.map(p, p.intensity > 0.5, p.source) + []",
            ],
        ),
        ("list(list(int))", &["[[1], []]", "[[], [1]]"]),
        ("map(string, list(int))", &["{'a': [], 'b': [1]}"]),
        (
            "list(pheromone)",
            &["sensed.filter(now, now.intensity > 0.1).filter(p, .now > p.emitted_at)"],
        ),
    ] {
        for text in texts {
            match checked(text) {
                Ok(expr) => assert_eq!(expr.of.to_string(), *of, "{text}"),
                Err(found) => panic!("{text}: {found:?}"),
            }
        }
    }
}

#[test]
fn errors_have_a_position_and_a_hint() {
    for (text, wrong, message, hint) in [
        (
            "sensd.size()",
            "sensd",
            "unknown name `sensd`; did you mean `sensed`?",
            "",
        ),
        (
            "memory.lst",
            "lst",
            "unknown name `lst`; did you mean `last`?",
            "",
        ),
        (
            "memory == 1",
            "memory",
            "`memory` is not a value by itself; write `memory.NAME`",
            "",
        ),
        (
            "request.text",
            "request",
            "`request` is only available in rules with a `request` or `response` trigger",
            "",
        ),
        (
            "sensed[0].strength",
            "strength",
            "unknown name `strength`; expected one of `type`, `source`, `target`, `intensity`, `emitted_at`",
            "",
        ),
        (
            "sensed.size",
            "size",
            "a list(pheromone) has no field `size`",
            "to call the method, add parentheses: `size()`",
        ),
        (
            "group.startWith('a')",
            "startWith",
            "unknown name `startWith`; did you mean `startsWith`?",
            "",
        ),
        (
            "now - memory.last > '60s'",
            "now - memory.last > '60s'",
            "`>` takes two numbers, or two strings, bytes, bools, timestamps or durations; found a duration and a string",
            "write `duration(\"60s\")`",
        ),
        (
            "memory.share * 2",
            "memory.share * 2",
            "`*` takes two numbers of the same type; found a double and an int",
            "write `2.0`",
        ),
        (
            "1 == 1.0",
            "1 == 1.0",
            "`==` takes two values of the same type; found an int and a double",
            "write `1.0`",
        ),
        ("1 && true", "1", "expected a bool, found an int", ""),
        (
            "[1, 'a']",
            "'a'",
            "the items of a list must have one type; found a string after an int",
            "convert it with `int(…)`",
        ),
        (
            "true ? 1 : 'a'",
            "'a'",
            "both branches of `?:` must have one type; found a string after an int",
            "convert it with `int(…)`",
        ),
        ("{1.5: 1}", "{1.5: 1}", "a double cannot be a map key", ""),
        (
            "null",
            "null",
            "`null` is valid CEL but is not supported in reflexes",
            "use `has(…)` to test whether a value is present",
        ),
        (
            "dyn(1)",
            "dyn",
            "`dyn` is valid CEL but is not supported in reflexes",
            "every value in a reflex has a static type",
        ),
        (
            "group.substring(1)",
            "substring",
            "`substring` is valid CEL but is not supported in reflexes",
            "use `split` or `replace`",
        ),
        (
            "group.matches(group)",
            "group",
            "the pattern must be a string literal, because it is compiled with the rule",
            "",
        ),
        ("group.matches('(')", "'('", "unclosed group", ""),
        (
            "duration('soon')",
            "'soon'",
            "invalid duration `soon`; expected a duration such as `500ms`, `60s` or `1h30m`",
            "",
        ),
        (
            "now.getHours('Europe/Atlantis')",
            "'Europe/Atlantis'",
            "invalid time zone or UTC offset `Europe/Atlantis`",
            "use a name such as \"Europe/Berlin\" or an offset such as \"+02:00\"",
        ),
        (
            "sensed.filter(p)",
            "filter",
            "`filter` takes a variable name and an expression, for example `sensed.filter(p, p.intensity > 0.5)`",
            "",
        ),
        (
            "group.all(p, true)",
            "group",
            "`all` requires a list or a map, found a string",
            "",
        ),
        (
            "has(group)",
            "has(group)",
            "`has` takes one field, for example `has(memory.last)`",
            "",
        ),
        (
            "size(1)",
            "size(1)",
            "`size` takes a string, bytes, a list or a map; found an int",
            "",
        ),
        (
            "duration(1)",
            "1",
            "cannot convert an int to a duration",
            "",
        ),
        (
            "int(1, 2)",
            "int(1, 2)",
            "`int` takes one argument, found 2",
            "",
        ),
    ] {
        let found = checked(text).unwrap_err();
        let problem = found.last().unwrap();
        assert_eq!(problem.message, message, "{text}");
        assert_eq!(&text[problem.at.clone()], wrong, "{text}");
        assert_eq!(problem.hint.as_deref().unwrap_or_default(), hint, "{text}");
        assert_eq!(found.len(), 1, "{text}: {found:?}");
    }
}

#[test]
fn all_errors_in_an_expression_are_reported_together() {
    let found = checked("sensd.size() > 1 && 2 || memory.lst == now && null").unwrap_err();
    let wrong: Vec<usize> = found.iter().map(|problem| problem.at.start).collect();
    assert_eq!(wrong, [0, 20, 32, 46]);
}

#[test]
fn a_chain_of_ten_thousand_terms_becomes_a_balanced_tree() {
    fn depth(expr: &Expr) -> usize {
        match &expr.kind {
            crate::program::Kind::And(a, b) => 1 + depth(a).max(depth(b)),
            _ => 0,
        }
    }
    let long = vec!["memory.n > 1"; 10_000].join(" && ");
    assert_eq!(depth(&checked(&long).unwrap()), 14);
}

#[test]
fn action_values_interpolate_cel() {
    use ExpectedType::{Exactly, Scalar, Text};
    for (text, want, expected) in [
        ("${group}", Exactly(Type::String), "string"),
        ("${1 + 1}", Scalar, "int"),
        ("${now}", Text, "string"),
        ("a ${now} b ${memory.n}", Scalar, "string"),
        ("$${group}", Text, "string"),
        ("cost: $5 {x}", Text, "string"),
        ("${ {'a}': '}'}.size() }", Scalar, "int"),
        ("60s", Exactly(Type::Duration), "duration"),
        ("${memory.n}s", Exactly(Type::Duration), "duration"),
        ("", Text, "string"),
    ] {
        let (result, found) = with_checker(|checker| value(text, &want, checker));
        assert_eq!(found, [], "{text}");
        assert_eq!(result.unwrap().of.to_string(), expected, "{text}");
    }
    for (text, want, at, message) in [
        ("${group", Text, 0..2, "`${` has no closing `}`"),
        (
            "a ${}",
            Text,
            3..4,
            "expected a value, found the end of the expression",
        ),
        (
            "a ${sensed}",
            Text,
            4..10,
            "cannot convert a list(pheromone) to a string",
        ),
        (
            "${sensed}",
            Scalar,
            2..8,
            "cannot convert a list(pheromone) to a string",
        ),
        (
            "${now}",
            Exactly(Type::Double),
            2..5,
            "expected a double, found a timestamp",
        ),
        (
            "much",
            Exactly(Type::Double),
            0..4,
            "expected a value of type double, found a string; for CEL, write \"${…}\"",
        ),
        (
            "a ${1}",
            Exactly(Type::Double),
            0..6,
            "expected a value of type double, found a string",
        ),
    ] {
        let (_, found) = with_checker(|checker| value(text, &want, checker));
        let found: Vec<_> = found.into_iter().map(|p| (p.at, p.message)).collect();
        assert_eq!(found, [(at, message.to_owned())], "{text}");
    }
}

proptest! {
    #[test]
    fn no_expression_makes_the_checker_panic(
        words in proptest::collection::vec(
            "sensed|group|now|memory|memory\\.(last|n)|p|p\\.intensity|\\.(filter|map|all|exists)\\(p,|\\.size\\(\\)|has\\(|\
             size\\(|int\\(|string\\(|\\.matches\\('|'a'|1|2u|1\\.5|\\(|\\)|\\[|\\]|\\{|\\}|,|\\?|:|&&|\\|\\||==|<|in|\\+|-|\\*|!|null", 0..30
        )
    ) {
        let text = words.join(" ");
        match checked(&text) {
            Ok(_) => {}
            Err(found) => {
                prop_assert!(!found.is_empty());
                for problem in found {
                    prop_assert!(text.get(problem.at.clone()).is_some(), "{:?}", problem);
                }
            }
        }
        let _ = with_checker(|checker| value(&format!("${{{text}}} $"), &ExpectedType::Text, checker));
    }
}
