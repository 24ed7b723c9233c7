//! A vector index of the most recently cached texts, bounded per scope and in total.

use super::entry::Entry;
use super::key::Scope;
use super::quantized::QuantizedVector;
use super::scan::Rows;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// Maximum number of texts per scope: as many as can be scanned in a few microseconds.
pub const SCOPE_MAX: usize = 4_096;
/// Maximum number of texts in total. Each takes about 200 bytes besides its entry.
pub const ALL_MAX: usize = 65_536;
/// Number of nearest texts to try when their entries turn out to be invalid.
const TRIES: usize = 4;

/// The similarity index.
#[derive(Default)]
pub(super) struct Similar {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    scopes: HashMap<Scope, Arc<Mutex<Texts>>>,
    /// The scope and sequence number of every text, in insertion order. Removed texts stay here
    /// until they reach the front.
    arrivals: VecDeque<(Scope, u64)>,
    count: usize,
}

/// A ring buffer of one scope's texts: number `n` is in row `n % SCOPE_MAX`.
#[derive(Default)]
struct Texts {
    directions: Rows,
    rows: Vec<Option<Arc<Entry>>>,
    /// The next number.
    next: u64,
    count: usize,
}

impl Similar {
    /// Inserts a cached text, evicting the oldest if the index is full.
    pub(super) fn insert(&self, scope: Scope, vector: &QuantizedVector, entry: Arc<Entry>) {
        let mut inner = self.inner.lock();
        let texts = Arc::clone(inner.scopes.entry(scope).or_default());
        let mut texts = texts.lock();
        let before = texts.count;
        let number = texts.insert(vector, entry);
        inner.count = (inner.count + texts.count).saturating_sub(before);
        drop(texts);
        inner.arrivals.push_back((scope, number));
        while inner.count > ALL_MAX || inner.arrivals.len() > 2 * ALL_MAX {
            let Some((scope, number)) = inner.arrivals.pop_front() else {
                return;
            };
            inner.remove(&scope, number);
        }
    }

    /// Returns the cosine and the `serve` result of the nearest text with at least `cosine_min`.
    /// Removes the texts that `serve` rejects on the way.
    pub(super) fn nearest<T>(
        &self,
        scope: &Scope,
        to: &QuantizedVector,
        cosine_min: f32,
        serve: impl Fn(&Arc<Entry>) -> Option<T>,
    ) -> Option<(f32, T)> {
        let texts = Arc::clone(self.inner.lock().scopes.get(scope)?);
        let mut removed = 0;
        let mut found = None;
        {
            let mut texts = texts.lock();
            for _ in 0..TRIES {
                let nearest = texts.directions.nearest(to);
                let Some((row, cosine)) = nearest.filter(|(_, cosine)| *cosine >= cosine_min)
                else {
                    break;
                };
                let entry = texts.rows.get(row).and_then(Option::as_ref);
                if let Some(served) = entry.and_then(&serve) {
                    found = Some((cosine, served));
                    break;
                }
                removed += usize::from(texts.empty(row));
            }
        }
        if removed > 0 {
            self.count_removed(scope, removed);
        }
        found
    }

    pub(super) fn clear(&self) {
        *self.inner.lock() = Inner::default();
    }

    /// Number of texts.
    pub(super) fn len(&self) -> usize {
        self.inner.lock().count
    }

    fn count_removed(&self, scope: &Scope, count: usize) {
        let mut inner = self.inner.lock();
        inner.count = inner.count.saturating_sub(count);
        inner.remove_scope_if_empty(scope);
    }
}

impl Inner {
    fn remove(&mut self, scope: &Scope, number: u64) {
        let Some(texts) = self.scopes.get(scope) else {
            return;
        };
        if texts.lock().remove(number) {
            self.count = self.count.saturating_sub(1);
            self.remove_scope_if_empty(scope);
        }
    }

    fn remove_scope_if_empty(&mut self, scope: &Scope) {
        let is_empty = |texts: &Arc<Mutex<Texts>>| texts.lock().count == 0;
        if self.scopes.get(scope).is_some_and(is_empty) {
            self.scopes.remove(scope);
        }
    }
}

impl Texts {
    fn insert(&mut self, vector: &QuantizedVector, entry: Arc<Entry>) -> u64 {
        let number = self.next;
        self.next += 1;
        let row = row(number);
        while self.rows.len() <= row {
            self.rows.push(None);
        }
        self.directions.set(row, vector);
        if let Some(place) = self.rows.get_mut(row)
            && place.replace(entry).is_none()
        {
            self.count += 1;
        }
        number
    }

