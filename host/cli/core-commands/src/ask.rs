//! `kgents ask` and `kgents call`: send a message and print the answer, whole or streamed.

use serde::Serialize;
use serde_json::Value;

use super::{Context, tasks, words};
use kgents_cli_args::{AskArgs, CallArgs};
use kgents_cli_base::client::{Answer, Error, Head, Message, MessageId, Stream};
use kgents_cli_base::clock;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{Said, attribution, one_line, said, shell_word};

/// A longer question is not repeated in a suggested command.
const REPEATED_BYTES_MAX: usize = 200;

/// An answer for a program.
#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    head: &'a Head,
    result: &'a Value,
}

/// Runs `kgents ask`.
pub async fn ask(args: &AskArgs, context: &Context) -> Result<Exit, Failure> {
    let text = words(&args.text.join(" "))?;
    let message = Message {
        text: &text,
        data: None,
        id: new_id(),
        stream: args.stream,
    };
    let mesh = context.mesh()?.declaring(args.data_class.as_ref());
    if let Some(model) = &args.model {
        return match mesh
            .send(
                None,
                &Message {
                    stream: false,
                    ..message.clone()
                },
            )
            .await
        {
            Err(Error::Refused(refusal)) if refusal.tool.is_some() => {
                let tool = refusal.tool.unwrap_or_default();
                let (server, data) =
                    super::tool_arguments::fill(&mesh, (model, &text), &tool, args.yes, context)
                        .await?;
                deliver(
                    mesh,
                    Some(&server),
                    &Message {
                        data: Some(&data),
                        ..message
                    },
                    !args.no_wait,
                    context,
                )
                .await
            }
            answer => {
                conclude(
                    answer.map_err(|error| with_candidates(error, &text))?,
                    !args.no_wait,
                    context,
                )
                .await
            }
        };
    }
    deliver(mesh, None, &message, !args.no_wait, context).await
}

/// Runs `kgents call`.
pub async fn call(args: &CallArgs, context: &Context) -> Result<Exit, Failure> {
    let text = words(&args.text.join(" "))?;
    let data = args.json.as_deref();
    let message = Message {
        text: &text,
        data,
        id: new_id(),
        stream: args.stream,
    };
    deliver(
        context.mesh()?.declaring(args.data_class.as_ref()),
        Some(args.agent.get()),
        &message,
        !args.no_wait,
        context,
    )
    .await
}

fn new_id() -> MessageId {
    // One process sends one message.
    MessageId::new(clock::now_ms(), std::process::id(), 1)
}

async fn deliver(
    mesh: kgents_cli_base::client::Mesh,
    agent: Option<&str>,
    message: &Message<'_>,
    waits: bool,
    context: &Context,
) -> Result<Exit, Failure> {
    let failed = |error| with_candidates(error, message.text);
    if message.stream {
        let stream = mesh.stream(agent, message).await.map_err(failed)?;
        return show_stream(stream, waits, context).await;
    }
    conclude(
        mesh.send(agent, message).await.map_err(failed)?,
        waits,
        context,
    )
    .await
}

async fn conclude(mut answer: Answer, waits: bool, context: &Context) -> Result<Exit, Failure> {
    let first = said(&answer.result);
    if let Some(id) = first
        .task
        .as_deref()
        .filter(|_| waits && first.is_running())
    {
        answer.result = finished(&answer.head, id, context).await?;
    }
    show(&answer, context);
    Ok(exit(&answer.head, &said(&answer.result)))
}

/// Waits for a task that an agent has begun.
async fn finished(head: &Head, id: &str, context: &Context) -> Result<Value, Failure> {
    let answer = tasks::wait(head.agent.as_deref(), id, context).await;
    Ok(answer
        .map_err(|failure| failure.hint(watch_hint(id)))?
        .result)
}

fn watch_hint(id: &str) -> String {
    format!(
        "the task may still be running: kgents tasks watch {}",
        shell_word(&one_line(id))
    )
}

/// Where routing was not sure enough, lists the candidates with the command to call each.
fn with_candidates(error: Error, question: &str) -> Failure {
    let nearest = match &error {
        Error::Refused(refusal) => refusal.nearest.clone(),
        _ => None,
    };
    let Some(nearest) = nearest else {
        return error.into();
    };
    let is_short = question.len() <= REPEATED_BYTES_MAX && !question.contains('\n');
    let question = if is_short {
        shell_word(question)
    } else {
        "QUESTION".to_owned()
    };
    let candidates = nearest.split(", ").filter_map(|one| one.split_once(' '));
    let commands = candidates.map(|(agent, confidence)| {
        format!("\n  kgents call {agent} {question}    # confidence {confidence}")
    });
    Failure::from(error).hint(format!(
        "rephrase the question, or call one of the closest matches:{}",
        commands.collect::<String>()
    ))
}

/// Prints a whole answer.
pub fn show(Answer { head, result }: &Answer, context: &Context) {
    let said = said(result);
    context.output.show(&Report { head, result }, |style| {
        let line = attribution(head, &said, style);
        if said.text.is_empty() {
            line
        } else {
            format!("{}\n{line}", said.text.trim_end())
        }
    });
}

