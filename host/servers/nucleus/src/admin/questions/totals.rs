//! Answers that add up budgets, calls, latencies and the cost of models.

use super::text::{bullets, counted, plain};
use super::{Admin, Answer};
use crate::admin::EventQuery;
use kgents_audit::DecisionOutcome;
use kgents_budget::{Account, MESH_ACCOUNT};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::Failure;
use serde_json::json;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The limit of a search in the trail, which a total must disclose.
const BOUND: &str = "This counts at most the latest 1,000 events.";

/// A funded account in its current window.
struct Budget {
    name: String,
    has_parent: bool,
    account: Account,
}

impl Budget {
    fn percent_spent(&self) -> u64 {
        self.account.spent.saturating_mul(100) / self.account.allocated().max(1)
    }

    fn line(&self) -> String {
        let account = &self.account;
        let cost = account.terms.cost_micros.map(|limit| {
            let spent = money(account.cost_spent);
            format!(", cost {spent} of {}", money(limit))
        });
        format!(
            "{} ({}): {} of {} tokens spent ({}%){}",
            plain(&self.name),
            account.window.name(),
            account.spent,
            account.allocated(),
            self.percent_spent(),
            cost.unwrap_or_default(),
        )
    }
}

#[derive(Default)]
struct ModelUsage {
    calls: usize,
    tokens: u64,
    /// Absent if no call had a price.
    cost_micros: Option<u64>,
}

impl Admin {
    /// Lists the budgets that the caller may read, fullest first.
    pub(super) fn budget_list(&self, principal: &Principal) -> Result<Answer, Failure> {
        let budgets = self.visible_budgets(principal)?;
        let items: Vec<String> = budgets.iter().map(Budget::line).collect();
        let mut lines = vec![match items.len() {
            0 => "You may read the balance of no budget.".to_owned(),
            count => format!("{}, fullest first:", counted(count, "budget")),
        }];
        lines.extend(bullets(&items));
        let names: Vec<&String> = budgets.iter().map(|budget| &budget.name).collect();
        Ok(Answer {
            lines,
            command: "kgents budget list".to_owned(),
            data: json!({ "accounts": names }),
        })
    }

    /// Describes the visible budgets whose usage is not part of the mesh account's balance.
    pub(in crate::admin) fn separate_budgets(
        &self,
        principal: &Principal,
    ) -> Result<Vec<String>, Failure> {
        let mut budgets = self.visible_budgets(principal)?;
        budgets.retain(|budget| !budget.has_parent && budget.name != MESH_ACCOUNT);
        let items: Vec<String> = budgets.iter().map(Budget::line).collect();
        let head = (!items.is_empty()).then(|| "These budgets are counted separately:".to_owned());
        Ok(head.into_iter().chain(bullets(&items)).collect())
    }

    fn visible_budgets(&self, principal: &Principal) -> Result<Vec<Budget>, Failure> {
        let now_ms = self.clock.now_ms();
        let all: Vec<Budget> = self.services.builtin_agents.journal.ledger(|ledger| {
            let funded = ledger.accounts().filter(|(_, account)| account.is_funded());
            let current = funded.filter_map(|(name, _)| {
                Some(Budget {
                    name: name.to_owned(),
                    has_parent: ledger.ancestors(name).next().is_some(),
                    account: ledger.account(name, now_ms)?,
                })
            });
            current.collect()
        });
        let mut visible = Vec::new();
        for budget in all {
            let request = PolicyRequest::new(Action::Balance, Resource::Account(&budget.name));
            if self.is_permitted(principal, request)? {
                visible.push(budget);
            }
        }
        visible.sort_by_key(|budget| Reverse(budget.percent_spent()));
        Ok(visible)
    }

