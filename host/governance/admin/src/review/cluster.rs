//! Reviews, writes and verifies proposal targets that are Kubernetes resources.
//!
//! A target's text is its labels and spec as JSON, a Deployment's number of pods, or the image of its
//! first container. Writes carry the resource version, so a concurrent change is never overwritten.

mod policy;
mod proposer;
mod resources;

use std::sync::Arc;
use std::time::Duration;

use kgents_authorization::{PolicySources, Scope};
use kgents_config::kubernetes::Kubernetes;
use kgents_engine::deciders::policy::Source;
use kgents_kubernetes_api::{Client, kinds, request};
use kgents_proposals::{Effect, Kind, Proposal, Review, Target, WriteError};
use kube::Api;
use kube::api::{ApiResource, DeleteParams, DynamicObject, PostParams, Preconditions};
use serde_json::{Value, json};

use crate::review::Handles;
use crate::review::checks::{self, check};
use crate::review::error::Error;

/// How long to wait for a rollout, or for the controller to activate a resource.
const VERIFY_WAIT: Duration = Duration::from_secs(300);
/// A write is retried, since a controller's status update also causes a conflict.
const WRITE_ATTEMPTS_MAX: u32 = 3;
const IMAGE: &str = "/spec/template/spec/containers/0/image";

pub(crate) struct Cluster {
    handles: Arc<Handles>,
    client: Client,
    settings: Kubernetes,
    /// The last failure to read Proposals, so that it is logged once.
    problem: parking_lot::Mutex<Option<String>>,
}

impl Cluster {
    pub async fn connect(
        handles: &Arc<Handles>,
    ) -> Result<Option<Self>, kgents_kubernetes_api::Error> {
        let Some(settings) = handles.kubernetes.clone() else {
            return Ok(None);
        };
        let client = kgents_kubernetes_api::connect(None).await?;
        Ok(Some(Self {
            handles: Arc::clone(handles),
            client,
            settings,
            problem: Default::default(),
        }))
    }

    fn api(&self, target: &Target) -> Result<(Api<DynamicObject>, ApiResource), Error> {
        let namespace = target.namespace.as_deref().unwrap_or_default();
        if !self
            .settings
            .proposals
            .iter()
            .any(|known| known.get() == namespace)
        {
            return Err(Error::NamespaceOff(namespace.to_owned()));
        }
        let own = kinds::ALL
            .into_iter()
            .map(kinds::resource)
            .find(|resource| resource.kind == format!("{:?}", target.kind));
        let resource = own.unwrap_or_else(kinds::deployments);
        Ok((
            Api::namespaced_with(self.client.clone(), namespace, &resource),
            resource,
        ))
    }

    async fn get(&self, target: &Target) -> Result<Option<DynamicObject>, Error> {
        request(
            &format!("read {target}"),
            self.api(target)?.0.get_opt(&target.name),
        )
        .await
        .map_err(Error::Kubernetes)
    }

    /// Updates `current` to the text `to`, and returns the resulting object.
    async fn apply(
        &self,
        target: &Target,
        current: Option<DynamicObject>,
        to: Option<&str>,
        dry_run: bool,
    ) -> Result<Option<DynamicObject>, Error> {
        let (api, resource) = self.api(target)?;
        let what = format!("change {target}");
        let parameters = PostParams {
            dry_run,
            field_manager: Some("kgents-proposals".to_owned()),
        };
        let is_deployment = matches!(target.kind, Kind::Scale | Kind::Image);
        let result = match (current, to) {
            (None, _) | (_, None) if is_deployment => {
                return Err(Error::NoDeployment(target.clone()));
            }
            (None, None) => Ok(None),
            (Some(current), None) => {
                let preconditions = Some(Preconditions {
                    resource_version: current.metadata.resource_version,
                    uid: None,
                });
                request(
                    &what,
                    api.delete(
                        &target.name,
                        &DeleteParams {
                            dry_run,
                            preconditions,
                            ..DeleteParams::default()
                        },
                    ),
                )
                .await
                .map(|_| None)
            }
            (None, Some(text)) => request(
                &what,
                api.create(
                    &parameters,
                    &with_text(
                        DynamicObject::new(&target.name, &resource),
                        target.kind,
                        text,
                    )?,
                ),
            )
            .await
            .map(Some),
            (Some(current), Some(text)) => request(
                &what,
                api.replace(
                    &target.name,
                    &parameters,
                    &with_text(current, target.kind, text)?,
                ),
            )
            .await
            .map(Some),
        };
        result.map_err(Error::Kubernetes)
    }

    pub async fn review(&self, proposal: &Proposal) -> Result<Review, Error> {
        let target = &proposal.target;
        let content = proposal.content.as_deref();
        if proposal.tests.is_some() {
            return Err(Error::TestsInKubernetes);
        }
        let current = self.get(target).await?;
        crate::review::origin::require_own(&self.handles, target, None, current.is_some())?;
        let examples_before = reflex_examples(current.as_ref(), target.kind);
        let before = current.as_ref().map(|object| text_of(object, target.kind));
        let mut checks: Vec<_> = content
            .iter()
            .map(|text| check("resource", checks::resource(&self.handles, target, text)))
            .collect();
        let wanted = content
            .map(|text| wanted_text(target.kind, text))
            .transpose()?;
        let applied = self.apply(target, current, wanted.as_deref(), true).await;
        checks.push(check(
            "server-side dry run",
            applied.as_ref().map(|_| "accepted"),
        ));
        if target.kind == Kind::Policy {
            let handles = Arc::clone(&self.handles);
            let changed = self.policy_set(target, content);
            let checking = tokio::task::spawn_blocking(move || {
                match crate::review::replay::candidate(&handles, changed) {
                    Ok(policies) => checks::replay(&handles, &policies),
                    Err(error) => check("policies", Err::<&str, _>(error)),
                }
            });
            checks.push(checking.await?);
        }
        let applied = applied.ok().flatten();
        // A reflex's examples run only after the merge, so added ones do not lower the risk.
        let removed =
            examples_before.saturating_sub(reflex_examples(applied.as_ref(), target.kind));
        Ok(Review {
            before,
            after: applied.map(|object| text_of(&object, target.kind)),
            checks,
            effect: Effect {
                tests: crate::review::coverage::net(0, removed),
                ..Effect::default()
            },
        })
    }

