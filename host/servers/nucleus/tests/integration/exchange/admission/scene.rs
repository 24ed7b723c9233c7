//! A mesh with an agent, an MCP server and a model provider, and the calls that it gets.

use super::super::world::{self, AgentBehavior, BUDGET, Event, NOW_MS, World, json, raw, task};
use super::ports::Ports;
use super::{Deployment, Kind, Step};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use kgents_codecs::Card;
use kgents_exchange::{Exchange, InboundCall, Peer, ReplyBody, RevocationCheck};
use kgents_inference::{Catalog, Gateway, Provider};
use kgents_ports::Identity as _;
use kgents_ports::delegation::{Amount, Callee, Delegation, Flags, Hop, Role, Settings};
use kgents_ports::ownership::TaskOwner;
use kgents_ports::principal::{HomeCluster, Principal};
use kgents_registry::Entry;
use kgents_types::{InferenceApi, InferenceCall, McpCall, Message, Operation, Payload};
use serde_json::json;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The outcome of a call.
#[derive(Debug)]
pub enum Seen {
    /// It reached its agent, server or provider once, and succeeded.
    Forwarded,
    /// It reached nobody, and failed with this message.
    Refused(String),
    /// It reached nobody, and waits for approval.
    Held,
}

pub struct Scene {
    pub world: World,
    models: Arc<Gateway>,
    model_calls: Arc<AtomicUsize>,
}

