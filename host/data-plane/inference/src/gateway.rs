//! Authorizes and reserves a call, and lists models.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use kgents_exchange::exchange::{Inference, Interaction, Reply, ReplyBody, blocking, bug};
use kgents_exchange::ports::{Action, Catalog, PolicyRequest, Reservation};
use kgents_exchange::principal::Principal;
use kgents_store::journal::Journal;
use kgents_types::{Failure, FailureKind, InferenceApi, InferenceCall, Payload};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::admission::{self, Offer};
use crate::call::{self, Call};
use crate::client::Client;
use crate::provider::{Price, Provider};
use crate::request::Request;
use crate::stored;

const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent calls can spend tokens between reading the ledger and reserving.
const RESERVE_ATTEMPTS: usize = 3;

/// The providers of a mesh.
pub struct Gateway {
    /// In order of preference.
    providers: Vec<Provider>,
    journal: Arc<Journal>,
    client: Arc<Client>,
}

impl Gateway {
    /// A gateway to these providers, in order of preference.
    ///
    /// # Errors
    /// When TLS cannot be set up.
    pub fn new(providers: Vec<Provider>, journal: Arc<Journal>) -> std::io::Result<Self> {
        Ok(Self {
            client: Arc::new(Client::new(&providers)?),
            providers,
            journal,
        })
    }

