//! Change notifications (`subscriptions/listen`) for the mesh and the servers behind it.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use futures_util::stream::{self, StreamExt};
use serde::Deserialize;
use serde_json::json;

use super::resources::Resource;
use super::rights::{Agent, Rights};
use super::{Exchange, Mesh, Passthrough, Revision, resource_watch, servers, tasks};
use crate::ask::{Ask, Event, Events};
use crate::fault::Fault;
use crate::modern::ACKNOWLEDGED;
use crate::object::Object;

/// How often is looked: a few numbers are read, so that costs nothing, and nobody who adds an
/// agent has to know who listens.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Resources of one subscription, at most.
const RESOURCES_MAX: usize = 1024;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Filter {
    tools_list_changed: bool,
    prompts_list_changed: bool,
    resources_list_changed: bool,
    resource_subscriptions: Vec<String>,
    /// Of the tasks extension. Nothing is told of tasks; clients ask.
    task_ids: Vec<String>,
}

/// Notifications of what the filter wants; first, what of it there can be.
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
    let (ours, theirs): (Vec<String>, Vec<String>) = wanted
        .into_iter()
        .partition(|uri| Resource::of(uri).is_some());
    filter.resource_subscriptions = ours;
    let behind = servers::owners(&theirs).into_iter().map(|(agent, uris)| {
        let passed = Passthrough::new(Arc::clone(&exchange), agent.clone());
        resource_watch::changes(passed, agent, uris, ask.client.clone())
    });
    let behind = join_all(behind);
    let listening = async move {
        // Before it is agreed on: of what changes from then on is told.
        let listener = Listener::begin(Mesh::new(exchange), filter);
        let (listener, behind) = join(listener, behind).await;
        let (theirs, behind): (Vec<Vec<String>>, Vec<Events>) = behind.into_iter().unzip();
        let acknowledged = acknowledged(&listener.filter, theirs.into_iter().flatten());
        let ours = stream::unfold(listener, |mut listener| async move {
            let told = listener.next().await;
            Some((stream::iter(told), listener))
        });
        let all = behind.into_iter().chain([ours.flatten().boxed()]);
        stream::iter([acknowledged]).chain(stream::select_all(all))
    };
    stream::once(listening).flatten().boxed()
}

/// What of a filter there can be, and these resources of servers.
fn acknowledged(filter: &Filter, theirs: impl Iterator<Item = String>) -> Event {
    let mut agreed = Object::default();
    for (name, wanted) in [
        ("toolsListChanged", filter.tools_list_changed),
        ("promptsListChanged", filter.prompts_list_changed),
        ("resourcesListChanged", filter.resources_list_changed),
    ] {
        if wanted {
            agreed.set(name, &true);
        }
    }
    let ours = filter.resource_subscriptions.iter().cloned();
    let watched: Vec<String> = ours.chain(theirs).collect();
    if !watched.is_empty() {
        agreed.set("resourceSubscriptions", &watched);
    }
    Event::Notification {
        method: ACKNOWLEDGED.to_owned(),
        params: Object::of(&json!({ "notifications": agreed })),
    }
}

/// Whoever listens to what is here.
struct Listener {
    mesh: Mesh,
    filter: Filter,
    /// As of when `view` is.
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

    /// Waits until something has changed, and gives what the caller is told of that: nothing
    /// where it does not see it.
    async fn next(&mut self) -> Vec<Event> {
        let now = loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let now = self.mesh.exchange.revision();
            if now != self.revision {
                break now;
            }
        };
        let watches = !self.filter.resource_subscriptions.is_empty();
        let is_other =
            now.found != self.revision.found || watches && now.health != self.revision.health;
        let mut end = None;
        let view = if is_other {
            let rights = self.mesh.rights().await.unwrap_or_else(|fault| {
                // What the caller showed counts no more: it has to listen again itself.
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
        let mut told = told(&self.filter, &self.view, &view);
        told.extend(end);
        self.revision = now;
        self.view = view;
        told
    }
}

/// What a caller sees of that to which it listens, as digests.
#[derive(Clone, Default)]
struct View {
    /// Of its lists.
    lists: u64,
    /// Of resources about agents, by URI; those that it does not see are not here.
    agents: BTreeMap<String, u64>,
    /// How often somebody has emitted a pheromone, if the caller may sense any.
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

fn told(filter: &Filter, was: &View, now: &View) -> Vec<Event> {
    let mut told = Vec::new();
    for (what, is_wanted) in [
        ("tools/list_changed", filter.tools_list_changed),
        ("prompts/list_changed", filter.prompts_list_changed),
        ("resources/list_changed", filter.resources_list_changed),
    ] {
        if is_wanted && was.lists != now.lists {
            told.push(notification(what, &json!({})));
        }
    }
    for uri in &filter.resource_subscriptions {
        let has_changed = match Resource::of(uri) {
            Some(Resource::Pheromones(_)) => was.emitted != now.emitted,
            _ => was.agents.get(uri) != now.agents.get(uri),
        };
        if has_changed {
            told.push(notification("resources/updated", &json!({ "uri": uri })));
        }
    }
    told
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
    fn who_listens_is_told_of_what_it_sees_alone() {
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
        let [air, status, agent] = uris.each_ref().map(String::as_str);
        let (well, ill) = (("a", "healthy"), ("a", "failed"));
        let senses: &[&str] = &["sense"];
        for (was, now, expected) in [
            // Somebody has emitted, and an agent was registered that is hidden.
            (view(&[], &[well], 1), view(&[], &[well], 2), vec![]),
            (
                view(senses, &[well], 1),
                view(senses, &[well], 2),
                vec![air],
            ),
            (
                view(&[], &[well], 1),
                view(&[], &[ill], 1),
                vec![status, agent],
            ),
            (
                view(&[], &[well], 1),
                view(&[], &[well, ("b", "healthy")], 1),
                vec!["", status],
            ),
        ] {
            let told = told(&filter, &was, &now).into_iter();
            let told = told.map(|event| match event {
                Event::Notification { params, .. } => params.text("uri").unwrap_or_default(),
                other => panic!("{other:?}"),
            });
            assert_eq!(told.collect::<Vec<String>>(), expected);
        }
    }
}
