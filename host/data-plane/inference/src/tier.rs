//! The options that multiply all prices of a call: service tier, speed and geography. Pure.
//!
//! The provider's account has defaults for them, and a provider may serve less than was asked for.
//! So what a response reports counts, and the request's value only if it reports none.

use serde_json::Value;

use crate::features::Features;
use crate::lookup::at;
use crate::price::Price;
use crate::provider::Provider;

/// The start of the feature that names a service tier.
pub(crate) const TIER: &str = "service_tier=";
const SPEED: &str = "speed";
const GEO: &str = "inference_geo";
/// The tiers that cost at most the list price. `on_demand` is Groq's standard one.
#[rustfmt::skip]
const LIST_PRICE_TIERS: [&str; 7] =
    ["auto", "batch", "default", "flex", "on_demand", "standard", "standard_only"];
/// Two names of one tier at OpenAI, which reports the second for both.
const FAST_TIER: [&str; 2] = ["fast", "priority"];
/// `not_available` is reported for a model that offers no choice.
const LIST_PRICE_GEOS: [&str; 2] = ["global", "not_available"];

/// How a call is served, as far as its request or its response says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Service {
    tier: Option<String>,
    is_fast: Option<bool>,
    is_regional: Option<bool>,
}

impl Service {
    /// `tier` is the request's `service_tier`. An item of its history can set one too.
    pub fn requested(tier: Option<String>, features: &Features) -> Self {
        let mut gaps = features.gaps.keys();
        let dearer = gaps.find_map(|name| name.strip_prefix(TIER));
        Self {
            tier: dearer.map(str::to_owned).or(tier),
            is_fast: Some(features.gaps.contains_key(SPEED)),
            is_regional: Some(features.gaps.contains_key(GEO)),
        }
    }

    /// Notes what a response, or an event of its stream, reports.
    pub fn observe(&mut self, response: &Value) {
        let text = |path| at(response, path)?.as_str().filter(|text| !text.is_empty());
        // A stream can begin with `auto`, before the provider has chosen.
        let tier = text("/service_tier").or_else(|| text("/usage/service_tier"));
        if let Some(tier) = tier.filter(|tier| *tier != "auto") {
            self.tier = Some(tier.to_owned());
        }
        let is_fast = text("/usage/speed").map(|speed| speed != "standard");
        self.is_fast = is_fast.or(self.is_fast);
        let is_regional = text("/usage/inference_geo").map(|geo| !LIST_PRICE_GEOS.contains(&geo));
        self.is_regional = is_regional.or(self.is_regional);
    }

    /// Fills in what was not reported.
    pub fn or(&self, requested: &Self) -> Self {
        Self {
            tier: self.tier.clone().or_else(|| requested.tier.clone()),
            is_fast: self.is_fast.or(requested.is_fast),
            is_regional: self.is_regional.or(requested.is_regional),
        }
    }

    /// Its options, named as features.
    pub fn features(&self) -> impl Iterator<Item = String> {
        let tier = self.tier.iter().map(|tier| format!("{TIER}{tier}"));
        tier.chain(self.switches().map(str::to_owned))
    }

    fn switches(&self) -> impl Iterator<Item = &'static str> {
        let all = [(SPEED, self.is_fast), (GEO, self.is_regional)].into_iter();
        all.filter_map(|(name, is_on)| (is_on == Some(true)).then_some(name))
    }

    /// The factor of a model's prices. A tier without a price counts as the dearest one.
    pub fn factor(&self, provider: &Provider, price: &Price) -> f64 {
        let tier = self.tier.as_deref().map_or(1.0, |tier| {
            tier_factor(provider, price, tier).unwrap_or_else(|| dearest_tier(provider, price))
        });
        let switches = self.switches().map(|name| feature_factor(provider, name));
        switches.fold(tier, |product, factor| product * factor)
    }

    /// The highest factor that a request for this service can be billed with.
    pub fn factor_max(&self, provider: &Provider, price: &Price) -> f64 {
        let asked = self.tier.as_deref();
        let asked = asked.and_then(|tier| tier_factor(provider, price, tier));
        let tier = dearest_tier(provider, price).max(asked.unwrap_or(1.0));
        // Only Anthropic's accounts have a default geography.
        let possible = Self {
            is_regional: Some(provider.is_anthropic || self.is_regional == Some(true)),
            tier: None,
            is_fast: self.is_fast,
        };
        let switches = possible.switches();
        switches.fold(tier, |product, name| {
            product * feature_factor(provider, name).max(1.0)
        })
    }
}

