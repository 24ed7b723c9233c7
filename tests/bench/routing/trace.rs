//! Route cache hit rate and false hits on repeating requests.

use std::collections::{BTreeMap, HashSet};

use anyhow::Result;
use kgents_engine::deciders::router::Method;
use kgents_evaluation::Trial;
use kgents_routing::route_cache::ENTRIES;
use kgents_search::words::normalise;

use super::clinc::Clinc;
use crate::table::{Cell, Table};
use crate::timing::{Times, microseconds, nanoseconds};

/// Requests, of which the second half is counted.
const REQUESTS: usize = 20_000;
/// The seed of the request generator.
const SEED: u64 = 1;

/// A query and its expected route.
type Request<'a> = (&'a str, &'a str);

/// An empty result table.
pub fn table() -> Table {
    let mut table = Table::new(
        "Route cache hit rate on 20,000 requests, counting the second half",
        &[
            "",
            "repeated",
            "exact",
            "similar",
            "similar of the rest",
            "together",
            "wrong of exact",
            "wrong of similar",
            "wrong of both",
            "miss p50 µs",
        ],
    );
    table.note(
        "Routes follow a Zipf distribution (exponent 1, ranked by name). Queries are drawn \
         uniformly without replacement from the route's train and validation lines; seed 1. \
         Repeated: an earlier request had the same text, which bounds the exact hit rate. \
         Wrong: the chosen agent differs from the label.",
    );
    table
}

/// Counts over the measured half.
#[derive(Default)]
struct Counts {
    repeated: usize,
    exact: usize,
    exact_wrong: usize,
    similar: usize,
    similar_wrong: usize,
    miss_ns: Vec<u32>,
}

/// Routes the requests with a cache of the default size.
pub fn run(clinc: &Clinc, trial: &Trial, table: &mut Table) -> Result<()> {
    let requests = drawn(clinc);
    let routing = trial.routing(ENTRIES)?;
    let mut counts = Counts::default();
    let mut seen = HashSet::new();
    for (number, (text, route)) in requests.iter().enumerate() {
        let (routed, times) = trial.decide_in(&routing, text)?;
        let is_new = seen.insert(normalise(text));
        if number < REQUESTS / 2 {
            continue;
        }
        counts.repeated += usize::from(!is_new);
        let is_wrong = routed.decision.agent.as_deref() != Some(*route);
        match routed.decision.method {
            Method::Cache => {
                counts.exact += 1;
                counts.exact_wrong += usize::from(is_wrong);
            }
            Method::Similar => {
                counts.similar += 1;
                counts.similar_wrong += usize::from(is_wrong);
            }
            _ => counts.miss_ns.push(nanoseconds(times.whole)),
        }
    }
    table.row(counts.cells(trial.tier().name()));
    Ok(())
}

impl Counts {
    fn cells(self, name: &str) -> [Cell; 10] {
        let counted = self.exact + self.similar + self.miss_ns.len();
        let hits = self.exact + self.similar;
        let wrong = self.exact_wrong + self.similar_wrong;
        let share = |part: usize, of: usize| match of {
            0 => Cell::Missing,
            of => Cell::Number(part as f64 / of as f64, 4),
        };
        [
            Cell::text(name),
            share(self.repeated, counted),
            share(self.exact, counted),
            share(self.similar, counted),
            share(self.similar, counted - self.exact),
            share(hits, counted),
            share(self.exact_wrong, self.exact),
            share(self.similar_wrong, self.similar),
            share(wrong, hits),
            microseconds(Times::of(self.miss_ns).median(), 0),
        ]
    }
}

/// Draws requests whose routes follow a Zipf distribution.
fn drawn(clinc: &Clinc) -> Vec<Request<'_>> {
    let mut routes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in clinc.train.iter().chain(&clinc.validation) {
        if let Some(route) = &line.route {
            routes.entry(route).or_default().push(&line.query);
        }
    }
    let routes: Vec<(&str, Vec<&str>)> = routes.into_iter().collect();
    let mut left: Vec<Vec<&str>> = vec![Vec::new(); routes.len()];
    let mut sum = 0.0;
    let up_to: Vec<f64> = (1..=routes.len())
        .map(|rank| {
            sum += 1.0 / rank as f64;
            sum
        })
        .collect();
    let mut random = Random(SEED);
    let request = |_| {
        let drawn = random.share() * sum;
        let index = up_to.partition_point(|share| *share <= drawn);
        let (route, all) = routes.get(index)?;
        let left = left.get_mut(index)?;
        if left.is_empty() {
            left.clone_from(all);
        }
        let text = left.swap_remove(random.below(left.len()));
        Some((text, *route))
    };
    (0..REQUESTS).filter_map(request).collect()
}

/// A SplitMix64 generator.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// Uniform in `[0, 1)`.
    fn share(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Uniform in `0..end`. `end` must be positive.
    fn below(&mut self, end: usize) -> usize {
        (self.next() % end.max(1) as u64) as usize
    }
}
