//! Reads Proposal resources, and writes their status.

use std::sync::Arc;

use kgents_kubernetes_api::readiness::Readiness;
use kgents_kubernetes_api::{kinds, request};
use kgents_proposals::{Author, Draft, Phase, Proposal, Proposals};
use kgents_types::error_chain;
use kube::Api;
use kube::api::{DynamicObject, ListParams, Patch, PatchParams};
use serde_json::{Value, json};

use super::Cluster;
use crate::review::error::Error;

/// Builds a Proposal resource's `status` from its proposal, or from the reason it was refused.
fn status(found: &Result<Arc<Proposal>, String>, generation: Option<i64>) -> Value {
    let (id, phase, risk, message) = match found {
        Ok(proposal) => (
            proposal.id.as_str(),
            proposal.phase,
            proposal.risk.as_ref().map_or("", |risk| &risk.level),
            proposal.steps.last().map_or("", |step| &step.message),
        ),
        Err(message) => ("", Phase::Failed, "", message.as_str()),
    };
    let readiness = match phase {
        Phase::Merged => Readiness::Ready,
        _ if phase.is_terminal() => Readiness::Stalled,
        _ => Readiness::Reconciling,
    };
    let conditions = readiness.conditions().iter().map(|(kind, status)| {
        json!({
            "type": kind, "status": status, "reason": phase, "message": message,
            "observedGeneration": generation,
        })
    });
    json!({
        "id": id, "phase": phase, "risk": risk, "message": message,
        "observedGeneration": generation, "conditions": conditions.collect::<Value>(),
    })
}

impl Cluster {
    /// Admits new Proposal resources, and updates the status of all of them.
    pub async fn sync(&self, proposals: &Proposals) {
        let mut problem = None;
        for namespace in &self.settings.proposals {
            problem = self
                .sync_namespace(proposals, namespace.get())
                .await
                .err()
                .map(|error| error.message)
                .or(problem);
        }
        if problem.is_some() && *self.problem.lock() != problem {
            tracing::warn!(problem, "cannot sync Proposals; retrying");
        }
        *self.problem.lock() = problem;
    }

    async fn sync_namespace(
        &self,
        proposals: &Proposals,
        namespace: &str,
    ) -> Result<(), kgents_kubernetes_api::Error> {
        let api = Api::<DynamicObject>::namespaced_with(
            self.client.clone(),
            namespace,
            &kinds::named("kgents.io", "v1", "Proposal", "proposals"),
        );
        let objects = request("list Proposals", api.list(&ListParams::default()))
            .await?
            .items;
        let known = proposals.list();
        for object in &objects {
            let found = match known
                .iter()
                .find(|proposal| proposal.source == object.metadata.uid)
            {
                Some(proposal) => Ok(Arc::clone(proposal)),
                // It has ended and was dropped, or was restored from a backup.
                None if object.data.pointer("/status/phase").is_some() => continue,
                None => self.admit(proposals, object, namespace).await,
            };
            let found = found.map_err(|error| error_chain(&error));
            let status = status(&found, object.metadata.generation);
            if object.data.get("status") != Some(&status) {
                let name = object.metadata.name.as_deref().unwrap_or_default();
                let patch = Patch::Merge(json!({ "status": status }));
                request(
                    "write the status of a Proposal",
                    api.patch_status(name, &PatchParams::default(), &patch),
                )
                .await?;
            }
        }
        let is_gone = |proposal: &&Arc<Proposal>| {
            proposal.source.is_some()
                && proposal.target.namespace.as_deref() == Some(namespace)
                && !objects
                    .iter()
                    .any(|object| object.metadata.uid == proposal.source)
        };
        for proposal in known
            .iter()
            .filter(|proposal| !proposal.phase.is_terminal())
            .filter(is_gone)
        {
            // A proposal that is already merging cannot be rejected, and runs to completion.
            let _ = proposals
                .reject(&proposal.id, &proposal.proposer, "its resource was deleted")
                .await;
        }
        Ok(())
    }

    /// Creates the proposal for a resource. RBAC has already permitted it, and an admission policy
    /// has checked its `proposer` and `groups`, so only Cedar `forbid` policies apply.
    async fn admit(
        &self,
        proposals: &Proposals,
        object: &DynamicObject,
        namespace: &str,
    ) -> Result<Arc<Proposal>, Error> {
        let mut spec = object
            .data
            .get("spec")
            .and_then(Value::as_object)
            .cloned()
            .unwrap_or_default();
        let user = spec
            .remove("proposer")
            .and_then(|user| user.as_str().map(str::to_owned))
            .unwrap_or_default();
        let groups: Option<Vec<String>> =
            serde_json::from_value(spec.remove("groups").unwrap_or_default())?;
        let mut draft: Draft = serde_json::from_value(spec.into())?;
        if draft
            .target
            .namespace
            .get_or_insert_with(|| namespace.to_owned())
            != namespace
        {
            return Err(Error::OtherNamespace);
        }
        let principal = self.proposer(&user, groups, &draft.target).await?;
        let uid = object.metadata.uid.clone().unwrap_or_default();
        let id = format!("p-{}", uid.rsplit('-').next().unwrap_or_default());
        let author = Author {
            proposer: principal.svid().to_owned(),
            tenant: self.handles.tenant(namespace),
            source: Some(uid),
        };
        proposals
            .create(id, draft, author)
            .await
            .map_err(Error::Refused)
    }
}
