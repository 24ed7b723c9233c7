//! What a response's headers tell besides its route.

/// The facts about a request's response.
#[derive(Default)]
pub struct ReplyFacts {
    /// The agents that did not respond to a fan-out request.
    pub(crate) missing: Vec<String>,
    /// The A2A extensions that the agent activated.
    pub(crate) extensions: Option<String>,
    /// Further response headers of a model call.
    pub headers: Vec<(String, String)>,
}
