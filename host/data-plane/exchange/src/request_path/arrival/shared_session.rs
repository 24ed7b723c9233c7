//! Refuses a stale chain in an MCP session that an agent shares between its users.
//!
//! Many MCP clients fix their HTTP headers when they connect. A session that was opened during one
//! user's request then sends that user's chain with the calls of all others. A session per request
//! sends the same bytes. So a session is suspect only until its header changes, or its agent opens
//! a session at the same path with another chain.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kgents_mcp::exchange_adapter::REFUSED_ITEM;
use kgents_mcp::{Opening, SessionState};
use kgents_ports::delegation::{OpenCall, Role, Token};
use kgents_ports::lineage::Lineage;
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, FailureKind, Operation};
use tokio::sync::watch;

use crate::request_path::response::reauthorize::Credential;
use crate::request_path::{Exchange, InboundCall, Refusal, Reply};

/// How long a suspect call waits for the other request's session. Some clients give up after 5 s.
const WAIT: Duration = Duration::from_secs(3);
/// The most pairs of agent and path that are remembered.
const PATTERNS_MAX: usize = 16_384;

/// An agent's MCP session, as one HTTP request shows it.
pub struct AgentSession {
    /// The agent.
    pub agent: Principal,
    /// The session.
    pub state: Arc<SessionState>,
    /// The token in the request's `baggage` header.
    pub token: Option<Token>,
}

/// How each agent opens its sessions, by its SPIFFE ID and the server in the path.
#[derive(Default)]
pub(crate) struct SessionPatterns(watch::Sender<HashMap<(String, Option<String>), Pattern>>);

enum Pattern {
    /// All its sessions, which are suspect, have had this token.
    OneChain(Token, Vec<Weak<SessionState>>),
    PerRequest,
}

impl AgentSession {
    fn key(&self) -> (String, Option<String>) {
        (self.agent.svid().to_owned(), self.state.server())
    }
}

impl SessionPatterns {
    /// Notes a session that was opened with `token`.
    fn note(&self, session: &AgentSession, token: Token) {
        self.0.send_modify(|patterns| {
            let key = session.key();
            if patterns.len() >= PATTERNS_MAX && !patterns.contains_key(&key) {
                patterns.extract_if(|_, _| true).next();
            }
            let pattern = patterns
                .entry(key)
                .or_insert(Pattern::OneChain(token, Vec::new()));
            let own = Arc::downgrade(&session.state);
            if let Pattern::OneChain(first, sessions) = pattern {
                if *first == token {
                    sessions.retain(|other| other.strong_count() > 0 && !other.ptr_eq(&own));
                    return sessions.push(own);
                }
                for other in sessions.iter().filter_map(Weak::upgrade) {
                    other.clear_suspicion();
                }
            }
            *pattern = Pattern::PerRequest;
            session.state.clear_suspicion();
        });
    }
}

impl Exchange {
    /// Notes the request that has opened a session.
    pub fn note_session_opened(&self, session: &AgentSession) {
        if let Some(token) = session.token {
            session.state.set_opening(Opening {
                chain: token.text(),
                at_ms: self.clock.now_ms(),
                is_suspect: true,
            });
            self.0.session_patterns.note(session, token);
        }
    }

    /// Notes a later POST in a session. Another header shows that the client sets it per message.
    pub fn note_session_used(&self, session: &AgentSession) {
        let is_other = |opening: Opening| Some(opening.chain) != session.token.map(Token::text);
        if session.state.opening().is_some_and(is_other) && session.state.clear_suspicion() {
            self.0.session_patterns.0.send_modify(|_| ());
        }
    }

    /// Like [`Self::handle_inbound`], for a call whose chain is only in the header of its HTTP request.
    pub async fn run_in_session(&self, inbound: InboundCall, session: &AgentSession) -> Reply {
        let call = match &inbound.call {
            Ok(call) if acts_for_user(call) && self.is_stale(session).await => call,
            _ => return self.handle_inbound(inbound).await,
        };
        let credential = Credential {
            is_stale: true,
            ..Credential::default()
        };
        let agent = session.agent.clone();
        let lineage = Lineage::default();
        // Boxed, so that it does not enlarge every call's future.
        Box::pin(self.open(agent, credential, call, lineage, &inbound.base_url)).await
    }

    async fn is_stale(&self, session: &AgentSession) -> bool {
        let patterns = &self.0.session_patterns;
        let opened = session.state.opening();
        let opened = session.token.zip(opened);
        let Some((token, opening)) =
            opened.filter(|(token, opening)| token.text() == opening.chain)
        else {
            return false;
        };
        let calls = &self.delegation.calls;
        let mut own = calls.get(token);
        // A sidecar has a call that it relays under another token.
        if own.is_none() && self.delegation.role != Role::Nucleus && token.flags().is_from_nucleus {
            if !opening.is_suspect {
                return false;
            }
            own = calls
                .all()
                .into_iter()
                .find(|call| call.hop.tickets.last() == Some(&token));
        }
        let Some(own) = own else {
            // The session outlives its request, so the agent's next one is suspect too.
            patterns
                .0
                .send_if_modified(|patterns| patterns.remove(&session.key()).is_some());
            return false;
        };
        if !opening.is_suspect {
            return false;
        }
        // A session that was opened before a restart is not in the table yet.
        patterns.note(session, token);
        if !self.serves_another(session, &own, opening.at_ms).await {
            return false;
        }
        let mut changes = patterns.0.subscribe();
        let cleared = changes.wait_for(|_| {
            session
                .state
                .opening()
                .is_none_or(|opening| !opening.is_suspect)
        });
        tokio::time::timeout(WAIT, cleared).await.is_err()
    }

    /// Whether the agent works on a call that it got since `since_ms`, for another original caller
    /// or with other restrictions than `own`.
    async fn serves_another(&self, session: &AgentSession, own: &OpenCall, since_ms: u64) -> bool {
        fn origin(call: &OpenCall) -> Option<(&str, Option<&str>, Option<&str>)> {
            let origin = call.hop.origin()?;
            Some((origin.svid(), origin.data_class(), origin.subject()))
        }
        for call in self.delegation.calls.all() {
            let is_later = call.opened_ms >= since_ms && call.callee.is(&session.agent);
            if is_later && origin(&call) != origin(own) && !self.has_finished(&call).await {
                return true;
            }
        }
        false
    }
}

/// Whether a call does work or reads a user's data. Her prompts and resources are such data.
fn acts_for_user(call: &Call) -> bool {
    match &call.operation {
        Operation::Mcp(call) => matches!(
            call.method.as_str(),
            "tools/call"
                | "resources/read"
                | "prompts/get"
                | "completion/complete"
                | "prompts/list"
                | "resources/list"
                | "resources/templates/list"
                | "resources/directory/read"
                | "skills/list"
                | "skills/get"
        ),
        other => matches!(
            other,
            Operation::SendMessage(_) | Operation::StreamMessage(_)
        ),
    }
}

/// The refusal of a call whose chain may be another user's.
pub(super) fn refusal(call: &Call) -> Refusal {
    let message = "the chain of this call may be another user's: its `baggage` header is the one \
                   that opened this MCP session, and the agent has got another request since";
    let mut failure = Failure::new(FailureKind::Denied, message)
        .hint("open an MCP session per request, or send each request's `baggage` in `_meta`")
        .fact("chain", "STALE");
    if matches!(&call.operation, Operation::Mcp(call) if !call.acts()) {
        // On an HTTP 403, a client may close the session.
        failure = failure.fact(REFUSED_ITEM, "");
    }
    Refusal::by_rule("stale-chain", failure)
}
