//! Converts a finished interaction to spans, with the GenAI, A2A and MCP conventions.

use std::borrow::Cow;

use kgents_audit::{AgentAuditEvent, DecisionOutcome, Inference};
use kgents_ports::spans::Finished;
use kgents_types::InferenceApi;
use kgents_types::audit::{ActionType, Method, Reason};
use opentelemetry::trace::{
    SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue, Value};
use opentelemetry_sdk::trace::SpanData;

pub(crate) fn context(trace_id: &str, span_id: &str, sampled: bool) -> SpanContext {
    let trace = TraceId::from_hex(trace_id).unwrap_or(TraceId::INVALID);
    let span = SpanId::from_hex(span_id).unwrap_or(SpanId::INVALID);
    SpanContext::new(
        trace,
        span,
        TraceFlags::default().with_sampled(sampled),
        true,
        TraceState::NONE,
    )
}

/// Appends the interaction's span and its children.
pub(crate) fn convert(finished: Finished, batch: &mut Vec<SpanData>) {
    let Finished {
        event,
        parent_id,
        timings,
    } = finished;
    let spec = &event.spec;
    let own = context(&spec.trace.trace_id, &spec.trace.span_id, true);
    let span = |id, name: Cow<'static, str>, start_time, end_time| SpanData {
        span_context: SpanContext::new(
            own.trace_id(),
            id,
            TraceFlags::SAMPLED,
            false,
            TraceState::NONE,
        ),
        parent_span_id: own.span_id(),
        parent_span_is_remote: false,
        span_kind: SpanKind::Internal,
        name,
        start_time,
        end_time,
        attributes: Vec::new(),
        dropped_attributes_count: 0,
        events: Default::default(),
        links: Default::default(),
        status: Status::Unset,
        instrumentation_scope: InstrumentationScope::builder("kgents").build(),
    };
    let name = match (&spec.action.kind, &spec.processing.inference) {
        (ActionType::Invoke, _) => "agent.invoke".into(),
        (ActionType::HoldCall, _) => "approval.wait".into(),
        (_, Some(call)) => format!("{} {}", model_operation(&event), call.model).into(),
        _ => spec.action.method.to_string().into(),
    };
    batch.push(SpanData {
        parent_span_id: parent_id
            .as_deref()
            .and_then(|id| SpanId::from_hex(id).ok())
            .unwrap_or(SpanId::INVALID),
        parent_span_is_remote: parent_id.is_some(),
        span_kind: SpanKind::Server,
        status: spec
            .decision
            .reason
            .as_ref()
            .map_or(Status::Unset, |reason| Status::error(reason.to_string())),
        attributes: attributes(&event),
        ..span(
            own.span_id(),
            name,
            timings.start,
            timings.steps.last().map_or(timings.start, |step| step.end),
        )
    });
    batch.extend(timings.steps.iter().map(|step| {
        span(
            fastrand::u64(1..).into(),
            step.name.into(),
            step.start,
            step.end,
        )
    }));
}

fn model_operation(event: &AgentAuditEvent) -> &'static str {
    if event.spec.action.method == Method::Inference(InferenceApi::Embeddings) {
        "embeddings"
    } else {
        "chat"
    }
}

/// The event's reason, or the name that the MCP conventions give it.
fn error_type(event: &AgentAuditEvent) -> Option<Value> {
    Some(match event.spec.decision.reason.as_ref()? {
        Reason::ToolError => Value::from("tool_error"),
        reason => Value::from(reason.to_string()),
    })
}

