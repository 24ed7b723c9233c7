//! The operations of [`kgents_types::AdminOperation`] as types, with their requests and responses.

use kgents_api_keys::{ApiKey, CreatedKey, KeyList, NewKey};
use kgents_approvals::{Approval, ApprovalList, Decision as ApprovalDecision};
use kgents_compliance::Report;
use kgents_compliance::tree::Tree as RequestTree;
use kgents_config::policy_tests::Question as PolicyQuestion;
use kgents_login::connections::{
    Connection, ConnectionList, ConnectionRequest, Disconnected, LoginPage, LoginRedirect,
};
use kgents_ports::{Action, bug};
use kgents_proposals::{Draft as ProposalDraft, Proposal, ProposalList};
use kgents_stats::{CallList, Stats};
use kgents_status::Status as MeshStatus;
use kgents_types::admin::queries;
use kgents_types::validate::invalid;
use kgents_types::{AdminCall, AdminOperation, AdminRoute, Failure, TypedOperation};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::monitor::{
    BudgetList, CallRecords, Found as EventList, Member, StoppedRequest, TrailChunk, TrailFileList,
    Why,
};
use crate::retention::{ErasureRequest, ErasureResponse, HoldList, NewHold};
use crate::review::access::{AccessQuestion, AccessReport, GrantChange, NewGrant};
use crate::review::access::{ReadmittedUser, RemovedUser, UserToReadmit, UserToRemove};
use crate::review::access::{ResumeRequest, ResumedAccess};
use crate::review::policies::Explanation as PolicyExplanation;
use crate::review::warnings::{PolicyCheck, PolicyWarnings};
use crate::review::{PolicyList, ProposalComment, ReplayRequest, Replayed};

/// An empty object.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(extend("properties" = {}))]
pub struct Empty {}

/// How much the mesh logs.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogSettings {
    /// The level of kgents's own log lines.
    pub level: kgents_logging::LogLevel,
}

/// An agent after an operator's action.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AgentState {
    /// Its name in this mesh.
    pub name: String,
    /// Whether it is paused.
    pub paused: bool,
}

/// A pheromone that was withdrawn.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WithdrawnPheromone {
    /// The id that it had.
    pub id: String,
    /// Its type.
    #[serde(rename = "type")]
    pub kind: String,
    /// The target agent; null for a broadcast.
    pub target: Option<String>,
}

/// The body of `POST /v1/agents/{id}/retire`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Retirement {
    /// Whether the next agent of this name gets the grants, keys, sidecars, pins, approvals, tasks and
    /// feedback.
    pub keep_access: bool,
    /// In Kubernetes, the namespace to reserve the name for; otherwise any agent may take it.
    pub to_namespace: Option<String>,
}

/// The effects of an agent's removal. Only an administrator gets those beyond its sidecars.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct EndedAccess {
    /// The ids of the grants, policies and API keys that were revoked, and `identity:NAME` for the
    /// join tokens and SVIDs of its sidecars.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<String>,
    /// The policies and routing examples that still name the agent, and any failure to revoke.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// Adds the schema of a body to a generator, and returns a reference to it.
pub type SchemaSource = fn(&mut SchemaGenerator) -> Schema;

/// An operation's route, with the schemas of its request body and its response.
pub type Description = (AdminRoute, Option<SchemaSource>, SchemaSource);

/// Turns rows of the table into a list of [`Description`]s. Their body types must be in scope.
#[macro_export]
macro_rules! describe {
    ($enum:ident; $(
        #[doc = $summary:literal]
        $name:ident: $method:literal $path:literal $(($parameter:literal))?
        $(query $query:ident)? $(body $body:ident)? -> $response:ty,
        $kind:ident $(needs $action:literal)? $(fails $failures:tt)?;
    )*) => {
        vec![$((
            $enum::$name.route(),
            [$(SchemaGenerator::subschema_for::<$body> as $crate::api::SchemaSource)?]
                .into_iter()
                .next(),
            SchemaGenerator::subschema_for::<$response> as $crate::api::SchemaSource,
        )),*]
    };
}

/// Describes every [`AdminOperation`].
pub fn descriptions() -> Vec<Description> {
    kgents_types::admin_operations!(describe)
}

macro_rules! types {
    ($enum:ident; $(
        #[doc = $summary:literal]
        $name:ident: $method:literal $path:literal $(($parameter:literal))?
        $(query $query:ident)? $(body $body:ident)? -> $response:ty,
        $kind:ident $(needs $action:literal)? $(fails $failures:tt)?;
    )*) => {$(
        #[doc = $summary]
        pub struct $name;

        #[allow(unused_parens, reason = "the parentheses are `()` for a row without a request")]
        impl TypedOperation for $name {
            const ROUTE: AdminRoute = $enum::$name.route();
            type Request = ($(queries::$query)? $($body)?);
            type Response = $response;

            fn request(_call: &AdminCall) -> Result<Self::Request, Failure> {
                let request = ($(queries::$query::parse(&_call.query)?)? $(body::<$body>(_call)?)?);
                Ok(request)
            }
        }
    )*};
}

kgents_types::admin_operations!(types);

/// Returns the action on the mesh that an operation needs, or `None` if its handler authorizes it.
pub fn required_action(route: &AdminRoute) -> Result<Option<Action>, Failure> {
    let find = |name| {
        Action::ALL
            .iter()
            .copied()
            .find(|action| action.name() == name)
    };
    let action = route.action.map(|name| find(name).ok_or_else(|| bug()));
    action.transpose()
}

/// Parses a request's JSON body. An absent body is `{}`.
fn body<T: DeserializeOwned>(call: &AdminCall) -> Result<T, Failure> {
    let bytes = call
        .body
        .as_ref()
        .map_or(&b"{}"[..], |body| body.as_bytes());
    serde_json::from_slice(bytes).map_err(|error| {
        invalid(format!(
            "invalid body: {}",
            kgents_types::json::clip(&error.to_string(), 400)
        ))
    })
}
