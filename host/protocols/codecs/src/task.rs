//! Decodes requests about existing tasks.
//! Source: A2A 1.0.1, GetTaskRequest, CancelTaskRequest, SubscribeToTaskRequest,
//! ListTasksRequest, TaskPushNotificationConfig and the requests about it.

use bytes::Bytes;
use kgents_types::json::members::Members;
use kgents_types::validate::{invalid, missing};
use kgents_types::{
    Failure, Payload, PushCall, PushVerb, TASKS_MAX, TaskCall, TaskList, TaskState, json,
};
use serde_json::value::RawValue;

use crate::message::refuse_tenant;
use crate::message::{failure, optional_id};
use crate::raw_members::raw_members;

/// The size limit of a page token. The mesh's own tokens have under 100 bytes.
const PAGE_TOKEN_BYTES_MAX: usize = 4096;

/// Reads a `GetTaskRequest`, `CancelTaskRequest` or `SubscribeToTaskRequest`.
pub(crate) fn task_call(body: &Bytes, text: &str) -> Result<TaskCall, Failure> {
    let task_id = task_id(text)?.ok_or_else(|| missing("id"))?;
    Ok(TaskCall {
        task_id,
        params: Payload::trusted(body.slice_ref(text.as_bytes())),
    })
}

/// The `id` in a task request, if it has one.
pub(crate) fn task_id(text: &str) -> Result<Option<String>, Failure> {
    let mut params = TaskParams::default();
    json::read(text, &mut params).map_err(failure)?;
    refuse_tenant(params.tenant)?;
    optional_id("id", params.id)
}

/// Reads a `ListTasksRequest`.
pub(crate) fn task_list(params: Payload) -> Result<TaskList, Failure> {
    let mut list = ListParams::default();
    let text = json::text(params.as_bytes()).map_err(failure)?;
    json::read(text, &mut list).map_err(failure)?;
    refuse_tenant(list.tenant)?;
    let page_size = number("pageSize", list.page_size, 1..=TASKS_MAX)?;
    let history_length = number("historyLength", list.history_length, 0..=i32::MAX as u32)?;
    let page_token = match list.page_token.filter(|raw| !json::is_null(raw)) {
        None => None,
        Some(raw) => json::string(raw)
            .filter(|token| token.len() <= PAGE_TOKEN_BYTES_MAX)
            .ok_or_else(|| {
                invalid("`pageToken` was not issued by this mesh")
                    .hint("pass `nextPageToken` unchanged")
            })?
            .into_owned()
            .into(),
    };
    let context_id = optional_id("contextId", list.context_id)?;
    let has_artifacts = match list.artifacts.map_or("null", RawValue::get) {
        "null" | "false" => false,
        "true" => true,
        _ => return Err(invalid("`includeArtifacts` must be true or false")),
    };
    Ok(TaskList {
        context_id,
        page_size,
        state: state(list.status)?,
        since: optional_id("statusTimestampAfter", list.since)?,
        history_length,
        has_artifacts,
        page_token: page_token.filter(|token: &String| !token.is_empty()),
        params: params.by_json_names(ListParams::NAMES),
    })
}

/// Reads an integer within `range`. ProtoJSON also allows it as a string.
fn number(
    field: &str,
    raw: Option<&RawValue>,
    range: std::ops::RangeInclusive<u32>,
) -> Result<Option<u32>, Failure> {
    let Some(raw) = raw.filter(|raw| !json::is_null(raw)) else {
        return Ok(None);
    };
    let number = raw.get().trim_matches('"').parse().ok();
    let in_range = number.filter(|number| range.contains(number));
    let error = || {
        let (min, max) = range.into_inner();
        invalid(format!("`{field}` must be an integer from {min} to {max}"))
    };
    in_range.ok_or_else(error).map(Some)
}

fn state(raw: Option<&RawValue>) -> Result<Option<TaskState>, Failure> {
    let text = raw.map_or("null", RawValue::get);
    if matches!(text, "null" | "0" | "\"\"" | "\"TASK_STATE_UNSPECIFIED\"") {
        return Ok(None);
    }
    let state = raw.and_then(TaskState::of);
    let error = || invalid("`status` is not a task state").hint("for example TASK_STATE_WORKING");
    state.ok_or_else(error).map(Some)
}

/// Reads a `TaskPushNotificationConfig`, or a request about one.
pub(crate) fn push_call(verb: PushVerb, params: Payload) -> Result<PushCall, Failure> {
    let mut push = PushParams::default();
    let text = json::text(params.as_bytes()).map_err(failure)?;
    json::read(text, &mut push).map_err(failure)?;
    refuse_tenant(push.tenant)?;
    let task_id = optional_id("taskId", push.task_id)?.ok_or_else(|| missing("taskId"))?;
    let id = match verb {
        PushVerb::List => None,
        _ => optional_id("id", push.id)?,
    };
    if matches!(verb, PushVerb::Get | PushVerb::Delete) && id.is_none() {
        return Err(missing("id"));
    }
    Ok(PushCall {
        verb,
        task_id,
        id,
        params: params.by_json_names(PushParams::NAMES),
    })
}

/// The task that a `TaskPushNotificationConfig` names, if it names one.
pub(crate) fn push_task(text: &str) -> Result<Option<String>, Failure> {
    let mut push = PushParams::default();
    json::read(text, &mut push).map_err(failure)?;
    optional_id("taskId", push.task_id)
}

raw_members! {
    /// The fields that the mesh reads from `GetTaskRequest` and similar requests.
    struct TaskParams {
        id: "id",
        tenant: "tenant",
    }
    proto_names: false
}

raw_members! {
    /// The members of `ListTasksRequest`.
    struct ListParams {
        context_id: "contextId",
        page_size: "pageSize",
        page_token: "pageToken",
        tenant: "tenant",
        status: "status",
        since: "statusTimestampAfter",
        history_length: "historyLength",
        artifacts: "includeArtifacts",
    }
    proto_names: true
}

raw_members! {
    /// The fields that the mesh reads from a `TaskPushNotificationConfig`, or a request about one.
    struct PushParams {
        task_id: "taskId",
        id: "id",
        tenant: "tenant",
    }
    proto_names: true
}
