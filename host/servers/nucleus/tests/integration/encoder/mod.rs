//! The embeddings client against real sockets, and how queries and cards behave when it fails.

mod fake;

use fake::{Behavior, Fake};
use kgents_codecs::Card;
use kgents_records::store::Store;
use kgents_registry::{
    Embedder, Encode, EncodeError, Endpoint, EndpointSettings, Entry, Registry, Step,
};
use kgents_types::Payload;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

const LONG_TIMEOUT: Duration = Duration::from_secs(60);
const SHORT_TIMEOUT: Duration = Duration::from_millis(40);

fn settings(fake: &Fake, timeout: Duration) -> EndpointSettings {
    EndpointSettings {
        url: fake.url(),
        model: "m".to_owned(),
        key_file: None,
        timeout,
        batch: 8,
        dimensions: None,
    }
}

fn endpoint(fake: &Fake) -> Endpoint {
    Endpoint::new(settings(fake, LONG_TIMEOUT)).unwrap()
}

#[test]
fn the_encoder_is_named_by_host_model_and_dimensions() {
    let fake = Fake::start(Behavior::Vectors(256));
    let endpoint = endpoint(&fake);
    assert_eq!(endpoint.name(), None);
    let vectors = endpoint.encode(&["flights", "flight", "xyz"]).unwrap();
    assert!(vectors[0].cosine(&vectors[1]) > 0.9);
    assert!(vectors[0].cosine(&vectors[2]) < 0.1);
    let name = format!("openai:{}/m/256", fake.address);
    assert_eq!(endpoint.name(), Some(name.as_str()));
    let (head, query) = fake.seen().remove(0);
    assert!(
        head.starts_with("POST /v1/embeddings HTTP/1.1\r\n"),
        "{head}"
    );
    assert!(
        !head.to_ascii_lowercase().contains("authorization"),
        "{head}"
    );
    let input = ["flights", "flight", "xyz"];
    assert_eq!(
        query,
        json!({"model": "m", "input": input, "encoding_format": "float"})
    );
}

#[test]
fn many_texts_travel_in_batches_and_come_back_in_order() {
    let fake = Fake::start(Behavior::Vectors(300));
    let texts: Vec<String> = (0..20u8)
        .map(|n| char::from(b'a' + n).to_string())
        .collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    let endpoint = endpoint(&fake);
    let together = endpoint.encode(&texts).unwrap();
    assert_eq!((together.len(), fake.seen().len()), (20, 3));
    for (text, vector) in texts.iter().zip(together) {
        assert_eq!(endpoint.encode(&[text]).unwrap(), [vector]);
    }
}

#[test]
fn configured_dimensions_are_requested_and_enforced() {
    let fake = Fake::start(Behavior::Vectors(384));
    let endpoint = Endpoint::new(EndpointSettings {
        dimensions: Some(384),
        ..settings(&fake, LONG_TIMEOUT)
    });
    let endpoint = endpoint.unwrap();
    let name = format!("openai:{}/m/384", fake.address);
    assert_eq!(endpoint.name(), Some(name.as_str()));
    endpoint.encode(&["a"]).unwrap();
    assert_eq!(fake.seen()[0].1["dimensions"], json!(384));
    fake.behavior(Behavior::Vectors(768));
    let error = endpoint.encode(&["a"]).unwrap_err();
    let expected = 384;
    let got = 768;
    assert_eq!(error, EncodeError::Dimensions { expected, got });
}

#[test]
fn a_change_of_dimensions_is_an_error() {
    let fake = Fake::start(Behavior::Vectors(1_536));
    let endpoint = endpoint(&fake);
    endpoint.encode(&["a"]).unwrap();
    fake.behavior(Behavior::Vectors(1_024));
    let error = endpoint.encode(&["a"]).unwrap_err();
    assert_eq!(error.code(), "encoder-dimensions");
    assert!(endpoint.name().unwrap().ends_with("/1536"));
}

