//! Keeps b-gent's answers to the account that the question names.

use super::limits::{cannot, objection};
use super::scope::Scope;
use super::text::{Words, plain};
use super::totals::MESH_ACCOUNT;
use super::vocabulary::SPENDING;
use crate::bindings::answering::{Source, Step};
use crate::name::is_account;
use crate::operation::Operation;
use crate::question::asks_only_balance;
use crate::token::{TEXT_BYTES_MAX, tokens};
use crate::usage::unclear_to_budget_agent;

/// Replaces `step` if a question about spending has a name that only a user can have, such as an
/// email address. The grammar splits or rejects such a name, so `step` is about someone else.
pub(super) fn about_user(step: &Step, text: &str, words: &Words) -> Option<Step> {
    let asks_balance = match step {
        Step::Run(Operation::Balance(_)) => true,
        Step::LookUp(lookup) => matches!(lookup.source, Source::Spending),
        _ => text.len() <= TEXT_BYTES_MAX && asks_only_balance(&tokens(text)),
    };
    let mut users = words.iter().filter(|word| {
        !is_account(word) && (word.contains(['@', '_']) || words.marks_as_account(word))
    });
    let user = users.next().filter(|_| asks_balance)?;
    let is_clear = user.len() <= TEXT_BYTES_MAX && users.all(|other| other == user);
    Some(if is_clear {
        Step::Run(Operation::Balance(Some(user.to_owned())))
    } else {
        Step::Unclear(unclear_to_budget_agent(
            "which user? Ask about one at a time",
        ))
    })
}

/// The balance of the one account that the question names, or else of the mesh.
pub(super) fn balance(scope: &Scope<'_>, words: &Words) -> Option<Operation> {
    let mut names = scope.names();
    match (names.next(), names.next()) {
        (None, _) if !words.has("team") => Some(Operation::Balance(None)),
        (Some(name), None) if name.len() <= TEXT_BYTES_MAX => {
            Some(Operation::Balance(Some(name.to_owned())))
        }
        _ => None,
    }
}

/// Returns a refusal if the operation would ignore a part of the question.
pub(super) fn refusal(operation: &Operation, words: &Words, mut scope: Scope<'_>) -> Option<Step> {
    let (topic, account) = match operation {
        Operation::Balance(account) => ("balance", account.as_deref().unwrap_or(MESH_ACCOUNT)),
        Operation::TopConsumers(_) => ("top-consumers", MESH_ACCOUNT),
        _ => return None,
    };
    // The grammar joins the words of a name, and has read the number of consumers.
    let is_used = |word: &&str| {
        account.contains(*word) && topic == "balance"
            || topic == "top-consumers" && super::period::number(word).is_some()
    };
    scope.condition = scope.condition.filter(|word| !is_used(word));
    let unused = scope.names().find(|name| !is_used(name));
    scope.condition = scope.condition.or(unused);
    // An account does not tell who spent its tokens, or on what.
    let is_share = account != MESH_ACCOUNT
        && (words.has_pair("i", SPENDING)
            || words.has_pair("i", "use")
            || words.has_pair("spend spent used use", "on"));
    let share = || {
        format!(
            "it cannot split the usage by `{}`. See `kgents stats`",
            plain(account)
        )
    };
    let why = objection(topic, words, &scope).or_else(|| is_share.then(share))?;
    Some(cannot("b-gent", &why))
}
