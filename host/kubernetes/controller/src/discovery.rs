//! Makes an AgentCard for each Service with the annotation `kgents.io/agent: a2a` or `mcp`.
//! The Service owns that card. AgentCards that the controller did not create are left alone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use kgents_client::sync::Kind;
use kgents_codecs::Card;
use kgents_kubernetes_api::events::{Report, reference};
use kgents_kubernetes_api::{kinds, request};
use kgents_types::{Binding, Failure, Payload, error_chain};
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use url::Url;

use crate::cache::{Cache, DISCOVERED, Item, Name, ServiceItem, digest};
use crate::endpoint;
use crate::pace::Backoff;
use crate::shared::{Shared, paced};
use crate::tenancy::Forbidden;
use crate::tracking::is_tracking;

const REFRESH_EVERY: Duration = Duration::from_secs(60);
/// Long enough for the watch to deliver what was just written.
const SETTLE: Duration = Duration::from_secs(2);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const CARD_BYTES_MAX: usize = 1 << 20;
const CONCURRENCY_MAX: usize = 16;
const ACTION: &str = "discover";

/// Why a Service gets no card.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("`kgents.io/agent` must be `a2a` or `mcp`")]
    Annotation,
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    #[error(transparent)]
    Port(#[from] endpoint::PortError),
    #[error("cannot read the agent card at {url}")]
    Fetch {
        url: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("the agent card at {url} exceeds {CARD_BYTES_MAX} bytes")]
    TooLarge { url: String },
    #[error("{url}: {}", .failure.message)]
    InvalidCard { url: String, failure: Box<Failure> },
    #[error(
        "found no `.well-known/agent-card.json` below {url}; set `kgents.io/port` or `kgents.io/path`"
    )]
    NoCard { url: String },
    #[error("the card has only gRPC interfaces; write an AgentCard")]
    OnlyGrpc,
    #[error("`{url}`")]
    InvalidUrl {
        url: String,
        #[source]
        source: url::ParseError,
    },
    #[error("{}", .0.message)]
    ApiServer(kgents_kubernetes_api::Error),
}

impl Error {
    fn fetch(url: &str, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Fetch {
            url: url.to_owned(),
            source: source.into(),
        }
    }
}

/// The last attempt for a Service.
struct Attempt {
    service: Arc<ServiceItem>,
    at: Instant,
    /// After a failure: its cause, and how long to wait.
    failure: Option<(String, Duration)>,
    backoff: Backoff,
    /// After a success: the result of [`discover`].
    fingerprint: Option<String>,
}

pub(crate) async fn run(shared: &Shared) {
    let mut changes = shared.changes();
    let mut backoff = Backoff::default();
    let mut attempts: BTreeMap<Name, Attempt> = BTreeMap::new();
    let cards = kinds::resource(Kind::AgentCard);
    loop {
        changes.wait(SETTLE).await;
        let (due, orphans) = paced(|| work(shared, &mut attempts))
            .await
            .unwrap_or_default();
        let known = &attempts;
        let results = futures_util::stream::iter(due).map(|(name, service)| async move {
            let last = known.get(&name).and_then(|last| last.fingerprint.as_ref());
            let result = discover(shared, &name, &service, last).await;
            if result.is_err() {
                remove_tracking_labels(shared, &name).await;
            }
            (name, service, result)
        });
        let results: Vec<_> = results.buffer_unordered(CONCURRENCY_MAX).collect().await;
        for (name, service, result) in results {
            let attempt = conclude(shared, &name, service, result, attempts.remove(&name));
            attempts.insert(name, attempt);
        }
        for (namespace, name) in orphans {
            match shared.delete(&cards, &namespace, &name).await {
                Ok(()) => backoff.reset(),
                Err(error) => {
                    shared.problems.report(ACTION, &error);
                    backoff.wait().await;
                    break;
                }
            }
        }
    }
}

type Due = Vec<(Name, Arc<ServiceItem>)>;

/// The Services to read now, and the discovered AgentCards that no Service asks for.
fn work(shared: &Shared, attempts: &mut BTreeMap<Name, Attempt>) -> Option<(Due, Vec<Name>)> {
    let cache = shared.cache.lock();
    let cards = cache
        .current(Kind::AgentCard)
        .filter(|_| cache.services.is_current)?;
    let services = &cache.services.items;
    let is_annotated = |name: &Name| {
        let value = services
            .get(name)
            .and_then(|service| service.annotations.get("agent"));
        value.is_some_and(|value| value != "false")
    };
    attempts.retain(|name, _| is_annotated(name));
    let is_due = |(name, service): &(Name, Arc<ServiceItem>)| {
        let card = cards.get(name);
        let has_waited = |last: &Attempt| {
            let wait = last.failure.as_ref().map(|(_, wait)| *wait);
            let wait = wait.unwrap_or(if card.is_some() {
                REFRESH_EVERY
            } else {
                SETTLE
            });
            last.service != *service || last.at.elapsed() >= wait
        };
        card.is_none_or(|card| card.is_discovered()) && attempts.get(name).is_none_or(has_waited)
    };
    let due = services
        .keys()
        .filter(|name| is_annotated(name))
        .filter_map(|name| Some((name.clone(), cache.service(name)?)))
        .filter(is_due);
    let orphans = cards
        .iter()
        .filter(|(name, card)| card.is_discovered() && !is_annotated(name));
    Some((
        due.collect(),
        orphans.map(|(name, _)| name.clone()).collect(),
    ))
}

