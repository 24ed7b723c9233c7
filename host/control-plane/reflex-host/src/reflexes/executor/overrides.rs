//! Sets the rate limits and health marks that a reflex requests.

use super::{Executor, length};
use crate::reflexes::deployed::{Deployed, Now, Refusal};
use crate::reflexes::limits::{Allowance, Origin, Scope};
use crate::reflexes::rule::status;
use kgents_directory::Directory;
use kgents_engine::reflexes::{self as wit, Manifest};
use kgents_ports::lineage::Lineage;
use kgents_registry::health::Mark;
use std::sync::Arc;

impl Executor {
    pub(super) fn limit(
        &self,
        reflex: &Deployed,
        manifest: &Manifest,
        now: Now,
        place: usize,
        limit: &wit::Limit,
    ) -> Result<(), Refusal> {
        let origin = Origin {
            reflex: Arc::clone(&reflex.name),
            place,
        };
        let scope = Scope {
            agent: limit.agent.clone(),
            caller: limit.caller.clone(),
        };
        let allowance = match &limit.allowance {
            wit::Allowance::Factor(factor) => Allowance::Factor(*factor),
            wit::Allowance::Rate(rate) => Allowance::Rate {
                requests: rate.requests,
                per: length("limit.per", rate.per)?,
                burst: rate.burst,
            },
        };
        let lasts = length("limit.for", limit.lasts)?;
        let is_active = || reflex.is_active(&manifest.version);
        self.limits
            .set(&origin, &scope, allowance, lasts, now.steady, is_active)
            .map_err(|full| Refusal::new(full.to_string()))
    }

    pub(super) fn mark(
        &self,
        reflex: &Deployed,
        manifest: &Manifest,
        now: Now,
        mark: &wit::Mark,
        directory: &Directory,
        lineage: &Lineage,
    ) {
        let (Some(agent), Some(health)) = (directory.agent(&mark.agent), &self.health) else {
            return;
        };
        let lasts = length("mark.for", mark.lasts).unwrap_or_default();
        health.mark(
            agent,
            Mark {
                status: status(mark.status),
                reason: mark.reason.clone(),
                until: now.steady.saturating_add(lasts),
                reflexes: lineage.clone(),
                is_from_tenant: reflex.tenant().is_some(),
            },
            || reflex.is_active(&manifest.version),
        );
    }
}
