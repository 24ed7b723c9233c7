//! The pods behind agents' Services, as the controller last confirmed them.
//!
//! A pod's address can pass to another pod, so a list expires, and calls then go to the Services.
//! A copy in the data folder keeps tasks with their pods across a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kgents_client::sync::Key;
use kgents_config::kubernetes::Kubernetes;
use kgents_upstream::dial::ServicePods;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::cards;
use crate::services::Services;
use crate::tenancy::Tenancy;

/// Long enough for another controller to take over the Lease.
const TRUSTED_FOR: Duration = Duration::from_secs(30);
/// Long enough for the admin Service to reach a new pod, and for the controller to retry.
const START_WAIT_MAX: Duration = Duration::from_secs(10);
const FILE: &str = "pods.json";

/// The pods of each AgentCard.
pub(crate) type CardPods = Vec<(Key, Vec<ServicePods>)>;

#[derive(Serialize, Deserialize)]
struct Saved {
    confirmed_ms: u64,
    cards: CardPods,
}

#[derive(Default)]
struct State {
    cards: CardPods,
    /// `None` if there is nothing to expire.
    expires: Option<Instant>,
    /// The agents that have an entry in the upstream client.
    installed: BTreeSet<String>,
    /// The registry's revision at that time.
    revision: u64,
}

impl State {
    /// Drops the pods if they have expired, and returns whether it did.
    fn expire(&mut self, now: Instant) -> bool {
        let has_expired = self.expires.take_if(|expires| *expires <= now).is_some();
        if has_expired {
            self.cards.clear();
        }
        has_expired
    }
}

pub(crate) struct Pods {
    services: Arc<Services>,
    settings: Kubernetes,
    file: PathBuf,
    state: Mutex<State>,
    /// Whether the last process had pods that this one cannot trust.
    is_waiting: bool,
    confirmed: Notify,
}

impl Pods {
    /// Restores the pods of the last process, if they have not expired.
    pub fn open(services: Arc<Services>, settings: Kubernetes, data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        let restore = |bytes: Vec<u8>| {
            let saved = serde_json::from_slice::<Saved>(&bytes);
            let saved = saved.inspect_err(|error| tracing::warn!(%error, "ignoring `{FILE}`"));
            let saved = saved.ok()?;
            let left = time_left(&saved, services.clock.now_ms())?;
            Some(State {
                cards: saved.cards,
                expires: Some(services.clock.instant() + left),
                ..State::default()
            })
        };
        let state = std::fs::read(&file).ok().and_then(restore);
        // On a database, the last leader had a data folder of its own.
        let may_have_had_pods = file.exists()
            || (data_dir.join(kgents_storage_backend::LINK_FILE).exists() && has_cards(&services));
        let pods = Self {
            is_waiting: state.is_none() && may_have_had_pods,
            state: Mutex::new(state.unwrap_or_default()),
            confirmed: Notify::new(),
            services,
            settings,
            file,
        };
        pods.install(&mut pods.state.lock());
        pods
    }

    /// Waits briefly for the controller, if the last process had pods that this one lacks.
    pub async fn wait(&self) {
        if !self.is_waiting {
            return;
        }
        tracing::info!("waiting for the controller to send the agents' pods");
        let confirmed = tokio::time::timeout(START_WAIT_MAX, self.confirmed.notified());
        if confirmed.await.is_err() {
            tracing::warn!("the controller sent no pods; calls go to Services until it does");
        }
    }

    /// Replaces all pods with the controller's list. Blocks.
    pub fn confirm(&self, cards: CardPods) {
        let mut state = self.state.lock();
        state.expires = (!cards.is_empty()).then(|| self.services.clock.instant() + TRUSTED_FOR);
        state.cards = cards;
        self.install(&mut state);
        self.confirmed.notify_one();
        self.save(&state);
    }

    /// Applies expiry, and changes of the registered agents. Blocks.
    pub fn refresh(&self) {
        let mut state = self.state.lock();
        if state.expire(self.services.clock.instant()) {
            tracing::warn!(
                "the controller has not confirmed the agents' pods for {} s, so calls go to \
                 Services; see the Events of the Deployment `kgents-controller`",
                TRUSTED_FOR.as_secs()
            );
            self.install(&mut state);
            self.save(&state);
        } else if state.revision != self.services.registry.directory().revision {
            self.install(&mut state);
        }
    }

    /// Drops the pods of cards that do not hold their names, and hands the rest to the upstream client.
    fn install(&self, state: &mut State) {
        let directory = self.services.registry.directory();
        state
            .cards
            .retain(|(key, _)| cards::is_held(&directory, key));
        let mut agents = BTreeMap::new();
        for (key, services) in &state.cards {
            let tenancy = Tenancy {
                settings: &self.settings,
                namespace: &key.namespace,
            };
            let allowed = |pods: &&ServicePods| tenancy.may_have_pods(&pods.authority);
            agents.insert(
                &key.name,
                services.iter().filter(allowed).cloned().collect(),
            );
        }
        let endpoints = &self.services.service_endpoints;
        let installed = agents.keys().map(|name| (*name).clone()).collect();
        for gone in state.installed.difference(&installed) {
            endpoints.set(gone, Vec::new());
        }
        for (name, services) in agents {
            endpoints.set(name, services);
        }
        state.installed = installed;
        state.revision = directory.revision;
    }

    fn save(&self, state: &State) {
        let saved = Saved {
            confirmed_ms: self.services.clock.now_ms(),
            cards: state.cards.clone(),
        };
        let written = if !saved.cards.is_empty() {
            serde_json::to_vec(&saved)
                .map_err(std::io::Error::from)
                .and_then(|json| kgents_atomic_file::write(&self.file, &json, 0o600))
        } else if !self.file.exists() {
            Ok(())
        } else {
            std::fs::remove_file(&self.file)
        };
        if let Err(error) = written {
            tracing::warn!(%error, "cannot store the agents' pods in `{FILE}`");
        }
    }
}

fn has_cards(services: &Services) -> bool {
    let directory = services.registry.directory();
    let mut agents = directory.agents();
    agents.any(|agent| agent.origin.namespace().is_some())
}

/// How much longer stored pods are trusted. After a step of the clock their age is unknown.
fn time_left(saved: &Saved, now_ms: u64) -> Option<Duration> {
    let age_ms = now_ms.checked_sub(saved.confirmed_ms)?;
    TRUSTED_FOR.checked_sub(Duration::from_millis(age_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_pods_keep_only_the_rest_of_their_time() {
        let saved = Saved {
            confirmed_ms: 100_000,
            cards: Vec::new(),
        };
        assert_eq!(time_left(&saved, 110_000), Some(Duration::from_secs(20)));
        assert_eq!(time_left(&saved, 130_001), None);
        assert_eq!(time_left(&saved, 99_999), None);
    }
}
