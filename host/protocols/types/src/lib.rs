//! The types that pass between the codecs and the exchange: the request ([`Call`]), and its
//! result ([`Payload`] or [`Failure`], with a [`ReplyHead`]). They are independent of the binding
//! that a caller used. No I/O, no clock, no randomness; builds for WebAssembly.
//!
//! Invariants: a [`Payload`] is valid JSON, and keeps the bytes it was received as. The serialised
//! form of a [`Call`] is the wire format between a gateway and its nucleus. No input causes a panic.

mod action_type;
pub mod admin;
pub mod artifact;
pub mod audit;
mod call;
pub mod cause;
mod error_chain;
pub mod error_codes;
mod failure;
pub mod fault;
mod feedback;
mod forwarding;
mod inference;
pub mod json;
pub mod login;
mod mask;
mod mcp;
#[doc(hidden)]
pub mod open_enum;
pub mod origin;
mod payload;
mod protocol;
pub mod push;
pub mod resources;
pub mod result_metadata;
pub mod slug;
pub mod spelling;
mod task;
pub mod validate;

pub use kgents_caller as caller;

pub use admin::{AdminCall, AdminOperation, AdminRoute, NucleusOperation, TypedOperation};
pub use call::{
    Call, DATA_CLASS_HEADER, Message, Operation, PheromoneDraft, Registration, ReplyHead,
    RouteCall, SUBJECT_HEADER, SenseFilter, TOOL_CALL_HEADER, Target,
};
pub use cause::Cause;
pub use error_chain::error_chain;
pub use failure::{AgentError, Failure, FailureKind, ProviderError};
pub use feedback::{FeedbackDraft, Verdict};
pub use inference::{InferenceApi, InferenceCall};
pub use mcp::McpCall;
pub use payload::{Dialect, Payload};
pub use protocol::{A2A_VERSION, A2A_VERSION_OLD, Binding};
pub use push::{PushNotification, PushTarget};
pub use result_metadata::ResultMetadata;
pub use slug::{is_label, slug};
pub use task::{
    APPROVAL_TASK_PREFIX, APPROVAL_WAIT_MS, PushCall, PushVerb, TASKS_MAX, TaskCall, TaskList,
    TaskState, approval_of_task,
};
