//! Change notifications (`subscriptions/listen`) for the mesh and the servers behind it.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use futures_util::future::{join, join_all};
use futures_util::stream::{self, StreamExt};
use serde::Deserialize;
use serde_json::json;

use super::resource_watch::POLL_INTERVAL;
use super::resources::Resource;
use super::rights::{Agent, Rights};
use super::{
    Exchange, Mesh, Passthrough, Revision, own_list_watch, resource_watch, servers, tasks,
};
use crate::ask::{Ask, Event, Events};
use crate::fault::Fault;
use crate::modern::ACKNOWLEDGED;
use crate::object::Object;

/// The maximum number of resources per subscription.
const RESOURCES_MAX: usize = 1024;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Filter {
    tools_list_changed: bool,
    prompts_list_changed: bool,
    resources_list_changed: bool,
    resource_subscriptions: Vec<String>,
    /// From the tasks extension. Tasks have no notifications; clients poll.
    task_ids: Vec<String>,
}

impl Filter {
    /// The lists whose changes are wanted.
    fn lists(&self) -> Vec<&'static str> {
        let all = [
            ("tools", self.tools_list_changed),
            ("prompts", self.prompts_list_changed),
            ("resources", self.resources_list_changed),
        ];
        let wanted = all.into_iter().filter(|(_, is_wanted)| *is_wanted);
        wanted.map(|(list, _)| list).collect()
    }
}

/// Streams an acknowledgement, then the notifications that match the filter.
pub(super) fn events(exchange: Arc<dyn Exchange>, ask: &Ask) -> Events {
    let Some(mut filter) = ask.params.read::<Filter>("notifications") else {
        let fault =
            Fault::params("`notifications` is missing; list the notifications to subscribe to");
        return crate::ask::once(Err(fault));
    };
    if !filter.task_ids.is_empty() && !tasks::client_supports_tasks(&ask.client) {
        return crate::ask::once(Err(tasks::missing()));
    }
    let mut wanted = std::mem::take(&mut filter.resource_subscriptions);
    wanted.truncate(RESOURCES_MAX);
    let (local, upstream): (Vec<String>, Vec<String>) = wanted
        .into_iter()
        .partition(|uri| Resource::of(uri).is_some());
    filter.resource_subscriptions = local;
    let watches = servers::owners(&upstream).into_iter().map(|(agent, uris)| {
        let server = Passthrough::new(Arc::clone(&exchange), agent.clone());
        resource_watch::changes(server, agent, uris, ask.client.clone())
    });
    let watches = join_all(watches);
    let own_lists = own_list_watch::changes(Arc::clone(&exchange), &ask.client, filter.lists());
    let listening = async move {
        // Snapshot before acknowledging, so no later change is missed.
        let listener = Listener::begin(Mesh::new(exchange), filter);
        let (listener, watches) = join(listener, watches).await;
        let (upstream, watches): (Vec<Vec<String>>, Vec<Events>) = watches.into_iter().unzip();
        let acknowledged = acknowledged(&listener.filter, upstream.into_iter().flatten());
        let local = stream::unfold(listener, |mut listener| async move {
            let notifications = listener.next().await;
            Some((stream::iter(notifications), listener))
        });
        let all = watches
            .into_iter()
            .chain([local.flatten().boxed(), own_lists]);
        stream::iter([acknowledged]).chain(stream::select_all(all))
    };
    stream::once(listening).flatten().boxed()
}

/// Builds the acknowledgement from the filter and the accepted upstream resources.
fn acknowledged(filter: &Filter, upstream: impl Iterator<Item = String>) -> Event {
    let mut agreed = Object::default();
    for list in filter.lists() {
        agreed.set(&format!("{list}ListChanged"), &true);
    }
    let local = filter.resource_subscriptions.iter().cloned();
    let watched: Vec<String> = local.chain(upstream).collect();
    if !watched.is_empty() {
        agreed.set("resourceSubscriptions", &watched);
    }
    Event::Notification {
        method: ACKNOWLEDGED.to_owned(),
        params: Object::of(&json!({ "notifications": agreed })),
    }
}

/// A subscriber to the mesh's changes.
struct Listener {
    mesh: Mesh,
    filter: Filter,
    /// The revision of `view`.
    revision: Revision,
    view: View,
}

impl Listener {
    async fn begin(mesh: Mesh, filter: Filter) -> Self {
        let revision = mesh.exchange.revision();
        let rights = mesh.rights().await.unwrap_or_default();
        Self {
            view: View::of(&rights, &filter, revision),
            mesh,
            filter,
            revision,
        }
    }

