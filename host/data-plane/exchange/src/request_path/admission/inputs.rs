//! Picks the ports that each admission step uses from the exchange.

use super::approval::Gate;
use super::budget::Reserver;
use super::conversation::Conversations;
use super::items::Items;
use super::owner::TaskOwners;
use super::policy::Authorizer;
use super::reflexes::Reflexes;
use super::target::Targets;
use crate::request_path::{Exchange, Interaction};

impl Exchange {
    /// The exchange's policies.
    pub fn authorizer(&self) -> Authorizer<'_> {
        Authorizer(&*self.policy)
    }

    pub(crate) fn reflexes(&self) -> Reflexes<'_> {
        Reflexes {
            interceptor: &*self.interceptor,
            budget: &*self.budget,
            audit: &*self.audit,
            catalog: &self.catalog,
            items: self.items(),
        }
    }

    pub(crate) fn targets(&self) -> Targets<'_> {
        Targets {
            router: &self.router,
            items: self.items(),
            control: &*self.control,
            metrics: &self.metrics,
        }
    }

    pub(super) fn task_owners(&self) -> TaskOwners<'_> {
        TaskOwners {
            catalog: &*self.catalog,
            control: &*self.control,
            clock: &*self.clock,
        }
    }

    pub(super) fn conversations(&self) -> Conversations<'_> {
        Conversations {
            catalog: &*self.catalog,
            upstream: &*self.upstream,
            role: self.delegation.role,
        }
    }

    pub(crate) fn items(&self) -> Items<'_> {
        Items {
            authorizer: self.authorizer(),
            catalog: &*self.catalog,
            upstream: &*self.upstream,
            cache: &self.0.tools,
            start_timeout: self.limits.answer,
        }
    }

    pub(crate) fn gate(&self) -> Gate<'_> {
        Gate {
            approvals: self.control.approvals(),
            calls: &self.delegation.calls,
            clock: &*self.clock,
            cluster: &self.cluster,
        }
    }

    pub(super) fn reserver<'a>(&'a self, interaction: &'a mut Interaction) -> Reserver<'a> {
        Reserver {
            audit: &*self.audit,
            cluster: &self.cluster,
            settings: &self.delegation.settings,
            context: &mut interaction.context,
            under_cap: &mut interaction.under_cap,
        }
    }
}
