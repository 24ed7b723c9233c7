//! The changes of chains that audit records carry, and their replay after a restart.

use std::collections::HashMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Account, AccountRecord, CallRecord, OpenCalls};

/// The changes that one audit record makes to its request. They are idempotent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChainEffects {
    /// The call, if its task keeps it open. It has no data subject.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call: Option<Box<CallRecord>>,
    /// The caps that the call counts under, the outermost first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<AccountRecord>,
    /// From a former leader: the same caps as it last reported them. Never stored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accounts_before: Vec<AccountRecord>,
    /// The agent and the id of a task whose chains have ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_task: Option<(String, String)>,
    /// The events of that task's calls, if it was cancelled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cancelled: Vec<String>,
    /// The SPIFFE ID of the sidecar that reported them. They count against it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancelled_by: Option<String>,
}

impl ChainEffects {
    /// Whether it changes nothing.
    pub const fn is_empty(&self) -> bool {
        self.call.is_none() && self.accounts.is_empty() && self.ended_task.is_none()
    }
}

/// Rebuilds the open calls and their shared accounts from stored rows and audit records.
pub struct Restorer<'a> {
    calls: &'a Arc<OpenCalls>,
    pub(super) accounts: HashMap<u64, Arc<Account>>,
}

impl<'a> Restorer<'a> {
    /// Restores into `calls`.
    pub fn new(calls: &'a Arc<OpenCalls>) -> Self {
        let accounts = HashMap::new();
        Self { calls, accounts }
    }

    /// Applies the effects of a record that was written at `at_ms`.
    pub fn apply(&mut self, effects: ChainEffects, at_ms: u64) {
        let account = effects.accounts.iter().fold(None, |parent, record| {
            let entry = self.accounts.entry(record.id);
            let account = entry.or_insert_with(|| Account::restore(record, parent));
            account.catch_up(record);
            Some(Arc::clone(account))
        });
        if let Some(mut call) = effects.call {
            call.hop.account = account;
            self.calls.keep(*call);
        }
        if let Some((agent, task)) = &effects.ended_task {
            if effects.cancelled.is_empty() {
                self.calls.end_task(agent, task);
            } else {
                // First, so that the calls that are known here count against their caller.
                self.calls.cancel_task(agent, task, at_ms);
                let owner = effects.cancelled_by.as_deref();
                self.calls
                    .cancel_below(agent, &effects.cancelled, owner, at_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delegation::{Amount, Callee, Flags, Hop};

    fn tokens(tokens: u64) -> Amount {
        Amount {
            tokens,
            ..Amount::default()
        }
    }

    #[test]
    fn calls_share_their_restored_account_which_has_its_latest_record_in_any_order() {
        let calls = Arc::new(OpenCalls::new().unwrap());
        let request = Account::new(Amount::parse("tokens=100").unwrap(), None);
        let part = Account::new(
            Amount::parse("tokens=50").unwrap(),
            Some(Arc::clone(&request)),
        );
        let stored = |account: &Account, task: &str| ChainEffects {
            call: Some(Box::new(CallRecord {
                token: calls.issue(Flags::default()),
                hop: Hop::default(),
                callee: Callee {
                    name: "planner".to_owned(),
                    namespace: None,
                    is_remote: false,
                },
                opened_ms: 0,
                task: Some(task.to_owned()),
            })),
            accounts: account.records(),
            ..ChainEffects::default()
        };
        let settled = request.reserve(tokens(60)).unwrap();
        let early = stored(&request, "outer");
        settled.settle(tokens(10));
        let _in_flight = part.reserve(tokens(20)).unwrap();
        let mut restorer = Restorer::new(&calls);
        for effects in [stored(&part, "inner"), early] {
            let json = serde_json::to_string(&effects).unwrap();
            restorer.apply(serde_json::from_str(&json).unwrap(), 0);
        }
        let account = |task| {
            calls
                .of_task("planner", task)
                .unwrap()
                .hop
                .account
                .clone()
                .unwrap()
        };
        let free = || ["outer", "inner"].map(|task| account(task).left().free.tokens);
        assert_eq!(free(), [70, 30]);
        drop(account("inner").reserve(tokens(5)).unwrap());
        assert_eq!(free(), [65, 25]);
    }
}
