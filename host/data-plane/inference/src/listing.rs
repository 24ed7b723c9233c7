//! Lists the models that a caller may use.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kgents_exchange::{Exchange, Interaction};
use kgents_ports::principal::Principal;
use kgents_ports::{PolicyDecision, PolicyRequest};
use kgents_types::{Failure, FailureKind, InferenceApi, InferenceCall, Payload};
use kgents_upstream::masking::Secrets;
use serde_json::{Map, Value, json};

use crate::catalog::{Catalog, regions};
use crate::client::{self, Client};
use crate::headers::ANTHROPIC_VERSION;
use crate::provider::Provider;

const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a provider whose models are all known by name, so that the list can do without it.
const FIELDS_TIMEOUT: Duration = Duration::from_secs(2);

/// What a list is needed for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Names,
    /// The providers' fields too, such as the size of the context.
    Fields,
}

/// A model's fields, as its provider lists them.
type Description = Map<String, Value>;

pub(crate) struct Listing<'a> {
    pub catalog: &'a Catalog,
    pub client: &'a Client,
}

/// Decides for each model or alias whether the caller may use it in some region.
pub(crate) fn decide<'a>(
    catalog: &Catalog,
    exchange: &Exchange,
    principal: &Principal,
    names: impl IntoIterator<Item = &'a String>,
) -> Result<Vec<PolicyDecision>, Failure> {
    let with_regions = |name: &'a String| (name, regions(&catalog.targets(name)));
    let models: Vec<_> = names.into_iter().map(with_regions).collect();
    let requests = models.iter().flat_map(|(name, regions)| {
        regions
            .iter()
            .map(move |region| PolicyRequest::for_model(name, region.as_deref()))
    });
    let requests: Vec<_> = requests.collect();
    let mut decisions = exchange.evaluate_all(principal, &requests)?.into_iter();
    let best = models.iter().map(|(_, regions)| {
        let own = decisions.by_ref().take(regions.len());
        own.min_by_key(|decision| !decision.allowed)
            .unwrap_or_else(PolicyDecision::none)
    });
    Ok(best.collect())
}

