//! Spreads stopped requests. Each cluster lists its latest stops in its head, so they are signed,
//! stored and relayed with it.

use kgents_ports::delegation::{OpenCalls, is_cancellation};
use kgents_ports::principal::quota_key;
use kgents_types::caller::is_segment;
use std::collections::{BTreeMap, BTreeSet};

/// The most entries in one head; about 36 KB. Members cancel a request's tasks within seconds.
const STOPS_MAX: usize = 1024;
/// The most stops of the operator, a caller or a namespace in one head, and the most cancellations.
const OWNER_STOPS_MAX: usize = 256;

/// The stops that came from other clusters, each with the time at which it was applied here.
#[derive(Default)]
pub(crate) struct Stops(BTreeMap<String, u64>);

impl Stops {
    /// The latest stops and cancellations of this cluster. The operator's stops come first. Then
    /// callers and namespaces take turns, so a full list drops entries of those that have the most.
    pub fn own(&self, calls: &OpenCalls) -> Vec<String> {
        let mut own: Vec<_> = calls.stopped().into_iter().collect();
        own.retain(|(request, at_ms)| self.0.get(request) != Some(at_ms));
        own.sort_by_key(|(_, at_ms)| std::cmp::Reverse(*at_ms));
        let mut counts = BTreeMap::<_, usize>::new();
        let ranked = own.into_iter().filter_map(|(name, _)| {
            let owner = calls.stop_owner(&name).map(|svid| quota_key(&svid));
            let is_operators = owner.is_none() && !is_cancellation(&name);
            let turn = counts.entry((owner, is_cancellation(&name))).or_default();
            *turn += 1;
            (*turn <= OWNER_STOPS_MAX).then_some(((!is_operators, *turn), name))
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        let listed = ranked.into_iter().take(STOPS_MAX);
        listed.map(|(_, name)| name).collect()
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
            self.0
                .retain(|request, at_ms| stopped.get(request) == Some(&*at_ms));
            stopped
                .retain(|request, _| listed.contains(request) || self.0.remove(request).is_none());
            for request in listed {
                if !stopped.contains_key(request) {
                    tracing::debug!(
                        request,
                        "stopping a request that another cluster has stopped"
                    );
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
        let calls = OpenCalls::new().unwrap();
        let mut stops = Stops::default();
        let listed = ["theirs", "both"].map(str::to_owned);
        stops.adopt([listed.as_slice()].into_iter(), &calls, 1);
        assert!(calls.is_stopped("theirs") && stops.own(&calls).is_empty());
        calls.change_stopped(|stopped| stopped.extend([("both".to_owned(), 2)]));
        stops.adopt(std::iter::empty(), &calls, 3);
        assert!(!calls.is_stopped("theirs"));
        assert_eq!(stops.own(&calls), ["both"]);
    }

    #[test]
    fn many_newer_stops_displace_no_entry_of_the_operator_or_of_another_caller() {
        let calls = OpenCalls::new().unwrap();
        let caller = |id: &str| kgents_ports::principal::Principal::parse(id, "a").unwrap();
        let ada = caller("spiffe://a/users/ada");
        assert!(calls.stop("operator", None, 0) && calls.stop("ada", Some(&ada), 0));
        calls.cancel_below("planner", &["event".to_owned()], Some(ada.svid()), 0);
        let earlier = calls.stopped();
        for number in 0..2 * STOPS_MAX {
            let pod = format!("spiffe://a/agents/{number}.team-{}", number % 5);
            assert!(calls.stop(&number.to_string(), Some(&caller(&pod)), 1));
        }
        let mut listed = Stops::default().own(&calls);
        assert_eq!(listed.len(), STOPS_MAX);
        // Earlier releases read only so many.
        listed.truncate(256);
        assert!(earlier.keys().all(|name| listed.contains(name)));
    }
}