#[cfg(unix)]
#[test]
fn the_key_is_read_for_each_request_and_never_shown() {
    use std::os::unix::fs::PermissionsExt;
    let fake = Fake::start(Behavior::Vectors(4));
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    let open = || {
        Endpoint::new(EndpointSettings {
            key_file: Some(path.clone()),
            ..settings(&fake, LONG_TIMEOUT)
        })
    };
    let message = open().err().unwrap();
    assert_eq!(message.code(), "encoder-key");
    assert!(
        message.to_string().starts_with("`encoder.key_file`: "),
        "{message}"
    );
    for key in ["sk-first", "sk-second"] {
        std::fs::write(&path, format!("{key}\n")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        open().unwrap().encode(&["a"]).unwrap();
        let (head, _) = fake.seen().pop().unwrap();
        assert!(
            head.contains(&format!("authorization: Bearer {key}\r\n")),
            "{head}"
        );
    }
    let endpoint = open().unwrap();
    std::fs::remove_file(&path).unwrap();
    let error = endpoint.encode(&["a"]).unwrap_err();
    assert_eq!(error.code(), "encoder-key");
    assert!(!error.to_string().contains("sk-"), "{error}");
}

#[test]
fn every_error_has_a_code_and_contains_no_secret() {
    let cases = [
        (Behavior::Status(500), "encoder-status"),
        (Behavior::Status(503), "encoder-status"),
        (Behavior::Status(401), "encoder-status"),
        (Behavior::Status(429), "encoder-status"),
        // Redirects are not followed.
        (Behavior::Status(307), "encoder-status"),
        (Behavior::Status(400), "encoder-input"),
        (Behavior::Status(422), "encoder-input"),
        (Behavior::Short, "encoder-answer"),
        (
            Behavior::Says("{\"data\":[{\"embedding\":[NaN]}]}"),
            "encoder-answer",
        ),
        (
            Behavior::Says("{\"data\":[{\"embedding\":[1e99]}]}"),
            "encoder-answer",
        ),
        (
            Behavior::Says("{\"data\":[{\"embedding\":[0,0]}]}"),
            "encoder-answer",
        ),
        (
            Behavior::Says("{\"data\":[{\"embedding\":[]}]}"),
            "encoder-answer",
        ),
        (Behavior::Says("{\"data\":[{\"embedd"), "encoder-answer"),
        (Behavior::Says(""), "encoder-answer"),
        (Behavior::Huge, "encoder-answer-too-large"),
        (Behavior::Cut, "encoder-unreachable"),
    ];
    for (behavior, code) in cases {
        let fake = Fake::start(behavior);
        let error = endpoint(&fake).encode(&["a"]).unwrap_err();
        assert_eq!(error.code(), code, "{behavior:?}");
        assert!(!error.to_string().contains("sk-secret"), "{error}");
        let embedder = embedder(&fake, &tempfile::tempdir().unwrap());
        let query = embedder.question("a");
        assert_eq!((query.vector, query.degraded), (None, Some(error.note())));
        assert_eq!(embedder.metrics().failures(code), 1);
        // One request from the endpoint and one from the embedder. A broken connection is retried once.
        let tries = if code == "encoder-unreachable" { 4 } else { 2 };
        assert_eq!(fake.seen().len(), tries, "{behavior:?}");
    }
}

#[test]
fn a_stalled_request_times_out() {
    let fake = Fake::start(Behavior::Silent);
    let endpoint = Endpoint::new(settings(&fake, SHORT_TIMEOUT)).unwrap();
    assert_eq!(
        endpoint.encode(&["a"]).unwrap_err(),
        EncodeError::TimedOut(SHORT_TIMEOUT)
    );
}

#[test]
fn the_circuit_opens_after_three_consecutive_failures() {
    let fake = Fake::start(Behavior::Status(500));
    let endpoint = endpoint(&fake);
    let code = || endpoint.encode(&["a"]).err().map(|error| error.code());
    assert_eq!([code(), code()], [Some("encoder-status"); 2]);
    fake.behavior(Behavior::Vectors(4));
    assert_eq!(code(), None);
    fake.behavior(Behavior::Status(500));
    assert_eq!([code(), code(), code()], [Some("encoder-status"); 3]);
    fake.behavior(Behavior::Vectors(4));
    assert_eq!([code(), code()], [Some("encoder-resting"); 2]);
    assert_eq!(fake.seen().len(), 6);
}

#[test]
fn rejected_texts_do_not_open_the_circuit() {
    let fake = Fake::start(Behavior::Refuses("bad", 4));
    let endpoint = endpoint(&fake);
    for _ in 0..5 {
        assert_eq!(endpoint.encode(&["bad"]), Err(EncodeError::Input(400)));
    }
    assert!(endpoint.encode(&["good"]).is_ok());
}

#[test]
fn the_client_reconnects_after_the_endpoint_restarts() {
    let fake = Fake::start(Behavior::Vectors(4));
    let endpoint = endpoint(&fake);
    let address = fake.address;
    endpoint.encode(&["a"]).unwrap();
    drop(fake);
    let gone = endpoint.encode(&["a"]).unwrap_err();
    assert_eq!(gone.code(), "encoder-unreachable");
    let fake = Fake::at(address, Behavior::Vectors(4));
    endpoint.encode(&["a"]).unwrap();
    drop(fake);
    let _fake = Fake::at(address, Behavior::Vectors(4));
    endpoint.encode(&["a"]).unwrap();
}

#[test]
fn an_invalid_url_is_refused() {
    for url in [
        "",
        "/v1",
        "ftp://e.example",
        "http://",
        "http://u@e.example",
        "http://e.example/?x",
    ] {
        let fake = Fake::start(Behavior::Silent);
        let wrong = EndpointSettings {
            url: url.to_owned(),
            ..settings(&fake, LONG_TIMEOUT)
        };
        assert_eq!(
            Endpoint::new(wrong).err().unwrap().code(),
            "encoder-url",
            "{url}"
        );
    }
}

/// An embedder with configured dimensions, so its name is known without a request.
fn embedder(fake: &Fake, dir: &TempDir) -> Embedder {
    let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
    let endpoint = Endpoint::new(EndpointSettings {
        dimensions: Some(4),
        ..settings(fake, LONG_TIMEOUT)
    });
    let endpoint = endpoint.unwrap();
    Embedder::new(Some(Arc::new(endpoint)), store)
}

fn registry(fake: &Fake, timeout: Duration, dir: &TempDir) -> Registry {
    let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
    let endpoint = Endpoint::new(settings(fake, timeout)).unwrap();
    let embedder = Embedder::new(Some(Arc::new(endpoint)), Arc::clone(&store));
    Registry::open(store, embedder, "local", Vec::new()).unwrap()
}

fn entry(name: &str, description: &str) -> Entry {
    let card = json!({
        "name": name, "description": description, "version": "1",
        "supportedInterfaces": [
            { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
        ],
        "skills": [
            { "id": "s", "name": description, "description": description, "tags": [],
              "examples": [description] }
        ],
    });
    Entry {
        name: name.into(),
        card: Card::parse(Payload::of(&card)).unwrap(),
        source: "api".into(),
    }
}

/// The names of the agents that have a vector.
fn with_vectors(registry: &Registry, agents: usize) -> Vec<String> {
    let query = registry.embedder().question("flights");
    let directory = registry.directory();
    let hits = directory.search("flights", query.vector.as_ref(), agents);
    // Without vectors the cosine is 0.
    let embedded = hits
        .iter()
        .filter(|(_, hit)| hit.vector.is_some_and(|cosine| cosine > 0.0));
    let mut names: Vec<String> = embedded.map(|(agent, _)| agent.name.clone()).collect();
    names.sort();
    names
}

#[test]
fn a_card_has_its_vectors_when_it_is_registered_and_after_a_restart() {
    let fake = Fake::start(Behavior::Vectors(300));
    let dir = tempfile::tempdir().unwrap();
    {
        let registry = registry(&fake, LONG_TIMEOUT, &dir);
        registry.put(vec![entry("a", "books flights")]).unwrap();
        assert_eq!((registry.waiting(), registry.step()), (0, Step::Done));
        assert_eq!(with_vectors(&registry, 1), ["a"]);
    }
    let before = fake.texts().len();
    let registry = registry(&fake, LONG_TIMEOUT, &dir);
    assert_eq!(with_vectors(&registry, 1), ["a"]);
    // One request to find the dimensions, and one for the query.
    assert_eq!(fake.texts()[before..], ["name", "flights"]);
}

#[test]
fn a_vector_that_cannot_be_stored_yet_is_requested_only_once() {
    let fake = Fake::start(Behavior::Vectors(300));
    let dir = tempfile::tempdir().unwrap();
    let in_the_way = dir.path().join("vectors.redb");
    std::fs::create_dir(&in_the_way).unwrap();
    let before = {
        let registry = registry(&fake, LONG_TIMEOUT, &dir);
        registry.put(vec![entry("a", "books flights")]).unwrap();
        assert_eq!((registry.waiting(), registry.step()), (0, Step::Done));
        assert_eq!(with_vectors(&registry, 1), ["a"]);
        std::fs::remove_dir(&in_the_way).unwrap();
        fake.texts().len()
    };
    let registry = registry(&fake, LONG_TIMEOUT, &dir);
    assert_eq!(with_vectors(&registry, 1), ["a"]);
    assert_eq!(fake.texts()[before..], ["name", "flights"]);
}

#[test]
fn a_corrupt_stored_vector_is_recomputed() {
    let fake = Fake::start(Behavior::Vectors(300));
    let dir = tempfile::tempdir().unwrap();
    let name = {
        let registry = registry(&fake, LONG_TIMEOUT, &dir);
        registry.put(vec![entry("a", "books flights")]).unwrap();
        registry.embedder().name().unwrap().to_owned()
    };
    {
        let store = Store::open(&dir.path().join("state.redb")).unwrap();
        let text = format!("{name}\0books flights");
        let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
        let digest: [u8; 32] = digest.as_ref().try_into().unwrap();
        let mut vector = store.vector(&digest).unwrap().unwrap();
        vector[9] ^= 0x10;
        store.put_vectors(&[(digest, vector)]);
    }
    let before = fake.texts().len();
    let registry = registry(&fake, LONG_TIMEOUT, &dir);
    while registry.waiting() > 0 {
        assert_ne!(registry.step(), Step::Failed);
    }
    assert!(fake.texts()[before..].contains(&"books flights".to_owned()));
    assert_eq!(with_vectors(&registry, 1), ["a"]);
}

#[test]
fn a_card_registered_during_an_outage_is_embedded_later() {
    let fake = Fake::start(Behavior::Status(500));
    let dir = tempfile::tempdir().unwrap();
    let registry = registry(&fake, LONG_TIMEOUT, &dir);
    let (revision, _) = registry.put(vec![entry("a", "books flights")]).unwrap();
    assert_eq!(registry.waiting(), 1);
    let found = registry.directory();
    assert_eq!(found.search("flights", None, 1)[0].0.name, "a");
    // Queries skip an endpoint that has never responded.
    let before = fake.seen().len();
    let query = registry.embedder().question("flights");
    assert!(query.vector.is_none() && query.degraded.is_some());
    assert_eq!(fake.seen().len(), before);
    fake.behavior(Behavior::Vectors(300));
    assert_eq!(registry.step(), Step::More);
    assert_eq!((registry.step(), registry.waiting()), (Step::Done, 0));
    assert_eq!(with_vectors(&registry, 1), ["a"]);
    let directory = registry.directory();
    assert_eq!(directory.revision, revision + 1);
    // Its card did not change.
    assert_eq!(directory.agent("a").unwrap().revision, revision);
}

#[test]
fn a_registration_waits_for_at_most_one_timeout() {
    let fake = Fake::start(Behavior::Silent);
    let dir = tempfile::tempdir().unwrap();
    let registry = registry(&fake, SHORT_TIMEOUT, &dir);
    let many = (0..30).map(|n| entry(&format!("a{n}"), &format!("does thing {n}")));
    registry.put(many.collect()).unwrap();
    assert_eq!(registry.waiting(), 30);
    // One request at start, and one for all the cards.
    assert!(fake.seen().len() <= 2);
}

#[test]
fn catching_up_does_not_restore_a_replaced_or_removed_card() {
    let fake = Fake::start(Behavior::Status(500));
    let dir = tempfile::tempdir().unwrap();
    let registry = registry(&fake, LONG_TIMEOUT, &dir);
    let both = vec![entry("a", "books flights"), entry("b", "sings songs")];
    registry.put(both).unwrap();
    registry.remove("a").unwrap();
    assert_eq!(registry.waiting(), 1);
    fake.behavior(Behavior::Vectors(300));
    registry.put(vec![entry("b", "books flights")]).unwrap();
    assert_eq!((registry.waiting(), registry.step()), (0, Step::Done));
    assert_eq!(with_vectors(&registry, 2), ["b"]);
}

#[test]
fn a_rejected_text_does_not_block_the_others() {
    let fake = Fake::start(Behavior::Refuses("bad", 300));
    let dir = tempfile::tempdir().unwrap();
    let registry = registry(&fake, LONG_TIMEOUT, &dir);
    let mut entries: Vec<Entry> = (0..12)
        .map(|n| entry(&format!("a{n}"), &format!("flights {n}")))
        .collect();
    entries.push(entry("a0-bad", "bad flights"));
    registry.put(entries).unwrap();
    assert!(registry.waiting() > 0);
    let mut steps = 0;
    while registry.step() != Step::Done {
        steps += 1;
        assert!(steps < 100, "{} still wait", registry.waiting());
    }
    assert_eq!(with_vectors(&registry, 13).len(), 12);
}

#[test]
fn batches_shrink_to_the_endpoints_limit() {
    let fake = Fake::start(Behavior::Takes(2, 300));
    let dir = tempfile::tempdir().unwrap();
    let registry = registry(&fake, LONG_TIMEOUT, &dir);
    let many = (0..10).map(|n| entry(&format!("a{n}"), &format!("flights {n}")));
    registry.put(many.collect()).unwrap();
    let mut steps = 0;
    while registry.step() != Step::Done {
        steps += 1;
        assert!(steps < 200, "{} still wait", registry.waiting());
    }
    assert_eq!(with_vectors(&registry, 10).len(), 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_vectors_are_computed_in_the_background() {
    let fake = Fake::start(Behavior::Status(500));
    let dir = tempfile::tempdir().unwrap();
    let registry = tokio::task::block_in_place(|| Arc::new(registry(&fake, LONG_TIMEOUT, &dir)));
    let writer = Arc::clone(&registry);
    tokio::task::spawn_blocking(move || writer.put(vec![entry("a", "books flights")]))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(registry.waiting(), 1);
    fake.behavior(Behavior::Vectors(300));
    let backfill = Arc::clone(&registry);
    let backfill =
        tokio::spawn(async move { backfill.catch_up(&kgents_ports::clock::SystemClock).await });
    let finished = async {
        while registry.waiting() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LONG_TIMEOUT, finished).await.unwrap();
    backfill.abort();
}
