//! The thresholds of the alerts about budgets, proposals, failed tasks and credentials.

use crate::bindings::alerting::{
    Budget, BudgetAlert, BudgetAlerts, Credential, CredentialKind, TaskFailures,
};

/// The used share of a limit at which a budget is near it.
const NEAR_LIMIT_PERCENT: u8 = 80;
const BACKLOG_MAX: u64 = 5;
const FAILED_CALLS_MIN: u64 = 5;
const FAILED_PERCENT_MIN: u64 = 80;
const DAY_MS: u64 = 24 * 3_600_000;
/// Time to hand out a new key, also over a holiday.
const KEY_NOTICE_MS: u64 = 14 * DAY_MS;
/// Time to get a certificate from a CA.
const CERTIFICATE_NOTICE_MS: u64 = 30 * DAY_MS;
/// A notice is at most one part in this many of a lifetime. cert-manager and ACME clients renew
/// with a third left, so they raise no warning while they work.
const LIFETIME_PARTS: u64 = 4;
/// A key that was used within this time is in use, which includes monthly jobs.
const IN_USE_MS: u64 = 31 * DAY_MS;

/// Sorts budgets into their alerts. Those that are full or nearly full are listed fullest first.
#[must_use]
pub fn check_budgets(budgets: &[Budget]) -> BudgetAlerts {
    let near_limit = f64::from(NEAR_LIMIT_PERCENT) / 100.0;
    let shares = budgets.iter().map(|budget| budget.used_share).zip(0..);
    let mut full: Vec<(f64, u32)> = shares.filter(|(share, _)| *share >= near_limit).collect();
    full.sort_by(|a, b| b.0.total_cmp(&a.0));
    let exceeded_count = full.partition_point(|(share, _)| *share >= 1.0);
    let mut exceeded: Vec<u32> = full.into_iter().map(|(_, index)| index).collect();
    let near = exceeded.split_off(exceeded_count);
    let heading_over = indexes(budgets, |budget| {
        budget.used_share < 1.0 && budget.projected.is_some_and(|end| end > budget.limit)
    });
    let alert = |state: &str, budgets| BudgetAlert {
        summary: format!("budgets {state}"),
        budgets,
    };
    BudgetAlerts {
        exceeded: alert("used up", exceeded),
        near_limit: alert(&format!("with at least {NEAR_LIMIT_PERCENT}% used"), near),
        projected_over: alert("that will run out today", heading_over),
    }
}

/// Returns a message if too many proposals wait for review.
#[must_use]
pub fn check_backlog(waiting: u64) -> Option<String> {
    (waiting > BACKLOG_MAX).then(|| format!("{waiting} proposals wait for review"))
}

/// Finds the agents that fail most calls. A failed task is no fault and ejects no agent, but some
/// agents report each of their errors that way. One caller can make most agents fail, so two must.
#[must_use]
pub fn find_failing(agents: &[TaskFailures]) -> Vec<u32> {
    indexes(agents, |agent| {
        agent.has_several_callers
            && agent.failed >= FAILED_CALLS_MIN
            && agent.failed.saturating_mul(100) >= agent.calls.saturating_mul(FAILED_PERCENT_MIN)
    })
}

/// Finds the certificates, and the API keys in use, whose renewal is due.
#[must_use]
pub fn find_expiring(credentials: &[Credential], now_ms: u64) -> Vec<u32> {
    indexes(credentials, |credential| {
        let notice_ms = match credential.kind {
            CredentialKind::Certificate => CERTIFICATE_NOTICE_MS,
            CredentialKind::ApiKey(Some(used_ms)) if now_ms.saturating_sub(used_ms) < IN_USE_MS => {
                KEY_NOTICE_MS
            }
            CredentialKind::ApiKey(_) => return false,
        };
        let lifetime_ms = credential.end_ms.saturating_sub(credential.start_ms);
        credential.end_ms.saturating_sub(now_ms) <= notice_ms.min(lifetime_ms / LIFETIME_PARTS)
    })
}

fn indexes<T>(items: &[T], is_wanted: impl Fn(&T) -> bool) -> Vec<u32> {
    let wanted = items.iter().zip(0..).filter(|(item, _)| is_wanted(item));
    wanted.map(|(_, index)| index).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warns(kind: CredentialKind, lifetime_days: u64, today: u64) -> bool {
        let credential = Credential {
            kind,
            start_ms: 0,
            end_ms: lifetime_days * DAY_MS,
        };
        find_expiring(&[credential], today * DAY_MS) == [0]
    }

    #[test]
    fn budgets_are_listed_fullest_first_and_one_that_is_used_up_has_one_alert() {
        let budgets = [
            (0.79, 100),
            (0.8, 101),
            (1.0, 200),
            (0.9, 100),
            (1.5, 0),
            (0.1, 101),
        ];
        let alerts = check_budgets(&budgets.map(|(used_share, projected)| Budget {
            used_share,
            projected: Some(projected),
            limit: 100,
        }));
        assert_eq!(alerts.exceeded.budgets, [4, 2]);
        assert_eq!(alerts.near_limit.budgets, [3, 1]);
        assert_eq!(alerts.projected_over.budgets, [1, 5]);
    }

    #[test]
    fn six_waiting_proposals_are_a_backlog() {
        assert_eq!(check_backlog(5), None);
        assert_eq!(check_backlog(6).unwrap(), "6 proposals wait for review");
    }

    #[test]
    fn an_agent_fails_with_five_failures_in_four_of_five_calls_of_two_callers() {
        let agents = [
            (4, 4, true),
            (5, 5, true),
            (5, 5, false),
            (10, 7, true),
            (10, 8, true),
        ];
        let agents = agents.map(|(calls, failed, has_several_callers)| TaskFailures {
            calls,
            failed,
            has_several_callers,
        });
        assert_eq!(find_failing(&agents), [1, 4]);
    }

    #[test]
    fn a_key_warns_near_its_end_and_only_while_it_is_in_use() {
        for (lifetime, used, today, expected) in [
            (90, Some(75), 75, false),
            (90, Some(75), 77, true),
            (90, None, 77, false),
            (90, Some(40), 77, false),
            (8, Some(5), 5, false),
            (8, Some(5), 7, true),
        ] {
            let kind = CredentialKind::ApiKey(used.map(|day| day * DAY_MS));
            assert_eq!(
                warns(kind, lifetime, today),
                expected,
                "{lifetime} {used:?} {today}"
            );
        }
    }

    #[test]
    fn a_certificate_warns_once_its_renewal_is_overdue_and_after_its_end() {
        for (lifetime, today, expected) in [
            (90, 61, false),
            (90, 70, true),
            (90, 99, true),
            (365, 330, false),
            (365, 340, true),
        ] {
            assert_eq!(
                warns(CredentialKind::Certificate, lifetime, today),
                expected,
                "{lifetime} {today}"
            );
        }
    }
}
