//! Dispatches a message to the agent's parser. The data part takes precedence over the text.

use crate::command;
use crate::exact;
use crate::lexicon::without_address;
use crate::library;
use crate::operation::{Message, Operation, Unclear};
use crate::question;
use crate::token::{TEXT_BYTES_MAX, tokens};
use crate::usage::{unclear, unclear_to_budget_agent};

/// Parses `message` into an operation. The data part takes precedence; if it is invalid, the
/// text is not used as a fallback.
///
/// # Errors
/// [`Unclear`] if the message has no request or several, if an amount or account is missing or
/// ambiguous, or if the agent is not built in.
pub fn plan(message: &Message) -> Result<Operation, Unclear> {
    let agent = message.agent.trim().to_ascii_lowercase();
    match (agent.as_str(), &message.data) {
        ("echo", Some(data)) if message.text.is_empty() => Ok(Operation::Echo(data.clone())),
        ("echo", _) => Ok(Operation::Echo(message.text.clone())),
        ("b-gent" | "l-gent", Some(data)) => exact::operation(&agent, data),
        ("b-gent", None) => budget(&message.text),
        ("l-gent", None) => library::operation(&message.text),
        _ => Err(unclear(
            ["`", &agent, "` is not one of the mesh's own agents; ask b-gent about tokens or l-gent about agents"].concat(),
            &[],
        )),
    }
}

/// Parses a message to b-gent as a command if it contains one, otherwise as a question.
fn budget(text: &str) -> Result<Operation, Unclear> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(unclear_to_budget_agent(
            "this is too long for one question or order; say it in a sentence",
        ));
    }
    let tokens = tokens(text);
    let addressed = without_address(&tokens, "b-gent");
    if addressed.is_empty() {
        return Err(unclear_to_budget_agent(
            "the message is empty; ask for a balance, or say what to allocate or settle",
        ));
    }
    command::read(addressed).unwrap_or_else(|| question::read(addressed))
}
