//! Lists what a server offers to one client, in place of what it offers to the mesh. The two differ
//! if a call has changed the client's session, or if the client has further capabilities.
//!
//! Each list is a call through the exchange, so policies and pins filter it. If it fails or is
//! late, the client gets the mesh's own list.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::StreamExt;
use tokio::time::timeout;
use tracing::debug;

use super::rights::{Agent, Rights};
use super::{Mesh, Passthrough};
use crate::ask::{Ask, Client, Event, Events, INPUT_REQUIRED, RESULT_TYPE, Service, TASKS};
use crate::catalog::{self, Offer};
use crate::client_lists::ClientLists;
use crate::fault::{self, Fault};
use crate::object::Object;

/// How long a list waits for the servers.
const WAIT: Duration = Duration::from_secs(2);
/// How much longer a list of tools is read, for the next request. A program may have to start.
const LATE_WAIT: Duration = Duration::from_secs(60);

/// One of a server's lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum List {
    Tools,
    Prompts,
    Resources,
    Templates,
}

impl List {
    /// Its method, the field of its result, and the capability that declares it.
    const fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Tools => ("tools/list", "tools", "tools"),
            Self::Prompts => ("prompts/list", "prompts", "prompts"),
            Self::Resources => ("resources/list", "resources", "resources"),
            Self::Templates => ("resources/templates/list", "resourceTemplates", "resources"),
        }
    }

    const fn items(self, offer: &mut Offer) -> &mut Vec<Object> {
        match self {
            Self::Tools => &mut offer.tools,
            Self::Prompts => &mut offer.prompts,
            Self::Resources => &mut offer.resources,
            Self::Templates => &mut offer.resource_templates,
        }
    }

    /// Whether a call may change this list for the caller alone.
    fn may_change(self, offer: &Offer) -> bool {
        let (_, _, capability) = self.names();
        let declared = offer.about.object("capabilities");
        let notifies = declared.object(capability).read("listChanged") == Some(true);
        declared.has(capability) && (offer.needs_session || notifies)
    }
}

/// Whether a server may show this client tools that it hides from [`Client::with_elicitation`].
fn can_do_more(client: &Client) -> bool {
    let has = &client.capabilities;
    let extensions = has.object("extensions");
    ["sampling", "roots", "tasks"]
        .iter()
        .any(|name| has.has(name))
        || has.object("elicitation").has("url")
        || extensions.iter().any(|(name, _)| name != TASKS)
}

/// The client as which a server is asked for a list; `None` if the mesh's own list will do.
fn asking(agent: &Agent, list: List, client: &Client, lists: &ClientLists) -> Option<Client> {
    let is_usable = agent.invoke && agent.health != "failed";
    let offer = agent.offer.as_ref().filter(|_| is_usable)?;
    lists.with(&agent.name, |known| {
        if known.calls > 0 && list.may_change(offer) {
            return Some(client.clone());
        }
        let may_differ =
            list == List::Tools && can_do_more(client) && known.same_at != Some(agent.revision);
        if !may_differ || !offer.about.object("capabilities").has("tools") {
            return None;
        }
        // Until an answer shows otherwise, so that a silent server delays only one list.
        known.same_at = Some(agent.revision);
        // Without its session, a client does not hold one at every server.
        Some(Client {
            capabilities: client.capabilities.clone(),
            info: client.info.clone(),
            ..Client::default()
        })
    })
}

impl Mesh {
    /// The caller's rights, in whose offers `list` is the client's own.
    pub(super) async fn rights_with_own(&self, list: List, ask: &Ask) -> Result<Rights, Fault> {
        let found = self.exchange.revision().found;
        let mut rights = self.rights().await?;
        let Some(lists) = &ask.client.lists else {
            return Ok(rights);
        };
        let reads = rights.agents.iter_mut().filter_map(|agent| {
            let reader = Reader {
                client: asking(agent, list, &ask.client, lists)?,
                server: Passthrough::new(Arc::clone(&self.exchange), agent.name.clone())
                    .incidental(),
                name: agent.name.clone(),
                lists: Arc::clone(lists),
                list,
                found,
            };
            Some(reader.replace(list.items(agent.offer.as_mut()?)))
        });
        join_all(reads.collect::<Vec<_>>()).await;
        Ok(rights)
    }
}

/// Reads one list of one server for one client.
#[derive(Clone)]
struct Reader {
    server: Passthrough,
    name: String,
    client: Client,
    lists: Arc<ClientLists>,
    list: List,
    /// The mesh's revision. A list is filtered by the policies of that time.
    found: u64,
}

impl Service for Reader {
    fn answer(&self, mut ask: Ask) -> Events {
        ask.client = self.client.clone();
        let without_input = |event| match event {
            Event::End(Ok(result))
                if result.text(RESULT_TYPE).as_deref() == Some(INPUT_REQUIRED) =>
            {
                let message = "the server asks for input before it lists";
                Event::End(Err(Fault::new(fault::INTERNAL, message)))
            }
            event => event,
        };
        self.server.answer(ask).map(without_input).boxed()
    }
}

impl Reader {
    async fn read(self) -> Result<Vec<Object>, Fault> {
        let (method, field, _) = self.list.names();
        catalog::list_all(&self, method, field, &mut Vec::new()).await
    }

