//! Fills the cache from watches of the API server.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kgents_kubernetes_api::{Error, kinds};
use kube::api::DynamicObject;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;

use crate::cache::{Cache, Item, ServiceItem, Watched};
use crate::pace::Backoff;
use crate::shared::Shared;
use crate::slices;

/// A watch is authorized only when it starts, and a silent connection is noticed when it ends.
const WATCH_SECONDS: u32 = 60;
/// A watch that lasted this long was not failing.
const STABLE_AFTER: Duration = Duration::from_secs(30);

pub(crate) async fn run(shared: &Shared) {
    let resources = kinds::ALL.map(|kind| async move {
        let resource = kinds::resource(kind);
        let api = Api::<DynamicObject>::all_with(shared.client.clone(), &resource);
        let what = format!("watch {}.{}", resource.plural, resource.group);
        let convert = |object| Item::of(kind, object);
        follow(
            shared,
            api,
            &what,
            convert,
            |cache| cache.kinds.entry(kind).or_default(),
            Shared::notify,
        )
        .await;
    });
    let services = Api::<Service>::all(shared.client.clone());
    tokio::join!(
        futures_util::future::join_all(resources),
        follow(
            shared,
            services,
            "watch services",
            ServiceItem::of,
            |cache| &mut cache.services,
            Shared::notify,
        ),
        follow(
            shared,
            Api::<EndpointSlice>::all(shared.client.clone()),
            "watch endpointslices, so calls go to Services instead of their pods",
            slices::convert,
            |cache| &mut cache.slices,
            |shared| shared.slices_changed.notify_one(),
        ),
    );
}

/// Relists the objects after any error, because a resumed watch does not signal its recovery.
async fn follow<K, T>(
    shared: &Shared,
    api: Api<K>,
    what: &str,
    convert: impl Fn(K) -> T,
    place: impl Fn(&mut Cache) -> &mut Watched<T>,
    notify: fn(&Shared),
) where
    K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let name = |object: &K| (object.namespace().unwrap_or_default(), object.name_any());
    let mut backoff = Backoff::default();
    loop {
        let config = watcher::Config::default().timeout(WATCH_SECONDS);
        let mut events = pin!(watcher::watcher(api.clone(), config));
        let began = Instant::now();
        let mut listed = BTreeMap::new();
        while let Some(event) = events.next().await {
            let mut cache = shared.cache.lock();
            let watched = place(&mut cache);
            match event {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(object)) => {
                    listed.insert(name(&object), Arc::new(convert(object)));
                    continue;
                }
                Ok(Event::InitDone) => {
                    watched.items = std::mem::take(&mut listed);
                    watched.is_current = true;
                }
                Ok(Event::Apply(object)) => {
                    watched
                        .items
                        .insert(name(&object), Arc::new(convert(object)));
                }
                Ok(Event::Delete(object)) => drop(watched.items.remove(&name(&object))),
                Err(error) => {
                    watched.is_current = false;
                    let error = describe(what, &error);
                    // The API server briefly returns this error after a CRD is installed.
                    if backoff.has_failed() || !error.message.contains("(re)initializing") {
                        shared.problems.report(what, &error);
                    }
                    break;
                }
            }
            notify(shared);
        }
        if began.elapsed() > STABLE_AFTER {
            backoff.reset();
        }
        backoff.wait().await;
    }
}

fn describe(what: &str, error: &watcher::Error) -> Error {
    let error = Error::of_watch(what, error);
    match error.reason {
        Error::NOT_FOUND => Error {
            reason: "CRDMissing",
            message: format!("cannot {what}: the CRD is not installed; run `helm upgrade`"),
        },
        _ => error,
    }
}
