//! Turns an A2A message into a tool call, and the result into a message. Text is not
//! interpreted: a tool that needs more than one string takes its arguments as data, and the
//! error for missing data lists them. A routed question runs only a tool that is marked
//! read-only.

use futures_util::stream::StreamExt;
use kgents_types::spelling::similar;
use kgents_types::{Failure, FailureKind, Message, Payload};
use serde_json::json;

use crate::ask::{Ask, Client, Event, INPUT_REQUIRED, RESULT_TYPE, Service};
use crate::catalog::Offer;
use crate::exchange_adapter;
use crate::fault::{self, Fault};
use crate::header_params;
use crate::object::{Object, Raw};
use crate::parameter::ParameterKind;

/// The maximum number of tools listed in a hint.
const NAMED_MAX: usize = 32;

/// The routing and session context of an A2A message to an MCP server.
pub struct Context<'a> {
    /// The server's name in the mesh.
    pub server: &'a str,
    /// Identifies the caller's session.
    pub session: String,
    /// Whether the router chose the server, not the caller.
    pub is_routed: bool,
    /// The `_meta` of the tool call.
    pub meta: Object,
    /// See [`Client::headers`].
    pub headers: Vec<(http::HeaderName, http::HeaderValue)>,
}

/// Runs the tool that an A2A message selects, and returns an A2A response.
///
/// # Errors
/// `InvalidParams` if the tool or its arguments cannot be determined, or the server's error.
pub async fn answer(
    service: &dyn Service,
    offer: &Payload,
    message: &Message,
    context: Context<'_>,
) -> Result<Payload, Failure> {
    let offer: Offer = serde_json::from_slice(offer.as_bytes()).unwrap_or_default();
    let tool = select(&offer.tools, message)?;
    let arguments = arguments_for(tool, message, context.server, context.is_routed)?;
    let mut params = Object::default();
    params.set("name", &tool.text("name").unwrap_or_default());
    params.set("arguments", &arguments);
    if !context.meta.is_empty() {
        params.set(crate::ask::META, &context.meta);
    }
    let mut events = service.answer(Ask {
        method: "tools/call".to_owned(),
        params,
        client: Client {
            session: context.session,
            headers: context.headers,
            ..Client::default()
        },
        mirrored: header_params::arguments(&tool.object("inputSchema"), &arguments),
    });
    while let Some(event) = events.next().await {
        if let Event::End(outcome) = event {
            let result = outcome.map_err(exchange_adapter::failure);
            let answer = result.and_then(|result| to_a2a_message(&result, message));
            return answer.map_err(|failure| with_missing_arguments(failure, tool, &arguments));
        }
    }
    Err(exchange_adapter::failure(Fault::new(
        fault::INTERNAL,
        "the response ended unexpectedly",
    )))
}

/// Adds a hint to a server's error, if the call lacked arguments that the tool's schema requires.
fn with_missing_arguments(failure: Failure, tool: &Object, arguments: &Object) -> Failure {
    let schema = tool.object("inputSchema");
    let mut missing: Vec<String> = schema.read("required").unwrap_or_default();
    missing.retain(|name| !arguments.has(name));
    missing.truncate(NAMED_MAX);
    if failure.kind == FailureKind::Agent && !missing.is_empty() {
        failure.hint(format!(
            "add the required arguments: `{}`",
            missing.join("`, `")
        ))
    } else {
        failure
    }
}

fn data(message: &Message) -> Option<Object> {
    serde_json::from_slice(message.data.as_ref()?.as_bytes()).ok()
}

/// The name of the tool that a message asks for, if it has one.
#[must_use]
pub fn named_tool(message: &Message) -> Option<String> {
    data(message)
        .and_then(|data| data.text("tool"))
        .or_else(|| message.skill.clone())
}

/// Builds the arguments with which a message runs `tool`.
///
/// # Errors
/// `InvalidParams` if they cannot be determined, or the tool must not run for a routed question.
pub fn arguments_for(
    tool: &Object,
    message: &Message,
    server: &str,
    is_routed: bool,
) -> Result<Object, Failure> {
    let is_read_only = tool.object("annotations").read("readOnlyHint") == Some(true);
    let arguments = if is_routed && !is_read_only {
        Err("is not marked read-only, so a routed question does not run it".to_owned())
    } else {
        arguments(tool, message, data(message), is_routed)
    };
    arguments.map_err(|why| not_run(tool, server, &why))
}

fn invalid(message: String) -> Failure {
    Failure::new(FailureKind::InvalidParams, message)
}