    /// Waits for a change and returns the notifications that the caller may see, possibly none.
    async fn next(&mut self) -> Vec<Event> {
        let now = loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Err(failure) = self.mesh.exchange.check_caller() {
                return vec![Event::End(Err(super::refusal(&failure)))];
            }
            let now = self.mesh.exchange.revision();
            if now != self.revision {
                break now;
            }
        };
        let watches = !self.filter.resource_subscriptions.is_empty();
        let is_changed =
            now.found != self.revision.found || watches && now.health != self.revision.health;
        let mut end = None;
        let view = if is_changed {
            let rights = self.mesh.rights().await.unwrap_or_else(|fault| {
                // The token is no longer valid, so the caller must resubscribe.
                end = fault.is_unauthenticated().then_some(Event::End(Err(fault)));
                Rights::default()
            });
            View::of(&rights, &self.filter, now)
        } else {
            let emitted = self.view.emitted.map(|_| now.pheromones);
            View {
                emitted,
                ..self.view.clone()
            }
        };
        let mut notifications = notifications(&self.filter, &self.view, &view);
        notifications.extend(end);
        self.revision = now;
        self.view = view;
        notifications
    }
}

/// Digests of the subscribed state that is visible to a caller.
#[derive(Clone, Default)]
struct View {
    /// The digest of the tool, prompt and resource lists.
    lists: u64,
    /// Digests of the visible agent resources, by URI.
    agents: BTreeMap<String, u64>,
    /// The number of emitted pheromones, if the caller may sense them.
    emitted: Option<u64>,
}

impl View {
    fn of(rights: &Rights, filter: &Filter, now: Revision) -> Self {
        let state = |agent: &Agent| digest(&(&agent.name, agent.revision, &agent.health));
        let offered = |agent: &Agent| {
            let offer = serde_json::to_string(&agent.offer).unwrap_or_default();
            digest(&(&agent.name, agent.revision, agent.invoke, offer))
        };
        let states: HashMap<&str, u64> = rights
            .agents
            .iter()
            .map(|agent| (agent.name.as_str(), state(agent)))
            .collect();
        let all = digest(&rights.agents.iter().map(state).collect::<Vec<u64>>());
        let of = |uri: &String| match Resource::of(uri)? {
            Resource::Agents(Some(name)) => states.get(name.as_str()).copied(),
            Resource::Agents(None) | Resource::Status => Some(all),
            Resource::Pheromones(_) => None,
        };
        let watched = filter.resource_subscriptions.iter();
        let offers: Vec<u64> = rights.agents.iter().map(offered).collect();
        Self {
            lists: digest(&(&rights.may, offers)),
            agents: watched
                .filter_map(|uri| Some((uri.clone(), of(uri)?)))
                .collect(),
            emitted: rights.may("sense").then_some(now.pheromones),
        }
    }
}

fn digest<T: Hash>(value: &T) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn notifications(filter: &Filter, before: &View, now: &View) -> Vec<Event> {
    let mut notifications = Vec::new();
    if before.lists != now.lists {
        for list in filter.lists() {
            notifications.push(notification(&format!("{list}/list_changed"), &json!({})));
        }
    }
    for uri in &filter.resource_subscriptions {
        let has_changed = match Resource::of(uri) {
            Some(Resource::Pheromones(_)) => before.emitted != now.emitted,
            _ => before.agents.get(uri) != now.agents.get(uri),
        };
        if has_changed {
            notifications.push(notification("resources/updated", &json!({ "uri": uri })));
        }
    }
    notifications
}

fn notification(what: &str, params: &serde_json::Value) -> Event {
    Event::Notification {
        method: format!("notifications/{what}"),
        params: Object::of(params),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscribers_are_notified_only_of_visible_changes() {
        let uris = ["pheromones", "cluster_status", "agents/a"].map(|of| format!("kgents://{of}"));
        let filter = Filter {
            tools_list_changed: true,
            resource_subscriptions: uris.to_vec(),
            ..Filter::default()
        };
        let view = |may: &[&str], agents: &[(&str, &str)], pheromones| {
            let agents = agents.iter().map(|(name, health)| Agent {
                name: (*name).to_owned(),
                health: (*health).to_owned(),
                ..Agent::default()
            });
            let rights = Rights {
                may: may.iter().map(|action| (*action).to_owned()).collect(),
                agents: agents.collect(),
                ..Rights::default()
            };
            let now = Revision {
                pheromones,
                ..Revision::default()
            };
            View::of(&rights, &filter, now)
        };
        let [pheromones_uri, status, agent] = uris.each_ref().map(String::as_str);
        let healthy = ("a", "healthy");
        let failed = ("a", "failed");
        let senses: &[&str] = &["sense"];
        for (before, now, expected) in [
            // A pheromone was emitted, and an agent that is hidden from the caller was registered.
            (view(&[], &[healthy], 1), view(&[], &[healthy], 2), vec![]),
            (
                view(senses, &[healthy], 1),
                view(senses, &[healthy], 2),
                vec![pheromones_uri],
            ),
            (
                view(&[], &[healthy], 1),
                view(&[], &[failed], 1),
                vec![status, agent],
            ),
            (
                view(&[], &[healthy], 1),
                view(&[], &[healthy, ("b", "healthy")], 1),
                vec!["", status],
            ),
        ] {
            let notifications = notifications(&filter, &before, &now).into_iter();
            let notifications = notifications.map(|event| match event {
                Event::Notification { params, .. } => params.text("uri").unwrap_or_default(),
                other => panic!("{other:?}"),
            });
            assert_eq!(notifications.collect::<Vec<String>>(), expected);
        }
    }
}
