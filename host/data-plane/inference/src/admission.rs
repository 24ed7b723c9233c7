//! Decides which providers may get a request, and at what price. Pure.

use std::collections::BTreeSet;

use kgents_budget::Available;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind};

use crate::features::Gap;
use crate::provider::{Price, Provider};
use crate::request::Request;

/// The most characters of caller-supplied text to quote in an error.
const NAME_CHARS_MAX: usize = 100;

/// A provider of the model, with the ids of the request that it gave to the caller.
pub(crate) type Offer = (Provider, BTreeSet<String>);

/// A provider that may get the request.
pub(crate) struct Candidate {
    pub provider: Provider,
    /// With the surcharges of the request's features.
    pub price: Option<Price>,
    /// Ids of complete items that are not the caller's, and are left out.
    pub foreign_ids: BTreeSet<String>,
}

/// The providers that may get a request which `account` pays, in their order.
///
/// # Errors
/// The first provider's refusal, if all refuse.
pub(crate) fn candidates(
    request: &Request,
    offers: &[Offer],
    (account, available): (&str, Available),
) -> Result<Vec<Candidate>, Failure> {
    let (mut admitted, mut refusal) = (Vec::new(), None);
    for (provider, owned) in offers {
        let price = price(request, provider, (account, available));
        match price.and_then(|price| Ok((price, foreign_ids(request, provider, owned)?))) {
            Ok((price, foreign_ids)) => admitted.push(Candidate {
                provider: provider.clone(),
                price,
                foreign_ids,
            }),
            Err(failure) => refusal = refusal.or(Some(failure)),
        }
    }
    match refusal {
        Some(failure) if admitted.is_empty() => Err(failure),
        _ => Ok(admitted),
    }
}

fn price(
    request: &Request,
    provider: &Provider,
    (account, available): (&str, Available),
) -> Result<Option<Price>, Failure> {
    let (model, has_cost_limit) = (&request.model, available.cost_micros.is_some());
    let mut price = provider.price(model);
    if has_cost_limit && price.is_none() {
        let message = format!("`{account}` has a cost limit, and `{model}` has no price");
        return Err(Failure::new(FailureKind::Refused, message)
            .hint("add it to `prices` of each of its providers in mesh.yaml"));
    }
    for (name, gap) in &request.features.0 {
        if let Some(surcharge) = provider.feature(name) {
            price = price.map(|price| price.with(surcharge));
            continue;
        }
        let (limit, verb) = match gap {
            _ if has_cost_limit => ("cost", "price"),
            Gap::Unknown if available.tokens < u64::MAX => ("token", "bound"),
            Gap::Unknown | Gap::Unpriced => continue,
        };
        let name = clip(name, NAME_CHARS_MAX);
        let message =
            format!("`{account}` has a {limit} limit, and the mesh cannot {verb} `{name}`");
        return Err(Failure::new(FailureKind::Refused, message).hint(format!(
            "leave it out, or have the operator add `{name}` to `providers.{}.features` in \
             mesh.yaml, with its `price_factor` or `fee` if it has one",
            provider.name
        )));
    }
    Ok(price)
}

/// An unknown id and another caller's get the same refusal.
fn foreign_ids(
    request: &Request,
    provider: &Provider,
    owned: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Failure> {
    let mut foreign = BTreeSet::new();
    for reference in &request.references {
        // The operator allows a provider-specific field, such as `session_id`, by listing it.
        let is_admitted = request.features.0.get(&reference.path) == Some(&Gap::Unknown)
            && provider.lists_feature(&reference.path);
        if is_admitted || owned.contains(&reference.id) || provider.shares(&reference.id) {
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
mod tests {
    use super::*;
    use crate::provider::{Surcharge, tests::provider};
    use kgents_types::{InferenceApi, InferenceCall, Payload};
    use serde_json::{Value, json};

    const NO_LIMIT: (u64, Option<u64>) = (u64::MAX, None);
    const TOKENS: (u64, Option<u64>) = (1000, None);
    const COST: (u64, Option<u64>) = (1000, Some(1000));

    /// The names of the candidates, with the price of 10 input tokens; or the refusal.
    fn admit(
        mut body: Value,
        offers: &[Offer],
        (tokens, cost_micros): (u64, Option<u64>),
    ) -> Result<Vec<(String, u64)>, String> {
        body["model"] = "m".into();
        let request = Request::parse(&InferenceCall {
            api: InferenceApi::Responses,
            body: Payload::of(&body),
            stream: false,
        });
        let available = Available {
            tokens,
            cost_micros,
        };
        let found = candidates(&request.unwrap(), offers, ("ada", available));
        let named = |one: Candidate| (one.provider.name, one.price.unwrap().micros(10, 0));
        Ok(found
            .map_err(|failure| failure.message)?
            .into_iter()
            .map(named)
            .collect())
    }

    #[test]
    fn a_limit_refuses_only_what_it_cannot_count() {
        let offers = [(provider("p"), BTreeSet::new())];
        for (body, expected) in [
            (json!({"temperature": 1}), [true, true, true]),
            (json!({"service_tier": "priority"}), [true, true, false]),
            (json!({"plugins": []}), [true, false, false]),
        ] {
            let found =
                [NO_LIMIT, TOKENS, COST].map(|limit| admit(body.clone(), &offers, limit).is_ok());
            assert_eq!(found, expected, "{body}");
        }
    }

    #[test]
    fn a_feature_goes_only_to_providers_that_price_it() {
        let mut priced = provider("priced");
        let surcharge = |price_factor, fee_micros| Surcharge {
            price_factor,
            fee_micros,
        };
        priced.features = vec![
            ("service_tier=priority".into(), surcharge(2.0, 0)),
            ("tools=web_search*".into(), surcharge(1.0, 500)),
        ];
        let offers = [provider("plain"), priced].map(|one| (one, BTreeSet::new()));
        let body = json!({"service_tier": "priority", "tools": [{"type": "web_search"}]});
        assert_eq!(admit(body, &offers, COST), Ok(vec![("priced".into(), 520)]));
    }

    #[test]
    fn an_id_goes_only_to_the_provider_that_gave_it_or_shares_it() {
        let mut sharing = provider("sharing");
        sharing.shared_ids = vec!["vs_*".into()];
        sharing.features = vec![("*".into(), Surcharge::default())];
        let offers = [
            (sharing, BTreeSet::new()),
            (provider("origin"), ["mine".to_owned()].into()),
        ];
        let ask = |field: &str, id: &str| admit(json!({ field: id }), &offers, TOKENS);
        let only = |name: &str| Ok(vec![(name.to_owned(), 10)]);
        assert_eq!(ask("previous_response_id", "mine"), only("origin"));
        assert_eq!(ask("previous_response_id", "vs_1"), only("sharing"));
        for field in ["previous_response_id", "thread_id"] {
            assert!(ask(field, "other").unwrap_err().contains(field));
        }
    }
}
