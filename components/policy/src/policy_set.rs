//! A validated policy set, loaded once and queried many times.

use std::collections::BTreeSet;

use cedar_policy::Policy;

use crate::evaluate::Evaluator;
use crate::index::Indexes;
use crate::load::load;
use crate::policy_id::id_of;
use crate::problem::{Problem, Source};
use crate::query::{Query, Subject, Verdict};
use crate::schema::Vocabulary;

/// The name of the source that makes a set evaluate its `@shadow` policies.
const SHADOW: &str = "@shadow";

/// Policies that parsed and fit the schema. Immutable; the empty set denies all.
#[derive(Debug)]
pub struct PolicySet {
    ids: Vec<String>,
    /// The policies as written, in the order of `ids`.
    texts: Vec<String>,
    has_shadows: bool,
    vocabulary: &'static Vocabulary,
    indexes: Indexes,
}

impl PolicySet {
    /// Parses and strictly validates the files.
    ///
    /// # Errors
    /// Every problem in every file, in file order.
    pub fn load(sources: &[Source]) -> Result<Self, Vec<Problem>> {
        let vocabulary = Vocabulary::get().map_err(|problem| vec![problem])?;
        let policies = load(vocabulary, sources)?;
        let (ids, texts) = policies
            .iter()
            .map(|it| (id_of(&it.policy), text_with_id(it.written())))
            .unzip();
        let policies = policies.into_iter().map(|it| (it.policy, it.rule));
        let has_shadows = sources.iter().any(|source| source.name == SHADOW);
        let evaluated = (0..)
            .zip(policies)
            .filter(|(_, (policy, _))| has_shadows || policy.annotation("shadow").is_none());
        let indexes = Indexes::build(vocabulary, evaluated).map_err(|problem| vec![problem])?;
        Ok(Self {
            ids,
            texts,
            has_shadows,
            vocabulary,
            indexes,
        })
    }

    /// Ids of all policies, sorted by their bytes.
    #[must_use]
    pub fn ids(&self) -> &[String] {
        &self.ids
    }

    /// Returns one verdict per query, in order. A query that does not match the schema is denied
    /// with [`POLICY_ERROR`](crate::POLICY_ERROR) and does not affect the others.
    #[must_use]
    pub fn evaluate(&self, subject: &Subject, queries: &[Query]) -> Vec<Verdict> {
        let mut judge = Evaluator::new(self.vocabulary, &self.indexes, subject);
        queries.iter().map(|query| judge.judge(query)).collect()
    }

    /// Returns, for each query, the sorted paths of the arguments that can change its verdict.
    #[must_use]
    pub fn arguments_read(&self, subject: &Subject, queries: &[Query]) -> Vec<Vec<Vec<String>>> {
        let evaluator = Evaluator::new(self.vocabulary, &self.indexes, subject);
        let paths = |query| Vec::from_iter(evaluator.arguments_read(query));
        queries.iter().map(paths).collect()
    }

    /// Returns, for each query that no policy permits, the permits whose conditions a grant for it would
    /// lift, as ascending indices into [`Self::ids`].
    #[must_use]
    pub fn conditional_permits(&self, subject: &Subject, queries: &[Query]) -> Vec<Vec<u32>> {
        let evaluator = Evaluator::new(self.vocabulary, &self.indexes, subject);
        let permits = |query| Vec::from_iter(evaluator.conditional_permits(query));
        queries.iter().map(permits).collect()
    }

    /// Returns the policies that [`Self::evaluate`] would check, as files that give the same
    /// verdicts for these queries.
    #[must_use]
    pub fn slice(&self, subject: &Subject, queries: &[Query]) -> Vec<Source> {
        let evaluator = Evaluator::new(self.vocabulary, &self.indexes, subject);
        let numbers: BTreeSet<u32> = queries
            .iter()
            .flat_map(|query| evaluator.in_scope(query))
            .collect();
        let file = |number: u32| {
            let text = self.texts.get(number as usize)?.clone();
            let name = number.to_string();
            Some(Source { name, text })
        };
        let marker = self.has_shadows.then(|| Source {
            name: SHADOW.to_owned(),
            text: String::new(),
        });
        numbers.into_iter().filter_map(file).chain(marker).collect()
    }
}

/// Returns a policy's text with an `@id`, because a default id depends on the policy's file.
fn text_with_id(policy: &Policy) -> String {
    let id: &str = policy.id().as_ref();
    match policy.annotation("id") {
        Some(_) => policy.to_string(),
        None => format!("@id(\"{}\") {policy}", id.escape_default()),
    }
}
