//! `kgents tasks`: lists, shows, cancels, replies to and waits for the caller's A2A tasks.

use std::time::Duration;

use serde_json::{Value, json};

use super::{deliver, exit, new_id, show};
use crate::tool_arguments::{command_line, quoted};
use crate::{Context, message_text};
use kgents_cli_args::{TaskArgs, TaskListArgs, TasksCommand};
use kgents_cli_base::client::{Answer, Head, Message, ReplyTo};
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{Content, Style, content_of, one_line, shell_word, table};
use kgents_config::values::Label;
use kgents_types::approval_of_task;

/// The first and the longest wait between two polls of a task. Each poll is an audit event.
const POLL_FIRST: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(3);

/// Runs `kgents tasks`.
pub async fn run(command: TasksCommand, context: &Context) -> Result<Exit, Failure> {
    let request_and_show = async |method, args: &TaskArgs| {
        let agent = args.agent.as_ref().map(Label::get);
        let answer = request(method, agent, &args.id, context).await?;
        show(&answer, context);
        note_task(&answer, context);
        Ok(Exit::Done)
    };
    match command {
        TasksCommand::List(args) => list(&args, context).await,
        TasksCommand::Get(args) => request_and_show("GetTask", &args).await,
        TasksCommand::Cancel(args) => request_and_show("CancelTask", &args).await,
        TasksCommand::Watch(args) => {
            let answer = wait(args.agent.as_ref().map(Label::get), &args.id, context).await?;
            show(&answer, context);
            note_task(&answer, context);
            Ok(exit(&answer.head, &content_of(&answer.result)))
        }
        TasksCommand::Reply { task, text } => {
            let agent = task.agent.as_ref().map(Label::get);
            let text = message_text(&text.join(" "))?;
            let message = Message {
                text: &text,
                data: None,
                reply_to: Some(&reply_to(agent, &task.id, context).await),
                id: new_id(),
                stream: false,
            };
            deliver(context.mesh()?, agent, &message, true, context).await
        }
    }
}

/// Looks up the task's conversation: some frameworks start a new one for a reply that names none.
/// If the lookup fails, the reply itself reports what is wrong.
pub(super) async fn reply_to(agent: Option<&str>, id: &str, context: &Context) -> ReplyTo {
    let task = request("GetTask", agent, id, context).await.ok();
    let context_id = task
        .as_ref()
        .and_then(|it| it.result.pointer("/task/contextId")?.as_str());
    // The conversation of a held message is the mesh's, and unknown to the agent.
    let context_id = context_id.filter(|id| approval_of_task(id).is_none());
    ReplyTo {
        task_id: id.to_owned(),
        context_id: context_id.map(str::to_owned),
    }
}

/// Like [`note_next_step`], after a read of a task. The read has succeeded, so `why` gets the task's id.
pub(super) fn note_task(answer: &Answer, context: &Context) {
    let content = content_of(&answer.result);
    let head = Head {
        event: content.task.as_deref().map(quoted),
        ..answer.head.clone()
    };
    note_next_step(&head, &content, context);
}

/// Prints the command that continues a waiting task, or explains a failed one.
pub(super) fn note_next_step(head: &Head, content: &Content, context: &Context) {
    match (
        content.state.as_deref(),
        &content.task,
        &head.agent,
        &head.event,
    ) {
        (
            Some("TASK_STATE_INPUT_REQUIRED" | "TASK_STATE_AUTH_REQUIRED"),
            Some(id),
            Some(agent),
            _,
        ) => {
            let call = format!("call {} --task {}", quoted(agent), quoted(&one_line(id)));
            let command = command_line(vec![call], context);
            context.output.note(&format!("reply with: {command} TEXT"));
        }
        (Some("TASK_STATE_FAILED" | "TASK_STATE_REJECTED"), _, _, Some(event)) => {
            context.output.point_to_why(event);
        }
        _ => {}
    }
}

/// Sends a request about a task. The result has the task under `task`, like that of a message.
pub async fn request(
    method: &str,
    agent: Option<&str>,
    id: &str,
    context: &Context,
) -> Result<Answer, Failure> {
    // Reconnect each time, because a wait can outlast a token.
    let Answer { head, result } = context
        .mesh()?
        .rpc(agent, method, &json!({ "id": id }))
        .await?;
    Ok(Answer {
        head,
        result: json!({ "task": result }),
    })
}

/// Polls a task until it ends or needs input. Polling works with agents that do not stream.
/// Changes of its state go to standard error.
pub async fn wait(agent: Option<&str>, id: &str, context: &Context) -> Result<Answer, Failure> {
    let mut pause = POLL_FIRST;
    let mut shown_state = None;
    let mut is_hold_shown = false;
    loop {
        let answer = request("GetTask", agent, id, context).await?;
        let current = content_of(&answer.result);
        if !current.is_running() {
            return Ok(answer);
        }
        if is_held(&current) {
            if !std::mem::replace(&mut is_hold_shown, true) {
                note_hold(&current, context);
            }
        } else if pause == POLL_MAX && shown_state != current.state {
            let state = current.state_label().unwrap_or_default();
            context.output.note(&format!(
                "task {} is {state}; Ctrl-C stops waiting, not the task",
                one_line(id)
            ));
            shown_state = current.state;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(POLL_MAX);
    }
}

/// Whether this is the running task in which the mesh holds a message for approval.
pub(super) fn is_held(content: &Content) -> bool {
    let id = content.task.as_deref().unwrap_or_default();
    content.is_running() && id.starts_with("kgents-apr-")
}

/// Prints why a message is held, and the command that follows it.
pub(super) fn note_hold(content: &Content, context: &Context) {
    context.output.note(&format!(
        "{}\nan approved message is sent only while you wait for it; to wait later: kgents tasks watch {}",
        one_line(&content.text),
        shell_word(&one_line(content.task.as_deref().unwrap_or_default()))
    ));
}

async fn list(args: &TaskListArgs, context: &Context) -> Result<Exit, Failure> {
    let agent = args.agent.as_ref().map(Label::get);
    let params = json!({ "pageSize": args.limit });
    let Answer { head, result } = context.mesh()?.rpc(agent, "ListTasks", &params).await?;
    context.output.show(&result, |style| {
        list_text(&result, context.output.columns, style)
    });
    if let Some(missing) = head.missing {
        context.output.note(&format!(
            "warning: the tasks of these agents are missing: {missing}"
        ));
    }
    Ok(Exit::Done)
}

fn list_text(listing: &Value, columns: Option<usize>, style: &Style) -> String {
    let tasks = listing.get("tasks").and_then(Value::as_array);
    let Some(tasks) = tasks.filter(|tasks| !tasks.is_empty()) else {
        return "no tasks".to_owned();
    };
    let row = |task: &Value| {
        let text = |pointer| {
            one_line(
                task.pointer(pointer)
                    .and_then(Value::as_str)
                    .unwrap_or_default(),
            )
        };
        let state = content_of(&json!({ "task": task })).state_label();
        vec![
            text("/id"),
            one_line(state.as_deref().unwrap_or("completed")),
            text("/status/timestamp"),
        ]
    };
    let rows: Vec<Vec<String>> = tasks.iter().map(row).collect();
    table(
        style,
        columns,
        &["ID", "STATE", "UPDATED"],
        &rows,
        |_, _, cell| cell.to_owned(),
    )
}
