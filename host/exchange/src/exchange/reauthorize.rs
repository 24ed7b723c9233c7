//! Re-authorizes long-lived MCP subscriptions, which can outlive a token or a policy.

use super::audit_context::AuditContext;
use super::{Exchange, Peer};
use crate::ports::Action;
use kgents_types::{Call, Failure, Operation};
use std::time::Duration;

/// How often it is looked while nothing is told. That costs little: a token that is remembered
/// is found again, and numbers are compared.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// On what it rests that a caller may listen.
pub(super) struct StreamAuthorization {
    exchange: Exchange,
    peer: Option<Peer>,
    token: Option<String>,
    /// The policies and agents by which it was judged last.
    judged: (u64, u64),
}

impl StreamAuthorization {
    /// Of a call that listens; none of others, which have an end.
    pub fn of(
        exchange: &Exchange,
        call: &Call,
        peer: Option<&Peer>,
        token: Option<String>,
    ) -> Option<Self> {
        match &call.operation {
            Operation::Mcp(asked) if asked.listens() => Some(Self {
                exchange: exchange.clone(),
                peer: peer.cloned(),
                token,
                judged: in_force(exchange),
            }),
            _ => None,
        }
    }

    /// Fails when the caller may not listen any more. Policies are asked after a change alone.
    pub fn check(&mut self, case: &mut AuditContext) -> Result<(), Failure> {
        let exchange = &self.exchange;
        let mut who = exchange.identify(self.peer.as_ref(), self.token.as_deref())?;
        if let Some(class) = case.who.as_ref().and_then(|who| who.data_class()) {
            who = who.declaring(class);
        }
        let now = in_force(exchange);
        if now == self.judged {
            return Ok(());
        }
        let agent = exchange.router.by_name(&case.target)?.0;
        exchange.authorize_agent(case, &who, &agent, Action::Invoke)?;
        self.judged = now;
        Ok(())
    }
}

/// Numbers, one of which is another one after a change of policies or agents.
fn in_force(exchange: &Exchange) -> (u64, u64) {
    let agents = exchange.evidence.directory().revision;
    (exchange.policy.generation(), agents)
}
