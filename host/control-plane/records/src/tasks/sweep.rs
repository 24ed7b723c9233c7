//! Runs one sweep of the stored owners, and keeps the cache consistent with it.

use super::{Tasks, usage_key};
use crate::store::{Error, Retention, Store};
use kgents_ports::delegation::OpenCalls;
use kgents_ports::ownership::TaskOwner;
use std::sync::Arc;
use std::time::Duration;

/// Leaves the store to the calls between two pages.
const PAUSE: Duration = Duration::from_millis(10);

impl Tasks {
    /// Expires the owners in `store` that nobody has used for their retention, except those of
    /// tasks that are open in `calls` or have a webhook.
    ///
    /// # Errors
    /// If the store fails. The next sweep starts again.
    pub async fn sweep(
        self: &Arc<Self>,
        store: &Arc<Store>,
        calls: &Arc<OpenCalls>,
        retention: Retention,
        now_ms: u64,
    ) -> Result<(), Error> {
        let used = {
            let mut fresh = self.fresh.lock();
            // Only a cache miss notes a use, so that a hit costs nothing more.
            self.cache.clear();
            Arc::new(std::mem::take(&mut fresh.used))
        };
        let mut after: Option<String> = None;
        loop {
            let tasks = Arc::clone(self);
            let store = Arc::clone(store);
            let calls = Arc::clone(calls);
            let earlier = Arc::clone(&used);
            let page = tokio::task::spawn_blocking(move || {
                let is_used = |owner: &TaskOwner| {
                    let key = usage_key(&owner.caller, &owner.task);
                    earlier.contains(&key)
                        || calls.of_task(&owner.agent, &owner.task).is_some()
                        || tasks.fresh.lock().used.contains(&key)
                };
                let (expired, next) =
                    store.expire_owners(after.as_deref(), retention, now_ms, is_used)?;
                tasks.stored(&[], &expired);
                Ok(next)
            });
            let page = page
                .await
                .unwrap_or_else(|error| Err(Error::from(std::io::Error::from(error))));
            after = page.inspect_err(|_| self.fresh.lock().used.extend(&*used))?;
            if after.is_none() {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