    /// Replaces the mesh's `items` by the client's.
    async fn replace(self, items: &mut Vec<Object>) {
        let server = &self.name;
        let is_tools = self.list == List::Tools;
        if is_tools && self.lists.with(server, |known| known.is_reading) {
            return self.use_late(items);
        }
        let mut reading = Box::pin(self.clone().read());
        match timeout(WAIT, &mut reading).await {
            Ok(Ok(own)) => {
                self.remember(items, &own);
                *items = own;
            }
            Ok(Err(fault)) => {
                debug!(server, fault.code, "cannot read a client's own list");
                // The next list asks again.
                self.lists.with(server, |known| known.same_at = None);
            }
            Err(_) if !is_tools => debug!(server, "a client's own list is late"),
            Err(_) => {
                debug!(server, "a client's own list of tools is late");
                let shared = items.clone();
                self.use_late(items);
                let served = items.clone();
                self.lists.with(server, |known| known.is_reading = true);
                tokio::spawn(async move {
                    if let Ok(Ok(own)) = timeout(LATE_WAIT, reading).await {
                        let is_new = self.remember(&shared, &own);
                        self.keep_late(&served, own, is_new);
                    }
                    self.lists
                        .with(&self.name, |known| known.is_reading = false);
                });
            }
        }
    }

    fn use_late(&self, items: &mut Vec<Object>) {
        let late = self.lists.with(&self.name, |known| known.late.clone());
        if let Some((_, own)) = late.filter(|(found, _)| *found == self.found) {
            *items = own;
        }
    }

    /// Returns whether the client's own names have changed.
    fn remember(&self, shared: &[Object], own: &[Object]) -> bool {
        let (_, field, _) = self.list.names();
        self.lists.with(&self.name, |known| {
            if self.list == List::Tools {
                known.late = None;
                known.same_at = known.same_at.filter(|_| shared == own);
            }
            let differing = own.iter().filter(|_| shared != own);
            let names = differing.filter_map(|item| item.text("name"));
            let names: Vec<String> = names.collect();
            known.names.insert(field, names.clone()).unwrap_or_default() != names
        })
    }

    /// Keeps late tools for the next request, and has the client notified if it got others.
    fn keep_late(&self, served: &[Object], own: Vec<Object>, is_new: bool) {
        self.lists.with(&self.name, |known| {
            // The next request of such a client may be for another user.
            if self.lists.is_shared {
                known.late_changes += u64::from(is_new);
                return;
            }
            known.late_changes += u64::from(served != own);
            known.late = Some((self.found, own));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange_adapter;
    use crate::mesh::{AgentToolInfo, Answered, CallResponse, Exchange, Revision};
    use futures_util::future::BoxFuture;
    use kgents_types::{Call, Operation, Payload, ReplyHead};
    use serde_json::json;
    use tokio::time::{Instant, sleep};

    /// The server `slow`, which takes five seconds to list the tool `own`.
    struct Slow;

    impl Exchange for Slow {
        fn run(&self, call: Call) -> BoxFuture<'static, CallResponse> {
            let tools = |name| json!([{ "name": name, "inputSchema": { "type": "object" } }]);
            Box::pin(async move {
                let answer = if matches!(call.operation, Operation::Rights) {
                    let about = json!({ "capabilities": { "tools": {} } });
                    Ok(Payload::of(&json!({ "cluster": "", "may": [], "agents": [{
                        "name": "slow", "description": "", "health": "healthy", "own": false,
                        "invoke": true, "skills": [], "is_server": true,
                        "offer": { "about": about, "tools": tools("shared") },
                    }] })))
                } else {
                    sleep(Duration::from_secs(5)).await;
                    let result = Object::of(&json!({ "tools": tools("own") }));
                    exchange_adapter::piece(Event::End(Ok(result)))
                };
                CallResponse {
                    head: ReplyHead::default(),
                    body: Answered::Once(answer),
                }
            })
        }

        fn revision(&self) -> Revision {
            Revision::default()
        }

        fn agents(&self, _: &str) -> Vec<AgentToolInfo> {
            Vec::new()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_server_does_not_stall_a_list_and_its_tools_follow() {
        let lists = Arc::<ClientLists>::default();
        let ask = Ask {
            method: "tools/list".to_owned(),
            client: Client {
                capabilities: Object::of(&json!({ "sampling": {} })),
                lists: Some(Arc::clone(&lists)),
                ..Client::default()
            },
            ..Ask::default()
        };
        for expected in ["slow__shared", "slow__own", "slow__own"] {
            let start = Instant::now();
            let listed = Mesh::new(Arc::new(Slow)).answer(ask.clone()).next().await;
            assert_eq!(start.elapsed(), WAIT);
            assert!(format!("{listed:?}").contains(expected), "{listed:?}");
            sleep(LATE_WAIT).await;
            assert_eq!(lists.late_changes(), 1, "the client is notified once");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_never_gets_the_late_tools_of_an_earlier_request() {
        let lists = ClientLists::of_called("spiffe://mesh.local/agents/planner", []);
        let ask = Ask {
            method: "tools/list".to_owned(),
            client: Client {
                capabilities: Object::of(&json!({ "sampling": {} })),
                lists: Some(Arc::new(lists)),
                ..Client::default()
            },
            ..Ask::default()
        };
        for _ in 0..2 {
            let listed = Mesh::new(Arc::new(Slow)).answer(ask.clone()).next().await;
            assert!(format!("{listed:?}").contains("slow__shared"), "{listed:?}");
            sleep(LATE_WAIT).await;
        }
    }
}
