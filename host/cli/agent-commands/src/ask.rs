//! `kgents ask` and `kgents call`: send a message and print the answer, buffered or streamed.

pub mod tasks;

use serde::Serialize;
use serde_json::Value;
use serde_json::value::to_raw_value;

use super::tool_arguments::{self, Tool};
use super::{Context, choice, message_text};
use kgents_cli_args::{AskArgs, CallArgs};
use kgents_cli_base::client::{Answer, Error, Head, Mesh, Message, MessageId, Stream};
use kgents_cli_base::clock;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{Content, attribution, content_of, one_line, shell_word};

/// A longer question is not repeated in a suggested command.
const REPEATED_BYTES_MAX: usize = 200;

/// An answer in JSON or YAML output.
#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    head: &'a Head,
    result: &'a Value,
}

/// Runs `kgents ask`.
pub async fn ask(args: &AskArgs, context: &Context) -> Result<Exit, Failure> {
    let text = message_text(&args.text.join(" "))?;
    let message = Message {
        text: &text,
        data: None,
        reply_to: None,
        id: new_id(),
        stream: args.stream,
    };
    let connect = || {
        context
            .mesh()
            .map(|mesh| mesh.with_data_class(args.data_class.as_ref()))
    };
    let mesh = connect()?;
    let should_wait = !args.no_wait;
    let question = Message {
        stream: args.stream && args.model.is_none(),
        ..message.clone()
    };
    let error = match try_deliver(&mesh, None, &question, should_wait, context).await {
        Ok(ended) => return ended,
        Err(error) => error,
    };
    let error = match choice::of_agents(&error, context) {
        None => error,
        // Reconnect, because the prompt can outlast a token.
        Some(agent) => {
            match try_deliver(&connect()?, Some(&agent), &question, should_wait, context).await {
                Ok(ended) => return ended,
                Err(error) => error,
            }
        }
    };
    let Some(tool) = Tool::of(&error) else {
        return Err(with_candidates(error, &text));
    };
    let arguments = match &args.model {
        Some(model) => tool_arguments::fill(&mesh, model, &text, &tool, args.yes, context).await?,
        None if tool_arguments::can_prompt(context) => tool_arguments::prompt(&tool)?,
        None => return Err(Failure::from(error).hint(tool_arguments::hint(&tool, args, context))),
    };
    let data = to_raw_value(&tool.call(&arguments))
        .map_err(|error| Failure::new(Exit::Failed, "MALFORMED_ANSWER", error.to_string()))?;
    let message = Message {
        data: Some(&data),
        ..message
    };
    // Reconnect, because the prompts can outlast a token.
    deliver(
        connect()?,
        Some(&tool.server),
        &message,
        should_wait,
        context,
    )
    .await
}

