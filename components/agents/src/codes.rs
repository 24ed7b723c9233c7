//! The closed sets that WIT passes as strings. Each has the values that this decider tells apart.

use crate::bindings::explaining::{Call, Routing};

/// Declares an enum with a case for each listed text, and `Other` for any other text.
macro_rules! codes {
    ($(#[$meta:meta])* $name:ident { $($variant:ident = $text:literal,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $name {
            $($variant,)*
            Other,
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)*
                    _ => Self::Other,
                }
            }
        }

        impl $name {
            /// The text in WIT; `None` for `Other`.
            #[allow(dead_code, reason = "only some of the sets are sent back to the host")]
            pub(crate) const fn name(self) -> Option<&'static str> {
                match self {
                    $(Self::$variant => Some($text),)*
                    Self::Other => None,
                }
            }
        }
    };
}

codes! {
    /// An audit event's action type.
    ActionType {
        Invoke = "INVOKE",
        Infer = "INFER",
        HoldCall = "HOLD_CALL",
        Register = "REGISTER",
        Remove = "REMOVE",
    }
}

codes! {
    /// The error code of a denial or a failure.
    Reason {
        Denied = "DENIED",
        RateLimited = "RATE_LIMITED",
        UnknownAgent = "UNKNOWN_AGENT",
        Unreachable = "UNREACHABLE",
        TimedOut = "TIMED_OUT",
        Cancelled = "CANCELLED",
        TaskFailed = "TASK_FAILED",
        ToolError = "TOOL_ERROR",
        InvalidAgentResponse = "INVALID_AGENT_RESPONSE",
        Unauthenticated = "UNAUTHENTICATED",
        NobodyFound = "NOBODY_FOUND",
        BudgetExhausted = "BUDGET_EXHAUSTED",
        LoopDetected = "LOOP_DETECTED",
        Unavailable = "UNAVAILABLE",
        InternalError = "INTERNAL_ERROR",
        AgentError = "AGENT_ERROR",
        InvalidParams = "INVALID_PARAMS",
        TaskNotFound = "TASK_NOT_FOUND",
        UnsupportedOperation = "UNSUPPORTED_OPERATION",
    }
}

codes! {
    /// The underlying cause of a failure.
    Cause {
        NameNotResolved = "NAME_NOT_RESOLVED",
        ConnectionRefused = "CONNECTION_REFUSED",
        NoRoute = "NO_ROUTE",
        ConnectionClosed = "CONNECTION_CLOSED",
        AddressNotAllowed = "ADDRESS_NOT_ALLOWED",
        ProxyFailed = "PROXY_FAILED",
        CertificateUntrusted = "CERTIFICATE_UNTRUSTED",
        CertificateExpired = "CERTIFICATE_EXPIRED",
        CertificateWrongName = "CERTIFICATE_WRONG_NAME",
        CaFileUnusable = "CA_FILE_UNUSABLE",
        TlsNotServed = "TLS_NOT_SERVED",
        TlsRequired = "TLS_REQUIRED",
        TlsFailed = "TLS_FAILED",
        WrongPath = "WRONG_PATH",
        WrongProtocol = "WRONG_PROTOCOL",
        CredentialsRejected = "CREDENTIALS_REJECTED",
        AuthorizationServerFailed = "AUTHORIZATION_SERVER_FAILED",
        SecretMissing = "SECRET_MISSING",
        ProgramNotStarted = "PROGRAM_NOT_STARTED",
        ProgramExited = "PROGRAM_EXITED",
        Paused = "PAUSED",
        SidecarRefused = "SIDECAR_REFUSED",
        Panic = "PANIC",
    }
}

codes! {
    /// The stage of routing that chose a call's target.
    RoutingMethod {
        Exact = "exact",
        Rule = "rule",
        Conversation = "conversation",
        Cache = "cache",
        Similar = "similar",
        Classifier = "classifier",
        Search = "search",
        Fallback = "fallback",
        Federated = "federated",
    }
}

codes! {
    /// An action of the Cedar schema.
    PolicyAction {
        List = "list",
        Route = "route",
        Invoke = "invoke",
        ReadTask = "read-task",
        CancelTask = "cancel-task",
        ActAlone = "act-alone",
        Infer = "infer",
    }
}

impl Call {
    pub(crate) fn kind(&self) -> ActionType {
        self.kind.as_str().into()
    }

    pub(crate) fn reason(&self) -> Reason {
        self.reason.as_str().into()
    }

    pub(crate) fn cause(&self) -> Cause {
        self.cause.as_str().into()
    }

    pub(crate) fn denied_action(&self) -> PolicyAction {
        self.denied_action.as_str().into()
    }
}

impl Routing {
    pub(crate) fn method(&self) -> RoutingMethod {
        self.method.as_str().into()
    }
}
