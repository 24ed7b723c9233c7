//! Converts the errors of the ledger and the log to failures of a call.

use kgents_budget::{self as ledger, Ledger};
use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_types::caller::display_name;
use kgents_types::{Failure, FailureKind};

pub(super) fn exhausted(error: &ledger::Error, ledger: &Ledger, now_ms: u64) -> Failure {
    let account = error.account();
    let failure = Failure::new(FailureKind::BudgetExhausted, error.to_string());
    let failure = failure.fact(kgents_types::cause::ACCOUNT, account);
    let found = ledger.account(account, now_ms);
    let hint = match ledger::user_of(account).zip(found.as_ref()) {
        Some((user, found)) => default_hint(&display_name(user), found),
        None => "ask b-gent for the balance, or raise the limit in the Budget".to_owned(),
    };
    let with_reset = || match found
        .as_ref()
        .and_then(|account| account.remaining_ms(now_ms))
    {
        Some(ms) => {
            let time = kgents_audit::timestamp(now_ms.saturating_add(ms));
            format!(
                "the budget resets at {}; {hint}",
                time.replace(".000Z", "Z")
            )
        }
        None => hint.clone(),
    };
    match error {
        ledger::Error::Insufficient {
            account,
            available,
            asked,
        } => {
            let failure = failure.hint(with_reset());
            let failure = failure.fact("available", available.to_string());
            let seconds = ledger.retry_after_seconds(account, *asked, now_ms);
            failure.fact(RETRY_AFTER_FACT, seconds.to_string())
        }
        ledger::Error::CostLimit { .. } => failure.hint(with_reset()),
        ledger::Error::TooManyUsers { .. } => {
            failure.hint("give the user a Budget, or shorten the `window` of `mesh`")
        }
        ledger::Error::NoAccount { .. } | ledger::Error::OtherWindow { .. } => failure.hint(hint),
    }
}

/// Names the limits of a user's default account, and how to raise them.
fn default_hint(user: &str, account: &ledger::Account) -> String {
    let tokens = account.allocated();
    let cost = account.terms.cost_micros;
    let cost = cost.map(|micros| format!(" and a cost of {}", micros as f64 / 1e6));
    format!(
        "each user's limit is {tokens} tokens{}: raise `perUser` in the Budget of `mesh`, or add a \
         Budget with `user: {user}`",
        cost.unwrap_or_default()
    )
}

pub(super) fn unavailable(error: &kgents_audit::Error) -> Failure {
    let code = error.code();
    let cause = error as &dyn std::error::Error;
    tracing::error!(code, error = cause, "failed to write to the audit log");
    let hint = match error {
        kgents_audit::Error::Displaced(_) => {
            "its folder was removed or replaced: restore it, or restart the mesh; requests are \
             refused until they can be audited"
        }
        kgents_audit::Error::DiskFailed(failure)
            if failure.source.kind() == std::io::ErrorKind::NotConnected =>
        {
            "the mesh cannot reach its database: try again, or check the database; requests are \
             refused until they can be audited"
        }
        _ => {
            "free up space on the disk of the data folder; requests are refused until they can \
             be audited"
        }
    };
    Failure::new(FailureKind::Unavailable, "cannot write to the audit log")
        .hint(hint)
        .fact("cause", error.code())
}
