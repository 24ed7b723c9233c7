//! Fuzz targets: one function per parser of untrusted bytes. None may panic, and parsed
//! values must survive a round trip.
//!
//! `cargo xtask fuzz TARGET` runs one under libFuzzer (`libfuzzer/`, nightly). A test runs each on
//! `seeds/`, which has valid inputs, invalid ones and regressions.

mod arguments;
mod caller;
mod clusters;
mod content;
mod delegation;

use std::collections::HashSet;
use std::sync::LazyLock;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use kgents_card_signing::{Form, KeySet, PrivateKey, Trusted, read_json, signed, verify};
use kgents_codecs::exchange_reader::ExchangeReader;
use kgents_codecs::exchange_wire::ExchangeRequest;
use kgents_codecs::{
    Card, Decoded, Interface, Refusal, RequestHead, decode, grpc, protobuf, upstream,
};
use kgents_config_yaml::{Node, shape};
use kgents_mcp::catalog::Offer;
use kgents_mcp::message::{self, Message};
use kgents_mcp::{header_params, item};
use kgents_registry::endpoint::answer;
use kgents_routing::route_cache::shared;
use kgents_spin_app::{LockedApp, RuntimeConfig, manifest};
use kgents_storage_backend::postgres::conninfo::{Conninfo, find_password};
use kgents_types::Binding;

/// Longest response line, in bytes.
const LINE_BYTES_MAX: usize = 4096;

/// Number of texts in the embeddings request that the seeds respond to.
const TEXTS: usize = 2;

/// The schema that the type of `routing/*.yaml` publishes.
static EXAMPLES: LazyLock<serde_json::Value> = LazyLock::new(|| {
    let schema = include_str!("../../docs/schemas/routing-examples.json");
    serde_json::from_str(schema).unwrap_or_default()
});

/// A target's name, which is also its folder of seeds, and its function.
pub type Target = (&'static str, fn(&[u8]));

/// Every fuzz target.
pub const TARGETS: [Target; 30] = [
    ("documents", documents),
    ("manifest", manifest),
    ("lock", lock),
    ("runtime", runtime),
    ("request", request),
    ("gateway", gateway),
    ("answer", answer),
    ("agent", agent),
    ("ask", ask),
    ("inquiry", inquiry),
    ("excerpts", excerpts),
    ("reflex", reflex),
    ("card", card),
    ("history", history),
    ("examples", examples),
    ("embeddings", embeddings),
    ("decision", decision),
    ("grpc", grpc),
    ("signature", signature),
    ("keys", keys),
    ("mcp", mcp),
    ("federation", clusters::federation),
    ("witness", clusters::witness),
    ("delegation", delegation::headers),
    ("content", content::events),
    ("address", content::addresses),
    ("argument", arguments::text),
    ("conninfo", conninfo),
    ("caller", caller::name),
    ("authority", authority),
];

/// An HPACK header block, from a client of the Workload API.
pub fn authority(bytes: &[u8]) {
    let mut block = bytes.to_vec();
    let is_repaired = kgents_sidecar::repair_authority(&mut block).is_some();
    for (after, before) in block.iter().zip(bytes) {
        assert!(after == before || is_repaired && *after == b'x');
    }
}

/// A database URL, or a password file.
pub fn conninfo(bytes: &[u8]) {
    if let Ok(parsed) = Conninfo::parse(&String::from_utf8_lossy(bytes), |_| None) {
        assert_ne!(parsed.get("host"), Some(""));
    }
    let password = find_password(bytes, ["db", "5432", "mesh", "app"]);
    assert!(password.is_none_or(|password| !password.contains(&b'\n')));
}

/// A routed text, from which the router takes the parts that may be its request.
pub fn excerpts(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let excerpts = kgents_router::excerpt::excerpts(&text);
    assert!(excerpts.len() <= 5);
    assert!(excerpts.iter().all(|excerpt| excerpt.len() < text.len()));
}

/// A user's YAML file. Splitting it into documents must be idempotent. Also runs variable
/// expansion, the masking of secrets and endpoint resolution on it.
pub fn documents(bytes: &[u8]) {
    let Ok(text) = kgents_config_yaml::decode(bytes) else {
        return;
    };
    for document in kgents_config_yaml::stream::documents(&text).unwrap_or_default() {
        let again = kgents_config_yaml::stream::documents(document.text).unwrap_or_default();
        assert!(
            again.len() <= 1 || document.text.starts_with('\u{feff}'),
            "{document:?}"
        );
    }
    let _ = kgents_upstream::dial::variables::expand(&text, |name| Some(name.to_owned()));
    let mut secrets = kgents_upstream::masking::Secrets::default();
    secrets.add_arguments(&Vec::from_iter(text.lines().take(16).map(str::to_owned)));
    let masked = secrets.mask_payload(kgents_types::Payload::of(&text));
    assert!(kgents_types::Payload::parse(masked.as_bytes().clone()).is_ok());
    for node in kgents_config_yaml::kubernetes::resources(&text)
        .iter()
        .flatten()
    {
        let card = kgents_types::Payload::of(node);
        let source = Some("http://agent.example/a/.well-known/agent.json");
        let _ = Card::parse(kgents_upstream::endpoint::resolve(card, source, None));
    }
}

/// `spin.toml`.
pub fn manifest(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        let _ = manifest::parse(text);
    }
}

