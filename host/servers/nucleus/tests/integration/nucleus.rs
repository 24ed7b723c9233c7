//! The whole nucleus with the real deciders, including restarts.

use kgents_budget::{Budget, MESH_ACCOUNT, Window};
use kgents_codecs::Card;
use kgents_directory::Status;
use kgents_engine::deciders::policy::Source;
use kgents_engine::{AllFiles, Deciders, Engine, EngineConfig};
use kgents_exchange::{InboundCall, ReplyBody};
use kgents_identity::Grant;
use kgents_nucleus::{Nucleus, Settings};
use kgents_ports::clock::{Clock, SystemClock};
use kgents_registry::Entry;
use kgents_types::caller::{CallerId, PrincipalKind};
use kgents_types::{Call, Failure, FailureKind, Message, Operation, Payload, Target};
use kgents_upstream::dial::{Allow, Rule, Timeouts};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

const OPERATOR: &str = r#"@id("operator") permit (principal == User::"ada", action, resource);"#;

static DECIDERS: LazyLock<Deciders> = LazyLock::new(|| {
    let files = AllFiles::read(&components())
        .unwrap_or_else(|error| panic!("{error}; run `cargo xtask build --components`"));
    let engine = Engine::new(EngineConfig::default()).unwrap();
    Deciders::load(&engine, &files.artifacts()).unwrap()
});

fn components() -> PathBuf {
    if let Some(given) = std::env::var_os("KGENTS_COMPONENTS") {
        return given.into();
    }
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let target = std::env::var_os("CARGO_TARGET_DIR");
    target
        .map_or_else(|| workspace.join("target"), PathBuf::from)
        .join("components")
}

fn start(dir: &Path) -> Nucleus {
    let settings = Settings {
        state: kgents_storage_backend::State::in_folder(dir),
        trust_domain: "mesh.local".into(),
        cluster: "local".into(),
        anonymous: false,
        issuer: None,
        sign_on: None,
        allow: Allow::new(vec![Rule::Loopback]),
        notify: Allow::new(vec![Rule::Loopback]),
        reached_at: None,
        timeouts: Timeouts {
            connect: Duration::from_secs(5),
            answer: Duration::from_secs(60),
            probe: Duration::from_secs(5),
        },
        programs: Default::default(),
        accept: 0.8,
        locality: kgents_routing::pipeline::Locality::default(),
        fallback: None,
        owner_retention: kgents_records::store::Retention {
            owners: Duration::MAX,
            tombstones: None,
        },
        approval_ttl: Duration::from_secs(60),
        approval_wait: Duration::from_secs(60),
        probe_every: Duration::from_millis(100),
        policies: vec![Source {
            name: "operator.cedar".into(),
            text: OPERATOR.into(),
        }],
        budgets: vec![Budget {
            terms: Default::default(),
            account: MESH_ACCOUNT.into(),
            tokens: 1_000,
            window: Window::Total,
        }],
        shares: None,
        claim_tokens_max: 100_000,
        delegation: Default::default(),
        cards: kgents_registry::cards::Settings::default(),
        decisions: kgents_routing::route_cache::Settings::default(),
        history: None,
        encoder: None,
    };
    let mut metrics = prometheus_client::registry::Registry::default();
    Nucleus::open(
        settings,
        &DECIDERS,
        std::sync::Arc::new(SystemClock),
        &mut metrics,
    )
    .unwrap()
}

async fn send_message(
    nucleus: &Nucleus,
    principal: &str,
    agent: &str,
    text: &str,
) -> Result<Payload, Failure> {
    let grant = Grant {
        subject: CallerId::new("mesh.local", PrincipalKind::User, principal).unwrap(),
        audience: "mesh.local".into(),
        ttl: Duration::from_secs(60),
    };
    let token = nucleus.authority.issue(&grant, SystemClock.now_ms());
    let message = Message {
        params: Payload::of(&serde_json::json!({ "message": {} })),
        text: text.into(),
        data: serde_json::from_str::<serde_json::Value>(text)
            .ok()
            .as_ref()
            .map(Payload::of),
        task_id: None,
        context_id: None,
        message_id: "m".into(),
        skill: None,
        reference_task_ids: Vec::new(),
        push: None,
    };
    let call = Call {
        target: Target::Agent(agent.into()),
        operation: Operation::SendMessage(message),
        tenant: None,
        traceparent: None,
        propagated: Vec::new(),
        extensions: None,
        headers: Vec::new(),
    };
    let arrival = InboundCall {
        peer: None,
        call: Ok(call),
        token: Some(token.unwrap()),
        base_url: "http://mesh.example".into(),
    };
    match nucleus.exchange.handle_inbound(arrival).await.body {
        ReplyBody::Once(result) => result,
        ReplyBody::Events(_) => panic!("a unary reply is expected"),
    }
}

fn entry(url: &str) -> Entry {
    let resource = serde_json::json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard",
        "metadata": { "name": "helper" },
        "spec": { "description": "Helps", "interfaces": [{ "url": url }],
                  "skills": [{ "id": "help" }] },
    });
    Entry {
        name: "helper".into(),
        card: Card::parse(Payload::of(&resource)).unwrap(),
        source: "file:helper.yaml".into(),
    }
}

