//! Tries a reflex without deploying it, for the review of a proposal.

use std::path::PathBuf;

use kgents_reflex_compiler::examples::{Example, prove};

use super::ReflexLoader;
use kgents_config::folder::RuleFile;

impl ReflexLoader {
    /// Compiles a specification and runs its examples, without deploying it. Returns which of the
    /// `others` examples it passes, or its problems.
    pub(crate) fn test_specification(
        &self,
        text: &str,
        others: &[Example],
    ) -> anyhow::Result<Vec<bool>> {
        let file = RuleFile {
            path: PathBuf::new(),
            is_component: false,
            read: Ok(Vec::new()),
        };
        let component = self.compile(&file, text.as_bytes());
        let component =
            component.map_err(|failure| anyhow::anyhow!(failure.problems.join("; ")))?;
        let reflex = self.engine.load(&component, None)?;
        let passes = |example| prove(&reflex, std::slice::from_ref(example)).is_empty();
        Ok(others.iter().map(passes).collect())
    }
}
