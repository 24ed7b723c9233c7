//! Remembers the secrets that each agent was sent, and masks them in its responses.
//!
//! An agent can repeat a token long after it got it, as in a task's history. So the latest values
//! are kept, not only those of one request. A call holds its entries, which keeps them from eviction.

use super::secrets::stored;
use crate::masking::{Secrets, SplitMask, may_have_secret};
use foldhash::HashMap;
use foldhash::fast::RandomState;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::HeaderValue;
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_types::resources::Credentials;
use kgents_types::{Failure, Payload};
use parking_lot::RwLock;
use std::collections::VecDeque;
use std::hash::{BuildHasher as _, Hash};
use std::sync::Arc;
use std::time::Duration;

/// From this size on, the table evicts its unused entries instead of growing.
const ENTRIES_MAX: usize = 4096;
/// The values of one header that are kept. An older token has expired or was rotated long ago.
const VALUES_MAX: usize = 8;
/// How long an event waits for the next one, if it ends in the start of a credential.
const HOLD_MAX: Duration = Duration::from_secs(1);

type Events = BoxStream<'static, Result<Payload, Failure>>;

/// The entries of all agents, by a hash of the agent's name and the user.
#[derive(Default)]
pub(super) struct SentSecrets {
    entries: RwLock<HashMap<u64, Arc<Sent>>>,
    hasher: RandomState,
}

impl SentSecrets {
    /// What `agent` was sent for `user`, or without one for all callers.
    pub fn entry(&self, agent: &str, user: Option<&Principal>) -> Arc<Sent> {
        let key = self.hasher.hash_one((agent, user.map(Principal::svid)));
        if let Some(entry) = self.entries.read().get(&key) {
            return Arc::clone(entry);
        }
        let mut entries = self.entries.write();
        if entries.len() >= ENTRIES_MAX && entries.len() == entries.capacity() {
            entries.retain(|_, entry| Arc::strong_count(entry) > 1);
        }
        Arc::clone(entries.entry(key).or_default())
    }

    /// The mask for a request to `agent` at `url`, for `user`. Take it before sending.
    pub fn mask_for(&self, agent: &Agent, url: &str, user: Option<&Principal>) -> ResponseMask {
        let card = &agent.card;
        let has_url_secret = may_have_secret(url);
        if card.credentials.is_empty() && card.program.is_none() && !has_url_secret {
            return ResponseMask::default();
        }
        let shared = self.entry(&agent.name, None);
        if has_url_secret {
            shared.note(url, url, || Secrets::of_url(url));
        }
        let user = user.filter(|_| card.credentials.iter().any(differs_by_caller));
        ResponseMask {
            shared: Some(shared),
            own: user.map(|user| self.entry(&agent.name, Some(user))),
        }
    }

    /// The secrets that `agent` can repeat without a request, also if an earlier process sent them.
    pub fn of_agent(&self, agent: &Agent, user: &Principal) -> Secrets {
        let mut secrets = Secrets::default();
        for interface in &agent.card.interfaces {
            secrets.extend(&Secrets::of_url(&interface.url));
        }
        secrets.extend(&stored_secrets(&agent.card.credentials));
        if let Some(sent) = self.mask_for(agent, "", Some(user)).secrets() {
            secrets.extend(&sent);
        }
        secrets
    }
}

/// Whether each chain of callers has its own value of this credential.
pub(super) fn differs_by_caller(credentials: &Credentials) -> bool {
    credentials.is_per_user() || *credentials == Credentials::Svid
}

/// The present values of the credentials that are kept in files, variables or the card.
#[must_use]
pub fn stored_secrets(all: &[Credentials]) -> Secrets {
    let mut secrets = Secrets::default();
    for credentials in all {
        if let Ok((_, value)) = stored(credentials) {
            secrets.extend(&of_header(Some(credentials), &value));
        }
    }
    secrets
}

fn of_header(credentials: Option<&Credentials>, value: &HeaderValue) -> Secrets {
    let mut secrets = Secrets::default();
    let text = String::from_utf8_lossy(value.as_bytes());
    match credentials {
        Some(Credentials::Header(header)) => secrets.add_header(header, &text),
        _ => secrets.add(&text),
    }
    secrets
}

/// The latest values that one agent was sent.
#[derive(Default)]
pub(super) struct Sent {
    values: RwLock<Values>,
    hasher: RandomState,
}

#[derive(Default)]
struct Values {
    /// Oldest first, by their header or other source, each with its hash.
    by_source: HashMap<Box<str>, VecDeque<(u64, Secrets)>>,
    all: Arc<Secrets>,
}

impl Sent {
    /// Notes a header. `credentials` is `None` for an issued token.
    pub fn note_header(&self, credentials: Option<&Credentials>, value: &HeaderValue) {
        let source = match credentials {
            Some(Credentials::Header(header)) => header.name.as_str(),
            _ => "authorization",
        };
        self.note(source, value.as_bytes(), || of_header(credentials, value));
    }

