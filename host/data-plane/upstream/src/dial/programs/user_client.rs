//! Sends one caller's requests to the right process of a program.

use super::choice::{Capabilities, Owner, pick};
use super::pool::Locked;
use super::process::{InUse, Process};
use super::{ProgramServer, roots};
use crate::dial::mcp_call::is_listing;
use futures_util::stream::{self, StreamExt as _};
use kgents_mcp::ask::{Client, Events, once};
use kgents_mcp::exchange_adapter::REFUSED_TOOL;
use kgents_mcp::modern::{ACKNOWLEDGED, LISTEN};
use kgents_mcp::{Ask, Event, Fault, Object, Service, fault};
use kgents_ports::principal::Principal;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A program, as one caller uses it.
#[derive(Clone)]
pub(in crate::dial) struct UserClient {
    server: Arc<ProgramServer>,
    /// `None` if the original caller is anonymous.
    user: Option<Owner>,
    is_delegated: bool,
    /// The timeout of the server's calls.
    timeout: Duration,
}

impl Service for UserClient {
    fn answer(&self, mut ask: Ask) -> Events {
        let server = &self.server;
        let paths = || server.pool.site(&server.name, None).paths(&server.program);
        if roots::filter(&mut ask.params, || paths().served)
            && !self.is_delegated
            && let Some(process) = self.find(&server.pool.lock(), &ask)
        {
            process
                .rooted_for
                .get_or_init(|| ask.client.session.clone());
        }
        if ask.client.has_ended {
            server.pool.release(&ask.client.session);
        }
        if server.program.shared || ask.client.has_ended {
            return server.remote.answer(ask);
        }
        if !self.continues(&mut ask.client) {
            return once(Err(Fault::session_lost()));
        }
        let process = match (is_listing(&ask), ask.method.as_str()) {
            (true, LISTEN) => return self.clone().follow(ask),
            (true, _) => return self.list(ask),
            (false, _) => self.process_for(&ask),
        };
        match process {
            Ok(process) => self.answer_in(process, ask),
            Err(failure) => once(Err(Fault {
                is_undelivered: failure.is_undelivered,
                ..Fault::new(fault::INTERNAL, "").because(failure)
            })),
        }
    }
}

impl UserClient {
    pub fn new(server: Arc<ProgramServer>, caller: Option<&Principal>, timeout: Duration) -> Self {
        let chain = caller.and_then(Principal::chain);
        let user = chain.map(|chain| &chain.origin).or(caller);
        let user = user.filter(|user| user.is_identified());
        let owner = |origin: &Principal| match origin.former_user() {
            Some(user) => Owner::FollowUp {
                agent: origin.svid().to_owned(),
                user: user.svid().to_owned(),
            },
            None => Owner::User(origin.svid().to_owned()),
        };
        Self {
            server,
            user: user.map(owner),
            is_delegated: chain.is_some(),
            timeout,
        }
    }

    fn owner(&self, client: &Client) -> Owner {
        match &self.user {
            Some(user) => user.clone(),
            // An agent's session serves all its anonymous callers.
            None if client.is_legacy && !self.is_delegated => {
                Owner::Session(client.session.clone())
            }
            None => Owner::Request,
        }
    }

    /// The key under which the pool remembers the process of a client that has a session.
    fn session_key(&self, client: &Client) -> Option<(String, String)> {
        let owner = self.owner(client);
        // An agent's session without a chain can serve several owners.
        let session = format!("{} {}", client.session, owner.user().unwrap_or_default());
        (client.is_legacy && owner.has_state()).then(|| (self.server.name.clone(), session))
    }

    /// Notes a client's session. False if it has used the server only before the mesh's restart.
    fn continues(&self, client: &mut Client) -> bool {
        let must_continue = std::mem::take(&mut client.must_continue);
        if !client.is_legacy {
            return true;
        }
        // The id is the same for all users of an agent's session.
        let id = client.session.rsplit('/').next().unwrap_or_default();
        let key = (self.server.name.clone(), id.to_owned());
        let known = &self.server.pool.known_sessions;
        let continues = !must_continue || known.get(&key).is_some();
        if continues {
            known.insert(key, ());
        }
        continues
    }

    /// The caller's running process for this request.
    fn find(&self, pool: &Locked<'_>, ask: &Ask) -> Option<Arc<Process>> {
        let owner = self.owner(&ask.client);
        let hers = || {
            pool.of_server(self.server.id)
                .filter(|one| one.owner == owner)
        };
        let state = ask.params.text("requestState");
        let waiting =
            state.and_then(|state| hers().find(|one| one.suspended.lock().contains(&state)));
        if waiting.is_some() || owner == Owner::Request {
            return waiting.cloned();
        }
        let key = self.session_key(&ask.client);
        let used = key.and_then(|key| self.server.pool.sessions.get(&key));
        let wanted = (!self.is_delegated).then(|| capabilities(&ask.client));
        let fitting = || {
            let suits = |one: &&Arc<Process>| {
                let session = one.rooted_for.get();
                self.is_delegated || session.is_none_or(|session| *session == ask.client.session)
            };
            let described = hers()
                .filter(suits)
                .map(|one| (one, &one.told, one.usage.lock().last));
            pick(described, wanted.as_ref())
        };
        let found = hers().find(|one| Some(one.id) == used).or_else(fitting);
        found.cloned()
    }

