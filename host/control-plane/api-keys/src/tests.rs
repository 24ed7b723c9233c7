//! Keys on a real store.

use std::path::Path;
use std::sync::Arc;

use kgents_ports::principal::Principal;
use kgents_records::store::Store;
use kgents_types::{Failure, FailureKind};
use serde_json::{Value, json};

use crate::keys::KEPT_MS;
use crate::{ApiKeys, CreatedKey, Settings, is_key_id};

fn open(dir: &Path, trust_domain: &str) -> ApiKeys {
    std::fs::create_dir_all(dir.join("identity")).unwrap();
    let settings = Settings {
        documents: dir.into(),
        trust_domain: trust_domain.to_owned(),
        reserved_prefixes: vec!["oauth.".to_owned(), String::new()],
    };
    let store = Store::open(&dir.join("state.redb")).unwrap();
    ApiKeys::open(Arc::new(store), settings).unwrap()
}

fn create(keys: &ApiKeys, request: Value) -> Result<CreatedKey, Failure> {
    let creator = Principal::parse("spiffe://home/users/ada", "home").unwrap();
    let created = keys.generate(&serde_json::from_value(request).unwrap(), &creator, 1_000)?;
    keys.add(&created).map(|()| created)
}

fn for_sam(keys: &ApiKeys) -> CreatedKey {
    let request = json!({ "user": "sam", "groups": ["support"], "ttl_seconds": 60 });
    create(keys, request).unwrap()
}

#[test]
fn only_the_whole_key_is_accepted_and_only_until_it_expires() {
    let dir = tempfile::tempdir().unwrap();
    let keys = open(dir.path(), "home");
    let CreatedKey { key, details } = for_sam(&keys);
    assert!(is_key_id(&details.id));
    let sam = keys.verify(&key, 60_999).unwrap();
    assert_eq!((sam.entity(), sam.api_key()), ("sam", Some(&*details.id)));
    assert_eq!(sam.groups(), ["support"]);
    let longer = format!("{key}0");
    let altered = format!("{}x", &key[..80]);
    for (wrong, expected) in [
        ("kgk_", "is truncated"),
        ("kgk__", "is truncated"),
        (&key[..17], "is truncated"),
        (&key[..80], "it has 80 characters, and a key has 81"),
        (&longer, "is too long"),
        (&altered, "this cluster has no such API key"),
    ] {
        let failure = keys.verify(wrong, 2_000).unwrap_err();
        assert!(failure.message.contains(expected), "{}", failure.message);
    }
    let failure = keys.verify(&key, 61_000).unwrap_err();
    assert!(failure.message.contains("expired"));
    assert!(keys.check(&details.id, 61_000).is_err());
    drop(keys);
    assert!(open(dir.path(), "other").verify(&key, 2_000).is_err());
}

#[test]
fn reserved_names_and_excessive_values_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let keys = open(dir.path(), "home");
    for request in [
        json!({}),
        json!({ "user": "sam", "agent": "planner" }),
        json!({ "user": "anonymous" }),
        json!({ "user": "oauth.sam" }),
        json!({ "user": "../gateways/spin" }),
        json!({ "agent": "planner.team" }),
        json!({ "user": "sam", "groups": ["namespace.team"] }),
        json!({ "user": "sam", "groups": ["clusters"] }),
        json!({ "user": "sam", "groups": [""] }),
        json!({ "user": "sam", "ttl_seconds": 0 }),
        json!({ "user": "sam", "ttl_seconds": u64::MAX }),
        json!({ "user": "sam", "description": "a\nb" }),
    ] {
        let kind = create(&keys, request.clone()).err().map(|error| error.kind);
        assert_eq!(kind, Some(FailureKind::InvalidParams), "{request}");
    }
    assert!(keys.list(0).is_empty());
}

#[test]
fn a_use_is_stored_lazily_and_never_undoes_a_revocation() {
    let dir = tempfile::tempdir().unwrap();
    let keys = open(dir.path(), "home");
    let CreatedKey { key, details } = for_sam(&keys);
    keys.verify(&key, 2_000).unwrap();
    keys.maintain(2_000).unwrap();
    keys.verify(&key, 3_000).unwrap();
    assert_eq!(keys.list(3_000)[0].last_used_ms, Some(3_000));
    drop(keys);
    let keys = open(dir.path(), "home");
    assert_eq!(keys.list(3_000)[0].last_used_ms, Some(2_000));
    keys.verify(&key, 4_000).unwrap();
    for now_ms in [5_000, 6_000] {
        let revoked = keys.revoke(&details.id, now_ms).unwrap().unwrap();
        assert_eq!(revoked.revoked_ms, Some(5_000));
    }
    keys.maintain(7_000).unwrap();
    drop(keys);
    std::fs::remove_dir_all(dir.path().join("identity")).unwrap();
    let failure = open(dir.path(), "home").verify(&key, 1_000).unwrap_err();
    assert!(failure.message.contains("revoked"));
}

#[test]
fn keys_are_limited_and_pruned_long_after_their_expiry() {
    let dir = tempfile::tempdir().unwrap();
    let keys = open(dir.path(), "home");
    for _ in 0..4 {
        keys.revoke(&for_sam(&keys).details.id, 2_000).unwrap();
    }
    keys.maintain(60_999 + KEPT_MS).unwrap();
    let refused = create(&keys, json!({ "user": "sam" })).err().unwrap();
    assert_eq!(refused.kind, FailureKind::Refused);
    keys.maintain(61_000 + KEPT_MS).unwrap();
    for_sam(&keys);
    drop(keys);
    assert_eq!(open(dir.path(), "home").list(0).len(), 1);
    assert!(crate::Revocations::read(dir.path()).unwrap().0.is_empty());
}