    /// Notes a value. `secrets` is called only if it is new.
    pub fn note(&self, source: &str, value: impl Hash, secrets: impl FnOnce() -> Secrets) {
        let hash = self.hasher.hash_one(value);
        let is_known = |values: &Values| {
            let mut known = values.by_source.get(source).into_iter().flatten();
            known.any(|(known, _)| *known == hash)
        };
        if is_known(&self.values.read()) {
            return;
        }
        let secrets = secrets();
        let mut values = self.values.write();
        if is_known(&values) {
            return;
        }
        let latest = values.by_source.entry(source.into()).or_default();
        if latest.len() == VALUES_MAX {
            latest.pop_front();
        }
        latest.push_back((hash, secrets));
        let mut all = Secrets::default();
        for (_, secrets) in values.by_source.values().flatten() {
            all.extend(secrets);
        }
        values.all = Arc::new(all);
    }

    pub fn secrets(&self) -> Arc<Secrets> {
        Arc::clone(&self.values.read().all)
    }
}

/// Masks the responses to one request. It is empty for an agent that gets no secret.
#[derive(Clone, Default)]
pub(super) struct ResponseMask {
    shared: Option<Arc<Sent>>,
    own: Option<Arc<Sent>>,
}

impl ResponseMask {
    /// The secrets so far. A retry or a refresh adds to them.
    pub fn secrets(&self) -> Option<Arc<Secrets>> {
        let mut secrets = self.shared.as_ref()?.secrets();
        if let Some(own) = &self.own {
            Arc::make_mut(&mut secrets).extend(&own.secrets());
        }
        Some(secrets)
    }

    pub fn payload(&self, payload: Payload) -> Payload {
        match self.secrets() {
            Some(secrets) => secrets.mask_payload(payload),
            None => payload,
        }
    }

    pub fn failure(&self, failure: Failure) -> Failure {
        match self.secrets() {
            Some(secrets) => secrets.mask_failure(failure),
            None => failure,
        }
    }

    /// Masks the events of a stream, but not its failure. Only A2A continues a text in later events.
    pub fn events(self, events: Events, is_a2a: bool) -> Events {
        if self.shared.is_none() {
            return events;
        }
        if !is_a2a {
            return events.map(move |event| Ok(self.payload(event?))).boxed();
        }
        let state = (self, events.fuse(), SplitMask::default());
        let batches = stream::unfold(state, |(mask, mut events, mut split)| async move {
            let next = if split.is_holding() {
                let next = tokio::time::timeout(HOLD_MAX, events.next()).await;
                next.ok().flatten()
            } else {
                Some(events.next().await?)
            };
            let (released, failure) = match next {
                Some(Ok(event)) => (mask.push(&mut split, event), None),
                other => (split.finish().into(), other),
            };
            let batch = stream::iter(released.into_iter().map(Ok).chain(failure));
            Some((batch, (mask, events, split)))
        });
        batches.flatten().boxed()
    }

    fn push(&self, split: &mut SplitMask, event: Payload) -> Vec<Payload> {
        let secrets = self.secrets().unwrap_or_default();
        split.push_a2a(&secrets, secrets.mask_payload(event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn mask_of(sent: &Arc<Sent>) -> ResponseMask {
        ResponseMask {
            shared: Some(Arc::clone(sent)),
            own: None,
        }
    }

    fn note(sent: &Sent, token: &str) {
        sent.note_header(None, &format!("Bearer {token}").try_into().unwrap());
    }

    fn chunk(text: &str) -> Result<Payload, Failure> {
        let artifact = json!({"artifactId": "a", "parts": [{"text": text}]});
        Ok(Payload::of(
            &json!({"artifactUpdate": {"artifact": artifact}}),
        ))
    }

    fn text(event: Result<Payload, Failure>) -> String {
        let event: Value = serde_json::from_slice(event.unwrap().as_bytes()).unwrap();
        let text = &event["artifactUpdate"]["artifact"]["parts"][0]["text"];
        text.as_str().unwrap().to_owned()
    }

    #[test]
    fn new_tokens_evict_neither_another_header_nor_an_entry_in_use() {
        let all = SentSecrets::default();
        let sent = all.entry("a", None);
        sent.note("url", 0, || Secrets::of_url("http://a/?key=in-the-url"));
        for number in 0..=VALUES_MAX {
            note(&sent, &format!("token-{number}-x"));
        }
        for number in 0..4 * ENTRIES_MAX {
            all.entry(&number.to_string(), None);
        }
        assert!(all.entries.read().len() < 2 * ENTRIES_MAX);
        let secrets = all.entry("a", None).secrets();
        assert_eq!(
            secrets.mask_text("in-the-url token-0-x token-1-x token-8-x"),
            "*** token-0-x *** ***"
        );
    }

    #[tokio::test]
    async fn a_token_is_masked_wherever_an_agent_splits_it() {
        let token = "token-of-the-agent";
        let sent = Arc::default();
        note(&sent, token);
        for at in 4..token.len() {
            let (start, end) = token.split_at(at);
            let chunks = [&format!("a {start}"), &format!("{end} b "), "toke"].map(chunk);
            let events = mask_of(&sent).events(stream::iter(chunks).boxed(), true);
            let texts: Vec<_> = events.map(text).collect().await;
            assert_eq!(texts.concat(), "a *** b toke");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_event_does_not_wait_for_an_agent_that_pauses() {
        let sent = Arc::default();
        note(&sent, "token-of-the-agent");
        let events = stream::iter([chunk("one token")]).chain(stream::pending());
        let mut events = mask_of(&sent).events(events.boxed(), true);
        assert_eq!(text(events.next().await.unwrap()), "one token");
    }
}
