//! Stopped requests and cancelled tasks.
//!
//! Both are names in one table, which the nucleus stores and sends to sidecars, standbys and other
//! clusters. A call has ended if the table has its request, or one of its ancestors. An entry
//! counts against the caller that made it, so that no caller uses up the room of another.

use std::collections::{BTreeMap, HashMap};

use sha2::{Digest as _, Sha256};
use smol_str::SmolStr;

use super::{End, Hop, OpenCalls, Token};
use crate::principal::{Principal, quota_key};

const CANCELLATION: &str = "cancel-";
/// A stop outlasts every chain of its request: `delegation.max_age` is at most a day.
const STOP_MS: u64 = 25 * 60 * 60 * 1000;
/// Long enough for every process to end the calls below a task. Each sidecar holds the whole table.
const CANCELLATION_MS: u64 = 10 * 60 * 1000;
/// The most stops of one caller; about 50 KB in each sidecar.
const CALLER_STOPS_MAX: usize = 1000;
/// The most stops of one namespace. One of its pods leaves room for the others.
const NAMESPACE_STOPS_MAX: usize = 2000;
/// Once callers have this many stops together, each caller or namespace gets only [`STOPS_MIN`].
const CROWDED_STOPS: usize = 20_000;
const STOPS_MIN: usize = 100;
/// The most cancellations of one caller or namespace. A further one replaces its oldest.
const CANCELLATIONS_MAX: usize = 4096;

/// The name under which the call `event` to `agent` is cancelled. It includes the agent, so a sidecar
/// can cancel only what its own agent has begun.
pub fn cancellation_key(agent: &str, event: &str) -> String {
    let digest = Sha256::digest(format!("{agent}\0{event}"));
    format!(
        "{CANCELLATION}{}",
        hex::encode(digest.get(..8).unwrap_or_default())
    )
}

/// Whether a name in the table is that of a cancelled call, and not of a stopped request.
pub fn is_cancellation(name: &str) -> bool {
    name.starts_with(CANCELLATION)
}

/// The stops and cancellations, by name.
#[derive(Default)]
pub(super) struct Stops {
    pub times_ms: BTreeMap<String, u64>,
    /// The operator's stops and the entries from other processes have none.
    owners: HashMap<String, Owner>,
}

/// The caller that an entry counts against.
struct Owner {
    svid: SmolStr,
    quota_key: SmolStr,
}

impl Owner {
    fn new(svid: &str) -> Self {
        Self {
            svid: svid.into(),
            quota_key: quota_key(svid),
        }
    }
}

impl OpenCalls {
    /// Stops a request. The stop counts against `owner`; the operator's has none.
    /// Returns false, and changes nothing, if the owner or its namespace has too many stops.
    #[must_use]
    pub fn stop(&self, request: &str, owner: Option<&Principal>, now_ms: u64) -> bool {
        let mut stops = self.stopped.write();
        match owner.map(|owner| Owner::new(owner.svid())) {
            None => drop(stops.owners.remove(request)),
            Some(_) if stops.times_ms.contains_key(request) => {}
            Some(owner) if !stops.has_room_for(&owner) => return false,
            Some(owner) => drop(stops.owners.insert(request.to_owned(), owner)),
        }
        stops.times_ms.insert(request.to_owned(), now_ms);
        true
    }

    /// Ends all that `agent` has begun while it served the calls of these events. The entries count
    /// against `owner`, a SPIFFE ID as the log has it: empty for the anonymous caller.
    pub fn cancel_below(&self, agent: &str, events: &[String], owner: Option<&str>, now_ms: u64) {
        let mut stops = self.stopped.write();
        for event in events {
            let name = cancellation_key(agent, event);
            // The first owner stays, or a callee could take over its caller's entry and evict it.
            if stops.times_ms.insert(name.clone(), now_ms).is_none() {
                stops
                    .owners
                    .extend(owner.map(|svid| (name, Owner::new(svid))));
            }
        }
        if let Some(owner) = owner {
            stops.evict_cancellations(&quota_key(owner));
        }
    }

    /// The SPIFFE ID that an entry of [`Self::stopped`] counts against.
    pub fn stop_owner(&self, name: &str) -> Option<SmolStr> {
        Some(self.stopped.read().owners.get(name)?.svid.clone())
    }

    /// Restores the owner of a stored entry.
    pub fn restore_stop_owner(&self, name: &str, svid: &str) {
        let mut stops = self.stopped.write();
        stops.owners.insert(name.to_owned(), Owner::new(svid));
    }

    /// Changes the table of [`Self::stopped`].
    pub fn change_stopped(&self, change: impl FnOnce(&mut BTreeMap<String, u64>)) {
        let Stops { times_ms, owners } = &mut *self.stopped.write();
        change(times_ms);
        owners.retain(|name, _| times_ms.contains_key(name));
    }
}

