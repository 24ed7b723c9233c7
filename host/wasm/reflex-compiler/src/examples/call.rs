//! Builds the input of a rule with `calls` from an example's `given`, as the host would.

use std::collections::BTreeMap;

use kgents_engine::reflexes::call::{self, Call, Kind, Role};
use kgents_engine::reflexes::{CallGroup, CallKind, CallTrigger, Cause, Input, Stimulus, Trigger};
use serde_json::Value as Json;

use super::given::DEFAULT_NAME;
use crate::cel::scope::Scope;
use crate::diagnostic::Mistake;
use crate::rule::Reader;
use crate::rule::part::Part;
use crate::spec::{self, GivenKind, GivenRequest, GivenResponse};
use crate::time;

/// The fields of `given.request` that only rules with `calls` see.
const CALL_FIELDS: [&str; 8] = [
    "kind",
    "tool",
    "arguments",
    "model",
    "groups",
    "origin",
    "budget_left",
    "text_by_role",
];

impl Reader<'_> {
    /// Builds the stimulus and, for a rule with `calls`, the call; `None` if `given` is invalid.
    pub(super) fn input(
        &mut self,
        example: &Part<'_>,
        mut given: spec::Given,
        scope: Scope<'_>,
    ) -> Option<(Stimulus, Option<Call>)> {
        let part = example.get("given").and_then(|given| given.get("request"));
        let part = part.unwrap_or_else(|| example.clone());
        let mut refuse = |names: &[&str], reason: &str| {
            for name in names {
                if let Some(field) = part.get(name) {
                    self.report(Mistake::at(
                        field.node,
                        field.path,
                        format!("`{name}` {reason}"),
                    ));
                }
            }
        };
        let Some(calls) = scope.calls else {
            refuse(&CALL_FIELDS, "needs `calls` in the rule's trigger");
            return Some((self.given(example, given, scope)?, None));
        };
        if scope.is_response() {
            refuse(
                &["text", "text_by_role"],
                "of a request is not seen by a `response` rule",
            );
        }
        let mut request = given.request.take().unwrap_or_default();
        let (kind, listed, method) = kind_of(&request, calls);
        if kind != Kind::Tool {
            refuse(
                &["tool", "arguments"],
                "is only for a call of the kind `tool`",
            );
        }
        match kind {
            Kind::Model => refuse(&["target", "skill"], "is never set for a model call"),
            _ => refuse(&["model"], "is only for a call of the kind `model`"),
        }
        let to = match scope.trigger {
            Trigger::Request { to, from } => {
                request.caller = request.caller.or_else(|| from.clone());
                request.target = request.target.or_else(|| to.clone());
                to.as_ref()
            }
            _ => None,
        };
        if !scope.sees(listed) || (to.is_some() && kind == Kind::Model) {
            let message = "this request does not match the rule's trigger";
            self.report(Mistake::at(part.node, &*part.path, message));
        }
        request.method.get_or_insert_with(|| method.to_owned());
        let key = match (calls.group_by, kind) {
            (None, _) => None,
            (Some(CallGroup::Caller), _) => Some(&mut request.caller),
            (Some(CallGroup::Target), Kind::Model) => Some(&mut request.model),
            (Some(CallGroup::Target), _) => Some(&mut request.target),
        };
        if let Some(key) = key {
            let group = given.group.take();
            let default = || group.clone().unwrap_or_else(|| DEFAULT_NAME.to_owned());
            let key = key.get_or_insert_with(default);
            if group.is_some_and(|group| group != *key) {
                let message =
                    format!("this request belongs to group `{key}`, not to the given `group`");
                self.report(Mistake::at(part.node, &*part.path, message));
            }
            given.group = Some(key.clone());
        }
        given.request = Some(request.clone());
        let response = scope
            .is_response()
            .then(|| given.response.clone().unwrap_or_default());
        let stimulus = self.given(example, given, scope)?;
        let call = call_of(&stimulus, kind, request, response)?;
        Some((stimulus, Some(call)))
    }
}

/// Returns a request's kind, that kind's name under `calls`, and its usual method.
fn kind_of(request: &GivenRequest, calls: &CallTrigger) -> (Kind, CallKind, &'static str) {
    let listed = match request.kind {
        Some(GivenKind::Message) => CallKind::Messages,
        Some(GivenKind::Tool) => CallKind::Tools,
        Some(GivenKind::Model) => CallKind::Models,
        None if request.tool.is_some() || !request.arguments.is_empty() => CallKind::Tools,
        None if request.model.is_some() => CallKind::Models,
        None => calls.kinds.first().copied().unwrap_or(CallKind::Messages),
    };
    match listed {
        CallKind::Messages => (Kind::Message, listed, "SendMessage"),
        CallKind::Tools => (Kind::Tool, listed, "tools/call"),
        CallKind::Models => (Kind::Model, listed, "CreateChatCompletion"),
    }
}