/// Records an Event on the Service for each new kind of failure.
fn conclude(
    shared: &Shared,
    (namespace, name): &Name,
    service: Arc<ServiceItem>,
    result: Result<String, Error>,
    before: Option<Attempt>,
) -> Attempt {
    let result = result.map_err(|error| error_chain(&error));
    let before = before.and_then(|last| Some((last.failure?.0, last.backoff)));
    let (known, mut backoff) = before.unwrap_or_default();
    if let Some(message) = result.as_ref().err().filter(|message| **message != known) {
        let services = kinds::named("", "v1", "Service", "services");
        let report = Report {
            about: reference(&services, namespace, name, Some(service.uid.clone())),
            is_warning: true,
            reason: "DiscoveryFailed".to_owned(),
            message: message.clone(),
        };
        shared.problems.record(ACTION, report);
    }
    Attempt {
        service,
        at: Instant::now(),
        fingerprint: result.clone().ok(),
        failure: result.err().map(|message| (message, backoff.next())),
        backoff,
    }
}

/// Applies the Service's card, and returns a fingerprint of the desired and the stored card.
/// If that is still `last`, neither has changed and nothing is written.
async fn discover(
    shared: &Shared,
    key: &Name,
    service: &ServiceItem,
    last: Option<&String>,
) -> Result<String, Error> {
    let (namespace, name) = key;
    let is_mcp = match service.annotations.get("agent").map(String::as_str) {
        Some("a2a" | "true") => false,
        Some("mcp") => true,
        _ => return Err(Error::Annotation),
    };
    shared.settings.mesh().check_service(key, service)?;
    let url = endpoint::service_url(key, service, is_mcp, &shared.settings.domain)?;
    let spec = if is_mcp {
        // The nucleus asks an MCP server for its tools.
        json!({
            "description": format!("The MCP server {name}"),
            "interfaces": endpoint::interfaces(&url, true),
        })
    } else {
        spec(&fetch(&url).await?, &url)?
    };
    let mut labels = service.labels.clone();
    labels.retain(|key, _| !is_tracking(key, &service.labels));
    labels.insert(DISCOVERED.to_owned(), "true".to_owned());
    let cards = kinds::resource(Kind::AgentCard);
    let owner = json!({ "apiVersion": "v1", "kind": "Service", "name": name, "uid": service.uid });
    let card = json!({
        "apiVersion": cards.api_version,
        "kind": cards.kind,
        "metadata": { "name": name, "labels": labels, "ownerReferences": [owner] },
        "spec": spec,
    });
    // The API server adds defaults, so the two cards cannot be compared with each other.
    let fingerprint =
        |stored: &Item| digest(&format!("{}{:?}{card}", stored.digest, stored.owners));
    let cached = |cache: &Cache| Some(fingerprint(cache.current(Kind::AgentCard)?.get(key)?));
    let current = cached(&shared.cache.lock());
    if let Some(unchanged) = current.filter(|current| Some(current) == last) {
        return Ok(unchanged);
    }
    let applied = shared.apply(&cards, namespace, &card).await;
    let applied = applied.map_err(Error::ApiServer)?;
    Ok(fingerprint(&Item::of(Kind::AgentCard, applied)))
}

/// Removes the tracking labels that an earlier release copied to a card. [`discover`] does so too,
/// but only if the agent answers.
async fn remove_tracking_labels(shared: &Shared, key: &Name) {
    let labels_of = |cache: &Cache| {
        let card = cache
            .current(Kind::AgentCard)?
            .get(key)
            .filter(|card| card.is_discovered())?;
        serde_json::from_value(card.document.pointer("/metadata/labels")?.clone()).ok()
    };
    let labels: BTreeMap<String, String> = labels_of(&shared.cache.lock()).unwrap_or_default();
    let removed = labels.keys().filter(|key| is_tracking(key, &labels));
    let removed: BTreeMap<_, _> = removed.map(|key| (key, Value::Null)).collect();
    if removed.is_empty() {
        return;
    }
    let (namespace, name) = key;
    let api = shared.api(&kinds::resource(Kind::AgentCard), namespace);
    let patch = Patch::Merge(json!({ "metadata": { "labels": removed } }));
    let what = format!("remove labels of the AgentCard {namespace}/{name}");
    if let Err(error) = request(&what, api.patch(name, &PatchParams::default(), &patch)).await {
        shared.problems.report(ACTION, &error);
    }
}

