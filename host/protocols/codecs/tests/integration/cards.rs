//! Parses A2A cards and AgentCard resources, and rewrites them for callers.
#![expect(clippy::unwrap_used, reason = "a test may fail")]

use bytes::Bytes;
use kgents_codecs::{BuiltinAgentInfo, Card, Skill, builtin_card, mesh_card};
use kgents_types::resources::{AgentCard, ClientCredentials, Credentials, HeaderCredential};
use kgents_types::{Binding, FailureKind, Payload};
use proptest::prelude::*;
use serde_json::{Value, json};

fn parse(card: &Value) -> Result<Card, (String, Option<String>)> {
    read(&card.to_string())
}

fn read(text: &str) -> Result<Card, (String, Option<String>)> {
    Card::try_from(Bytes::copy_from_slice(text.as_bytes())).map_err(|failure| {
        assert_eq!(failure.kind, FailureKind::Refused);
        (failure.message, failure.hint)
    })
}

fn value(payload: &Payload) -> Value {
    serde_json::from_slice(payload.as_bytes()).unwrap()
}

fn card() -> Value {
    json!({
        "name": "Hello World Agent",
        "description": "Says\nhello",
        "version": "1.2.3",
        "supportedInterfaces": [
            {"url": "grpc.example:443", "protocolBinding": "GRPC", "protocolVersion": "1.0"},
            {"url": "http://127.0.0.1:9999/a2a/jsonrpc", "protocolBinding": "JSONRPC", "protocolVersion": "1.0"},
            {"url": "http://127.0.0.1:9999/a2a/rest", "protocolBinding": "HTTP+JSON", "protocolVersion": "1.0"},
            {"url": "http://127.0.0.1:9999/a2a/jsonrpc", "protocolBinding": "JSONRPC", "protocolVersion": "0.3"},
        ],
        "capabilities": {"streaming": true, "pushNotifications": true, "extendedAgentCard": true,
            "extensions": [{"uri": "https://x/y", "required": false}], "future": 1},
        "defaultInputModes": ["text/plain"],
        "defaultOutputModes": ["text/plain"],
        "skills": [{"id": "hello", "name": "Hello", "description": "Says it", "tags": ["greet"], "examples": ["hi"],
            "securityRequirements": [{"schemes": {"k": {"list": []}}}], "vendor": {"a": 1}}],
        "securitySchemes": {"k": {"apiKeySecurityScheme": {"location": "header", "name": "x"}}},
        "securityRequirements": [{"schemes": {"k": {"list": []}}}],
        "signatures": [{"protected": "a", "signature": "b"}],
        "url": "http://127.0.0.1:9999/old",
        "preferredTransport": "JSONRPC",
        "protocolVersion": "0.3.0",
        "additionalInterfaces": [{"url": "http://127.0.0.1:9999/old", "transport": "JSONRPC"}],
        "supportsAuthenticatedExtendedCard": true,
        "iconUrl": "http://x/icon.png",
        "vendor": {"keep": [1.5, null]},
    })
}

fn resource() -> Value {
    json!({
        "apiVersion": "a2a.kgents.io/v1",
        "kind": "AgentCard",
        "metadata": {"name": "translator"},
        "spec": {
            "description": "Translates",
            "interfaces": [{"url": "http://127.0.0.1:7000/"}, {"url": "http://127.0.0.1:7000/", "binding": "HTTP+JSON", "version": "1.0"}],
            "skills": [{"id": "translate", "tags": ["language"], "examples": ["translate this"]}],
            "labels": {"region": "eu"},
            "credentials": "svid",
        },
    })
}

