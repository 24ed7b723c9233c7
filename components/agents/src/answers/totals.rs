//! Answers that add up budgets, calls, latencies and the cost of models.

use super::Answer;
use super::text::{bullets, counted, plain, plain_account};
use crate::bindings::answering::{Budget, EventOutcome, Events};
use crate::json::{Object, list, strings};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The account of the mesh's total.
pub(super) const MESH_ACCOUNT: &str = "mesh";

pub(super) fn budget_list(budgets: &[Budget]) -> Answer {
    let budgets = fullest_first(budgets);
    let mut lines = vec![match budgets.len() {
        0 => "You may read the balance of no budget.".to_owned(),
        count => format!("{}, fullest first:", counted(count, "budget")),
    }];
    lines.extend(bullets(budgets.iter().copied().map(budget_line)));
    let names = strings(budgets.iter().map(|budget| &budget.name));
    Answer {
        lines,
        command: "kgents budget list".to_owned(),
        data: Object::new().raw("accounts", &names),
    }
}

/// Describes the budgets whose usage is not part of the mesh account's balance.
pub fn separate_budgets(budgets: &[Budget]) -> Vec<String> {
    let mut budgets = fullest_first(budgets);
    budgets.retain(|budget| !budget.has_parent && budget.name != MESH_ACCOUNT);
    let head = (!budgets.is_empty()).then(|| "These budgets are counted separately:".to_owned());
    let items = bullets(budgets.into_iter().map(budget_line));
    head.into_iter().chain(items).collect()
}

/// Describes the cost limits of these budgets. A budget can have tokens left and no money.
pub fn cost_limits(budgets: &[Budget]) -> Vec<String> {
    let line = |budget: &Budget| {
        let limit = budget.cost_micros_max?;
        let name = plain_account(&budget.name);
        let usage = format!("{} of {}", money(budget.cost_micros), money(limit));
        Some(if budget.cost_micros >= limit {
            format!("But {name} has reached its cost limit: {usage} spent.")
        } else {
            format!("The cost limit of {name}: {usage} spent.")
        })
    };
    budgets.iter().filter_map(line).collect()
}

fn fullest_first(budgets: &[Budget]) -> Vec<&Budget> {
    let mut sorted: Vec<&Budget> = budgets.iter().collect();
    sorted.sort_by_key(|budget| {
        let of_cost = |limit: u64| budget.cost_micros.saturating_mul(100) / limit.max(1);
        Reverse(percent_spent(budget).max(budget.cost_micros_max.map_or(0, of_cost)))
    });
    sorted
}

fn percent_spent(budget: &Budget) -> u64 {
    budget.spent.saturating_mul(100) / budget.allocated.max(1)
}

fn budget_line(budget: &Budget) -> String {
    let cost = |limit| format!(", cost {} of {}", money(budget.cost_micros), money(limit));
    format!(
        "{} ({}): {} of {} tokens spent ({}%){}",
        plain_account(&budget.name),
        budget.window,
        budget.spent,
        budget.allocated,
        percent_spent(budget),
        budget.cost_micros_max.map(cost).unwrap_or_default(),
    )
}

/// Counts the calls by outcome.
pub(super) fn call_counts(scope: &str, events: &Events) -> Answer {
    use EventOutcome::{Allowed, Denied, Failed};
    let [answered, denied, failed] = [Allowed, Denied, Failed].map(|outcome| {
        let all = events.all.iter();
        all.filter(|event| event.outcome == outcome).count() as u64
    });
    let head = format!("Calls {scope}: {answered} answered, {denied} denied, {failed} failed.");
    let data = Object::new().number("answered", answered);
    Answer {
        lines: vec![head],
        command: "kgents status".to_owned(),
        data: data.number("denied", denied).number("failed", failed),
    }
}

/// Ranks the agents by the median duration of their calls.
pub(super) fn slowest_agents(scope: &str, events: &Events) -> Answer {
    let mut latencies = BTreeMap::<&str, Vec<u64>>::new();
    for event in &events.all {
        let of_agent = latencies.entry(&event.target).or_default();
        of_agent.push(event.latency_ms);
    }
    let mut medians = Vec::new();
    for (agent, mut all) in latencies {
        all.sort_unstable();
        medians.push((agent, all.get(all.len() / 2).copied().unwrap_or(0)));
    }
    medians.sort_by_key(|(_, median)| Reverse(*median));
    let mut lines = vec![if medians.is_empty() {
        format!("There were no answered calls {scope}.")
    } else {
        format!("The median duration of the latest calls {scope}:")
    }];
    let items = medians
        .iter()
        .map(|(agent, median)| format!("{}: {median} ms", plain(agent)));
    lines.extend(bullets(items));
    let agents = medians.iter().map(|(agent, median)| {
        let object = Object::new().text("agent", agent);
        object.number("median_ms", *median).finish()
    });
    Answer {
        lines,
        command: "kgents audit search --target NAME".to_owned(),
        data: Object::new().raw("agents", &list(agents)),
    }
}

#[derive(Default)]
struct ModelUsage {
    calls: usize,
    tokens: u64,
    /// Absent if no call had a price.
    cost_micros: Option<u64>,
}

/// Adds up the tokens and the cost of model calls, by model.
pub(super) fn model_cost(scope: &str, events: &Events) -> Answer {
    let mut models = BTreeMap::<&str, ModelUsage>::new();
    let mut total = 0_u64;
    for event in &events.all {
        let model = event.model.as_deref();
        let Some(model) = model.filter(|_| event.outcome != EventOutcome::Denied) else {
            continue;
        };
        let usage = models.entry(model).or_default();
        usage.calls += 1;
        usage.tokens = usage.tokens.saturating_add(event.tokens);
        if let Some(cost) = event.cost_micros {
            usage.cost_micros = Some(usage.cost_micros.unwrap_or(0).saturating_add(cost));
            total = total.saturating_add(cost);
        }
    }
    let mut models: Vec<_> = models.into_iter().collect();
    models.sort_by_key(|(_, usage)| Reverse(usage.cost_micros));
    let cost = money(total);
    let mut lines = vec![format!("The cost of model calls {scope}: {cost}.")];
    lines.extend(bullets(models.iter().map(|(model, usage)| {
        let cost = usage.cost_micros.map_or("unknown".to_owned(), money);
        let calls = counted(usage.calls, "call");
        let tokens = usage.tokens;
        format!("{}: {calls}, {tokens} tokens, cost {cost}", plain(model))
    })));
    Answer {
        lines,
        command: "kgents budget list".to_owned(),
        data: Object::new().number("cost_micros", total),
    }
}

/// Formats millionths of the currency of the providers' prices.
fn money(micros: u64) -> String {
    format!("{:.4}", micros as f64 / 1e6)
}
