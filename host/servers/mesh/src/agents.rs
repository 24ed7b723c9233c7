//! Registers the agents of the mesh folder: its card files, and the card URLs in mesh.yaml.

use kgents_config::{Card, FileError};
use kgents_directory::BUILTIN_AGENTS;
use kgents_nucleus::admin::{fetch_card, parse_remote_card};
use kgents_ports::Upstream;
use kgents_ports::clock::Clock;
use kgents_registry::cards::Cards;
use kgents_registry::registrar::Registrar;
use kgents_registry::{Entry, Registry};
use kgents_types::{Failure, FailureKind};
use kgents_upstream::masking::masked_url;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The delay before a card's URL is fetched again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(15);

/// Validates and registers configured cards. Cheap to clone.
#[derive(Clone)]
pub struct CardLoader {
    pub registry: Arc<Registry>,
    pub registrar: Registrar,
    pub cards: Arc<Cards>,
    pub upstream: Arc<dyn Upstream>,
    /// See [`kgents_config::Config::rules_dir`].
    pub rules_dir: PathBuf,
}

impl CardLoader {
    /// Registers the card files, and removes the agents whose file is gone. The agents of the files
    /// with `errors` stay as they are. Blocks.
    pub fn register_files(&self, cards: &[Card], errors: &[FileError]) {
        // If two cards have the same name, the last one wins.
        let mut entries = BTreeMap::new();
        let mut refused = BTreeMap::new();
        for card in cards {
            let Card::File { path, json } = card else {
                continue;
            };
            match self.file_entry(path, json) {
                Ok(entry) => drop(entries.insert(entry.name.clone(), entry)),
                Err(failure) => {
                    let file = path.display().to_string();
                    log_skipped(&file, &failure);
                    let card = kgents_codecs::Card::try_from(bytes::Bytes::from(json.clone()));
                    let name = card.ok().and_then(|card| card.label());
                    refused.extend(name.map(|name| (name, file)));
                }
            }
        }
        self.registry.set_refused_cards(refused.clone());
        // A deleted file that mesh.yaml still lists has an error too.
        let is_invalid = |file: &str| {
            errors.iter().any(|error| error.file == Path::new(file))
                && self.rules_dir.join(file).symlink_metadata().is_ok()
        };
        for agent in self.registry.directory().agents() {
            if let Some(file) = agent.origin.file()
                && !entries.contains_key(&agent.name)
                && !is_invalid(file)
            {
                let is_refused = refused.get(&agent.name).is_some_and(|own| own == file);
                let withdrawn = if is_refused || self.is_being_edited(file, &entries) {
                    self.registry.withdraw_until_edited(&agent.name)
                } else {
                    self.registry.withdraw(&agent.name)
                };
                match withdrawn {
                    Ok(_) => {
                        tracing::info!(agent = agent.name, "agent removed: its file was deleted")
                    }
                    Err(failure) => tracing::error!(
                        agent = agent.name,
                        failure.message,
                        "cannot remove an agent"
                    ),
                }
            }
        }
        entries.retain(|_, entry| {
            let claimed = self.registry.claim_name(entry);
            claimed
                .inspect_err(|failure| {
                    tracing::warn!(failure.message, failure.hint, "a card waits")
                })
                .is_ok()
        });
        if let Err(failure) = self.registrar.register(entries.into_values().collect()) {
            tracing::error!(
                failure.message,
                failure.hint,
                "cannot register the cards in agents/"
            );
        }
    }

    /// Whether a card file exists without a usable card, as in the middle of a slow save.
    fn is_being_edited(&self, file: &str, entries: &BTreeMap<String, Entry>) -> bool {
        let source = format!("file:{file}");
        !kgents_config::folder::is_mesh_file(file)
            && self.rules_dir.join(file).is_file()
            && entries.values().all(|entry| entry.source != source)
    }

    /// Fetches and registers the cards that are given as URLs, retrying until all succeed.
    pub async fn fetch_urls(
        self,
        cards: Arc<[Card]>,
        clock: Arc<dyn Clock>,
        has_tried_all: Arc<AtomicBool>,
    ) {
        let mut pending: Vec<String> = cards
            .iter()
            .filter_map(|card| match card {
                Card::Url(url) => Some(url.clone()),
                Card::File { .. } => None,
            })
            .collect();
        loop {
            for url in std::mem::take(&mut pending) {
                if let Err(failure) = self.fetch(&url).await {
                    tracing::warn!(
                        url = masked_url(&url),
                        failure.message,
                        "cannot fetch a card; will retry"
                    );
                    pending.push(url);
                }
            }
            has_tried_all.store(true, Ordering::Relaxed);
            if pending.is_empty() {
                return;
            }
            clock.sleep(RETRY_DELAY).await;
        }
    }

    async fn fetch(&self, url: &str) -> Result<(), Failure> {
        let card = kgents_codecs::Card::parse(fetch_card(&*self.upstream, url, None).await?)?;
        self.cards.admit(&card).await?;
        // Although mesh.yaml lists it, a fetched card may not name programs or credentials.
        let card = parse_remote_card(&*self.upstream, card.raw().clone());
        let entry = match card.and_then(|card| self.entry(card, url.to_owned())) {
            Ok(entry) => entry,
            Err(failure) => {
                log_skipped(url, &failure);
                return Ok(());
            }
        };
        let registrar = self.registrar.clone();
        let registering = tokio::task::spawn_blocking(move || registrar.register(vec![entry]));
        registering.await.unwrap_or(Ok(()))
    }

    /// Validates a card file and returns its registry entry.
    pub fn file_entry(&self, path: &Path, json: &str) -> Result<Entry, Failure> {
        let card = kgents_codecs::Card::try_from(bytes::Bytes::from(json.to_owned()))?;
        self.entry(card, format!("file:{}", path.display()))
    }

    fn entry(&self, card: kgents_codecs::Card, source: String) -> Result<Entry, Failure> {
        let refused = |message: String| {
            Failure::new(FailureKind::Refused, message).hint("give the card another name")
        };
        let name = card.label().ok_or_else(|| {
            refused("the card's name cannot be converted to an RFC 1123 label".to_owned())
        })?;
        if BUILTIN_AGENTS.contains(&name.as_str()) {
            return Err(refused(format!("`{name}` is the name of a built-in agent")));
        }
        for interface in &card.interfaces {
            self.upstream.admits(&interface.url)?;
        }
        Ok(Entry { name, card, source })
    }
}

fn log_skipped(source: &str, failure: &Failure) {
    let message = &failure.message;
    let hint = &failure.hint;
    tracing::error!(source = masked_url(source), message, hint, "skipped a card");
}
