//! Creates and deletes a Policy resource without a proposal.

use kgents_proposals::{Kind, Target, WriteError};
use serde_json::json;

use super::{Cluster, text_of};

impl Cluster {
    /// Deletes a resource as a server-side dry run.
    pub async fn check_deletion(&self, target: &Target) -> Result<(), WriteError> {
        let current = self.get(target).await?;
        self.apply(target, current, None, true).await?;
        Ok(())
    }

    /// Replaces the Cedar text `from` by `to`, whatever labels the resource has.
    pub async fn write_policy(
        &self,
        target: &Target,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<(), WriteError> {
        let current = self.get(target).await?;
        let cedar = current
            .as_ref()
            .map(|object| object.data.pointer("/spec/cedar"));
        let cedar = cedar.map(|text| text.and_then(|text| text.as_str()).unwrap_or_default());
        if cedar == to {
            return Ok(());
        }
        if cedar.is_some() && cedar != from {
            return Err(WriteError::Changed);
        }
        let from = current.as_ref().map(|object| text_of(object, Kind::Policy));
        let to = to.map(|text| json!({ "labels": null, "spec": { "cedar": text } }));
        let to = to.map(|resource| format!("{resource:#}\n"));
        self.write(target, from.as_deref(), to.as_deref()).await
    }
}
