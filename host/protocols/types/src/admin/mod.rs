//! The operations of the REST API, which `table` declares.

pub mod queries;
mod table;

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::action_type::ActionType;
use crate::payload::Payload;
use crate::{Failure, FailureKind};

/// A request for an [`AdminOperation`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AdminCall {
    /// The requested operation.
    pub operation: AdminOperation,
    /// The path's `{id}`; empty if it has none.
    pub id: String,
    /// The query's parameters.
    pub query: BTreeMap<String, String>,
    /// The body of a POST.
    pub body: Option<Payload>,
}

impl AdminCall {
    /// A request with this body and no parameters.
    #[must_use]
    pub fn new(operation: AdminOperation, body: Option<Payload>) -> Self {
        Self {
            operation,
            id: String::new(),
            query: BTreeMap::new(),
            body,
        }
    }
}

/// The HTTP route, permission and audit metadata of an operation.
#[derive(Clone, Copy, Debug)]
pub struct AdminRoute {
    /// The operation's name in audit events and metrics.
    pub name: &'static str,
    /// The HTTP method.
    pub method: &'static str,
    /// The path, with its parameter in braces.
    pub path: &'static str,
    /// The meaning of the path's parameter; empty if there is none.
    pub parameter: &'static str,
    /// The action type in audit events.
    pub kind: &'static ActionType,
    /// The Cedar action on the mesh that the caller needs; `None` if the handler authorizes.
    pub action: Option<&'static str>,
    /// Its query parameters.
    pub query: &'static [queries::Parameter],
    /// The failures that are particular to it.
    pub failures: &'static [FailureKind],
    /// A one-line summary.
    pub summary: &'static str,
}

impl AdminRoute {
    /// Returns the path before and after its parameter, if it has one.
    #[must_use]
    pub fn split_path(&self) -> Option<(&'static str, &'static str)> {
        let (before, rest) = self.path.split_once('{')?;
        Some((before, rest.split_once('}')?.1))
    }
}

/// An operation of the table as a type, for its handler and its clients.
pub trait TypedOperation {
    /// Its route.
    const ROUTE: AdminRoute;
    /// The body of a POST, otherwise the query; `()` if there is none.
    type Request: Serialize;
    /// The body of a successful response.
    type Response: Serialize + DeserializeOwned;

    /// Parses the request of a call.
    fn request(call: &AdminCall) -> Result<Self::Request, Failure>;
}

/// Expands to its first argument: the value of an optional column, or else its default.
macro_rules! given {
    ($value:expr $(, $default:expr)?) => {
        $value
    };
}

macro_rules! routes {
    ($enum:ident; $(
        #[doc = $summary:literal]
        $name:ident: $method:literal $path:literal $(($parameter:literal))?
        $(query $query:ident)? $(body $body:ident)? -> $response:ty,
        $kind:ident $(needs $action:literal)? $(fails [$($failure:ident),*])?;
    )*) => {
        /// An operation of the table.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum $enum {
            $(#[doc = $summary] $name,)*
        }

        impl $enum {
            /// Every operation.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the operation's route.
            #[must_use]
            pub const fn route(self) -> AdminRoute {
                match self {
                    $(Self::$name => const { AdminRoute {
                        name: stringify!($name),
                        method: $method,
                        path: $path,
                        parameter: concat!($($parameter)?),
                        kind: &ActionType::$kind,
                        action: given!($(Some($action),)? None),
                        query: given!($(queries::$query::PARAMETERS,)? &[]),
                        failures: &[$($(FailureKind::$failure),*)?],
                        summary: $summary.trim_ascii(),
                    } },)*
                }
            }
        }
    };
}

crate::admin_operations!(routes);
crate::nucleus_operations!(routes);