fn attributes(event: &AgentAuditEvent) -> Vec<KeyValue> {
    let spec = &event.spec;
    let action = &spec.action;
    let routing = spec.routing.as_ref();
    let call = spec.processing.inference.as_ref();
    let text = |text: &str| Some(Value::from(text.to_owned()));
    let count = |count: Option<u64>| Some(Value::I64(count?.try_into().ok()?));
    let is_invoke = action.kind == ActionType::Invoke;
    let is_mcp = action.method.as_str().contains('/');
    let is_a2a = !is_mcp
        && matches!(
            action.kind,
            ActionType::Invoke
                | ActionType::GetTask
                | ActionType::CancelTask
                | ActionType::ListTasks
                | ActionType::Subscribe
        );
    let operation = match call {
        Some(_) => Some(model_operation(event)),
        None => is_invoke.then_some(if is_mcp {
            "execute_tool"
        } else {
            "invoke_agent"
        }),
    };
    let all = [
        ("agent.source", text(&spec.agent.name)),
        ("agent.target", text(&action.target)),
        (
            "routing.method",
            routing.and_then(|route| text(route.method.as_str())),
        ),
        (
            "routing.score",
            routing.map(|route| route.confidence.into()),
        ),
        (
            "result.success",
            Some((spec.decision.outcome == DecisionOutcome::Allowed).into()),
        ),
        (
            "kgents.usage.estimated",
            call.filter(|call| call.estimated).map(|_| true.into()),
        ),
        ("result.tokens", count(spec.processing.tokens)),
        ("error.type", error_type(event)),
        ("kgents.event", text(&event.metadata.name)),
        ("kgents.policy", text(&spec.decision.policy)),
        ("gen_ai.operation.name", operation.map(Value::from)),
        (
            "gen_ai.agent.name",
            is_invoke.then(|| text(&action.target)).flatten(),
        ),
        (
            "gen_ai.request.model",
            call.and_then(|call| text(&call.model)),
        ),
        (
            "gen_ai.provider.name",
            call.and_then(|call| text(vendor(call, &action.method)?)),
        ),
        (
            "kgents.provider",
            call.and_then(|call| text(call.provider.as_ref()?)),
        ),
        (
            "gen_ai.usage.input_tokens",
            call.and_then(|call| count(call.input_tokens)),
        ),
        (
            "gen_ai.usage.output_tokens",
            call.and_then(|call| count(call.output_tokens)),
        ),
        (
            "a2a.method.name",
            is_a2a.then(|| text(action.method.as_str())).flatten(),
        ),
        (
            "a2a.task.id",
            spec.processing
                .task
                .as_deref()
                .filter(|_| is_a2a)
                .and_then(text),
        ),
        (
            "mcp.method.name",
            is_mcp.then(|| text(action.method.as_str())).flatten(),
        ),
    ];
    let details = action.details().map(|(field, value)| {
        let key = match field {
            "tool" => "gen_ai.tool.name",
            "prompt" => "gen_ai.prompt.name",
            "resource" => "mcp.resource.uri",
            _ => return KeyValue::new(format!("kgents.{field}"), value.to_owned()),
        };
        KeyValue::new(key, value.to_owned())
    });
    all.into_iter()
        .filter_map(|(key, value)| Some(KeyValue::new(key, value?)))
        .chain(details)
        .collect()
}

/// The vendor of the provider that was called. An unknown one counts as the vendor of its API.
fn vendor<'a>(call: &'a Inference, method: &Method) -> Option<&'a str> {
    let of_api = match method {
        Method::Inference(api) if api.is_anthropic() => "anthropic",
        _ => "openai",
    };
    let is_called = call.provider.is_some();
    is_called.then(|| call.vendor.as_deref().unwrap_or(of_api))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_providers_vendor_is_that_of_its_url_or_else_of_its_api() {
        use InferenceApi::{Chat, Messages};
        for (provider, of_url, api, expected) in [
            (
                Some("eu"),
                Some("aws.bedrock"),
                Messages,
                Some("aws.bedrock"),
            ),
            (Some("eu"), None, Messages, Some("anthropic")),
            (Some("eu"), None, Chat, Some("openai")),
            (None, None, Chat, None),
        ] {
            let call = Inference {
                provider: provider.map(str::to_owned),
                vendor: of_url.map(str::to_owned),
                ..Inference::default()
            };
            assert_eq!(vendor(&call, &Method::Inference(api)), expected);
        }
    }
}
