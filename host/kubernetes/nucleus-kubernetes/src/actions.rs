//! Performs the Kubernetes actions of reflexes, with the nucleus's ServiceAccount.

use futures_util::future::BoxFuture;
use kgents_client::sync::Kind;
use kgents_engine::reflexes::kubernetes::Operation;
use kgents_kubernetes_api::events::{Events, Report, reference};
use kgents_kubernetes_api::{Client, Error, kinds, request};
use kgents_reflex_host::cluster::{ClusterAction, ClusterActions};
use kgents_types::{Failure, FailureKind};
use kube::Api;
use kube::api::{DynamicObject, Patch, PatchParams};
use serde_json::json;

const MANAGER: &str = "kgents-reflex";

pub(crate) struct Actions {
    client: Client,
    events: Events,
}

impl Actions {
    pub fn new(client: Client) -> Self {
        Self {
            events: Events::new(client.clone(), MANAGER),
            client,
        }
    }

    async fn run(&self, action: &ClusterAction<'_>) -> Result<(), Error> {
        let namespace = action.namespace;
        let agent = action.agent;
        let api = |resource| {
            Api::<DynamicObject>::namespaced_with(self.client.clone(), namespace, resource)
        };
        let deployments = kinds::deployments();
        let cards = kinds::resource(Kind::AgentCard);
        let parameters = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        match action.operation {
            Operation::Scale { replicas } => {
                let patch = Patch::Merge(json!({ "spec": { "replicas": replicas } }));
                let what = format!("scale the Deployment {namespace}/{agent}");
                let api = api(&deployments);
                request(&what, api.patch_scale(agent, &parameters, &patch)).await?;
            }
            Operation::Annotate { key, value } => {
                let patch = Patch::Merge(json!({ "metadata": { "annotations": { key: value } } }));
                let what = format!("annotate the Deployment {namespace}/{agent}");
                request(&what, api(&deployments).patch(agent, &parameters, &patch)).await?;
            }
            Operation::Event {
                reason,
                text,
                warning,
            } => {
                let what = format!("read the AgentCard {namespace}/{agent}");
                let card = request(&what, api(&cards).get(agent)).await?;
                let report = Report {
                    about: reference(&cards, namespace, agent, card.metadata.uid),
                    is_warning: *warning,
                    reason: reason.clone(),
                    message: text.clone(),
                };
                self.events.record(action.reflex, &report).await?;
            }
        }
        Ok(())
    }
}

impl ClusterActions for Actions {
    fn perform<'a>(&'a self, action: ClusterAction<'a>) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.run(&action).await.map_err(|error| match error.reason {
                Error::FORBIDDEN => Failure::new(
                    FailureKind::Denied,
                    format!(
                        "{error}; add `{}` to the chart's `reflexes.namespaces`",
                        action.namespace
                    ),
                ),
                Error::UNAVAILABLE => Failure::new(FailureKind::Unavailable, error.message),
                _ => Failure::new(FailureKind::Refused, error.message),
            })
        })
    }
}
