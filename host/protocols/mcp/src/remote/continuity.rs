//! Keeps a legacy client from continuing in another upstream session than the one that has its
//! state.
//!
//! Only the process that the client talks to outlives a replica and its sidecar. So a result names
//! its upstream session, that process remembers it, and later requests carry it in
//! [`Client::upstream_sessions`]. A list leaves no state, so its result names none.

use tracing::debug;

use super::session::Session;
use super::{Remote, Server, delegated};
use crate::ask::Client;
use crate::digest::digest;
use crate::fault::Fault;
use crate::session_state::UpstreamSession;

impl Remote {
    /// Names the one chain of callers that this client serves. Each chain has sessions of its own.
    #[must_use]
    pub fn for_chain(self, chain: &str) -> Self {
        self.0.sessions.chain.get_or_init(|| chain.to_owned());
        self
    }
}

/// Names a client's session, if the client tracks sessions and the server has them.
pub(super) fn name(server: &Server, client: &Client, session: &Session) -> Option<UpstreamSession> {
    client.upstream_sessions.as_ref()?;
    let chain = server.sessions.chain.get().map_or("", String::as_str);
    Some(UpstreamSession {
        id: digest(&[session.id()?]),
        user: digest(&[chain, &client.session]),
        is_delegated: delegated::is_delegated(&client.session),
    })
}

/// Fails if the client has left state in another session than this one.
pub(super) fn check(server: &Server, client: &Client, session: &Session) -> Result<(), Fault> {
    let known = |named: &UpstreamSession| client.upstream_sessions.as_ref()?.get(&named.user);
    let named = name(server, client, session);
    if named.is_some_and(|named| known(&named).is_some_and(|id| *id != named.id)) {
        debug!("the upstream MCP session that has the client's state is gone");
        return Err(Fault::session_lost());
    }
    Ok(())
}
