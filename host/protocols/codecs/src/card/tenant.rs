//! Tenants: several agents at one URL, distinguished by a name in each request. The tenant is
//! part of an agent's address; callers cannot choose another.
//! Source: A2A 1.0.1, AgentInterface.tenant.

use kgents_types::validate::invalid;
use kgents_types::{Binding, Dialect, Failure, json};

use crate::card::Card;
use crate::card::interface::Interface;
use crate::query;

impl Card {
    /// Checks that `tenant` is the tenant of the interface that serves gRPC calls to this agent.
    pub fn check_tenant(&self, tenant: &str) -> Result<(), Failure> {
        let interface = self.interface_for(Dialect::Protobuf);
        if interface.is_some_and(|interface| interface.tenant.as_deref() == Some(tenant)) {
            return Ok(());
        }
        let tenant = json::clip(tenant, 64);
        let message = format!("`tenant`: the agent's card has no tenant `{tenant}`");
        Err(invalid(message)
            .hint("use the agent's name alone; register other tenants with their own cards"))
    }
}

impl Interface {
    /// Returns the request URL. With HTTP+JSON the tenant is part of the path.
    #[must_use]
    pub fn address(&self) -> String {
        let mut url = self.url.clone();
        if let (Binding::HttpJson, Some(tenant)) = (self.binding, &self.tenant) {
            url.truncate(url.trim_end_matches('/').len());
            url.push('/');
            query::encode_into(&mut url, tenant);
        }
        url
    }
}
