//! Decides which providers may get a request, at what price, and with how much input. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use kgents_ports::Available;
use kgents_types::caller::display_account;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind};

use crate::catalog::Target;
use crate::features::{AUDIO_OUTPUT, CACHE_WRITES, Gap, TOOL, is_dearer};
use crate::prefixes::{Estimate, Precedent, Scope, Stored};
use crate::price::{Ceiling, Price};
use crate::prompt::UNKNOWN_TOKENS;
use crate::provider::Provider;
use crate::request::{Mode, Request};
use crate::stored::{Reference, THREAD};
use crate::tier::{self, TIER};

/// The most characters of caller-supplied text to quote in an error.
const NAME_CHARS_MAX: usize = 100;
/// Input that no provider has counted yet is reserved with this fraction more.
const MARGIN_DIVISOR: u64 = 8;
/// A history of unknown size is reserved with at most this fraction of the balance.
const HISTORY_DIVISOR: u64 = 2;

/// A target, and those ids in the request that its provider issued to the caller.
pub(crate) struct Offer {
    pub target: Target,
    pub owned: BTreeSet<String>,
    /// The tokens that each of those ids, and each shared one, stands for, if they are known.
    pub sizes: BTreeMap<String, u64>,
    /// The labels in the request that some provider issued to another caller.
    pub taken: Arc<BTreeSet<String>>,
    /// The request's further models, by the names that prices have.
    pub named: Vec<String>,
    pub scope: Scope,
    pub precedent: Precedent,
}

/// The account that pays.
#[derive(Clone, Copy)]
pub(crate) struct Payer<'a> {
    pub account: &'a str,
    /// The remaining balance, apart from the reservations of calls in flight.
    pub unspent: Available,
}

/// A target that may get the request.
pub(crate) struct Candidate {
    pub target: Target,
    /// The product of the factors of the request's features, apart from those of [`tier`].
    pub price_factor: f64,
    pub ceiling: Ceiling,
    /// The fee of each feature that has one, in millionths.
    pub fees: Vec<(String, u64)>,
    pub named: Vec<String>,
    /// The upper bound on the input tokens, or their estimate.
    pub input: u64,
    /// The part of that bound that is there only for the results of hosted tools.
    pub tool_input: u64,
    /// The tokens that are reserved beyond it: for unknown features, further models, or as a margin.
    pub allowance: u64,
    pub scope: Scope,
    pub estimate: Estimate,
    /// Ids that the caller does not own. They label self-contained items, so they are stripped.
    pub foreign_ids: BTreeSet<String>,
}

/// Returns the targets that may receive the request, in order of preference. The provider that
/// issued the request's reasoning is first, since another may be unable to decrypt it.
///
/// # Errors
/// The first target's refusal, if all refuse.
pub(crate) fn candidates(
    request: &Request,
    offers: &[Offer],
    payer: Payer<'_>,
) -> Result<Vec<Candidate>, Failure> {
    let mut admitted = Vec::new();
    let mut refusal = None;
    for offer in offers {
        match candidate(request, offer, payer) {
            Ok(candidate) => admitted.push(candidate),
            Err(failure) => refusal = refusal.or(Some(failure)),
        }
    }
    admitted.sort_by_cached_key(|candidate: &Candidate| {
        let bound = request
            .references
            .iter()
            .filter(|reference| reference.prefers_issuer);
        bound
            .filter(|reference| candidate.foreign_ids.contains(&reference.id))
            .count()
    });
    match refusal {
        Some(failure) if admitted.is_empty() => Err(failure),
        _ => Ok(admitted),
    }
}

fn candidate(request: &Request, offer: &Offer, payer: Payer<'_>) -> Result<Candidate, Failure> {
    let mut candidate = Candidate {
        target: offer.target.clone(),
        price_factor: 1.0,
        ceiling: Ceiling::default(),
        fees: Vec::new(),
        named: offer.named.clone(),
        input: 0,
        tool_input: 0,
        allowance: 0,
        scope: offer.scope.clone(),
        estimate: Estimate::default(),
        foreign_ids: foreign_ids(request, offer)?,
    };
    if request.is_charged() {
        input(request, offer, &mut candidate);
        price(request, &mut candidate, payer)?;
        reserve_unsized_history(request, offer, &mut candidate, payer.unspent);
    }
    Ok(candidate)
}

