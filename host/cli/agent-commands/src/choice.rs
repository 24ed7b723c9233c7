//! Lets the user choose the agent for an ambiguous question.

use kgents_cli_base::client::Error;
use kgents_cli_base::output::{one_line, print_stderr};

use crate::Context;
use crate::tool_arguments::{can_prompt, read_line};

/// Offers the agents that a refusal names. Returns `None` if it names none, if there is no terminal,
/// or if the user declines.
pub fn of_agents(error: &Error, context: &Context) -> Option<String> {
    let Error::Refused(refusal) = error else {
        return None;
    };
    let agents = &*refusal.ambiguous;
    if agents.is_empty() || !can_prompt(context) {
        return None;
    }
    print_stderr("this question could be for several agents:");
    for (number, agent) in (1..).zip(agents) {
        print_stderr(&format!("  {number}. {}", one_line(agent)));
    }
    loop {
        let line = read_line("which one? Type a number or a name, or nothing to cancel:")?;
        if line.is_empty() {
            return None;
        }
        if let Some(agent) = chosen(agents, &line) {
            return Some(agent.clone());
        }
    }
}

fn chosen<'a>(agents: &'a [String], line: &str) -> Option<&'a String> {
    let by_number = || agents.get(line.parse::<usize>().ok()?.checked_sub(1)?);
    agents
        .iter()
        .find(|agent| *agent == line)
        .or_else(by_number)
}
