//! The trained classifier model. It is validated on load, so inference cannot fail.

use crate::equivalence::Centroids;
use crate::quantized::{BYTE_MAX, Rows};
use std::collections::BTreeMap;

/// Maximum length of a vector. It keeps quantized dot products within 32 bits.
pub const DIMENSIONS_MAX: u32 = 4_096;

/// Number of in-scope features in the `words` tier.
pub const WORDS_FEATURES: usize = 4;

/// Number of in-scope features in the `sentences` tier.
pub const SENTENCES_FEATURES: usize = 3;

/// Number of features for the probability that a route is right.
pub const RIGHT_FEATURES: usize = 2;

/// A class of the model: one skill of one agent.
#[derive(Debug, Clone, PartialEq)]
pub struct Route {
    /// The agent's name.
    pub agent: String,
    /// The cluster it lives in.
    pub cluster: String,
    /// Name of the skill.
    pub skill: String,
    /// Number of its vectors in each [`Examples`] table. The tables are ordered by route.
    pub examples: u32,
    /// False if it was trained on its description only.
    pub is_taught: bool,
}

/// Quantized unit vectors: each is its scale times its steps.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Examples {
    /// -127 to 127, one vector after the other.
    pub steps: Vec<i8>,
    /// One per vector, above 0.0.
    pub scales: Vec<f32>,
}

/// A linear head over one encoder's unit vectors. Logit of route j:
/// 10.0 · weights[j]·vector + biases[j].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Head {
    /// Numbers in one vector, 1 to [`DIMENSIONS_MAX`].
    pub dimensions: u32,
    /// One row of `dimensions` numbers per route.
    pub weights: Vec<f32>,
    /// One per route.
    pub biases: Vec<f32>,
}

/// A logistic model in log-odds: intercept + weights · features.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Logistic {
    /// Log-odds without evidence.
    pub intercept: f32,
    /// One per feature.
    pub weights: Vec<f32>,
}

/// How one tier's features become probabilities.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Calibration {
    /// Probability that any agent handles the request.
    pub in_scope: Logistic,
    /// P(this route is right), from the log-odds of `in_scope` and of its share.
    pub right: Logistic,
}

/// The part of a model that uses the sentence encoder.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sentences {
    /// The head over the sentence encoder's vectors.
    pub head: Head,
    /// The examples' sentence-encoder vectors.
    pub examples: Examples,
    /// Takes [`SENTENCES_FEATURES`] features.
    pub calibration: Calibration,
    /// The final logits are this head's plus `mix` times those of the `words` head.
    pub mix: f32,
}

/// The parameters of a trained model.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Tables {
    /// The classes.
    pub routes: Vec<Route>,
    /// The head over the static encoder's vectors, tuned to these routes.
    pub words: Head,
    /// The examples' vectors in the tuned static encoder.
    pub words_examples: Examples,
    /// The examples' vectors in the untuned static encoder.
    pub plain_examples: Examples,
    /// Takes [`WORDS_FEATURES`] features.
    pub words_calibration: Calibration,
    /// None without a sentence encoder.
    pub sentences: Option<Sentences>,
}

/// A validated model.
///
/// INVARIANT: every list has the length that the routes and dimensions require, and every number
/// is finite.
#[derive(Debug)]
pub struct Model {
    /// The heads' weights have been moved into the quantized rows below.
    pub(crate) tables: Tables,
    pub(crate) words: Rows,
    pub(crate) sentences: Option<Rows>,
    /// The offset of each route's examples, followed by the total count.
    pub(crate) example_offsets: Vec<usize>,
    /// The agent index of each route. An agent has one index across all clusters.
    pub(crate) agents: Vec<usize>,
    /// How many different agents there are.
    pub(crate) agents_count: usize,
    /// In the sentence encoder, or else the untuned static one.
    pub(crate) centroids: Centroids,
}

/// A WIT field of the tables has the wrong size, or a number out of range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{field}` {fault}")]
pub struct TableError {
    /// The field's path, such as `words.weights[3]`.
    pub field: String,
    /// The validation error.
    pub fault: TableFault,
}

/// A validation error in a field of the tables.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TableFault {
    /// A name is empty.
    #[error("is empty")]
    Empty,
    /// A count overflows.
    #[error("is too large")]
    TooLarge,
    /// A head has this many dimensions.
    #[error("is {0}, and must be from 1 to {DIMENSIONS_MAX}")]
    Dimensions(u32),
    /// A scale is zero or negative.
    #[error("must be greater than 0")]
    NotPositive,
    /// A quantized step has no opposite.
    #[error("is -128, and must be from -{BYTE_MAX} to {BYTE_MAX}")]
    Step,
    /// A list has the wrong length.
    #[error("has {actual} numbers, and must have {per_item} for each of {count} {item}s")]
    Size {
        /// Its length.
        actual: usize,
        /// The numbers that each item needs.
        per_item: usize,
        /// The number of items.
        count: usize,
        /// The kind of item, such as `route`.
        item: &'static str,
    },
    /// A number is infinite or NaN.
    #[error("is not a finite number")]
    NotFinite,
}

impl TableFault {
    fn at(self, field: impl Into<String>) -> TableError {
        TableError {
            field: field.into(),
            fault: self,
        }
    }
}

