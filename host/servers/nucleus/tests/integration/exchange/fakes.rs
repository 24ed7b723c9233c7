//! Scriptable fakes of identity, policy and upstream agents.

use super::world::{NOW_MS, card};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use kgents_directory::{Agent, Freshness, RefetchResult};
use kgents_engine::deciders::health::Outcome;
use kgents_ports::clock::Clock;
use kgents_ports::principal::Principal;
use kgents_ports::{
    Action, Answer, CallContext, Identity, Policy, PolicyDecision, PolicyRequest, Random, Resource,
    Upstream,
};
use kgents_ports::{DeliveryError, WebhookSender as Notifies};
use kgents_types::{AgentError, Failure, FailureKind, Operation, Payload, PushTarget};
use kgents_upstream::Probe;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::{Notify, oneshot};

/// A clock that never advances.
pub struct FixedClock;

impl Clock for FixedClock {
    fn now_ms(&self) -> u64 {
        NOW_MS
    }
}

/// A counter in place of random numbers.
#[derive(Default)]
pub struct Counter(AtomicU64);

impl Random for Counter {
    fn fill(&self, buffer: &mut [u8]) {
        let number = self.0.fetch_add(1, Ordering::Relaxed) + 1;
        for (byte, part) in buffer.iter_mut().rev().zip(number.to_le_bytes()) {
            *byte = part;
        }
    }
}

/// Accepts any user name as a token, except `forged`.
#[derive(Default)]
pub struct FakeIdentity {
    /// Makes every token expired.
    pub has_expired: AtomicBool,
}

impl Identity for FakeIdentity {
    fn identify(&self, token: Option<&str>, _: u64) -> Result<Principal, Failure> {
        let token = token.filter(|_| !self.has_expired.load(Ordering::SeqCst));
        match token {
            Some(name) if name != "forged" => Ok(Principal::parse(
                &format!("spiffe://mesh.local/users/{name}"),
                "mesh.local",
            )
            .unwrap()),
            _ => Err(Failure::new(FailureKind::Unauthenticated, "who is it?")),
        }
    }
}

/// Allows everything that a test has not forbidden.
#[derive(Default)]
pub struct FakePolicy {
    forbidden: Mutex<Vec<(String, Action, String)>>,
}

impl FakePolicy {
    pub fn forbid(&self, principal: &str, action: Action, resource_name: &str) {
        let rule = (principal.to_owned(), action, resource_name.to_owned());
        self.forbidden.lock().unwrap().push(rule);
    }
}

impl Policy for FakePolicy {
    fn judge(
        &self,
        principal: &Principal,
        asks: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let forbidden = self.forbidden.lock().unwrap();
        let judge = |ask: &PolicyRequest<'_>| {
            let resource_name = match &ask.resource {
                Resource::Agent(agent) => &agent.name,
                Resource::AgentName(name) | Resource::Account(name) | Resource::Pheromone(name) => {
                    *name
                }
                Resource::Mesh => "mesh",
            };
            let rule = (
                principal.name().to_owned(),
                ask.action,
                resource_name.to_owned(),
            );
            let allowed = !forbidden.contains(&rule);
            let policy: Arc<str> = if allowed { "all" } else { "forbidden" }.into();
            PolicyDecision {
                denies_origin: false,
                conditional_permits: Vec::new(),
                error: None,
                audit_required: false,
                depends_on: Default::default(),
                arguments_read: None,
                approval: None,
                shadow: None,
                allowed,
                checked: [policy.clone()].into(),
                policy,
            }
        };
        Ok(asks.iter().map(judge).collect())
    }

    fn generation(&self) -> u64 {
        self.forbidden.lock().unwrap().len() as u64
    }

    fn digest(&self) -> [u8; 32] {
        [self.forbidden.lock().unwrap().len() as u8; 32]
    }
}

/// How an agent responds to a call.
pub enum AgentBehavior {
    Answer(Payload),
    Fail(FailureKind),
    /// A JSON-RPC error with this code.
    Refuse(i64),
    Hang,
    /// Responds with the payload from this channel.
    Later(oneshot::Receiver<Payload>),
    Panic,
    Stream(Vec<Event>),
}

/// The next item of a stream.
pub enum Event {
    Say(Payload),
    Fail(FailureKind),
    Hang,
}

/// Chooses a response from the agent's name and the operation.
pub type ResponsePicker = Box<dyn Fn(&str, &Operation) -> AgentBehavior + Send>;

/// All upstream agents. They follow a script, or the function given to `behave`.
#[derive(Default)]
pub struct FakeAgent {
    pub behavior: Mutex<Option<ResponsePicker>>,
    pub script: Mutex<VecDeque<AgentBehavior>>,
    pub calls: AtomicUsize,
    /// The lists of every MCP server.
    pub offer: OnceLock<Payload>,
    /// Number of calls and streams that the mesh dropped.
    pub hung_up: Arc<AtomicUsize>,
    /// Unblocks a card fetch.
    pub card_ready: Notify,
    pub cards_wanted: AtomicUsize,
    /// Outcomes of the next probes. Later ones succeed.
    pub probed: Mutex<VecDeque<Outcome>>,
}

struct HangUp(Arc<AtomicUsize>);

impl Drop for HangUp {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl FakeAgent {
    pub fn set_behavior(&self, act: AgentBehavior) {
        self.script.lock().unwrap().push_back(act);
    }

    /// Replaces the script by a function.
    pub fn behave(&self, behavior: impl Fn(&str, &Operation) -> AgentBehavior + Send + 'static) {
        *self.behavior.lock().unwrap() = Some(Box::new(behavior));
    }

