//! Reports failures as Events. They are queued, so an outage of the API server is reported when
//! it is over.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use kgents_kubernetes_api::events::{Events, Report, reference};
use kgents_kubernetes_api::{CONTROLLER, Client, Error, kinds, request};
use kube::Api;
use kube::api::DynamicObject;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::pace::Backoff;

/// A lasting failure is reported again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
/// Beyond this, Events are dropped; the log and the conditions still have them.
const QUEUED_MAX: usize = 1000;
/// The API server refuses a longer `action`.
const ACTION_BYTES_MAX: usize = 128;

pub(crate) struct Problems {
    client: Client,
    namespace: String,
    queue: Mutex<VecDeque<(String, Report)>>,
    queued: Notify,
    reported: Mutex<BTreeMap<(String, &'static str), Instant>>,
}

impl Problems {
    pub fn new(client: Client, namespace: &str) -> Self {
        Self {
            client,
            namespace: namespace.to_owned(),
            queue: Mutex::default(),
            queued: Notify::new(),
            reported: Mutex::default(),
        }
    }

    /// Reports that the controller failed at `action`, on its Deployment.
    pub fn report(&self, action: &str, error: &Error) {
        let mut reported = self.reported.lock();
        reported.retain(|_, at| at.elapsed() < REPEAT_AFTER);
        let key = (action.to_owned(), error.reason);
        if reported.contains_key(&key) {
            return;
        }
        reported.insert(key, Instant::now());
        let report = Report {
            about: reference(&kinds::deployments(), &self.namespace, CONTROLLER, None),
            is_warning: true,
            reason: error.reason.to_owned(),
            message: error.message.clone(),
        };
        self.record(action, report);
    }

    /// Logs and queues an Event about any object.
    pub fn record(&self, action: &str, report: Report) {
        let about = &report.about;
        let reason = &report.reason;
        let kind = &about.kind;
        let namespace = &about.namespace;
        let name = &about.name;
        tracing::warn!(kind, namespace, name, reason, "{}", report.message);
        let mut queue = self.queue.lock();
        if queue.len() < QUEUED_MAX {
            let action = action.get(..ACTION_BYTES_MAX).unwrap_or(action);
            queue.push_back((action.to_owned(), report));
            self.queued.notify_one();
        }
    }

    /// Sends the queued Events, for ever.
    pub async fn deliver(&self) {
        let events = Events::new(self.client.clone(), CONTROLLER);
        let mut backoff = Backoff::default();
        loop {
            let next = self.queue.lock().pop_front();
            let Some((action, mut report)) = next else {
                self.queued.notified().await;
                continue;
            };
            if report.about.uid.is_none() {
                report.about.uid = self.own_uid().await;
            }
            match events.record(&action, &report).await {
                Ok(()) => backoff.reset(),
                Err(error)
                    if [Error::FORBIDDEN, Error::NOT_FOUND, "Rejected"].contains(&error.reason) =>
                {
                    tracing::warn!(reason = report.reason, "{error}");
                }
                Err(_) => {
                    self.queue.lock().push_front((action, report));
                    backoff.wait().await;
                }
            }
        }
    }

    async fn own_uid(&self) -> Option<String> {
        let client = self.client.clone();
        let resource = kinds::deployments();
        let api = Api::<DynamicObject>::namespaced_with(client, &self.namespace, &resource);
        let own = request("read the controller's Deployment", api.get(CONTROLLER)).await;
        own.ok()?.metadata.uid
    }
}
