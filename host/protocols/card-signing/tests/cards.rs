//! Verifies cards signed by the official Python SDK (`sdk/make.py`) and by this crate, and
//! rejects forged ones.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail"
)]

use std::path::Path;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kgents_card_signing::{
    Algorithm, Form, KeySet, PrivateKey, Trusted, Unverified, Verified, jwks, read_json, sign,
    signed, verify, with_signatures,
};
use proptest::prelude::*;
use serde_json::{Value, json};

fn file(name: &str) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/sdk")
        .join(name);
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn trusted(signer: &str, keys: &[u8]) -> Trusted {
    Trusted {
        signer: signer.into(),
        key_set: None,
        keys: KeySet::read(keys).unwrap(),
    }
}

fn acme() -> Vec<Trusted> {
    let files = [
        ("acme", "es256.jwks.json"),
        ("ed", "ed25519.pem"),
        ("rsa", "rsa.pem"),
    ];
    files
        .map(|(signer, name)| trusted(signer, &file(name)))
        .to_vec()
}

static OURS: LazyLock<PrivateKey> =
    LazyLock::new(|| PrivateKey::of_pkcs8(&PrivateKey::generate().unwrap()).unwrap());

fn ours() -> Vec<Trusted> {
    vec![trusted("us", jwks([&*OURS]).as_bytes())]
}

#[test]
fn cards_of_the_python_sdk_verify() {
    let check = |name: &str, signer: &str, form, algorithm, not_covered: &[&str]| {
        let verified = verify(&file(name), &acme());
        let expected = Verified {
            signer: signer.into(),
            form,
            algorithm,
            key_id: name.trim_end_matches(".json").to_owned(),
            not_covered: not_covered.iter().map(ToString::to_string).collect(),
        };
        assert_eq!(verified, Ok(expected), "{name}");
    };
    check("plain.json", "acme", Form::Spec, Algorithm::Es256, &[]);
    check("full.json", "acme", Form::Spec, Algorithm::Es256, &[]);
    check("ed25519.json", "ed", Form::Spec, Algorithm::EdDsa, &[]);
    check("rsa.json", "rsa", Form::Spec, Algorithm::Rs256, &[]);
    let loose = ["securityRequirements[0].schemes.http", "x-price"];
    check("loose.json", "acme", Form::Sdk, Algorithm::Es256, &loose);
}

#[test]
fn every_member_of_a_card_is_signed_as_the_sdk_writes_it() {
    let card = read_json(&file("full.json")).unwrap();
    let sdk = signed(&card, Form::Sdk).unwrap();
    assert_eq!(sdk.payload.as_bytes(), file("full.payload"));
    assert_eq!(sdk.left_out, [""; 0]);
}

/// Flips each bit of a card, and deletes and doubles each byte. A result that still verifies
/// may differ only in white space or escapes.
#[test]
fn no_byte_of_a_signed_card_can_be_changed() {
    let card = file("plain.json");
    let trusted = acme();
    let meaning = |card: &[u8]| {
        let card: Value = serde_json::from_slice(card).unwrap();
        let mut members = card.as_object().unwrap().clone();
        members.remove("signatures");
        members
    };
    let original = meaning(&card);
    let mut refused = 0;
    let mut same = 0;
    for at in 0..card.len() {
        let flipped = (0..8).map(|bit| vec![card[at] ^ (1 << bit)]);
        let others = [Vec::new(), vec![card[at]; 2]];
        for bytes in flipped.chain(others) {
            let tampered = [&card[..at], &bytes, &card[at + 1..]].concat();
            match verify(&tampered, &trusted) {
                Ok(_) => {
                    assert_eq!(meaning(&tampered), original, "byte {at}");
                    same += 1;
                }
                Err(_) => refused += 1,
            }
        }
    }
    assert!(
        refused > 5_000 && same > 100,
        "{refused} refused, {same} the same"
    );
}

#[test]
fn fields_that_the_sdks_do_not_sign_can_change_and_are_listed() {
    let mut card: Value = serde_json::from_slice(&file("loose.json")).unwrap();
    card["x-price"] = json!(0);
    card["securityRequirements"] = json!([]);
    let verified = verify(card.to_string().as_bytes(), &acme()).unwrap();
    assert_eq!(
        (verified.form, verified.not_covered),
        (Form::Sdk, vec!["x-price".to_owned()])
    );
}

