//! The query parameters of admin operations.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::Failure;
use crate::validate::invalid;

/// A query parameter, as the codec checks it and OpenAPI describes it.
#[derive(Clone, Copy, Debug)]
pub struct Parameter {
    /// Its name.
    pub name: &'static str,
    /// Its meaning.
    pub description: &'static str,
    /// Its type in JSON Schema.
    pub json_type: &'static str,
    /// Whether a request must have it.
    pub is_required: bool,
}

/// The type of a parameter.
trait Value: Sized {
    const JSON_TYPE: &'static str = "string";
    const IS_REQUIRED: bool = false;

    fn parse(name: &str, text: Option<&String>) -> Result<Self, Failure>;
}

/// An absent value is empty. The handler refuses that, with an example of a valid one.
impl Value for String {
    const IS_REQUIRED: bool = true;

    fn parse(_: &str, text: Option<&String>) -> Result<Self, Failure> {
        Ok(text.cloned().unwrap_or_default())
    }
}

impl Value for Option<String> {
    fn parse(_: &str, text: Option<&String>) -> Result<Self, Failure> {
        Ok(text.cloned())
    }
}

impl Value for Option<u64> {
    const JSON_TYPE: &'static str = "integer";

    fn parse(name: &str, text: Option<&String>) -> Result<Self, Failure> {
        let parsed = text.map(|text| text.parse()).transpose();
        parsed.map_err(|_| invalid(format!("`{name}` must be a whole number")))
    }
}

impl Value for Option<bool> {
    const JSON_TYPE: &'static str = "boolean";

    fn parse(name: &str, text: Option<&String>) -> Result<Self, Failure> {
        let parsed = text.map(|text| text.parse()).transpose();
        parsed.map_err(|_| invalid(format!("`{name}` must be true or false")))
    }
}

