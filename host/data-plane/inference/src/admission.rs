//! A model call's part of the exchange's admission sequence: its models, their policies and its
//! reservation.

use std::sync::Arc;

use kgents_directory::Agent;
use kgents_exchange::{
    Admission, Admitted, AuditContext, Authorizer, Callee, Exchange, Interaction, Refusal, Reserver,
};
use kgents_ports::clock::Clock;
use kgents_ports::principal::Principal;
use kgents_ports::{PolicyDecision, PolicyRequest, Verdict, bug};
use kgents_types::spelling::similar;
use kgents_types::{Failure, FailureKind, InferenceCall, Operation};

use crate::call::{Call, Services};
use crate::candidates::{Candidate, Offer};
use crate::catalog::{Catalog, Target, regions};
use crate::owners::{Found, Owned};
use crate::request::Request;
use crate::stored;

/// A model call that is not admitted yet.
pub(crate) struct ModelCall<'a> {
    pub catalog: &'a Catalog,
    pub services: &'a Services,
    pub authorizer: Authorizer<'a>,
    /// Has the owners of the ids that providers have issued.
    pub records: &'a Arc<dyn kgents_ports::Catalog>,
    pub clock: &'a dyn Clock,
    pub principal: &'a Principal,
    pub request: &'a InferenceCall,
    /// The request as it arrived, parsed. Resolving the call takes it.
    pub parsed: Option<Result<Request, Failure>>,
}

/// The models that may get a request.
pub(crate) struct Models {
    request: Request,
    /// The model or alias that the caller asked for.
    name: String,
    offers: Vec<Offer>,
}

impl ModelCall<'_> {
    /// Runs the admission sequence, and records a refusal.
    pub async fn admit(
        mut self,
        exchange: &Exchange,
        interaction: &mut Interaction,
        call: &kgents_types::Call,
    ) -> Result<Call, Failure> {
        match exchange
            .admit(interaction, self.principal, call, &mut self)
            .await
        {
            Ok(Admission::Admitted(Admitted {
                target,
                reserved: Some((candidates, limit)),
                ..
            })) => Ok(Call {
                request: target.request,
                name: target.name,
                candidates,
                limit,
            }),
            // A model call is never held for approval, or exempt from the budget.
            Ok(_) => Err(bug()),
            Err(refusal) => Err(interaction.refuse(refusal)),
        }
    }

    fn check(
        &self,
        context: &AuditContext,
        model: &str,
        region: Option<&str>,
    ) -> Result<PolicyDecision, Refusal> {
        let request = PolicyRequest::for_model(model, region);
        self.authorizer
            .check(context, self.principal, request, model)
    }

    /// Keeps the providers in whose region the caller may use all models that the request names.
    /// Returns the first decision that allows, or else the first refusal.
    fn keep_permitted_regions(
        &self,
        context: &AuditContext,
        models: &mut Models,
    ) -> Result<PolicyDecision, Refusal> {
        let check = |region: Option<&str>| -> Result<PolicyDecision, Refusal> {
            let decision = self.check(context, &models.name, region)?;
            for model in &models.request.named.models {
                self.check(context, self.catalog.canonical(model), region)?;
            }
            Ok(decision)
        };
        let mut results = Vec::new();
        for region in regions(models.offers.iter().map(|offer| &offer.target)) {
            let result = check(region.as_deref());
            if result.is_err() {
                tracing::debug!(event = %context.event, region, "skipping the providers of a region in which the model is denied");
                models
                    .offers
                    .retain(|offer| offer.target.provider.region != region);
            }
            results.push(result);
        }
        let best = results.into_iter().min_by_key(Result::is_err);
        best.ok_or_else(|| bug())?
    }
}