/// Reads the A2A card below a Service's URL. Redirects are not followed.
async fn fetch(base: &str) -> Result<Card, Error> {
    let http = kgents_http_client::builder(kgents_http_client::Roots::Empty)
        .map_err(|error| Error::fetch(base, error))?
        .no_proxy()
        .timeout(FETCH_TIMEOUT);
    let http = http.build().map_err(|error| Error::fetch(base, error))?;
    for url in kgents_upstream::endpoint::card_urls(base).iter().skip(1) {
        let mut response = http
            .get(url)
            .send()
            .await
            .map_err(|error| Error::fetch(base, error))?;
        if !response.status().is_success() {
            continue;
        }
        let mut body = Vec::new();
        while let Some(chunk) = response
            .chunk()
            .await
            .map_err(|error| Error::fetch(base, error))?
        {
            body.extend(chunk);
            if body.len() > CARD_BYTES_MAX {
                return Err(Error::TooLarge { url: url.clone() });
            }
        }
        let raw = Payload::parse(body.into()).map_err(|error| Error::fetch(base, error))?;
        let raw = kgents_upstream::endpoint::resolve(raw, Some(url), None);
        return Card::parse(raw).map_err(|failure| Error::InvalidCard {
            url: url.clone(),
            failure: Box::new(failure),
        });
    }
    Err(Error::NoCard {
        url: base.to_owned(),
    })
}

/// An agent rarely knows its Service's name, so only the path of its endpoint is taken.
fn spec(card: &Card, service_url: &str) -> Result<Value, Error> {
    let mut interfaces = card.interfaces.iter();
    let interface = interfaces.find(|interface| interface.binding != Binding::Grpc);
    let interface = interface.ok_or(Error::OnlyGrpc)?;
    let parse = |url: &str| {
        Url::parse(url).map_err(|source| Error::InvalidUrl {
            url: url.to_owned(),
            source,
        })
    };
    let mut url = parse(service_url)?;
    url.set_path(parse(&interface.url)?.path());
    let mut spec = json!({
        "name": card.name,
        "description": card.description,
        "version": card.version,
        "streaming": card.streaming,
        "skills": card.skills,
        "interfaces": [{ "url": url.as_str(), "binding": interface.binding, "version": interface.version }],
    });
    if let Some(((name, modes), spec)) = card.input_modes.label().zip(spec.as_object_mut()) {
        spec.insert("labels".to_owned(), json!({ name: modes }));
    }
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Read as _, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc;

    use super::*;
    use crate::problems::Problems;
    use crate::settings::Settings;

    fn stored(description: &str) -> Value {
        let owner = json!({ "apiVersion": "v1", "kind": "Service", "name": "files", "uid": "1" });
        json!({ "metadata": { "name": "files", "ownerReferences": [owner] },
            "spec": { "description": description } })
    }

    /// A controller whose mock API server answers every request with one card, and reports it.
    fn controller(requests: mpsc::Sender<()>) -> Shared {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                BufReader::new(&stream).lines().next();
                requests.send(()).unwrap();
                let body = stored("applied").to_string();
                let head = format!("connection: close\r\ncontent-length: {}", body.len());
                write!(stream, "HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}").unwrap();
                // Closing with unread input would reset the connection.
                std::thread::spawn(move || stream.read_to_end(&mut Vec::new()));
            }
        });
        let client = kube::Client::try_from(kube::Config::new(url.parse().unwrap())).unwrap();
        let settings = Settings {
            namespace: "kgents".to_owned(),
            domain: "cluster.local".to_owned(),
            nucleus: url,
            token_file: "token".into(),
            identity: "test".to_owned(),
            cache_dir: "cache".into(),
            spinkube: None,
            adapters: Default::default(),
        };
        let problems = Arc::new(Problems::new(client.clone(), "kgents"));
        Shared::new(client, settings, problems)
    }

    #[tokio::test]
    async fn a_discovered_card_is_applied_again_only_after_a_change() {
        let (sender, requests) = mpsc::channel();
        let shared = controller(sender);
        let mut last = None;
        let name = ("kgents".to_owned(), "files".to_owned());
        let mut orphan = stored("applied");
        orphan["metadata"]["ownerReferences"] = json!([]);
        // The Service's port, the stored card, and the number of writes.
        for (port, stored, writes) in [
            (80, stored("applied"), 1),
            (80, stored("applied"), 0),
            (80, stored("edited"), 1),
            (80, orphan, 1),
            (81, stored("applied"), 1),
            (81, stored("applied"), 0),
        ] {
            let card = Item::of(
                Kind::AgentCard,
                serde_json::from_value(stored.clone()).unwrap(),
            );
            let cards = crate::cache::Watched {
                items: [(name.clone(), Arc::new(card))].into(),
                is_current: true,
            };
            shared.cache.lock().kinds.insert(Kind::AgentCard, cards);
            let service = ServiceItem {
                ports: vec![("mcp".to_owned(), port)],
                annotations: [("agent".to_owned(), "mcp".to_owned())].into(),
                ..ServiceItem::default()
            };
            last = Some(
                discover(&shared, &name, &service, last.as_ref())
                    .await
                    .unwrap(),
            );
            assert_eq!(requests.try_iter().count(), writes, "{port} {stored}");
        }
    }
}
