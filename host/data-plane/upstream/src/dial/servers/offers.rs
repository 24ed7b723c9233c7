//! Caches the tools, prompts and resources of each MCP server, and watches them for changes.

use super::{LastRefresh, ServerState, Servers, failed, target_of};
use crate::dial::explanation::Explainer;
use crate::dial::sent_secrets::ResponseMask;
use futures_util::stream::{self, BoxStream, StreamExt};
use kgents_directory::Agent;
use kgents_mcp::catalog::Offer;
use kgents_mcp::modern::LISTEN;
use kgents_mcp::remote::Remote;
use kgents_mcp::{Ask, Event, Object, Service as _, exchange_adapter};
use kgents_ports::ServerStatus;
use kgents_types::{Failure, Payload};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The shortest time between refreshes that calls of unknown tools trigger.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// How long such a call waits for the refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

impl Servers {
    /// Returns the server's cached offer.
    pub fn offer(&self, agent: &Agent) -> Option<Payload> {
        let known = self.known.lock();
        let known = known.get(&agent.name)?;
        known
            .offer
            .clone()
            .filter(|_| known.target == target_of(agent))
    }

    /// Returns the result of the last attempt to fetch the server's offer.
    pub fn status(&self, agent: &Agent) -> ServerStatus {
        let known = self.known.lock();
        let known = known
            .get(&agent.name)
            .filter(|known| known.target == target_of(agent));
        let status = |known: &ServerState| ServerStatus {
            output: known.output.lines(),
            error: known
                .failure
                .as_ref()
                .map(|failure| error_text(agent, failure)),
            ..known.status.clone()
        };
        known.map(status).unwrap_or_default()
    }

    /// Why the last attempt to fetch the server's offer failed.
    pub fn listing_failure(&self, agent: &Agent) -> Option<Failure> {
        let known = self.known.lock();
        let known = known.get(&agent.name)?;
        known
            .failure
            .clone()
            .filter(|_| known.target == target_of(agent))
    }

    /// Fetches and caches the server's offer.
    pub async fn read(
        &self,
        agent: &Agent,
        remote: &Remote,
        mask: ResponseMask,
    ) -> Result<Payload, Failure> {
        let start = Instant::now();
        let mut read = match agent.card.user_login() {
            // The prompts and resources of one user are not for the others.
            Some(_) => Offer::read_tools(remote).await,
            None => Offer::read(remote).await,
        };
        // A slow-starting program is mistaken for an earlier MCP revision, and so gets two
        // handshakes. It may refuse one or exit, so retry once.
        if read.is_err()
            && agent.card.program.is_some()
            && start.elapsed() >= kgents_mcp::remote::PROBE
        {
            read = Offer::read(remote).await;
        }
        let read = read.map_err(|fault| {
            let explainer = Explainer::new(agent, &target_of(agent).url, mask.clone());
            failed(
                &agent.name,
                explainer.explain(exchange_adapter::failure(fault)),
            )
        });
        let mut known = self.known.lock();
        // The card may have changed during the fetch.
        let mut known = known
            .get_mut(&agent.name)
            .filter(|known| known.target == target_of(agent));
        if let Some(known) = &mut known {
            known.status.awaits_login = false;
            known.failure = read.as_ref().err().cloned();
        }
        let mut read = read?;
        read.needs_session = remote.needs_session();
        let offer = mask.payload(Payload::of(&read));
        if let Some(secrets) = mask.secrets() {
            for item in &mut read.left_out {
                *item = secrets.mask_text(item);
            }
        }
        if let Some(known) = known.filter(|known| known.offer.as_ref() != Some(&offer)) {
            known.status.tools = Some(read.skills().len());
            known.status.left_out.clone_from(&read.left_out);
            if !read.left_out.is_empty() {
                let agent = &agent.name;
                let left_out = read.left_out.join(", ");
                tracing::warn!(
                    agent,
                    left_out,
                    "ignoring unusable entries listed by the MCP server"
                );
            }
            let tools = read.tools.iter().filter_map(|tool| tool.text("name"));
            known.tools = tools.collect();
            known.offer = Some(offer.clone());
            self.offers.fetch_add(1, Ordering::Relaxed);
            known.listed.send_replace(());
        }
        Ok(offer)
    }