impl Callee for ModelCall<'_> {
    type Target = Models;
    /// The candidates, and the budget's limit on the output.
    type Reserved = (Vec<Candidate>, Option<u64>);

    fn is_failover(&self) -> bool {
        false
    }

    fn agent(_models: &Models) -> Option<&Arc<Agent>> {
        None
    }

    fn model(&self) -> Option<String> {
        let request = self.parsed.as_ref()?.as_ref().ok()?;
        Some(self.catalog.canonical(&request.model).to_owned())
    }

    async fn resolve(
        &mut self,
        context: &mut AuditContext,
        verdict: &Verdict,
    ) -> Result<Models, Refusal> {
        let mut request = self.parsed.take().ok_or_else(|| bug())??;
        if let Some(Operation::Infer(changed)) =
            verdict.changed.as_ref().map(|call| &call.operation)
        {
            let had_cap = request.cap().is_some();
            request = Request::parse(changed.clone(), self.catalog.mode)?;
            request.is_cap_added = !had_cap && request.cap().is_some();
        }
        let providers = &self.catalog.providers;
        let is_shared = |id: &str| providers.iter().any(|provider| provider.shares(id));
        let finding = self
            .services
            .owners
            .find(self.records, self.principal, &request, is_shared);
        let Found {
            owned,
            taken,
            sizes,
        } = finding.await?;
        let name = if request.call.api.is_stored_response() {
            let state = owned.values().flat_map(Owned::values).flatten().next();
            state.map(|state| state.model.clone()).ok_or_else(|| {
                let message = "no response to you has this id";
                Refusal::by_rule(
                    "ownership",
                    Failure::new(FailureKind::TaskNotFound, message),
                )
            })?
        } else {
            self.catalog.canonical(&request.model).to_owned()
        };
        let targets = self.catalog.targets(&name);
        // An unknown model name is arbitrary caller text, so it stays out of the audit trail.
        if let Some(first) = targets.first() {
            context.set_target(format!("model:{name}"));
            context.set_inference(kgents_audit::Inference {
                model: first.model.clone(),
                alias: first.is_aliased.then(|| name.clone()),
                ..Default::default()
            });
        }
        let caller = stored::caller(self.principal);
        let taken = Arc::new(taken);
        let named = request.named.models.iter();
        let named: Vec<_> = named
            .map(|model| self.catalog.canonical(model).to_owned())
            .collect();
        let offer = |target: Target| {
            let scope = (
                caller.clone(),
                target.provider.name.clone(),
                target.model.clone(),
            );
            let provider = &target.provider.name;
            let ids = owned.get(provider).into_iter().flat_map(Owned::keys);
            Offer {
                owned: ids.cloned().collect(),
                sizes: sizes.get(provider).cloned().unwrap_or_default(),
                taken: Arc::clone(&taken),
                named: named.clone(),
                precedent: self.services.prefixes.find(&scope, &request.prompt),
                scope,
                target,
            }
        };
        let offers = targets.into_iter().map(offer).collect();
        Ok(Models {
            request,
            name,
            offers,
        })
    }

    /// Keeps the models that the caller may use. The permission for an alias covers its models,
    /// except those that a policy forbids. Each further model needs its own.
    fn authorize(
        &self,
        context: &AuditContext,
        models: &mut Models,
    ) -> Result<PolicyDecision, Refusal> {
        let api = self.request.api;
        let is_served = !models.offers.is_empty();
        models.offers.retain(|offer| {
            // `shared_ids` lets a caller continue a response, but not read or delete it.
            offer.target.provider.is_anthropic == api.is_anthropic()
                && (!api.is_stored_response() || !offer.owned.is_empty())
        });
        let mut decision = self.keep_permitted_regions(context, models)?;
        let Models { name, offers, .. } = models;
        let Some(first) = offers.first().map(|offer| offer.target.clone()) else {
            let mut meant = similar(name, self.catalog.names()).into_iter();
            let may_use = |model: &str| {
                let regions = regions(&self.catalog.targets(model));
                regions
                    .iter()
                    .any(|region| self.check(context, model, region.as_deref()).is_ok())
            };
            let meant = meant.find(|model| !is_served && may_use(model));
            return Err(Refusal::new(
                decision,
                unserved(name, is_served).suggesting(meant),
            ));
        };
        if first.is_aliased {
            let requests: Vec<_> = offers
                .iter()
                .map(|offer| &offer.target)
                .map(|target| {
                    PolicyRequest::for_model(&target.model, target.provider.region.as_deref())
                })
                .collect();
            let decisions = self.authorizer.evaluate_all(self.principal, &requests);
            let decisions = decisions.map_err(|failure| Refusal::new(decision.clone(), failure))?;
            let mut decisions = decisions.into_iter();
            offers.retain(|_| {
                decisions
                    .next()
                    .is_some_and(|decision| decision.allowed || &*decision.policy == "default-deny")
            });
            if offers.is_empty() {
                decision = self.check(context, &first.model, first.provider.region.as_deref())?;
            }
        }
        Ok(decision)
    }

    fn reserve(
        &self,
        reserver: Reserver<'_>,
        models: &Models,
    ) -> impl Future<Output = Result<Self::Reserved, Refusal>> + Send {
        self.services.reservations.reserve(
            reserver,
            self.clock,
            self.principal,
            &models.request,
            &models.offers,
        )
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
    .hint("add it to the `models` of one of the `providers` in mesh.yaml")
}