macro_rules! queries {
    ($(#[doc = $about:literal] $name:ident {
        $(#[doc = $description:literal] $field:ident: $type:ty,)*
    })*) => {$(
        #[doc = $about]
        #[derive(Clone, Debug, Default, Serialize)]
        pub struct $name {
            $(#[doc = $description] pub $field: $type,)*
        }

        impl $name {
            /// Its parameters.
            pub const PARAMETERS: &[Parameter] = &[$(Parameter {
                name: stringify!($field),
                description: $description.trim_ascii(),
                json_type: <$type as Value>::JSON_TYPE,
                is_required: <$type as Value>::IS_REQUIRED,
            }),*];

            /// Parses the parameters of a request. Fails if one is not of its type.
            pub fn parse(query: &BTreeMap<String, String>) -> Result<Self, Failure> {
                Ok(Self {
                    $($field: Value::parse(stringify!($field), query.get(stringify!($field)))?,)*
                })
            }
        }
    )*};
}

queries! {
    /// Selects a cluster.
    ClusterQuery {
        /// The cluster that answers; default this one
        cluster: Option<String>,
    }
    /// Selects a page of the users' default budgets.
    BudgetQuery {
        /// List the default budgets whose accounts follow this name, instead of the fullest; start with `users/`
        after: Option<String>,
    }
    /// Selects audit events.
    EventQuery {
        /// The first day, such as 2025-12-01
        start: Option<String>,
        /// The last day
        end: Option<String>,
        /// The IANA time zone of dates; default UTC
        tz: Option<String>,
        /// Only calls by this caller, or by agents on behalf of this user
        caller: Option<String>,
        /// Only calls to this target
        target: Option<String>,
        /// `allowed`, `denied` or `failed`
        outcome: Option<String>,
        /// Only events of this A2A task
        task: Option<String>,
        /// Only events with this trace id
        trace: Option<String>,
        /// Only events of this data subject
        subject: Option<String>,
        /// Only these action types, separated by commas
        action: Option<String>,
        /// Only calls of this tool
        tool: Option<String>,
        /// Only calls with the API key of this id
        key: Option<String>,
        /// The `next` of an earlier response, to get only newer events
        after: Option<u64>,
        /// The maximum number of events; default 100, at most 1000
        limit: Option<u64>,
    }
    /// Selects and groups the calls to sum up.
    StatsQuery {
        /// The start: a duration before now such as `90m` or `7d`, `today`, a date or an RFC 3339 time; default `24h`
        since: Option<String>,
        /// The end, in the same forms; a date includes its day; default now
        until: Option<String>,
        /// The IANA time zone of dates; default UTC
        tz: Option<String>,
        /// Only calls that this caller made itself, by name or SPIFFE ID
        caller: Option<String>,
        /// Only calls of the requests that this caller began, by name or SPIFFE ID
        user: Option<String>,
        /// Only calls of the requests that this group's members began
        group: Option<String>,
        /// Only calls of this agent or MCP server
        agent: Option<String>,
        /// Only calls of this MCP tool, by its name at the server
        tool: Option<String>,
        /// Only calls of this model
        model: Option<String>,
        /// The cluster that answers; default this one
        cluster: Option<String>,
        /// What makes a row: `caller`, `user`, `group`, `agent`, `tool` or `model`, or several with commas; default no rows
        by: Option<String>,
        /// The order of the rows: `calls`, `failures`, `tokens` or `cost`; default `calls`
        sort: Option<String>,
        /// The maximum number of rows; default 100, at most 5000
        limit: Option<u64>,
        /// The length of a step in a series, such as `1h` or `1d`; default one that gives at most 200 steps
        step: Option<String>,
        /// Whether each row gets a series too; default false
        series: Option<bool>,
    }
    /// Selects the calls to list.
    CallQuery {
        /// The start: a duration before now such as `90m` or `7d`, `today`, a date or an RFC 3339 time; default `24h`
        since: Option<String>,
        /// The end, in the same forms; a date includes its day; default now
        until: Option<String>,
        /// The IANA time zone of dates; default UTC
        tz: Option<String>,
        /// Only calls that this caller made itself, by name or SPIFFE ID
        caller: Option<String>,
        /// Only calls of the requests that this caller began, by name or SPIFFE ID
        user: Option<String>,
        /// Only calls of the requests that this group's members began
        group: Option<String>,
        /// Only calls of this agent or MCP server
        agent: Option<String>,
        /// Only calls of this MCP tool, by its name at the server
        tool: Option<String>,
        /// Only calls of this model
        model: Option<String>,
        /// The cluster that answers; default this one
        cluster: Option<String>,
        /// `allowed`, `denied` or `failed`
        outcome: Option<String>,
        /// Whether to list only the first call of each request; default false
        first_only: Option<bool>,
        /// The `older` of an earlier response, to get the next page
        before: Option<u64>,
        /// The maximum number of calls; default 50, at most 500
        limit: Option<u64>,
    }
    /// Selects the request to explain.
    WhyQuery {
        /// An event's name, a trace id or a task id; default the caller's last failure
        id: Option<String>,
    }
    /// Selects the records of calls.
    CallRecordQuery {
        /// The names of events, separated by commas
        events: String,
    }
    /// Selects a part of a file of the audit trail.
    TrailFileQuery {
        /// The cluster that answers; default this one
        cluster: Option<String>,
        /// The first byte to read; default 0
        offset: Option<u64>,
    }
    /// The settings of a compliance report.
    ReportQuery {
        /// The first day, such as 2025-12-01
        start: String,
        /// The last day
        end: String,
        /// The IANA time zone of dates; default UTC
        tz: Option<String>,
        /// The prefix of the data classes and regions to check; default `eu`
        residency: Option<String>,
        /// Whether to verify the records that an earlier report has verified; default false
        verify_all: Option<bool>,
    }
    /// Selects approvals.
    ApprovalQuery {
        /// `pending`, `approved`, `used`, `denied`, `expired` or `cancelled`
        status: Option<String>,
    }
}