    pub fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }

    pub fn hung_up(&self) -> usize {
        self.hung_up.load(Ordering::SeqCst)
    }
}

fn fail(kind: FailureKind) -> Failure {
    Failure::new(kind, "as the test says")
}

fn refusal(code: i64) -> Failure {
    let error = AgentError { code, data: None };
    Failure {
        agent_error: Some(Box::new(error)),
        ..fail(FailureKind::Agent)
    }
}

impl Upstream for FakeAgent {
    fn send_operation<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        _: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        Box::pin(async move {
            let hang_up = HangUp(self.hung_up.clone());
            self.calls.fetch_add(1, Ordering::SeqCst);
            let act = match self.behavior.lock().unwrap().as_ref() {
                Some(behavior) => Some(behavior(&agent.name, operation)),
                None => self.script.lock().unwrap().pop_front(),
            };
            match act.expect("unexpected call: the script is empty") {
                AgentBehavior::Answer(payload) => Ok(Answer::Once(payload)),
                AgentBehavior::Fail(kind) => Err(fail(kind)),
                AgentBehavior::Refuse(code) => Err(refusal(code)),
                AgentBehavior::Hang => std::future::pending().await,
                AgentBehavior::Later(answer) => Ok(Answer::Once(answer.await.unwrap())),
                AgentBehavior::Panic => panic!("scripted panic in the upstream port"),
                AgentBehavior::Stream(events) => {
                    let events = stream::iter(events).then(move |event| {
                        let _ = &hang_up;
                        async {
                            match event {
                                Event::Say(payload) => Ok(payload),
                                Event::Fail(kind) => Err(fail(kind)),
                                Event::Hang => std::future::pending().await,
                            }
                        }
                    });
                    Ok(Answer::Events(events.boxed()))
                }
            }
        })
    }

    fn admits(&self, _: &str) -> Result<(), Failure> {
        Ok(())
    }

    fn fetch_server<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Payload, Failure>> {
        Box::pin(async { Err(Failure::new(FailureKind::Unreachable, "no server")) })
    }

    fn offer(&self, _: &Agent) -> Option<Payload> {
        self.offer.get().cloned()
    }

    fn offers(&self) -> u64 {
        0
    }

    fn offer_changed<'a>(&'a self, _: &'a Agent) -> BoxFuture<'a, ()> {
        Box::pin(std::future::pending())
    }

    fn keep_servers(&self, _: &[Arc<Agent>]) {}

    fn release(&self, _: &str) {}

    fn close_servers(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn read_offer<'a>(&'a self, _: &'a Agent) -> BoxFuture<'a, Result<Payload, Failure>> {
        Box::pin(async { Err(Failure::new(FailureKind::Unreachable, "no server")) })
    }

    fn fetch_newer<'a>(
        &'a self,
        url: &'a str,
        known: &'a Freshness,
    ) -> BoxFuture<'a, RefetchResult> {
        Box::pin(async move { Ok((Some(self.fetch_card(url).await?), known.clone())) })
    }

    fn fetch_card<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Payload, Failure>> {
        Box::pin(async move {
            self.cards_wanted.fetch_add(1, Ordering::SeqCst);
            self.card_ready.notified().await;
            Ok(card("fetched").raw().clone())
        })
    }
}

impl Probe for FakeAgent {
    fn probe<'a>(&'a self, _: &'a Agent) -> BoxFuture<'a, Outcome> {
        let next = self.probed.lock().unwrap().pop_front();
        Box::pin(async move { next.unwrap_or(Outcome::Answered(1)) })
    }
}

/// Records webhook deliveries by URL. A URL that contains `busy` fails once, `gone` always fails,
/// `silent` never responds, and `inside` is not allowed.
#[derive(Default)]
pub struct Mailbox {
    pub got: Mutex<Vec<(String, serde_json::Value)>>,
    tried: Mutex<Vec<String>>,
    /// Number of deliveries that are stalled.
    pub waiting: AtomicUsize,
}

impl Mailbox {
    /// The states and artifacts delivered to this URL, in order.
    pub fn states(&self, url: &str) -> Vec<String> {
        let got = self.got.lock().unwrap();
        let delivered = got.iter().filter(|(to, _)| to == url).map(|(_, event)| {
            let state = ["/task/status/state", "/statusUpdate/status/state"];
            let state = state.iter().find_map(|at| event.pointer(at)?.as_str());
            state
                .unwrap_or("artifact")
                .trim_start_matches("TASK_STATE_")
                .to_owned()
        });
        delivered.collect()
    }
}

impl Notifies for Mailbox {
    fn admits(&self, url: &str) -> Result<(), Failure> {
        if url.contains("inside") {
            Err(Failure::new(FailureKind::InvalidParams, "`url`: not there"))
        } else {
            Ok(())
        }
    }

    fn notify<'a>(
        &'a self,
        target: &'a PushTarget,
        event: &'a Payload,
    ) -> BoxFuture<'a, Result<(), DeliveryError>> {
        Box::pin(async move {
            if target.url.contains("silent") {
                self.waiting.fetch_add(1, Ordering::SeqCst);
                return std::future::pending().await;
            }
            let mut tried = self.tried.lock().unwrap();
            let is_first = !tried.contains(&target.url);
            tried.push(target.url.clone());
            if target.url.contains("gone") || (target.url.contains("busy") && is_first) {
                return Err(DeliveryError::Unreachable);
            }
            let event = serde_json::from_slice(event.as_bytes()).unwrap();
            self.got.lock().unwrap().push((target.url.clone(), event));
            Ok(())
        })
    }
}