/// With estimates, reserves a context for a history of unknown size. Only a call reveals that size,
/// so a small budget reserves a part of its balance instead of refusing every such call.
fn reserve_unsized_history(
    request: &Request,
    offer: &Offer,
    candidate: &mut Candidate,
    unspent: Available,
) {
    let is_unsized =
        |reference: &Reference| reference.is_history() && !offer.sizes.contains_key(&reference.id);
    if request.mode != Mode::Estimate || !request.references.iter().any(is_unsized) {
        return;
    }
    let context = offer.target.provider.context_tokens;
    let margin = candidate.allowance;
    candidate.allowance = margin.saturating_add(context);
    let price = ceiling(request, candidate).input;
    let payable = unspent.cost_micros.filter(|_| price > 0.0);
    let payable = payable.map_or(u64::MAX, |micros| (micros as f64 / price) as u64);
    let balance = unspent.tokens.min(payable).saturating_sub(candidate.input);
    candidate.allowance = margin.saturating_add(context.min(balance / HISTORY_DIVISOR));
    candidate.ceiling = ceiling(request, candidate);
}

/// Bounds or estimates the input. A follow-up adds the recorded size of what it refers to.
fn input(request: &Request, offer: &Offer, candidate: &mut Candidate) {
    let Target {
        provider, model, ..
    } = &offer.target;
    let mut stored = Stored::default();
    let mut has_unsized = false;
    let mut is_uncached = false;
    for reference in request
        .references
        .iter()
        .filter(|reference| !reference.has_content)
    {
        match offer.sizes.get(&reference.id).copied() {
            _ if candidate.foreign_ids.contains(&reference.id) => {}
            // A conversation can also grow outside the mesh, and by concurrent calls.
            Some(tokens) if reference.is_conversation() && request.mode == Mode::WorstCase => {
                stored.continued = tokens.max(provider.context_tokens);
            }
            Some(tokens) if reference.is_history() => {
                stored.continued = stored.continued.saturating_add(tokens);
                // Anthropic caches only what a request marks.
                is_uncached |= reference.path == THREAD && !request.features.has_cache_marker();
            }
            Some(tokens) => stored.other = stored.other.saturating_add(tokens),
            None => has_unsized |= !is_own_field(request, provider, &reference.path),
        }
    }
    if request.mode == Mode::Estimate {
        stored.other = stored
            .other
            .saturating_add(u64::from(has_unsized) * UNKNOWN_TOKENS);
        candidate.estimate = offer
            .precedent
            .estimate(&request.prompt, stored, Instant::now());
        if is_uncached {
            candidate.estimate.cached = 0;
        }
        candidate.input = candidate.estimate.tokens;
        candidate.allowance = candidate.estimate.fresh / MARGIN_DIVISOR;
        return;
    }
    let is_open_ended = has_unsized || request.input.is_open_ended;
    let context = |is_needed: bool| u64::from(is_needed) * provider.context_tokens;
    candidate.tool_input = context(request.input.has_hosted_tool && !is_open_ended);
    let parts = [
        stored.continued,
        stored.other,
        candidate.tool_input,
        context(is_open_ended),
    ];
    candidate.input = parts
        .into_iter()
        .fold(request.input.bound(provider, model), u64::saturating_add);
    // Each further model may read all of it.
    candidate.allowance = candidate.input.saturating_mul(request.named.count);
}

/// Prices the request's models and features, and refuses what a limit cannot cover.
fn price(request: &Request, candidate: &mut Candidate, payer: Payer<'_>) -> Result<(), Failure> {
    let Target {
        provider, model, ..
    } = &candidate.target;
    let mut models = std::iter::once(model).chain(&candidate.named);
    let unpriced = models.find(|model| provider.price(model).is_none());
    if let Some(model) = unpriced.filter(|_| payer.unspent.cost_micros.is_some()) {
        let model = clip(model, NAME_CHARS_MAX);
        let message = format!(
            "`{}` has a cost limit, and `{model}` has no price",
            display_account(payer.account)
        );
        return Err(Failure::new(FailureKind::Refused, message)
            .hint("add it to `prices` of each of its providers in mesh.yaml"));
    }
    price_features(request, candidate, payer)?;
    candidate.ceiling = ceiling(request, candidate);
    Ok(())
}

