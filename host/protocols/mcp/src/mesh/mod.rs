//! The mesh as an MCP server: its own tools, every agent's skills, the registry and pheromones
//! as resources, and prompts. Every request becomes calls through the exchange. Nothing is
//! authorized here, and a caller sees only what policy allows.
//!
//! Reading order: this file, `rights`, `tools`, `skills`, `a2a_content`, `blocking_call`,
//! `tasks`, `resources`, `prompts`, `servers` (all upstream servers at one endpoint),
//! `passthrough` (a single one), `own_lists`, `apps`, `instructions`, `listen`, `resource_watch`,
//! `own_list_watch`, `tool_search`, `omissions`.

mod a2a_content;
mod apps;
mod blocking_call;
mod input_schema;
mod instructions;
mod listen;
pub mod omissions;
mod own_list_watch;
mod own_lists;
mod passthrough;
mod prompts;
mod resource_watch;
mod resources;
mod rights;
mod servers;
mod skill_schema;
mod skills;
mod skills_extension;
mod tasks;
mod tool_search;
mod tool_words;
mod tools;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, ReplyHead, Target};
use serde_json::json;

use crate::ask::{self, Ask, Events, META, SERVER_INFO, Service, TASKS};
use crate::fault::{self, Fault};
use crate::modern::LISTEN;
use crate::object::Object;
use crate::version;
use own_lists::List;

#[cfg(test)]
pub(crate) use a2a_content::{AgentMessage, send_message};
pub use passthrough::Passthrough;
pub use rights::Rights;
pub use skills::{AGENT_PART_CHARS_MAX, agent_part};
pub use tool_search::{Ranker, Ranking, SearchedTool, ToolSearch, UnknownToolsMode};

/// The cache lifetime of a list. Subscribers are notified of changes sooner.
const LIST_TTL_MS: u64 = 10_000;
/// The server instructions that a model reads.
const INSTRUCTIONS: &str = "This is an agent mesh. Ask it in plain words with kgents_call and it finds \
the agent that fits; name one with `agent` to reach it. kgents_route tells who would answer, and how sure \
that is, without calling anybody. Tools named AGENT__SKILL are what single agents do. An answer that wants \
to know more names a task: go on with its task_id.";

/// The request pipeline, bound to one caller.
pub trait Exchange: Send + Sync {
    /// Runs a call through the pipeline.
    fn run(&self, call: Call) -> BoxFuture<'static, CallResponse>;

    /// Returns the change counters that subscribers poll.
    fn revision(&self) -> Revision;

    /// Returns the agents whose [`agent_part`] is `part`, usually at most one. Not authorized.
    fn agents(&self, part: &str) -> Vec<AgentToolInfo>;

    /// Frees the upstream state of a client whose session has ended; see [`Service::release`].
    fn release(&self, _session: &str, _servers: &[String]) {}

    /// Returns a reason why tools may be hidden from the caller. It must not depend on the tool.
    fn unknown_tool_hint(&self) -> Option<&'static str> {
        None
    }

    /// Checks that the caller still has access. Subscribers poll it.
    ///
    /// # Errors
    /// If the caller was removed, or its API key has been revoked or has expired.
    fn check_caller(&self) -> Result<(), Failure> {
        Ok(())
    }
}

/// Counters that change when the mesh's state does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revision {
    /// Changes with the agents that callers may discover.
    pub found: u64,
    /// Changes with agent health.
    pub health: u64,
    /// Changes with the active pheromones.
    pub pheromones: u64,
}

/// The agent data needed to resolve a tool name.
#[derive(Clone, Debug, Default)]
pub struct AgentToolInfo {
    /// Its name.
    pub name: String,
    /// The ids of its skills.
    pub skills: Vec<String>,
    /// Whether it supports streaming.
    pub streams: bool,
    /// Whether it is an MCP server.
    pub is_server: bool,
    /// The server's [`crate::catalog::Offer`], once fetched.
    pub offer: Option<Payload>,
}

/// The outcome of a call.
pub struct CallResponse {
    /// The response metadata.
    pub head: ReplyHead,
    /// The answer.
    pub body: Answered,
}

