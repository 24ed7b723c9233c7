use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

/// Only its name can show that it is a secret.
const PLAIN: &str = "correct-horse-battery";
const RANDOM: &str = "Vx72KqLm90ZrTb41HcNd";
const UUID: &str = "3f2b8c1e-9d4a-4f6b-8a2e-5c7d1e0f9a3b";

fn of(credential: &str) -> Secrets {
    let mut secrets = Secrets::default();
    secrets.add(credential);
    secrets
}

fn of_arguments(line: &str) -> Secrets {
    let mut secrets = Secrets::default();
    secrets.add_arguments(&Vec::from_iter(line.split('|').map(str::to_owned)));
    secrets
}

fn masked(secrets: &Secrets, value: &Value) -> Value {
    serde_json::from_slice(secrets.mask_payload(Payload::of(value)).as_bytes()).unwrap()
}

#[test]
fn a_credential_is_found_in_settings_and_arguments() {
    for line in [
        "API_KEY_2=#",
        "GITHUB_PAT=#",
        "--api-key|#",
        "--password=#",
        "-e|DB_PASS=#",
        "--header|Authorization: Bearer #",
        "-c|TOKEN=# exec server",
        "postgres://app:#@db.internal/orders",
        "DSN=Server=db;User Id=app;Password=#;Encrypt=true",
        "URL=jdbc:sqlserver://db;password=#",
        "https://mcp.example/mcp?tools=a&exaApiKey=#",
        r#"HEADERS={"Authorization": "Bearer #", "Version": "2022-06-28"}"#,
    ] {
        let secrets = of_arguments(&line.replace('#', PLAIN));
        assert_eq!(secrets.mask_text(PLAIN), "***", "{line}");
    }
    for line in ["#", "ANY=#", "-k|#", "https://a.example/s/#/mcp", "x://#@a"] {
        let secrets = of_arguments(&line.replace('#', RANDOM));
        assert_eq!(secrets.mask_text(RANDOM), "***", "{line}");
    }
    let key = "/JalrXUtnFEMI/K7MDENG+bPxRfiCY==";
    let secrets = of_arguments(&format!("--secret|{key}"));
    assert_eq!(secrets.mask_text(key), "***");
}

#[test]
fn a_setting_stays_in_results() {
    for (name, value) in [
        ("ALLOWED_DIR", "/home/ada/projects"),
        ("GOOGLE_APPLICATION_CREDENTIALS", "/etc/keys/account.json"),
        ("JIRA_URL", "https://acme.atlassian.net/rest"),
        ("JIRA_USERNAME", "ada@example.com"),
        ("JIRA_PROJECT_KEY", "PLATFORM"),
        ("AWS_REGION", "eu-central-1"),
        ("AUTH_TYPE", "service_account"),
        ("CLUSTER", "ProductionCluster01"),
        ("NOTION_DATABASE_ID", "59833787a2cf94fdf8782e53db20768a"),
        ("--project-ref", RANDOM),
        ("TENANT", UUID),
        ("--package", "@modelcontextprotocol/server-filesystem"),
    ] {
        let secrets = of_arguments(&format!("{name}={value}"));
        assert_eq!(secrets.mask_error(value), value, "{name}");
    }
    assert!(of_arguments("--no-auth|my-project-1").0.is_empty());
}