    /// Finds or adds the process for a call. Fails once if the client's session has lost its own.
    fn process_for(&self, ask: &Ask) -> Result<InUse, Failure> {
        let sessions = &self.server.pool.sessions;
        let mut pool = self.server.pool.lock();
        let found = self.find(&pool, ask);
        let key = self.session_key(&ask.client);
        let used = key.as_ref().and_then(|key| sessions.get(key));
        let is_lost = used.is_some() && used != found.as_ref().map(|process| process.id);
        // Only the error of a tool call reaches the model, so other requests leave it for that.
        let key = key.filter(|_| !is_lost || ask.method == "tools/call");
        if let Some(key) = key.as_ref().filter(|_| is_lost) {
            sessions.remove(key);
            return Err(self.state_lost(ask));
        }
        let process = match found {
            Some(process) => InUse::new(&process),
            None => {
                let process = self.server.process(self.owner(&ask.client), &ask.client);
                pool.add(process, self.timeout)?
            }
        };
        if let Some(key) = key.filter(|_| used.is_none()) {
            sessions.insert(key, process.0.id);
        }
        Ok(process)
    }

    fn state_lost(&self, ask: &Ask) -> Failure {
        let is_resumed = ask.params.has("requestState");
        let message = format!(
            "the call has not {}, because your process of `{}` has stopped and its state is lost",
            if is_resumed { "finished" } else { "run" },
            self.server.name
        );
        let failure = Failure::new(FailureKind::Refused, message)
            .hint("repeat the call to start a new process, after any steps that the call builds on")
            .fact(REFUSED_TOOL, "");
        Failure {
            is_undelivered: !is_resumed,
            ..failure
        }
    }

    fn answer_in(&self, process: InUse, ask: Ask) -> Events {
        let pool = Arc::clone(&self.server.pool);
        let key = self.session_key(&ask.client).filter(|_| !is_listing(&ask));
        let key = key.filter(|_| ask.method != LISTEN);
        let events = process.0.remote.answer(ask).inspect(move |event| {
            // The whole guard must move into the stream.
            let InUse(process) = &process;
            if let Event::End(Ok(result)) = event
                && let Some(state) = result.text("requestState")
            {
                process.note_suspended(state);
            }
            // This error already tells the client that the process is gone.
            if let (Event::End(Err(fault)), Some(key)) = (event, &key)
                && fault.is_unreachable()
                && !process.transport.is_running()
            {
                pool.sessions.remove(key);
            }
        });
        events.boxed()
    }

    /// Answers from the caller's process if that runs, and else from one that is no user's.
    fn list(&self, ask: Ask) -> Events {
        let server = &self.server;
        let mut pool = server.pool.lock();
        if let Some(own) = self.find(&pool, &ask) {
            drop(pool);
            return own.remote.answer(ask);
        }
        let wanted = capabilities(&ask.client);
        if wanted == capabilities(&server.told) || ask.method == "ping" {
            drop(pool);
            return server.remote.answer(ask);
        }
        let is_fitting = |one: &&Arc<Process>| one.owner == Owner::Lists && one.told == wanted;
        let running = pool.of_server(server.id).find(is_fitting).map(InUse::new);
        let added = || pool.add(server.process(Owner::Lists, &ask.client), self.timeout);
        let process = running.map_or_else(added, Ok);
        drop(pool);
        match process {
            Ok(process) => self.answer_in(process, ask),
            Err(full) => {
                tracing::debug!(server = server.name, %full, "listing for the mesh's capabilities");
                server.remote.answer(ask)
            }
        }
    }

    /// Streams the messages of the caller's process while that runs, and else the changes of the
    /// server's lists. So an open stream neither starts nor keeps a process.
    fn follow(self, ask: Ask) -> Events {
        let mut is_acknowledged = false;
        let parts = stream::unfold((self, ask), |(client, mut ask)| async move {
            let part = client.listen_while_unchanged(ask.clone());
            ask.params.remove("requestState");
            ask.params.remove("inputResponses");
            Some((part, (client, ask)))
        });
        let events = parts.flatten().filter(move |event| {
            let is_new = match event {
                Event::Notification { method, .. } if method == ACKNOWLEDGED => {
                    !std::mem::replace(&mut is_acknowledged, true)
                }
                Event::Opened => !is_acknowledged,
                _ => true,
            };
            std::future::ready(is_new)
        });
        until_end(events.boxed())
    }

    /// Ends without a final event when the caller's process starts or stops, or the server is replaced.
    fn listen_while_unchanged(&self, ask: Ask) -> Events {
        let mut changes = self.server.pool.changes.subscribe();
        if self.server.is_replaced.load(Ordering::SeqCst) {
            // The client subscribes again.
            return once(Ok(Object::default()));
        }
        let own = self.find(&self.server.pool.lock(), &ask);
        let remote = own.as_ref().map_or(&self.server.remote, |own| &own.remote);
        let events = remote.answer(ask.clone());
        // It has no final event if the process ends, since the pool then changes.
        let is_own = own.is_some();
        let events = events.filter(move |event| {
            let is_exit = matches!(event, Event::End(Err(fault)) if fault.is_unreachable());
            std::future::ready(!(is_own && is_exit))
        });
        let followed = own.map(|own| own.id);
        let client = self.clone();
        let changed = async move {
            while changes.changed().await.is_ok() {
                let own = client.find(&client.server.pool.lock(), &ask);
                let is_replaced = client.server.is_replaced.load(Ordering::SeqCst);
                if is_replaced || own.map(|own| own.id) != followed {
                    return;
                }
            }
        };
        events.chain(stream::pending()).take_until(changed).boxed()
    }
}

/// Ends a stream after its final event.
fn until_end(events: Events) -> Events {
    let next = |events: Option<Events>| async move {
        let mut events = events?;
        let event = events.next().await?;
        let rest = (!matches!(event, Event::End(_))).then_some(events);
        Some((event, rest))
    };
    stream::unfold(Some(events), next).boxed()
}

pub(super) fn capabilities(client: &Client) -> Capabilities {
    let declared = serde_json::to_value(&client.capabilities).and_then(serde_json::from_value);
    Capabilities::new(declared.unwrap_or_default())
}
