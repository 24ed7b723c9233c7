//! Splits a packed application into one application for each component.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::app::{App, Packed};
use crate::error::AppError;

/// The key in a lock's metadata for `artifact_per_component` of `[application.tool.kgents]`.
pub(crate) const ARTIFACT_PER_COMPONENT: &str = "kgents_artifact_per_component";

impl Packed {
    /// Returns each component as an application of its own, by id, if the manifest sets
    /// `artifact_per_component`. Each has only the routes, variables and blobs that it uses.
    ///
    /// Fails if a component cannot run alone, because it calls another.
    pub fn per_component(&self) -> Result<BTreeMap<String, Packed>, AppError> {
        if !self.lock.metadata.contains_key(ARTIFACT_PER_COMPONENT) {
            return Ok(BTreeMap::new());
        }
        let ids = self.lock.components.iter().map(|component| &component.id);
        ids.map(|id| Ok((id.clone(), self.only(id)?))).collect()
    }

    fn only(&self, id: &str) -> Result<Packed, AppError> {
        let app = App::open(self, &[id.to_owned()])?;
        let templates = app.components.iter().flat_map(|component| {
            let variables = component.variables.values();
            variables.chain(&component.allowed_outbound_hosts)
        });
        let variables: BTreeSet<&str> = templates
            .flat_map(|template| template.variables())
            .collect();
        let Packed {
            mut lock,
            mut blobs,
        } = self.clone();
        lock.metadata.remove(ARTIFACT_PER_COMPONENT);
        lock.variables
            .retain(|name, _| variables.contains(name.as_str()));
        lock.components.retain(|component| component.id == id);
        lock.triggers.retain(|trigger| {
            trigger
                .trigger_config
                .get("component")
                .and_then(Value::as_str)
                == Some(id)
        });
        lock.normalize();
        let contents = lock.components.iter().flat_map(|component| {
            let files = component.files.iter().map(|file| &file.content);
            files.chain([&component.source.content])
        });
        let digests: BTreeSet<&String> = contents
            .filter_map(|content| content.digest.as_ref())
            .collect();
        blobs.retain(|digest, _| digests.contains(&digest.to_string()));
        Ok(Packed { lock, blobs })
    }
}