fn call_of(
    stimulus: &Stimulus,
    kind: Kind,
    given: GivenRequest,
    response: Option<GivenResponse>,
) -> Option<Call> {
    let Cause::Request(request) = stimulus.cause.clone() else {
        return None;
    };
    let arguments = given.arguments.iter().map(|(name, value)| {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        (name.clone(), text)
    });
    let mut call = Call {
        group: stimulus.group.clone(),
        method: request.method,
        origin: given.origin.unwrap_or_else(|| request.caller.clone()),
        caller: request.caller,
        groups: given.groups,
        target: request.target,
        skill: request.skill.or_else(|| given.tool.clone()),
        tool: given.tool.unwrap_or_default(),
        arguments: arguments.collect(),
        model: given.model.unwrap_or_default(),
        budget_left: given.budget_left.unwrap_or(1.0),
        headers: request.headers,
        ..Call::empty(kind, stimulus.now)
    };
    let role = |author| {
        if kind == Kind::Tool {
            Role::Tool
        } else {
            author
        }
    };
    if let Some(response) = response {
        add_text(&mut call, role(Role::Assistant), &response.text);
        call.response = Some(call::Response {
            is_last: true,
            outcome: match response.outcome {
                spec::Outcome::Ok => call::Outcome::Ok,
                spec::Outcome::Error => call::Outcome::Error,
                spec::Outcome::Timeout => call::Outcome::Timeout,
            },
            latency: response
                .latency
                .and_then(|text| time::nanos(&text).ok())
                .unwrap_or(0),
        });
        return Some(call);
    }
    let texts = given.text_by_role;
    for (role, text) in [
        (Role::System, texts.system),
        (role(Role::User), Some(request.text)),
        (Role::User, texts.user),
        (Role::Assistant, texts.assistant),
        (Role::Tool, texts.tool),
    ] {
        add_text(&mut call, role, &text.unwrap_or_default());
    }
    let mut names = BTreeMap::new();
    for (name, value) in &given.arguments {
        add_strings(&mut call, (name, value), &mut names);
    }
    add_text(
        &mut call,
        Role::Definition,
        &texts.definition.unwrap_or_default(),
    );
    call.add_names(|part| names.get(&part).copied());
    Some(call)
}

/// Appends every string in a tool's argument, and notes its key by the index of its part.
fn add_strings<'a>(
    call: &mut Call,
    (name, value): (&'a str, &'a Json),
    names: &mut BTreeMap<usize, &'a str>,
) {
    match value {
        Json::String(text) if !text.is_empty() => {
            names.insert(call.parts.len(), name);
            add_text(call, Role::Tool, text);
        }
        Json::Array(items) => items
            .iter()
            .for_each(|item| add_strings(call, (name, item), names)),
        Json::Object(fields) => {
            fields
                .iter()
                .for_each(|(key, value)| add_strings(call, (key, value), names));
        }
        _ => {}
    }
}

/// Appends a part, unless it is empty. A specification is small, so its offsets fit.
fn add_text(call: &mut Call, role: Role, text: &str) {
    if text.is_empty() {
        return;
    }
    if !call.parts.is_empty() {
        call.text.push('\n');
    }
    let start = call.text.len() as u32;
    call.text.push_str(text);
    call.parts.push(call::Part {
        role,
        start,
        scan_from: start,
        end: call.text.len() as u32,
        is_open: false,
    });
}

/// Returns `call` without the inputs that the manifest does not list, which the host omits too.
pub(super) fn with_declared_inputs(call: &Call, calls: &CallTrigger) -> Call {
    let mut call = call.clone();
    if !calls.reads(Input::Text) && !calls.reads(Input::WholeResponse) {
        call.text.clear();
        call.parts.clear();
    }
    if !calls.reads(Input::Names) {
        call.parts.retain(|part| part.scan_from < part.end);
        call.text = without_names(&call).to_owned();
    }
    if !calls.reads(Input::Tool) {
        call.tool.clear();
        call.arguments.clear();
    }
    if !calls.reads(Input::Budget) {
        call.budget_left = 1.0;
    }
    call
}

/// Returns a call's text without the names that follow it.
pub(super) fn without_names(call: &Call) -> &str {
    let end = call.parts.last().map_or(0, |part| part.end as usize);
    call.text.get(..end).unwrap_or_default()
}
