//! WebAssembly exports.

use crate::bindings::alerting::{self, BudgetAlerts, Credential, TaskFailures};
use crate::bindings::answering::{
    self, Budget, Candidate, Events, Evidence, Facts, History, Lookup, Step,
};
use crate::bindings::detecting::{self, Day, Finding, Observation};
use crate::bindings::explaining::{self, Explanation, Request, Surroundings};
use crate::bindings::searching::{self, Access, Search};
use crate::bindings::{self, conversing, governing, reviewing};
use crate::operation::{Message, Operation, Outcome, Reply, Unclear};
use crate::{alerts, anomalies, answers};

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

impl searching::Guest for Component {
    fn narrow(text: String, lookup: Lookup, agents: Vec<String>, now_ms: u64) -> Search {
        answers::narrow(&text, &lookup, &agents, now_ms)
    }

    fn report_events(
        text: String,
        lookup: Lookup,
        search: Search,
        events: Events,
        is_complete: bool,
        health: Option<String>,
    ) -> Option<Reply> {
        answers::report_events(
            &text,
            &lookup,
            &search,
            &events,
            is_complete,
            health.as_deref(),
        )
    }

    fn report_access(
        lookup: Lookup,
        search: Search,
        entries: Vec<Access>,
        notes: Vec<String>,
    ) -> Reply {
        answers::report_access(&lookup, &search, &entries, &notes)
    }

    fn compare_window(text: String, window: String) -> Option<String> {
        answers::compare_window(&text, &window)
    }

    fn cost_limits(budgets: Vec<Budget>) -> Vec<String> {
        answers::cost_limits(&budgets)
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

impl detecting::Guest for Component {
    fn detect(observations: Vec<Observation>, trail_start: Day) -> Vec<Option<Finding>> {
        let detect = |observation| anomalies::detect(observation, trail_start);
        observations.iter().map(detect).collect()
    }

    fn caveat(report_start: Day, trail_start: Day) -> Option<String> {
        anomalies::caveat(report_start, trail_start)
    }
}

impl alerting::Guest for Component {
    fn check_budgets(budgets: Vec<alerting::Budget>) -> BudgetAlerts {
        alerts::check_budgets(&budgets)
    }

    fn check_backlog(waiting: u64) -> Option<String> {
        alerts::check_backlog(waiting)
    }

    fn find_failing(agents: Vec<TaskFailures>) -> Vec<u32> {
        alerts::find_failing(&agents)
    }

    fn find_expiring(credentials: Vec<Credential>, now_ms: u64) -> Vec<u32> {
        alerts::find_expiring(&credentials, now_ms)
    }
}

impl reviewing::Guest for Component {
    fn judge_effect(proposal: reviewing::Proposal) -> reviewing::Effect {
        crate::effect::judge(&proposal)
    }
}

bindings::export!(Component with_types_in bindings);
