//! Says who is behind a record. Sidecars choose the names in theirs, so readers keep parties apart.

use std::borrow::Cow;

use kgents_types::caller::{CallerRef, PrincipalKind};
use serde::Deserialize;

use crate::event::AgentAuditEvent;
use crate::record::Intent;

impl AgentAuditEvent {
    /// The party that controls the sidecar of an event: its namespace with a leading dot, or else its
    /// agent. A tenant can create any number of identities.
    pub fn reporter(&self) -> Option<&str> {
        self.sidecar_identity().map(owner)
    }

    /// The name of the identity whose sidecar recorded the event.
    pub(crate) fn sidecar_identity(&self) -> Option<&str> {
        // The nucleus accepts only the identity's name, a hyphen and eight bytes as a sidecar's id.
        let id = self.metadata.recorded_by.as_deref()?;
        Some(id.get(..id.len().saturating_sub(9)).unwrap_or(id))
    }

    /// The party that can cause any number of such events: the caller, named as by
    /// [`Self::reporter`], or the reporter if no caller is proven.
    pub fn party(&self) -> &str {
        let svid = self.spec.agent.svid.as_str();
        if svid.is_empty() || self.metadata.caller_unverified {
            return self.reporter().unwrap_or_default();
        }
        let agent = CallerRef::of(svid).filter(|id| id.kind() == PrincipalKind::Agent);
        agent.map_or(svid, |id| owner(id.name()))
    }

    /// The [`Intent::key`] of the intent that it completes.
    pub fn intent_key(&self) -> Cow<'_, str> {
        key(&self.metadata.name, self.metadata.recorded_by.as_deref())
    }
}

impl Intent {
    /// The sidecar that shipped it, as the nucleus's journal noted it.
    pub fn sidecar(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct Carried {
            sidecar: Option<Sidecar>,
        }
        #[derive(Deserialize)]
        struct Sidecar {
            id: String,
        }
        let carried: Carried = serde_json::from_str(self.carried.as_ref()?.get()).ok()?;
        Some(carried.sidecar?.id)
    }

    /// Its event's name with its sidecar, so that no other process can replace or complete it.
    pub fn key(&self) -> String {
        key(&self.event, self.sidecar().as_deref()).into_owned()
    }
}

fn owner(agent: &str) -> &str {
    let namespace = agent.rfind('.').and_then(|dot| agent.get(dot..));
    namespace.unwrap_or(agent)
}

fn key<'a>(event: &'a str, sidecar: Option<&str>) -> Cow<'a, str> {
    sidecar.map_or(event.into(), |id| [event, " ", id].concat().into())
}
