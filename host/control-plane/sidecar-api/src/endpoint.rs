//! Decides which of an agent's sidecars get new work.

use kgents_peer::Endpoint;
use std::collections::HashSet;

/// An active sidecar. Candidates are ranked by these fields in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidate<'a> {
    pub is_draining: bool,
    pub is_silent: bool,
    pub is_not_ready: bool,
    pub address: &'a str,
}

/// Puts the best-ranked candidates in `addresses`, even if they are not ready, because callers of
/// earlier versions read only that field.
pub(crate) fn endpoint(svid: &str, mut candidates: Vec<Candidate<'_>>) -> Endpoint {
    candidates.sort_unstable();
    // A sidecar may have taken over the address of one that was killed.
    let mut seen = HashSet::new();
    candidates.retain(|candidate| seen.insert(candidate.address));
    let rank = |one: &Candidate<'_>| (one.is_draining, one.is_silent, one.is_not_ready);
    let best = candidates.first().map(rank);
    let addresses = |is_best| {
        let chosen = candidates
            .iter()
            .filter(|one| (Some(rank(one)) == best) == is_best);
        chosen.map(|one| one.address.to_owned()).collect()
    };
    Endpoint {
        id: svid.to_owned(),
        addresses: addresses(true),
        not_ready: addresses(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_sidecars_get_new_work_and_the_others_stay_listed() {
        let candidate = |text: &'static str| {
            let (address, state) = text.split_once(':').unwrap();
            Candidate {
                is_draining: state == "draining",
                is_silent: state == "silent",
                is_not_ready: state == "unready",
                address,
            }
        };
        for (sidecars, expected) in [
            ("a:draining b: c:unready d: e:silent", "b d | c e a"),
            ("a:draining b:unready c:unready", "b c | a"),
            ("a:draining", "a | "),
            ("a:silent a:", "a | "),
        ] {
            let found = endpoint("", sidecars.split(' ').map(candidate).collect());
            let ready = found.addresses.join(" ");
            let others = found.not_ready.join(" ");
            assert_eq!(format!("{ready} | {others}"), expected);
        }
    }
}
