//! Computes what a call costs, and names what it used that has no price. Pure.

use std::collections::BTreeSet;

use crate::candidates::{Candidate, covers};
use crate::features::{AUDIO_INPUT, AUDIO_OUTPUT, Gap, IMAGE_TOOL, Lifetime, TOOL, is_dearer};
use crate::meter::Meter;
use crate::price::Price;
use crate::request::{Mode, Request};
use crate::tier::{self, Service};
use crate::unpriced::{self, MODEL};
use crate::usage::Usage;

/// Hosted tools that cost only their tokens.
#[rustfmt::skip]
const FREE_TOOLS: [&str; 6] =
    ["advisor", "clock", "mcp", "programmatic_tool_calling", "tool_search", "web_fetch"];

/// The charge for a call.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Bill {
    /// In millionths.
    pub micros: u64,
    /// What may have cost more than that, named as in [`unpriced`].
    pub unpriced: Vec<String>,
}

/// What a call has used.
pub(crate) struct Used<'a> {
    pub request: &'a Request,
    pub candidate: &'a Candidate,
    pub meter: &'a Meter,
    /// The tokens to charge, without those of the image tool.
    pub usage: Usage,
    pub is_estimate: bool,
}

/// A bill that is being added up.
struct Sum<'a> {
    candidate: &'a Candidate,
    service: Service,
    micros: u64,
    /// All that needs a price of its own.
    names: BTreeSet<String>,
}

impl Sum<'_> {
    fn add_tokens(&mut self, price: &Price, usage: &Usage, prompt_tokens: u64) {
        let provider = &self.candidate.target.provider;
        let factor = self.service.factor(provider, price) * self.candidate.price_factor;
        let micros = price.rates_for(prompt_tokens).micros(usage, factor);
        self.micros = self.micros.saturating_add(micros);
    }

    fn add_fee(&mut self, fee_micros: u64, uses: u64) {
        self.micros = self.micros.saturating_add(fee_micros.saturating_mul(uses));
    }
}

impl<'a> Used<'a> {
    /// `None` if the model has no price.
    pub fn bill(&self) -> Option<Bill> {
        let provider = &self.candidate.target.provider;
        let model = &self.candidate.target.model;
        let own = provider.price(model)?;
        // A call that used nothing has no fee.
        if self.usage.total() == 0 {
            return Some(Bill::default());
        }
        let service = self.meter.service.or(&self.request.service);
        let mut sum = Sum {
            candidate: self.candidate,
            names: service.features().collect(),
            service,
            micros: 0,
        };
        self.add_rounds(own, &mut sum);
        self.add_features(own, &mut sum);
        self.add_images(own, &mut sum);
        let lacking = sum.names.into_iter();
        let lacking = lacking.filter(|name| unpriced::lacks(provider, model, name));
        Some(Bill {
            micros: sum.micros,
            unpriced: unpriced::recordable(lacking),
        })
    }

    /// Adds each round at its own model's prices for its own prompt.
    fn add_rounds(&self, own: &Price, sum: &mut Sum<'_>) {
        let features = &self.request.features;
        let usage = self.completed();
        sum.names.extend(unpriced::kinds(&usage).map(str::to_owned));
        let mut rest = usage;
        let mut longest = None;
        for (model, round) in &self.meter.rounds {
            let other = model.as_deref();
            let other = other.and_then(|model| self.other_price(model, true, sum));
            longest = longest.max(other.is_none().then_some(round.input));
            if other.is_some() || !own.long_prompts.is_empty() {
                let mut round = round.written_for(features.cache_lifetime);
                // Anthropic reports thinking only in the totals.
                if other.is_none() {
                    round.reasoning = round.reasoning.max(rest.reasoning.min(round.output));
                }
                sum.add_tokens(other.unwrap_or(own), &round, round.input);
                rest = rest.without(round);
            }
        }
        // Without rounds, only the response's `model` tells that a fallback answered.
        let answered = self.meter.model.as_deref();
        let answered = answered.filter(|_| self.meter.rounds.is_empty());
        let other = answered.and_then(|model| self.other_price(model, self.lets_choose(), sum));
        sum.add_tokens(other.unwrap_or(own), &rest, longest.unwrap_or(rest.input));
    }

