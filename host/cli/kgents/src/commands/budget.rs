//! `kgents budget list` and `show`.

use kgents_admin::api;
use kgents_admin::monitor::{Breakdown, BreakdownRow, BudgetView};
use kgents_status::number;
use kgents_types::spelling::{similar, suggest};

use super::Context;
use crate::cli::{BudgetCommand, BudgetGrouping};
use crate::exit::{Exit, Failure};
use crate::output::{Style, one_line, table};

const HEAD: [&str; 8] = [
    "ACCOUNT",
    "PARENT",
    "WINDOW",
    "LIMIT",
    "USED",
    "PER MINUTE",
    "PROJECTED",
    "COST",
];
/// The columns of a breakdown that follow its names.
const FIGURES: [&str; 8] = [
    "CALLS",
    "FAILED",
    "INPUT",
    "CACHED",
    "OUTPUT",
    "ESTIMATED",
    "COST",
    "FIRST TOKEN",
];

pub async fn run(command: BudgetCommand, context: &Context) -> Result<Exit, Failure> {
    let list = context.mesh()?.call::<api::ListBudgets>("", &()).await?;
    let BudgetCommand::Show { account, by } = command else {
        let rows: Vec<_> = list.budgets.iter().map(row).collect();
        context.output.show(&list, |style| {
            table(style, context.output.columns, &HEAD, &rows, |_, _, cell| {
                cell.to_owned()
            })
        });
        return Ok(Exit::Done);
    };
    let accounts = list.budgets.iter().map(|view| view.account.as_str());
    let meant = similar(&account, accounts).first().copied();
    let hint = suggest(meant, "see: kgents budget list");
    let mut view = list
        .budgets
        .into_iter()
        .find(|view| view.account == account)
        .ok_or_else(|| {
            Failure::new(
                Exit::Failed,
                "NO_ACCOUNT",
                format!("no account that you may read is named `{account}`"),
            )
            .hint(hint)
        })?;
    if let Some(by) = by {
        group(&mut view, by)?;
    }
    context.output.show(&view, |style| {
        let fields = HEAD
            .into_iter()
            .map(str::to_lowercase)
            .zip(row(&view))
            .chain([("reserved".to_owned(), number(view.reserved))]);
        let consumers = view.top_consumers.iter().map(|(name, tokens)| {
            (
                "consumer".to_owned(),
                format!("{name}: {}", number(*tokens)),
            )
        });
        let breakdown = view.breakdown.as_ref();
        let models = breakdown.and_then(|it| breakdown_table(it, style, context.output.columns));
        fields
            .chain(consumers)
            .map(|(label, value)| {
                format!(
                    "{} {}",
                    style.dim(&format!("{label:<11}")),
                    one_line(&value)
                )
            })
            .chain(models)
            .collect::<Vec<_>>()
            .join("\n")
    });
    Ok(Exit::Done)
}

fn group(view: &mut BudgetView, by: BudgetGrouping) -> Result<(), Failure> {
    let Some(breakdown) = &mut view.breakdown else {
        let message = format!(
            "the mesh did not send the model calls of `{}`",
            view.account
        );
        let failure = Failure::new(Exit::Failed, "NO_BREAKDOWN", message);
        return Err(failure.hint("reading them needs the action `top-consumers` on the account"));
    };
    breakdown.group_by(|row| match by {
        BudgetGrouping::Caller => &mut row.caller,
        BudgetGrouping::Model => &mut row.model,
        BudgetGrouping::Provider => &mut row.provider,
    });
    Ok(())
}

/// Formats the model calls after an empty line; `None` if there are none.
fn breakdown_table(breakdown: &Breakdown, style: &Style, columns: Option<usize>) -> Option<String> {
    let first = breakdown.rows.first()?;
    let names = [
        ("CALLER", &first.caller),
        ("MODEL", &first.model),
        ("PROVIDER", &first.provider),
    ];
    let titles = names.into_iter().filter(|(_, name)| name.is_some());
    let head: Vec<&str> = titles.map(|(title, _)| title).chain(FIGURES).collect();
    let rows: Vec<_> = breakdown.rows.iter().map(breakdown_row).collect();
    let text = table(style, columns, &head, &rows, |_, _, cell| cell.to_owned());
    let (tokens, cost) = (number(breakdown.other_tokens), breakdown.other_cost);
    Some(if breakdown.other_tokens > 0 || cost > 0.0 {
        format!("\n{text}\nother usage, such as calls of agents: {tokens} tokens, cost {cost:.4}")
    } else {
        format!("\n{text}")
    })
}

fn breakdown_row(row: &BreakdownRow) -> Vec<String> {
    let names = [&row.caller, &row.model, &row.provider];
    let counts = [
        row.calls,
        row.failed_calls,
        row.input_tokens,
        row.cached_input_tokens,
        row.output_tokens,
        row.estimated_tokens,
    ];
    let first_token = row
        .mean_first_token_ms
        .map_or_else(|| "-".to_owned(), |ms| format!("{ms:.0} ms"));
    names
        .into_iter()
        .flatten()
        .cloned()
        .chain(counts.map(number))
        .chain([format!("{:.4}", row.cost), first_token])
        .collect()
}

fn row(view: &BudgetView) -> Vec<String> {
    let or_dash = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    vec![
        view.account.clone(),
        or_dash(view.parent.clone()),
        view.window.name().to_owned(),
        format!(
            "{}{}",
            number(view.limit),
            if view.warn_only { " (warn only)" } else { "" }
        ),
        number(view.used),
        or_dash(view.burn_per_minute.map(|rate| format!("{rate:.1}"))),
        or_dash(view.projected.map(number)),
        format!(
            "{:.4}{}",
            view.cost_used,
            view.cost_limit
                .map(|limit| format!(" of {limit}"))
                .unwrap_or_default()
        ),
    ]
}
