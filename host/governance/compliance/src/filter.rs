//! Selects events.

use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_types::caller::{
    CallerId, CallerName, CallerRef, KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT, PrincipalKind,
    USER_ACCOUNT_PREFIX, display_path,
};

use crate::period::Period;
use crate::trails::Row;

/// Selects the records of one caller, by any name that a person may give for it.
#[derive(Clone, Debug)]
pub struct CallerFilter {
    /// Records also have texts that are not a caller's name, such as the nucleus's ID.
    text: String,
    name: Option<CallerName>,
    prefixes: Vec<String>,
    /// The users whose email address the text is, though their IDs do not show it.
    logins: Vec<CallerId>,
}

impl CallerFilter {
    /// Creates a filter. `prefixes` are those of the mesh's issuers. The usual ones are added,
    /// since a record can be older than the mesh's settings.
    pub fn new(text: &str, prefixes: &[&str]) -> Self {
        let usual = [KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT];
        let missing = usual.into_iter().filter(|usual| !prefixes.contains(usual));
        let prefixes = prefixes.iter().copied().chain(missing);
        Self {
            text: text.to_owned(),
            name: text.parse().ok(),
            prefixes: prefixes.map(str::to_owned).collect(),
            logins: Vec::new(),
        }
    }

    /// Also selects these users, who have logged in with the filter's email address.
    #[must_use]
    pub fn with_logins(self, logins: Vec<CallerId>) -> Self {
        Self { logins, ..self }
    }

    /// Whether it selects the caller with this SPIFFE ID, or with this name if it has no ID.
    pub fn matches(&self, id: &str) -> bool {
        if id == self.text || self.logins.iter().any(|login| login.as_str() == id) {
            return true;
        }
        let (Some(name), Some(caller)) = (&self.name, CallerRef::of(id)) else {
            return false;
        };
        let prefixes: Vec<&str> = self.prefixes.iter().map(String::as_str).collect();
        name.matches(caller, &prefixes)
    }

    /// Whether it selects an event's caller, or the user for whom an agent made the call.
    fn matches_event(&self, event: &AgentAuditEvent) -> bool {
        let caller = &event.spec.agent;
        // The nucleus records each call of a user itself, so a sidecar's claim can only add false ones.
        let is_claimed_user = event.metadata.caller_unverified
            && CallerRef::of(&caller.svid).is_some_and(|id| id.kind() == PrincipalKind::User);
        let made_it = !is_claimed_user && (self.text == caller.name || self.matches(&caller.svid));
        let served = event.served_user();
        made_it || served.is_some_and(|user| self.matches(&user.svid))
    }

    /// Whether it selects an event's target: as recorded, as shown to people, or by the name of the
    /// caller that it is, or whose default account it is.
    fn matches_target(&self, target: &str) -> bool {
        if self.matches(target) || display_path(target) == self.text {
            return true;
        }
        // Accounts have no trust domain, so any will do.
        target
            .strip_prefix(USER_ACCOUNT_PREFIX)
            .and_then(|name| CallerId::new("any", PrincipalKind::User, name).ok())
            .is_some_and(|user| self.matches(user.as_str()))
    }
}

/// An event filter. An event must match every field that is set.
#[derive(Clone, Debug)]
pub struct Filter {
    /// The period in which the event began.
    pub period: Period,
    /// Its caller, or the user for whom an agent made the call.
    pub caller: Option<CallerFilter>,
    /// The id of the API key that it used, created or revoked.
    pub key: Option<String>,
    /// Its target, which can be a caller.
    pub target: Option<CallerFilter>,
    /// Its MCP tool, by the name at the server.
    pub tool: Option<String>,
    /// How it ended.
    pub outcome: Option<DecisionOutcome>,
    /// Its task.
    pub task: Option<String>,
    /// Its trace id.
    pub trace: Option<String>,
    /// The pseudonym of its data subject.
    pub subject: Option<String>,
    /// Its action type, as stored or as shown; any if empty.
    pub actions: Vec<String>,
}

impl Filter {
    /// All events of a period.
    pub const fn of(period: Period) -> Self {
        Self {
            period,
            caller: None,
            key: None,
            target: None,
            tool: None,
            outcome: None,
            task: None,
            trace: None,
            subject: None,
            actions: Vec::new(),
        }
    }

    /// Whether the event matches.
    pub fn matches(&self, row: &Row<'_>) -> bool {
        let spec = &row.event.spec;
        self.caller
            .as_ref()
            .is_none_or(|caller| caller.matches_event(row.event))
            && self
                .target
                .as_ref()
                .is_none_or(|target| target.matches_target(&spec.action.target))
            && self
                .outcome
                .is_none_or(|outcome| outcome == spec.decision.outcome)
            && self.key.as_ref().is_none_or(|key| {
                row.event.metadata.api_key.as_ref() == Some(key) || *key == spec.action.target
            })
            && (self.subject.is_none() || self.subject == spec.processing.subject)
            && (self.actions.is_empty()
                || self.actions.iter().any(|kind| {
                    kind.eq_ignore_ascii_case(spec.action.kind.as_str())
                        || kind.eq_ignore_ascii_case(spec.action.shown_type())
                }))
            && (self.tool.is_none() || self.tool == spec.action.tool)
            && (self.task.is_none() || self.task == spec.processing.task)
            && self
                .trace
                .as_ref()
                .is_none_or(|trace| trace.eq_ignore_ascii_case(&spec.trace.trace_id))
            && self.period.has(self.period.day_of(row.time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_found_as_it_is_shown() {
        let user = "spiffe://m/users/ada_40example.com";
        let account = "users/ada_40example.com";
        for (typed, target, is_match) in [
            ("ada@example.com", user, true),
            ("spiffe://m/users/ada@example.com", user, true),
            ("bob@example.com", user, false),
            ("users/ada@example.com", account, true),
            ("Ada@example.com", account, true),
            ("Budget/ada@example.com", "Budget/ada_40example.com", true),
            ("echo", "echo", true),
            ("echo", "Policy/echo", false),
        ] {
            let filter = CallerFilter::new(typed, &[]);
            assert_eq!(filter.matches_target(target), is_match, "{typed} {target}");
        }
    }

    #[test]
    fn a_caller_is_found_by_the_name_that_people_know() {
        for (typed, path, is_match) in [
            ("ada@example.com", "users/ada_40example.com", true),
            ("Ada@Example.com", "users/ada_40example.com", true),
            ("ada@example.com", "users/corp.ada_40example.com", true),
            ("ada@example.com", "users/k8s.ada_40example.com", true),
            ("corp.ada@example.com", "users/ada_40example.com", false),
            ("ada_40example.com", "users/ada_40example.com", true),
            ("ada", "users/corp.ada", false),
            ("planner", "agents/planner", true),
            ("spiffe://m/nucleus", "nucleus", true),
        ] {
            let filter = CallerFilter::new(typed, &["corp."]);
            let id = format!("spiffe://m/{path}");
            assert_eq!(filter.matches(&id), is_match, "{typed} {path}");
        }
    }
}
