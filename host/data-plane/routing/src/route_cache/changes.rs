//! A log of registry changes, used to invalidate only the cached decisions they could affect.
//!
//! A decision stays valid while all of these hold:
//! - Neither its agent nor an alternative changed.
//! - No changed agent, before or after the change, shares a significant word with the request
//!   or has a similar text.
//! - The registry has not grown or shrunk enough for the term weights (IDF) to reorder the
//!   unchanged agents.

use super::entry::Entry;
use super::quantized::{Encode, QuantizedVector};
use super::registry_digest::RegistryDigest;
use super::size::Size;
use super::texts::{self, Texts};
use kgents_directory::{Agent, Directory, Status};
use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// Length of the change log. An entry that was not checked for longer is invalidated.
pub(super) const STEPS_MAX: usize = 256;
/// Maximum number of changed texts in one update; a larger update invalidates everything. Each text
/// takes a few microseconds to encode.
const TEXTS_MAX: usize = 8_192;
/// A changed agent invalidates an entry if its best cosine with the question is at most this much
/// lower than the chosen agent's best cosine.
///
/// Measured on CLINC150's validation set with the static encoder, ignoring shared words: the rule
/// misses 0.2 % of new agents that would take the query (2 % with five examples each), and flags 15
/// to 20 % of the others. An absolute bound with as few misses flags over half of the others.
const COSINE_SLACK: f32 = 0.25;

/// An agent before and after a change; `None` if it was added or removed.
pub(super) type Pair = (Option<Arc<Agent>>, Option<Arc<Agent>>);

/// One agent that changed.
struct Step {
    agent: Box<str>,
    texts: Texts,
}

/// The last seen registry snapshot, and the log of changes that led to it.
pub(super) struct Changes {
    directory: Arc<Directory>,
    size: Size,
    fleet: Option<RegistryDigest>,
    failed: BTreeSet<String>,
    /// Number of the last step.
    last: u64,
    /// Steps up to this number have been dropped from the log.
    forgotten: u64,
    /// The steps after that, oldest first.
    steps: VecDeque<Step>,
}

/// The difference between two snapshots, ready to be applied.
pub(super) struct Found {
    from: Arc<Directory>,
    to: Arc<Directory>,
    pairs: Vec<Pair>,
    /// `None` if the changes are too many or incomplete, which invalidates everything.
    steps: Option<Vec<Step>>,
}

impl Found {
    /// Computes the difference between two directories.
    pub(super) fn between(
        from: &Arc<Directory>,
        to: &Arc<Directory>,
        encode: Option<&Encode>,
    ) -> Self {
        let pairs = pairs(from, to);
        let relevant: Vec<&Pair> = pairs.iter().filter(|pair| is_relevant(pair)).collect();
        let is_complete = covers_all_revisions(&pairs, from.revision, to.revision);
        Self {
            steps: is_complete.then(|| steps(&relevant, encode)).flatten(),
            from: Arc::clone(from),
            to: Arc::clone(to),
            pairs,
        }
    }
}

impl Changes {
    /// Starts an empty log at `directory`. `is_shared` enables the registry digest.
    pub(super) fn new(directory: &Arc<Directory>, is_shared: bool) -> Self {
        let mut size = Size::default();
        directory.agents().for_each(|agent| size.add(agent));
        let failed = failed(directory);
        let fleet = is_shared.then(|| {
            let mut fleet = RegistryDigest::default();
            directory.agents().for_each(|agent| fleet.add(agent));
            failed.iter().for_each(|name| fleet.fails(name));
            fleet
        });
        Self {
            directory: Arc::clone(directory),
            size,
            fleet,
            failed,
            last: 0,
            forgotten: 0,
            steps: VecDeque::new(),
        }
    }

    /// The last seen directory.
    pub(super) fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Returns the current step number and registry size, to store with a new entry.
    pub(super) fn now(&self) -> (u64, Size) {
        (self.last, self.size)
    }

    /// Returns the registry digest, if the cache is shared.
    pub(super) fn fleet(&self) -> Option<String> {
        self.fleet.as_ref().map(RegistryDigest::digest)
    }