impl Model {
    /// Validates the tables and quantizes the heads.
    ///
    /// # Errors
    /// When a WIT field has the wrong size or a number out of range.
    pub fn load(mut tables: Tables) -> Result<Self, TableError> {
        let example_offsets = example_offsets(&tables.routes)?;
        let examples = example_offsets.last().copied().unwrap_or(0);
        let routes = tables.routes.len();
        let dimensions = head("words", &tables.words, routes)?;
        for (field, table) in [
            ("words-examples", &tables.words_examples),
            ("plain-examples", &tables.plain_examples),
        ] {
            vectors(field, table, examples, dimensions)?;
        }
        calibration(
            "words-calibration",
            &tables.words_calibration,
            WORDS_FEATURES,
        )?;
        if let Some(sentences) = &tables.sentences {
            let dimensions = head("sentences.head", &sentences.head, routes)?;
            vectors(
                "sentences.examples",
                &sentences.examples,
                examples,
                dimensions,
            )?;
            calibration(
                "sentences.calibration",
                &sentences.calibration,
                SENTENCES_FEATURES,
            )?;
            finite("sentences.mix", &[sentences.mix])?;
        }
        let (agents, agents_count) = index_agents(&tables.routes);
        let (untuned, head) = match &tables.sentences {
            Some(sentences) => (&sentences.examples, &sentences.head),
            None => (&tables.plain_examples, &tables.words),
        };
        let centroids = Centroids::of(
            &untuned.steps,
            &untuned.scales,
            &example_offsets,
            head.dimensions as usize,
        );
        let words = rows(&mut tables.words);
        let sentences = tables
            .sentences
            .as_mut()
            .map(|sentences| rows(&mut sentences.head));
        Ok(Self {
            words,
            sentences,
            agents,
            agents_count,
            centroids,
            example_offsets,
            tables,
        })
    }
}

/// Moves the weights out of a validated head and quantizes them.
fn rows(head: &mut Head) -> Rows {
    Rows::of(&std::mem::take(&mut head.weights), head.dimensions as usize)
}

fn example_offsets(routes: &[Route]) -> Result<Vec<usize>, TableError> {
    let mut example_offsets = Vec::with_capacity(routes.len() + 1);
    let mut total = 0_usize;
    example_offsets.push(total);
    for (index, route) in routes.iter().enumerate() {
        if route.agent.is_empty() {
            return Err(TableFault::Empty.at(format!("routes[{index}].agent")));
        }
        total = usize::try_from(route.examples)
            .ok()
            .and_then(|count| total.checked_add(count))
            .ok_or_else(|| TableFault::TooLarge.at(format!("routes[{index}].examples")))?;
        example_offsets.push(total);
    }
    Ok(example_offsets)
}

/// Returns the agent index of each route, and the number of distinct agents.
fn index_agents(routes: &[Route]) -> (Vec<usize>, usize) {
    let mut numbers = BTreeMap::new();
    let mut agents = Vec::with_capacity(routes.len());
    for route in routes {
        let next = numbers.len();
        agents.push(*numbers.entry(route.agent.as_str()).or_insert(next));
    }
    (agents, numbers.len())
}

/// Validates a head and returns its dimensions.
fn head(field: &str, head: &Head, routes: usize) -> Result<usize, TableError> {
    let dimensions = head.dimensions;
    if !(1..=DIMENSIONS_MAX).contains(&dimensions) {
        return Err(TableFault::Dimensions(dimensions).at(format!("{field}.dimensions")));
    }
    let dimensions = dimensions as usize;
    let weights = format!("{field}.weights");
    let biases = format!("{field}.biases");
    size(&weights, head.weights.len(), routes, dimensions, "route")?;
    size(&biases, head.biases.len(), routes, 1, "route")?;
    finite(&weights, &head.weights)?;
    finite(&biases, &head.biases)?;
    Ok(dimensions)
}

fn vectors(
    field: &str,
    table: &Examples,
    count: usize,
    dimensions: usize,
) -> Result<(), TableError> {
    let steps = format!("{field}.steps");
    let scales = format!("{field}.scales");
    size(&steps, table.steps.len(), count, dimensions, "example")?;
    size(&scales, table.scales.len(), count, 1, "example")?;
    finite(&scales, &table.scales)?;
    if let Some(index) = table.scales.iter().position(|scale| *scale <= 0.0) {
        return Err(TableFault::NotPositive.at(format!("{scales}[{index}]")));
    }
    let is_outside = |step: &i8| i16::from(*step).abs() > BYTE_MAX;
    match table.steps.iter().position(is_outside) {
        Some(index) => Err(TableFault::Step.at(format!("{steps}[{index}]"))),
        None => Ok(()),
    }
}

fn calibration(field: &str, table: &Calibration, features: usize) -> Result<(), TableError> {
    for (name, logistic, count) in [
        ("in-scope", &table.in_scope, features),
        ("right", &table.right, RIGHT_FEATURES),
    ] {
        let field = format!("{field}.{name}");
        let weights = format!("{field}.weights");
        finite(&format!("{field}.intercept"), &[logistic.intercept])?;
        size(&weights, logistic.weights.len(), count, 1, "feature")?;
        finite(&weights, &logistic.weights)?;
    }
    Ok(())
}

fn size(
    field: &str,
    actual: usize,
    count: usize,
    per_item: usize,
    item: &'static str,
) -> Result<(), TableError> {
    if count.checked_mul(per_item) == Some(actual) {
        return Ok(());
    }
    let fault = TableFault::Size {
        actual,
        per_item,
        count,
        item,
    };
    Err(fault.at(field))
}

fn finite(field: &str, numbers: &[f32]) -> Result<(), TableError> {
    match numbers.iter().position(|number| !number.is_finite()) {
        Some(_) if numbers.len() == 1 => Err(TableFault::NotFinite.at(field)),
        Some(index) => Err(TableFault::NotFinite.at(format!("{field}[{index}]"))),
        None => Ok(()),
    }
}