#[test]
fn a_card_is_parsed() {
    let card = parse(&card()).unwrap();
    assert_eq!(
        (card.name.as_str(), card.label().as_deref()),
        ("Hello World Agent", Some("hello-world-agent"))
    );
    assert_eq!((card.version.as_str(), card.streaming), ("1.2.3", true));
    let interfaces: Vec<_> = card
        .interfaces
        .iter()
        .map(|i| (i.binding, i.url.as_str()))
        .collect();
    assert_eq!(
        interfaces,
        [
            (Binding::Grpc, "https://grpc.example:443"),
            (Binding::JsonRpc, "http://127.0.0.1:9999/a2a/jsonrpc"),
            (Binding::HttpJson, "http://127.0.0.1:9999/a2a/rest"),
            (Binding::JsonRpc, "http://127.0.0.1:9999/a2a/jsonrpc"),
        ]
    );
    assert_eq!(card.skills[0].examples, ["hi"]);
    assert_eq!(card.credentials, []);
    assert_eq!(value(card.raw()), self::card());
}

#[test]
fn the_0_3_fields_of_a_1_0_card_are_ignored() {
    let mut card = card();
    card["capabilities"]["extendedAgentCard"] = json!(false);
    assert!(!parse(&card).unwrap().has_extended);
}

/// The card with these extensions.
fn extended(extensions: &Value) -> Value {
    let mut card = card();
    let capabilities = card.get_mut("capabilities").and_then(Value::as_object_mut);
    capabilities
        .unwrap()
        .insert("extensions".to_owned(), extensions.clone());
    card
}

#[test]
fn a_deprecated_card_names_its_successor() {
    assert_eq!(parse(&card()).unwrap().deprecated(), None);
    let uri = "https://kgents.dev/ext/deprecated/v1";
    for (params, reason) in [
        (json!({"successor": "new-one"}), None),
        (
            json!({"successor": "new-one", "reason": "too slow"}),
            Some("too slow"),
        ),
        (json!({"successor": "new-one", "reason": ""}), None),
    ] {
        let others = json!([{"uri": "https://x/y"}, {"uri": 1}, {"uri": uri, "params": params}]);
        let card = parse(&extended(&others)).unwrap();
        let deprecated = card.deprecated().unwrap();
        assert_eq!(deprecated.successor.as_deref(), Some("new-one"));
        assert_eq!(deprecated.reason.as_deref(), reason);
        let rewritten = value(&card.rewrite("http://mesh:8080/agents/old"));
        assert_eq!(rewritten["capabilities"]["extensions"], others);
    }
}

#[test]
fn an_invalid_deprecation_is_refused_by_field() {
    let one =
        |params: Value| json!({"uri": "https://kgents.dev/ext/deprecated/v1", "params": params});
    let good = one(json!({"successor": "a"}));
    for (extensions, expected) in [
        (json!({}), "`capabilities.extensions` must be an array"),
        (json!([1]), "`capabilities.extensions[0]` must be an object"),
        (
            json!([good, good]),
            "`capabilities.extensions[1]` repeats the deprecation extension",
        ),
        (
            json!([one(json!({"successor": "Not A Label"}))]),
            "`capabilities.extensions[0].params.successor` is not a valid agent name: `Not A Label`",
        ),
        (
            json!([one(json!({"successor": "a", "until": 1}))]),
            "`capabilities.extensions[0].params.until` is not a known field",
        ),
        (
            json!([one(json!({"successor": "a", "reason": 1}))]),
            "`capabilities.extensions[0].params.reason` must be a string",
        ),
    ] {
        let (message, _) = parse(&extended(&extensions)).unwrap_err();
        assert!(message.starts_with(expected), "{message}");
    }
}