/// Builds the failure for a tool that was not run, with a hint on how to run it.
fn not_run(tool: &Object, server: &str, why: &str) -> Failure {
    let name = tool.text("name").unwrap_or_default();
    let schema = serde_json::to_string(&tool.object("inputSchema")).unwrap_or_default();
    // The name appears inside single quotes, in a command that may be pasted into a shell.
    let quoted = name.replace('\'', r"'\''");
    let is_read_only = tool.object("annotations").read("readOnlyHint") == Some(true);
    let facts =
        json!({ "server": server, "name": name, "readOnly": is_read_only, "schema": schema });
    invalid(format!("the tool `{name}` of `{server}` {why}")).fact("tool", facts.to_string()).hint(format!(
    "send its arguments as data: kgents call {server} --tool '{quoted}' --json '{{…}}'; their schema is {schema}"
))
}

/// Selects the named tool, or the only one.
///
/// # Errors
/// `InvalidParams`, with the names of `tools`.
pub fn select<'a>(tools: &'a [Object], message: &Message) -> Result<&'a Object, Failure> {
    let Some(named) = named_tool(message) else {
        return match tools {
            [only] => Ok(only),
            _ => Err(invalid("the message does not name a tool".to_owned())
                .hint(tool_choice_hint(tools))),
        };
    };
    let found = tools
        .iter()
        .find(|tool| tool.text("name").as_ref() == Some(&named));
    found.ok_or_else(|| {
        let names = Vec::from_iter(tools.iter().filter_map(|tool| tool.text("name")));
        let meant = similar(&named, names.iter().map(String::as_str));
        let failure = invalid(format!("unknown tool `{named}`")).hint(tool_choice_hint(tools));
        failure.suggesting(meant.first().copied())
    })
}

fn tool_choice_hint(tools: &[Object]) -> String {
    let names = tools.iter().filter_map(|tool| tool.text("name"));
    let names: Vec<String> = names.take(NAMED_MAX).collect();
    format!(
        "send data {{\"tool\": NAME, \"arguments\": {{…}}}}; available tools: {}",
        names.join(", ")
    )
}

/// Builds the arguments from the message's data, or from its text if the tool takes one string.
fn arguments(
    tool: &Object,
    message: &Message,
    data: Option<Object>,
    is_routed: bool,
) -> Result<Object, String> {
    if let Some(mut data) = data {
        return Ok(if data.has("arguments") {
            data.object("arguments")
        } else {
            data.remove("tool");
            data
        });
    }
    let schema = tool.object("inputSchema");
    let properties = schema.object("properties");
    let required: Vec<String> = schema.read("required").unwrap_or_default();
    let is_text = |name: &str| {
        let kind = properties.object(name).read::<serde_json::Value>("type");
        kind.is_none_or(|kind| kind == "string")
    };
    let mut texts = properties
        .iter()
        .map(|(name, _)| name)
        .filter(|name| is_text(name));
    let parameter = match (required.as_slice(), texts.next(), texts.next()) {
        ([], None, _) => return Ok(Object::default()),
        ([], Some(only), None) => Some(only),
        ([one], _, _) if is_text(one) => Some(one.as_str()),
        _ => None,
    };
    let name = parameter.ok_or("needs arguments other than a single string")?;
    let is_sentence = message.text.trim().contains(char::is_whitespace);
    let fits = match ParameterKind::of(name, &properties.object(name)) {
        ParameterKind::FreeText => true,
        ParameterKind::Unknown => !is_routed,
        ParameterKind::Identifier => !is_routed && !is_sentence,
    };
    if !fits {
        return Err(format!("needs a value for `{name}`, not a sentence"));
    }
    let mut arguments = Object::default();
    arguments.set(name, &message.text);
    Ok(arguments)
}

/// Converts a tool result to an A2A message.
fn to_a2a_message(result: &Object, to: &Message) -> Result<Payload, Failure> {
    if result.text(RESULT_TYPE).as_deref() == Some(INPUT_REQUIRED) {
        let what = "the tool requires more input, which a message cannot provide";
        return Err(exchange_adapter::failure(Fault::new(fault::INTERNAL, what)));
    }
    let blocks: Vec<Object> = result.read("content").unwrap_or_default();
    if result.read("isError") == Some(true) {
        let texts: Vec<String> = blocks
            .iter()
            .filter_map(|block| block.text("text"))
            .collect();
        return Err(exchange_adapter::failure(Fault::new(
            fault::INTERNAL,
            texts.join("\n"),
        )));
    }
    let mut parts: Vec<Object> = blocks.iter().filter_map(part).collect();
    if let Some(data) = result.get("structuredContent") {
        let mut part = Object::default();
        part.set("data", data);
        parts.push(part);
    }
    if parts.is_empty() {
        parts.push(Object::of(&json!({ "text": "" })));
    }
    let mut random = [0; 16];
    let _ = getrandom::fill(&mut random);
    let id = hex::encode(random);
    let mut message = Object::of(&json!({ "messageId": id, "role": "ROLE_AGENT" }));
    message.set("parts", &parts);
    if let Some(context) = &to.context_id {
        message.set("contextId", context);
    }
    let mut answer = Object::default();
    answer.set("message", &message);
    Ok(Payload::of(&answer))
}

