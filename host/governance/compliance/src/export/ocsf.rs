//! Events in the Open Cybersecurity Schema Framework: the class API Activity, with the profiles
//! `security_control` and `trace`.

use kgents_audit::DecisionOutcome;
use kgents_types::audit::ActionType;
use serde_json::{Value, json};

use crate::trails::Row;

const VERSION: &str = "1.8.0";
const CATEGORY: u32 = 6;
const CLASS: u32 = 6003;

pub(super) fn api_activity(row: &Row<'_>) -> Value {
    let spec = &row.event.spec;
    // Create, read, update, delete, other.
    let activity = match spec.action.kind {
        ActionType::Invoke | ActionType::Register | ActionType::Emit => 1,
        ActionType::GetTask
        | ActionType::ListTasks
        | ActionType::Subscribe
        | ActionType::Card
        | ActionType::Route
        | ActionType::List
        | ActionType::Describe
        | ActionType::Sense
        | ActionType::Observe => 2,
        ActionType::CancelTask
        | ActionType::Notify
        | ActionType::ToolChange
        | ActionType::DeciderChange
        | ActionType::PolicyChange => 3,
        ActionType::Remove | ActionType::Withdraw => 4,
        _ => 99,
    };
    let is_denied = spec.decision.outcome == DecisionOutcome::Denied;
    let mut event = json!({
        "category_uid": CATEGORY,
        "class_uid": CLASS,
        "activity_id": activity,
        "type_uid": CLASS * 100 + activity,
        "time": row.time.as_millisecond(),
        "duration": spec.decision.latency_ms,
        "severity_id": if is_denied { 2 } else { 1 },
        "action_id": if is_denied { 2 } else { 1 },
        "status_id": if spec.decision.outcome == DecisionOutcome::Allowed { 1 } else { 2 },
        "metadata": {
            "version": VERSION,
            "uid": row.event.metadata.name,
            "log_name": format!("kgents/{}/audit", row.trail),
            "product": { "name": "kgents", "vendor_name": "kgents" },
            "profiles": ["security_control", "trace"],
        },
        "actor": { "user": { "name": row.event.attributed_caller().0, "uid": row.caller() } },
        "api": { "operation": spec.action.method, "service": { "name": spec.action.target } },
        "src_endpoint": { "name": spec.agent.cluster },
        "policy": { "name": spec.decision.policy },
        "trace": { "uid": spec.trace.trace_id },
        "unmapped": { "type": spec.action.kind, "span_id": spec.trace.span_id, "processing": spec.processing },
    });
    if let Some((fields, reason)) = event.as_object_mut().zip(row.reason_code()) {
        fields.insert("status_code".to_owned(), reason.into());
    }
    if let Some(unmapped) = event.get_mut("unmapped").and_then(Value::as_object_mut) {
        let diff = spec.action.diff.as_deref().map(|diff| ("diff", diff));
        let operation = spec.action.operation.as_deref();
        let operation = operation.map(|operation| ("operation", operation));
        for (field, value) in spec.action.details().chain(diff).chain(operation) {
            unmapped.insert(field.to_owned(), value.into());
        }
        unmapped.extend(row.chain().map(|chain| ("chain".to_owned(), json!(chain))));
    }
    event
}
