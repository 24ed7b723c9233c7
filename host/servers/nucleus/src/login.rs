//! Opens users' connections to MCP servers, and sets up single sign-on.

use super::{Error, Settings, State};
use kgents_identity::Issuer;
use kgents_login::single_sign_on::SingleSignOn;
use kgents_login::{Connections, LoginRoutes, connections};
use kgents_ports::clock::Clock;
use kgents_ports::{Action, Catalog, Policy, PolicyRequest, Resource};
use std::sync::Arc;

pub(super) fn open(
    settings: &Settings,
    state: &State,
    issuer: Option<&Arc<Issuer>>,
    identity: Arc<dyn kgents_ports::Identity>,
    clock: &Arc<dyn Clock>,
) -> Result<(Arc<Connections>, Arc<LoginRoutes>), Error> {
    let own = connections::Settings {
        base_url: settings.reached_at.clone(),
        trust_domain: settings.trust_domain.clone(),
        user_prefixes: settings.reserved_prefixes(),
        upstreams: settings.allow.clone(),
        webhooks: settings.notify.clone(),
        connect_timeout: settings.timeouts.connect,
    };
    let connections = Connections::open(
        &settings.state.documents(),
        own,
        list_check(state),
        Arc::clone(clock),
    );
    let connections = Arc::new(connections.map_err(Error::Connections)?);
    let sign_on = settings
        .sign_on
        .clone()
        .zip(issuer.cloned())
        .map(|(sign_on, issuer)| {
            let authority = Arc::clone(&state.authority);
            SingleSignOn::new(sign_on, issuer, authority, identity, Arc::clone(clock))
        });
    let sign_on = sign_on.transpose().map_err(Error::Tls)?;
    let routes = LoginRoutes::new(sign_on, Arc::clone(&connections));
    Ok((connections, Arc::new(routes)))
}

fn list_check(state: &State) -> connections::ListCheck {
    let catalog = Arc::clone(&state.catalog);
    let policies = Arc::clone(&state.policies);
    Box::new(move |user, name| {
        let directory = catalog.directory();
        let Some(server) = directory.agent(name) else {
            return Ok(false);
        };
        let request = PolicyRequest::new(Action::List, Resource::Agent(server));
        let decisions = policies.judge(user, &[request])?;
        Ok(decisions.first().is_some_and(|decision| decision.allowed))
    })
}
