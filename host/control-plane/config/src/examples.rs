//! Parses and validates the RoutingExamples resources in `routing/*.yaml`.

use kgents_config_yaml::{Mistake, Node, Value};
use kgents_routing::examples::ExampleFile;
use std::collections::HashMap;

use crate::read::parse_node;
use crate::resources::{Example, RoutingExamples};

/// Parses a file with one resource, or returns all errors in file order.
pub fn parse_examples(file: &str, text: &str) -> Result<ExampleFile, Vec<Mistake>> {
    let mut node = Node::parse(text).map_err(|mistake| vec![mistake])?;
    kgents_config_yaml::kubernetes::strip_server_fields(&mut node);
    examples_from_node(file, node)
}

/// Validates one resource from `file` in the mesh folder, or returns all errors in file order.
pub fn examples_from_node(file: &str, node: Node) -> Result<ExampleFile, Vec<Mistake>> {
    let lines = node.clone();
    let read = parse_node::<RoutingExamples>(node)?;
    let mistakes = mistakes(&lines);
    if !mistakes.is_empty() {
        return Err(mistakes);
    }
    let spec = read.spec;
    let texts = |examples: Vec<Example>| examples.into_iter().map(String::from).collect();
    Ok(ExampleFile {
        file: file.to_owned(),
        agent: spec.agent.into(),
        skill: spec.skill,
        examples: texts(spec.examples),
        counter_examples: texts(spec.counter_examples),
    })
}

/// Checks the rules that the schema cannot express: the lists are not both empty, and no text
/// is in both.
fn mistakes(node: &Node) -> Vec<Mistake> {
    let Some(spec) = node.get("spec") else {
        return Vec::new();
    };
    let examples = items(spec, "examples");
    let counter = items(spec, "counterExamples");
    if examples.is_empty() && counter.is_empty() {
        let message = "has neither `examples` nor `counterExamples`; give at least one";
        return vec![Mistake::at(spec, "spec", message)];
    }
    let first: HashMap<String, u64> = examples
        .iter()
        .rev()
        .map(|(text, node)| (kgents_routing::examples::normalise_example(text), node.line))
        .collect();
    let overlap_error = |(index, (text, node)): (usize, &(&str, &Node))| {
        let first = first.get(&kgents_routing::examples::normalise_example(text))?;
        let message =
            format!("is also listed as an example on line {first}; remove one of the two");
        let path = format!("spec.counterExamples[{index}]");
        Some(Mistake::at(node, path, message))
    };
    counter
        .iter()
        .enumerate()
        .filter_map(overlap_error)
        .collect()
}

fn items<'a>(spec: &'a Node, name: &str) -> Vec<(&'a str, &'a Node)> {
    match spec.get(name).map(|node| &node.value) {
        Some(Value::List(items)) => items
            .iter()
            .filter_map(|item| Some((item.text()?, item)))
            .collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const GOOD: &str = "apiVersion: routing.kgents.io/v1\nkind: RoutingExamples\n\
        metadata: {name: planner}\nspec:\n  agent: planner\n  skill: plan-trip\n\
        \x20 examples:\n    - take me to Lisbon\n    - how do I get to Rome?\n\
        \x20 counterExamples:\n    - what did my last trip cost?\n";

    fn error_messages(yaml: &str) -> Vec<String> {
        let mistakes = parse_examples("routing/a.yaml", yaml).unwrap_err();
        mistakes.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn examples_are_read_as_they_are_written() {
        let read = parse_examples("routing/a.yaml", GOOD).unwrap();
        assert_eq!(read.file, "routing/a.yaml");
        assert_eq!(
            (&*read.agent, read.skill.as_deref()),
            ("planner", Some("plan-trip"))
        );
        assert_eq!(
            read.examples,
            ["take me to Lisbon", "how do I get to Rome?"]
        );
        assert_eq!(read.counter_examples, ["what did my last trip cost?"]);
        let short = GOOD.replace("  skill: plan-trip\n", "");
        assert_eq!(parse_examples("a", &short).unwrap().skill, None);
    }

    #[test]
    fn mistakes_name_line_and_field() {
        for (from, to, expected) in [
            (
                "agent: planner",
                "agent: Planner",
                "line 5: spec.agent: `Planner` is not a valid name; use 1 to 63 characters of a-z, 0-9 and `-`, with no `-` at either end (RFC 1123)",
            ),
            (
                "counterExamples",
                "counterexamples",
                "line 10: spec: unknown key `counterexamples`; did you mean `counterExamples`?",
            ),
            (
                "- take me to Lisbon",
                "- 3",
                "line 8: spec.examples[0]: must be text, not a whole number; put it in quotes",
            ),
            (
                "- take me to Lisbon",
                "- \"?!\"",
                "line 8: spec.examples[0]: contains no words; write a request as a caller would",
            ),
            (
                "- what did my last trip cost?",
                "- TAKE me  to Lisbon!",
                "line 11: spec.counterExamples[0]: is also listed as an example on line 8; remove one of the two",
            ),
            (
                "kind: RoutingExamples",
                "kind: Examples",
                "line 2: kind: `Examples` is not one of `RoutingExamples`",
            ),
        ] {
            assert_eq!(error_messages(&GOOD.replace(from, to))[0], expected);
        }
        let long = GOOD.replace("take me to Lisbon", &"word ".repeat(500));
        assert_eq!(
            error_messages(&long)[0],
            "line 8: spec.examples[0]: is too long (2499 bytes, limit 2048)"
        );
        let empty = "apiVersion: routing.kgents.io/v1\nkind: RoutingExamples\n\
                     metadata: {name: a}\nspec:\n  agent: a\n";
        assert!(error_messages(empty)[0].contains("has neither `examples` nor `counterExamples`"));
    }

    proptest! {
        #[test]
        fn no_mangled_file_makes_the_reader_panic(cut in 0usize..240, with in "[\\PC\n]{0,8}") {
            let at = GOOD.char_indices().nth(cut).map_or(GOOD.len(), |(at, _)| at);
            let _ = parse_examples("a", &format!("{}{with}{}", &GOOD[..at], &GOOD[at..]));
        }
    }
}