/// A unary or streaming response.
pub enum Answered {
    /// A unary response.
    Once(Result<Payload, Failure>),
    /// A stream of events, which ends after a failure.
    Events(BoxStream<'static, Result<Payload, Failure>>),
}

impl Answered {
    /// Converts either kind to a stream.
    fn pieces(self) -> BoxStream<'static, Result<Payload, Failure>> {
        match self {
            Self::Once(result) => stream::iter([result]).boxed(),
            Self::Events(events) => events,
        }
    }
}

/// The mesh as an MCP server, for one caller.
#[derive(Clone)]
pub struct Mesh {
    exchange: Arc<dyn Exchange>,
}

impl Mesh {
    /// Creates a server that sends its calls to `exchange`.
    #[must_use]
    pub fn new(exchange: Arc<dyn Exchange>) -> Self {
        Self { exchange }
    }

    /// Runs an operation whose response is a single JSON document.
    async fn document(&self, target: Target, operation: Operation) -> Result<Payload, Failure> {
        match self.exchange.run(call(target, operation)).await.body {
            Answered::Once(result) => result,
            Answered::Events(_) => Err(unexpected()),
        }
    }

    async fn rights(&self) -> Result<Rights, Fault> {
        let payload = self.document(Target::Mesh, Operation::Rights).await;
        let payload = payload.map_err(|failure| refusal(&failure))?;
        serde_json::from_slice(payload.as_bytes())
            .map_err(|_| Fault::new(fault::INTERNAL, "cannot determine the caller's permissions"))
    }

    /// Returns a server whose calls continue the trace of `ask`.
    fn traced(&self, ask: &Ask) -> Self {
        Self::new(Arc::new(Traced {
            exchange: Arc::clone(&self.exchange),
            meta: ask.meta(),
        }))
    }

    /// Forwards a request whose prefix has been removed; see [`servers::pass`].
    fn forward(&self, agent: String, ask: Ask, not_found: Events) -> Events {
        let server = Passthrough::new(Arc::clone(&self.exchange), agent.clone());
        if let Some(lists) = ask
            .client
            .lists
            .as_ref()
            .filter(|_| ask.method == "tools/call")
        {
            lists.with(&agent, |known| known.calls += 1);
        }
        servers::pass(&server, agent, ask, not_found)
    }

    async fn once(mut self, ask: Ask) -> Result<Object, Fault> {
        self = self.traced(&ask);
        match ask.method.as_str() {
            "tools/list" => {
                let rights = self.rights_with_own(List::Tools, &ask).await?;
                Ok(listed("tools", &all_tools(&rights)))
            }
            "tools/call" => self.call_tool(&ask).await,
            "resources/list" => {
                let rights = self.rights_with_own(List::Resources, &ask).await?;
                Ok(merged_list("resources", resources::list(&rights), &rights))
            }
            "resources/templates/list" => {
                let rights = self.rights_with_own(List::Templates, &ask).await?;
                Ok(merged_list(
                    "resourceTemplates",
                    resources::templates(),
                    &rights,
                ))
            }
            "resources/read" => self.read_resource(&ask).await,
            "skills/list" => Ok(listed(
                "skills",
                &skills_extension::list(&self.rights().await?),
            )),
            "prompts/list" => {
                let rights = self.rights_with_own(List::Prompts, &ask).await?;
                Ok(merged_list("prompts", prompts::list(), &rights))
            }
            "prompts/get" => self.get_prompt(&ask).await,
            "completion/complete" => prompts::complete(&ask, &self.rights().await?),
            "tasks/get" | "tasks/update" | "tasks/cancel" => self.task(&ask).await,
            other => Err(Fault::method(other)),
        }
    }
}

/// Wraps the exchange so that the calls of one request continue the trace in its `_meta`.
struct Traced {
    exchange: Arc<dyn Exchange>,
    meta: Object,
}

