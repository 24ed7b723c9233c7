//! Spreads stopped requests. Each cluster lists its latest stops in its head, so they are signed,
//! stored and relayed with it.

use kgents_ports::delegation::{OpenCalls, is_cancellation};
use kgents_ports::principal::is_segment;
use std::collections::{BTreeMap, BTreeSet};

/// The most stops in one head; about 9 KB. Members cancel a request's tasks within seconds.
const STOPS_MAX: usize = 256;

/// The stops that came from other clusters, each with the time at which it was applied here.
#[derive(Default)]
pub(crate) struct Stops(BTreeMap<String, u64>);

impl Stops {
    /// The latest requests that were stopped in this cluster, and then its latest cancellations.
    pub fn own(&self, calls: &OpenCalls) -> Vec<String> {
        let mut own: Vec<_> = calls.stopped().into_iter().collect();
        own.retain(|(request, at_ms)| self.0.get(request) != Some(at_ms));
        own.sort_by_key(|(name, at_ms)| (is_cancellation(name), std::cmp::Reverse(*at_ms)));
        own.truncate(STOPS_MAX);
        own.into_iter().map(|(request, _)| request).collect()
    }

    /// Stops the requests in the members' lists, for as long as they are listed.
    pub fn adopt<'a>(
        &mut self,
        lists: impl Iterator<Item = &'a [String]>,
        calls: &OpenCalls,
        now_ms: u64,
    ) {
        let listed = lists.flat_map(|list| list.iter().take(STOPS_MAX));
        let listed: BTreeSet<&String> = listed.filter(|request| is_segment(request)).collect();
        calls.change_stopped(|stopped| {
            // A stop with another time has been repeated in this cluster, and is now its own.
            (self.0).retain(|request, at_ms| stopped.get(request) == Some(&*at_ms));
            stopped
                .retain(|request, _| listed.contains(request) || self.0.remove(request).is_none());
            for request in listed {
                if !stopped.contains_key(request) {
                    stopped.insert(request.clone(), now_ms);
                    self.0.insert(request.clone(), now_ms);
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_members_stop_applies_while_it_is_listed_and_is_not_published_again() {
        let (calls, mut stops) = (OpenCalls::new().unwrap(), Stops::default());
        let listed = ["theirs", "both"].map(str::to_owned);
        stops.adopt([listed.as_slice()].into_iter(), &calls, 1);
        assert!(calls.is_stopped("theirs") && stops.own(&calls).is_empty());
        calls.change_stopped(|stopped| stopped.extend([("both".to_owned(), 2)]));
        stops.adopt(std::iter::empty(), &calls, 3);
        assert!(!calls.is_stopped("theirs"));
        assert_eq!(stops.own(&calls), ["both"]);
    }
}
