//! Decides when to refetch a card from its URL. Pure: the time is passed in. Source: A2A 1.0.1
//! §8.6.2, RFC 9110 §13.1, RFC 9111 §5.2.2.1.

use http::{HeaderMap, HeaderValue, header};
use kgents_types::{Failure, Payload};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long a card counts as new where its server does not say,
const USUALLY: Duration = Duration::from_secs(5 * 60);
/// and at least and at most, whatever that says.
const SHORTEST: Duration = Duration::from_secs(60);
const LONGEST: Duration = Duration::from_secs(60 * 60);
/// How soon it is read again because its agent is not where it says.
const AGAIN: Duration = Duration::from_secs(10);

/// What a server says of how long a card is new, and how to ask whether it still is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Freshness {
    etag: Option<HeaderValue>,
    modified: Option<HeaderValue>,
    max_age: Option<Duration>,
}

/// What comes of fetching a card again: the card, none where it is the one that is known, and
/// how long it is new.
pub type Newer = Result<(Option<Payload>, Freshness), Failure>;

impl Freshness {
    /// Reads it from the headers of an answer.
    pub fn of(headers: &HeaderMap) -> Self {
        let control = headers.get_all(header::CACHE_CONTROL).iter();
        let mut directives = control
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(','));
        Self {
            etag: headers.get(header::ETAG).cloned(),
            modified: headers.get(header::LAST_MODIFIED).cloned(),
            max_age: directives.find_map(max_age),
        }
    }

    /// The headers that ask for a card only if it is another one by now.
    pub fn conditions(&self) -> HeaderMap {
        let conditions = [
            (header::IF_NONE_MATCH, &self.etag),
            (header::IF_MODIFIED_SINCE, &self.modified),
        ];
        let given = conditions.into_iter();
        given
            .filter_map(|(name, value)| Some((name, value.clone()?)))
            .collect()
    }

    fn lasts(&self) -> Duration {
        let said = self.max_age.unwrap_or(USUALLY);
        said.clamp(SHORTEST, LONGEST)
    }
}

fn max_age(directive: &str) -> Option<Duration> {
    let (name, seconds) = directive.split_once('=')?;
    let is_it = name.trim().eq_ignore_ascii_case("max-age");
    let seconds = seconds.trim().trim_matches('"').parse::<u64>().ok();
    seconds.filter(|_| is_it).map(Duration::from_secs)
}

/// What is known of the card that comes after an agent's.
#[derive(Debug)]
pub struct Renewal {
    is_doubted: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// When the card was read again last.
    read: Option<Instant>,
    /// When that is due; none while it is being read.
    due: Option<Instant>,
    freshness: Freshness,
    refused: Option<String>,
}

impl Renewal {
    /// Of a card that is there from `now` on. How long it is new its server has not said yet.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            is_doubted: AtomicBool::new(false),
            state: Mutex::new(State {
                read: None,
                due: Some(now + SHORTEST),
                freshness: Freshness::default(),
                refused: None,
            }),
        }
    }

    /// Notes that the agent was not found where its card says.
    pub fn doubt(&self) {
        self.is_doubted.store(true, Ordering::Relaxed);
    }

    /// Whether to read the card again now; then by what to ask for it, and nobody else is told
    /// so before [`Renewal::end`].
    pub fn begin(&self, now: Instant) -> Option<Freshness> {
        let mut state = self.state.lock();
        let due = state.due?;
        let is_rested = state.read.is_none_or(|read| now >= read + AGAIN);
        if now < due && !(is_rested && self.is_doubted.load(Ordering::Relaxed)) {
            return None;
        }
        self.is_doubted.store(false, Ordering::Relaxed);
        state.due = None;
        Some(state.freshness.clone())
    }

    /// Notes that it was read, and why what came is refused, if it is: then all of it is
    /// wanted the next time, as the reason may be gone. True when the reason is news.
    pub fn end(&self, now: Instant, freshness: Freshness, refused: Option<String>) -> bool {
        let mut state = self.state.lock();
        let is_news = refused.is_some() && refused != state.refused;
        state.read = Some(now);
        state.due = Some(now + freshness.lasts());
        state.freshness = if refused.is_none() {
            freshness
        } else {
            Freshness::default()
        };
        state.refused = refused;
        is_news
    }

    /// Why the card that is at the URL now is not in force; none where it is.
    pub fn refused(&self) -> Option<String> {
        self.state.lock().refused.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(name: header::HeaderName, value: &'static str) -> Freshness {
        let value = HeaderValue::from_static(value);
        Freshness::of(&HeaderMap::from_iter([(name, value)]))
    }

    #[test]
    fn a_card_lasts_as_long_as_its_server_says_within_bounds() {
        for (control, seconds) in [
            ("", 300),
            ("no-cache", 300),
            ("public, Max-Age=600", 600),
            ("max-age=\"90\"", 90),
            ("max-age=0", 60),
            ("max-age=31536000, immutable", 3600),
            ("s-maxage=600", 300),
            ("max-age=soon", 300),
        ] {
            let freshness = said(header::CACHE_CONTROL, control);
            assert_eq!(
                freshness.lasts(),
                Duration::from_secs(seconds),
                "{control:?}"
            );
        }
    }

    #[test]
    fn a_card_is_read_when_it_is_old_and_soon_when_its_agent_is_not_there() {
        let start = Instant::now();
        let renewal = Renewal::new(start);
        assert!(renewal.begin(start).is_none());
        renewal.doubt();
        assert_eq!(renewal.begin(start), Some(Freshness::default()));
        renewal.doubt();
        assert!(renewal.begin(start + LONGEST).is_none(), "it is being read");
        let tagged = said(header::ETAG, "\"1\"");
        assert!(!renewal.end(start, tagged.clone(), None));
        assert!(renewal.begin(start + AGAIN / 2).is_none());
        assert_eq!(renewal.begin(start + AGAIN), Some(tagged.clone()));
        assert!(!renewal.end(start, tagged.clone(), None));
        assert!(renewal.begin(start + USUALLY / 2).is_none());
        assert_eq!(renewal.begin(start + USUALLY), Some(tagged));
    }

    #[test]
    fn a_refusal_is_news_once_and_the_whole_card_is_wanted_after_it() {
        let start = Instant::now();
        let renewal = Renewal::new(start);
        let tagged = || said(header::ETAG, "\"1\"");
        let why = || Some("unsigned".to_owned());
        assert!(renewal.end(start, tagged(), why()));
        assert!(!renewal.end(start, tagged(), why()));
        assert_eq!(renewal.refused(), why());
        assert_eq!(renewal.begin(start + LONGEST), Some(Freshness::default()));
        assert!(!renewal.end(start, tagged(), None));
        assert_eq!(renewal.refused(), None);
    }
}