/// A locked application's JSON must survive a round trip.
pub fn lock(bytes: &[u8]) {
    let Ok(lock) = LockedApp::from_json(bytes) else {
        return;
    };
    let again = lock.to_json().and_then(|json| LockedApp::from_json(&json));
    assert!(
        again.is_ok_and(|again| again == lock),
        "another application"
    );
}

/// `runtime-config.toml`.
pub fn runtime(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        let _ = RuntimeConfig::parse(text);
    }
}

/// A caller's request: a line of method and target, lines of headers, an empty
/// line, the body.
pub fn request(bytes: &[u8]) {
    match decode_request(bytes) {
        None => {}
        // The nucleus must decode the gateway's message to the same call, apart from whitespace.
        Some(Ok(decoded)) => {
            let carried =
                ExchangeRequest::new(None, "http://mesh.example".to_owned(), decoded.call);
            let read = ExchangeRequest::read(&carried.to_bytes());
            let again = read.map(|read| {
                ExchangeRequest::read(&read.to_bytes()).is_ok_and(|again| again == read)
            });
            assert_eq!(again.ok(), Some(true), "another call");
        }
        Some(Err(refusal)) => drop(refusal.reply.unary(Err(&refusal.failure))),
    }
}

/// Decodes a request. `None` if an HTTP server would reject it first.
fn decode_request(bytes: &[u8]) -> Option<Result<Decoded, Refusal>> {
    let end = bytes.windows(2).position(|two| two == b"\n\n");
    let (head, body) = bytes.split_at(end.unwrap_or(bytes.len()));
    let body = body.strip_prefix(b"\n\n").unwrap_or(body);
    let Ok(head) = std::str::from_utf8(head) else {
        return None;
    };
    let mut lines = head.split('\n');
    let (method, target) = lines
        .next()
        .and_then(|line| line.split_once(' '))
        .unwrap_or_default();
    let Ok(method) = Method::from_bytes(method.as_bytes()) else {
        return None;
    };
    let mut headers = HeaderMap::new();
    for (name, value) in lines.filter_map(|line| line.split_once(": ")) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_str(value)) {
            headers.append(name, value);
        }
    }
    let (path, query) = match target.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (target, None),
    };
    let head = RequestHead {
        method: &method,
        path,
        query,
        headers: &headers,
    };
    Some(decode(&head, Bytes::copy_from_slice(body)))
}

/// A method name on one line, then a gRPC body, decoded as a request and as a response. A valid
/// message must survive a round trip.
pub fn grpc(bytes: &[u8]) {
    let (name, body) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n').unwrap_or(0));
    let body = body.strip_prefix(b"\n").unwrap_or(body);
    let Some(method) = std::str::from_utf8(name).ok().and_then(protobuf::method) else {
        return;
    };
    let mut frames = grpc::Frames::new(1 << 20);
    frames.feed(body);
    let headers = HeaderMap::new();
    let head = RequestHead {
        method: &Method::POST,
        path: grpc::PATH,
        query: None,
        headers: &headers,
    };
    while let Ok(Some(message)) = frames.step() {
        let _ = grpc::decode(&head, method, &message);
        for name in [method.request, method.response] {
            let Some(kind) = protobuf::message(name) else {
                continue;
            };
            let Ok(payload) = protobuf::unpack(kind, &message) else {
                continue;
            };
            let again = protobuf::pack(kind, payload.as_bytes());
            let again = again.and_then(|again| protobuf::unpack(kind, &again));
            assert_eq!(again, Ok(payload), "another message");
        }
        let _ = protobuf::Status::unpack(&message);
    }
}

/// A gateway's request to the nucleus.
pub fn gateway(bytes: &[u8]) {
    let _ = ExchangeRequest::read(bytes);
}

