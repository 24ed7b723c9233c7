//! Requests, response events and the [`Service`] trait, in the terms of the newest revision. A
//! server implements [`Service`] once; [`crate::modern`] and [`crate::legacy`] adapt it to each
//! client's revision.

use futures_util::stream::{self, BoxStream, StreamExt};

use crate::fault::Fault;
use crate::object::{Object, Raw};

/// The member of params and results in which protocol and applications leave remarks.
pub const META: &str = "_meta";
/// In `_meta`: the revision of a request.
pub const PROTOCOL_VERSION: &str = "io.modelcontextprotocol/protocolVersion";
/// In `_meta`: who asks.
pub const CLIENT_INFO: &str = "io.modelcontextprotocol/clientInfo";
/// In `_meta`: what whoever asks can do.
pub const CLIENT_CAPABILITIES: &str = "io.modelcontextprotocol/clientCapabilities";
/// In `_meta`: from which level on the client wants to read the log.
pub const LOG_LEVEL: &str = "io.modelcontextprotocol/logLevel";
/// In `_meta`: who answers.
pub const SERVER_INFO: &str = "io.modelcontextprotocol/serverInfo";
/// In `_meta`: which `subscriptions/listen` a notification belongs to.
pub const SUBSCRIPTION_ID: &str = "io.modelcontextprotocol/subscriptionId";
/// The extension by which long work is answered by a task.
pub const TASKS: &str = "io.modelcontextprotocol/tasks";
/// In a result: what kind it is.
pub const RESULT_TYPE: &str = "resultType";
/// A result that wants the client's answers before it goes on.
pub const INPUT_REQUIRED: &str = "input_required";

/// Levels of the log, the least urgent first.
const LEVELS: [&str; 8] = [
    "debug",
    "info",
    "notice",
    "warning",
    "error",
    "critical",
    "alert",
    "emergency",
];

/// Checks a level of the log that a client wants.
///
/// # Errors
/// `InvalidParams` where there is no such level.
pub fn level(wanted: &serde_json::value::RawValue) -> Result<Raw, Fault> {
    let text: Option<String> = serde_json::from_str(wanted.get()).ok();
    if text.is_some_and(|text| LEVELS.contains(&text.as_str())) {
        Ok(wanted.to_owned())
    } else {
        let levels = LEVELS.join(", ");
        Err(Fault::params(format!(
            "the log level must be one of {levels}"
        )))
    }
}

/// One request.
#[derive(Clone, Debug, Default)]
pub struct Ask {
    /// The method, such as `tools/call`.
    pub method: String,
    /// Its parameters, `_meta` among them without what stands in `client`.
    pub params: Object,
    /// Who asks.
    pub client: Client,
    /// Headers `Mcp-Param-*` that mirror arguments, as they came; names in lower case.
    pub mirrored: Vec<(String, String)>,
}

/// What a client tells of itself.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// What it can do: `elicitation`, `sampling`, `roots`, `extensions`.
    pub capabilities: Object,
    /// Name and version, if it tells.
    pub info: Option<Raw>,
    /// From which level on it wants the log; not at all where there is none.
    pub log_level: Option<Raw>,
    /// Tells it from others, for servers that keep something for each. Whose client it is
    /// stands before the last `/`; nothing does where nobody can tell.
    pub session: String,
    /// Whether it speaks an earlier revision, so that it can be asked at any moment.
    pub is_legacy: bool,
    /// Whether it has no stream of its own on which the server could ask it: then its calls
    /// bring that along.
    pub hears_in_calls: bool,
}

impl Client {
    /// The mesh itself where it stands for its callers, most of whom can be asked to fill in a
    /// form. Few can sample or have roots, and a server may have another way without those.
    #[must_use]
    pub fn askable() -> Self {
        let mut askable = Self::default();
        askable.capabilities.set("elicitation", &Object::default());
        askable
    }

    /// Whether it wants a line of the log that has this level. One of an earlier revision that has
    /// named none wants what the server chooses.
    pub(crate) fn wants_log(&self, level: Option<&str>) -> bool {
        let Some(wanted) = &self.log_level else {
            return self.is_legacy;
        };
        let urgency = |name: &str| LEVELS.iter().position(|level| *level == name);
        let wanted: Option<String> = serde_json::from_str(wanted.get()).ok();
        level.and_then(urgency) >= wanted.as_deref().and_then(urgency)
    }
}

/// A piece of an answer.
#[derive(Clone, Debug)]
pub enum Event {
    /// That the answer comes as a stream, whatever is in it: the first, if at all.
    Opened,
    /// Something about it while it is worked on, or what was subscribed to.
    Notification {
        /// Such as `notifications/progress`.
        method: String,
        /// About what.
        params: Object,
    },
    /// The end.
    End(Result<Object, Fault>),
}

/// An answer: notifications, then its end. Dropping it cancels the request.
pub type Events = BoxStream<'static, Event>;

/// What answers.
pub trait Service: Send + Sync {
    /// Answers one request.
    fn answer(&self, ask: Ask) -> Events;

    /// Ends what is kept for the client whose requests had this [`Client::session`]: it is gone,
    /// and nothing of it is under way any more.
    fn release(&self, _session: &str) {}
}

impl Ask {
    /// The remarks that came with it.
    #[must_use]
    pub fn meta(&self) -> Object {
        self.params.object(META)
    }

    /// The name of what it is about: a tool, a prompt, a resource's URI or a task.
    #[must_use]
    pub fn name(&self) -> Option<String> {
        self.params.text(name_member(&self.method)?)
    }
}

/// The member of params that names what a request is about.
#[must_use]
pub fn name_member(method: &str) -> Option<&'static str> {
    match method {
        "tools/call" | "prompts/get" => Some("name"),
        "resources/read" => Some("uri"),
        "tasks/get" | "tasks/update" | "tasks/cancel" => Some("taskId"),
        _ => None,
    }
}

/// An answer at once.
#[must_use]
pub fn once(outcome: Result<Object, Fault>) -> Events {
    stream::iter([Event::End(outcome)]).boxed()
}

/// An answer that has to be worked out, without notifications.
pub fn later<F>(working: F) -> Events
where
    F: Future<Output = Result<Object, Fault>> + Send + 'static,
{
    stream::once(async move { Event::End(working.await) }).boxed()
}
