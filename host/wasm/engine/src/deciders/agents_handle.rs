//! Handle of the agents decider, which parses messages to the built-in agents.

use std::sync::Arc;

use super::agents::explaining::{Explanation, Request, Surroundings};
use super::agents::{
    Access, Assessment, Budget, Candidate, Change, Events, Evidence, Facts, History, Inquiry,
    Lookup, Message, Operation, Outcome, Reply, Search, Step, Unclear,
};
use super::bindings::agents::exports::kgents::agents::{
    alerting, answering, conversing, detecting, explaining, governing, reviewing, searching,
};
use super::replacement::Replaceable;
use super::slot::{Instances, Slot};
use super::world::world;
use crate::artifact::{Artifact, Origin};
use crate::engine::Engine;
use crate::error::Error;

world!("agents": conversing, governing, answering, explaining, searching, detecting, alerting, reviewing);

/// The agents decider. Always local.
#[derive(Clone)]
pub struct Agents {
    pub(super) slot: Arc<Slot<World>>,
}

impl Agents {
    /// Loads the decider and fills its instance pool.
    pub fn load(engine: &Engine, artifact: &Artifact<'_>) -> Result<Self, Error> {
        let slot = Slot::load(engine, artifact, Instances::Pooled)?;
        Ok(Self { slot })
    }

    /// Returns the decider, to replace it or to read its digest.
    pub fn replaceable(&self) -> &dyn Replaceable {
        &*self.slot
    }

    /// Returns the origin of its machine code.
    pub fn origin(&self) -> Origin {
        self.slot.origin()
    }

    /// Creates and drops an instance, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.slot.instantiate()
    }

    /// Parses a message into the operation that it requests, or the reason why it is unclear.
    pub fn plan(&self, message: &Message) -> Result<Result<Operation, Unclear>, Error> {
        self.slot
            .call(|guest: &conversing::Guest, store| guest.call_plan(store, message))
    }

    /// Parses a question to n-gent or t-gent; `None` if it is unclear.
    pub fn inquire(&self, agent: &str, text: &str) -> Result<Option<Inquiry>, Error> {
        self.slot
            .call(|guest: &governing::Guest, store| guest.call_inquire(store, agent, text))
    }

    /// Assesses the risk of a proposed change.
    pub fn assess(&self, change: &Change) -> Result<Assessment, Error> {
        self.slot
            .call(|guest: &governing::Guest, store| guest.call_assess(store, change))
    }

    /// Judges whether a proposal is harmless, or asks for the topic of its examples.
    pub fn judge_effect(&self, proposal: &reviewing::Proposal) -> Result<reviewing::Effect, Error> {
        self.slot
            .call(|guest: &reviewing::Guest, store| guest.call_judge_effect(store, proposal))
    }

    /// Renders an operation's outcome as a reply.
    pub fn phrase(&self, outcome: &Outcome) -> Result<Reply, Error> {
        self.slot
            .call(|guest: &conversing::Guest, store| guest.call_phrase(store, outcome))
    }

    /// Decides what a message asks for, or which evidence that decision still needs.
    pub fn interpret(&self, message: &Message, evidence: &Evidence) -> Result<Step, Error> {
        self.slot
            .call(|guest: &answering::Guest, store| guest.call_interpret(store, message, evidence))
    }

    /// Formats the answer to a question; `None` if `facts` do not fit `lookup`.
    pub fn report(
        &self,
        text: &str,
        lookup: &Lookup,
        facts: &Facts,
    ) -> Result<Option<Reply>, Error> {
        self.slot
            .call(|guest: &answering::Guest, store| guest.call_report(store, text, lookup, facts))
    }

    /// Returns the filters of a question that `lookup` does not have.
    pub fn narrow(
        &self,
        text: &str,
        lookup: &Lookup,
        agents: &[String],
        now_ms: u64,
    ) -> Result<Search, Error> {
        self.slot.call(|guest: &searching::Guest, store| {
            guest.call_narrow(store, text, lookup, agents, now_ms)
        })
    }

    /// Formats the answer from the events of a search; `None` if `lookup` needs other facts.
    pub fn report_events(
        &self,
        text: &str,
        lookup: &Lookup,
        search: &Search,
        events: &Events,
        is_complete: bool,
        health: Option<&str>,
    ) -> Result<Option<Reply>, Error> {
        self.slot.call(|guest: &searching::Guest, store| {
            guest.call_report_events(store, text, lookup, search, events, is_complete, health)
        })
    }

    /// Formats the answer to a question about who may use what.
    pub fn report_access(
        &self,
        lookup: &Lookup,
        search: &Search,
        entries: &[Access],
        notes: &[String],
    ) -> Result<Reply, Error> {
        self.slot.call(|guest: &searching::Guest, store| {
            guest.call_report_access(store, lookup, search, entries, notes)
        })
    }

    /// Returns a note if the question asks about another budget window than `window`.
    pub fn compare_window(&self, text: &str, window: &str) -> Result<Option<String>, Error> {
        self.slot
            .call(|guest: &searching::Guest, store| guest.call_compare_window(store, text, window))
    }

    /// Formats the cost limits of these budgets.
    pub fn cost_limits(&self, budgets: &[Budget]) -> Result<Vec<String>, Error> {
        self.slot
            .call(|guest: &searching::Guest, store| guest.call_cost_limits(store, budgets))
    }

    /// Formats the budgets that the mesh's total does not include.
    pub fn separate_budgets(&self, budgets: &[Budget]) -> Result<Vec<String>, Error> {
        self.slot
            .call(|guest: &answering::Guest, store| guest.call_separate_budgets(store, budgets))
    }

    /// Formats the answer to a search: the candidates that fit.
    pub fn list_matches(&self, candidates: &[Candidate]) -> Result<Reply, Error> {
        self.slot
            .call(|guest: &answering::Guest, store| guest.call_list_matches(store, candidates))
    }

    /// Returns the index of the call that caused a request's failure, if one has failed.
    pub fn find_cause(&self, request: &Request) -> Result<Option<u32>, Error> {
        self.slot
            .call(|guest: &explaining::Guest, store| guest.call_find_cause(store, request))
    }

    /// Explains a request.
    pub fn explain(
        &self,
        request: &Request,
        surroundings: &Surroundings,
    ) -> Result<Explanation, Error> {
        self.slot.call(|guest: &explaining::Guest, store| {
            guest.call_explain(store, request, surroundings)
        })
    }

    /// Formats the audit events of a task or a caller.
    pub fn narrate(&self, history: &History) -> Result<String, Error> {
        self.slot
            .call(|guest: &answering::Guest, store| guest.call_narrate(store, history))
    }
}
