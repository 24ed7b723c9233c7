//! The trainer's dependencies: a sentence encoder, the router and a progress callback.

use kgents_classifier::Error;
use kgents_classifier::tables::{Features, LISTED_MAX, Tables, Vectors};

/// A sentence encoder: the quality tier.
pub trait Sentences: Send + Sync {
    /// Name of the encoder. Vectors of encoders with different names cannot be compared.
    fn name(&self) -> &str;
    /// Dimensions of a vector, 1 to 4,096.
    fn dimensions(&self) -> usize;
    /// Embeds `text` as `dimensions` values of any non-zero norm. Returns `None` if the encoder is
    /// unavailable; the line then trains only the static tier.
    fn encode(&self, text: &str) -> Option<Vec<f32>>;
    /// Announces the next texts, so that an encoder can batch them.
    fn expect(&self, _texts: &[&str]) {}
}

/// The router's scores for a question.
#[derive(Debug, Clone, PartialEq)]
pub struct RouterScores {
    /// The best route of the best agent.
    pub route: u32,
    /// The other agents that do the same work for this question.
    pub equivalents: Vec<String>,
    /// P(in scope), 0.0 to 1.0.
    pub in_scope: f32,
    /// P(the best agent is right), 0.0 to 1.0.
    pub confidence: f32,
    /// The features behind both probabilities.
    pub features: Features,
}

impl RouterScores {
    /// Whether `agent` does the same work as the best agent. If equivalent agents fill the router's
    /// list, any agent may be one of those that were left out.
    pub(crate) fn is_equivalent(&self, agent: &str) -> bool {
        self.equivalents.len() + 1 >= LISTED_MAX
            || self.equivalents.iter().any(|name| name == agent)
    }
}

/// Why a [`Judge`] gave no scores. Each router has an error type of its own.
pub type JudgeError = Box<dyn std::error::Error + Send + Sync>;

/// The router's scoring. Calibration uses the same implementation as routing.
pub trait Judge {
    /// Loads the tables and scores every question, in order. For each, ranks at most
    /// [`RANKED_MAX`](crate::RANKED_MAX) routes and chooses among them. An answer is `None` if the
    /// question cannot be scored, as when there are no routes. The `sentences` tier is used iff
    /// the tables have it and the question has a sentence vector.
    ///
    /// # Errors
    /// If the router rejected the tables or failed.
    fn judge(
        &self,
        tables: &Tables,
        questions: &[Vectors],
    ) -> Result<Vec<Option<RouterScores>>, JudgeError>;

    /// Whether to abandon the training, which then fails. Asked before each line is trained on, so
    /// it must be cheap. Once true, it must stay so.
    fn is_cancelled(&self) -> bool {
        false
    }
}

/// Fails if the training was cancelled, since its weights are then incomplete.
pub(crate) fn check_not_cancelled(judge: &dyn Judge) -> Result<(), Error> {
    if judge.is_cancelled() {
        Err(Error::Judge {
            problem: "the training was cancelled".to_owned(),
        })
    } else {
        Ok(())
    }
}

/// Receives training progress.
pub trait Progress {
    /// Reports that `done` out of `of` roughly equal steps are complete.
    fn at(&self, done: usize, of: usize);
}

/// Ignores progress.
impl Progress for () {
    fn at(&self, _done: usize, _of: usize) {}
}