    /// The policies of the target's namespace, after the change.
    fn policy_set(&self, target: &Target, content: Option<&str>) -> PolicySources {
        let name = target.namespace.clone().unwrap_or_default();
        let namespace = Some((
            if name == self.settings.namespace.get() {
                Scope::Mesh
            } else {
                Scope::Tenant(name.clone())
            },
            name,
        ));
        let others = self
            .handles
            .policies
            .sources()
            .into_iter()
            .filter(|set| set.namespace == namespace)
            .flat_map(|set| set.sources);
        let own = content.map(|text| Source {
            name: target.name.clone(),
            text: text.to_owned(),
        });
        PolicySources {
            sources: others
                .filter(|source| source.name != target.name)
                .chain(own)
                .collect(),
            namespace,
        }
    }

    pub async fn write(
        &self,
        target: &Target,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<(), WriteError> {
        let mut attempt = 1;
        loop {
            let current = self.get(target).await?;
            let text = current.as_ref().map(|object| text_of(object, target.kind));
            if text.as_deref() == to {
                return Ok(());
            }
            if text.as_deref() != from {
                return Err(WriteError::Changed);
            }
            match self.apply(target, current, to, false).await {
                Ok(_) => return Ok(()),
                Err(error) if attempt == WRITE_ATTEMPTS_MAX => return Err(error.into()),
                Err(_) => tracing::debug!(%target, attempt, "retrying a write to Kubernetes"),
            }
            attempt += 1;
        }
    }

    pub async fn verify(&self, proposal: &Proposal) -> Result<(), Error> {
        let deadline = tokio::time::Instant::now() + VERIFY_WAIT;
        while proposal.after.is_some() {
            let verdict = self
                .get(&proposal.target)
                .await
                .ok()
                .flatten()
                .and_then(|object| verdict(&object));
            if let Some(verdict) = verdict {
                return verdict;
            }
            if tokio::time::Instant::now() >= deadline {
                return Err(Error::NotReady {
                    target: proposal.target.clone(),
                    seconds: VERIFY_WAIT.as_secs(),
                });
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    }
}

fn reflex_examples(object: Option<&DynamicObject>, kind: Kind) -> usize {
    object
        .filter(|_| kind == Kind::Reflex)
        .and_then(|object| object.data.pointer("/spec/examples")?.as_array())
        .map_or(0, Vec::len)
}

/// A proposal's content in the form of [`text_of`].
fn wanted_text(kind: Kind, content: &str) -> Result<String, Error> {
    let resource: Value = match kind {
        Kind::Scale | Kind::Image => return Ok(content.to_owned()),
        Kind::Policy => json!({ "spec": { "cedar": content } }),
        _ => kgents_config::read::parse(content).map_err(Error::mistakes)?,
    };
    Ok(
        json!({ "labels": resource.pointer("/metadata/labels"), "spec": resource.get("spec") })
            .to_string(),
    )
}

fn text_of(object: &DynamicObject, kind: Kind) -> String {
    match kind {
        Kind::Scale => format!(
            "{}\n",
            object
                .data
                .pointer("/spec/replicas")
                .unwrap_or(&Value::Null)
        ),
        Kind::Image => format!(
            "{}\n",
            object
                .data
                .pointer(IMAGE)
                .and_then(Value::as_str)
                .unwrap_or_default()
        ),
        _ => format!(
            "{:#}\n",
            json!({ "labels": object.metadata.labels, "spec": object.data.get("spec") })
        ),
    }
}

fn with_text(mut object: DynamicObject, kind: Kind, text: &str) -> Result<DynamicObject, Error> {
    let (pointer, value) = match kind {
        Kind::Scale => (
            "/spec/replicas",
            text.trim()
                .parse::<u16>()
                .map_err(|_| Error::NotPodCount)?
                .into(),
        ),
        Kind::Image => (IMAGE, text.trim().into()),
        _ => {
            let parts: Value = serde_json::from_str(text)?;
            object.metadata.labels = parts
                .get("labels")
                .and_then(|labels| serde_json::from_value(labels.clone()).ok());
            ("", json!({ "spec": parts.get("spec") }))
        }
    };
    *object.data.pointer_mut(pointer).ok_or(Error::NoSuchField)? = value;
    Ok(object)
}

/// Whether an object's current generation is in force; `None` while that is undecided.
fn verdict(object: &DynamicObject) -> Option<Result<(), Error>> {
    let number = |pointer: &str| object.data.pointer(pointer).and_then(Value::as_i64);
    if number("/status/observedGeneration") != object.metadata.generation {
        return None;
    }
    for condition in object.data.pointer("/status/conditions")?.as_array()? {
        let text = |name: &str| {
            condition
                .get(name)
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        match (text("type"), text("status")) {
            ("Valid" | "Progressing", "False") => {
                return Some(Err(Error::Condition(text("message").to_owned())));
            }
            ("InForce", "True") => return Some(Ok(())),
            _ => {}
        }
    }
    let wanted = number("/spec/replicas")?;
    ["replicas", "updatedReplicas", "availableReplicas"]
        .iter()
        .all(|name| number(&format!("/status/{name}")).unwrap_or(0) == wanted)
        .then_some(Ok(()))
}