#[tokio::test]
async fn acknowledged_changes_survive_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    for round in 1..=3u64 {
        let nucleus = start(dir.path());
        let moved =
            send_message(&nucleus, "ada", "b-gent", "allocate 100 tokens to research").await;
        moved.unwrap();
        nucleus
            .registrar
            .register(vec![entry("http://127.0.0.1:9/")])
            .unwrap();
        let research = nucleus
            .journal
            .ledger(|l| l.account("research", 0).unwrap());
        assert_eq!(research.allocated(), round * 100);
        // Dropped without a shutdown, so no snapshot is written.
        drop(nucleus);
    }
    let nucleus = start(dir.path());
    assert!(nucleus.registry.directory().agent("helper").is_some());
    nucleus.close().await;
    drop(nucleus);
    let nucleus = start(dir.path());
    let free = nucleus
        .journal
        .ledger(|l| l.account(MESH_ACCOUNT, 0).unwrap().free());
    assert_eq!(free, 700);
}

#[tokio::test]
async fn a_caller_without_permissions_sees_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let nucleus = start(dir.path());
    let denied = send_message(&nucleus, "eve", "b-gent", "what is left?").await;
    assert_eq!(denied.unwrap_err().kind, FailureKind::UnknownAgent);
    send_message(&nucleus, "ada", "echo", "echo hello")
        .await
        .unwrap();
}

#[tokio::test]
async fn a_dead_agent_is_detected_and_a_new_card_resets_its_health() {
    let dir = tempfile::tempdir().unwrap();
    let nucleus = start(dir.path());
    let closed = kgents_free_port::free_address();
    nucleus
        .registrar
        .register(vec![entry(&format!("http://{closed}/"))])
        .unwrap();
    let status = || {
        nucleus
            .registry
            .directory()
            .agent("helper")
            .unwrap()
            .status()
    };
    assert_eq!(status(), Status::Unknown);
    let failed = async {
        while status() != Status::Failed {
            nucleus.health.round().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), failed)
        .await
        .unwrap();
    let address = kgents_free_port::free_address();
    let listener = tokio::net::TcpListener::bind(&address).await.unwrap();
    let url = format!("http://{address}/");
    nucleus.registrar.register(vec![entry(&url)]).unwrap();
    assert_eq!(
        status(),
        Status::Unknown,
        "a new card is routable immediately"
    );
    drop(listener);
    nucleus.health.round().await;
    assert_ne!(
        status(),
        Status::Failed,
        "the old card's failures do not count"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_policy_reaches_only_the_accounts_that_it_owns() {
    let dir = tempfile::tempdir().unwrap();
    let nucleus = start(dir.path());
    let budget = |account: &str, owner: Option<&str>| Budget {
        account: account.into(),
        tokens: 1_000,
        window: Window::Total,
        terms: kgents_budget::Terms {
            owner: owner.map(Into::into),
            is_separate: account == "secret",
            ..Default::default()
        },
    };
    let budgets = [
        budget(MESH_ACCOUNT, None),
        budget("secret", None),
        budget("crew.alice", Some("alice")),
    ];
    nucleus.journal.configure(&budgets, &[]);
    let order = |operation: &str, account: &str, tokens: u64| {
        serde_json::json!({ "operation": operation, "account": account, "tokens": tokens })
            .to_string()
    };
    let source = |text: &str| {
        let name = "test.cedar".into();
        let text = text.into();
        [Source { name, text }]
    };
    let permit = |more: &str| {
        let text = format!(
            r#"{OPERATOR} {more}
            permit (principal, action in Action::"use", resource);
            permit (principal, action == Action::"top-consumers", resource == Account::"mesh");
            permit (principal, action == Action::"allocate", resource == Account::"research");"#
        );
        nucleus.policies.reload(&source(&text)).unwrap();
    };
    permit("");
    let all = source("permit (principal, action, resource);");
    let tenant = nucleus.policies.load_namespace("alice", &all).unwrap();
    let scope = kgents_authorization::Scope::Tenant("alice".into());
    nucleus.policies.install(scope, Some(tenant));
    for text in [
        order("allocate", "k8s.alice", 100),
        order("settle", "secret", 7),
    ] {
        send_message(&nucleus, "ada", "b-gent", &text)
            .await
            .unwrap();
    }
    let is_allowed = async |text: String| match send_message(&nucleus, "eve", "b-gent", &text).await
    {
        Ok(_) => true,
        Err(failure) if failure.kind == FailureKind::Denied => false,
        Err(failure) => panic!("{failure:?}"),
    };
    for (text, expected) in [
        ("balance of crew.alice".to_owned(), true),
        ("balance of k8s.alice".to_owned(), false),
        (order("settle", "k8s.alice", 1), false),
        (order("allocate", "crew.alice", 1), false),
        (order("allocate", "new.alice", 1), false),
        (order("allocate", "research", 1), true),
    ] {
        assert_eq!(is_allowed(text.clone()).await, expected, "{text}");
    }
    for (principal, expected) in [("ada", true), ("eve", false)] {
        let top = send_message(&nucleus, principal, "b-gent", "top consumers")
            .await
            .unwrap();
        let top = String::from_utf8_lossy(top.as_bytes()).into_owned();
        assert_eq!(top.contains("ada"), expected, "{top}");
    }
    let on_source = r#"(principal, action == Action::"allocate", resource == Account::"mesh");"#;
    permit(&format!("permit {on_source}"));
    assert!(is_allowed(order("allocate", "crew.alice", 1)).await);
    permit(&format!("forbid {on_source}"));
    assert!(!is_allowed(order("allocate", "research", 1)).await);
    nucleus.close().await;
}
