//! The router's functions that shape its candidates: `copies`, `weighing` and `teaching`. They always
//! run in this process. Each result is checked, so that callers can rely on its indexes and length.

use std::collections::{BTreeSet, HashSet};

use super::bindings::router::exports::kgents::router::{copies, teaching, weighing};
use super::replacement::Replaceable as _;
use super::router::{
    Bounds, CardCopy, ChosenCopy, Claim, Dispute, Hit, Intrusion, Line, NameRival, Nearness, Offer,
    Rival, Ruling, SkillFit, Vote, Weight,
};
use super::router_handle::Router;
use crate::error::Error;

impl Router {
    /// Returns each index into `agents` once, the preferred agent first.
    pub fn order_copies(&self, agents: &[CardCopy]) -> Result<Vec<u32>, Error> {
        let order = self
            .slot
            .call(|guest: &copies::Guest, store| guest.call_order_copies(store, agents))?;
        let mut sorted = order.clone();
        sorted.sort_unstable();
        if !sorted.into_iter().eq((0..).take(agents.len())) {
            return Err(self.invalid("`order-copies` must return each index once".to_owned()));
        }
        Ok(order)
    }

    /// Chooses the one of `copies` that gets a call. The first is the decision's agent.
    pub fn choose_copy(&self, copies: &[CardCopy]) -> Result<ChosenCopy, Error> {
        let chosen = self
            .slot
            .call(|guest: &copies::Guest, store| guest.call_choose_copy(store, copies))?;
        let mut seen = HashSet::new();
        let mut indexes = chosen
            .alternatives
            .iter()
            .chain(std::iter::once(&chosen.index));
        if !indexes.all(|index| (*index as usize) < copies.len() && seen.insert(*index)) {
            let detail = "`choose-copy` returned an unknown index, or one twice";
            return Err(self.invalid(detail.to_owned()));
        }
        Ok(chosen)
    }

    /// Returns the weight of each hit of a search.
    pub fn weigh(&self, hits: &[Hit]) -> Result<Vec<Weight>, Error> {
        let weights = self
            .slot
            .call(|guest: &weighing::Guest, store| guest.call_weigh(store, hits))?;
        self.one_for_each("weigh", hits, weights)
    }

    /// Whether a text is for the skill that fits it best.
    pub fn accepts_skill(&self, fit: SkillFit) -> Result<bool, Error> {
        self.slot
            .call(|guest: &weighing::Guest, store| guest.call_accepts_skill(store, fit))
    }

    /// Whether a text that is a display name is a question for `rival` instead.
    pub fn overrules_name(&self, rival: NameRival, accept: f32) -> Result<bool, Error> {
        self.slot
            .call(|guest: &weighing::Guest, store| guest.call_overrules_name(store, rival, accept))
    }

    /// Returns the threshold, 0.0 to 1.0, at which the search decides for a card that the classifier lacks.
    pub fn new_card_threshold(&self) -> Result<f32, Error> {
        let threshold = self
            .slot
            .call(|guest: &weighing::Guest, store| guest.call_new_card_threshold(store))?;
        if !(0.0..=1.0).contains(&threshold) {
            return Err(self.invalid("`new-card-threshold` must be 0.0 to 1.0".to_owned()));
        }
        Ok(threshold)
    }

    /// Whether a decision is made again without the English encoders.
    pub fn is_misread(&self, is_text_doubtful: bool, is_card_foreign: bool) -> Result<bool, Error> {
        self.slot.call(|guest: &weighing::Guest, store| {
            guest.call_is_misread(store, is_text_doubtful, is_card_foreign)
        })
    }

    /// Returns the ids of the texts for which the votes on an agent exclude it.
    pub fn tally_votes(&self, votes: &[Vote], card_examples: u32) -> Result<BTreeSet<u32>, Error> {
        let excluded = self.slot.call(|guest: &teaching::Guest, store| {
            guest.call_tally_votes(store, votes, card_examples)
        })?;
        let excluded: BTreeSet<u32> = excluded.into_iter().collect();
        if !excluded.is_subset(&votes.iter().map(|vote| vote.text_id).collect()) {
            return Err(self.invalid("`tally-votes` returned a text without a vote".to_owned()));
        }
        Ok(excluded)
    }

