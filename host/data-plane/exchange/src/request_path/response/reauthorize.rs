//! Re-authorizes open streams, which can outlive a policy or an identity.
//!
//! A stream is checked every second and before each relayed event. Policies are evaluated again
//! only after they or the agents have changed. A unary call has nothing to check.

use crate::request_path::admission::origin::{check_api_key, check_not_removed};
use crate::request_path::admission::policy::unless_denied;
use crate::request_path::audit_context::HeldCall;
use crate::request_path::{AuditContext, Exchange, Peer, Refusal};
use kgents_directory::{Agent, unknown};
use kgents_ports::delegation::Hop;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Item, PolicyDecision, PolicyRequest, Resource};
use kgents_types::audit::ActionType;

use kgents_types::{Call, Failure, Operation, Target};
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Revocation is promised within five seconds. This leaves most of that time for the change to
/// reach this process.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Verifying a token can cost a signature check, which is too much for every event.
const VERIFY_EVERY_MS: u64 = 500;

type StreamCheck = dyn Fn(&Principal, Option<&Agent>) -> Result<(), Failure> + Send + Sync;

/// The checks that were added with [`Exchange::add_stream_check`].
#[derive(Default)]
pub(crate) struct StreamChecks(RwLock<Vec<Box<StreamCheck>>>);

/// The continuing authorization of one call; empty for a unary call. Clones share their state.
#[derive(Clone, Default)]
pub struct Reauthorization(Option<Arc<OpenStream>>);

struct OpenStream {
    exchange: Exchange,
    principal: Principal,
    /// Whether it is an MCP subscription. A subscription never finishes by itself, so it ends when
    /// its token expires or its server is removed. Any other stream may run to completion.
    is_endless: bool,
    /// Its hop, if it ends when its request is stopped.
    stoppable: Option<Arc<Hop>>,
    credential: Credential,
    /// When it began, in milliseconds since the Unix epoch.
    opened_ms: u64,
    /// When its token was last verified, in milliseconds since the Unix epoch.
    verified_ms: AtomicU64,
    grant: Mutex<Option<Grant>>,
}

/// The connection's peer, or the token, that identified a caller.
#[derive(Default)]
pub(crate) struct Credential {
    pub peer: Option<Peer>,
    pub token: Option<String>,
    /// The chain of a call that has waited for approval, with the earlier callers only.
    pub resumed: Option<Arc<Hop>>,
    /// Set if the call has waited for approval.
    pub held: Option<Arc<HeldCall>>,
    /// Whether the call's chain may be another user's; see `shared_session`.
    pub is_stale: bool,
}

impl Credential {
    /// Its kind, for logs.
    pub fn name(&self) -> &'static str {
        if self.peer.is_some() {
            "certificate"
        } else if self.token.is_some() {
            "token"
        } else if self.held.is_some() {
            "held-call"
        } else {
            "none"
        }
    }
}

/// The permissions that a stream needs.
struct Grant {
    source: Source,
    /// The policy generation and directory revision of the last evaluation.
    evaluated: Option<(u64, u64)>,
}

enum Source {
    Agent {
        agent: Arc<Agent>,
        action: Action,
        items: Vec<Arc<Item>>,
        is_routed: bool,
    },
    Model {
        name: String,
        region: Option<String>,
    },
}

impl Exchange {
    /// Adds a check of open streams, such as for revoked identities. It gets the caller, and the
    /// agent if the stream comes from one. A failure ends the stream. It must not block.
    pub fn add_stream_check(
        &self,
        check: impl Fn(&Principal, Option<&Agent>) -> Result<(), Failure> + Send + Sync + 'static,
    ) {
        self.0.stream_checks.0.write().push(Box::new(check));
    }

    /// Checks an authenticated caller again: that she is not removed, and her API key is valid.
    pub fn check_caller(&self, principal: &Principal) -> Result<(), Failure> {
        check_not_removed(&*self.identity, principal)?;
        check_api_key(&*self.identity, &*self.clock, principal)
    }
}

impl Reauthorization {
    /// Starts tracking `call`, if it may stream.
    pub(crate) fn of(
        exchange: &Exchange,
        context: &AuditContext,
        call: &Call,
        credential: Credential,
    ) -> Self {
        let Some(principal) = &context.caller.principal else {
            return Self(None);
        };
        let is_endless = match &call.operation {
            // A server may answer any request with a stream.
            Operation::Mcp(request) => request.listens(),
            operation if operation.streams() => false,
            _ => return Self(None),
        };
        let opened_ms = exchange.clock.now_ms();
        Self(Some(Arc::new(OpenStream {
            exchange: exchange.clone(),
            principal: principal.clone(),
            is_endless,
            stoppable: context
                .trace
                .hop
                .clone()
                .filter(|_| matches!(context.action.kind, ActionType::Invoke | ActionType::Infer)),
            credential,
            opened_ms,
            verified_ms: opened_ms.into(),
            grant: Mutex::new(None),
        })))
    }