#[test]
fn a_rewritten_card_points_only_to_the_mesh() {
    let rewritten = value(
        &parse(&card())
            .unwrap()
            .rewrite("http://mesh:8080/agents/hello/"),
    );
    let mut expected = card();
    let members = expected.as_object_mut().unwrap();
    members.remove("signatures");
    let url = "http://mesh:8080/agents/hello";
    let description = "A JWT-SVID of this mesh's trust domain";
    let scheme = json!({"scheme": "Bearer", "bearerFormat": "JWT", "description": description});
    // The 0.3 fields sit next to the 1.0 wrapper.
    let mut both = scheme.clone();
    both["type"] = json!("http");
    both["httpAuthSecurityScheme"] = scheme;
    for (name, replacement) in [
        (
            "supportedInterfaces",
            json!([
                {"url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"},
                {"url": url, "protocolBinding": "HTTP+JSON", "protocolVersion": "1.0"},
                {"url": url, "protocolBinding": "JSONRPC", "protocolVersion": "0.3"},
                {"url": url, "protocolBinding": "HTTP+JSON", "protocolVersion": "0.3"},
            ]),
        ),
        ("url", json!(url)),
        (
            "additionalInterfaces",
            json!([{"url": url, "transport": "JSONRPC"}, {"url": url, "transport": "HTTP+JSON"}]),
        ),
        ("securitySchemes", json!({"mesh": both})),
        (
            "securityRequirements",
            json!([{"schemes": {"mesh": {"list": []}}}]),
        ),
        ("security", json!([{"mesh": []}])),
    ] {
        members.insert(name.into(), replacement);
    }
    expected["skills"][0]
        .as_object_mut()
        .unwrap()
        .remove("securityRequirements");
    assert_eq!(rewritten, expected);
    assert!(!rewritten.to_string().contains("127.0.0.1"));

    let mut only_rpc = card();
    only_rpc["supportedInterfaces"]
        .as_array_mut()
        .unwrap()
        .remove(2);
    let rewritten = value(&parse(&only_rpc).unwrap().rewrite(url));
    let interfaces = rewritten["supportedInterfaces"].as_array().unwrap();
    assert_eq!(interfaces.len(), 4, "the mesh translates");
}

#[test]
fn the_original_is_the_text_that_the_agent_wrote() {
    let text = format!(" {:#}\n", card());
    let card = read(&text).unwrap();
    assert_eq!(card.original().unwrap().as_bytes(), text.as_bytes());
}

