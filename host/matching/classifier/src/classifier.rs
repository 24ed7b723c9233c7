//! A trained model without its training state.

use std::sync::Arc;

use crate::bag::Bag;
use crate::report::Report;
use crate::simd::{self, Kernel};
use crate::table::Table;
use crate::tables::{Tables, Vectors};
use crate::tuned::Tuned;

/// The parts of a trained model that routing needs.
#[derive(Debug, Clone)]
pub struct Classifier {
    /// The static embedding table that the model was trained with.
    pub table: Arc<Table>,
    /// The same embeddings, fine-tuned to the routes.
    pub tuned: Tuned,
    /// The weights that the router component loads.
    pub tables: Tables,
    /// The model's version and cross-validation metrics.
    pub report: Report,
}

impl Classifier {
    /// Embeds `text` with the static encoders, in microseconds. `sentence` is its sentence
    /// embedding, of any non-zero norm.
    #[must_use]
    pub fn vectors(&self, text: &str, sentence: Option<Vec<f32>>) -> Vectors {
        let bag = Bag::of(text, self.table.pieces());
        let (words, plain) = simd::run(Embed {
            of: self,
            bag: &bag,
        });
        Vectors {
            words,
            plain,
            sentence: sentence.map(|mut sentence| {
                simd::unit(&mut sentence);
                sentence
            }),
        }
    }

    /// Returns the minimum probability and cosine (of [`Vectors::words`]) at which a paraphrase
    /// may reuse a cached route. A probability above 1.0 disables reuse.
    #[must_use]
    pub fn similar(&self) -> (f32, f32) {
        (
            self.report.similar_probability_min,
            self.report.similar_cosine_min,
        )
    }
}

/// Embeds a text with both static encoders.
struct Embed<'a> {
    of: &'a Classifier,
    bag: &'a Bag,
}

impl Kernel for Embed<'_> {
    type Output = (Vec<f32>, Vec<f32>);

    #[inline(always)]
    fn run(self) -> Self::Output {
        let Classifier { tuned, table, .. } = self.of;
        tuned.fetch(table, self.bag);
        (tuned.vector(self.bag), table.vector(self.bag))
    }
}