    /// Applies a difference. Returns false if another one was applied since it was computed.
    pub(super) fn apply(&mut self, found: Found) -> bool {
        if !Arc::ptr_eq(&found.from, &self.directory) {
            return false;
        }
        for (old, new) in &found.pairs {
            if let Some(old) = old {
                self.size.remove(old);
                if let Some(fleet) = &mut self.fleet {
                    fleet.remove(old);
                }
            }
            if let Some(new) = new {
                self.size.add(new);
                if let Some(fleet) = &mut self.fleet {
                    fleet.add(new);
                }
            }
        }
        self.directory = found.to;
        self.append(found.steps);
        true
    }

    /// Logs the agents that started or stopped failing their probes.
    pub(super) fn apply_health(&mut self, encode: Option<&Encode>) {
        let now = failed(&self.directory);
        let changed: Vec<String> = self.failed.symmetric_difference(&now).cloned().collect();
        let mut pairs: Vec<Pair> = Vec::new();
        for name in &changed {
            match &mut self.fleet {
                Some(fleet) if now.contains(name) => fleet.fails(name),
                Some(fleet) => fleet.recovers(name),
                None => {}
            }
            // A removed agent already has its own step.
            if let Some(agent) = self.directory.agent(name) {
                pairs.push((None, Some(Arc::clone(agent))));
            }
        }
        self.failed = now;
        self.append(steps(&pairs.iter().collect::<Vec<_>>(), encode));
    }

    fn append(&mut self, steps: Option<Vec<Step>>) {
        let Some(steps) = steps else {
            self.last += 1;
            self.forgotten = self.last;
            self.steps.clear();
            return;
        };
        for step in steps {
            self.last += 1;
            self.steps.push_back(step);
            if self.steps.len() > STEPS_MAX {
                self.steps.pop_front();
                self.forgotten += 1;
            }
        }
    }

    /// Returns the question's vector, and its cosine with the chosen agent's nearest text.
    fn nearest(&self, entry: &Entry, encode: Option<&Encode>) -> Option<(QuantizedVector, f32)> {
        let agent = self.directory.agent(&entry.decided.agent)?;
        let vector = encode?(entry.text())?;
        let cosine = texts::nearest(agent, &vector, encode?);
        Some((vector, cosine))
    }

    /// Whether an entry is still valid. If so, records that it was checked up to the last step.
    pub(super) fn is_valid(&self, entry: &Entry, encode: Option<&Encode>) -> bool {
        let known = entry.step();
        // The common case: nothing changed since the entry was last checked.
        if known == self.last && entry.size == self.size {
            return true;
        }
        let Some(seen) = known.checked_sub(self.forgotten) else {
            return false;
        };
        let seen = usize::try_from(seen).unwrap_or(usize::MAX);
        let unseen = || self.steps.iter().skip(seen);
        // Check the chosen agent first: `nearest` assumes that its texts are unchanged.
        let is_still_valid = self.size.is_near(&entry.size, entry.decided.margin())
            && !unseen().any(|step| entry.decided.names(&step.agent))
            && !unseen().any(|step| step.could_match(entry, || self.nearest(entry, encode)));
        if is_still_valid {
            entry.mark_valid(self.last);
        }
        is_still_valid
    }
}

impl Step {
    /// Whether the changed agent could match the entry's question.
    fn could_match(
        &self,
        entry: &Entry,
        nearest: impl FnOnce() -> Option<(QuantizedVector, f32)>,
    ) -> bool {
        let shares_a_word = self.texts.share_a_word(entry.words());
        if shares_a_word || entry.decided.by_words_alone {
            return shares_a_word;
        }
        let direction = entry.direction(nearest);
        let direction = direction.map(|(vector, nearest)| (vector, nearest - COSINE_SLACK));
        self.texts.are_near(direction)
    }
}

