//! Decides which running process serves a request, and which one makes room for a new one.

use serde_json::{Map, Value};
use std::time::Duration;
use tokio::time::Instant;

/// The most processes of one server for one user, for all anonymous callers, or for lists.
const GROUP_MAX: usize = 16;
/// How long another user's process must be unused before it makes room.
const EVICTION_IDLE: Duration = Duration::from_secs(60);

/// Whom a process serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// The caller with this SPIFFE ID, and the agents that act for that caller.
    User(String),
    /// An agent that works on by itself after this user's request has ended.
    FollowUp { agent: String, user: String },
    /// The session with this key, of an anonymous caller.
    Session(String),
    /// One request of an anonymous caller.
    Request,
    /// It only lists, for all clients with its capabilities.
    Lists,
}

impl Owner {
    /// The SPIFFE ID of the user whose data the process may have.
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::User(user) | Self::FollowUp { user, .. } => Some(user),
            Self::Session(_) | Self::Request | Self::Lists => None,
        }
    }

    /// What identifies the owner's lasting folder, if it has one.
    pub fn folder_key(&self) -> Option<String> {
        match self {
            Self::FollowUp { agent, user } => Some(format!("{agent} {user}")),
            _ => self.user().map(str::to_owned),
        }
    }

    /// Whether later requests build on the state of the process.
    pub const fn has_state(&self) -> bool {
        !matches!(self, Self::Request | Self::Lists)
    }

    /// Whether both count towards the same [`GROUP_MAX`].
    pub fn is_in_group_of(&self, other: &Self) -> bool {
        let is_anonymous = |owner: &Self| matches!(owner, Self::Session(_) | Self::Request);
        self == other || (is_anonymous(self) && is_anonymous(other))
    }
}

/// A client's MCP capabilities, normalized for comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Capabilities(Map<String, Value>);

impl Capabilities {
    pub fn new(mut declared: Map<String, Value>) -> Self {
        // MCP defines the empty object as form mode.
        if let Some(Value::Object(modes)) = declared.get_mut("elicitation")
            && modes.is_empty()
        {
            modes.insert("form".to_owned(), Value::Object(Map::new()));
        }
        Self(declared)
    }

    fn include(&self, other: &Self) -> bool {
        includes(&self.0, &other.0)
    }
}

fn includes(all: &Map<String, Value>, part: &Map<String, Value>) -> bool {
    part.iter().all(|(name, part)| match (all.get(name), part) {
        (Some(Value::Object(all)), Value::Object(part)) => includes(all, part),
        (all, part) => all == Some(part) || *part == Value::Bool(false),
    })
}

/// Picks among a user's processes, each with what it was told and its last use. A client needs one
/// that was told all that it can do. An agent, which passes `None`, continues in her latest.
pub(super) fn pick<'a, T>(
    processes: impl Iterator<Item = (T, &'a Capabilities, Instant)>,
    wanted: Option<&Capabilities>,
) -> Option<T> {
    let fitting = processes.filter(|(_, told, _)| wanted.is_none_or(|wanted| told.include(wanted)));
    let best = fitting.max_by_key(|(_, told, used)| (wanted == Some(told), *used));
    best.map(|(process, ..)| process)
}

/// A running process, as seen by a caller who needs another.
pub(super) struct Occupant {
    /// Whether it is of the same server and group as the new one.
    pub is_own: bool,
    /// See [`Owner::has_state`].
    pub has_state: bool,
    /// How long it has been unused; `None` while it is in use.
    pub idle: Option<Duration>,
}

/// Whether another process may start.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Room {
    Free,
    /// Once the process with this index has stopped.
    InPlaceOf(usize),
    /// No, because of this limit.
    Full(usize),
}

/// Only a process that `is_for_calls` displaces one with state.
pub(super) fn room(running: &[Occupant], processes_max: usize, is_for_calls: bool) -> Room {
    let is_group_full = running.iter().filter(|one| one.is_own).count() >= GROUP_MAX;
    if !is_group_full && running.len() < processes_max {
        return Room::Free;
    }
    let evictable = running.iter().enumerate().filter_map(|(index, one)| {
        let idle = one.idle?;
        let is_spare = !one.has_state || idle >= EVICTION_IDLE;
        let makes_room = one.is_own || (!is_group_full && is_spare);
        let may_go = makes_room && (is_for_calls || !one.has_state);
        may_go.then_some((!one.has_state, idle, index))
    });
    match evictable.max() {
        Some((.., index)) => Room::InPlaceOf(index),
        None if is_group_full => Room::Full(GROUP_MAX),
        None => Room::Full(processes_max),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn capabilities(declared: &Value) -> Capabilities {
        Capabilities::new(declared.as_object().unwrap().clone())
    }

    #[test]
    fn a_client_gets_a_process_that_knows_what_it_can_do() {
        let start = Instant::now();
        let told = [
            json!({ "elicitation": {} }),
            json!({ "elicitation": { "form": {}, "url": {} }, "roots": {} }),
        ];
        let told = told.each_ref().map(capabilities);
        for (wanted, expected) in [
            (Some(json!({ "elicitation": { "form": {} } })), Some(0)),
            (Some(json!({ "roots": { "listChanged": false } })), Some(1)),
            (Some(json!({})), Some(1)),
            (Some(json!({ "sampling": {} })), None),
            (None, Some(1)),
        ] {
            let processes = (0..).zip(&told);
            let processes =
                processes.map(|(index, told)| (index, told, start + Duration::from_secs(index)));
            let picked = pick(processes, wanted.as_ref().map(capabilities).as_ref());
            assert_eq!(picked, expected, "{wanted:?}");
        }
    }

    #[test]
    fn a_new_process_never_displaces_one_that_another_user_is_working_with() {
        let occupant = |is_own, seconds: Option<u64>| Occupant {
            is_own,
            has_state: true,
            idle: seconds.map(Duration::from_secs),
        };
        let others = |seconds| [occupant(false, None), occupant(false, Some(seconds))];
        assert_eq!(room(&others(5), 3, true), Room::Free);
        assert_eq!(room(&others(59), 2, true), Room::Full(2));
        assert_eq!(room(&others(60), 2, true), Room::InPlaceOf(1));
        assert_eq!(room(&others(60), 2, false), Room::Full(2));
        let for_lists = Occupant {
            has_state: false,
            ..occupant(false, Some(0))
        };
        let both = [occupant(false, Some(600)), for_lists];
        assert_eq!(room(&both, 2, true), Room::InPlaceOf(1));
        let mut greedy: Vec<_> = (0..GROUP_MAX).map(|_| occupant(true, None)).collect();
        greedy.extend(others(600));
        assert_eq!(room(&greedy, 100, true), Room::Full(GROUP_MAX));
        greedy.push(occupant(true, Some(0)));
        assert_eq!(room(&greedy, 100, true), Room::InPlaceOf(GROUP_MAX + 2));
    }
}