/// Whether a feature is one of these options.
pub(crate) fn is_option(feature: &str) -> bool {
    feature.starts_with(TIER) || [SPEED, GEO].contains(&feature)
}

/// A tier's factor, from the model's prices or else the provider's features.
pub(crate) fn tier_factor(provider: &Provider, price: &Price, tier: &str) -> Option<f64> {
    let mut standard = LIST_PRICE_TIERS.iter();
    let is_standard = standard.any(|name| name.eq_ignore_ascii_case(tier));
    let same = FAST_TIER.iter().filter(|_| FAST_TIER.contains(&tier));
    let mut names = std::iter::once(tier).chain(same.copied());
    names.find_map(|name| {
        let listed = price.service_tiers.get(name).copied();
        let of_feature = || provider.feature_price(&format!("{TIER}{name}"));
        listed
            .or(is_standard.then_some(1.0))
            .or_else(|| Some(of_feature()?.price_factor))
    })
}

fn dearest_tier(provider: &Provider, price: &Price) -> f64 {
    let features = provider.features.iter();
    let of_features = features
        .filter(|(pattern, _)| pattern.starts_with("service_tier"))
        .map(|(_, surcharge)| surcharge.price_factor);
    let listed = price.service_tiers.values().copied();
    listed.chain(of_features).fold(1.0, f64::max)
}

fn feature_factor(provider: &Provider, name: &str) -> f64 {
    provider.feature(name).unwrap_or_default().price_factor
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::price::Surcharge;
    use crate::request::tests::request;
    use kgents_types::InferenceApi;
    use serde_json::json;

    #[test]
    fn what_the_response_reports_counts_and_the_reservation_covers_it() {
        let times = |name: &str, price_factor| {
            let surcharge = Surcharge {
                price_factor,
                fee_micros: 0,
            };
            (name.to_owned(), surcharge)
        };
        let provider = Provider {
            is_anthropic: true,
            features: vec![
                times("speed", 6.0),
                times("inference_geo", 1.5),
                times("service_tier=ultrafast", 4.0),
            ],
            ..crate::provider::tests::provider("p")
        };
        let price = Price {
            service_tiers: [("fast".into(), 2.0), ("flex".into(), 0.5)].into(),
            ..Price::default()
        };
        let tier = |name: &str| json!({"service_tier": name});
        let usage = |usage| json!({"usage": usage});
        // The request, the response, and the factor.
        #[rustfmt::skip]
        let cases = [
            (json!({}), json!({}), 1.0),
            (json!({}), tier("priority"), 2.0),
            (json!({}), usage(json!({"service_tier": "ultrafast"})), 4.0),
            (json!({}), tier("next_month"), 4.0),
            (tier("fast"), tier("priority"), 2.0),
            (tier("ultrafast"), tier("auto"), 4.0),
            (tier("ultrafast"), tier("default"), 1.0),
            (tier("flex"), json!({}), 0.5),
            (tier("flex"), tier("on_demand"), 1.0),
            (json!({"speed": "fast"}), json!({}), 6.0),
            (json!({"speed": "fast"}), usage(json!({"speed": "standard"})), 1.0),
            (json!({}), usage(json!({"inference_geo": "us"})), 1.5),
            (json!({}), usage(json!({"inference_geo": "not_available"})), 1.0),
        ];
        for (body, response, expected) in cases {
            let requested = request(InferenceApi::Messages, body.clone()).service;
            let mut reported = Service::default();
            reported.observe(&response);
            let factor = reported.or(&requested).factor(&provider, &price);
            assert_eq!(factor, expected, "{body} {response}");
            assert!(factor <= requested.factor_max(&provider, &price));
        }
    }
}
