//! A model's weights, mirroring the records of the same names in `kgents:router/routing`.
//! The records are documented there; the comments here give the constraints on a producer.

/// Dimensions of the static encoder's vectors.
pub const WORDS_DIMENSIONS: usize = 64;

/// Number of top routes that the router scores for each question.
pub const RANKED_MAX: usize = 32;

/// Number of agents that the router lists for each question.
pub const LISTED_MAX: usize = 6;

/// Factor from dot products to logits, which keeps the weights at a scale that suits the
/// learning rates. The router uses the same value.
pub const LOGIT_SCALE: f32 = 10.0;

/// A class of the model: one skill of one agent.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Route {
    /// Name of the agent.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Name of the skill, shown in routing explanations.
    pub skill: String,
    /// Number of its examples in every [`Examples`].
    pub examples: u32,
    /// False if the route was trained only on its description.
    pub is_taught: bool,
}

/// Quantized unit vectors: each is its scale times its steps. A text without a known word has
/// all-zero steps.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Examples {
    /// −127 to 127, one vector after the other.
    pub steps: Vec<i8>,
    /// One per vector, above 0.0.
    pub scales: Vec<f32>,
}

/// A linear head: logit of route j is 10.0 · `weights[j]` · vector + `biases[j]`.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Head {
    /// Dimensions of an input vector.
    pub dimensions: u32,
    /// One row of `dimensions` numbers per route.
    pub weights: Vec<f32>,
    /// One per route.
    pub biases: Vec<f32>,
}

/// A logistic model in log-odds: intercept + weights · features.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Logistic {
    /// Log-odds where every feature is 0.0.
    pub intercept: f32,
    /// One per feature.
    pub weights: Vec<f32>,
}

/// How one tier's features become probabilities.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Calibration {
    /// P(in scope). Features of the tier `words`: `words_mean`,
    /// `words_best`, `plain_mean`, `plain_best`; of the tier `sentences`: `energy`,
    /// `sentence_mean`, `words_mean`.
    pub in_scope: Logistic,
    /// P(this route is right), from log-odds of `in_scope` and of the route's share.
    pub right: Logistic,
}

/// The model's `sentences` tier, which uses the sentence encoder.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Sentences {
    /// The head over sentence embeddings.
    pub head: Head,
    /// The examples' sentence embeddings.
    pub examples: Examples,
    /// The calibration of this tier.
    pub calibration: Calibration,
    /// Weight of the `words` head's logits, which are added to this head's.
    pub mix: f32,
}

/// A model's weights, examples and calibrations.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Tables {
    /// The routes. All per-route arrays use this order.
    pub routes: Vec<Route>,
    /// The head over the fine-tuned static embeddings.
    pub words: Head,
    /// The examples' fine-tuned static embeddings.
    pub words_examples: Examples,
    /// The examples' untuned static embeddings.
    pub plain_examples: Examples,
    /// The calibration of the `words` tier.
    pub words_calibration: Calibration,
    /// None without a sentence encoder.
    pub sentences: Option<Sentences>,
}

/// A question's embeddings: unit vectors, or all zeros for a text without a known word.
#[derive(Debug, Clone, PartialEq)]
pub struct Vectors {
    /// The fine-tuned static embedding.
    pub words: Vec<f32>,
    /// The untuned static embedding.
    pub plain: Vec<f32>,
    /// The sentence embedding. If `None`, the question is scored in the `words` tier.
    pub sentence: Option<Vec<f32>>,
}

/// The features from which the router computed a probability.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Features {
    /// log Σ exp(logit) over the ranked routes.
    pub energy: f32,
    /// Mean of the best cosines among the tuned examples.
    pub words_mean: f32,
    /// Highest cosine among the tuned examples.
    pub words_best: f32,
    /// Mean of the best cosines among the untuned examples.
    pub plain_mean: f32,
    /// Highest cosine among the untuned examples.
    pub plain_best: f32,
    /// Mean of the best cosines among the sentence vectors; 0.0 in the tier `words`.
    pub sentence_mean: f32,
    /// Log-odds of the best route's share among the ranked.
    pub share: f32,
}
