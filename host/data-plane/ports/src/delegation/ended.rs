//! The cached facts of a call whose token is no longer valid.

use super::Hop;
use crate::principal::{Declarations, Principal};
use kgents_types::caller::PrincipalKind;

/// Why a token gives no rights.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum End {
    /// Its call or task has finished, so its agent may be doing background work.
    #[default]
    Finished,
    /// Its task was cancelled, is too old or cannot be checked, or another agent has presented it.
    Revoked,
    /// A task that led to it was cancelled.
    Cancelled,
    /// Its request was stopped.
    Stopped,
}

/// A call whose token gives no rights. Its restrictions still apply to calls that present the token.
#[derive(Clone, Debug, Default)]
pub struct Ended {
    /// Its request.
    pub request: String,
    /// Its event; empty if only its request is known.
    pub event: String,
    /// Its [`Hop::depth`], so that a loop of calls that do not wait is found too.
    pub depth: u32,
    /// The data classes and the subject of its request.
    pub declarations: Declarations,
    /// The user for whom it was made, whose `forbid`s still apply.
    pub user: Option<Principal>,
    /// Its [`Hop::has_user_limit`].
    pub has_user_limit: bool,
    /// Why it has ended.
    pub end: End,
}

impl Ended {
    /// The facts of `hop` that outlast it.
    pub fn of(hop: &Hop, end: End) -> Self {
        let user = hop.origin().and_then(|origin| match origin.kind() {
            PrincipalKind::User => Some(origin),
            _ => origin.former_user(),
        });
        Self {
            user: user.map(|user| match user.subject() {
                Some(_) => user.without_subject(),
                None => user.clone(),
            }),
            has_user_limit: hop.has_user_limit,
            request: hop.request.to_string(),
            event: hop.event.to_string(),
            depth: hop.depth,
            declarations: hop.declarations(),
            end,
        }
    }
}