    /// Notes that `call` is forwarded to this agent.
    pub(crate) fn calls_agent(&self, call: &Call, agent: &Arc<Agent>, items: &[Arc<Item>]) {
        let (action, is_routed) = match &call.operation {
            Operation::SubscribeToTask(_) => (Action::ReadTask, false),
            Operation::StreamMessage(message) | Operation::SendMessage(message) => (
                Action::Invoke,
                call.target == Target::Mesh && message.task_id.is_none(),
            ),
            _ => (Action::Invoke, false),
        };
        self.grant(|| Source::Agent {
            agent: Arc::clone(agent),
            action,
            items: items.to_vec(),
            is_routed,
        });
    }

    /// Notes that the call uses this language model, at a provider in this region.
    pub fn calls_model(&self, model: &str, region: Option<&str>) {
        self.grant(|| Source::Model {
            name: model.to_owned(),
            region: region.map(str::to_owned),
        });
    }

    fn grant(&self, source: impl FnOnce() -> Source) {
        if let Some(stream) = &self.0 {
            *stream.grant.lock() = Some(Grant {
                source: source(),
                evaluated: None,
            });
        }
    }

    /// Fails if the stream must end now.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        self.0.as_deref().map_or(Ok(()), OpenStream::check)
    }

    /// Resolves when the stream must end; never for a unary call.
    pub async fn revoked(&self) -> Refusal {
        let Some(stream) = &self.0 else {
            return std::future::pending().await;
        };
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let Err(refusal) = stream.check() {
                return refusal;
            }
        }
    }
}

impl OpenStream {
    fn check(&self) -> Result<(), Refusal> {
        let exchange = &self.exchange;
        self.authenticate()?;
        let end_of = |hop: &Arc<Hop>| exchange.delegation.calls.end_of(hop);
        if let Some(end) = self.stoppable.as_ref().and_then(end_of) {
            return Err(crate::request_path::admission::chain::ended(end));
        }
        let mut grant = self.grant.lock();
        if let Some(grant) = &mut *grant {
            let directory = exchange.catalog.directory();
            let current = Some((exchange.policy.generation(), directory.revision));
            if grant.evaluated != current {
                if let Source::Agent { agent, .. } = &mut grant.source {
                    match directory.agent(&agent.name) {
                        Some(latest) => *agent = Arc::clone(latest),
                        None if self.is_endless || agent.is_remote() => {
                            return Err(unknown(&agent.name).into());
                        }
                        // The streams of a removed agent may finish. They are authorized against
                        // its last card.
                        None => {}
                    }
                }
                self.authorize(&grant.source)
                    .map_err(Refusal::naming_policy)?;
                grant.evaluated = current;
            }
        }
        let agent = grant.as_ref().and_then(|grant| match &grant.source {
            Source::Agent { agent, .. } => Some(&**agent),
            Source::Model { .. } => None,
        });
        for check in exchange.0.stream_checks.0.read().iter() {
            check(&self.principal, agent)?;
        }
        Ok(())
    }

    /// Fails if the caller's credential was revoked. A token's expiry ends only an endless stream,
    /// and an API key's ends every stream.
    fn authenticate(&self) -> Result<(), Failure> {
        let identity = &*self.exchange.identity;
        check_not_removed(identity, &self.principal)?;
        if self.principal.api_key().is_some() {
            return check_api_key(identity, &*self.exchange.clock, &self.principal);
        }
        let Credential { peer, token, .. } = &self.credential;
        if let Some(peer) = peer {
            identity.check_agent(&peer.who)?;
            return peer.revocation.check();
        }
        let Some(token) = token else {
            return Ok(());
        };
        let now_ms = self.exchange.clock.now_ms();
        let age_ms = now_ms.abs_diff(self.verified_ms.load(Ordering::Relaxed));
        if self.is_endless || age_ms >= VERIFY_EVERY_MS {
            // Allow for a token that expired between authentication and the reading of `opened_ms`.
            let opened_ms = self.opened_ms.saturating_sub(VERIFY_EVERY_MS);
            let at_ms = if self.is_endless { now_ms } else { opened_ms };
            identity.identify(Some(token), at_ms)?;
            self.verified_ms.store(now_ms, Ordering::Relaxed);
        }
        Ok(())
    }

    fn authorize(&self, source: &Source) -> Result<(), Refusal> {
        let (name, requests) = match source {
            Source::Model { name, region } => (
                name,
                vec![PolicyRequest::for_model(name, region.as_deref())],
            ),
            Source::Agent {
                agent,
                action,
                items,
                is_routed,
            } => {
                let on_agent = |action| PolicyRequest::new(action, Resource::Agent(agent));
                let mut requests = vec![on_agent(Action::List), on_agent(*action)];
                requests.extend(
                    items
                        .iter()
                        .map(|item| PolicyRequest::for_item(agent, item)),
                );
                if *is_routed {
                    requests.push(on_agent(Action::Route));
                    requests.push(PolicyRequest::new(Action::Ask, Resource::Mesh));
                }
                (&agent.name, requests)
            }
        };
        let mut decisions = self
            .exchange
            .evaluate_all(&self.principal, &requests)?
            .into_iter();
        for PolicyRequest { action, .. } in requests {
            let decision = decisions.next().unwrap_or_else(PolicyDecision::none);
            match action {
                Action::List if !decision.allowed => return Err(Refusal::hiding(decision, name)),
                Action::Ask => unless_denied(decision, &self.principal, action, "the mesh")?,
                _ => unless_denied(decision, &self.principal, action, name)?,
            };
        }
        Ok(())
    }
}
