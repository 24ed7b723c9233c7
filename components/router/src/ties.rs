//! Finds requests that paraphrase examples of two agents equally well.
//!
//! A head that was trained on a few examples separates them by chance differences too. It can be
//! sure that "cancel my booking" means "cancel my flight booking" and not "cancel my hotel booking".

use crate::model::Model;
use crate::neighbours::Nearest;
use crate::rank::CheckedVectors;
use crate::top_k::sorted;

/// The head is trusted for a route with more examples than this.
const FEW_EXAMPLES_MAX: u32 = 12;

/// The number of rivals whose examples are compared with the request.
const RIVALS_COMPARED: usize = 3;

/// Similarity from which a request paraphrases an example.
const PARAPHRASE_MIN: f32 = 0.8;

/// The difference in similarity at which a tie has fallen to 1/e.
const TIE_WIDTH: f32 = 0.04;

/// A rival's share stays below the best agent's by this factor, because an equal confidence marks
/// an equivalent agent.
const TIE_MAX: f32 = 0.9;

impl Model {
    /// Raises the share of each rival that ties with the route `best`, and scales all shares back to
    /// their sum. Shares are paired with routes, and the rivals are sorted best first.
    pub(crate) fn with_ties(
        &self,
        question: &CheckedVectors<'_>,
        (best, share): (u32, f32),
        mut rivals: Vec<(u32, f32)>,
    ) -> (f32, Vec<(u32, f32)>) {
        let route = self.tables.routes.get(best as usize);
        if route.is_none_or(|route| route.examples > FEW_EXAMPLES_MAX) {
            return (share, rivals);
        }
        let own = self.similarity(question, best);
        if own < PARAPHRASE_MIN - TIE_WIDTH {
            return (share, rivals);
        }
        let mut added = 0.0;
        for (route, rival_share) in rivals.iter_mut().take(RIVALS_COMPARED) {
            let floor = share * tie(own, self.similarity(question, *route));
            added += (floor - *rival_share).max(0.0);
            *rival_share = rival_share.max(floor);
        }
        let scaled = |(route, share): (u32, f32)| (route, share / (1.0 + added));
        (
            share / (1.0 + added),
            sorted(rivals.into_iter().map(scaled)),
        )
    }

    /// Returns the similarity of the request to the route's nearest example, in an untuned encoder.
    fn similarity(&self, question: &CheckedVectors<'_>, route: u32) -> f32 {
        let (examples, vector) = match &question.sentence {
            Some((sentences, vector)) => (&sentences.examples, vector),
            None => (&self.tables.plain_examples, &question.plain),
        };
        let cosine = Nearest::among(examples, &[self.examples_of(route)], vector).mean(1);
        if question.sentence.is_some() == self.tables.sentences.is_some() {
            self.centroids.above_baseline(cosine)
        } else {
            cosine
        }
    }
}

/// Returns the least share of a rival as a fraction of the best agent's, from their similarities.
fn tie(best: f32, rival: f32) -> f32 {
    if best.max(rival) >= PARAPHRASE_MIN {
        TIE_MAX * libm::expf(-((best - rival) / TIE_WIDTH).powi(2))
    } else {
        0.0
    }
}
