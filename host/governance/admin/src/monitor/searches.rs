//! Limits the concurrent searches of the audit trail for each caller or namespace.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use kgents_ports::bug;
use kgents_ports::principal::{Principal, quota_key};
use kgents_types::Failure;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A search takes a thread and a core for up to 10 s. With two, a short one can pass a long one.
const SEARCHES_MAX: usize = 2;

/// The semaphores of the callers and namespaces that are searching.
#[derive(Default)]
pub struct Searches(Mutex<HashMap<String, Weak<Semaphore>>>);

impl Searches {
    /// Waits for the caller's turn. Move the permit into the search, which outlasts a disconnect.
    pub(crate) async fn enter(&self, caller: &Principal) -> Result<OwnedSemaphorePermit, Failure> {
        let semaphore = self.semaphore(&quota_key(caller.svid()));
        semaphore.acquire_owned().await.map_err(|_| bug())
    }

    fn semaphore(&self, key: &str) -> Arc<Semaphore> {
        let mut all = self.0.lock();
        all.get(key).and_then(Weak::upgrade).unwrap_or_else(|| {
            all.retain(|_, semaphore| semaphore.strong_count() > 0);
            let semaphore = Arc::new(Semaphore::new(SEARCHES_MAX));
            all.insert(key.to_owned(), Arc::downgrade(&semaphore));
            semaphore
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_namespace_waits_only_for_its_own_searches() {
        let searches = Searches::default();
        let enter = |name: &str| {
            let pod = Principal::parse(&format!("spiffe://home/agents/{name}"), "home").unwrap();
            searches.enter(&pod).now_or_never()
        };
        let running = ["a.team", "b.team", "c.team", "a.other"].map(enter);
        assert_eq!(
            running.each_ref().map(Option::is_some),
            [true, true, false, true]
        );
        drop(running);
        assert!(enter("c.team").is_some());
    }
}