    /// Authorizes the call, selects providers and reserves its budget.
    async fn admit(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        inference: &InferenceCall,
    ) -> Result<Call, Failure> {
        let (exchange, request) = (interaction.exchange().clone(), Request::parse(inference)?);
        let model = request.model.as_str();
        let mut providers: Vec<Provider> = self
            .providers
            .iter()
            .filter(|provider| provider.serves(model))
            .cloned()
            .collect();
        // An unknown model name is arbitrary caller text, so it stays out of the audit trail.
        if !providers.is_empty() {
            interaction.target = format!("model:{model}");
            interaction.processing.inference = Some(kgents_audit::Inference {
                model: model.to_owned(),
                ..Default::default()
            });
        }
        exchange.authorize(
            interaction,
            principal,
            PolicyRequest::concerning(Action::Infer, model),
            model,
        )?;
        let now = Instant::now();
        providers.sort_by_key(|provider| {
            self.client
                .backoff_until
                .lock()
                .get(&provider.name)
                .is_some_and(|until| *until > now)
        });
        if providers.is_empty() {
            let message = format!("no provider serves the model `{model}`");
            return Err(Failure::new(FailureKind::UnknownAgent, message)
                .hint("add it to `providers` in mesh.yaml"));
        }
        let offers = offers(&exchange.catalog, principal, &request, providers).await?;
        let mut attempts = 1;
        loop {
            let (payer, now_ms) = (self.journal.payer(principal), exchange.clock.now_ms());
            let account = payer.account.as_str();
            let available = self
                .journal
                .ledger(|ledger| ledger.available(account, now_ms));
            let candidates = admission::candidates(&request, &offers, (account, available))?;
            let prices = candidates.iter().filter_map(|one| one.price);
            let highest = prices.fold(Price::default(), Price::max);
            let first = &candidates.first().ok_or_else(bug)?.provider;
            let bound = request.bound(first, highest, available);
            let tokens = bound.input.saturating_add(bound.output);
            let reservation = Reservation {
                tokens,
                cost_micros: highest.micros(bound.input, bound.output),
                ..payer
            };
            match exchange
                .audit
                .intend(interaction.intent(), Some(reservation))
            {
                Ok(place) => {
                    interaction.reserved = Some(tokens);
                    exchange.intended(interaction, place).await?;
                    return Ok(Call {
                        request,
                        candidates,
                        bound,
                    });
                }
                Err(failure)
                    if failure.kind == FailureKind::BudgetExhausted
                        && attempts < RESERVE_ATTEMPTS =>
                {
                    attempts += 1
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// The models that the caller may use, or the one that it asks for.
    async fn describe(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        inference: &InferenceCall,
    ) -> Result<Payload, Failure> {
        let models = self.models(interaction, principal).await?;
        if inference.api == InferenceApi::Models {
            return Ok(Payload::of(&json!({ "object": "list", "data": models })));
        }
        let name: Option<Value> = serde_json::from_slice(inference.body.as_bytes()).ok();
        let found = models.iter().find(|model| model.get("id") == name.as_ref());
        found.map(Payload::of).ok_or_else(|| {
            Failure::new(
                FailureKind::UnknownAgent,
                "no model that you may use has this name",
            )
            .hint("GET /v1/models lists them")
        })
    }

    /// The models that the caller may use. Providers are asked only to expand patterns.
    async fn models(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
    ) -> Result<Vec<Value>, Failure> {
        let listed = self.providers.iter().map(|provider| async move {
            let mut names: Vec<String> = provider
                .models
                .iter()
                .filter(|name| !name.contains('*'))
                .cloned()
                .collect();
            let is_complete = names.len() == provider.models.len()
                || self
                    .ask_models(provider)
                    .await
                    .map(|more| names.extend(more))
                    .is_some();
            (provider, names, is_complete)
        });
        let mut owners = BTreeMap::new();
        for (provider, names, is_complete) in join_all(listed).await.into_iter().rev() {
            owners.extend(
                names
                    .into_iter()
                    .filter(|name| provider.serves(name))
                    .map(|name| (name, &provider.name)),
            );
            interaction
                .missing
                .extend((!is_complete).then(|| provider.name.clone()));
        }
        let asks: Vec<_> = owners
            .keys()
            .map(|name| PolicyRequest::concerning(Action::Infer, name))
            .collect();
        let decisions = interaction.exchange().evaluate_all(principal, &asks)?;
        interaction.judgement = decisions.iter().find(|one| one.allowed).cloned();
        let allowed = owners
            .iter()
            .zip(&decisions)
            .filter(|(_, decision)| decision.allowed);
        Ok(allowed.map(|((id, owner), _)| json!({ "id": id, "object": "model", "created": 0, "owned_by": owner })).collect())
    }

    async fn ask_models(&self, provider: &Provider) -> Option<Vec<String>> {
        let (request, _) = self.client.request(provider, InferenceApi::Models).ok()?;
        let response = request
            .timeout(LIST_TIMEOUT)
            .send()
            .await
            .ok()?
            .error_for_status()
            .ok()?;
        let list: Value = serde_json::from_slice(&call::read(response).await.ok()?).ok()?;
        Some(
            list.get("data")?
                .as_array()?
                .iter()
                .filter_map(|model| Some(model.get("id")?.as_str()?.to_owned()))
                .collect(),
        )
    }
}

/// Looks up which ids of the request each provider gave to the caller.
async fn offers(
    catalog: &Arc<dyn Catalog>,
    principal: &Principal,
    request: &Request,
    providers: Vec<Provider>,
) -> Result<Vec<Offer>, Failure> {
    let ids: BTreeSet<String> = request
        .references
        .iter()
        .map(|reference| reference.id.clone())
        .collect();
    let mut offers: Vec<Offer> = providers
        .into_iter()
        .map(|provider| (provider, BTreeSet::new()))
        .collect();
    if ids.is_empty() {
        return Ok(offers);
    }
    let (catalog, principal) = (Arc::clone(catalog), principal.clone());
    blocking(move || {
        for (provider, owned) in &mut offers {
            for owner in ids
                .iter()
                .filter_map(|id| stored::owner(&principal, provider, id))
            {
                let holders = catalog.owners(&owner.caller, &owner.task)?;
                owned.extend(holders.contains(&owner.agent).then_some(owner.task));
            }
        }
        Ok(offers)
    })
    .await
}

impl Inference for Gateway {
    fn serve(
        self: Arc<Self>,
        mut interaction: Interaction,
        principal: Principal,
        inference: InferenceCall,
    ) -> BoxFuture<'static, Reply> {
        Box::pin(async move {
            if inference.api.is_listing() {
                let models = self
                    .describe(&mut interaction, &principal, &inference)
                    .await;
                return call::finish(&mut interaction, models).await;
            }
            let call = match self.admit(&mut interaction, &principal, &inference).await {
                Ok(call) => call,
                Err(failure) => {
                    interaction.used(0);
                    return call::finish(&mut interaction, Err(failure)).await;
                }
            };
            let (reply, replied) = oneshot::channel();
            tokio::spawn(
                call.run(Arc::clone(&self.client), interaction, reply)
                    .in_current_span(),
            );
            replied.await.unwrap_or_else(|_| Reply {
                head: Default::default(),
                body: ReplyBody::Once(Err(bug())),
            })
        })
    }
}
