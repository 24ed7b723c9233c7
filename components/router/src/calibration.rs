//! The weights that turn scores into a ranking and a probability. `calibration.json` and
//! `calibration-multilingual.json` hold them with their provenance and metrics, and `build.rs`
//! generates the constants from these files.

/// How scores are fused into one score to rank by: a weighted sum of the cosine,
/// the coverage, and the BM25 score as a share of the best BM25 score.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Ranking {
    /// Weight of the cosine (0.0 to 1.0).
    pub cosine: f32,
    /// Weight of the coverage (0.0 to 1.0).
    pub coverage: f32,
    /// Weight of BM25 over the best BM25 among the candidates (0.0 to 1.0).
    pub lexical: f32,
}

/// A logistic model over [`Features`](crate::features::Features), in log-odds.
/// Every weight but the intercept is zero or more, so that better evidence never
/// lowers the probability.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Weights {
    /// Log-odds without evidence.
    pub intercept: f32,
    /// Per unit of `Features::cosine`.
    pub cosine: f32,
    /// Per unit of `Features::cosine_margin`.
    pub cosine_margin: f32,
    /// Per unit of `Features::coverage`.
    pub coverage: f32,
    /// Per unit of `Features::coverage_margin`.
    pub coverage_margin: f32,
    /// Per unit of `Features::lexical_margin`.
    pub lexical_margin: f32,
    /// Per unit of `Features::small_mesh`.
    pub small_mesh: f32,
}

/// The weights for one kind of search: with an encoder, or lexical only.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Tier {
    /// How candidates are ranked.
    pub ranking: Ranking,
    /// Probability that the top-ranked candidate is right.
    pub best: Weights,
    /// Probability that a lower-ranked candidate is right.
    pub rest: Weights,
    /// Raises `best` for an agent without examples in a small mesh, where no classifier can
    /// help. Its intercept trades precision for coverage.
    pub thin: Weights,
}

include!(concat!(env!("OUT_DIR"), "/calibration.rs"));

/// The start of the name of the multilingual sentence encoder.
const MULTILINGUAL_NAME: &str = "paraphrase-multilingual-minilm-l12-v2/";

/// The start of the name of an embeddings endpoint.
const ENDPOINT_NAME: &str = "openai:";

/// Returns the weights for the cosines of the named encoder.
#[must_use]
pub fn tier_of(encoder: &str) -> &'static Tier {
    if encoder.starts_with(MULTILINGUAL_NAME) {
        &MULTILINGUAL
    } else {
        &ENCODER
    }
}

/// Whether the named encoder is an embeddings endpoint.
#[must_use]
pub fn is_endpoint(encoder: &str) -> bool {
    encoder.starts_with(ENDPOINT_NAME)
}

/// Returns the cosine from which two skills do the same work. An installed encoder's cosines are
/// whitened, and 0.55 is above all but 8 of the 29,403 pairs of agents in the calibration set. An
/// endpoint's are not, so unrelated texts can come close to 0.8.
#[must_use]
pub fn equivalent_min(encoder: &str) -> f32 {
    if is_endpoint(encoder) { 0.85 } else { 0.55 }
}

/// The logistic function: log-odds to a probability, 0.0 to 1.0.
#[must_use]
pub fn logistic(log_odds: f32) -> f32 {
    1.0 / (1.0 + libm::expf(-log_odds))
}
