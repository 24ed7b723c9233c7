//! Reads the names that the changelog's newest upgrade steps mention.

use std::fs;

/// The code spans under "Upgrade steps" in the changelog's first version.
pub struct UpgradeSteps(Vec<String>);

impl UpgradeSteps {
    pub fn read() -> Self {
        Self::parse(&fs::read_to_string(kgents_tests::root().join("CHANGELOG.md")).unwrap())
    }

    pub fn parse(changelog: &str) -> Self {
        let version = changelog.split("\n## ").nth(1).unwrap_or_default();
        let mut sections = version.split("\n### ");
        let steps = sections.find(|section| section.starts_with("Upgrade steps\n"));
        let spans = steps.unwrap_or_default().split('`').skip(1).step_by(2);
        Self(spans.map(str::to_owned).collect())
    }

    /// Whether a code span is this name, or a dotted path that ends in it.
    pub fn has(&self, name: &str) -> bool {
        let last_key = format!(".{name}");
        let mut spans = self.0.iter();
        spans.any(|span| span == name || span.ends_with(&last_key))
    }
}
