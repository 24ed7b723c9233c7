//! Combines the cosine similarity of two texts with their word coverage, as a weighted sum. The
//! host and the deciders share it. No dependencies; builds for WebAssembly.

/// The weight of word coverage beside a cosine of weight 1. Source: the ranking that was fitted for
/// the English encoder, in `components/router/calibration.json`; a test keeps the two equal. The
/// router's own ranking has another weight for the multilingual encoder.
pub const COVERAGE_WEIGHT: f32 = 0.35;

/// The weighted sum, on the scale of the router's ranking. It exceeds 1.0 for a very close match.
#[inline]
pub fn score(cosine: f32, coverage: f32) -> f32 {
    cosine + COVERAGE_WEIGHT * coverage
}

/// The weighted mean: [`score`], scaled so that a perfect match has 1.0.
#[inline]
pub fn normalized_score(cosine: f32, coverage: f32) -> f32 {
    score(cosine, coverage) / (1.0 + COVERAGE_WEIGHT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_counts_less_than_the_cosine() {
        assert_eq!(score(1.0, 0.0), 1.0);
        assert_eq!(score(0.0, 1.0), COVERAGE_WEIGHT);
    }

    #[test]
    fn a_normalized_score_is_between_0_and_1() {
        assert_eq!(normalized_score(0.0, 0.0), 0.0);
        assert_eq!(normalized_score(1.0, 1.0), 1.0);
    }
}
