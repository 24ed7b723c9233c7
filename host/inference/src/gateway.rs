//! Authorizes and reserves a call, and lists models.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use kgents_exchange::exchange::{Inference, Interaction, Reply, ReplyBody, bug};
use kgents_exchange::ports::{Action, PolicyRequest, Reservation};
use kgents_exchange::principal::Principal;
use kgents_store::journal::Journal;
use kgents_types::{Failure, FailureKind, InferenceApi, InferenceCall, Payload};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::call::{self, Call};
use crate::client::Client;
use crate::provider::{Price, Provider};
use crate::request::Request;

const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// Other calls can take tokens between the look at the ledger and the reservation.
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

    /// Everything before a provider is called.
    async fn admit(
        &self,
        it: &mut Interaction,
        who: &Principal,
        asked: &InferenceCall,
    ) -> Result<Call, Failure> {
        let (exchange, request) = (it.exchange().clone(), Request::parse(asked)?);
        let model = request.model.as_str();
        let mut providers: Vec<Provider> = self
            .providers
            .iter()
            .filter(|provider| provider.serves(model))
            .cloned()
            .collect();
        // A name that no provider serves is the caller's text, and stays out of the trail.
        if !providers.is_empty() {
            it.target = format!("model:{model}");
            it.processing.inference = Some(kgents_audit::Inference {
                model: model.to_owned(),
                ..Default::default()
            });
        }
        exchange.authorize(
            it,
            who,
            PolicyRequest::concerning(Action::Infer, model),
            model,
        )?;
        let now = Instant::now();
        providers.sort_by_key(|provider| {
            self.client
                .resting
                .lock()
                .get(&provider.name)
                .is_some_and(|until| *until > now)
        });
        let first = providers.first().ok_or_else(|| {
            Failure::new(
                FailureKind::UnknownAgent,
                format!("no provider serves the model `{model}`"),
            )
            .hint("add it to `providers` in mesh.yaml")
        })?;
        let prices: Vec<Option<Price>> = providers
            .iter()
            .map(|provider| provider.price(model))
            .collect();
        let highest = prices
            .iter()
            .flatten()
            .fold(Price::default(), |most, one| Price {
                input: most.input.max(one.input),
                output: most.output.max(one.output),
            });
        let mut attempts = 1;
        loop {
            let (account, available) = self.journal.ledger(|ledger| {
                let account = ledger.payer(who.entity());
                (
                    account.to_owned(),
                    ledger.available(account, exchange.clock.now_ms()),
                )
            });
            if available.cost_micros.is_some() && prices.contains(&None) {
                return Err(Failure::new(
                    FailureKind::Refused,
                    format!("`{account}` has a cost limit, and `{model}` has no price"),
                )
                .hint("add it to `prices` of each of its providers in mesh.yaml"));
            }
            let bound = request.bound(first, highest, available);
            let (tokens, cost_micros) = (
                bound.input.saturating_add(bound.output),
                highest.micros(bound.input, bound.output),
            );
            match exchange.audit.intend(
                it.intent(),
                Some(Reservation {
                    account,
                    consumer: who.entity().to_owned(),
                    tokens,
                    cost_micros,
                }),
            ) {
                Ok(place) => {
                    it.reserved = Some(tokens);
                    exchange.intended(it, place).await?;
                    return Ok(Call {
                        request,
                        providers,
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
        it: &mut Interaction,
        who: &Principal,
        asked: &InferenceCall,
    ) -> Result<Payload, Failure> {
        let models = self.models(it, who).await?;
        if asked.api == InferenceApi::Models {
            return Ok(Payload::of(&json!({ "object": "list", "data": models })));
        }
        let name: Option<Value> = serde_json::from_slice(asked.body.as_bytes()).ok();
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
    async fn models(&self, it: &mut Interaction, who: &Principal) -> Result<Vec<Value>, Failure> {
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
            it.missing
                .extend((!is_complete).then(|| provider.name.clone()));
        }
        let asks: Vec<_> = owners
            .keys()
            .map(|name| PolicyRequest::concerning(Action::Infer, name))
            .collect();
        let decisions = it.exchange().evaluate_all(who, &asks)?;
        it.judgement = decisions.iter().find(|one| one.allowed).cloned();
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

impl Inference for Gateway {
    fn serve(
        self: Arc<Self>,
        mut it: Interaction,
        who: Principal,
        asked: InferenceCall,
    ) -> BoxFuture<'static, Reply> {
        Box::pin(async move {
            if asked.api.is_listing() {
                let models = self.describe(&mut it, &who, &asked).await;
                return call::finish(&mut it, models).await;
            }
            let call = match self.admit(&mut it, &who, &asked).await {
                Ok(call) => call,
                Err(failure) => {
                    it.used(0);
                    return call::finish(&mut it, Err(failure)).await;
                }
            };
            let (reply, replied) = oneshot::channel();
            tokio::spawn(
                call.run(Arc::clone(&self.client), it, reply)
                    .in_current_span(),
            );
            replied.await.unwrap_or_else(|_| Reply {
                head: Default::default(),
                body: ReplyBody::Once(Err(bug())),
            })
        })
    }
}
