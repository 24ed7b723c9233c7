//! Takes suspended grants out of force, and resumes keys and grants.
//!
//! A suspended grant keeps its file. The mesh loads it as a comment, so standbys, sidecars and remote
//! deciders need not know of suspensions, and the grant can still be listed and revoked.

use std::sync::Arc;

use kgents_api_keys::{Status, Suspension};
use kgents_engine::deciders::policy::Source;
use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_types::validate::invalid;
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Grant;
use super::viewer::Viewer;
use crate::context::{ADMINISTRATOR, mesh_decision};
use crate::review::{ReviewService, folder};

/// The body of `POST /v1/access/resume`. Exactly one field is set.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ResumeRequest {
    /// The id of a suspended API key or grant.
    pub id: Option<String>,
    /// Whether to resume all of them.
    pub all: bool,
}

/// The response to `POST /v1/access/resume`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResumedAccess {
    /// The ids of the API keys and grants that give access again.
    pub resumed: Vec<String>,
}

/// Replaces the text of each grant that `suspension` covers by one that permits nothing.
pub fn suspend_grants(sources: &mut [Source], suspension: &Suspension) {
    for source in sources {
        let grant = Grant::parse(&source.text);
        if let Some(grant) = grant.filter(|grant| !suspension.resumed.contains(&grant.id)) {
            source.text = grant.suspended_text(&source.text);
        }
    }
}

impl ReviewService {
    /// Resumes suspended keys and grants, and returns once they are in force.
    pub async fn resume(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        request: ResumeRequest,
    ) -> Result<ResumedAccess, Failure> {
        let context = &self.handles.context;
        let decision = context.administrator_decision(principal)?;
        // As for a new key or grant, an API key does not suffice.
        if !decision.allowed || principal.api_key().is_some() {
            interaction.set_decision(mesh_decision(false));
            let message = "only an administrator with a token can resume keys and grants";
            return Err(Failure::new(FailureKind::Denied, message).hint(ADMINISTRATOR));
        }
        interaction.set_decision(decision);
        if request.all == request.id.is_some() {
            return Err(invalid("give exactly one of `id` and `all`"));
        }
        let sources = Viewer::new(&self.handles, principal)?.sources()?;
        let grants = sources.iter().filter_map(Grant::in_source);
        let grants = grants.filter_map(|grant| grant.suspended.then_some(grant.id));
        let keys = self.handles.api_keys.list(context.now_ms()).into_iter();
        let keys = keys.filter_map(|key| (key.status == Status::Suspended).then_some(key.id));
        let mut resumed: Vec<String> = keys.chain(grants).collect();
        if let Some(id) = &request.id {
            resumed.retain(|suspended| suspended == id);
            if resumed.is_empty() {
                // The id is not quoted, in case the caller sent the key itself.
                let message = "no suspended key or grant has this ID";
                return Err(Failure::new(FailureKind::Refused, message)
                    .hint("see `kgents keys list` and `kgents access show`"));
            }
        }
        interaction.set_target(request.id.as_deref().unwrap_or("mesh:access"));
        interaction.set_operation(format!(
            "{} of the suspended keys and grants",
            resumed.len()
        ));
        context.exchange.intend(interaction).await?;
        let handles = Arc::clone(&self.handles);
        blocking(move || {
            handles.api_keys.resume(request.id.as_deref())?;
            folder::reload(&handles);
            Ok(ResumedAccess { resumed })
        })
        .await
    }
}