#[test]
fn a_signature_that_leaves_out_the_address_does_not_count() {
    let old = json!({"name": "a", "url": "https://a.example", "protocolVersion": "0.3.0"});
    let old = old.to_string();
    let both = sign(old.as_bytes(), &OURS, None).unwrap();
    let check = |card: &str, signatures: &[String]| {
        let card = with_signatures(card, signatures).unwrap();
        let verified = verify(card.as_bytes(), &ours());
        verified
            .map(|verified| verified.form)
            .map_err(|error| error.code())
    };
    let moved = old.replace("a.example", "evil.example");
    let sdk = &both[..1];
    assert_eq!(check(&old, sdk), Err("no-address"));
    assert_eq!(check(&moved, sdk), Err("no-address"));
    assert_eq!(check(&old, &both), Ok(Form::Spec));
    assert_eq!(check(&moved, &both), Err("broken"));

    // A card for both versions is read by its 1.0 fields, so its 0.3 address need not be signed.
    let interface = json!({"url": "https://a.example", "protocolBinding": "JSONRPC"});
    let new = json!({"name": "a", "url": "https://a.example", "supportedInterfaces": [interface]});
    let new = new.to_string();
    let both = sign(new.as_bytes(), &OURS, None).unwrap();
    assert_eq!(check(&new, &both[..1]), Ok(Form::Sdk));
}

/// `plain.json` with its signatures replaced by this header and signature.
fn card(header: &Value, signature: &str) -> Vec<u8> {
    let mut card: Value = serde_json::from_slice(&file("plain.json")).unwrap();
    let protected = URL_SAFE_NO_PAD.encode(header.to_string());
    card["signatures"] = json!([{"protected": protected, "signature": signature}]);
    card.to_string().into_bytes()
}

#[test]
fn a_forged_signature_is_refused_with_the_reason() {
    let plain: Value = serde_json::from_slice(&file("plain.json")).unwrap();
    let genuine = plain["signatures"][0]["signature"].as_str().unwrap();
    for (header, signature, code) in [
        (json!({"alg": "none", "kid": "plain"}), "", "algorithm"),
        // The public key as a shared secret.
        (
            json!({"alg": "HS256", "kid": "plain"}),
            genuine,
            "algorithm",
        ),
        (
            json!({"alg": "EdDSA", "kid": "plain"}),
            genuine,
            "key-confusion",
        ),
        (
            json!({"alg": "ES256", "kid": "gone"}),
            genuine,
            "unknown-key",
        ),
        (json!({"alg": "ES256", "kid": "full"}), genuine, "broken"),
        (
            json!({"alg": "ES256", "kid": "plain", "crit": ["exp"], "exp": 1}),
            genuine,
            "critical",
        ),
        (json!({"alg": "ES256"}), genuine, "no-key-id"),
        (json!({"alg": "ES256", "kid": "plain"}), "", "broken"),
        (json!({"alg": "ES256", "kid": "plain"}), "*", "malformed"),
        (json!([]), genuine, "malformed"),
    ] {
        // Leave out the PEM keys: they have no id, so they match every `kid`.
        let error = verify(&card(&header, signature), &acme()[..1]).unwrap_err();
        assert_eq!(error.code(), code, "{header}: {error}");
    }
}

