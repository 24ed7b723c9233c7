//! `kgents why`, `kgents audit tree` and `kgents requests stop`.

use kgents_admin::api::{Empty, ExplainRequest, GetRequestTree, StopRequest};
use kgents_cli_args::RequestsCommand;
use kgents_cli_base::Context;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{Style, one_line, safe};
use kgents_compliance::tree::{CallOutcome, Node, Tree};
use kgents_types::admin::queries::WhyQuery;
use kgents_types::caller::{display_path, is_segment};
use kgents_types::json::escape_invisible;

const COLUMNS: [&str; 6] = ["OUTCOME", "TIME", "TOKENS", "COST", "EVENT", "DETAILS"];

/// Runs `kgents requests`.
pub async fn run(command: RequestsCommand, context: &Context) -> Result<Exit, Failure> {
    let RequestsCommand::Stop { event } = command;
    let event = checked(&event)?;
    let client = context.mesh()?.with_long_timeout();
    let stopped = client.call::<StopRequest>(event, &Empty {}).await?;
    if stopped.assumed {
        context.output.note(
            "this event has no outcome yet, and was taken for the request's first call; if it is \
             not, repeat the command with a finished event",
        );
    }
    context.output.show(&stopped, |_| {
        let request = one_line(&stopped.request);
        format!("stopped {request}: its further calls are refused, and its tasks will be cancelled")
    });
    Ok(Exit::Done)
}

/// Runs `kgents why`.
pub(crate) async fn why(id: Option<String>, context: &Context) -> Result<Exit, Failure> {
    let client = context.mesh()?.with_long_timeout();
    let why = client.call::<ExplainRequest>("", &WhyQuery { id }).await;
    // Its own error must not point to `kgents why` again.
    let why = why.map_err(|error| Failure {
        origin: Box::default(),
        ..Failure::from(error)
    })?;
    context.output.show(&why, |style| {
        let paint = |line: &str| match line {
            _ if line.ends_with("← the cause") => style.red(line),
            _ if line.starts_with("Next: ") => style.bold(line),
            _ => line.to_owned(),
        };
        Vec::from_iter(safe(&why.text).lines().map(paint)).join("\n")
    });
    Ok(Exit::Done)
}

/// Runs `kgents audit tree`.
pub(crate) async fn tree(event: &str, context: &Context) -> Result<Exit, Failure> {
    let event = checked(event)?;
    let client = context.mesh()?.with_long_timeout();
    let tree = client.call::<GetRequestTree>(event, &()).await?;
    context.output.show(&tree, |style| text(&tree, style));
    Ok(Exit::Done)
}

/// The name becomes a segment of a path.
fn checked(event: &str) -> Result<&str, Failure> {
    Some(event).filter(|name| is_segment(name)).ok_or_else(|| {
        let message = "expected the name of an event, such as evt-2025-12-11-143052-b7d9f0a1c2";
        Failure::new(Exit::Usage, "USAGE", message).hint("see: kgents audit tail")
    })
}

fn text(tree: &Tree, style: &Style) -> String {
    let mut calls = vec!["CALL".to_owned()];
    let mut rows = Vec::new();
    for node in &tree.calls {
        flatten(node, ("", ""), &mut calls, &mut rows);
    }
    let paint = |_: usize, column: usize, cell: &str| match (column, cell) {
        (0, "allowed") => style.green(cell),
        (0, "denied" | "failed") => style.red(cell),
        (0, _) => style.yellow(cell),
        _ => cell.to_owned(),
    };
    // A table collapses the spaces in a cell, so the indented column is added to its lines.
    let table = kgents_cli_base::output::table(style, None, &COLUMNS, &rows, paint);
    let widths = calls.iter().map(|call| call.chars().count());
    let width = widths.max().unwrap_or(0);
    let lines = calls.iter().zip(table.lines());
    let mut lines: Vec<_> = lines
        .map(|(call, rest)| format!("{call:width$}  {rest}"))
        .collect();
    lines.push(format!(
        "{} calls, {} denied; {} ms; {} tokens of models, {} reported by agents; cost {}",
        tree.call_count,
        tree.denied_count,
        tree.duration_ms,
        tree.tokens,
        tree.agent_tokens,
        tree.cost
    ));
    if tree.stopped {
        lines.push(style.yellow("this request has been stopped"));
    }
    if tree.truncated {
        lines.push(style.yellow("incomplete: the search reached its limit of size or time"));
    }
    for missing in &tree.missing {
        let cluster = &missing.cluster;
        let error = &missing.error;
        let note = format!("incomplete: cannot read `{cluster}`: {error}");
        lines.push(style.yellow(&one_line(&note)));
    }
    lines.join("\n")
}

/// Adds a call and those below it. `branch` precedes the call, and `indent` those below it.
fn flatten(
    node: &Node,
    (branch, indent): (&str, &str),
    calls: &mut Vec<String>,
    rows: &mut Vec<Vec<String>>,
) {
    let prefixed = |prefix: &str, text: &Option<String>| {
        text.as_ref()
            .map_or_else(String::new, |text| format!("{prefix}{text}"))
    };
    let tool = prefixed("/", &node.tool);
    let cluster = prefixed("in ", &node.cluster);
    let call = format!("{} → {}{tool}", display_path(&node.caller), node.target);
    calls.push(format!("{branch}{}", escape_invisible(&call)));
    let outcome = match node.outcome {
        CallOutcome::Allowed => "allowed",
        CallOutcome::Denied => "denied",
        CallOutcome::Failed => "failed",
        CallOutcome::Held => "held",
        CallOutcome::Running => "running",
        CallOutcome::Unknown => "unknown",
    };
    let unless_zero = |figure: String| if figure == "0" { String::new() } else { figure };
    let reason = prefixed("", &node.reason);
    let policy = prefixed("by ", &node.policy);
    rows.push(vec![
        outcome.to_owned(),
        node.duration_ms
            .map_or_else(String::new, |ms| format!("{ms} ms")),
        unless_zero(node.tokens.to_string()),
        unless_zero(node.cost.to_string()),
        node.event.clone(),
        format!("{reason} {policy} {cluster}"),
    ]);
    for (index, child) in node.calls.iter().enumerate() {
        let (branch, below) = if index + 1 == node.calls.len() {
            ("└─ ", "   ")
        } else {
            ("├─ ", "│  ")
        };
        let branch = format!("{indent}{branch}");
        let below = format!("{indent}{below}");
        flatten(child, (branch.as_str(), below.as_str()), calls, rows);
    }
}
