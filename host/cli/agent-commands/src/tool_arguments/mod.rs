//! Gets the arguments of an MCP tool that a question reached: from a language model, from prompts
//! on a terminal, or by printing a command for the user to complete.

mod input_schema;
mod parameter;

use std::io::IsTerminal as _;

use input_schema::InputSchema;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::{Context, language_model};
use kgents_cli_args::AskArgs;
use kgents_cli_base::client::{Error, Mesh};
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{Format, one_line, print_stderr, shell_word};
use parameter::Parameter;

/// The tool that the mesh selected but did not run, because it needs arguments or may write.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tool {
    pub server: String,
    name: String,
    read_only: bool,
    #[serde(deserialize_with = "json_in_string")]
    schema: Value,
}

fn json_in_string<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    serde_json::from_str(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

impl Tool {
    /// Returns the tool that an error names.
    pub fn of(error: &Error) -> Option<Self> {
        match error {
            Error::Refused(refusal) => Self::deserialize(refusal.tool.as_deref()?).ok(),
            _ => None,
        }
    }

    /// Returns the data part that calls the tool.
    pub fn call(&self, arguments: &Value) -> Value {
        json!({ "tool": self.name, "arguments": arguments })
    }

    fn title(&self) -> String {
        one_line(&format!("`{}` of `{}`", self.name, self.server))
    }

    fn describe_call(&self, arguments: &Value) -> String {
        format!("{} with {}", self.title(), printable(arguments))
    }
}

/// Has a language model write the arguments. A tool that may write needs confirmation.
pub async fn fill(
    mesh: &Mesh,
    model: &str,
    question: &str,
    tool: &Tool,
    is_confirmed: bool,
    context: &Context,
) -> Result<Value, Failure> {
    let instructions = format!(
        "Give the arguments of the tool `{}` for the user's request, as JSON with this schema: {}",
        tool.name, tool.schema
    );
    let arguments =
        language_model::json(mesh, model, &instructions, question, &tool.schema).await?;
    let call = tool.describe_call(&arguments);
    if tool.read_only || is_confirmed {
        context.output.note(&format!("running {call}"));
    } else if !(std::io::stdin().is_terminal() && confirms(tool, &arguments)) {
        return Err(not_confirmed(&format!("{call}, since it may write"))
            .hint("confirm it in a terminal, or pass --yes"));
    }
    Ok(arguments)
}

/// Whether a person is there to answer. A script that captures the output is not prompted.
pub fn can_prompt(context: &Context) -> bool {
    context.output.format == Format::Text
        && std::io::stdin().is_terminal()
        && std::io::stdout().is_terminal()
        && std::io::stderr().is_terminal()
}

/// Prompts for each argument until it is valid, and then for confirmation.
pub fn prompt(tool: &Tool) -> Result<Value, Failure> {
    let validator = validator(&tool.schema).map_err(|why| {
        let message = format!("the input schema of {} is invalid: {why}", tool.title());
        Failure::new(Exit::Failed, "MALFORMED_ANSWER", message)
            .hint("ask the server's operator to correct it")
    })?;
    print_stderr(&format!(
        "this question goes to the tool {}; Ctrl-D cancels",
        tool.title()
    ));
    let mut arguments = Map::new();
    for parameter in Parameter::all(&tool.schema) {
        let value = loop {
            let line = read_line(&parameter.label()).ok_or_else(|| not_confirmed(&tool.title()))?;
            match parameter.parse(&line, &validator) {
                Ok(value) => break value,
                Err(why) => print_stderr(&format!("invalid: {}", one_line(&why))),
            }
        };
        arguments.extend(value.map(|value| (parameter.name.to_owned(), value)));
    }
    let arguments = Value::Object(arguments);
    if confirms(tool, &arguments) {
        Ok(arguments)
    } else {
        Err(not_confirmed(&tool.title()))
    }
}

/// Compiles the part of a schema that applies to each argument alone. The mesh checks the rest.
fn validator(schema: &Value) -> Result<InputSchema, String> {
    let keywords = ["$schema", "$defs", "definitions", "properties"].into_iter();
    let part: Map<String, Value> = keywords
        .filter_map(|keyword| Some((keyword.to_owned(), schema.get(keyword)?.clone())))
        .collect();
    InputSchema::compile(&part.into())
}

fn confirms(tool: &Tool, arguments: &Value) -> bool {
    let warning = if tool.read_only { "" } else { " It may write." };
    let question = format!("run {}?{warning} [y/N]", tool.describe_call(arguments));
    read_line(&question).is_some_and(|answer| matches!(answer.as_str(), "y" | "Y" | "yes"))
}

/// Returns the trimmed answer, or `None` at the end of the input.
pub fn read_line(question: &str) -> Option<String> {
    print_stderr(question);
    let mut line = String::new();
    let bytes = std::io::stdin().read_line(&mut line).ok()?;
    (bytes > 0).then(|| line.trim().to_owned())
}

fn not_confirmed(call: &str) -> Failure {
    Failure::new(Exit::Failed, "NOT_CONFIRMED", format!("did not run {call}"))
}

/// Returns a hint with the command that calls the tool in the same mesh, and its arguments.
pub fn hint(tool: &Tool, args: &AskArgs, context: &Context) -> String {
    let example = parameter::example_arguments(&tool.schema);
    let mut words = vec![format!(
        "call {} --tool {} --json {}",
        quoted(&one_line(&tool.server)),
        quoted(&one_line(&tool.name)),
        shell_word(&printable(&example))
    )];
    let class = args.data_class.iter();
    words.extend(class.map(|class| format!("--data-class {}", quoted(class.get()))));
    words.extend(args.stream.then(|| "--stream".to_owned()));
    words.extend(args.no_wait.then(|| "--no-wait".to_owned()));
    let command = command_line(words, context);
    let parameters = Parameter::all(&tool.schema);
    if parameters.is_empty() {
        return format!("run it with:\n  {command}");
    }
    let labels: Vec<String> = parameters.iter().map(Parameter::label).collect();
    format!(
        "put your own values into this command, and run it:\n  {command}\nthe arguments are:\n  {}",
        labels.join("\n  ")
    )
}

/// Returns the command that runs `subcommand`, which is quoted already, in the same mesh.
pub fn command_line(subcommand: Vec<String>, context: &Context) -> String {
    let mut words = vec![context.environment.program_word()];
    let target = context.remote.iter();
    let flags = target.flat_map(|remote| remote.target.arguments());
    words.extend(flags.map(|word| quoted(&without_login(word))));
    words.extend(subcommand);
    if context.remote.is_none() {
        words.extend(context.environment.data_flag(&context.data_dir));
    }
    words.join(" ")
}

/// Returns the data part for `--tool` and `--json`. The arguments stay as they were written.
pub fn data_part(tool: &str, arguments: Option<&RawValue>) -> Result<Box<RawValue>, Failure> {
    let arguments = arguments.map_or("{}", RawValue::get);
    let data = format!(r#"{{"tool":{},"arguments":{arguments}}}"#, json!(tool));
    let data = RawValue::from_string(data).ok();
    data.filter(|_| arguments.starts_with('{')).ok_or_else(|| {
        Failure::new(
            Exit::Usage,
            "USAGE",
            "a tool's arguments must be a JSON object",
        )
        .hint(r#"name each argument: --json '{"NAME": VALUE}'"#)
    })
}

/// Removes the user and password from a word that is a URL.
fn without_login(word: String) -> String {
    match reqwest::Url::parse(&word) {
        Ok(mut url) if !url.username().is_empty() || url.password().is_some() => {
            let _ = (url.set_password(None), url.set_username(""));
            url.into()
        }
        _ => word,
    }
}

/// Quotes a word if a shell needs it.
pub fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        shell_word(word)
    }
}

/// Returns equivalent JSON without the characters that a terminal would interpret or hide.
fn printable(value: &Value) -> String {
    let escape = |c: char| {
        if c != ' ' && one_line(&c.to_string()).is_empty() {
            format!("\\u{:04x}", u32::from(c))
        } else {
            c.to_string()
        }
    };
    value.to_string().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_json_keeps_its_value_and_has_no_control_characters() {
        let value = json!({ "a\u{202e}": "é \u{9b}2J\n\u{1b}" });
        let printed = printable(&value);
        assert_eq!(printed, r#"{"a\u202e":"é \u009b2J\n\u001b"}"#);
        assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), value);
    }

    #[test]
    fn a_printed_word_is_quoted_and_has_no_password() {
        for (word, printed) in [
            ("--server", "--server"),
            ("http://mesh.example:8420", "http://mesh.example:8420"),
            ("https://ada:secret@mesh.example", "https://mesh.example/"),
            ("ada's $(cluster)", r"'ada'\''s $(cluster)'"),
        ] {
            assert_eq!(quoted(&without_login(word.to_owned())), printed);
        }
    }
}