/// Returns the agents that differ, sorted by name. An unchanged agent is the same `Arc` in both
/// directories, so it costs a nanosecond or two.
fn pairs(from: &Directory, to: &Directory) -> Vec<Pair> {
    let mut old = from.agents().peekable();
    let mut new = to.agents().peekable();
    let mut pairs = Vec::new();
    loop {
        let order = match (old.peek(), new.peek()) {
            (None, None) => return pairs,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(old), Some(new)) if Arc::ptr_eq(old, new) => Ordering::Equal,
            (Some(old), Some(new)) => old.name.cmp(&new.name),
        };
        let before = (order != Ordering::Greater).then(|| old.next()).flatten();
        let after = (order != Ordering::Less).then(|| new.next()).flatten();
        match (before, after) {
            (Some(before), Some(after)) if Arc::ptr_eq(before, after) => {}
            (before, after) => pairs.push((before.cloned(), after.cloned())),
        }
    }
}

/// Whether `pairs` accounts for every revision from `from` to `to`. A revision normally adds agents,
/// which carry its number, or removes one. Any other revision added embeddings for unknown agents,
/// or belongs to an agent that was added and removed between the two snapshots.
fn covers_all_revisions(pairs: &[Pair], from: u64, to: u64) -> bool {
    let added: BTreeSet<u64> = pairs
        .iter()
        .filter_map(|(_, new)| new.as_ref())
        .map(|new| new.revision)
        .filter(|revision| *revision > from)
        .collect();
    let removed = pairs.iter().filter(|(_, new)| new.is_none()).count();
    (added.len() + removed) as u64 >= to.saturating_sub(from)
}

/// Whether a change can affect decisions. A new address or version cannot. Nor can a new
/// deprecation, since a cached decision is redirected to the successor.
fn is_relevant((old, new): &Pair) -> bool {
    let (Some(old), Some(new)) = (old, new) else {
        return true;
    };
    let names = |agent: &Agent| (agent.name.clone(), agent.card.name.clone());
    let same = names(old) == names(new)
        && old.cluster == new.cluster
        && old.card.description == new.card.description
        && old.card.skills == new.card.skills
        // Policies can match on labels and on the card's signer.
        && old.card.labels == new.card.labels
        && old.signature_status.signer() == new.signature_status.signer()
        && (old.card.deprecated() == new.card.deprecated() || old.card.deprecated().is_none());
    !same
}

fn steps(pairs: &[&Pair], encode: Option<&Encode>) -> Option<Vec<Step>> {
    let agents = pairs.iter().flat_map(|(old, new)| old.iter().chain(new));
    let texts: usize = agents.map(|agent| texts::count(agent)).sum();
    if pairs.len() > STEPS_MAX || texts > TEXTS_MAX {
        return None;
    }
    let step = |(old, new): &&Pair| {
        let states: Vec<&Agent> = old.iter().chain(new).map(|agent| &**agent).collect();
        Some(Step {
            agent: states.first()?.name.as_str().into(),
            texts: Texts::of(&states, encode),
        })
    };
    Some(pairs.iter().filter_map(step).collect())
}

fn failed(directory: &Directory) -> BTreeSet<String> {
    let failed = |agent: &&Arc<Agent>| agent.status() == Status::Failed;
    let failed = directory.agents().filter(failed);
    failed.map(|agent| agent.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route_cache::tests::{FLEET, World};
    use kgents_directory::SignatureStatus;

    /// A fixed agent with the given signature status.
    fn agent(signature_status: SignatureStatus) -> Arc<Agent> {
        let world = World::with(&FLEET[..1]);
        let agent = Arc::clone(world.directory().agent(FLEET[0].0).unwrap());
        drop(world);
        let mut agent = Arc::into_inner(agent).unwrap();
        agent.signature_status = signature_status;
        Arc::new(agent)
    }

    #[test]
    fn a_new_signer_changes_the_digest_and_invalidates_entries() {
        let digest = |agent: &Agent| {
            let mut fleet = RegistryDigest::default();
            fleet.add(agent);
            fleet.digest()
        };
        for (now, is_same) in [
            (SignatureStatus::Own, true),
            (SignatureStatus::Unsigned, false),
        ] {
            let old = agent(SignatureStatus::Own);
            let new = agent(now);
            assert_eq!(digest(&old) == digest(&new), is_same);
            assert_eq!(is_relevant(&(Some(old), Some(new))), !is_same);
        }
    }
}