    /// Records that no user's connection can list the server's tools, and any `problem`.
    pub fn note_no_user(&self, agent: &Agent, problem: Option<&Failure>) {
        if let Some(known) = self.known.lock().get_mut(&agent.name) {
            known.status.awaits_login = problem.is_none();
            known.failure = problem.cloned();
        }
    }

    /// Has an item for each later change of the server's cached offer.
    pub fn offer_changes(&self, name: &str) -> BoxStream<'static, ()> {
        let listed = self
            .known
            .lock()
            .get(name)
            .map(|known| known.listed.subscribe());
        let next = |mut listed: Option<watch::Receiver<()>>| async move {
            listed.as_mut()?.changed().await.ok()?;
            Some(((), listed))
        };
        stream::unfold(listed, next).boxed()
    }

    /// Returns the cached offer, refreshed first if it lacks the called tool. The tool may be new or
    /// renamed, and its schema says which headers to send.
    pub async fn offer_for(
        &self,
        agent: &Agent,
        ask: &Ask,
        refresh: impl Future,
    ) -> Option<Payload> {
        if let Some(last_refresh) = self.lacks_tool(agent, ask) {
            let mut last = last_refresh.lock().await;
            let is_due = last.is_none_or(|last| last.elapsed() >= REFRESH_INTERVAL_MIN);
            // Another call may have refreshed it while this one waited for the lock.
            if is_due && self.lacks_tool(agent, ask).is_some() {
                *last = Some(Instant::now());
                // If the refresh fails, the server itself rejects an unknown tool.
                let _ = tokio::time::timeout(REFRESH_TIMEOUT, refresh).await;
            }
        }
        self.offer(agent)
    }

    /// Returns the refresh lock if there is a cached offer and it lacks the called tool.
    fn lacks_tool(&self, agent: &Agent, ask: &Ask) -> Option<Arc<LastRefresh>> {
        let tool = ask.name().filter(|_| ask.method == "tools/call")?;
        let known = self.known.lock();
        let known = known.get(&agent.name)?;
        let lacks_tool = known.offer.is_some() && !known.tools.contains(&tool);
        lacks_tool.then(|| Arc::clone(&known.last_refresh))
    }

    /// Counts changes of any server's offer.
    pub fn offers(&self) -> u64 {
        self.offers.load(Ordering::Relaxed)
    }

    /// Resolves when the server sends a list-changed notification, or its process is restarted.
    pub async fn changed(&self, agent: &Agent, remote: &Remote) {
        let mut params = Object::default();
        let lists = [
            "toolsListChanged",
            "promptsListChanged",
            "resourcesListChanged",
        ];
        let lists: HashMap<&str, bool> = lists.map(|list| (list, true)).into();
        params.set("notifications", &lists);
        let mut events = remote.answer(Ask {
            method: LISTEN.to_owned(),
            params,
            ..Ask::default()
        });
        let mut started = None;
        while let Some(event) = events.next().await {
            match event {
                Event::Notification { method, .. } if method.ends_with("/list_changed") => return,
                // The subscription is open, so any later start is a restart.
                Event::Opened | Event::Notification { .. } => {
                    started = started.or_else(|| self.started(&agent.name));
                }
                Event::End(_) => break,
            }
        }
        // A server without change notifications can still change on a restart.
        let started = started.or_else(|| self.started(&agent.name));
        if let Some(mut started) = started
            && started.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    fn started(&self, name: &str) -> Option<watch::Receiver<()>> {
        let known = self.known.lock();
        known.get(name).map(|known| known.started.subscribe())
    }
}

/// A failed listing as operators read it. A program's detail is its output, which is shown apart.
fn error_text(agent: &Agent, failure: &Failure) -> String {
    let text = match (&agent.card.program, &failure.hint) {
        (Some(_), _) => failure.message.clone(),
        (None, Some(hint)) => format!("{}; {hint}", failure.for_operator()),
        (None, None) => failure.for_operator(),
    };
    match text.strip_prefix(&format!("`{}`", agent.name)) {
        Some(rest) => match rest.strip_prefix(": ") {
            Some(rest) => rest.to_owned(),
            None => format!("the server{rest}"),
        },
        None => text,
    }
}
