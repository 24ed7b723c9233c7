//! `kgents router teach`: writes training examples to a file in the mesh folder, which the
//! running mesh watches.

use std::io::ErrorKind;
use std::path::Path;

use kgents_learning::ExampleFile;
use kgents_learning::operator_examples::normalise_example;
use kgents_types::NucleusOperation::DescribeAgent;
use kgents_types::error_chain;
use serde_json::{Value, json};

use super::{Context, count};
use crate::cli::TeachArgs;
use crate::config::examples::parse_examples;
use crate::config::folder::ROUTING;
use crate::exit::{Exit, Failure};
use crate::templates;

pub async fn run(args: &TeachArgs, context: &Context) -> Result<Exit, Failure> {
    let mesh = context.mesh()?;
    let folder = mesh.folder(
        "examples are stored in the mesh folder",
        "write a RoutingExamples resource; `kgents router feedback` works from anywhere",
    )?;
    let agent = args.agent.get();
    // Check that the agent exists: an unknown name here is probably a typo.
    let _: Value = mesh.call_route(DescribeAgent.route(), agent, &()).await?;
    let file = format!("{ROUTING}/taught-{agent}.yaml");
    let mut example_file = read(folder, &file, agent)?;
    let examples = args.examples.iter().cloned().map(String::from);
    add_examples(&mut example_file, examples, args.not);
    templates::put(&folder.join(&file), &to_yaml(&example_file))
        .map_err(|error| Failure::new(Exit::Failed, "EXAMPLES_FILE", error_chain(&error)))?;
    let result = json!({
        "agent": agent, "file": file,
        "examples": example_file.examples, "counterExamples": example_file.counter_examples,
    });
    context.output.show(&result, |style| {
        let examples = example_file.examples.len();
        let counter_examples = example_file.counter_examples.len();
        format!(
            "{} {file} has {} examples and {} counter-examples for {agent}; the mesh will load \
             them shortly",
            style.green("written:"),
            count(examples),
            count(counter_examples)
        )
    });
    Ok(Exit::Done)
}

/// Reads the example file, or returns an empty one if it does not exist.
fn read(folder: &Path, file: &str, agent: &str) -> Result<ExampleFile, Failure> {
    let invalid = |message: String| {
        Failure::new(Exit::Failed, "EXAMPLES_FILE", format!("{file}: {message}"))
            .hint("correct or remove the file")
    };
    let bytes = match std::fs::read(folder.join(file)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Ok(ExampleFile {
                agent: agent.to_owned(),
                ..ExampleFile::default()
            });
        }
        Err(error) => return Err(invalid(error.to_string())),
    };
    let text =
        kgents_config_yaml::decode(&bytes).map_err(|mistake| invalid(mistake.to_string()))?;
    parse_examples(file, &text).map_err(|mistakes| {
        let mistakes: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
        invalid(mistakes.join("; "))
    })
}

/// Adds examples or counter-examples, replacing earlier entries with the same words.
fn add_examples(
    example_file: &mut ExampleFile,
    examples: impl Iterator<Item = String>,
    is_counter_example: bool,
) {
    for example in examples {
        let words = normalise_example(&example);
        let differs = |known: &String| normalise_example(known) != words;
        example_file.examples.retain(differs);
        example_file.counter_examples.retain(differs);
        if is_counter_example {
            example_file.counter_examples.push(example);
        } else {
            example_file.examples.push(example);
        }
    }
}

/// Formats the example file. Strings are written as JSON, which is valid YAML.
fn to_yaml(example_file: &ExampleFile) -> String {
    let agent = json!(example_file.agent);
    let mut text = format!(
        "# Written by `kgents router teach`, which keeps `spec`, but not comments or other metadata.\n\
         apiVersion: routing.kgents.io/v1\nkind: RoutingExamples\nmetadata:\n  name: {agent}\n\
         spec:\n  agent: {agent}\n"
    );
    if let Some(skill) = &example_file.skill {
        text.push_str(&format!("  skill: {}\n", json!(skill)));
    }
    for (key, examples) in [
        ("examples", &example_file.examples),
        ("counterExamples", &example_file.counter_examples),
    ] {
        if !examples.is_empty() {
            text.push_str(&format!("  {key}:\n"));
        }
        for example in examples {
            text.push_str(&format!("    - {}\n", json!(example)));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn teach(example_file: &mut ExampleFile, example: &str, is_counter_example: bool) {
        add_examples(
            example_file,
            std::iter::once(example.to_owned()),
            is_counter_example,
        );
    }

    #[test]
    fn a_written_file_can_be_read_and_extended() {
        let dir = tempfile::tempdir().unwrap();
        let file = "routing/taught-null.yaml";
        let mut first = read(dir.path(), file, "null").unwrap();
        teach(&mut first, "rent me a \"bike\": now\nor # later", false);
        teach(&mut first, "what is a bike?", true);
        templates::put(&dir.path().join(file), &to_yaml(&first)).unwrap();
        let mut again = read(dir.path(), file, "null").unwrap();
        assert_eq!((&*again.agent, &*again.file), ("null", file));
        assert_eq!(again.examples, first.examples);
        assert_eq!(again.counter_examples, first.counter_examples);
        teach(&mut again, "What is a bike", false);
        assert_eq!(again.examples.len(), 2);
        assert!(again.counter_examples.is_empty(), "the latest entry wins");
        std::fs::write(dir.path().join(file), "kind: nonsense\n").unwrap();
        let failure = read(dir.path(), file, "null").unwrap_err();
        assert!(failure.message.starts_with(file), "{}", failure.message);
    }
}