    /// The usage, with the kinds of token that the provider left out and the request shows.
    fn completed(&self) -> Usage {
        let features = &self.request.features;
        let mut usage = self.usage;
        let uncached = usage.input.saturating_sub(usage.cached);
        if !self.meter.has_reported_input() {
            if features.cache_lifetime != Lifetime::Short {
                usage.cache_write = uncached;
            } else if features.has_audio_input() {
                usage.audio_input = uncached;
            }
        }
        if self.is_estimate && features.has_audio_output() {
            usage.audio_output = usage.output;
        }
        usage.written_for(features.cache_lifetime)
    }

    /// Adds the fees, and notes the features that were used.
    fn add_features(&self, own: &Price, sum: &mut Sum<'_>) {
        let request = self.request;
        let uses = |feature: &str| {
            let tool = feature.strip_prefix(TOOL)?;
            let shows_uses = request.shows_tool_uses();
            self.meter.uses.of(tool, shows_uses, !self.is_estimate)
        };
        let uses_min = u64::from(request.mode == Mode::WorstCase);
        for (feature, fee) in &self.candidate.fees {
            sum.add_fee(*fee, uses(feature).unwrap_or(1).max(uses_min));
        }
        for (feature, gap) in &request.features.gaps {
            let name = feature.as_str();
            let is_billed = match name.strip_prefix(TOOL) {
                Some(tool) if FREE_TOOLS.iter().any(|free| tool.starts_with(free)) => false,
                Some(_) => uses(name).map_or(*gap == Gap::Unpriced, |count| count > 0),
                None if *gap != Gap::Unpriced || tier::is_option(name) => false,
                None => name == "web_search_options" || (is_dearer(name) && !covers(own, name)),
            };
            let name = match name {
                _ if !is_billed => continue,
                _ if AUDIO_OUTPUT.contains(&name) => "audio_output",
                _ if AUDIO_INPUT.contains(&name) && name.contains("audio") => "audio_input",
                name => name,
            };
            sum.names.insert(name.to_owned());
        }
        // A stored thread or prompt can have tools that the request does not repeat.
        for (tool, count) in self.meter.uses.reported() {
            let feature = format!("{TOOL}{tool}");
            let mut offered = request.features.gaps.keys();
            let is_offered =
                offered.any(|name| name.starts_with(&feature) || name.starts_with(tool));
            if count > 0 && !is_offered && !FREE_TOOLS.contains(&tool) {
                let surcharge = self.candidate.target.provider.feature(&feature);
                sum.add_fee(surcharge.unwrap_or_default().fee_micros, count);
                sum.names.insert(feature);
            }
        }
    }

    /// Adds the image tool's tokens at its model's prices. Without those, its fee stands for them, or
    /// else the call's own prices.
    fn add_images(&self, own: &Price, sum: &mut Sum<'_>) {
        let images = &self.meter.images;
        if images.total() == 0 {
            return;
        }
        let provider = &self.candidate.target.provider;
        let model = self.request.features.image_model.as_deref();
        let price = model.and_then(|model| provider.price(model));
        if price.is_none() && provider.feature_price(IMAGE_TOOL).is_some() {
            return;
        }
        let micros = price.unwrap_or(own).rates.micros(images, 1.0);
        sum.micros = sum.micros.saturating_add(micros);
        sum.names.remove(IMAGE_TOOL);
        let name = model.map_or_else(|| IMAGE_TOOL.to_owned(), |model| format!("{MODEL}{model}"));
        sum.names.insert(name);
    }

    /// Whether the request lets the provider choose a fallback.
    fn lets_choose(&self) -> bool {
        let mut gaps = self.request.features.gaps.values();
        gaps.any(|gap| *gap == Gap::Unauthorized)
    }

    /// The price of a model that a provider reports, unless that is the call's own or has none.
    /// Providers add a date to the name that they were given.
    fn other_price(
        &self,
        reported: &str,
        may_be_unnamed: bool,
        sum: &mut Sum<'_>,
    ) -> Option<&'a Price> {
        let candidate = self.candidate;
        let own = &candidate.target.model;
        let is_named = |name: &&String| {
            let rest = reported.strip_prefix(name.as_str());
            rest.is_some_and(|rest| !rest.contains(char::is_alphabetic))
        };
        let names = candidate.named.iter().chain([own]);
        let named = names.filter(is_named).max_by_key(|name| name.len());
        let model = match named {
            Some(name) if name == own => return None,
            Some(name) => name,
            None if may_be_unnamed => reported,
            None => return None,
        };
        // Any other name is what the provider calls the call's own model.
        if named.is_some() || self.lets_choose() {
            sum.names.insert(format!("{MODEL}{model}"));
        }
        candidate.target.provider.price(model)
    }
}
