//! Reads budgets/.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kgents_budget::DEPTH_MAX;
use kgents_config_yaml::Mistake;
use kgents_types::caller::removal_id;

use super::BudgetFiles;
use crate::files::{FileError, placed};
use crate::read::{parse_node, resources};
use crate::resources::{Budget, Label};

/// Reads budgets/*.yaml, or returns the errors of all files. An account may have only one budget.
pub fn read_budgets(dir: &Path) -> Result<Vec<Budget>, Vec<FileError>> {
    parse(&BudgetFiles::read(dir)?)
}

pub(super) fn parse(texts: &BudgetFiles) -> Result<Vec<Budget>, Vec<FileError>> {
    let mut accounts: BTreeMap<String, PathBuf> = BTreeMap::new();
    let mut users = BTreeMap::new();
    let mut read = |file: &Path, node| {
        let budget = parse_node::<Budget>(node)?;
        budget
            .check()
            .map_err(|error| vec![Mistake::whole(error.field(), error.to_string())])?;
        let account = budget.spec.account.get().to_owned();
        if let Some(first) = budget
            .user()
            .and_then(|user| users.insert(removal_id(&user).into_owned(), account.clone()))
        {
            let message = format!("this user already pays from `{first}`; remove one of the two");
            return Err(vec![Mistake::whole("spec.user", message)]);
        }
        match accounts.insert(account.clone(), file.to_owned()) {
            Some(first) => {
                let message = format!("`{account}` already has a budget in {}", first.display());
                Err(vec![Mistake::whole("spec.account", message)])
            }
            None => Ok(budget),
        }
    };
    let files = texts.each(|file, text| {
        let budgets = resources(text, "Budget", |node| read(file, node))?;
        // A failed export leaves such a file, which must not lift the limits that it had.
        if budgets.is_empty() {
            let message =
                "has no Budget; restore its contents, or delete the file to remove its limits";
            return Err(vec![Mistake::whole("", message)]);
        }
        Ok(budgets)
    });
    let budgets = files?.concat();
    let parents: BTreeMap<&str, Option<&str>> = budgets
        .iter()
        .map(|budget| {
            (
                budget.spec.account.get(),
                budget.spec.parent.as_ref().map(Label::get),
            )
        })
        .collect();
    for (account, file) in &accounts {
        let mut chain = std::iter::successors(Some(account.as_str()), |name| *parents.get(name)?);
        let message = match parents.get(account.as_str()).copied().flatten() {
            Some(parent) if !parents.contains_key(parent) => {
                format!("no budget has the account `{parent}`; add one")
            }
            _ if chain.nth(DEPTH_MAX).is_some() => {
                format!("the parents form a cycle, or more than {DEPTH_MAX} levels")
            }
            _ => continue,
        };
        return Err(placed(file, vec![Mistake::whole("spec.parent", message)]));
    }
    Ok(budgets)
}
