//! Authorizes a call, and finds the providers that may get it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use kgents_exchange::{Inference, Interaction, Reply};
use kgents_ports::blocking;
use kgents_ports::ownership::StoredState;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision, PolicyRequest};
use kgents_types::{Failure, FailureKind, InferenceCall};
use prometheus_client::registry::Registry;

use crate::admission::Offer;
use crate::call::{Call, Services};
use crate::caller::finish;
use crate::catalog::{Catalog, Target};
use crate::client::Client;
use crate::listing::Listing;
use crate::metrics::Metrics;
use crate::provider::Provider;
use crate::request::Request;
use crate::reservation::{Accounts, Reservations};
use crate::stored;

/// The ids in a request that one provider issued to the caller.
type Owned = BTreeMap<String, Option<Box<StoredState>>>;

/// The model gateway of a mesh.
pub struct Gateway {
    catalog: Catalog,
    services: Arc<Services>,
}

impl Gateway {
    /// Creates the gateway, and adds its metrics to `registry`.
    ///
    /// # Errors
    /// When TLS cannot be set up.
    pub fn new(
        catalog: Catalog,
        accounts: Arc<dyn Accounts>,
        registry: &mut Registry,
    ) -> std::io::Result<Self> {
        let services = Arc::new(Services {
            client: Client::new(&catalog)?,
            failover: Default::default(),
            reservations: Reservations::new(accounts),
            metrics: Metrics::new(registry),
        });
        Ok(Self { catalog, services })
    }

    /// Authorizes the call, selects providers and reserves its budget.
    async fn admit(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: InferenceCall,
    ) -> Result<Call, Failure> {
        let request = Request::parse(call)?;
        let owned = self.owned(interaction, principal, &request).await?;
        let is_stored = request.call.api.is_stored_response();
        let name = if is_stored {
            let state = owned.values().flat_map(Owned::values).flatten().next();
            state.map(|state| state.model.clone()).ok_or_else(|| {
                interaction.judgement = Some(PolicyDecision {
                    policy: "ownership".into(),
                    ..PolicyDecision::none()
                });
                Failure::new(FailureKind::TaskNotFound, "no response to you has this id")
            })?
        } else {
            self.catalog.canonical(&request.model).to_owned()
        };
        let offer = |target: Target| {
            let ids = owned.get(&target.provider.name).into_iter().flatten();
            let owned =
                ids.map(|(id, state)| (id.clone(), state.as_ref().and_then(|state| state.tokens)));
            Offer {
                owned: owned.collect(),
                target,
            }
        };
        let targets = self.authorize(interaction, principal, &name, &request)?;
        if !is_stored {
            interaction.exchange().clone().admit(interaction, None)?;
        }
        let mut offers: Vec<_> = targets.into_iter().map(offer).collect();
        // `shared_ids` lets a caller continue a response, but not read or delete it.
        offers.retain(|offer| !is_stored || !offer.owned.is_empty());
        let reserving =
            self.services
                .reservations
                .reserve(interaction, principal, &request, &offers);
        let (candidates, limit) = reserving.await?;
        Ok(Call {
            request,
            name,
            candidates,
            limit,
        })
    }

    /// Returns the targets of `name` that the caller may use. The permission for an alias covers its
    /// models, except those that a policy forbids.
    fn authorize(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        name: &str,
        request: &Request,
    ) -> Result<Vec<Target>, Failure> {
        let mut targets = self.catalog.targets(name);
        // An unknown model name is arbitrary caller text, so it stays out of the audit trail.
        if let Some(first) = targets.first() {
            interaction.target = format!("model:{name}");
            interaction.processing.inference = Some(kgents_audit::Inference {
                model: first.model.clone(),
                alias: first.is_aliased.then(|| name.to_owned()),
                ..Default::default()
            });
        }
        let exchange = interaction.exchange().clone();
        let infer = |model| PolicyRequest::for_target(Action::Infer, model);
        exchange.authorize(interaction, principal, infer(name), name)?;
        let is_served = !targets.is_empty();
        targets.retain(|target| target.provider.is_anthropic == request.call.api.is_anthropic());
        let Some(first) = targets.first().cloned() else {
            return Err(unserved(name, is_served));
        };
        if first.is_aliased {
            let requests: Vec<_> = targets
                .iter()
                .map(|target| PolicyRequest::for_target(Action::Infer, &target.model))
                .collect();
            let mut decisions = exchange.evaluate_all(principal, &requests)?.into_iter();
            targets.retain(|_| {
                decisions
                    .next()
                    .is_some_and(|it| it.allowed || &*it.policy == "default-deny")
            });
            if targets.is_empty() {
                exchange.authorize(interaction, principal, infer(&first.model), &first.model)?;
            }
        }
        Ok(targets)
    }

    /// Looks up which ids in the request each provider issued to the caller.
    async fn owned(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        request: &Request,
    ) -> Result<BTreeMap<String, Owned>, Failure> {
        if request.references.is_empty() {
            return Ok(BTreeMap::new());
        }
        let ids: Vec<_> = request.references.iter().map(|it| it.id.clone()).collect();
        let providers: Vec<Arc<Provider>> = self.catalog.providers.clone();
        let (records, principal) = (
            Arc::clone(&interaction.exchange().catalog),
            principal.clone(),
        );
        blocking(move || {
            let mut all = BTreeMap::new();
            for provider in providers {
                let mut owned = Owned::new();
                for key in ids
                    .iter()
                    .filter_map(|id| stored::owner(&principal, &provider, id))
                {
                    let found = records.records(&key.caller, &key.task)?.into_iter();
                    owned.extend(
                        found
                            .filter(|it| it.is_same(&key) && it.is_visible_to(&principal, None))
                            .map(|it| (it.task, it.stored)),
                    );
                }
                all.insert(provider.name.clone(), owned);
            }
            Ok(all)
        })
        .await
    }
}

fn unserved(model: &str, is_in_other_api: bool) -> Failure {
    if is_in_other_api {
        let message = format!("no provider serves the model `{model}` in this API");
        return Failure::new(FailureKind::UnknownAgent, message).hint(
            "the mesh does not translate: /v1/messages goes to providers with `api: anthropic`, \
             and other routes to the rest",
        );
    }
    Failure::new(
        FailureKind::UnknownAgent,
        format!("no provider serves the model `{model}`"),
    )
    .hint("add it to `providers` in mesh.yaml")
}

impl Inference for Gateway {
    fn serve(
        self: Arc<Self>,
        mut interaction: Interaction,
        principal: Principal,
        call: InferenceCall,
    ) -> BoxFuture<'static, Reply> {
        Box::pin(async move {
            if call.api.is_listing() {
                let listing = Listing {
                    catalog: &self.catalog,
                    client: &self.services.client,
                };
                let models = listing.answer(&mut interaction, &principal, &call).await;
                return finish(&mut interaction, models).await;
            }
            match self.admit(&mut interaction, &principal, call).await {
                Ok(call) => call.start(Arc::clone(&self.services), interaction).await,
                Err(failure) => {
                    interaction.used(0);
                    finish(&mut interaction, Err(failure)).await
                }
            }
        })
    }
}