async fn show_stream(mut stream: Stream, waits: bool, context: &Context) -> Result<Exit, Failure> {
    let head = stream.head.clone();
    let mut printed = Printed::default();
    let mut last = Said::default();
    let mut print = |result: &Value, last: &mut Said| {
        let said = said(result);
        let piece = printed.piece(result, &said.text);
        match context.output.format {
            kgents_cli_base::output::Format::Text => context.output.write_part(&piece),
            _ => context.output.show_next(
                &Report {
                    head: &head,
                    result,
                },
                |_| String::new(),
            ),
        }
        last.state = said.state.or(last.state.take());
        last.task = said.task.or(last.task.take());
        if !said.text.is_empty() {
            last.text = said.text;
        }
    };
    let mut ends_in_message = false;
    while let Some(result) = stream.next().await? {
        ends_in_message = result.get("message").is_some();
        print(&result, &mut last);
    }
    let mut cut = None;
    if let Some(id) = last.task.clone().filter(|_| last.is_running()) {
        if ends_in_message {
            // Only the task's state tells whether that message was the whole answer.
            let task = tasks::request("GetTask", head.agent.as_deref(), &id, context).await;
            last.state = task
                .ok()
                .and_then(|task| said(&task.result).state)
                .or(last.state);
            cut = last.is_running().then_some(id);
        } else if waits {
            print(&finished(&head, &id, context).await?, &mut last);
        }
    } else if let Some(id) = last
        .task
        .clone()
        .filter(|_| last.text.is_empty() && last.remark().is_none())
    {
        // Some frameworks stream only a task's states, and keep its answer for GetTask.
        let task = tasks::request("GetTask", head.agent.as_deref(), &id, context).await;
        print(
            &task
                .map_err(|failure| failure.hint(watch_hint(&id)))?
                .result,
            &mut last,
        );
    }
    if context.output.format == kgents_cli_base::output::Format::Text {
        let line = attribution(&head, &last, &context.output.style);
        context.output.write(&format!("{}{line}", printed.gap()));
    }
    let Some(id) = cut else {
        return Ok(exit(&head, &last));
    };
    let message = "the stream ended before the task finished, so the answer may be incomplete";
    Err(Failure::new(Exit::Failed, "STREAM_CUT", message).hint(watch_hint(&id)))
}

/// What is on the terminal already, so that pieces of one artifact are joined
/// and different ones stand on lines of their own.
#[derive(Debug, Default)]
pub struct Printed {
    artifact: Option<String>,
    mid_line: bool,
}

impl Printed {
    /// What to print for an event that says `text`.
    pub fn piece(&mut self, event: &Value, text: &str) -> String {
        if text.is_empty() {
            return String::new();
        }
        let artifact = event
            .pointer("/artifactUpdate/artifact/artifactId")
            .and_then(Value::as_str)
            .map(str::to_owned);
        let appends = event
            .pointer("/artifactUpdate/append")
            .and_then(Value::as_bool)
            == Some(true);
        let continues = appends && artifact.is_some() && artifact == self.artifact;
        let gap = if continues { "" } else { self.gap() };
        self.artifact = artifact;
        self.mid_line = !text.ends_with('\n');
        format!("{gap}{text}")
    }

    /// Whether the last thing printed did not end its line.
    pub const fn is_mid_line(&self) -> bool {
        self.mid_line
    }

    /// What ends the line that is begun, if one is.
    pub const fn gap(&self) -> &'static str {
        if self.mid_line { "\n" } else { "" }
    }
}

/// The exit code for an answer.
pub fn exit(head: &Head, said: &Said) -> Exit {
    if said.is_failed() {
        Exit::Failed
    } else if head.fallback {
        Exit::NobodyFound
    } else {
        Exit::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pieces_of_one_artifact_are_joined_and_others_start_a_line() {
        let artifact = |id: &str, append: bool| json!({"artifactUpdate": {"append": append, "artifact": {"artifactId": id}}});
        let mut printed = Printed::default();
        let mut text = String::new();
        for (event, words) in [
            (json!({"statusUpdate": {}}), "on it"),
            (artifact("a", false), "one "),
            (artifact("a", true), "two"),
            (artifact("a", true), ""),
            (artifact("a", true), " three"),
            (artifact("b", true), "four\n"),
            (json!({"statusUpdate": {}}), "done"),
        ] {
            text.push_str(&printed.piece(&event, words));
        }
        assert_eq!(text, "on it\none two three\nfour\ndone");
        assert_eq!(printed.gap(), "\n");
    }

    #[test]
    fn a_fallback_is_told_by_the_exit_code_and_a_failed_task_too() {
        let fallback = Head {
            fallback: true,
            ..Head::default()
        };
        let failed = Said {
            state: Some("TASK_STATE_FAILED".into()),
            ..Said::default()
        };
        assert_eq!(exit(&Head::default(), &Said::default()), Exit::Done);
        assert_eq!(exit(&fallback, &Said::default()), Exit::NobodyFound);
        assert_eq!(exit(&fallback, &failed), Exit::Failed);
    }
}
