//! What a record says about why its call ended as it did.

use kgents_audit::{AgentAuditEvent, Cause, ReflexMatch};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::short;

/// The most groups, permits, reflexes, and actions of each reflex, that a record passes on.
const MATCHES_MAX: usize = 8;

/// The facts of a record that explain its outcome. Earlier releases send none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(rename = "CallRecordFacts")]
pub struct Facts {
    /// The cluster that recorded it.
    pub cluster: String,
    /// The event's `action.type`.
    pub action: String,
    /// The event's `action.method`.
    pub method: String,
    /// Whether the item that it names is a tool.
    pub is_tool: bool,
    /// The deciding policy, also of an allowed call.
    pub policy: String,
    /// The first groups of a denied caller, if its event has them.
    pub groups: Option<Vec<String>>,
    /// Whether the call left for its target.
    pub sent: bool,
    /// The event's `decision.cause`.
    pub cause: Cause,
    /// The routing stage that chose the target, its confidence in percent, and its reflex.
    pub routing: Option<(String, u8, Option<String>)>,
    /// The reflexes that fired.
    pub reflexes: Vec<ReflexMatch>,
    /// The id of its approval.
    pub approval: Option<String>,
    /// The caller's name, if it rests only on the report of the callee's sidecar.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unverified_caller: Option<String>,
    /// The error's message, hint and source, while the cluster has them in memory.
    pub texts: Option<(String, String, String)>,
}

impl Facts {
    pub(super) fn of(event: &AgentAuditEvent, cluster: &str) -> Self {
        let spec = &event.spec;
        let cut = |text: &Option<String>| text.as_deref().map(short);
        let names = |names: &[String]| {
            names
                .iter()
                .take(MATCHES_MAX)
                .map(|name| short(name))
                .collect()
        };
        let cause = spec.decision.cause.as_deref().map(|cause| Cause {
            code: cut(&cause.code),
            account: cut(&cause.account),
            action: cut(&cause.action),
            conditional_permits: names(&cause.conditional_permits),
            ..*cause
        });
        let reflexes = spec.processing.reflexes.iter().take(MATCHES_MAX);
        let reflexes = reflexes.map(|found| ReflexMatch {
            name: short(&found.name),
            mode: short(&found.mode),
            actions: names(&found.actions),
            categories: names(&found.categories),
        });
        Self {
            cluster: cluster.to_owned(),
            action: short(spec.action.kind.as_str()),
            method: short(spec.action.method.as_str()),
            is_tool: spec.action.tool.is_some(),
            policy: short(&spec.decision.policy),
            groups: denied_groups(event),
            sent: spec.processing.sent,
            cause: cause.unwrap_or_default(),
            routing: spec.routing.as_ref().map(|routing| {
                let percent = (routing.confidence * 100.0).round().min(100.0) as u8;
                (short(routing.method.as_str()), percent, cut(&routing.rule))
            }),
            reflexes: reflexes.collect(),
            approval: cut(&spec.action.approval),
            unverified_caller: event
                .metadata
                .caller_unverified
                .then(|| short(&spec.agent.name)),
            texts: None,
        }
    }
}

/// The groups of the caller that the policies denied, unless its event has only their digest.
fn denied_groups(event: &AgentAuditEvent) -> Option<Vec<String>> {
    let metadata = &event.metadata;
    let cause = event.spec.decision.cause.as_ref()?;
    let count = cause.action.as_ref().and(metadata.group_count)?;
    let (groups, is_whole) = match metadata.chain.as_ref().filter(|_| cause.denies_origin) {
        Some(chain) => (&chain.origin_groups, chain.origin_groups_digest.is_none()),
        None => (&metadata.groups, metadata.groups.len() == count),
    };
    let first = groups.iter().take(MATCHES_MAX).map(|group| short(group));
    let more = (groups.len() > MATCHES_MAX).then(|| "…".to_owned());
    is_whole.then(|| first.chain(more).collect())
}