/// The highest prices among the request's models, with its fees.
fn ceiling(request: &Request, candidate: &Candidate) -> Ceiling {
    let provider = &candidate.target.provider;
    let reserved = candidate.input.saturating_add(candidate.allowance).max(1);
    let of = |model: &str, cached_share: f64| {
        let price = provider.price(model)?;
        let factor = request.service.factor_max(provider, price) * candidate.price_factor;
        let ceiling = price.ceiling(&request.features, reserved, cached_share);
        Some(ceiling.times(factor))
    };
    let cached_share = candidate.estimate.cached as f64 / reserved as f64;
    let own = of(&candidate.target.model, cached_share).map(|own| {
        let fees = candidate.fees.iter().map(|(feature, fee)| {
            let is_repeated = request.mode == Mode::WorstCase && feature.starts_with(TOOL);
            let uses_max = u64::from(is_repeated) * request.features.tool_uses_max;
            fee.saturating_mul(uses_max.max(1))
        });
        Ceiling {
            fee_micros: fees.fold(0, u64::saturating_add),
            ..own
        }
    });
    let others = candidate.named.iter().filter_map(|model| of(model, 0.0));
    others.fold(own.unwrap_or_default(), Ceiling::max)
}

fn price_features(
    request: &Request,
    candidate: &mut Candidate,
    payer: Payer<'_>,
) -> Result<(), Failure> {
    let provider = &candidate.target.provider;
    let price = provider.price(&candidate.target.model);
    let account = payer.account;
    let has_cost_limit = payer.unspent.cost_micros.is_some();
    let mut allowance = 0;
    for (name, gap) in &request.features.gaps {
        if price.is_some_and(|price| covers(price, name)) {
            continue;
        }
        if let Some(surcharge) = provider.feature(name) {
            if !tier::is_option(name) {
                candidate.price_factor *= surcharge.price_factor;
            }
            candidate.fees.push((name.clone(), surcharge.fee_micros));
            continue;
        }
        let is_metered = *gap == Gap::Unknown || !is_dearer(name);
        let needed = candidate.input.saturating_add(provider.context_tokens);
        let why = match gap {
            Gap::Unauthorized => "the mesh cannot authorize the models of".to_owned(),
            _ if request.mode == Mode::Estimate && is_metered => continue,
            _ if has_cost_limit => {
                let account = display_account(account);
                format!("`{account}` has a cost limit, and the mesh cannot price")
            }
            Gap::Unpriced => continue,
            Gap::Unknown if payer.unspent.tokens <= needed => {
                let account = display_account(account);
                format!("`{account}` has a token limit, and the mesh cannot bound")
            }
            Gap::Unknown => {
                allowance = provider.context_tokens;
                continue;
            }
        };
        let or_estimate = if is_metered && *gap != Gap::Unauthorized {
            ", or set `reservations: estimate`"
        } else {
            ""
        };
        let name = clip(name, NAME_CHARS_MAX);
        return Err(
            Failure::new(FailureKind::Refused, format!("{why} `{name}`")).hint(format!(
                "leave it out, or have the operator add `{name}` to `providers.{}.features` in \
             mesh.yaml, with its `price_factor` or `fee` if it has one{or_estimate}",
                provider.name
            )),
        );
    }
    candidate.allowance = candidate.allowance.saturating_add(allowance);
    Ok(())
}

/// Whether a model's prices include a feature.
pub(crate) fn covers(price: &Price, feature: &str) -> bool {
    let rates = &price.rates;
    match feature {
        "content=audio_url" | "content=input_audio" => rates.audio_input.is_some(),
        _ if AUDIO_OUTPUT.contains(&feature) => rates.audio_output.is_some(),
        _ if CACHE_WRITES.contains(&feature) || feature == "prompt_cache_options" => {
            rates.cache_write.is_some()
        }
        _ => feature
            .strip_prefix(TIER)
            .is_some_and(|tier| price.service_tiers.contains_key(tier)),
    }
}

