//! `kgents router feedback`: records, lists and withdraws feedback on routing decisions.

use kgents_types::NucleusOperation::{GiveFeedback, ListFeedback, UndoFeedback};
use kgents_types::caller::display;
use kgents_types::{FeedbackDraft, Verdict};
use serde_json::Value;

use super::Context;
use crate::cli::FeedbackArgs;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{Style, ago, safe, table};

/// Stands for the decision of feedback that is given by its text. No event has this name.
const NO_DECISION: &str = "none";

pub(super) const WITHHELD: &str = "only a caller with `audit` gets the feedback of others";

/// Whether the mesh has left other callers' feedback out of a listing.
pub(super) fn is_withheld(listing: &Value) -> bool {
    listing.get("withheld") == Some(&Value::Bool(true))
}

pub async fn run(args: &FeedbackArgs, context: &Context) -> Result<Exit, Failure> {
    let mesh = context.mesh()?;
    let Some(id) = args
        .id
        .as_deref()
        .or(args.text.as_ref().map(|_| NO_DECISION))
    else {
        let listing: Value = mesh.call_route(ListFeedback.route(), "", &()).await?;
        let now_ms = clock::now_ms();
        let columns = context.output.columns;
        context.output.show(&listing, |style| {
            list_text(&listing, now_ms, columns, style)
        });
        if is_withheld(&listing) {
            context.output.note(&format!("note: {WITHHELD}"));
        }
        return Ok(Exit::Done);
    };
    if args.undo {
        let withdrawn: Value = mesh.call_route(UndoFeedback.route(), id, &()).await?;
        context.output.show(&withdrawn, |style| {
            format!("{} {}", style.green("withdrawn"), sentence(&withdrawn))
        });
        return Ok(Exit::Done);
    }
    let feedback: Value = mesh
        .call_route(GiveFeedback.route(), "", &draft(id, args))
        .await?;
    context.output.show(&feedback, |style| {
        let id = text(&feedback, "id");
        let undo = format!("to undo: kgents router feedback {id} --undo");
        let line = format!("{} {}", style.green("recorded"), sentence(&feedback));
        format!("{line}\n{}", style.dim(&undo))
    });
    Ok(Exit::Done)
}

fn draft(id: &str, args: &FeedbackArgs) -> FeedbackDraft {
    let verdict = if args.right {
        Verdict::Right
    } else {
        Verdict::Wrong
    };
    FeedbackDraft {
        decision: id.to_owned(),
        verdict,
        should_be: args.should_be.clone(),
        skill: args.skill.clone(),
        text: args.text.clone(),
        agent: args.agent.clone(),
    }
}

fn text(feedback: &Value, name: &str) -> String {
    safe(
        feedback
            .get(name)
            .and_then(Value::as_str)
            .unwrap_or_default(),
    )
}

/// Describes one piece of feedback as a sentence.
fn sentence(feedback: &Value) -> String {
    let question = match text(feedback, "text").as_str() {
        "" => "the question".to_owned(),
        question => format!("\"{question}\""),
    };
    let agent = text(feedback, "agent");
    let should_be = text(feedback, "shouldBe");
    match (text(feedback, "verdict").as_str(), &*agent, &*should_be) {
        ("right", agent, _) => format!("{question} is for {agent}"),
        (_, "", should_be) => format!("{question} is for {should_be}"),
        (_, agent, "") => format!("{question} is not for {agent}"),
        (_, agent, should_be) => format!("{question} is for {should_be}, not for {agent}"),
    }
}

fn list_text(listing: &Value, now_ms: u64, columns: Option<usize>, style: &Style) -> String {
    let all = listing.get("feedback").and_then(Value::as_array);
    let rows: Vec<Vec<String>> = all
        .into_iter()
        .flatten()
        .map(|feedback| {
            let when = feedback.get("whenMs").and_then(Value::as_u64);
            let author = text(feedback, "who");
            vec![
                text(feedback, "id"),
                when.map(|at| ago(at, now_ms)).unwrap_or_default(),
                display(&author).into_owned(),
                sentence(feedback),
            ]
        })
        .collect();
    if rows.is_empty() {
        return "no feedback yet".to_owned();
    }
    let head = ["ID", "WHEN", "AUTHOR", "FEEDBACK"];
    table(
        style,
        columns,
        &head,
        &rows,
        |_, column, cell| match column {
            0 => style.bold(cell),
            _ => cell.to_owned(),
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn feedback_is_described_as_a_sentence() {
        for (feedback, line) in [
            (json!({"verdict": "right", "agent": "a"}), "\"x\" is for a"),
            (
                json!({"verdict": "wrong", "agent": "a"}),
                "\"x\" is not for a",
            ),
            (
                json!({"verdict": "wrong", "shouldBe": "b"}),
                "\"x\" is for b",
            ),
            (
                json!({"verdict": "wrong", "agent": "a", "shouldBe": "b"}),
                "\"x\" is for b, not for a",
            ),
        ] {
            let mut feedback = feedback;
            feedback["text"] = json!("x");
            assert_eq!(sentence(&feedback), line);
        }
    }

    #[test]
    fn the_feedback_table_has_no_control_characters() {
        let listing = json!({"feedback": [{
            "id": "e-1", "whenMs": 0, "who": "spiffe://mesh.local/users/ada_40example.com",
            "verdict": "right", "agent": "a", "text": "\u{1b}[31mred",
        }]});
        let shown = list_text(&listing, 60_000, None, &Style::plain());
        assert!(
            shown.contains("ada@example.com") && shown.contains("is for a"),
            "{shown}"
        );
        assert!(!shown.contains('\u{1b}'));
        let none = list_text(&json!({"feedback": []}), 0, None, &Style::plain());
        assert_eq!(none, "no feedback yet");
    }
}