    /// Counts the latest calls to agents and models by outcome.
    pub(super) async fn call_counts(&self, principal: &Principal) -> Result<Answer, Failure> {
        let query = EventQuery {
            target: None,
            outcome: None,
            actions: &["INVOKE", "INFER"],
        };
        let events = self.readable_events(principal, query).await?;
        let count = |outcome: DecisionOutcome| {
            let all = events.all.iter();
            all.filter(|event| event.spec.decision.outcome == outcome)
                .count()
        };
        let answered = count(DecisionOutcome::Allowed);
        let (denied, failed) = (
            count(DecisionOutcome::Denied),
            count(DecisionOutcome::Failed),
        );
        let scope = events.scope();
        let head = format!("Calls {scope}: {answered} answered, {denied} denied, {failed} failed.");
        Ok(Answer {
            lines: vec![head, BOUND.to_owned()],
            command: "kgents status".to_owned(),
            data: json!({ "answered": answered, "denied": denied, "failed": failed }),
        })
    }

    /// Ranks the agents by the median duration of their latest answered calls.
    pub(super) async fn slowest_agents(&self, principal: &Principal) -> Result<Answer, Failure> {
        let query = EventQuery {
            target: None,
            outcome: Some(DecisionOutcome::Allowed),
            actions: &["INVOKE"],
        };
        let events = self.readable_events(principal, query).await?;
        let mut latencies = BTreeMap::<&str, Vec<u64>>::new();
        for event in &events.all {
            let of_agent = latencies.entry(event.spec.action.target.as_str());
            of_agent.or_default().push(event.spec.decision.latency_ms);
        }
        let mut medians = Vec::new();
        for (agent, mut all) in latencies {
            all.sort_unstable();
            medians.push((agent, all.get(all.len() / 2).copied().unwrap_or(0)));
        }
        medians.sort_by_key(|(_, median)| Reverse(*median));
        let (mut items, mut agents) = (Vec::new(), Vec::new());
        for (agent, median) in medians {
            items.push(format!("{}: {median} ms", plain(agent)));
            agents.push(json!({ "agent": agent, "median_ms": median }));
        }
        let mut lines = vec![match items.is_empty() {
            true => format!("There were no answered calls {}.", events.scope()),
            false => format!(
                "The median duration of the latest calls {}:",
                events.scope()
            ),
        }];
        lines.extend(bullets(&items));
        Ok(Answer {
            lines,
            command: "kgents audit search --target NAME".to_owned(),
            data: json!({ "agents": agents }),
        })
    }

    /// Adds up the tokens and the cost of the latest model calls, by model.
    pub(super) async fn model_cost(&self, principal: &Principal) -> Result<Answer, Failure> {
        let query = EventQuery {
            target: None,
            outcome: None,
            actions: &["INFER"],
        };
        let events = self.readable_events(principal, query).await?;
        let mut models = BTreeMap::<&str, ModelUsage>::new();
        for event in &events.all {
            let (processing, outcome) = (&event.spec.processing, event.spec.decision.outcome);
            let inference = processing.inference.as_ref();
            let Some(inference) = inference.filter(|_| outcome != DecisionOutcome::Denied) else {
                continue;
            };
            let usage = models.entry(inference.model.as_str()).or_default();
            usage.calls += 1;
            usage.tokens = usage.tokens.saturating_add(processing.tokens.unwrap_or(0));
            if let Some(cost) = inference.cost_micros {
                usage.cost_micros = Some(usage.cost_micros.unwrap_or(0).saturating_add(cost));
            }
        }
        let mut models: Vec<_> = models.into_iter().collect();
        models.sort_by_key(|(_, usage)| Reverse(usage.cost_micros));
        let (mut items, mut total) = (Vec::new(), 0_u64);
        for (model, usage) in models {
            total = total.saturating_add(usage.cost_micros.unwrap_or(0));
            let cost = usage.cost_micros.map_or("unknown".to_owned(), money);
            let (calls, tokens) = (counted(usage.calls, "call"), usage.tokens);
            let model = plain(model);
            items.push(format!("{model}: {calls}, {tokens} tokens, cost {cost}"));
        }
        let (scope, cost) = (events.scope(), money(total));
        let mut lines = vec![format!("The cost of model calls {scope}: {cost}.")];
        lines.extend(bullets(&items));
        lines.push(BOUND.to_owned());
        Ok(Answer {
            lines,
            command: "kgents budget list".to_owned(),
            data: json!({ "cost_micros": total }),
        })
    }
}

/// Formats millionths of the currency of the providers' prices.
fn money(micros: u64) -> String {
    format!("{:.4}", micros as f64 / 1e6)
}