/// Whether the operator allows a provider-specific field, such as `collection_ids`, by listing it.
fn is_own_field(request: &Request, provider: &Provider, path: &str) -> bool {
    request.features.gaps.get(path) == Some(&Gap::Unknown) && provider.lists_feature(path)
}

/// Returns the ids to strip from the request. Any other id that the caller does not own is refused,
/// with the same error whether it is unknown or another caller's. A label may be unknown.
fn foreign_ids(request: &Request, offer: &Offer) -> Result<BTreeSet<String>, Failure> {
    let provider = &offer.target.provider;
    let mut foreign = BTreeSet::new();
    for reference in &request.references {
        if offer.owned.contains(&reference.id)
            || (reference.is_label && !offer.taken.contains(&reference.id))
            || provider.shares(&reference.id)
            || is_own_field(request, provider, &reference.path)
        {
            continue;
        }
        if !reference.is_optional {
            let path = clip(&reference.path, NAME_CHARS_MAX);
            let message = format!("`{path}` has an id that no response to you has named");
            return Err(
                Failure::new(FailureKind::InvalidParams, message).hint(format!(
                    "send the content instead; the operator can add an id for all callers to \
                 `providers.{}.shared_ids` in mesh.yaml",
                    provider.name
                )),
            );
        }
        foreign.insert(reference.id.clone());
    }
    Ok(foreign)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::price::Surcharge;
    use crate::provider::tests::provider;
    use crate::request::tests::{request, request_in};
    use kgents_types::InferenceApi;
    use serde_json::{Value, json};

    pub const fn limit(tokens: u64, cost_micros: Option<u64>) -> Available {
        Available {
            tokens,
            cost_micros,
        }
    }

    const NO_LIMIT: Available = limit(u64::MAX, None);
    const TOKENS: Available = limit(1000, None);
    const COST: Available = limit(1000, Some(1000));

    fn offer(provider: Provider) -> Offer {
        let target = Target {
            provider: provider.into(),
            model: "m".into(),
            is_aliased: false,
        };
        Offer {
            target,
            owned: BTreeSet::new(),
            sizes: BTreeMap::new(),
            taken: Arc::default(),
            named: Vec::new(),
            scope: Scope::default(),
            precedent: Precedent::default(),
        }
    }

    pub fn only(request: &Request, provider: Provider) -> Candidate {
        let payer = Payer {
            account: "ada",
            unspent: NO_LIMIT,
        };
        candidate(request, &offer(provider), payer).unwrap()
    }

    fn admit(body: Value, offers: &[Offer], unspent: Available) -> Result<Vec<Candidate>, String> {
        let payer = Payer {
            account: "ada",
            unspent,
        };
        candidates(&request(InferenceApi::Responses, body), offers, payer)
            .map_err(|failure| failure.message)
    }

    #[test]
    fn a_limit_refuses_only_features_that_it_cannot_meter() {
        let offers = [offer(provider("p"))];
        for (body, expected) in [
            (json!({"temperature": 1}), [true, true, true, true]),
            (
                json!({"service_tier": "priority"}),
                [true, true, true, false],
            ),
            (json!({"plugins": []}), [true, true, false, false]),
        ] {
            let limits = [NO_LIMIT, limit(10_000, None), TOKENS, COST];
            let found = limits.map(|limit| admit(body.clone(), &offers, limit).is_ok());
            assert_eq!(found, expected, "{body}");
        }
    }

    #[test]
    fn with_estimates_a_cost_limit_refuses_only_what_makes_tokens_dearer() {
        let offers = [offer(provider("p"))];
        let payer = Payer {
            account: "ada",
            unspent: COST,
        };
        for (body, is_admitted) in [
            (
                json!({"plugins": [], "input": [{"type": "new", "content": [{"type": "new"}]}]}),
                true,
            ),
            (
                json!({"tools": [{"type": "web_search"}, {"type": "new"}], "cache_control": {}}),
                true,
            ),
            (json!({"service_tier": "priority"}), false),
            (json!({"speed": "fast"}), false),
            (json!({"modalities": ["audio"]}), false),
            (json!({"fallbacks": "default"}), false),
        ] {
            let request = request_in(Mode::Estimate, InferenceApi::Responses, body.clone());
            let reserved =
                candidates(&request, &offers, payer).map(|it| it[0].input + it[0].allowance);
            assert_eq!(
                reserved.is_ok_and(|tokens| tokens < 100),
                is_admitted,
                "{body}"
            );
        }
    }

    #[test]
    fn a_further_model_is_reserved_at_its_own_price() {
        let mut pricing = provider("p");
        pricing
            .prices
            .push(("dear".into(), crate::price::tests::flat(5.0, 25.0)));
        let offers = [Offer {
            named: vec!["dear".into()],
            ..offer(pricing)
        }];
        let found = admit(json!({"fallbacks": [{"model": "dear"}]}), &offers, COST).unwrap();
        assert_eq!(found[0].ceiling.micros(1, 1), 30);
        assert_eq!(found[0].allowance, found[0].input);
    }

    #[test]
    fn a_feature_goes_only_to_providers_that_price_it() {
        let mut priced = provider("priced");
        priced.prices[0]
            .1
            .service_tiers
            .insert("priority".into(), 2.0);
        let fee = Surcharge {
            fee_micros: 500,
            ..Surcharge::default()
        };
        priced.features = vec![("tools=web_search*".into(), fee)];
        let offers = [provider("plain"), priced].map(offer);
        let body = json!({"service_tier": "priority", "tools": [{"type": "web_search"}]});
        let found = admit(body, &offers, COST).unwrap();
        assert_eq!((found.len(), found[0].ceiling.micros(10, 0)), (1, 520));
    }

    #[test]
    fn an_id_goes_only_to_its_provider_and_reserves_its_recorded_size() {
        let mut sharing = provider("sharing");
        sharing.shared_ids = vec!["vs_*".into()];
        sharing.features = vec![("*".into(), Surcharge::default())];
        let offers = [
            offer(sharing),
            Offer {
                owned: ["mine".to_owned()].into(),
                sizes: [("mine".to_owned(), 2000)].into(),
                ..offer(provider("origin"))
            },
        ];
        let ask = |field: &str, id: &str| {
            let named = |it: &Candidate| format!("{} {}", it.target.provider.name, it.input / 1000);
            admit(json!({ field: id }), &offers, TOKENS)
                .map(|all| all.iter().map(named).collect::<String>())
        };
        assert_eq!(ask("previous_response_id", "mine").unwrap(), "origin 2");
        assert_eq!(ask("previous_response_id", "vs_1").unwrap(), "sharing 9");
        for field in ["previous_response_id", "file_id", "File_ID"] {
            assert!(ask(field, "other").unwrap_err().contains(field));
        }
    }

    #[test]
    fn a_stateless_history_prefers_its_provider_and_goes_to_others_without_its_ids() {
        let origin = Offer {
            owned: ["mine".to_owned()].into(),
            sizes: [("mine".to_owned(), 2000)].into(),
            ..offer(provider("origin"))
        };
        let offers = [offer(provider("first")), origin];
        let bare = |id: &str| json!({"type": "reasoning", "id": id, "summary": []});
        let sealed = |id: &str| json!({"type": "reasoning", "id": id, "encrypted_content": "e"});
        let search = json!({"type": "web_search_call", "id": "other", "action": {}});
        let message = json!({"id": "mine", "role": "assistant", "content": "hi"});
        // Each provider, with its removed ids and its thousands of input tokens.
        let cases = [
            (sealed("mine"), false, "origin 0 0, first 1 0"),
            (sealed("other"), true, "first 1 0, origin 1 0"),
            (bare("mine"), false, "origin 0 2, first 1 0"),
            (bare("mine"), true, "origin 0 2"),
            (bare("other"), true, ""),
            (search, false, "first 1 0, origin 1 0"),
            (message, false, "first 1 0, origin 0 0"),
        ];
        let named = |it: &Candidate| {
            let name = &it.target.provider.name;
            format!("{name} {} {}", it.foreign_ids.len(), it.input / 1000)
        };
        for (item, store, expected) in cases {
            let body = json!({"store": store, "input": [item]});
            let found = admit(body.clone(), &offers, TOKENS).unwrap_or_default();
            let found: Vec<_> = found.iter().map(named).collect();
            assert_eq!(found.join(", "), expected, "{body}");
        }
    }
}
