//! Arguments, models and output caps.

use kgents_content::{Error, Protocol, cap_output, model, set_argument, set_model, tool_call};
use kgents_types::{InferenceApi, Operation};

use crate::rule::{CHAT, MESSAGES, RESPONSES, body, redacted, request, source};

fn data(json: &str) -> String {
    format!(r#"{{"message":{{"parts":[{{"text":"t"}},{{"data":{json}}}]}}}}"#)
}

#[test]
fn a_tool_call_is_read_from_mcp_and_from_a_data_part() {
    let calls = [
        (
            Protocol::Mcp,
            r#"{"name":"t","arguments":{"b":[1, 2],"a":"x\n"}}"#.to_owned(),
        ),
        (
            Protocol::A2a,
            data(r#"{"tool":"t","arguments":{"b":[1, 2],"a":"x\n"}}"#),
        ),
        (Protocol::A2a, data(r#"{"b":[1, 2],"tool":"t","a":"x\n"}"#)),
    ];
    for (protocol, json) in calls {
        let call = tool_call(&request(protocol, &json)).unwrap().unwrap();
        let expected = [("a", "x\n"), ("b", "[1, 2]")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        assert_eq!((&*call.name, &*call.arguments), ("t", &expected[..]));
    }
    assert_eq!(
        tool_call(&request(Protocol::A2a, &data(r#"{"Tool":"t"}"#))),
        Ok(None)
    );
}

#[test]
fn a_tool_call_with_two_meanings_is_refused() {
    let cases = [
        (
            r#""arguments":{"a":1,"\u0061":2}"#,
            Error::AmbiguousToolCall,
        ),
        (
            r#""arguments":{},"arguments":{"a":1}"#,
            Error::AmbiguousToolCall,
        ),
        (r#""Arguments":{"a":1}"#, Error::AmbiguousToolCall),
        (r#""name":"other""#, Error::AmbiguousToolCall),
        (r#""arguments":"{}""#, Error::InvalidArguments),
    ];
    for (members, error) in cases {
        let call = request(Protocol::Mcp, &format!(r#"{{"name":"t",{members}}}"#));
        assert_eq!(tool_call(&call), Err(error), "{members}");
    }
}

#[test]
fn an_argument_is_forced_or_defaulted() {
    let cases = [
        (
            r#"{"a":1.0, "max":9}"#,
            false,
            Some(r#"{"a":1.0, "max":5}"#),
        ),
        (
            r#"{"MAX":9,"a":1,"Max":9}"#,
            false,
            Some(r#"{"a":1,"max":5}"#),
        ),
        (r#"{"max":5,"Max":9}"#, false, Some(r#"{"max":5}"#)),
        (r#"{"Max":9}"#, false, Some(r#"{"max":5}"#)),
        (r#"{"max":5}"#, false, None),
        (r#"{"max":9}"#, true, None),
        (r#"{"max":null}"#, true, Some(r#"{"max":5}"#)),
        ("{ }", true, Some(r#"{"max":5}"#)),
        ("null", true, Some(r#"{"max":5}"#)),
    ];
    let params = |arguments: &str| format!(r#"{{"name":"t","arguments":{arguments}}}"#);
    for (before, is_default, after) in cases {
        let call = set_argument(
            &request(Protocol::Mcp, &params(before)),
            "max",
            "5",
            is_default,
        );
        assert_eq!(
            call.unwrap().map(|call| source(body(&call))),
            after.map(params)
        );
    }
    let bare = request(Protocol::Mcp, r#"{"name":"t"}"#);
    let call = set_argument(&bare, "max", "5", true).unwrap().unwrap();
    assert_eq!(source(body(&call)), params(r#"{"max":5}"#));
    assert_eq!(
        set_argument(&bare, "max", "5,", true),
        Err(Error::InvalidValue)
    );

    let flat = request(Protocol::A2a, &data(r#"{"a":1,"tool":"t","Max":9}"#));
    let call = set_argument(&flat, "max", "5", false).unwrap().unwrap();
    assert_eq!(
        source(body(&call)),
        data(r#"{"tool":"t","arguments":{"a":1,"max":5}}"#)
    );
}

#[test]
fn a_changed_call_has_no_mirrored_headers() {
    let mut call = request(
        Protocol::Mcp,
        r#"{"name":"t","arguments":{"token":"key-1234"}}"#,
    );
    if let Operation::Mcp(mcp) = &mut call.operation {
        mcp.mirrored = vec![("mcp-param-auth".into(), "key-1234".into())];
    }
    let Operation::Mcp(mcp) = redacted(&call).operation else {
        panic!("not MCP");
    };
    assert!(mcp.is_changed && mcp.mirrored.is_empty());
}

#[test]
fn the_model_is_replaced_in_place() {
    let call = request(CHAT, r#"{"n":1.0, "model" : "big"}"#);
    let small = set_model(&call, "small").unwrap();
    assert_eq!(source(body(&small)), r#"{"n":1.0, "model" : "small"}"#);
    assert_eq!(model(&small).as_deref(), Some("small"));
    assert_eq!(set_model(&small, "small"), None);
    assert_eq!(model(&request(Protocol::Mcp, r#"{"model":"big"}"#)), None);
}

#[test]
fn each_api_gets_its_cap() {
    let thinking =
        |cap, budget| format!(r#"{{"max_tokens":{cap},"thinking":{{"budget_tokens":{budget}}}}}"#);
    let long = thinking(9000, 8000);
    let halved = thinking(4000, 2000);
    let least = thinking(1025, 1024);
    let cases = [
        (CHAT, "{}", 10, true, Some(r#"{"max_tokens":10}"#)),
        (
            CHAT,
            r#"{"max_tokens":null}"#,
            10,
            true,
            Some(r#"{"max_tokens":10}"#),
        ),
        (
            CHAT,
            r#"{"max_tokens":-1}"#,
            10,
            true,
            Some(r#"{"max_tokens":10}"#),
        ),
        (CHAT, r#"{"max_tokens":99}"#, 10, true, None),
        (CHAT, r#"{"max_tokens":5}"#, 10, false, None),
        (
            CHAT,
            r#"{"max_completion_tokens":1e3}"#,
            10,
            false,
            Some(r#"{"max_completion_tokens":10}"#),
        ),
        (
            RESPONSES,
            r#"{"max_tokens":5}"#,
            10,
            false,
            Some(r#"{"max_tokens":5,"max_output_tokens":16}"#),
        ),
        (MESSAGES, &long, 4000, false, Some(&halved)),
        (MESSAGES, &long, 10, false, Some(&least)),
        (
            Protocol::Model(InferenceApi::Embeddings),
            "{}",
            10,
            false,
            None,
        ),
    ];
    for (protocol, before, tokens, is_default, after) in cases {
        let call = cap_output(&request(protocol, before), tokens, is_default);
        assert_eq!(
            call.map(|call| source(body(&call))).as_deref(),
            after,
            "{before}"
        );
    }
}