#[test]
fn unknown_numbers_of_a_card_survive_exactly() {
    let text = r#"{"name":"a","big":123456789012345678901234567890,"f":1.0e400,"supportedInterfaces":[{"url":"http://a/","protocolBinding":"JSONRPC","protocolVersion":"1.0"}]}"#;
    let rewritten = read(text).unwrap().rewrite("http://m");
    let rewritten = std::str::from_utf8(rewritten.as_bytes()).unwrap();
    assert!(
        rewritten.contains(r#""big":123456789012345678901234567890,"f":1.0e400"#),
        "{rewritten}"
    );
}

#[test]
fn an_invalid_card_is_refused_by_field() {
    let interface = |name: &str, with: Value| {
        let mut card = card();
        let mut one =
            json!({"url": "http://a/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0"});
        one[name] = with;
        card["supportedInterfaces"] = json!([one]);
        card
    };
    let member = |name: &str, with: Value| {
        let mut card = card();
        card[name] = with;
        card
    };
    let without_any = |with: Value| {
        let mut card = member("supportedInterfaces", with);
        card.as_object_mut().unwrap().remove("url");
        card
    };
    let many = |count: usize| json!(vec![json!({"id": "a"}); count]);
    for (card, expected) in [
        (json!([]), "the card must be an object"),
        (member("name", json!("")), "`name` is missing or empty"),
        (member("name", json!(null)), "`name` is missing or empty"),
        (member("name", json!(7)), "`name` must be a string"),
        (
            member("name", json!("a\nb")),
            "`name` contains a control character",
        ),
        (
            member("name", json!("a\u{1b}[31m")),
            "`name` contains a control character",
        ),
        (
            member("name", json!("a".repeat(129))),
            "`name` is longer than 128",
        ),
        (
            member("description", json!("a\u{0}")),
            "`description` contains a control character",
        ),
        (
            member("description", json!("a".repeat(9000))),
            "`description` is longer than 8192",
        ),
        (member("version", json!([])), "`version` must be a string"),
        (
            member("capabilities", json!([])),
            "`capabilities` must be an object",
        ),
        (
            member("capabilities", json!({"streaming": "yes"})),
            "`capabilities.streaming` must be true or false",
        ),
        (
            member("capabilities", json!({"push_notifications": true})),
            "`capabilities.push_notifications` could be mistaken for `capabilities.pushNotifications`",
        ),
        (member("skills", json!({})), "`skills` must be an array"),
        (member("skills", many(4097)), "`skills` has more than 4096"),
        (
            member("skills", json!([7])),
            "`skills[0]` must be an object",
        ),
        (
            member("skills", json!([{"id": "a"}, {"name": "b"}])),
            "`skills[1].id` is missing",
        ),
        (
            member("skills", json!([{"id": "a"}, {"id": "b"}, {"id": "a"}])),
            "`skills[2].id` is `a`, the same as an earlier skill",
        ),
        (
            member("skills", json!([{"id": "a", "tags": "x"}])),
            "`skills[0].tags` must be an array",
        ),
        (
            member("skills", json!([{"id": "a", "examples": [1]}])),
            "`skills[0].examples` must be a string",
        ),
        (
            without_any(json!([])),
            "`supportedInterfaces` is missing or empty",
        ),
        (without_any(json!(null)), "`url` is missing or empty"),
        (
            member("supportedInterfaces", json!("x")),
            "`supportedInterfaces` must be an array",
        ),
        (
            member("supportedInterfaces", many(17)),
            "`supportedInterfaces` has more than 16",
        ),
        (
            member("supported_interfaces", json!([])),
            "`supported_interfaces` could be mistaken for `supportedInterfaces`",
        ),
        (
            member("URL", json!("http://x/")),
            "`URL` could be mistaken for `url`",
        ),
        (
            interface("url", json!(null)),
            "`supportedInterfaces[0].url` is missing",
        ),
        (
            interface("url", json!("http://u:p@a/")),
            "`supportedInterfaces[0].url` contains a user name",
        ),
        (
            interface("url", json!("file:///etc/passwd")),
            "`supportedInterfaces[0].url`",
        ),
        (
            interface("url", json!("http://a/#x")),
            "`supportedInterfaces[0].url` has a fragment",
        ),
        (
            interface("protocolBinding", json!("")),
            "`supportedInterfaces[0].protocolBinding` is missing",
        ),
        (
            interface("protocolVersion", json!("")),
            "`supportedInterfaces[0].protocolVersion` is missing",
        ),
        (
            interface("protocolBinding", json!("SOAP")),
            "no supported interface: supportedInterfaces[0] is SOAP",
        ),
        (
            interface("protocolVersion", json!("0.2")),
            "supportedInterfaces[0] has version 0.2",
        ),
        (
            interface("protocolVersion", json!("10.0")),
            "has version 10.0",
        ),
        (
            interface("tenant", json!("../acme")),
            "`supportedInterfaces[0].tenant` cannot be used in a URL path",
        ),
        (
            interface("Url", json!("http://b/")),
            "`supportedInterfaces[0].Url` could be mistaken",
        ),
        (
            member("x", json!("x".repeat(1_100_000))),
            "the card exceeds 1048576 bytes",
        ),
    ] {
        let (message, _) = parse(&card).unwrap_err();
        assert!(message.contains(expected), "{expected}: {message}");
    }
    let future = json!({"name": "a", "url": "http://a/", "protocolVersion": "9.0"});
    let (message, hint) = parse(&future).unwrap_err();
    assert!(message.contains("`protocolVersion` is 9.0"), "{message}");
    assert!(hint.unwrap().contains("0.3"));
    let mut named = card();
    named["supportedInterfaces"][0]["url"] = json!("dns:///agent:50051");
    let others = parse(&named).unwrap().interfaces;
    assert!(others.iter().all(|other| other.binding != Binding::Grpc));
    assert!(
        read(r#"{"name":"a","name":"b"}"#)
            .unwrap_err()
            .0
            .contains("`name` is given twice")
    );
    assert!(read("{").unwrap_err().0.contains("not JSON"));
    assert!(
        read(&format!("{}{}", "[".repeat(999), "]".repeat(999)))
            .unwrap_err()
            .0
            .contains("deeper than 128")
    );
}

#[test]
fn a_resource_is_the_same_card_with_labels_and_credentials() {
    let card = parse(&resource()).unwrap();
    assert_eq!(
        (card.name.as_str(), card.version.as_str(), card.streaming),
        ("translator", "1.0.0", false)
    );
    let found: Vec<_> = card
        .interfaces
        .iter()
        .map(|i| (i.binding, i.version.as_str()))
        .collect();
    assert_eq!(
        found,
        [(Binding::JsonRpc, "1.0"), (Binding::HttpJson, "1.0")]
    );
    assert_eq!(
        (card.skills[0].name.as_str(), card.labels["region"].as_str()),
        ("translate", "eu")
    );
    assert_eq!(card.credentials, [Credentials::Svid]);
    assert_eq!(value(card.raw()), resource());
    assert_eq!(card.original(), None, "it may name secrets");
    let rewritten = value(&card.rewrite("http://mesh/agents/translator"));
    assert_eq!(rewritten["description"], "Translates");
    assert_eq!(
        rewritten["supportedInterfaces"][1]["protocolBinding"],
        "HTTP+JSON"
    );
    let again = Card::parse(card.rewrite("http://mesh/agents/translator")).unwrap();
    assert_eq!((again.credentials, again.labels.len()), (Vec::new(), 0));
    assert!(!rewritten.to_string().contains("svid\""));
}

#[test]
fn a_program_is_an_interface_of_its_own() {
    let mut resource = resource();
    resource["spec"]["interfaces"] = json!([]);
    resource["spec"]["program"] = json!({"command": ["files-server", "/data"]});
    let card = parse(&resource).unwrap();
    assert!(card.is_server());
    assert_eq!(card.interface().unwrap().url, "stdio://translator");
    assert_eq!(card.program.unwrap().command, ["files-server", "/data"]);
    // A fetched card cannot start a program.
    let fetched = json!({"name": "a", "description": "b", "version": "1", "capabilities": {},
        "defaultInputModes": [], "defaultOutputModes": [], "skills": [],
        "supportedInterfaces": [{"url": "stdio://translator", "protocolBinding": "MCP", "protocolVersion": "1"}]});
    assert_eq!(parse(&fetched).unwrap().program, None);
}

#[test]
fn credentials_are_written_in_five_ways() {
    for (given, expected) in [
        (json!("svid"), Credentials::Svid),
        (
            json!({"bearerFile": "/run/token"}),
            Credentials::BearerFile("/run/token".into()),
        ),
        (
            json!({"bearerEnv": "TOKEN"}),
            Credentials::BearerEnv("TOKEN".into()),
        ),
        (
            json!({"header": {"name": "x-api-key", "env": "KEY"}}),
            Credentials::Header(HeaderCredential {
                value: None,
                name: "x-api-key".into(),
                file: None,
                env: Some("KEY".into()),
            }),
        ),
        (
            json!({"clientCredentials": {
                "tokenUrl": "https://login.example/token", "clientId": "mesh", "secretFile": "/run/secret",
            }}),
            Credentials::ClientCredentials(ClientCredentials {
                audience: None,
                token_url: "https://login.example/token".into(),
                client_id: "mesh".into(),
                secret_file: Some("/run/secret".into()),
                secret_env: None,
                scope: None,
                resource: None,
            }),
        ),
    ] {
        let mut resource = resource();
        resource["spec"]["credentials"] = given.clone();
        assert_eq!(
            parse(&resource).unwrap().credentials,
            std::slice::from_ref(&expected)
        );
        assert_eq!(serde_json::to_value(expected).unwrap(), given);
    }
}

#[test]
fn an_invalid_resource_is_refused_by_field() {
    let with = |pointer: &str, name: &str, with: Value| {
        let mut resource = resource();
        resource.pointer_mut(pointer).unwrap()[name] = with;
        resource
    };
    for (resource, expected) in [
        (
            with("", "more", json!(1)),
            "`more` is invalid: unknown field `more`",
        ),
        (with("", "kind", json!("Agent")), "`kind` is invalid"),
        (
            with("", "apiVersion", json!("v2")),
            "`apiVersion` is invalid",
        ),
        (
            with("/metadata", "name", json!("A b")),
            "`metadata.name` is not an RFC 1123 label",
        ),
        (
            with("/spec", "interface", json!([])),
            "`spec.interface` is invalid: unknown field",
        ),
        (
            with("/spec", "interfaces", json!([])),
            "`spec.interfaces` is missing or empty",
        ),
        (
            with("/spec", "program", json!({"command": []})),
            "`spec.program.command` must name a program",
        ),
        (
            with("/spec", "program", json!({"command": ["a"]})),
            "`spec.program` cannot be combined with `spec.interfaces`",
        ),
        (
            with("/spec/interfaces/0", "url", json!("ftp://a")),
            "`spec.interfaces[0].url` must begin with http",
        ),
        (
            with("/spec/interfaces/0", "url", json!(7)),
            "`spec.interfaces[0].url` is invalid",
        ),
        (
            with("/spec/interfaces/1", "binding", json!("SOAP")),
            "`spec.interfaces[1].binding` is invalid",
        ),
        (
            with("/spec/skills/0", "id", json!("")),
            "`spec.skills[0].id` is missing",
        ),
        (
            with("/spec", "skills", json!([{"id": "a"}, {"id": "a"}])),
            "`spec.skills[1].id` is `a`, the same as an earlier skill",
        ),
        (
            with("/spec/skills/0", "tag", json!("")),
            "unknown field `tag`",
        ),
        (
            with("/spec", "description", json!("a\u{7}")),
            "`spec.description` contains a control character",
        ),
        (
            with("/spec", "version", json!("a\n")),
            "`spec.version` contains a control character",
        ),
        (
            with("/spec", "labels", json!({"a": 7})),
            "`spec.labels.a` is invalid",
        ),
        (
            with("/spec", "labels", json!({"a": "x\n"})),
            "`spec.labels.a` contains a control character",
        ),
        (
            with("/spec", "labels", json!({"": "x"})),
            "a label without a name",
        ),
        (
            with("/spec", "credentials", json!("password")),
            "`spec.credentials",
        ),
        (
            with("/spec", "credentials", json!({"bearerFile": ""})),
            "`spec.credentials.bearerFile` is empty",
        ),
        (
            with("/spec", "credentials", json!({"bearerEnv": "A-B"})),
            "`spec.credentials.bearerEnv` is not a valid environment variable name",
        ),
        (
            with(
                "/spec",
                "credentials",
                json!({"header": {"name": "host", "env": "A"}}),
            ),
            "`spec.credentials.header.name` cannot be used for credentials",
        ),
        (
            with(
                "/spec",
                "credentials",
                json!({"header": {"name": "a b", "env": "A"}}),
            ),
            "`spec.credentials.header.name` cannot be used for credentials",
        ),
        (
            with("/spec", "credentials", json!({"header": {"name": "x-k"}})),
            "`spec.credentials.header` needs one of",
        ),
        (
            with(
                "/spec",
                "credentials",
                json!({"header": {"name": "x-k", "env": "A", "file": "b"}}),
            ),
            "`spec.credentials.header` needs one of",
        ),
    ] {
        let (message, _) = parse(&resource).unwrap_err();
        assert!(message.contains(expected), "{expected}: {message}");
    }
    let mut future = resource();
    future["spec"]["interfaces"] = json!([{"url": "http://a/", "version": "9.0"}]);
    assert!(
        parse(&future)
            .unwrap_err()
            .0
            .contains("`spec.interfaces` has no supported interface")
    );
}

#[test]
fn a_token_exchange_that_cannot_work_is_refused() {
    let with = |name: &str, value: serde_json::Value| {
        let mut exchange =
            json!({"tokenUrl": "https://a.example/", "clientId": "c", "secretEnv": "S"});
        exchange[name] = value;
        let mut resource = resource();
        resource["spec"]["credentials"] = json!({"tokenExchange": exchange});
        resource
    };
    assert!(
        parse(&with("audience", json!("files")))
            .unwrap()
            .credentials[0]
            .is_per_user()
    );
    let mut program = with("audience", json!("files"));
    program["spec"]["interfaces"] = json!([]);
    program["spec"]["program"] = json!({"command": ["files"]});
    for (resource, expected) in [
        (program, "cannot be used with a program"),
        (with("secretFile", json!("s")), "needs either"),
        (with("grant", json!("onBehalfOf")), "scope` is needed"),
        (
            with("parameters", json!({"subject_token": "t"})),
            "cannot have `subject_token`",
        ),
    ] {
        let (message, _) = parse(&resource).unwrap_err();
        assert!(message.contains(expected), "{expected}: {message}");
    }
}

#[test]
fn the_resource_has_a_schema_that_names_its_keys() {
    let schema = serde_json::to_value(schemars::schema_for!(AgentCard)).unwrap();
    assert_eq!(schema["additionalProperties"], json!(false));
    assert!(schema["properties"]["apiVersion"].is_object());
    assert!(schema.to_string().contains("bearerFile"));
}

#[test]
fn builtin_cards_parse_like_any_other() {
    let skills = [Skill {
        id: "balance".into(),
        name: "Balance".into(),
        description: "Tells it".into(),
        tags: vec!["budget".into()],
        examples: vec![],
    }];
    let agent = BuiltinAgentInfo {
        name: "b-gent",
        description: "Keeps budgets",
        version: "0.1.0",
        skills: &skills,
    };
    let builtin = Card::parse(builtin_card("http://mesh:1/agents/b-gent/", &agent)).unwrap();
    assert_eq!(
        (
            builtin.label().as_deref(),
            builtin.streaming,
            builtin.interfaces.len()
        ),
        (Some("b-gent"), true, 2)
    );
    assert_eq!(builtin.skills, skills);
    assert_eq!(builtin.interfaces[0].url, "http://mesh:1/agents/b-gent");

    let mesh = mesh_card("http://mesh:1/", "kgents", "Routes", "0.1.0");
    let parsed = Card::parse(mesh.clone()).unwrap();
    assert_eq!(
        (
            parsed.skills[0].id.as_str(),
            parsed.interfaces[0].url.as_str()
        ),
        ("route", "http://mesh:1")
    );
    let served = value(&mesh);
    assert_eq!(
        served["capabilities"],
        json!({"streaming": true, "pushNotifications": true, "extendedAgentCard": true})
    );
    assert_eq!(
        served["securityRequirements"],
        json!([{"schemes": {"mesh": {"list": []}}}])
    );
    for required in [
        "name",
        "description",
        "version",
        "skills",
        "defaultInputModes",
        "defaultOutputModes",
    ] {
        assert!(!served[required].is_null(), "{required}");
    }
}

proptest! {
    #[test]
    fn parsing_never_panics_and_a_rewritten_card_is_valid(
        name in ".{0,20}",
        url in prop_oneof![".{0,20}", "https?://[a-z@#:\\[\\]]{0,12}/?"],
        extra in ".{0,10}",
        cut in 0_usize..400,
    ) {
        let mut card = card();
        card["name"] = json!(name);
        card["supportedInterfaces"][1]["url"] = json!(url);
        card[format!("x{extra}")] = json!({"deep": [extra]});
        let text = card.to_string();
        if let Ok(parsed) = read(&text) {
            let rewritten = Card::parse(parsed.rewrite("http://mesh/agents/a")).unwrap();
            prop_assert_eq!(&rewritten.name, &parsed.name);
            prop_assert_eq!(&rewritten.skills, &parsed.skills);
            prop_assert!(rewritten.interfaces.iter().all(|i| i.url == "http://mesh/agents/a"));
            let kept = value(&rewritten.rewrite("http://mesh/agents/a"));
            prop_assert_eq!(&kept[format!("x{extra}")], &card[format!("x{extra}")]);
        }
        let broken: String = text.chars().take(cut).collect();
        prop_assert!(read(&broken).is_err());
    }

    #[test]
    fn a_damaged_card_is_read_or_refused(is_resource: bool, at: prop::sample::Index, byte in 32_u8..127) {
        let mut bytes = if is_resource { resource() } else { card() }.to_string().into_bytes();
        *at.get_mut(&mut bytes) = byte;
        if let Err(failure) = Card::try_from(Bytes::from(bytes)) {
            prop_assert_eq!(failure.kind, FailureKind::Refused);
        }
    }
}