impl Scene {
    pub async fn new() -> Self {
        let world = World::new();
        let interfaces = json!([
            { "url": "http://server.invalid/mcp", "protocolBinding": "MCP", "protocolVersion": "2026-07-28" }
        ]);
        let card = world::card("server")
            .raw()
            .amended(&[("supportedInterfaces", Some(json(interfaces)))]);
        let card = Card::parse(card).unwrap();
        world
            .registry
            .put(vec![Entry {
                card,
                ..world::entry("server")
            }])
            .unwrap();
        let offer = raw(r#"{"tools":[{"name":"fold","inputSchema":{"type":"object"}}]}"#);
        world.agent.offer.set(offer).unwrap();
        world.agent.behave(|_, operation| match operation {
            Operation::Mcp(_) => AgentBehavior::Stream(vec![Event::Say(raw(r#"{"result":{}}"#))]),
            Operation::StreamMessage(_) => {
                AgentBehavior::Stream(vec![Event::Say(task("t", "TASK_STATE_COMPLETED"))])
            }
            _ => AgentBehavior::Answer(task("t", "TASK_STATE_COMPLETED")),
        });
        for agent in ["helper", "server"] {
            let owner = TaskOwner::of_conversation(agent, "theirs", "user/eve".to_owned());
            world.exchange.catalog.own(&owner.unwrap());
            let task = TaskOwner::new(agent.into(), "theirs".into(), "user/eve".into());
            world.exchange.catalog.own(&task);
        }
        let model_calls = Arc::default();
        let providers = vec![provider(Arc::clone(&model_calls)).await];
        let catalog = Catalog::new(providers, Default::default()).unwrap();
        let accounts = world.journal.clone();
        let health = world::health_decider();
        let models = Gateway::new(catalog, accounts, health, &mut Default::default());
        Self {
            world,
            models: Arc::new(models.unwrap()),
            model_calls,
        }
    }

    /// Has the agent `other` make a call that each of `steps` would refuse.
    pub async fn call(
        &self,
        steps: &[Step],
        kind: Kind,
        deployment: Deployment,
    ) -> (Seen, Arc<Ports>) {
        let mut caller = principal("agents/other");
        if deployment == Deployment::OtherCluster {
            caller = caller.with_home_cluster(HomeCluster {
                name: "far".into(),
                region: None,
            });
        }
        let ports = Arc::new(Ports::new(
            &self.world,
            self.models.clone(),
            steps,
            deployment,
            caller,
        ));
        let exchange = self.exchange(&ports, steps, deployment);
        let (target, operation) = operation(steps, kind);
        let mut inbound = world::arrival("other", target, operation);
        let calls = &exchange.delegation.calls;
        let hop = hop(steps);
        if steps.contains(&Step::StoppedRequest) {
            calls.change_stopped(|stopped| stopped.extend([("request".to_owned(), NOW_MS)]));
        }
        let call = inbound.call.as_mut().unwrap();
        if deployment == Deployment::SpinGateway {
            *call = serde_json::from_slice(&serde_json::to_vec(call).unwrap()).unwrap();
        }
        let mut _served = None;
        if matches!(
            deployment,
            Deployment::SidecarInbound | Deployment::OtherCluster
        ) {
            let identity = ports.clone();
            inbound.peer = Some(Peer {
                who: ports.caller.clone(),
                event: None,
                revocation: RevocationCheck::new(move || identity.identify(None, NOW_MS).map(drop)),
                activity: None,
                hop: hop.map(|hop| Ok(Arc::new(hop.next()))),
            });
        } else if let Some(hop) = hop {
            let token = calls.issue(Flags::default());
            let callee = Callee::of(self.world.registry.directory().agent("other").unwrap());
            _served = Some(calls.open(token, Arc::new(hop), callee, NOW_MS));
            call.propagated = vec![("baggage".to_owned(), token.baggage(None))];
        }
        (self.run(&exchange, inbound).await, ports)
    }

    fn exchange(&self, ports: &Arc<Ports>, steps: &[Step], deployment: Deployment) -> Exchange {
        let mut settings = Settings {
            is_enforced: true,
            ..Settings::default()
        };
        if steps.contains(&Step::Loop) {
            settings.repeats_max = 0;
        }
        if steps.contains(&Step::Cap) {
            settings.cap = Some(Amount {
                calls: 0,
                tokens: u64::MAX,
                cost_micros: u64::MAX,
            });
        }
        let role = match deployment {
            Deployment::SidecarOutbound => Role::Outbound,
            Deployment::SidecarInbound => Role::Inbound,
            _ => Role::Nucleus,
        };
        self.world.exchange.with_ports(|parts| {
            parts.identity = ports.clone();
            parts.policy = ports.clone();
            parts.interceptor = ports.clone();
            parts.budget = ports.clone();
            parts.control = ports.clone();
            parts.delegation = Delegation {
                role,
                ..Delegation::of_nucleus(settings).unwrap()
            };
        })
    }

    async fn run(&self, exchange: &Exchange, inbound: InboundCall) -> Seen {
        let forwarded = || self.world.agent.calls() + self.model_calls.load(Ordering::SeqCst);
        let before = forwarded();
        let result = match exchange.handle_inbound(inbound).await.body {
            ReplyBody::Once(result) => result,
            ReplyBody::Events(mut events) => {
                let mut last = events.next().await.unwrap();
                while forwarded() > before
                    && let Some(event) = events.next().await
                {
                    last = event;
                }
                last
            }
        };
        match (forwarded() - before, result) {
            (1, Ok(_)) => Seen::Forwarded,
            (0, Err(failure)) => Seen::Refused(failure.message),
            (0, Ok(_)) if !self.world.services.approvals.list(NOW_MS).is_empty() => Seen::Held,
            (count, result) => panic!("forwarded {count} times, with the result {result:?}"),
        }
    }
}

fn principal(path: &str) -> Principal {
    Principal::parse(&format!("spiffe://mesh.local/{path}"), "mesh.local").unwrap()
}

/// The call that the calling agent is serving.
fn hop(steps: &[Step]) -> Option<Hop> {
    let mut origin = if steps.contains(&Step::LoneOrigin) {
        principal("agents/cron")
    } else {
        principal("users/ada")
    };
    if steps.contains(&Step::OriginKey) {
        origin = origin.with_api_key("revoked");
    }
    (!steps.contains(&Step::LoneCaller)).then(|| Hop::default().made_by(origin, "request".into()))
}

/// The target and the operation of a call.
fn operation(steps: &[Step], kind: Kind) -> (&'static str, Operation) {
    let has = |step| steps.contains(&step);
    let theirs = |step| has(step).then(|| "theirs".to_owned());
    let name = |known| {
        if has(Step::UnknownTarget) {
            "nobody"
        } else {
            known
        }
    };
    let message = Message {
        skill: Some("fold".into()),
        context_id: theirs(Step::Conversation),
        reference_task_ids: theirs(Step::TaskOwner).into_iter().collect(),
        ..world::message("hello")
    };
    let mcp = |method: &str| {
        Operation::Mcp(McpCall {
            method: method.into(),
            params: json(json!({
                "name": "fold", "taskId": theirs(Step::TaskOwner), "requestState": theirs(Step::RequestState),
            })),
            client: Payload::EMPTY,
            session: String::new(),
            mirrored: Vec::new(),
            is_changed: false,
        })
    };
    match kind {
        Kind::Message => (name("helper"), Operation::SendMessage(message)),
        Kind::StreamedMessage => (name("helper"), Operation::StreamMessage(message)),
        Kind::MessageToServer => (name("server"), Operation::SendMessage(message)),
        Kind::Tool => (name("server"), mcp("tools/call")),
        Kind::McpRead if has(Step::TaskOwner) => (name("server"), mcp("tasks/get")),
        Kind::McpRead => (name("server"), mcp("prompts/get")),
        Kind::Model | Kind::StreamedModel => {
            let words = if has(Step::Budget) { 2 * BUDGET } else { 1 };
            let body = json(json!({
                "model": name("m"), "stream": kind == Kind::StreamedModel,
                "input": "word ".repeat(words as usize), "max_output_tokens": 16,
            }));
            let earlier = theirs(Step::TaskOwner).or(theirs(Step::Conversation));
            let body =
                body.amended(&[("previous_response_id", earlier.map(|id| Payload::of(&id)))]);
            (
                "",
                Operation::Infer(InferenceCall::new(InferenceApi::Responses, body)),
            )
        }
    }
}

/// Starts a provider of the model `m`, which counts its calls.
async fn provider(calls: Arc<AtomicUsize>) -> Provider {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/v1", listener.local_addr().unwrap());
    let answer = move |request: http::Request<hyper::body::Incoming>| {
        calls.fetch_add(1, Ordering::SeqCst);
        async {
            request.collect().await.unwrap();
            let body = Bytes::from(r#"{"usage":{"input_tokens":1,"output_tokens":0}}"#);
            let response = http::Response::builder().header("content-type", "application/json");
            Ok::<_, Infallible>(response.body(Full::new(body)).unwrap())
        }
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let stream = hyper_util::rt::TokioIo::new(stream);
            let service = hyper::service::service_fn(answer.clone());
            tokio::spawn(
                hyper::server::conn::http1::Builder::new().serve_connection(stream, service),
            );
        }
    });
    Provider {
        name: "p".into(),
        url,
        region: None,
        is_anthropic: false,
        models: vec!["m".into()],
        key_file: None,
        key_header: None,
        headers: Vec::new(),
        session_header: None,
        prices: Vec::new(),
        default_cap: None,
        output_tokens: 16,
        cap_field: None,
        context_tokens: 100,
        image_tokens: None,
        asks_stream_usage: false,
        timeout: world::LONG_TIMEOUT,
        first_token_timeout: None,
        features: Vec::new(),
        shared_ids: Vec::new(),
    }
}
