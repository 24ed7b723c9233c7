//! Evaluates recorded requests under other policies, or with another policy decider.
//!
//! A request is compared on every action that it needed, and only if the active policies still
//! give the recorded verdict. It counts as unchanged only if the result cannot depend on data that
//! its event lacks, such as an amount of tokens or a tool's arguments. Otherwise it is not
//! reproducible.

mod compare;
mod needs;
mod recorded;
mod usage;

use kgents_authorization::{PolicySources, PolicyStore};
use kgents_engine::deciders::policy::Source;
use kgents_engine::{LoadError, Replaceable};
use kgents_types::caller::ANONYMOUS;
use kgents_types::validate::invalid;
use kgents_types::{Failure, error_chain};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::review::Handles;
use crate::review::error::Error;
use compare::{Comparison, Finding};

const LISTED_MAX: usize = 1000;

/// Policies or a policy decider to evaluate the recorded requests with.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplayRequest {
    /// The policy files to try. Required without `decider_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "sources_schema")]
    pub sources: Option<Vec<Source>>,
    /// The name of a policy decider to try, which `kgents policy replay --decider` has put into the
    /// mesh's data folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decider_file: Option<String>,
    /// How far to look back.
    pub since_seconds: u64,
}

/// `Source` is generated from WIT, and has no schema.
pub(super) fn sources_schema(_: &mut SchemaGenerator) -> Schema {
    let text = json_schema!({ "type": "string" });
    json_schema!({ "type": "array", "items": {
        "type": "object", "properties": { "name": text, "text": text }, "required": ["name", "text"],
    } })
}

/// The effect of other policies on the recorded decisions.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct Replayed {
    /// The recorded decisions that were compared.
    pub(crate) compared: u64,
    pub(crate) changed: u64,
    pub(crate) not_reproducible: u64,
    /// At most 1000, the most frequent first.
    pub(crate) changes: Vec<Change>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ChangedDecision")]
pub(crate) struct Change {
    caller: String,
    /// The original caller of a delegated call.
    #[serde(skip_serializing_if = "Option::is_none")]
    on_behalf_of: Option<String>,
    action: String,
    resource: String,
    /// The tool, prompt or resource of an MCP server.
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<String>,
    /// The new verdict and deciding policy.
    allowed: bool,
    /// Whether the call would wait for approval.
    approval: bool,
    policy: String,
    count: u64,
    event: String,
}

pub(crate) fn run(handles: &Handles, request: ReplayRequest) -> Result<Replayed, Failure> {
    let changed = request.sources.map(|sources| PolicySources {
        namespace: None,
        sources,
    });
    let Some(file) = request.decider_file else {
        let changed = changed.ok_or_else(|| invalid("give `sources` or `decider_file`"))?;
        let other = candidate(handles, changed).map_err(|error| invalid(error_chain(&error)))?;
        return replay(handles, &other, request.since_seconds);
    };
    let decider = (handles.load_candidate)(&file).map_err(|error| {
        invalid(error_chain(&*error))
            .hint("run `kgents policy replay --decider` with the data folder of the mesh's leader")
    })?;
    let other = handles.policies.with_decider(decider.clone(), changed);
    let other = other.map_err(|error| invalid(error_chain(&load_error(error))))?;
    let decider = Some(decider.replaceable());
    compare_all(handles, &other, decider, request.since_seconds)
}

/// The policies in force, with one set replaced.
pub(crate) fn candidate(handles: &Handles, changed: PolicySources) -> Result<PolicyStore, Error> {
    handles
        .policies
        .with_changed(&[changed])
        .map_err(load_error)
}

fn load_error(error: LoadError) -> Error {
    match error {
        LoadError::Problems(problems) => {
            Error::mistakes(problems.iter().map(kgents_authorization::describe))
        }
        LoadError::Engine(error) => error.into(),
    }
}

pub(crate) fn replay(
    handles: &Handles,
    other: &PolicyStore,
    since_seconds: u64,
) -> Result<Replayed, Failure> {
    compare_all(handles, other, None, since_seconds)
}

/// `decider` is that of `other`, if it is a candidate.
fn compare_all(
    handles: &Handles,
    other: &PolicyStore,
    decider: Option<&dyn Replaceable>,
    since_seconds: u64,
) -> Result<Replayed, Failure> {
    let mut replayed = Replayed::default();
    let since_ms = handles
        .context
        .now_ms()
        .saturating_sub(since_seconds.saturating_mul(1000));
    let (requests, lists) = recorded::since(handles, since_ms, &mut replayed.not_reproducible)?;
    let mut comparison = Comparison::new(handles, other, &lists);
    if decider.is_some() {
        comparison.depend_on_any_group();
    }
    for (request, count, event) in requests {
        let finding = comparison.of(&request);
        // The mesh would refuse this request, so it must not count as merely not reproducible.
        if let Some(error) = decider.and_then(Replaceable::recent_failure) {
            let message = format!("the decider fails on the request of event `{event}`: {error}");
            return Err(invalid(message));
        }
        match finding {
            Finding::Unknown => replayed.not_reproducible += count,
            Finding::Unchanged => replayed.compared += count,
            Finding::Changed((action, resource), decision) => {
                replayed.compared += count;
                replayed.changed += count;
                let name = |svid: &String| {
                    if svid.is_empty() {
                        ANONYMOUS.to_owned()
                    } else {
                        svid.clone()
                    }
                };
                replayed.changes.push(Change {
                    caller: name(&request.caller),
                    on_behalf_of: request.earlier.first().map(name),
                    action: action.name().to_owned(),
                    resource,
                    item: request
                        .usage
                        .item()
                        .as_ref()
                        .map(crate::review::item::describe),
                    allowed: decision.allowed,
                    approval: decision.approval.is_some(),
                    policy: decision.policy.to_string(),
                    count,
                    event,
                });
            }
        }
    }
    replayed
        .changes
        .sort_by_key(|change| std::cmp::Reverse(change.count));
    replayed.changes.truncate(LISTED_MAX);
    Ok(replayed)
}