impl Stops {
    fn has_room_for(&self, owner: &Owner) -> bool {
        let stops = self
            .owners
            .iter()
            .filter(|(name, _)| !is_cancellation(name));
        let namespace = stops
            .clone()
            .filter(|(_, other)| other.quota_key == owner.quota_key);
        let own = namespace
            .clone()
            .filter(|(_, other)| other.svid == owner.svid);
        if stops.count() < CROWDED_STOPS {
            own.count() < CALLER_STOPS_MAX && namespace.count() < NAMESPACE_STOPS_MAX
        } else {
            namespace.count() < STOPS_MIN
        }
    }

    fn evict_cancellations(&mut self, quota_key: &str) {
        if self.owners.len() <= CANCELLATIONS_MAX {
            return;
        }
        let own = self.owners.iter();
        let own = own.filter(|(name, owner)| owner.quota_key == quota_key && is_cancellation(name));
        let mut own: Vec<_> = own
            .map(|(name, _)| (self.times_ms.get(name), name))
            .collect();
        let excess = own.len().saturating_sub(CANCELLATIONS_MAX);
        if excess > 0 {
            own.select_nth_unstable(excess);
        }
        let oldest: Vec<_> = own
            .iter()
            .take(excess)
            .map(|(_, name)| (*name).clone())
            .collect();
        for name in &oldest {
            self.owners.remove(name);
            self.times_ms.remove(name);
        }
    }

    /// Why this call must end, if it must.
    pub fn end_of(&self, hop: &Hop) -> Option<End> {
        if self.times_ms.contains_key(hop.request.as_str()) {
            return Some(End::Stopped);
        }
        let is_cancelled = hop
            .ancestors
            .iter()
            .any(|key| self.times_ms.contains_key(key));
        is_cancelled.then_some(End::Cancelled)
    }

    /// The stopped request for which a token was issued, by any process.
    pub fn request_of(&self, token: Token) -> Option<&String> {
        self.times_ms
            .keys()
            .find(|name| token.in_request(name) == token)
    }

    /// The names that are no longer needed.
    pub fn expired(&self, now_ms: u64) -> Vec<String> {
        let expired = self.times_ms.iter().filter(|(name, at_ms)| {
            let lasts_ms = if is_cancellation(name) {
                CANCELLATION_MS
            } else {
                STOP_MS
            };
            now_ms.saturating_sub(**at_ms) > lasts_ms
        });
        expired.map(|(name, _)| name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of `count` new stops by this pod or user are accepted.
    fn accepted(calls: &OpenCalls, path: &str, count: usize) -> usize {
        let owner = Principal::parse(&format!("spiffe://home/{path}"), "home").unwrap();
        let stop = |number: &usize| calls.stop(&format!("{path}{number}"), Some(&owner), 0);
        (0..count).filter(stop).count()
    }

    #[test]
    fn stops_are_limited_for_a_caller_and_for_its_namespace_alone() {
        let calls = OpenCalls::new().unwrap();
        let pods = ["agents/a.team", "agents/b.team", "agents/c.team"];
        assert_eq!(pods.map(|pod| accepted(&calls, pod, 1001)), [1000, 1000, 0]);
        assert_eq!(accepted(&calls, "agents/a.team", 1), 1, "a repeated stop");
        assert_eq!(accepted(&calls, "agents/a.other", 1), 1);
        assert!(calls.stop("by the operator", None, 0));
        calls.change_stopped(|all| all.retain(|name, _| name != "agents/a.team0"));
        assert_eq!(accepted(&calls, "agents/c.team", 2), 1);
    }

    #[test]
    fn a_crowded_table_leaves_each_caller_a_minimum() {
        let calls = OpenCalls::new().unwrap();
        for number in 0..CROWDED_STOPS {
            calls.restore_stop_owner(&number.to_string(), "spiffe://home/users/many");
        }
        assert_eq!(accepted(&calls, "users/ada", STOPS_MIN + 1), STOPS_MIN);
    }

    #[test]
    fn cancellations_replace_only_those_of_their_own_namespace() {
        let calls = OpenCalls::new().unwrap();
        let first = ["first".to_owned()];
        let pod = Some("spiffe://home/agents/a.team");
        calls.cancel_below("a", &first, Some("spiffe://home/users/ada"), 0);
        calls.cancel_below("a", &first, pod, 1);
        calls.cancel_below("b", &first, Some("spiffe://home/agents/b.team"), 1);
        let flood: Vec<_> = (0..CANCELLATIONS_MAX).map(|it| it.to_string()).collect();
        calls.cancel_below("a", &flood, pod, 2);
        let is_kept = |agent| calls.is_stopped(&cancellation_key(agent, "first"));
        assert_eq!((is_kept("a"), is_kept("b")), (true, false));
        assert_eq!(calls.stopped().len(), CANCELLATIONS_MAX + 1);
    }
}
