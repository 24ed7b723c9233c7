//! Scores tools for the tool search.

use super::Directory;
use kgents_search::Candidate;
use std::borrow::Cow;

/// A tool for [`Directory::relevance`].
#[derive(Clone, Copy, Debug)]
pub struct ToolText<'a> {
    /// Its name, description and parameters.
    pub text: &'a str,
    /// Its agent's name and its skill id; `None` if it is on no card.
    pub skill: Option<(&'a str, &'a str)>,
}

impl Directory {
    /// Scores each tool against a query. See [`kgents_search::Index::relevance`].
    pub fn relevance(
        &self,
        text: &str,
        query: Option<&kgents_encoder::Embedding>,
        tools: &[ToolText<'_>],
    ) -> Vec<f32> {
        let texts: Vec<_> = tools.iter().map(|tool| self.with_examples(tool)).collect();
        let candidates = tools.iter().zip(&texts).map(|(tool, text)| Candidate {
            text,
            skill: tool
                .skill
                .and_then(|(agent, id)| self.indexed(agent, |skill| skill.id == id)),
        });
        let candidates: Vec<Candidate<'_>> = candidates.collect();
        let query = query.map(|query| self.whitened(query));
        self.index.relevance(text, query.as_deref(), &candidates)
    }

    /// Returns a tool's text, followed by those of its taught examples.
    fn with_examples<'a>(&self, tool: &ToolText<'a>) -> Cow<'a, str> {
        let mut text = Cow::Borrowed(tool.text);
        if let Some((agent, id)) = tool.skill
            && let Some(examples) = self.taught.get(agent)
        {
            for example in examples.iter().filter(|example| example.skill == id) {
                text.to_mut().extend([" ", example.text.as_str()]);
            }
        }
        text
    }
}