#[test]
fn an_unverifiable_card_reports_the_reason() {
    let text = String::from_utf8(file("plain.json")).unwrap();
    let twice = text.replacen('{', r#"{"name":"Evil","#, 1);
    let aliased = text.replacen('{', r#"{"supported_interfaces":[],"#, 1);
    let many = text.replacen(
        "\"signatures\": [",
        &format!("\"signatures\": [{}", "0,".repeat(99)),
        1,
    );
    for (card, code) in [
        (twice.as_str(), "unreadable"),
        (&aliased, "ambiguous"),
        ("[]", "unsigned"),
        (r#"{"signatures":[]}"#, "unsigned"),
        (r#"{"signatures":{"protected":"a"}}"#, "unsigned"),
        (r#"{"signatures":[1]}"#, "malformed"),
        (&many, "malformed"),
        ("{", "unreadable"),
    ] {
        assert_eq!(
            verify(card.as_bytes(), &acme()).unwrap_err().code(),
            code,
            "{card:.60}"
        );
    }
    let bare = verify(br#"{"signatures":[{}]}"#, &acme()).unwrap_err();
    assert!(
        bare.to_string().ends_with("`protected` is missing"),
        "{bare}"
    );
    assert_eq!(
        verify(text.as_bytes(), &[]).unwrap_err().code(),
        "unknown-key"
    );
}

#[test]
fn keys_of_a_named_set_count_only_for_signatures_that_name_it() {
    let card = br#"{"name":"a"}"#;
    let named = |url: Option<&str>| {
        let signatures = sign(card, &OURS, url).unwrap();
        with_signatures(std::str::from_utf8(card).unwrap(), &signatures).unwrap()
    };
    let mut trusted = ours();
    trusted[0].key_set = Some("https://a.example/jwks.json".to_owned());
    assert!(
        verify(
            named(Some("https://a.example/jwks.json")).as_bytes(),
            &trusted
        )
        .is_ok()
    );
    for url in [None, Some("https://b.example/jwks.json")] {
        let error = verify(named(url).as_bytes(), &trusted).unwrap_err();
        assert_eq!(error.code(), "unknown-key", "{url:?}");
    }
}

/// Arbitrary objects with a mix of A2A field names and unknown ones.
fn any_card() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(json!(null)),
        Just(json!("")),
        Just(json!(false)),
        Just(json!([])),
        Just(json!({})),
        any::<f64>()
            .prop_filter("JSON has it", |n| n.is_finite())
            .prop_map(|n| json!(n)),
        "\\PC{0,6}".prop_map(|text| json!(text)),
    ];
    let names = "name|description|skills|capabilities|extensions|params|uri|schemes|list|id|tags|\
                 securityRequirements|securitySchemes|mtlsSecurityScheme|iconUrl|x-[a-z]{1,3}|\\PC{0,3}";
    let value = leaf.prop_recursive(5, 40, 5, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map(names, inner, 0..5)
                .prop_map(|members| Value::Object(members.into_iter().collect())),
        ]
    });
    prop::collection::btree_map(names, value, 0..8)
        .prop_map(|members| Value::Object(members.into_iter().collect()))
}

proptest! {
    #[test]
    fn a_signature_verifies_in_the_spec_form_and_only_for_the_same_payload(card in any_card(), other in any_card()) {
        let signatures = sign(card.to_string().as_bytes(), &OURS, None).unwrap();
        let put = |card: &Value| with_signatures(&card.to_string(), &signatures).unwrap();
        let verified = verify(put(&card).as_bytes(), &ours()).unwrap();
        prop_assert_eq!(verified.form, Form::Spec);
        prop_assert_eq!(verified.not_covered.len(), 0);
        let forms = |card: &Value| {
            let card = read_json(card.to_string().as_bytes()).unwrap();
            [Form::Spec, Form::Sdk].map(|form| signed(&card, form).unwrap().payload)
        };
        let is_same = forms(&card).iter().any(|payload| forms(&other).contains(payload));
        prop_assert_eq!(verify(put(&other).as_bytes(), &ours()).is_ok(), is_same);
    }

    #[test]
    fn a_corrupted_card_or_key_causes_no_panic(at: prop::sample::Index, byte in 0x20u8..0x7f) {
        let corrupt = |mut bytes: Vec<u8>| {
            *at.get_mut(&mut bytes) = byte;
            bytes
        };
        for card in ["plain.json", "ed25519.json", "rsa.json"] {
            let _ = verify(&corrupt(file(card)), &acme()).map_err(|error: Unverified| error.to_string());
        }
        for key in ["es256.jwks.json", "ed25519.pem", "rsa.pem"] {
            let key = corrupt(file(key));
            let _ = KeySet::read(&key).map_err(|error| error.to_string());
            prop_assert!(PrivateKey::of_pem(&String::from_utf8_lossy(&key)).is_err());
        }
        let _ = PrivateKey::of_pkcs8(&corrupt(PrivateKey::generate().unwrap()));
    }
}
