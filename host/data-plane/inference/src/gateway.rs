//! Serves model calls: lists the models, or has a call admitted and starts it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kgents_exchange::{Exchange, Inference, Interaction, Reply};
use kgents_ports::principal::Principal;
use kgents_ports::{Accounts, PolicyDecision};
use kgents_types::{Call, Failure, InferenceCall};
use prometheus_client::registry::Registry;

use crate::admission::ModelCall;
use crate::call::Services;
use crate::catalog::{Catalog, regions};
use crate::client::Client;
use crate::failover::Failover;
use crate::listing::{Detail, Listing, decide};
use crate::metrics::Metrics;
use crate::owners::Owners;
use crate::prefixes::Prefixes;
use crate::request::Request;
use crate::reservation::Reservations;
use crate::unpriced;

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
        health: kgents_engine::Health,
        registry: &mut Registry,
    ) -> std::io::Result<Self> {
        let services = Arc::new(Services {
            client: Client::new(&catalog)?,
            failover: Failover::new(health),
            reservations: Reservations::new(accounts),
            owners: Owners::new(),
            prefixes: Prefixes::new(),
            metrics: Metrics::new(registry),
        });
        Ok(Self { catalog, services })
    }

    /// The names of all models and aliases, and of the providers that did not send their lists.
    pub async fn models(&self) -> (Vec<String>, Vec<String>) {
        let listing = Listing {
            catalog: &self.catalog,
            client: &self.services.client,
        };
        let mut missing = Vec::new();
        let models = listing.models(Detail::Names, false, &mut missing).await;
        (models.into_keys().collect(), missing)
    }

    /// The aliases, and the providers' `models`, which can be patterns.
    pub fn model_patterns(&self) -> Vec<String> {
        let served = self
            .catalog
            .providers
            .iter()
            .flat_map(|provider| &provider.models);
        self.catalog.aliases.keys().chain(served).cloned().collect()
    }

    /// The regions of a model's or alias's providers, in order; `None` for those without one.
    pub fn regions(&self, name: &str) -> Vec<Option<String>> {
        regions(&self.catalog.targets(name))
    }

    /// Decides for each model or alias whether the caller may use it in some region.
    ///
    /// # Errors
    /// When the policy decider fails.
    pub fn decide<'a>(
        &self,
        exchange: &Exchange,
        principal: &Principal,
        names: impl IntoIterator<Item = &'a String>,
    ) -> Result<Vec<PolicyDecision>, Failure> {
        decide(&self.catalog, exchange, principal, names)
    }

    /// Whether any model has a price.
    pub fn has_prices(&self) -> bool {
        let mut providers = self.catalog.providers.iter();
        providers.any(|provider| !provider.prices.is_empty())
    }

    /// Whether a provider serves this model, and has no price for `name`, which is from the
    /// `unpriced` of an audit event. Without a name, whether the model has no prices at all.
    pub fn lacks_price(&self, provider: &str, model: &str, name: Option<&str>) -> bool {
        let mut providers = self.catalog.providers.iter();
        let found = providers.find(|other| other.name == provider && other.serves(model));
        found.is_some_and(|provider| match name {
            Some(name) => unpriced::lacks(provider, model, name),
            None => provider.price(model).is_none(),
        })
    }

    /// Whether a call can have this model or alias as its `context.model`.
    pub fn serves(&self, name: &str) -> bool {
        self.catalog.canonical(name) == name && !self.catalog.targets(name).is_empty()
    }
}

impl Inference for Gateway {
    fn serve<'a>(
        self: Arc<Self>,
        mut interaction: Interaction,
        principal: Principal,
        call: &'a Call,
        request: &'a InferenceCall,
    ) -> BoxFuture<'a, Reply> {
        Box::pin(async move {
            if request.api.is_listing() {
                let listing = Listing {
                    catalog: &self.catalog,
                    client: &self.services.client,
                };
                let models = listing.answer(&mut interaction, &principal, request).await;
                return interaction.finish(models).await;
            }
            let exchange = interaction.exchange().clone();
            let callee = ModelCall {
                catalog: &self.catalog,
                services: &self.services,
                authorizer: exchange.authorizer(),
                records: &exchange.catalog,
                clock: &*exchange.clock,
                principal: &principal,
                request,
                parsed: Some(Request::parse(request.clone(), self.catalog.mode)),
            };
            match callee.admit(&exchange, &mut interaction, call).await {
                Ok(call) => call.start(Arc::clone(&self.services), interaction).await,
                Err(failure) => {
                    interaction.used(0);
                    interaction.finish(Err(failure)).await
                }
            }
        })
    }
}
