//! Decides which requests go to which leader. Pure.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use http::Request;
use kgents_ports::delegation::Token;

/// After this part of a drain without a handover, a standby holds its own new calls too. Their
/// chains would keep the leader busy until it aborts them.
const SERVE_DURING_DRAIN: Duration = Duration::from_secs(5);

/// The state of the leader, as the lease shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Destination {
    /// No replica leads.
    #[default]
    Nobody,
    /// The leader is late in renewing its lease.
    InDoubt,
    /// The leader takes all requests.
    Serving(SocketAddr),
    /// The leader is of a release that keeps its lease until its calls have ended.
    Draining(SocketAddr),
}

/// Whether a call in flight can be waiting for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    New,
    Continued,
}

impl Work {
    pub fn of<B>(request: &Request<B>) -> Self {
        let values = request.headers().get_all("baggage").iter();
        let baggage = values.filter_map(|it| Some(("baggage".into(), it.to_str().ok()?.into())));
        let has_chain = matches!(Token::find(&baggage.collect::<Vec<_>>()), Ok(Some(_)));
        if has_chain || request.uri().path().starts_with("/v1/approvals") {
            Self::Continued
        } else {
            Self::New
        }
    }
}

#[derive(Default)]
pub(super) struct Leaders {
    current: Destination,
    /// When `current` was set.
    since: Option<Instant>,
    /// The last leader that took calls.
    last: Option<SocketAddr>,
    /// The last leader that was in doubt, and has not renewed its lease since.
    failed: Option<SocketAddr>,
}

impl Leaders {
    /// Returns whether the destination has changed.
    pub fn set(&mut self, next: Destination, now: Instant) -> bool {
        if std::mem::replace(&mut self.current, next) == next {
            return false;
        }
        self.since = Some(now);
        match next {
            Destination::Nobody => {}
            Destination::InDoubt => self.failed = self.last,
            Destination::Serving(leader) | Destination::Draining(leader) => {
                self.last = Some(leader);
                self.failed.take_if(|failed| *failed == leader);
            }
        }
        true
    }

    /// `None` while such requests are held.
    pub fn address_for(&self, work: Work) -> Option<SocketAddr> {
        match (self.current, work) {
            (Destination::Serving(leader), _)
            | (Destination::Draining(leader), Work::Continued) => Some(leader),
            _ => None,
        }
    }

    /// Whether a standby may serve such a request itself.
    pub fn may_serve(&self, work: Work, now: Instant) -> bool {
        !matches!((self.current, work), (Destination::Draining(_), Work::New))
            || self
                .since
                .is_some_and(|since| now < since + SERVE_DURING_DRAIN)
    }

    pub fn is_replaced(&self, leader: SocketAddr) -> bool {
        self.last != Some(leader)
    }

    pub fn has_failed(&self, leader: SocketAddr) -> bool {
        self.failed == Some(leader)
    }
}

#[cfg(test)]
mod tests {
    use super::Destination::{Draining, InDoubt, Nobody, Serving};
    use super::*;

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    #[test]
    fn only_a_leader_that_was_last_in_doubt_has_failed() {
        let first = address(1);
        let second = address(2);
        for (between, has_failed) in [
            (vec![], false),
            (vec![Nobody], false),
            (vec![InDoubt, Nobody], true),
            (vec![InDoubt, Serving(first), Nobody], false),
        ] {
            let mut leaders = Leaders::default();
            for next in [vec![Serving(first)], between, vec![Serving(second)]].concat() {
                leaders.set(next, Instant::now());
            }
            assert!(leaders.is_replaced(first));
            assert_eq!(leaders.has_failed(first), has_failed);
        }
    }

    #[test]
    fn a_leader_that_cannot_hand_over_gets_only_what_its_calls_wait_for() {
        let mut leaders = Leaders::default();
        let now = Instant::now();
        leaders.set(Draining(address(1)), now);
        assert_eq!(leaders.address_for(Work::New), None);
        assert_eq!(leaders.address_for(Work::Continued), Some(address(1)));
        assert!(leaders.may_serve(Work::New, now));
        assert!(!leaders.may_serve(Work::New, now + SERVE_DURING_DRAIN));
    }
}