impl Listing<'_> {
    /// Lists the models, or describes the requested one. Anthropic's clients get the models of that
    /// API, with its fields.
    pub async fn answer(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &InferenceCall,
    ) -> Result<Payload, Failure> {
        let is_anthropic = call
            .headers
            .iter()
            .any(|(name, _)| name == ANTHROPIC_VERSION.0);
        let mut missing = Vec::new();
        let all = self
            .models(Detail::Fields, is_anthropic, &mut missing)
            .await;
        interaction.set_missing(missing);
        let decisions = decide(self.catalog, interaction.exchange(), principal, all.keys())?;
        interaction.set_decision(decisions.iter().find(|decision| decision.allowed).cloned());
        let allowed = all
            .iter()
            .zip(&decisions)
            .filter(|(_, decision)| decision.allowed);
        let (names, models): (Vec<_>, Vec<_>) = allowed.map(|(entry, _)| entry).unzip();
        if call.api == InferenceApi::Models {
            return Ok(Payload::of(&if is_anthropic {
                json!({ "data": models, "has_more": false, "first_id": names.first(), "last_id": names.last() })
            } else {
                json!({ "object": "list", "data": models })
            }));
        }
        let name: String = serde_json::from_slice(call.body.as_bytes()).unwrap_or_default();
        let name = self.catalog.canonical(&name);
        let found = names.iter().zip(models).find(|(other, _)| **other == name);
        found.map(|(_, model)| Payload::of(model)).ok_or_else(|| {
            Failure::new(
                FailureKind::UnknownAgent,
                "no model that you may use has this name",
            )
            .hint("GET /v1/models lists them")
        })
    }

    /// All models and aliases. A provider with patterns that does not answer is added to `missing`.
    pub async fn models(
        &self,
        detail: Detail,
        is_anthropic: bool,
        missing: &mut Vec<String>,
    ) -> BTreeMap<String, Description> {
        let speaks = |provider: &Provider| provider.is_anthropic || !is_anthropic;
        let providers = self
            .catalog
            .providers
            .iter()
            .filter(|provider| speaks(provider));
        let listed =
            providers.map(|provider| async move { (provider, self.list(provider, detail).await) });
        let mut models = BTreeMap::new();
        for (provider, listed) in join_all(listed).await.into_iter().rev() {
            missing.extend(listed.is_none().then(|| provider.name.clone()));
            let exact = provider.models.iter().filter(|name| !name.contains('*'));
            let exact = exact.map(|name| (name.clone(), Description::new()));
            let listed = listed.into_iter().flatten().filter_map(|fields| {
                let name = self
                    .catalog
                    .canonical(fields.get("id")?.as_str()?)
                    .to_owned();
                provider.serves(&name).then_some((name, fields))
            });
            for (name, fields) in exact.chain(listed) {
                let model = describe(&name, &provider.name, fields, is_anthropic);
                models.insert(name, model);
            }
        }
        let mut aliases = Vec::new();
        for (alias, members) in &self.catalog.aliases {
            if self
                .catalog
                .targets(alias)
                .iter()
                .any(|target| speaks(&target.provider))
            {
                let limits = common_limits(members.iter().filter_map(|name| models.get(name)));
                let model = describe(alias, "kgents", limits, is_anthropic);
                aliases.push((alias.clone(), model));
            }
        }
        models.extend(aliases);
        models
    }

    /// A provider's own list; `None` if the names of some of its models stay unknown.
    async fn list(&self, provider: &Provider, detail: Detail) -> Option<Vec<Description>> {
        if provider.models.iter().any(|name| name.contains('*')) {
            return self.ask(provider).await;
        }
        if detail == Detail::Names {
            return Some(Vec::new());
        }
        let listed = tokio::time::timeout(FIELDS_TIMEOUT, self.ask(provider)).await;
        Some(listed.ok().flatten().unwrap_or_default())
    }

    async fn ask(&self, provider: &Provider) -> Option<Vec<Description>> {
        let (mut response, secrets) = self.send(provider).await?;
        // Anthropic serves chat completions in OpenAI's API, but its list only in its own.
        if matches!(response.status().as_u16(), 400 | 401) && !provider.is_anthropic {
            (response, _) = self
                .send(&Provider {
                    is_anthropic: true,
                    ..provider.clone()
                })
                .await?;
        }
        let body = client::read(response.error_for_status().ok()?).await.ok()?;
        let list: Value = serde_json::from_slice(&secrets.mask(body)).ok()?;
        let models = list.get("data").unwrap_or(&list).as_array()?;
        Some(
            models
                .iter()
                .filter_map(Value::as_object)
                .cloned()
                .collect(),
        )
    }

    async fn send(&self, provider: &Provider) -> Option<(reqwest::Response, Secrets)> {
        let mut call = InferenceCall::new(InferenceApi::Models, Payload::EMPTY);
        // Anthropic's largest page.
        call.query.extend(
            provider
                .is_anthropic
                .then(|| ("limit".to_owned(), "1000".to_owned())),
        );
        let (request, secrets) = self
            .client
            .request(provider, &call, "", Default::default())
            .ok()?;
        Some((request.timeout(LIST_TIMEOUT).send().await.ok()?, secrets))
    }
}

/// The limits that hold whichever of these models answers: the lowest of each number that all have.
fn common_limits<'a>(models: impl Iterator<Item = &'a Description> + Clone) -> Description {
    let names = models.clone().take(1).flat_map(Description::keys);
    let lowest = |name: &String| {
        let limits = models.clone().map(|model| model.get(name)?.as_u64());
        Some((name.clone(), limits.min().flatten()?.into()))
    };
    names
        .filter(|name| *name != "created")
        .filter_map(lowest)
        .collect()
}

/// Completes a provider's description with the fields that the caller's API requires.
fn describe(name: &str, owner: &str, mut fields: Description, is_anthropic: bool) -> Description {
    let mut require = |field: &str, value: Value| {
        fields.entry(field).or_insert(value);
    };
    if is_anthropic {
        require("type", "model".into());
        require("display_name", name.into());
        require("created_at", "1970-01-01T00:00:00Z".into());
    } else {
        require("object", "model".into());
        require("created", 0.into());
        fields.insert("owned_by".to_owned(), owner.into());
    }
    fields.insert("id".to_owned(), name.into());
    fields
}