fn part(block: &Object) -> Option<Object> {
    let mut part = Object::default();
    let mut put = |name: &str, value: Option<Raw>| {
        if let Some(value) = value {
            part.set(name, &value);
        }
    };
    let mut block = block.clone();
    match block.text("type")?.as_str() {
        "text" => put("text", block.remove("text")),
        "image" | "audio" => {
            put("raw", block.remove("data"));
            put("mediaType", block.remove("mimeType"));
        }
        "resource_link" => {
            put("url", block.remove("uri"));
            put("filename", block.remove("name"));
            put("mediaType", block.remove("mimeType"));
        }
        "resource" => {
            let mut resource = block.object("resource");
            put("text", resource.remove("text"));
            put("raw", resource.remove("blob"));
            put("mediaType", resource.remove("mimeType"));
        }
        _ => return None,
    }
    (!part.is_empty()).then_some(part)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ask::{Events, once};
    use kgents_types::Operation;

    /// Echoes the tool name and arguments.
    struct Mirror;

    impl Service for Mirror {
        fn answer(&self, ask: Ask) -> Events {
            let text = serde_json::to_string(&ask.params).unwrap();
            once(Ok(Object::of(
                &json!({ "content": [{ "type": "text", "text": text }] }),
            )))
        }
    }

    fn message(text: &str, data: Option<serde_json::Value>) -> Message {
        let input = crate::mesh::AgentMessage {
            text: text.to_owned(),
            data: data.map(|data| serde_json::value::to_raw_value(&data).unwrap()),
            ..crate::mesh::AgentMessage::default()
        };
        match crate::mesh::send_message(input) {
            Operation::SendMessage(message) => message,
            other => panic!("{other:?}"),
        }
    }

    async fn check(tools: serde_json::Value, message: Message, expected: Result<&str, &str>) {
        let offer = Payload::of(&json!({ "tools": tools }));
        let context = Context {
            server: "mirror",
            session: String::new(),
            is_routed: false,
            meta: Object::default(),
            headers: Vec::new(),
        };
        let answered = answer(&Mirror, &offer, &message, context).await;
        match (answered, expected) {
            (Ok(answer), Ok(expected)) => {
                let answer: serde_json::Value = serde_json::from_slice(answer.as_bytes()).unwrap();
                assert_eq!(answer["message"]["parts"][0]["text"], expected);
            }
            (Err(failure), Err(expected)) => {
                assert!(failure.message.contains(expected), "{failure:?}");
            }
            (other, _) => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn text_fills_a_single_string_argument_and_data_fills_any() {
        let one = json!([{ "name": "echo", "inputSchema": { "type": "object",
            "properties": { "text": { "type": "string" }, "loud": { "type": "boolean" } }, "required": ["text"] } }]);
        let two = json!([{ "name": "add", "inputSchema": { "type": "object",
            "properties": { "a": { "type": "number" }, "b": { "type": "number" } }, "required": ["a", "b"] } }]);
        let hi = message("hi", None);
        check(
            one.clone(),
            hi.clone(),
            Ok(r#"{"arguments":{"text":"hi"},"name":"echo"}"#),
        )
        .await;
        check(two.clone(), hi.clone(), Err("needs arguments")).await;
        let sum = message("", Some(json!({ "a": 1, "b": 2 })));
        check(
            two.clone(),
            sum,
            Ok(r#"{"arguments":{"a":1,"b":2},"name":"add"}"#),
        )
        .await;
        let both = json!([one[0], two[0]]);
        check(both.clone(), hi, Err("does not name a tool")).await;
        let named = message("", Some(json!({ "tool": "add", "arguments": { "a": 1 } })));
        check(
            both.clone(),
            named,
            Ok(r#"{"arguments":{"a":1},"name":"add"}"#),
        )
        .await;
        check(
            both,
            message("", Some(json!({ "tool": "sub" }))),
            Err("unknown tool `sub`"),
        )
        .await;
    }
}
