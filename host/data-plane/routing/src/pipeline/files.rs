//! Refuses a message whose agent does not accept its files.
//!
//! `eligibility` keeps such an agent from the router, so that another one can take the message. A name
//! or a rule still chooses it, because attaching a file must not get a message past a rule.

use super::{Routed, Routing};
use kgents_codecs::card::media_type::UNKNOWN;
use kgents_ports::RouteRequest;
use kgents_ports::principal::Principal;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;

/// How many media types a reason names.
const NAMED_MAX: usize = 3;

impl Routing {
    /// Completes a decision that has found no agent for a message with files.
    ///
    /// # Errors
    /// `ContentType` if the text alone has an agent, which does not accept a file.
    pub(super) async fn explain_miss(
        self: Arc<Self>,
        principal: &Principal,
        request: &RouteRequest<'_>,
        mut routed: Routed,
    ) -> Result<Routed, Failure> {
        let text_alone = RouteRequest {
            files: &[],
            event: "",
            ..*request
        };
        check(&self.resolve(principal, &text_alone).await?, request.files)?;
        let named = request.files.iter().take(NAMED_MAX);
        let named: Vec<String> = named.map(|file| format!("`{file}`")).collect();
        routed.decision.reason = format!(
            "{}; only agents that accept files of the type {} were candidates",
            routed.decision.reason,
            named.join(" and ")
        );
        Ok(routed)
    }
}

/// Fails if the chosen agent does not accept one of the files.
pub(super) fn check(routed: &Routed, files: &[String]) -> Result<(), Failure> {
    let Some(agent) = &routed.agent else {
        return Ok(());
    };
    let Some(file) = agent.card.unaccepted(files) else {
        return Ok(());
    };
    let name = &agent.name;
    tracing::debug!(
        agent = name,
        "refusing a message whose agent does not accept its file"
    );
    let message =
        format!("the agent for this message, `{name}`, does not accept files of the type `{file}`");
    let hint = if agent.card.is_server() {
        "send the message without the file, or call a tool with it as an argument"
    } else if file == UNKNOWN {
        "set the file's `mediaType`, or send the message without the file"
    } else {
        "send the message without the file, or add the type to the input modes on the agent's card"
    };
    Err(Failure::new(FailureKind::ContentType, message).hint(hint))
}
