//! The first use of a conversation's id, which makes the id its caller's at every agent.
//!
//! It is stored as a conversation with an agent of the name `*`, so it expires like any other. It is
//! derived from the first record of the id, and is therefore not in the audit log.
//!
//! It decides only who may bring the id to a further agent. A caller who has a record at an agent
//! keeps that conversation, because agents may generate one id for several callers.

use super::{MCP_SESSION, TaskOwner, holders_of};
use crate::Catalog;
use kgents_types::Failure;

/// The key of first uses, stored in the `caller` field of [`TaskOwner`].
pub const FIRST_USES: &str = "context/*";

impl TaskOwner {
    /// Whether this is the result of [`Self::first_use`].
    pub fn is_first_use(&self) -> bool {
        self.caller == FIRST_USES
    }

    /// The record to keep if this is the first of its id. `None` unless it proves a conversation's owner.
    pub fn first_use(&self) -> Option<Self> {
        let is_conversation =
            !self.is_task() && self.holder.is_none() && !self.task.starts_with(MCP_SESSION);
        (is_conversation && !self.is_unverified).then(|| Self {
            on_behalf_of: self.on_behalf_of.clone(),
            request: self.request.clone(),
            ..Self::new(self.agent.clone(), self.task.clone(), FIRST_USES.to_owned())
        })
    }
}

/// Whether the id's first use, if there is one, allows the new conversation record `claim`.
///
/// # Errors
/// As [`Catalog::records`].
pub fn allows(catalog: &(impl Catalog + ?Sized), claim: &TaskOwner) -> Result<bool, Failure> {
    // After a rollback there can be a second row. The earlier release wrote it first, and it sorts last.
    match catalog.records(FIRST_USES, &claim.task)?.last() {
        Some(first) => decide(first, claim, |caller| {
            Ok(catalog.records(&holders_of(caller), &claim.task)?.pop())
        }),
        None => Ok(true),
    }
}

/// `holder_of` returns a caller's holder record, which exists once an agent has answered her in the
/// conversation.
fn decide(
    first: &TaskOwner,
    claim: &TaskOwner,
    holder_of: impl Fn(&str) -> Result<Option<TaskOwner>, Failure>,
) -> Result<bool, Failure> {
    if first.is_for(&claim.agent) {
        return Ok(true);
    }
    let origin = claim.on_behalf_of.as_deref();
    let origin = origin.filter(|origin| first.is_for(origin));
    // An id that an agent has chosen for a caller is open to that agent, and to others that act for
    // her, until it reaches her.
    if let Some(begun_for) = &first.on_behalf_of
        && (origin.is_some() || first.belongs_to(&claim.agent))
        && holder_of(begun_for)?.is_none()
    {
        return Ok(true);
    }
    // The chain of a request does not name an id that an agent has generated during that request.
    let (Some(origin), Some(_)) = (origin, &claim.request) else {
        return Ok(false);
    };
    Ok(claim.request == first.request
        || holder_of(origin)?.is_some_and(|holder| holder.request == claim.request))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The record of `owner`, or of an agent that acts for a caller in a request.
    fn record(owner: &str, chain: Option<(&str, &str)>) -> TaskOwner {
        TaskOwner {
            on_behalf_of: chain.map(|(origin, _)| origin.to_owned()),
            request: chain.map(|(_, request)| request.to_owned()),
            ..TaskOwner::of_conversation("hotels", "trip", owner.to_owned()).unwrap()
        }
    }

    /// Which of the usual claims `first` allows, if ada got the id in the request `answered`.
    fn allowed(first: &TaskOwner, answered: Option<&str>) -> Vec<&'static str> {
        let holder_of = |caller: &str| {
            let request = answered.filter(|_| caller == "ada");
            Ok(request.map(|request| record("ada", Some(("ada", request)))))
        };
        let claims = [
            ("ada", record("ada", None)),
            ("bob", record("bob", None)),
            ("planner", record("planner", None)),
            ("first request", record("helper", Some(("ada", "r1")))),
            ("later request", record("helper", Some(("ada", "r2")))),
            ("for bob", record("helper", Some(("bob", "r1")))),
        ];
        let allowed = claims
            .iter()
            .filter(|(_, claim)| decide(first, claim, holder_of).unwrap());
        allowed.map(|(name, _)| *name).collect()
    }

    #[test]
    fn a_callers_id_is_open_to_her_and_to_the_request_that_generated_it() {
        let first = record("ada", None).first_use().unwrap();
        assert_eq!(allowed(&first, None), ["ada"]);
        assert_eq!(allowed(&first, Some("r1")), ["ada", "first request"]);
        assert_eq!(allowed(&first.tombstone().unwrap(), None), ["ada"]);
    }

    #[test]
    fn an_id_that_an_agent_chose_for_a_caller_is_hers_once_it_reaches_her() {
        let first = record("planner", Some(("ada", "r1"))).first_use().unwrap();
        assert_eq!(
            allowed(&first, None),
            ["ada", "planner", "first request", "later request"]
        );
        assert_eq!(allowed(&first, Some("r1")), ["ada", "first request"]);
    }

    #[test]
    fn tasks_sessions_and_unverified_records_take_no_id() {
        let task = TaskOwner::new("hotels".into(), "trip".into(), "ada".into());
        let session = TaskOwner::of_conversation("files", "mcp-session/1", "ada".into()).unwrap();
        let unverified = TaskOwner {
            is_unverified: true,
            ..record("ada", None)
        };
        for record in [task, session, unverified.tombstone().unwrap(), unverified] {
            assert_eq!(record.first_use(), None);
        }
    }
}
