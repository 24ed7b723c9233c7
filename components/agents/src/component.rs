//! WebAssembly exports.

use crate::answers;
use crate::bindings::answering::{self, Budget, Candidate, Evidence, Facts, History, Lookup, Step};
use crate::bindings::explaining::{self, Explanation, Request, Surroundings};
use crate::bindings::{self, conversing, governing};
use crate::operation::{Message, Operation, Outcome, Reply, Unclear};

struct Component;

impl conversing::Guest for Component {
    fn plan(message: Message) -> Result<Operation, Unclear> {
        crate::plan(&message)
    }

    fn phrase(outcome: Outcome) -> Reply {
        crate::phrase(&outcome)
    }
}

impl governing::Guest for Component {
    fn inquire(agent: String, text: String) -> Option<governing::Inquiry> {
        crate::inquiry::inquire(&agent, &text)
    }

    fn assess(change: governing::Change) -> governing::Assessment {
        crate::risk::assess(&change)
    }
}

impl answering::Guest for Component {
    fn interpret(message: Message, evidence: Evidence) -> Step {
        answers::interpret(&message, &evidence)
    }

    fn report(text: String, lookup: Lookup, facts: Facts) -> Option<Reply> {
        answers::report(&text, &lookup, &facts)
    }

    fn separate_budgets(budgets: Vec<Budget>) -> Vec<String> {
        answers::separate_budgets(&budgets)
    }

    fn list_matches(candidates: Vec<Candidate>) -> Reply {
        answers::list_matches(candidates)
    }

    fn narrate(history: History) -> String {
        answers::narrate(&history)
    }
}

impl explaining::Guest for Component {
    fn find_cause(request: Request) -> Option<u32> {
        crate::why::find_cause(&request).map(|index| index as u32)
    }

    fn explain(request: Request, surroundings: Surroundings) -> Explanation {
        crate::why::explain(&request, &surroundings)
    }
}

bindings::export!(Component with_types_in bindings);