    /// Removes a text. Returns false if it was already removed or overwritten.
    fn remove(&mut self, number: u64) -> bool {
        let is_present = number + SCOPE_MAX as u64 >= self.next;
        is_present && self.empty(row(number))
    }

    fn empty(&mut self, row: usize) -> bool {
        self.directions.clear(row);
        let was_present = self.rows.get_mut(row).and_then(Option::take).is_some();
        if was_present {
            self.count = self.count.saturating_sub(1);
        }
        was_present
    }
}

/// Maps a sequence number to its row.
fn row(number: u64) -> usize {
    usize::try_from(number % SCOPE_MAX as u64).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::super::entry::{Basis, Decided};
    use super::super::key::Key;
    use super::super::key::tests::scope;
    use super::super::quantized::DIMENSIONS;
    use super::super::size::Size;
    use super::*;

    fn entry(scope: Scope, text: &str) -> Arc<Entry> {
        let decided = Decided {
            agent: "a".into(),
            cluster: "local".into(),
            confidence: 0.9,
            basis: Basis::Search,
            alternatives: Default::default(),
            in_scope: 0.9,
            by_words_alone: false,
            encoder: None,
        };
        let key = Key::new(scope, text).unwrap();
        Arc::new(Entry::new(decided, &key, (0, Size::default())))
    }

    /// A direction that differs for each number below 64 × 126.
    fn direction(number: usize) -> QuantizedVector {
        let mut vector = [0.0; DIMENSIONS];
        vector[number % DIMENSIONS] = 127.0;
        vector[(number + 1) % DIMENSIONS] = (number / DIMENSIONS) as f32;
        QuantizedVector::of(&vector).unwrap()
    }

    fn found(similar: &Similar, scope: &Scope, number: usize) -> Option<String> {
        let text = |entry: &Arc<Entry>| Some(entry.text().to_string());
        Some(similar.nearest(scope, &direction(number), 0.0, text)?.1)
    }

    #[test]
    fn a_full_scope_evicts_its_oldest_text() {
        let similar = Similar::default();
        let scope = scope("ada");
        for number in 0..=SCOPE_MAX {
            let entry = entry(scope, &format!("t{number}"));
            similar.insert(scope, &direction(number), entry);
        }
        assert_eq!(similar.len(), SCOPE_MAX);
        assert_eq!(found(&similar, &scope, 1).as_deref(), Some("t1"));
        assert_ne!(found(&similar, &scope, 0).as_deref(), Some("t0"));
    }

    #[test]
    fn a_full_index_evicts_the_oldest_texts_and_drops_empty_scopes() {
        let similar = Similar::default();
        let first = scope("first");
        let shared = entry(scope("x"), "t");
        similar.insert(first, &direction(0), Arc::clone(&shared));
        let scopes = ALL_MAX / SCOPE_MAX;
        for number in 0..ALL_MAX {
            let scope = scope(&format!("s{}", number % scopes));
            similar.insert(scope, &direction(number / scopes), Arc::clone(&shared));
        }
        assert_eq!(similar.len(), ALL_MAX);
        assert_eq!(found(&similar, &first, 0), None);
        assert_eq!(similar.inner.lock().scopes.len(), scopes);
    }

    #[test]
    fn an_invalid_entry_is_removed_and_the_next_nearest_served() {
        let similar = Similar::default();
        let scope = scope("ada");
        for number in 0..3 {
            similar.insert(
                scope,
                &direction(64 * number),
                entry(scope, &format!("t{number}")),
            );
        }
        let serve = |entry: &Arc<Entry>| Some(entry.text().to_string()).filter(|text| text != "t0");
        let to = direction(0);
        let (cosine, text) = similar.nearest(&scope, &to, 0.0, serve).unwrap();
        assert_eq!((&*text, similar.len()), ("t1", 2));
        assert_eq!(similar.nearest(&scope, &to, cosine.next_up(), serve), None);
        assert_eq!(similar.len(), 2, "a text below the minimum cosine is kept");
        assert_eq!(similar.nearest(&scope, &to, 0.0, |_| None::<()>), None);
        assert_eq!(similar.len(), 0);
        assert!(similar.inner.lock().scopes.is_empty());
    }

    #[test]
    fn scopes_do_not_see_each_other() {
        let similar = Similar::default();
        let ada = scope("ada");
        let bob = scope("bob");
        similar.insert(ada, &direction(1), entry(ada, "hers"));
        assert_eq!(found(&similar, &bob, 1), None);
        assert_eq!(found(&similar, &ada, 1).as_deref(), Some("hers"));
    }
}