impl Exchange for Traced {
    fn run(&self, mut call: Call) -> BoxFuture<'static, CallResponse> {
        crate::trace::extract(&self.meta, &mut call);
        self.exchange.run(call)
    }

    fn revision(&self) -> Revision {
        self.exchange.revision()
    }

    fn agents(&self, part: &str) -> Vec<AgentToolInfo> {
        self.exchange.agents(part)
    }

    fn release(&self, session: &str, servers: &[String]) {
        self.exchange.release(session, servers);
    }

    fn check_caller(&self) -> Result<(), Failure> {
        self.exchange.check_caller()
    }

    fn unknown_tool_hint(&self) -> Option<&'static str> {
        self.exchange.unknown_tool_hint()
    }
}

impl Service for Mesh {
    fn answer(&self, ask: Ask) -> Events {
        match ask.method.as_str() {
            "server/discover" => ask::later(self.clone().discover(ask, INSTRUCTIONS)),
            "skills/get" | "resources/directory/read" => self.read_skill_or_directory(ask),
            LISTEN => listen::events(Arc::clone(&self.exchange), &ask),
            method
                if method.starts_with("tasks/") && !tasks::client_supports_tasks(&ask.client) =>
            {
                ask::once(Err(tasks::missing()))
            }
            "tools/call"
            | "prompts/get"
            | "resources/read"
            | "completion/complete"
            | "tasks/get"
            | "tasks/update"
            | "tasks/cancel" => match servers::resolve(self.exchange.as_ref(), &ask) {
                Some((agent, upstream_request)) => {
                    self.forward(agent, upstream_request, self.clone().unprefixed(ask))
                }
                None => self.clone().unprefixed(ask),
            },
            _ => ask::later(self.clone().once(ask)),
        }
    }

    fn release(&self, session: &str, servers: &[String]) {
        self.exchange.release(session, servers);
    }
}

/// Lists every tool that the caller may use.
fn all_tools(rights: &Rights) -> Vec<Object> {
    let tools = tools::list(rights).chain(skills::list(rights));
    tools.chain(servers::list(rights, "tools")).collect()
}

/// `skills` has the settings of the Skills extension, if it is declared.
fn discovered(instructions: &str, skills: Option<serde_json::Value>) -> Object {
    let mut extensions = Object::of(&json!({ TASKS: {} }));
    if let Some(settings) = skills {
        extensions.set(crate::catalog::SKILLS, &settings);
    }
    let mut result = Object::of(&json!({
        "supportedVersions": version::supported(),
        "capabilities": {
            "tools": { "listChanged": true },
            "resources": { "listChanged": true, "subscribe": true },
            "prompts": { "listChanged": true },
            "completions": {},
            "extensions": extensions,
        },
        "instructions": instructions,
        "ttlMs": LIST_TTL_MS,
        "cacheScope": "private",
    }));
    result.set(
        META,
        &json!({ SERVER_INFO: {
            "name": "kgents", "title": "kgents agent mesh", "version": env!("CARGO_PKG_VERSION"),
        }}),
    );
    result
}

/// Lists the mesh's items together with those of upstream servers.
fn merged_list(name: &str, ours: Vec<serde_json::Value>, rights: &Rights) -> Object {
    let mut all: Vec<Object> = ours.iter().map(Object::of).collect();
    all.extend(servers::list(rights, name));
    listed(name, &all)
}

fn listed<T: serde::Serialize>(name: &str, items: &T) -> Object {
    let mut result = Object::default();
    result.set(name, items);
    result.set("ttlMs", &LIST_TTL_MS);
    result.set("cacheScope", &"private");
    result
}

fn call(target: Target, operation: Operation) -> Call {
    Call {
        target,
        operation,
        tenant: None,
        traceparent: None,
        propagated: Vec::new(),
        extensions: None,
        headers: Vec::new(),
    }
}

/// Returns the call to audit for a request that fails authentication.
#[must_use]
pub fn unauthenticated_call() -> Call {
    call(Target::Mesh, Operation::Rights)
}

fn unexpected() -> Failure {
    Failure::new(
        FailureKind::Internal,
        "expected a single response, got a stream",
    )
}

/// Converts a failure outside a tool call to a protocol error.
fn refusal(failure: &Failure) -> Fault {
    crate::exchange_adapter::fault_of(failure.clone())
}