/// The nucleus's response to a gateway, split into two chunks.
pub fn answer(bytes: &[u8]) {
    let mut reading = ExchangeReader::new(LINE_BYTES_MAX);
    let (first, second) = bytes.split_at(bytes.len() / 2);
    for piece in [first, second] {
        reading.feed(piece);
        while let Ok(Some(_)) = reading.step() {}
    }
    reading.close();
    while let Ok(Some(_)) = reading.step() {}
}

/// An agent's response, in every binding and version.
pub fn agent(bytes: &[u8]) {
    let callers = [
        (
            "POST /\ncontent-type: application/json\n\n",
            r#"{"jsonrpc":"2.0","id":1,"method":"message/stream","params":{"message":{"messageId":"m","role":"user","parts":[{"kind":"text","text":"x"}]}}}"#,
        ),
        ("GET /v1/tasks/t\n\n", ""),
        ("GET /v1/tasks/t/pushNotificationConfigs\n\n", ""),
    ];
    for (head, body) in callers {
        let Some(Ok(decoded)) = decode_request(format!("{head}{body}").as_bytes()) else {
            continue;
        };
        for (binding, version) in Binding::ALL
            .into_iter()
            .flat_map(|binding| ["1.0", "0.3"].map(|version| (binding, version)))
        {
            let interface = Interface {
                url: "http://agent.example".to_owned(),
                binding,
                version: version.to_owned(),
                tenant: None,
            };
            let Ok(request) = upstream::request(&interface, &decoded.call.operation, 1) else {
                continue;
            };
            let body = Bytes::copy_from_slice(bytes);
            let answer = upstream::answer(&request.expect, StatusCode::OK, None, body);
            drop(decoded.reply.unary(answer.as_ref()));
            let mut events = upstream::Events::new(request.expect);
            events.feed(bytes);
            for event in events {
                drop(decoded.reply.event(event.as_ref()));
            }
        }
        if let Ok(mut asking) = grpc::agent::ask(&decoded.call.operation, "", 1 << 20) {
            asking.answers.feed(bytes);
            asking.answers.end(None);
            for answer in asking.answers {
                drop(decoded.reply.event(answer.as_ref()));
            }
        }
    }
}

/// An agent card or AgentCard resource, with its extensions. It must survive a round trip.
pub fn card(bytes: &[u8]) {
    let Ok(card) = Card::try_from(Bytes::copy_from_slice(bytes)) else {
        return;
    };
    let again = Card::parse(card.raw().clone());
    assert!(again.is_ok_and(|again| again == card), "another card");
    // The rewritten card must be valid too.
    let shown = card.rewrite("http://mesh.example/agents/a");
    assert!(Card::parse(shown).is_ok(), "no card for callers");
}

/// The public keys with which the signed cards among the seeds verify.
const SDK_KEYS: &[u8] =
    include_bytes!("../../host/protocols/card-signing/tests/sdk/es256.jwks.json");

/// A signed card. Canonicalizing its payload must be idempotent.
pub fn signature(bytes: &[u8]) {
    let trusted = KeySet::read(SDK_KEYS).map(|keys| Trusted {
        signer: "sdk".into(),
        key_set: None,
        keys,
    });
    let trusted: Vec<Trusted> = trusted.into_iter().collect();
    let _ = verify(bytes, &trusted);
    let Ok(card) = read_json(bytes) else {
        return;
    };
    for form in [Form::Spec, Form::Sdk] {
        let Ok(once) = signed(&card, form) else {
            continue;
        };
        let again = read_json(once.payload.as_bytes()).map(|card| signed(&card, form));
        let again = again.ok().and_then(Result::ok);
        assert!(
            again.is_some_and(|again| again.payload == once.payload),
            "another payload"
        );
    }
}

/// Public keys as JWK, JWKS or PEM; and private ones.
pub fn keys(bytes: &[u8]) {
    let _ = KeySet::read(bytes);
    let _ = PrivateKey::of_pkcs8(bytes);
    if let Ok(text) = std::str::from_utf8(bytes) {
        let _ = PrivateKey::of_pem(text);
    }
}

