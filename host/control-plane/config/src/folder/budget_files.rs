//! The texts of budgets/, of which a running mesh keeps the last valid versions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use kgents_config_yaml::Mistake;

use super::take_valid;
use crate::files::{FileError, files, placed, text_of};
use crate::layout::{BUDGETS, endings};
use crate::resources::Budget;

/// The text of each budget file, or why it cannot be read.
#[derive(Clone, Debug, Default)]
pub struct BudgetFiles(BTreeMap<PathBuf, Result<String, Vec<FileError>>>);

impl BudgetFiles {
    /// Reads the files of a mesh folder. Fails only if budgets/ cannot be listed.
    pub fn read(dir: &Path) -> Result<Self, Vec<FileError>> {
        let paths = files(dir, BUDGETS, endings(BUDGETS))?.into_iter();
        let read = |path: PathBuf| (path.clone(), text_of(dir, &path));
        Ok(Self(paths.map(read).collect()))
    }

    /// Returns the budgets, or the errors of all files.
    pub fn parse(&self) -> Result<Vec<Budget>, Vec<FileError>> {
        super::budgets::parse(self)
    }

    /// Returns these valid files with each edit of the invalid `latest` that leaves them valid. An
    /// edit that removes an account waits, because its Budget may have moved to an invalid file.
    #[must_use]
    pub fn with_valid_edits(&self, latest: &Self) -> Self {
        let accounts = |files: &Self| {
            let account = |budget: &Budget| budget.spec.account.get().to_owned();
            Some(BTreeSet::from_iter(files.parse().ok()?.iter().map(account)))
        };
        let before = accounts(self).unwrap_or_default();
        let accepts = |trial: &BTreeMap<_, _>| {
            accounts(&Self(trial.clone())).is_some_and(|after| after.is_superset(&before))
        };
        let errors = latest.parse().err().unwrap_or_default();
        // The files without an error go together first, since a Budget may have moved between two.
        let (blamed, others): (Vec<_>, Vec<_>) = self
            .differences(latest)
            .into_iter()
            .partition(|path| errors.iter().any(|error| error.file == *path));
        let valid = take_valid(self.0.clone(), &latest.0, others, accepts);
        Self(take_valid(valid, &latest.0, blamed, accepts))
    }

    /// The paths whose texts differ, or that only one side has.
    pub fn differences(&self, other: &Self) -> BTreeSet<PathBuf> {
        let paths = self.0.keys().chain(other.0.keys());
        let differs = |path: &&PathBuf| self.0.get(*path) != other.0.get(*path);
        paths.filter(differs).cloned().collect()
    }

    /// Calls `read` on each file in path order, or returns the errors of all files.
    pub(super) fn each<T>(
        &self,
        mut read: impl FnMut(&Path, &str) -> Result<T, Vec<Mistake>>,
    ) -> Result<Vec<T>, Vec<FileError>> {
        let mut values = Vec::new();
        let mut errors = Vec::new();
        for (file, text) in &self.0 {
            match text.as_ref().map(|text| read(file, text)) {
                Ok(Ok(value)) => values.push(value),
                Ok(Err(mistakes)) => errors.extend(placed(file, mistakes)),
                Err(unreadable) => errors.extend_from_slice(unreadable),
            }
        }
        if errors.is_empty() {
            Ok(values)
        } else {
            Err(errors)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a=x:5 b=w:typo` has the account `x` with 5 tokens in the file `a`, and an invalid file `b`.
    fn files(words: &str) -> BudgetFiles {
        let file = |word: &str| {
            let (path, budget) = word.split_once('=').unwrap();
            let (account, tokens) = budget.split_once(':').unwrap();
            let text = format!(
                "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata: {{name: {account}}}\n\
                 spec: {{account: {account}, tokens: {tokens}}}\n"
            );
            (PathBuf::from(path), Ok(text))
        };
        BudgetFiles(words.split(' ').map(file).collect())
    }

    #[test]
    fn a_lowered_budget_applies_beside_an_invalid_file_and_no_limit_is_lost() {
        for (latest, expected) in [
            ("b=x:1 c=w:typo", "b=x:1 c=w:9"),
            ("b=x:1 c=w:9 d=z:typo", "b=x:1 c=w:9"),
            ("a=x:7 b=x:1 c=w:9", "b=x:1 c=w:9"),
            ("c=w:2 d=x:typo", "b=x:9 c=w:2"),
            ("c=w:typo d=x:1", "c=w:9 d=x:1"),
        ] {
            let applied = files("b=x:9 c=w:9").with_valid_edits(&files(latest));
            assert_eq!(applied.0, files(expected).0, "{latest}");
        }
    }
}