    /// Returns for each of an agent's examples how many bytes to index; `None` drops it.
    pub fn limit_examples(&self, offers: &[Offer]) -> Result<Vec<Option<u32>>, Error> {
        let limits = self
            .slot
            .call(|guest: &teaching::Guest, store| guest.call_limit_examples(store, offers))?;
        self.one_for_each("limit-examples", offers, limits)
    }

    /// Returns the agent that fits a caller's example better than its own.
    pub fn find_rival(&self, is_tool: bool, claims: &[Claim]) -> Result<Option<Rival>, Error> {
        self.slot
            .call(|guest: &teaching::Guest, store| guest.call_find_rival(store, is_tool, claims))
    }

    /// Returns for each of an agent's disputed examples whether it is indexed.
    pub fn settle_disputes(&self, disputes: &[Dispute]) -> Result<Vec<bool>, Error> {
        let kept = self
            .slot
            .call(|guest: &teaching::Guest, store| guest.call_settle_disputes(store, disputes))?;
        self.one_for_each("settle-disputes", disputes, kept)
    }

    /// Returns the bounds for comparing training lines with other agents' texts.
    pub fn topic_bounds(&self) -> Result<Bounds, Error> {
        let bounds = self
            .slot
            .call(|guest: &teaching::Guest, store| guest.call_topic_bounds(store))?;
        let all = [
            bounds.same_topic_min,
            bounds.margin_min,
            bounds.paraphrase_min,
        ];
        if !all.iter().all(|bound| (-1.0..=1.0).contains(bound)) {
            return Err(self.invalid("`topic-bounds` must be -1.0 to 1.0".to_owned()));
        }
        Ok(bounds)
    }

    /// Returns a ruling for each of a card's lines on one other agent's topic.
    pub fn cap_intrusions(
        &self,
        lines: &[Intrusion],
        rival_examples: u32,
    ) -> Result<Vec<Ruling>, Error> {
        let rulings = self.slot.call(|guest: &teaching::Guest, store| {
            guest.call_cap_intrusions(store, lines, rival_examples)
        })?;
        self.one_for_each("cap-intrusions", lines, rulings)
    }

    /// Whether a proposed example is clearly on its agent's topic.
    pub fn is_on_topic(
        &self,
        words: u32,
        whole: Option<Nearness>,
        parts: &[Nearness],
    ) -> Result<bool, Error> {
        self.slot.call(|guest: &teaching::Guest, store| {
            guest.call_is_on_topic(store, words, whole, parts)
        })
    }

    /// Returns the training weight of each of a skill's lines; `None` drops it.
    pub fn weigh_lines(&self, lines: &[Line], lines_max: u32) -> Result<Vec<Option<f32>>, Error> {
        let weights = self.slot.call(|guest: &teaching::Guest, store| {
            guest.call_weigh_lines(store, lines, lines_max)
        })?;
        let is_valid = |weight: &f32| *weight > 0.0 && *weight <= 1.0;
        if !weights.iter().flatten().all(is_valid) {
            let detail = "`weigh-lines` must return weights above 0.0 and at most 1.0";
            return Err(self.invalid(detail.to_owned()));
        }
        self.one_for_each("weigh-lines", lines, weights)
    }

    fn one_for_each<A, R>(
        &self,
        function: &str,
        arguments: &[A],
        results: Vec<R>,
    ) -> Result<Vec<R>, Error> {
        if results.len() == arguments.len() {
            return Ok(results);
        }
        Err(self.invalid(format!(
            "`{function}` returned {} results for {} entries",
            results.len(),
            arguments.len()
        )))
    }

    fn invalid(&self, detail: String) -> Error {
        let decider = self.slot.name().to_owned();
        let error = Error::Contract { decider, detail };
        match self.slot.replacement() {
            Some(replacement) => error.of_replacement(replacement.source()),
            None => error,
        }
    }
}