/// An MCP message, which must survive a round trip. Also parsed as a server's capability list, as
/// one list item (normalizing must be idempotent), and as a header value.
pub fn mcp(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        let _ = header_params::decoded(text);
    }
    if let Ok(offer) = serde_json::from_slice::<Offer>(bytes) {
        let _ = Card::parse(offer.card("http://tools.example/mcp"));
    }
    let read = |item: &[u8], list| {
        let item = serde_json::from_slice(item).ok()?;
        serde_json::to_vec(&item::read(item, list, &mut HashSet::new()).ok()?).ok()
    };
    for list in ["tools", "prompts", "resources", "resourceTemplates"] {
        if let Some(normalized) = read(bytes, list) {
            assert_eq!(read(&normalized, list), Some(normalized), "mended again");
        }
    }
    let _ = Message::read_all(bytes);
    let again = match Message::read(bytes) {
        Ok(Message::Request { id, method, params }) => {
            message::request(Some(&id), &method, &params)
        }
        Ok(Message::Notification { method, params }) => message::request(None, &method, &params),
        Ok(Message::Response { id, outcome }) => message::response(id.as_ref(), &outcome),
        Err(unread) => message::response(unread.id.as_ref(), &Err(unread.fault)),
    };
    assert!(Message::read(&again).is_ok(), "no message any more");
}

/// A request to `/v1/decide`.
pub fn ask(bytes: &[u8]) {
    use kgents_decide::ask::{HealthAsk, PheromoneAsk, PolicyAsk, RouterAsk};
    let _ = kgents_decide_wire::from_json::<RouterAsk>(bytes);
    let _ = kgents_decide_wire::from_json::<PolicyAsk>(bytes);
    let _ = kgents_decide_wire::from_json::<PheromoneAsk>(bytes);
    let _ = kgents_decide_wire::from_json::<HealthAsk>(bytes);
}

/// A question about the mesh, as the router and each built-in agent read it.
pub fn inquiry(bytes: &[u8]) {
    use kgents_agents::answers::{compare_window, interpret, narrow};
    use kgents_agents::bindings::answering::{Evidence, Step};
    let text = String::from_utf8_lossy(bytes);
    let _ = kgents_router::mesh_question::is_possible(&text);
    let _ = kgents_router::mesh_question::recognize(&text, &|word| word == "hotels");
    let _ = compare_window(&text, "day");
    let names = vec!["hotels".to_owned()];
    let evidence = Evidence {
        agents: Some(names.clone()),
        accounts: Some(names.clone()),
        is_action: Some(true),
        skill: Some(None),
        is_routable: Some(false),
    };
    for agent in ["b-gent", "l-gent", "n-gent", "t-gent"] {
        let _ = kgents_agents::inquiry::inquire(agent, &text);
        let message = kgents_agents::Message {
            agent: agent.to_owned(),
            text: text.to_string(),
            data: None,
        };
        if let Step::LookUp(lookup) = interpret(&message, &evidence) {
            let search = narrow(&text, &lookup, &names, 1_800_000_000_000);
            assert!(search.until_ms.is_none_or(|end| search.since_ms <= end));
        }
    }
}

/// A ReflexSpec with its CEL and examples, and the rendering of its errors.
pub fn reflex(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if let Err(errors) = kgents_reflex_compiler::check(text) {
        assert!(!errors.is_empty(), "refused without a word");
        for error in errors {
            let _ = error.shown("reflex.yaml", text);
        }
    }
}

/// A history file, which a crash or a full disk may have truncated at any byte.
pub fn history(bytes: &[u8]) {
    let mut lines = kgents_history::reader::Lines::of(bytes);
    let parsed = lines.by_ref().take_while(Result::is_ok).count();
    let ends = bytes.iter().filter(|byte| **byte == b'\n').count();
    assert!(parsed <= ends, "more was told than there are lines");
}

/// A routing examples file. Every error must have a position inside the file.
pub fn examples(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    // YAML also treats a carriage return as a line break.
    let lines = text.split(['\n', '\r']).count() as u64;
    let errors = match Node::parse(text) {
        Ok(node) => shape::check(&node, &EXAMPLES, |_, _| Ok(())),
        Err(error) => vec![error],
    };
    for error in errors {
        assert!(error.line <= lines, "a mistake beyond the end: {error}");
    }
}

/// An embeddings response must fail, or have one vector for each text.
pub fn embeddings(bytes: &[u8]) {
    if let Ok(vectors) = answer::read(bytes, TEXTS) {
        assert_eq!(vectors.fitted.len(), TEXTS, "another number of vectors");
    }
}

/// An entry of the shared route cache must survive a round trip.
pub fn decision(bytes: &[u8]) {
    let Ok(Some(decided)) = shared::read(bytes, "fleet") else {
        return;
    };
    let again = shared::read(&shared::write(&decided, "fleet"), "fleet");
    assert!(
        again.is_ok_and(|again| again == Some(decided)),
        "another decision"
    );
}