#[test]
fn a_credential_is_masked_in_each_spelling() {
    let secrets = of("Bearer a/b+c=\"d\\e€");
    for body in [
        r#"["a/b+c=\"d\\e€"]"#,
        r#"["a\/b\u002bc\u003d\u0022d\\e\u20ac"]"#,
        r#"["a/b+c=\\\"d\\\\e€"]"#,
        r#"["a%2Fb%2Bc%3D%22d%5Ce%E2%82%AC"]"#,
        r#"["a/b%2Bc%3D%22d%5Ce%E2%82%AC"]"#,
    ] {
        assert_eq!(secrets.mask(body.into()), r#"["***"]"#, "{body}");
    }
    let encoded = STANDARD.encode(format!("ada:{PLAIN}"));
    let text = format!("Basic {encoded}, ada:{PLAIN}, {PLAIN}, ada");
    let secrets = of(&format!("Basic {encoded}"));
    assert_eq!(secrets.mask_text(&text), "Basic ***, ***, ***, ada");
}

#[test]
fn masking_changes_only_the_strings_that_have_the_secret() {
    let body = r#"{"z": 12345678, "12345678": "a\u0041 \ud83d", "a": "pin 12345678", "n": 1.10}"#;
    assert_eq!(
        of("12345678").mask(body.into()),
        r#"{"z": 12345678, "***": "a\u0041 \ud83d", "a": "pin ***", "n": 1.10}"#
    );
}

#[test]
fn a_short_credential_is_masked_after_its_scheme_and_in_failures() {
    let secrets = of("Bearer content");
    let result = |text, is_error| json!({"content": [{"text": text}], "isError": is_error});
    for (text, is_error, expected) in [
        ("the content", false, "the content"),
        ("got Bearer content", false, "got ***"),
        ("bad content", true, "bad ***"),
    ] {
        let found = masked(&secrets, &result(text, is_error));
        assert_eq!(found, result(expected, is_error));
    }
}

#[test]
fn a_credential_is_masked_across_parts_and_in_the_original_bytes() {
    let secrets = of(PLAIN);
    let task = |texts: [&str; 2]| json!({"artifacts": [{"parts": texts.map(|text| json!({"text": text}))}]});
    let split = task(["a correct-ho", "rse-battery b"]);
    assert_eq!(masked(&secrets, &split), task(["a *** b", ""]));
    for (original, dialect) in [(PLAIN, Dialect::Json), ("other", Dialect::Protobuf)] {
        let payload = Payload::EMPTY.translated_from(Dialect::Protobuf, original.into());
        assert_eq!(secrets.mask_payload(payload).dialect(), dialect);
    }
}

#[test]
fn a_signed_card_stays_as_it_is() {
    let url = "https://a.example/agents/65f1c2a9b3d4e5f6a7b8c9d0";
    let card = Payload::of(&json!({"iconUrl": format!("{url}/icon"), "signatures": [{}]}));
    assert_eq!(Secrets::of_url(url).mask_card(card.clone()), card);
}

#[test]
fn a_stand_in_for_a_key_and_the_settings_in_headers_stay_in_results() {
    let text = json!({"text": "a key is not needed"});
    assert_eq!(masked(&of("not needed"), &text), text);
    for (name, value, is_setting) in [
        ("X-Grafana-URL", "https://grafana.example", true),
        ("X-Project-Id", "shop-production", true),
        ("X-Project-Key-Secret", "shop-production", false),
        ("X-Session-Id", "shop-production", false),
    ] {
        assert_eq!(super::detect::is_setting(name, value), is_setting, "{name}");
    }
}

#[test]
fn a_card_keeps_a_secret_only_in_its_endpoints() {
    let url = format!("https://a.example/rpc?key={PLAIN}");
    let secrets = Secrets::of_url(&url);
    let card = Payload::of(&json!({"name": "a", "url": url}));
    assert_eq!(secrets.mask_card(card.clone()), card);
    let card = secrets.mask_card(Payload::of(&json!({"description": url, "url": url})));
    let shown = Payload::of(&"https://a.example/rpc?key=***");
    assert_eq!(card.member("description"), Some(shown));
    assert_eq!(card.member("url"), Some(Payload::of(&url)));
}

#[test]
fn a_shown_url_has_no_userinfo_query_or_key() {
    for (url, shown) in [
        ("https://ada:p@ss@host/a?key=1", "https://***@host/a?***"),
        ("https://host/@team/a", "https://host/@team/a"),
        ("https://host?to=a@b", "https://host?***"),
        ("agents/a.yaml", "agents/a.yaml"),
        (&format!("https://h/s/{RANDOM}/mcp"), "https://h/s/***/mcp"),
        (&format!("https://h/u/{UUID}/sse"), "https://h/***"),
    ] {
        assert_eq!(masked_url(url), shown);
    }
    let secrets = Secrets::of_url(&format!("https://h/a2a/{UUID}"));
    assert_eq!(secrets.mask_text(UUID), UUID);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn masked_json_is_the_json_of_the_masked_texts(
        secret in "[A-Z]{4}[/\"\\\\+é][0-9]{4}",
        texts in proptest::collection::vec("(#|\"|\\\\|:|text|[a-z\\n😀]){0,8}", 0..5),
    ) {
        let with = |value: &str| {
            let fields = texts.iter().map(|text| json!({"text": text.replace('#', value)}));
            Value::from_iter(fields)
        };
        prop_assert_eq!(masked(&of(&secret), &with(&secret)), with("***"));
    }

    #[test]
    fn any_setting_and_any_body_is_accepted(
        line in "(://|[-=:@/?&;%|\" ]|key|\\PC){0,30}",
        body in proptest::collection::vec(any::<u8>(), 0..40),
    ) {
        let secrets = of_arguments(&line);
        let masked = secrets.mask_payload(Payload::of(&line));
        prop_assert!(Payload::parse(masked.as_bytes().clone()).is_ok());
        prop_assert!(secrets.mask(body.clone().into()).len() <= 3 * body.len());
        let url = format!("x://{line}");
        prop_assert!(may_have_secret(&url) || line.contains(';') || Secrets::of_url(&url).0.is_empty());
    }
}