/// Runs `kgents call`.
pub async fn call(args: &CallArgs, context: &Context) -> Result<Exit, Failure> {
    let (text, data) = match &args.tool {
        Some(tool) => (
            tool.clone(),
            Some(tool_arguments::data_part(tool, args.json.as_deref())?),
        ),
        None => (message_text(&args.text.join(" "))?, args.json.clone()),
    };
    let reply_to = match &args.task {
        Some(id) => Some(tasks::reply_to(Some(args.agent.get()), id, context).await),
        None => None,
    };
    let message = Message {
        text: &text,
        data: data.as_deref(),
        reply_to: reply_to.as_ref(),
        id: new_id(),
        stream: args.stream,
    };
    let mut mesh = context.mesh()?.with_data_class(args.data_class.as_ref());
    if args.tool.is_some() {
        mesh = mesh.calling_tool();
    }
    deliver(
        mesh,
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
    mesh: Mesh,
    agent: Option<&str>,
    message: &Message<'_>,
    should_wait: bool,
    context: &Context,
) -> Result<Exit, Failure> {
    try_deliver(&mesh, agent, message, should_wait, context)
        .await
        .map_err(|error| with_candidates(error, message.text))?
}

/// Sends a message and shows the answer. The outer error means that nothing has been shown.
async fn try_deliver(
    mesh: &Mesh,
    agent: Option<&str>,
    message: &Message<'_>,
    should_wait: bool,
    context: &Context,
) -> Result<Result<Exit, Failure>, Error> {
    Ok(if message.stream {
        show_stream(mesh.stream(agent, message).await?, should_wait, context).await
    } else {
        wait_and_show(mesh.send(agent, message).await?, should_wait, context).await
    })
}

async fn wait_and_show(
    mut answer: Answer,
    should_wait: bool,
    context: &Context,
) -> Result<Exit, Failure> {
    let first = content_of(&answer.result);
    let is_polled = should_wait && first.is_running();
    if let Some(id) = first.task.as_deref().filter(|_| is_polled) {
        answer.result = wait_for_task(&answer.head, id, context).await?;
    } else if tasks::is_held(&first) {
        tasks::note_hold(&first, context);
    }
    show(&answer, context);
    if is_polled {
        tasks::note_task(&answer, context);
    } else {
        tasks::note_next_step(&answer.head, &first, context);
    }
    Ok(exit(&answer.head, &content_of(&answer.result)))
}

/// Waits for a running task and returns its result.
async fn wait_for_task(head: &Head, id: &str, context: &Context) -> Result<Value, Failure> {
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

/// If routing confidence was too low, adds a hint with a command for each candidate agent.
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

/// Prints a complete answer.
pub fn show(Answer { head, result }: &Answer, context: &Context) {
    let content = content_of(result);
    context.output.show(&Report { head, result }, |style| {
        let line = attribution(head, &content, style);
        if content.text.is_empty() {
            line
        } else {
            format!("{}\n{line}", content.text.trim_end())
        }
    });
}

async fn show_stream(
    mut stream: Stream,
    should_wait: bool,
    context: &Context,
) -> Result<Exit, Failure> {
    let head = stream.head.clone();
    let mut printer = StreamPrinter::default();
    let mut last = Content::default();
    let mut print = |result: &Value, last: &mut Content| {
        let content = content_of(result);
        // The mesh repeats the status of a held message, so it goes to standard error, once.
        let is_held = tasks::is_held(&content);
        if is_held && last.task.is_none() {
            tasks::note_hold(&content, context);
        }
        let piece = printer.piece(result, if is_held { "" } else { &content.text });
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
        last.state = content.state.or(last.state.take());
        last.task = content.task.or(last.task.take());
        if !content.text.is_empty() {
            last.text = content.text;
        }
    };
    let mut ends_in_message = false;
    while let Some(result) = stream.next().await? {
        ends_in_message = result.get("message").is_some();
        print(&result, &mut last);
    }
    let mut unfinished = None;
    if let Some(id) = last.task.clone().filter(|_| last.is_running()) {
        if ends_in_message {
            // Only the task's state shows whether that message was the complete answer.
            let task = tasks::request("GetTask", head.agent.as_deref(), &id, context).await;
            last.state = task
                .ok()
                .and_then(|task| content_of(&task.result).state)
                .or(last.state);
            unfinished = last.is_running().then_some(id);
        } else if should_wait {
            print(&wait_for_task(&head, &id, context).await?, &mut last);
        }
    } else if let Some(id) = last
        .task
        .clone()
        .filter(|_| last.text.is_empty() && last.state_label().is_none())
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
        context.output.write(&format!("{}{line}", printer.gap()));
    }
    let Some(id) = unfinished else {
        tasks::note_next_step(&head, &last, context);
        return Ok(exit(&head, &last));
    };
    let message = "the stream ended before the task finished, so the answer may be incomplete";
    let mut failure = Failure::new(Exit::Failed, "STREAM_CUT", message).hint(watch_hint(&id));
    failure.origin.agent = head.agent;
    failure.origin.event = head.event;
    Err(failure)
}

/// Tracks streamed output, so that chunks of one artifact are joined and each new artifact
/// starts on a new line.
#[derive(Debug, Default)]
pub struct StreamPrinter {
    artifact: Option<String>,
    mid_line: bool,
}

impl StreamPrinter {
    /// Returns the text to print for an event whose content is `text`.
    pub fn piece(&mut self, event: &Value, text: &str) -> String {
        if text.is_empty() {
            return String::new();
        }
        // A stream may begin with the chunks so far, in a task.
        let begun = event
            .pointer("/task/artifacts")
            .filter(|_| event.pointer("/task/status/message").is_none())
            .and_then(|artifacts| artifacts.as_array()?.last());
        let artifact = event
            .pointer("/artifactUpdate/artifact")
            .or(begun)
            .and_then(|artifact| artifact.get("artifactId"))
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

    /// Whether the output so far ends without a newline.
    pub const fn is_mid_line(&self) -> bool {
        self.mid_line
    }

    /// Returns a newline if the current line is unfinished.
    pub const fn gap(&self) -> &'static str {
        if self.mid_line { "\n" } else { "" }
    }
}

/// The exit code for an answer.
pub fn exit(head: &Head, content: &Content) -> Exit {
    if content.is_failed() {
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
        let mut printer = StreamPrinter::default();
        let mut text = String::new();
        for (event, message_text) in [
            (json!({"statusUpdate": {}}), "on it"),
            (artifact("a", false), "one "),
            (artifact("a", true), "two"),
            (artifact("a", true), ""),
            (artifact("a", true), " three"),
            (artifact("b", true), "four\n"),
            (json!({"task": {"artifacts": [{"artifactId": "c"}]}}), "fi"),
            (artifact("c", true), "ve"),
            (json!({"statusUpdate": {}}), "done"),
        ] {
            text.push_str(&printer.piece(&event, message_text));
        }
        assert_eq!(text, "on it\none two three\nfour\nfive\ndone");
        assert_eq!(printer.gap(), "\n");
    }

    #[test]
    fn a_fallback_and_a_failed_task_set_the_exit_code() {
        let fallback = Head {
            fallback: true,
            ..Head::default()
        };
        let failed = Content {
            state: Some("TASK_STATE_FAILED".into()),
            ..Content::default()
        };
        assert_eq!(exit(&Head::default(), &Content::default()), Exit::Done);
        assert_eq!(exit(&fallback, &Content::default()), Exit::NobodyFound);
        assert_eq!(exit(&fallback, &failed), Exit::Failed);
    }
}
